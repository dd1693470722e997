"""The machine: state = reduce(apply, log, initial).

It takes committed entries in the order of their index, each once (I5), and answers with REPLY and
EVENT slots. The same snapshot and the same entries give the same outputs and the same state
everywhere (I7), whatever bytes clients sent. Sessions ensure that a request changes the state at
most once (I9). The events of a command come before its reply. execution.py says how a command can
end.

A machine that replays the log outputs the same replies again, and the logic process drops them: a
client that got no answer asks again under the same request number, and gets the kept reply.

I5, I7 and I9 are invariants that ARCHITECTURE.md lists.

The machine orders the work, and an executor does it. Each executor serves one `Program`, and is
replaced along with it. The `Cursor` and the `Observers` last as long as the machine.

An entry may hand the state to another build of the application (releases/activation.py). The logic
process reads the log, waits for time, and sends the outputs.

Terms:

- The *ordinal* numbers the executions within one entry, such as its commands or its timers.
- The *rules* are the flags of a cluster version (protocol/rules.py). A test such as `if
  rules.secure_random` keeps the former behavior for entries that were written under an older
  version, since a replay must give the same results.
- A *quarantined* actor is out of service until an operator steps in (quarantines.py).
- A *slot* is one encoded command, query, reply or event (protocol/slot_layout.py). A *run* is a
  sequence of slots, one after the other in one buffer.
- A *build* is one version of the app. A new build may bring *migrations*, which run once.

`apply_entry` is the heart of the file, and `apply_entries` does the same in C. The methods after
them deal with a change of build, and then with queries (`query`). The rest lets tools observe the
machine, and writes and restores snapshots.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from typing import Any, Self, TypeVar
from zlib import crc32

from attrs import Factory, define

from .. import _native
from ..app import App
from ..checks.warnings.declaration_warnings import warn_about_declarations
from ..checks.warnings.shared_counts import SharedCounts
from ..clock.read_time import ReadTime
from ..context import Context
from ..determinism.secure_random import mix_entropy
from ..fields.text_keys import Key
from ..indexes.indexes import index_one
from ..limits import Limits
from ..machine_state.retained_events import ReaderCheck
from ..machine_state.state import State
from ..machine_state.timers import Timer
from ..protocol import time_bodies
from ..protocol.assigned_ids import assign
from ..protocol.build_bodies import BuildBody
from ..protocol.build_record import BuildRecord, python_of
from ..protocol.entry_rules import Turn
from ..protocol.rules import FIRST, Rules
from ..protocol.slot_layout import (
    CALLER_FOLLOWS,
    COMMAND,
    STAMP_BITS,
    STAMPED,
    EntryKind,
    SlotType,
    Status,
    reply_slot,
)
from ..protocol.time_bodies import Batch, Entropy, JobBatch, Restored, Sweep, TimeBody, TimersOnly
from ..releases import activation
from ..releases.converting.build_change import Indexes
from ..releases.converting.preparation import Preparation
from ..releases.report import ReleaseReport
from ..releases.transfer import Transfer
from ..schema.routes import Route
from ..snapshot import comparison, reader, writer
from ..snapshot.reader import LoadBuild
from ..system_messages.system_requests import SYSTEM
from ..system_messages.web_requests import WebLoad
from . import adoption, lifetimes, quarantines, sweeps, time_consumers
from .cursor import Cursor
from .due_timers import DueTimers
from .execution import Executor
from .jobs.visits import RecentSteps, Visits
from .program import Program
from .recording.observers import Observers, Watch
from .recording.witness import Witness
from .replay_only.quarantining import QuarantiningExecutor
from .requests import inspection, lease_grace, restores, system
from .requests.access_verdicts import AccessRequests
from .session_slots import REFUSALS, SessionSlots
from .time_consumers import TimeEntry
from .transaction_executor import TransactionExecutor
from .withdrawn_methods import WITHDRAWN, cancel_withdrawn_wills, is_withdrawn

T = TypeVar("T")


@define
class Outputs:
    """The entries' outputs: padded REPLY and EVENT slots, in order."""

    egress: bytearray = Factory(bytearray)


