"""Runs a query so that it cannot stop the replica.

Each query is copied to shared memory, where the supervisor sees it. If the query exceeds its budget
of time, the supervisor sends SIGUSR2, which interrupts the application's code; the query is then
answered with an error. A query that has crashed an earlier logic process is refused. Queries are
not in the log, so neither an interrupt nor a refusal changes replicated state. Each guard that a
subscription runs is protected in the same way.

*Logic* is the process that runs the app. A *guard* is a function of the app that decides who may
call a method or read an event; `QueryGuard` is unrelated, and guards the replica. A *run* is a
sequence of adjacent messages (*slots*) from a ring. A query sees the time of the log's last entry.
While that time is too old, it is *hidden*: asking for it raises TimeHidden, and the query runs
again later (reads.py).

`QueryGuard` has three ways in: `answer` for a batch of queries, `answer_one` for a single query,
and `may_read` for a subscription's guard. While the app's code runs, each of them keeps the shared
word RUNNING at QUERYING. If logic crashes, the word stays so, and the supervisor blames that query.
"""

import signal
from collections import deque
from collections.abc import Callable, Collection
from types import FrameType

from attrs import define, field

from ...actors.clock.read_time import TimeHidden
from ...actors.indexes.scans import SCANS
from ...actors.machine.machine import Machine
from ...actors.machine.recording.activities import Activity
from ...actors.machine_state.state import State
from ...actors.message import message_version
from ...actors.protocol.slot_layout import COMMAND
from ...actors.system_messages.effect_requests import ListEffectsOf, ListGivenUp
from ...actors.system_messages.operator_requests import (
    PrepareCall,
    PrepareCorrection,
    PrepareRows,
    QueryAs,
    ShowAnswer,
    ShowAnswerAs,
    ShowReply,
)
from ...actors.system_messages.system_requests import SYSTEM, FindSources, ListEffects, ListParked
from ...actors.system_messages.web_requests import TrackQuery
from ...shm import monotonic_ns
from ..builds.code_hash import OWN, SHIPPED
from ..protocol import slots
from ..protocol.answer_parts import PART_BYTES, split
from ..replica.running_command import (
    IDLE,
    OVERDUE,
    QUERYING,
    RUNNING,
    RunningCommand,
    failed_answer,
    fingerprint,
)

ANSWERS_BYTES = 16 * 1024
ANSWERS_NS = 1_000_000
"""Queries that arrive together are answered together, up to this size and time, so that the gateway
is woken once for many."""
SCAN_MIN = 2000
"""The slow log names a query's lookups that examine at least this many actors. Queries are not in
the log, so no replay could find them later."""
CRASHED = "this query has crashed the replica's logic process, and is not run again"
LARGE = (
    TrackQuery,
    QueryAs,
    ListParked,
    ListEffects,
    ListEffectsOf,
    ListGivenUp,
    FindSources,
    PrepareCall,
    PrepareCorrection,
    PrepareRows,
    ShowReply,
    ShowAnswer,
    ShowAnswerAs,
)
"""The *system queries*, which are leftfold's own, whose answers may be sent in parts."""
NO_SESSION = bytes(16)
_SHIPPED = tuple(SHIPPED)


class QueryInterrupted(KeyboardInterrupt):
    """Raised inside a query, or a slice of a preparation (preparer.py), that is overdue.
    `except Exception` does not catch it."""


