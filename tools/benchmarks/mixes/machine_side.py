"""Runs an app's calls (days.py) on a state machine that is set up as in a replica.

The machine gets what the real programs would send it: `caller=` with each call, a worker's poll,
lease and result for each effect, a web server's live queries and polls, and the TIME entries that
fire timers. Each request is encoded as a *slot*, which is the bytes of one message. Only the
machine's time counts, including its garbage collections, and not the encoding. The extra checks of
strict mode are off. side.py describes the public methods.

The class has three layers. The public methods turn calls into slots, and note the time of each
step. `_apply` runs slots as an entry of the log, and `_answer` runs them as queries. The methods
under "Slots" do the encoding. A *system request* is a message to leftfold itself, not to an actor.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from importlib import import_module
from itertools import count
from time import thread_time_ns
from types import SimpleNamespace
from typing import Any, cast

from msgspec.msgpack import decode

from ....actors.limits import SECOND_NS
from ....actors.machine.machine import Machine
from ....actors.message import message_version
from ....actors.post import EncodedCommand, by_name
from ....actors.protocol.build_record import BuildRecord
from ....actors.protocol.rules import NEWEST
from ....actors.protocol.slot_layout import (
    HANDLER_WORDS,
    REPLY,
    EntryKind,
    SlotType,
    Status,
    pack_command,
    padded,
)
from ....actors.protocol.time_bodies import encode_batch
from ....actors.schema.routes import encode_body, reply_types
from ....actors.system_messages.operator_requests import AskAs, QueryAs
from ....actors.system_messages.system_requests import (
    SYSTEM,
    FinishEffect,
    LeaseEffect,
    ReadyEffects,
)
from ....actors.system_messages.web_requests import ReadChanges, Tracked, TrackQuery
from ....actors.testing import slots_of
from ....runtime.logic.query_guard import QueryGuard
from ....runtime.metrics.definitions import HANDLERS_MAX
from .side import DAY, START, Call, Partners, Side

COLLECTION_BYTES = 1 << 20
"""A replica's logic process collects garbage after this much of the log, and so does this side."""
STEPS_PER_ENTRY = 100
QUERY_SESSION = b"q" * 16

Message = tuple[int, bytes, bytes, int]
"""A message's id, its actor's key, its body and its version."""