class Machine:
    """The state of one App, and what changes it."""

    build: BuildRecord | None
    """The active build, or None if the log has not named one."""
    active_rules: Rules
    active_limits: Limits
    """The limits in force, including any that the active build has raised."""
    _executor: Executor

    def __init__(
        self,
        app: App,
        limits: Limits | None = None,
        seed: int = 0,
        *,
        strict: bool = False,
        position: memoryview | None = None,
        state: State | None = None,
        watch: Watch | None = None,
        figures: memoryview | None = None,
        load: LoadBuild | None = None,
        indexes: Indexes | None = None,
    ) -> None:
        """Set up a machine for an App.

        `position` is three words that name what runs: index, ordinal and message id.

        `figures` has the rows in which calls are counted and timed (recording/stopwatch.h).

        `watch` is called with the ordinal before each command, timer or query.

        `load` gives the App of a build that the log activates. Without it, `app` applies all
        entries.

        `indexes` has the indexes of the machine that had `state` before, with the same App and
        rules.
        """
        self.app: App = app
        self.limits = limits or Limits()
        self.seed = seed
        self.state = state or writer.empty(self.limits)
        self.refused_name = self.state.withdrawn_build if self.state.build_refusal else ""
        """The name of the last build that an entry named, if it was refused; otherwise empty."""
        self.refused_build = self.state.build_refusal
        """The reason for that refusal. Despite the name, this is a text and not a build."""
        self.unsettled: list[quarantines.QuarantineRecord] = []
        """What the leader has to put into the log after this entry (quarantines.py)."""
        self.fired: list[Timer] = []
        """The timers that the last TIME entry has fired, by ordinal."""
        self.steps_taken: Batch = []
        """The steps that jobs have taken in the last batch."""
        self.dropped_holds: dict[str, str] = {}
        """Why holds were dropped, by name. Each is removed once it is reported."""
        self.migration_error: BaseException | None = None
        """The exception of a migration that has just failed. It is kept only in strict mode."""
        self.migrated: list[str] = []
        """The migrations that ran when the build last changed."""
        self.dropped_values: list[str] = []
        """The values that the last change of build has dropped, by an operator's consent."""
        self.given_up: list[str] = []
        """The dropped timers, ended jobs and the like that the new build cannot use."""
        self.release = ReleaseReport()
        self.on_migrations: Callable[[dict[int, str]], None] = lambda _: None
        """Called before migrations run, with their names by message id."""
        self.has_failed_reply = False
        """Whether the outputs of the last entry need `failures.explain` on their way to clients."""
        self._cursor = Cursor(position)
        self._observers = Observers(
            figures, self._cursor.position, watch, self.limits.reason_bytes_max
        )
        self.stopwatch = self._observers.stopwatch
        self.failures, self.drops = self._observers.failures, self._observers.drops
        self._counts = SharedCounts()
        self._job_steps = RecentSteps()
        self._is_watched = strict  # Strict mode adds the slow checks that tests use.
        self._checks_calls: bool | None = None  # Set by `check_calls`; None follows the log.
        self.load = load
        self.renew_executor(indexes=indexes)

    def renew_executor(
        self, limits: Limits | None = None, indexes: Indexes | None = None
    ) -> Executor:
        """Create the executor for this App, this state and the active rules. With `indexes`, the
        actors need neither be indexed nor tracked again."""
        self.preparation: Preparation | None = None
        """The conversion of the state for a build that is expected."""
        state, limits = self.state, limits or self.limits
        # The log assigns the ids of the App's classes. If the App has a name that the state does
        # not know yet, assign the missing ids.
        if state.build and self.app.ids and not self.app.ids.keys() <= state.ids.keys():
            state.ids = assign(state.ids, self.app.claims)
        self.app = self.app.numbered(state.ids)
        state.timers.group_effects(self.app.messages)
        program = Program.of(
            self.app,
            state,
            limits,
            self.seed,
            strict=self._is_watched,
            checks_calls=self._checks_calls,
        )
        self.build, self.active_rules = program.build, program.rules
        self.active_limits, self.entry_rules = program.limits, program.entry_rules
        warn_about_declarations(self.app, state, program.rules)
        cls = TransactionExecutor if program.rules.transactions else QuarantiningExecutor
        cursor = self._cursor
        self._executor = cls(program, state, cursor, self._observers, system.answer, indexes)
        self._executor.begin_entry(state.index, state.time_ns)
        sessions = SessionSlots(program, state, cursor)
        self._commands = _native.CommandLoop(self._executor, cursor, sessions)
        return self._executor

    @property
    def rules(self) -> int:
        """The active cluster version (protocol/rules.py)."""
        return FIRST if self.build is None else self.build.rules

    def apply(
        self, index: int, time_ns: int, kind: int, body: bytes | memoryview, *, outputs: Outputs
    ) -> None:
        """Apply one committed entry. `body` is its run of slots, as in the ring."""
        outputs.egress += self.apply_entry(index, time_ns, kind, body)

    def apply_entry(self, index: int, time_ns: int, kind: int, body: Any) -> bytes:
        """Apply one committed entry, and return its outputs. `body` may be any buffer.

        It advances the index and the clocks, does what the entry's kind calls for, drops the holds
        that have reached a limit, and adds the outputs to the digest.
        """
        state = self.state
        assert index == state.index + 1, f"I5: entry {index} came after {state.index}"
        assert time_ns >= state.time_ns, f"log time goes back at entry {index}"
        if kind == EntryKind.TERM_START:
            sweeps.note_jump(state, index, time_ns)
            state.streams.note_term(index, time_ns, self.active_rules)
            # Log time jumps forward at an election. Sessions expire by another clock, which is log
            # time less `jumps_ns`, so that they do not age while there is no leader.
            state.jumps_ns += time_ns - state.time_ns
            lease_grace.note_election(self.app, state, time_ns, self.active_rules)
        elapsed_ns = time_ns - state.time_ns
        state.index = index
        state.time_ns = time_ns
        self._cursor.slots.clear()
        self.has_failed_reply = False
        self._executor.begin_entry(index, time_ns)
        if kind == EntryKind.COMMANDS:
            clock_ns = time_ns - state.jumps_ns
            skips = self._cursor.skips or None
            self.has_failed_reply = self._commands.apply(body, index, time_ns, clock_ns, skips)
        elif kind == EntryKind.TIME:
            self._pass_time(time_bodies.decode(bytes(body), self.active_rules), elapsed_ns)
        elif kind in (EntryKind.TERM_START, EntryKind.UPGRADE):
            self._change_build(kind, state.take_build_entry(kind, bytes(body)))
        elif kind == EntryKind.BUILD_PART:
            state.build_parts += bytes(body)
        elif kind == EntryKind.QUARANTINE:
            self._quarantine(bytes(body))
        state = self.state  # An upgrade replaces it.
        if state.streams.holds:
            self.drop_holds()
        run = self._cursor.slots.run()
        if run:
            # One call suffices: the CRC-32 of a run equals the chained CRC-32 of its slots.
            state.digest = crc32(run, state.digest)
        return run

    def _pass_time(self, body: TimeBody, elapsed_ns: int) -> None:
        """Apply a TIME entry, which is this much later than the entry before."""
        state, rules, executor = self.state, self.active_rules, self._executor
        timers = DueTimers(self.app, state, executor, rules, self.limits.timers_per_entry)
        self.fired = timers.fired
        # A TIME entry's body says what else the leader has decided (protocol/time_bodies.py). A
        # batch of jobs and the mark of a restore return early. Every other body goes on to the last
        # line, which fires the timers and handles whatever else has become due.
        match body:
            case JobBatch(batch):
                assert isinstance(executor, TransactionExecutor)
                visits = Visits(state, executor, self._commands, self._job_steps, rules)
                self.steps_taken = visits.run(batch)
                return
            case Restored():
                restores.mark(state, body, rules)
                return
            case Sweep():
                sweeps.apply(state, body, rules)
            case Entropy(secret) if rules.secure_random:
                state.random_key = mix_entropy(state.random_key, secret)
                if state.uuid_key:
                    state.uuid_key = mix_entropy(state.uuid_key, secret)
            case TimersOnly(stops_session_clock=True):
                state.jumps_ns += elapsed_ns
            case _:
                pass
        time_consumers.pass_time(TimeEntry(body, self.app, state, rules, executor, timers))

    def _change_build(self, kind: int, body: BuildBody) -> None:
        """Apply an entry that may name another build: the start of a term, or an upgrade."""
        self._cursor.leave_commands()
        if body.entropy:
            self.state.uuid_key = mix_entropy(self.state.uuid_key, body.entropy)
        is_skipped = (self.state.index, 0) in self._cursor.skips
        former_app = self.app
        activation.change_build(self, kind, body, is_skipped=is_skipped)
        # Trying out a build sets the process's rules to those of that build, even if it is refused.
        # Queries may come before the next entry, so set the active rules again now.
        self._executor.begin_entry(self.state.index, self.state.time_ns)
        if self.active_rules.withdrawn_methods_refused and self.state.wills.by_owner:
            cancel_withdrawn_wills(self.state.wills, former_app, self.app, self.active_rules)
        if not self.active_rules.uuids_secret:  # An older snapshot format cannot hold the key.
            self.state.uuid_key = b""
        # A rollback names no build, and has the same leader as the entries before it.
        if not body.is_rollback:
            self._note_writer(body.text)
        if self.active_rules.differences_settled:
            self.unsettled = quarantines.unsettled(self.app, self.state, self.active_rules)

    def batch_in(self, body: Any) -> Batch:
        """The steps of jobs that a TIME entry with this body stands for, if any."""
        return time_bodies.read_batch(bytes(body), self.active_rules)

    def apply_entries(
        self,
        source: int,
        kept: list[tuple[int, bytes]] | None,
        is_done: Callable[[State], bool] | None = None,
    ) -> None:
        """Apply entries in C: the one that the `struct entry_source` at this address has taken, and
        the next ones.

        `kept` gets the index and the outputs of each entry. The loop returns early after a
        quarantine or a dropped hold, so that the caller can tell the operator. It also returns
        after each entry while a job runs, and once `is_done` says so.
        """
        state = self.state
        self._executor.begin_entry(state.index, state.time_ns)
        numbers = state.index, state.time_ns, state.jumps_ns, state.digest
        # C gets the holds and the running jobs, which it looks at after each entry.
        holds, jobs = state.streams.holds, state.jobs.running
        self._commands.apply_entries(
            source, self, state, holds, jobs, self._cursor.skips or None, kept, is_done, numbers
        )

    def drop_holds(self) -> bool:
        """Drop the holds that have reached a limit, as the last step of each entry. A *hold* keeps
        events until an exporter has read them. Returns whether a dropped hold has yet to be
        reported to the operator."""
        state = self.state
        self.dropped_holds |= state.streams.drop_holds(state.events, state.time_ns, state.clock_ns)
        return bool(self.dropped_holds)

    def _quarantine(self, body: bytes) -> None:
        """Apply a QUARANTINE entry (quarantines.py). The entry may replace its actor, so the actor
        is taken out of the indexes meanwhile."""
        self._executor.change_log.forget()
        self.stop_preparing()
        state, rules = self.state, self.active_rules
        record = quarantines.QuarantineRecord.read(body)
        name = record.actor_type, record.key
        actor = self.app.actor_types.get(record.actor_type)
        indexes = self.indexes if rules.quarantined_unindexed and self.indexes else {}
        index_one(indexes, state, name, adds=False)
        self.unsettled = quarantines.apply(self.app, state, body, rules)
        if rules.admissions_end_with_actor and record.quarantine and not record.rewrites_state:
            # Replicas that have diverged may disagree about whether the actor was deleted, which
            # ends the admissions of its wills. Ending them everywhere makes the replicas agree.
            lifetimes.end_admissions(self.app, state, name)
        if rules.transactions and actor and record.key in state.actors[actor.id]:
            # Track the writes to the actor's new objects.
            adoption.adopt(self.app, state, actor, record.key)
        # The entry may only have reloaded the actor from its own bytes. It then stays in service,
        # and belongs in the indexes again.
        index_one(indexes, state, name, adds=True)

    def migrate(
        self, names: list[str], handover: Transfer | None = None, indexes: Indexes | None = None
    ) -> str:
        """Run these migrations of the App, if any, and prepare for its commands. If one fails,
        nothing changes, and the reason is returned."""
        return activation.migrate(self, names, handover, indexes)

    @property
    def indexes(self) -> Indexes | None:
        """The indexes of the actors; None under rules without them."""
        return self._executor.indexes

    def begin_preparing(self, build: bytes, *, may_drop: bool = False) -> Preparation | None:
        """Expect an entry with this build record, unless the state needs no preparation for it."""
        transaction = self._executor.transaction
        if transaction is None:
            return None
        preparation = activation.preparation_for(self, build, may_drop)
        if not preparation:
            return None
        self.preparation = preparation
        # The actors that commands change from now on have to be converted again.
        transaction.mark_changes(preparation.marks)
        return preparation

    def prepare_slice(self, actors: int, is_late: Callable[[], bool] = lambda: False) -> None:
        """Convert about this many actors for the expected build, or fewer if time runs out."""
        assert self.preparation is not None
        self._executor.begin_entry(self.state.index, self.state.time_ns)
        self.preparation.advance(actors, is_late)

    def stop_preparing(self) -> None:
        """Stop expecting a build, and discard what was prepared for it."""
        self.preparation = None
        if self._executor.transaction is not None:
            self._executor.transaction.mark_changes({})

    def note_sole_writer(self, names: bytes) -> None:
        """Record that the snapshot with these build names was written by a replica without peers.

        Such a replica records its build at every start, so the state's build says which Python
        wrote the snapshot. A cluster does not, and may have changed Python since it last recorded
        one.
        """
        self._note_writer(names, self.state.build)

    def _note_writer(self, names: bytes, otherwise: bytes = b"") -> None:
        """Record which Python wrote the next entries, as `names` says, or else `otherwise`.

        Up to cluster version 6, results could differ between versions of Python. A replay therefore
        imitates the Python that wrote the entries, unless the log does not say which it was.
        """
        if self.active_rules.pythons_agree:
            python = None
        else:
            python = python_of(names) or python_of(otherwise)
        if python != self.state.writer_python:
            self.state.writer_python = python
            self.renew_executor()

    def name_build(self, record: BuildRecord) -> None:
        """Record which build has applied the entries so far, since the snapshot does not say."""
        assert self.build is None
        self.state.build = record.encode()
        if Rules(record.rules).transactions:
            adoption.adopt_all(self.app, self.state)
        self.renew_executor()

    def check_earlier_build(self, earlier: BuildRecord) -> None:
        """Load an earlier build, and then this one again. Raises what `load` raises: an entry that
        rolls back to it would stop this machine with the same error."""
        build = self.build
        if self.load is not None and build is not None:
            try:
                self.load(earlier)
            finally:
                self.load(build)

    def query(self, slot: bytes | memoryview, index: int) -> bytes:
        """The ANSWER to a QUERY slot, from the state as it is; `index` goes into the answer.

        C answers the common case. Otherwise Python refuses a malformed slot, or a method that a
        release has withdrawn from the web. It then goes by the slot's *tag*, the message id:

        - The tag 0 with a version is a request for the machine itself, and the version is its
          number.
        - The tag 0 without one is an inspection: the body names an actor type, and the answer is
          JSON.
        - Any other tag is a query of the app.
        """
        # C cannot tell a guard's request for the time from a query's, so Python has to answer while
        # the time is hidden only from guards (clock/read_time.py).
        may_use_c = not self._executor.read_time.is_hidden_from_guards_only
        if may_use_c and (answer_from_c := self._commands.answer(slot, index)):
            return answer_from_c
        slot = bytes(slot)
        length, _, tag, session, request, packed, key_length, version = COMMAND.unpack_from(slot)
        # After its header, the slot has the actor's key, the body, and the caller's name, if any.
        # `packed` has the length of that name, and the web server's *stamp*, which names the build
        # that the server has relied on (withdrawn_methods.py). This repeats `stamp_in` and
        # `caller_bytes_in` of slot_layout.h.
        stamp = packed & STAMP_BITS if packed & STAMPED else 0
        caller_length = packed & ~(CALLER_FOLLOWS | stamp) if packed & CALLER_FOLLOWS else 0
        body_at = COMMAND.size + key_length
        caller_at = length - caller_length
        if not body_at <= caller_at <= length <= len(slot):
            status, id, body = Status.BAD_REQUEST, 0, REFUSALS[Status.BAD_REQUEST]
        elif is_withdrawn(self.app, self.state, tag, stamp):
            status, id, body = Status.UNKNOWN_MESSAGE, 0, WITHDRAWN
        elif tag == SYSTEM and version:
            request_body = slot[body_at:caller_at]
            status, id, body = system.answer(
                self.app, self.state, self._executor, version, request_body, is_query=True
            )
        elif tag == 0:
            name = slot[body_at:caller_at].decode("utf-8", "replace")
            bytes_max = self.active_limits.reply_bytes_max
            key = slot[COMMAND.size : body_at]
            status, id, body = inspection.inspect(self.app, self.state, name, key, bytes_max)
        else:
            key = slot[COMMAND.size : body_at]
            caller = slot[caller_at:length].decode("utf-8", "replace")
            status, id, body = self._executor.run_query(
                tag, version, key, slot[body_at:caller_at], caller
            )
        reply_version = self.app.versions.get(id, 0)
        return reply_slot(
            SlotType.ANSWER, id, session, request, (index, 0), Status(status), body, reply_version
        )

    def answer_queries(
        self,
        run: memoryview,
        watch: tuple[memoryview, int, memoryview],
        bytes_max: int,
        due_ns: int,
    ) -> tuple[bytes, int, BaseException | None]:
        """Answer the fast-path queries at the start of a run, until the size or the time is reached.

        `watch` lets the supervisor see a query that hangs. It has a word of shared memory, the
        value that the word has while a query runs, and a buffer that receives a copy of that query.

        Returns the answers, the offset of the first unanswered slot, and what that slot raised.
        """
        return self._commands.answer_queries(run, self.state.index, watch, bytes_max, due_ns)

    def turn(self) -> Turn:
        """Return a block that runs under this machine's rules, for a process that has other
        machines or clients too."""
        return Turn(self.entry_rules)

    def read(self, function: Callable[[], T]) -> T:
        """Call a function as a query over the whole state: it may look actors up, and whatever it
        changes is rolled back."""
        with self.turn():
            return self._executor.read(function)

    def check_counts(self) -> None:
        """Warn if the timers, actors or sessions have passed half of their limit."""
        self._counts.check(self.app, self.state, self.active_limits)

    @property
    def web_loads(self) -> dict[bytes, WebLoad]:
        """What web servers have reported, which is not state."""
        return self._executor.change_log.web_loads

    def collect_garbage(self, generation: int = 2) -> None:
        """Run the garbage collector, without letting a handler's finalizers change the state."""
        self._executor.collect_garbage(generation)

    def observe(self, *, reads: set[Any] | None = None, changed: set[Any] | None = None) -> None:
        """Collect the actors that executions read and change, each as (actor type id, key as
        bytes).

        `reads` gets each actor that a query reaches, and `changed` each that a command, timer or
        result may have changed. The caller empties the sets. In strict mode, `reads` also gets the
        actors that commands reach. Under older rules `reads` stays empty, and `changed` is complete
        only in a machine that has a `watch`.
        """
        self._observers.reads, self._observers.changed = reads, changed
        self._executor.observe(reads, changed)

    def follow_changes(self, changed: set[Any], on_change: Callable[[], None]) -> None:
        """Collect the changed actors as `observe` does, and call `on_change` after each execution
        that has added to `changed`.

        The call comes before the next execution, while `position` still has the ordinal. Under
        older rules, there is no call after an entry's last execution. This replaces a `watch`, but
        leaves commands on the fast path.
        """
        self._observers.changed, self._observers.on_change = changed, on_change
        self.renew_executor()

    def report_to(self, witness: Witness) -> None:
        """Tell this witness what runs from now on (witness.py)."""
        self._executor.report_to(witness)

    def use_memory_gauge(self, memory_percent: Callable[[], int]) -> None:
        """Let web servers ask how full memory is. Replicas differ in that, so no command reads it."""
        self._observers.memory_percent = memory_percent

    @property
    def context(self) -> Context:
        """The context that handlers see, for code that they call."""
        return self._executor.context

    @property
    def read_time(self) -> ReadTime:
        """What reads may know of the time."""
        return self._executor.read_time

    def hiding_time(
        self, obstacle: str = "", *, only_from_guards: bool = False
    ) -> AbstractContextManager[None]:
        """Keep the time of the last entry from the reads in this block (clock/read_time.py)."""
        executor = self._executor
        return executor.read_time.hidden(executor.context, obstacle, only_from_guards)

    @property
    def last_error(self) -> BaseException | None:
        """The exception of the last handler that failed. It is kept only in strict mode."""
        return self._executor.last_error

    def subscribe(self, slot: bytes | memoryview, check: ReaderCheck | None = None) -> bytes:
        """The run that answers SUBSCRIBE: EVENTS_LOST if some are gone, SUBSCRIBED, the events. It is
        empty if a `check` is given, and needs another step."""
        check = check or ReaderCheck(self.may_read)
        return self.state.events.answer(bytes(slot), self.state.index, self.app.actor_types, check)

    def may_read(
        self, caller: str, actor_type: int, key: bytes, event: int = 0, sender: str | None = None
    ) -> bool | None:
        """Whether the caller is in an actor's audience now, for an event with this id and sender.
        None if nobody can tell."""
        access = AccessRequests(self.app, self.state, self._executor)
        return access.judge_readers(actor_type, key, [caller], event, sender)[caller]

    def actor_behind(self, index: int, ordinal: int) -> tuple[Route, bytes] | None:
        """The actor whose effect, imported command or job ran at a recent position, if any."""
        for position, route, key in reversed(self._executor.indirect):
            if position == (index, ordinal):
                return route, key
        return self._job_steps.actor_at(index, ordinal)

    def refused_line(self, index: int, ordinal: int) -> str:
        """What to append to the failure at a recent position: the line of the call that was
        refused, if one was. It is not part of the state."""
        for position, line in reversed(self._executor.refused_lines):
            if position == (index, ordinal):
                return f"; {line}"
        return ""

    def check_calls(self, checks: bool) -> None:
        """Turn the checks of handlers' calls and nested values on or off, regardless of the log.
        For tools that try other code."""
        self._checks_calls = checks
        self.renew_executor(indexes=self.indexes)

    def skip(self, index: int, ordinal: int) -> None:
        """Do not run this command or timer when its entry is applied, or do not change the build if
        the entry does that. An operator decides this before the log is replayed."""
        self._cursor.skips.add((index, ordinal))

    @property
    def digest(self) -> int:
        """CRC-32 chained over every output so far."""
        return self.state.digest

    @property
    def unfinished(self) -> list[bytes]:
        """The outputs so far of the entry that is being applied, or was applied last."""
        return self._cursor.slots.list()

    @property
    def next_deadline_ns(self) -> int | None:
        """The log time at which a TIME entry is wanted; None if never."""
        return time_consumers.next_deadline_ns(self.state)

    def state_digest(self) -> bytes:
        """BLAKE2b over the canonical snapshot."""
        return writer.digest(self.app, self.state, self.seed)

    def comparable_digest(self) -> bytes:
        """Return the digest of the state that replicas compare with each other."""
        if not self.active_rules.differences_settled:
            return self.state_digest()
        return comparison.digest(self.app, self.state, self.seed)

    def snapshot(self, *, verify: bool = True) -> Iterator[bytes]:
        """The whole state in chunks; with `verify`, each record is decoded and compared as well."""
        chunk_bytes = self.limits.snapshot_chunk_bytes
        return writer.write(self.app, self.state, self.seed, chunk_bytes=chunk_bytes, verify=verify)

    @classmethod
    def restore(
        cls,
        app: App,
        limits: Limits | None,
        seed: int,
        chunks: Iterable[bytes],
        *,
        strict: bool = False,
        position: memoryview | None = None,
        watch: Watch | None = None,
        figures: memoryview | None = None,
        warn: reader.Warn | None = None,
        load: LoadBuild | None = None,
        is_digested: bool = False,
    ) -> Self:
        """Restore a machine from snapshot chunks.

        If they name a build, and `load` is given, the machine uses that build's App.
        """
        limits = limits or Limits()
        app, state = reader.read(app, limits, seed, chunks, warn, load, is_digested=is_digested)
        return cls(
            app,
            limits,
            seed,
            strict=strict,
            position=position,
            state=state,
            watch=watch,
            figures=figures,
            load=load,
        )

    def instance(self, cls: type, key: Key) -> Any:
        """The live actor, for tests and tools, which must not change it; KeyError if none."""
        actor = self.app.actor_type(cls)
        encoded = actor.encode_key(key)
        instance = self.state.actors[actor.id][encoded]
        if isinstance(instance, _native.ActorBase):
            _native.set_key(instance, encoded)
        return instance

    def describe(self, cls: type, key: Key) -> dict[str, Any]:
        """An actor as plain values, ready for JSON; KeyError if there is none."""
        actor = self.app.actor_type(cls)
        return inspection.describe(actor, actor.encode_key(key), self.state)