@define(eq=False)
class QueryGuard:
    """Wraps `Machine.query` for logic."""

    running: RunningCommand
    """The memory that is shared with the supervisor."""
    budget_ms: int = 0
    """The time that a query may take. It serves only the error text: the supervisor enforces it."""
    crashed: Collection[str] = ()
    """The fingerprints of the queries that have crashed logic."""
    aborted: deque[bytes] = field(factory=deque[bytes], init=False)
    """The queries of the last batch that were aborted because they asked for the time while it was
    too old (reads.py)."""
    _checks: int = field(default=0, init=False)
    """How often `may_read` has been called."""

    def install(self) -> None:
        """Handle the supervisor's signal."""
        signal.signal(signal.SIGUSR2, self._interrupt)

    def answer(
        self,
        machine: Machine,
        run: memoryview,
        part_bytes: int = PART_BYTES,
        hold: Callable[[memoryview, State], bool] = lambda _query, _state: False,
    ) -> tuple[bytes, int]:
        """Answer a batch of the queries at the start of a run.

        Returns the ANSWER slots or their parts, and how many bytes of the run were consumed. C
        answers the common case (query_loop.c). Every other query is first offered to `hold`, which
        may take it in order to answer it later.
        """
        SCANS.report_to(machine.stopwatch.note_scan, SCAN_MIN)
        try:
            return self._answer_batch(machine, run, part_bytes, hold)
        finally:
            SCANS.report_to(None)

    def _answer_batch(
        self,
        machine: Machine,
        run: memoryview,
        part_bytes: int,
        hold: Callable[[memoryview, State], bool],
    ) -> tuple[bytes, int]:
        """Do the work of `answer`. Each round of the loop has these steps:

        1. C answers as many queries as it can. `batch` is their answers, `consumed` the bytes of
           the run that they took up, and `error` what the next query has raised. C is not used if
           any query has crashed logic before, or if the time is hidden only from guards, since
           only Python makes the checks that those cases need.
        2. If the error is an interrupt or TimeHidden, the query that raised it is ended. If C has
           answered nothing and raised nothing, Python takes one query.
        3. An answer that is too large is split into parts.
        """
        running, due_ns = self.running, monotonic_ns() + ANSWERS_NS
        # C shows the supervisor each query through these: the word to set, the value to set it to,
        # and the buffer into which to copy the query.
        watch = running.words[RUNNING : RUNNING + 1], QUERYING, running.query
        read_time = machine.read_time
        answers, at = b"", 0
        while at < len(run):
            length, kind, _ = slots.HEADER.unpack_from(run, at)
            if kind != slots.QUERY:
                break
            batch, consumed, error = b"", 0, None
            if not self.crashed and not read_time.is_hidden_from_guards_only:
                room = ANSWERS_BYTES - len(answers)
                (batch, consumed, error), times_withheld = read_time.count_refusals(
                    machine.answer_queries, run[at:], watch, room, due_ns
                )
                # Each time that the time was withheld, TimeHidden was raised. If it was raised more
                # often than it has arrived here, a query has caught it, and that query's answer is
                # invalid. Drop the batch: Python takes the queries singly, and so finds that query.
                times_uncaught = 1 if isinstance(error, TimeHidden) else 0
                if times_withheld > times_uncaught:
                    batch, consumed, error = b"", 0, None
            if isinstance(error, QueryInterrupted | TimeHidden):
                failed_at = at + consumed
                length, _, _ = slots.HEADER.unpack_from(run, failed_at)
                query = run[failed_at : failed_at + length]
                batch += self._ended_by(error, query, machine.state.index)
                running.words[RUNNING] = IDLE
                consumed += slots.padded(length)
            elif error is not None:
                raise error
            elif not consumed:
                query = run[at : at + length]
                consumed = slots.padded(length)
                is_held = hold(query, machine.state)
                batch = b"" if is_held else self.answer_one(machine, query)
            if len(batch) > part_bytes and _may_be_large(run[at:]):
                batch = split(batch, part_bytes)
            answers += batch
            at += consumed
            if len(answers) >= ANSWERS_BYTES or monotonic_ns() >= due_ns:
                break
        return answers, at

    def answer_one(self, machine: Machine, query: memoryview) -> bytes:
        """Run the query in a QUERY slot, and return its ANSWER slot."""
        index, running = machine.state.index, self.running
        if self.crashed and fingerprint(query) in self.crashed:
            return failed_answer(query, index, CRASHED)
        running.query[: len(query)] = query
        running.words[RUNNING] = QUERYING
        # The time counts as the system's, until the query turns out to be for one of the app's
        # methods.
        machine.stopwatch.enter(Activity.SYSTEM)
        try:
            answer = machine.read_time.run(machine.query, query, index)
        except (QueryInterrupted, TimeHidden) as error:
            answer = self._ended_by(error, query, index)
        # Any other exception skips this line, so that the supervisor sees which query has crashed
        # logic.
        running.words[RUNNING] = IDLE
        machine.stopwatch.note_answer(len(answer))
        machine.stopwatch.enter(Activity.OVERHEAD)
        return answer

    def may_read(
        self,
        machine: Machine,
        caller: str,
        actor_type: int,
        key: bytes,
        event: int,
        sender: str | None,
    ) -> bool | None:
        """Call `Machine.may_read` under the protection that a query gets. Raises TimeHidden.

        Returns whether `caller` may read this actor's event with the message id `event`, or None
        if there is no verdict. That includes a guard that exceeds the budget, or that has crashed
        logic before.
        """
        # The supervisor watches only queries, so show it a made-up query that describes this check.
        # Each check needs a new number, since the supervisor tells queries apart by their headers.
        self._checks += 1
        running = self.running
        body = f"{actor_type} {event} {caller} {sender}".encode()
        length = COMMAND.size + len(key) + len(body)
        head = COMMAND.pack(length, slots.QUERY, SYSTEM, NO_SESSION, self._checks, 0, len(key), 0)
        running.query[:length] = head + key + body
        if self.crashed and fingerprint(running.query) in self.crashed:
            return None
        running.words[RUNNING] = QUERYING
        try:
            verdict = machine.read_time.run(
                machine.may_read, caller, actor_type, key, event, sender
            )
        except QueryInterrupted:
            verdict = None
        except TimeHidden:
            running.words[RUNNING] = IDLE
            raise
        running.words[RUNNING] = IDLE
        return verdict

    def _ended_by(self, error: BaseException, query: memoryview, index: int) -> bytes:
        """Return the answer to a query that QueryInterrupted or TimeHidden has ended. After
        TimeHidden, the query goes into `aborted`, and the answer is empty for now."""
        if isinstance(error, TimeHidden):
            self.aborted.append(bytes(query))
            return b""
        reason = f"the query was interrupted after {self.budget_ms} ms (--query-budget-ms)"
        return failed_answer(query, index, reason)

    def _interrupt(self, number: int, frame: FrameType | None) -> None:
        """Raise QueryInterrupted if the overdue query is in the app's code.

        leftfold's own code is never interrupted, since it may be rolling a write back. The signal
        is then ignored, and the supervisor sends it again.
        """
        # The supervisor names what is overdue, since that may have ended before the signal arrived.
        running_number = self.running.interruptible_number()
        if frame is None or not running_number or running_number != self.running.words[OVERDUE]:
            return
        module = str(frame.f_globals.get("__name__"))
        # The apps that ship with leftfold are in its package, but count as an app's code.
        if module.partition(".")[0] != OWN or module.startswith(_SHIPPED):
            raise QueryInterrupted


def _may_be_large(query: memoryview) -> bool:
    """Return whether this query's answer may be split into parts. The answers to other system
    queries stay whole, since older clients also send those queries."""
    # All system queries have the message id SYSTEM, and differ in the version field.
    _, _, message_id, *_, version = COMMAND.unpack_from(query)
    return message_id != SYSTEM or version in map(message_version, LARGE)