class MachineSide(Side):
    """Sends a machine what clients, workers and web servers send it."""

    def __init__(self, name: str) -> None:
        super().__init__(import_module(f"{__package__}.{name}"))
        # In a replica, the handlers' metrics and the guard's record of the running query are in
        # shared memory. Plain buffers stand in for both.
        self._machine = Machine(self.app.app, None, 1, figures=_words(HANDLERS_MAX * HANDLER_WORDS))
        running = SimpleNamespace(words=_words(32), query=memoryview(bytearray(1 << 20)))
        self._guard = QueryGuard(cast(Any, running))
        self._time_ns = int(START.timestamp()) * SECOND_NS
        self._sessions: dict[str, tuple[bytes, Iterator[int]]] = {}
        """For each caller, the id of its session and the numbers of its next requests."""
        self._seen_index = 0
        """The index up to which the simulated web server has polled for changes."""
        self._uncollected_bytes = 0
        # Begin the log by activating the app, and by seeding its random numbers.
        self._apply(EntryKind.TERM_START, BuildRecord("", NEWEST).encode())
        self._apply(EntryKind.TIME, b"seed")
        self._machine.state.uuid_key = bytes(32)  # Replicas have one, and make their UUIDs from it.

    def ask(self, step: str, calls: list[Call], *, are_rejected: bool = False) -> None:
        if not calls:
            return
        slots = [self._slot_of(call, is_query=False) for call in calls]
        outputs, cpu_ns = self._apply(EntryKind.COMMANDS, b"".join(slots))
        expected = Status.REJECTED if are_rejected else Status.OK
        assert len(_replies(outputs, expected)) == len(calls)
        if self.is_web:  # A web server asks what has changed, to rerun its live queries.
            _, polling_ns = self._request([ReadChanges(self._seen_index)], is_query=True)
            cpu_ns += polling_ns
            self._seen_index = self._machine.state.index
        self.note(step, len(calls), cpu_ns)

    def query(self, step: str, calls: list[Call]) -> None:
        slots = [self._slot_of(call, is_query=True) for call in calls]
        outputs, cpu_ns = self._answer(b"".join(slots))
        for body in _replies(outputs):
            if self.is_web:  # The reply to a live query wraps the query's own outcome.
                assert decode(body, type=Tracked).outcome.status == Status.OK
        self.note(step, len(calls), cpu_ns)

    def work(self, step: str, partners: Partners) -> None:
        app = self._machine.app
        poll = ReadyEffects([app.id_of(cls) or 0 for cls in partners], 1000, [], with_suspects=True)
        (ready,), polling_ns = self._request([poll], is_query=True)
        keys = [key for group in ready.groups for key in group.keys]
        if not keys:
            return
        leases, leasing_ns = self._request([*map(LeaseEffect, keys)], is_query=False)
        results: list[FinishEffect] = []
        for pending in (lease.effect for lease in leases):
            effect = app.decode(pending.message_id, pending.body, pending.version)
            result = partners[effect.__class__](effect)
            results.append(FinishEffect(pending.key, app.encode_result(effect, result)))
        _, finishing_ns = self._request(results, is_query=False)
        self.note(step, len(keys), polling_ns + leasing_ns + finishing_ns)

    def pass_day(self, step: str, span: timedelta = DAY) -> None:
        machine, state = self._machine, self._machine.state
        self._time_ns += int(span.total_seconds()) * SECOND_NS
        self._sessions.clear()  # The sessions expire during the day.
        # Apply TIME entries until no job runs and no timer is due. A job (`context.for_each`) takes
        # as many steps as an entry's body grants it. An empty body fires the timers.
        while True:
            due_ns = state.timers.next_deadline_ns
            if job := next((job for job in state.jobs if job.id in state.jobs.running), None):
                batch = encode_batch([(job.id, min(job.steps_left, STEPS_PER_ENTRY))])
                _, cpu_ns = self._apply(EntryKind.TIME, batch)
                self.note(step, sum(taken for _, taken in machine.steps_taken), cpu_ns)
            elif due_ns is not None and due_ns <= self._time_ns:
                _, cpu_ns = self._apply(EntryKind.TIME, b"")
                self.note(step, len(machine.fired), cpu_ns)
            else:
                return

    def actors(self) -> Iterable[object]:
        return (actor for table in self._machine.state.actors.values() for actor in table.values())

    # Each of these returns the machine's CPU time as well.

    def _apply(self, kind: EntryKind, body: bytes) -> tuple[bytes, int]:
        machine = self._machine
        self._time_ns += 1000
        self._uncollected_bytes += len(body)
        began_ns = thread_time_ns()
        outputs = machine.apply_entry(machine.state.index + 1, self._time_ns, kind, body)
        cpu_ns = thread_time_ns() - began_ns
        if self._uncollected_bytes >= COLLECTION_BYTES:
            self._uncollected_bytes = 0
            began_ns = thread_time_ns()
            machine.collect_garbage(1)
            self.cpu_ns["garbage collection"] += thread_time_ns() - began_ns
        assert not machine.failures.counts and not machine.drops.counts
        return outputs, cpu_ns

    def _answer(self, queries: bytes) -> tuple[bytes, int]:
        unanswered, parts = memoryview(queries), list[bytes]()
        began_ns = thread_time_ns()
        while unanswered:
            answers, consumed_bytes = self._guard.answer(self._machine, unanswered)
            parts.append(answers)
            unanswered = unanswered[consumed_bytes:]
        cpu_ns = thread_time_ns() - began_ns
        return b"".join(parts), cpu_ns

    def _request(self, requests: Sequence[object], *, is_query: bool) -> tuple[list[Any], int]:
        """Send system requests, all of one class, and decode their replies."""
        slots = b"".join(self._system_slot(request, is_query) for request in requests)
        if is_query:
            outputs, cpu_ns = self._answer(slots)
        else:
            outputs, cpu_ns = self._apply(EntryKind.COMMANDS, slots)
        reply_type: Any = reply_types(type(requests[0]))[0]
        return [decode(body, type=reply_type) for body in _replies(outputs)], cpu_ns

    # Slots

    def _slot_of(self, call: Call, *, is_query: bool) -> bytes:
        """Encode a call in the form that its real sender would use.

        A web server sends a query as a live one, and a command in the caller's own session. A
        Python client that passes `caller=` wraps the call in `AskAs` or `QueryAs`.
        """
        cls, key, caller, method, *arguments = call
        if cls is None:
            return self._function_slot(getattr(self.app, method)(*arguments))
        message, actor = getattr(cls, method)(*arguments), self._machine.app.actor_type(cls)
        id, body = self._machine.app.encode(message)
        key, version = actor.encode_key(key), message_version(message.__class__)
        if self.is_web and is_query:
            live = TrackQuery(id, version, key, body, caller, with_details=True, with_ranges=True)
            return self._system_slot(live, is_query)
        if self.is_web:
            return self._command_slot((id, key, body, version), caller)
        command = EncodedCommand(cast(Any, actor.key.__name__), key, id, version, body)
        wrapper = QueryAs if is_query else AskAs
        return self._system_slot(wrapper(caller, by_name(command, message.__class__)), is_query)

    def _function_slot(self, message: object) -> bytes:
        """Encode a query that is a function, and so has no actor's key."""
        id, body = self._machine.app.encode(message)
        version = message_version(message.__class__)
        return padded(pack_command(id, QUERY_SESSION, 1, 1, b"", body, version, SlotType.QUERY))

    def _system_slot(self, request: object, is_query: bool) -> bytes:
        body, version = encode_body(request), message_version(type(request))
        if is_query:
            slot = pack_command(SYSTEM, QUERY_SESSION, 1, 1, b"", body, version, SlotType.QUERY)
            return padded(slot)
        return self._command_slot((SYSTEM, b"", body, version), "")

    def _command_slot(self, message: Message, caller: str) -> bytes:
        """Encode the next command of the caller's session, and open that session if need be."""
        if caller not in self._sessions:
            session = self._machine.state.index.to_bytes(16, "little")
            opening = pack_command(0, session, 0, 0, caller.encode(), b"", type_=SlotType.OPEN)
            self._apply(EntryKind.COMMANDS, padded(opening))
            self._sessions[caller] = session, count(1)
        session, requests = self._sessions[caller]
        id, key, body, version = message
        return padded(pack_command(id, session, next(requests), 1, key, body, version))


def _words(count: int) -> memoryview:
    return memoryview(bytearray(8 * count)).cast("Q")


def _replies(outputs: bytes, expected: Status = Status.OK) -> list[bytes]:
    """Return the bodies of the replies among these outputs, which must all have this status. Byte 4
    of a slot is its type."""
    bodies: list[bytes] = []
    for slot in slots_of(outputs):
        if slot[4] != SlotType.EVENT:
            length, *_, status, _ = REPLY.unpack_from(slot)
            bodies.append(slot[REPLY.size : length])
            assert status == expected, (Status(status), bodies[-1])
    return bodies
