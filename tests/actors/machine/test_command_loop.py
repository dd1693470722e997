"""The machine's C and Python paths produce the same outputs and state for any input.

A watched machine runs every command in Python (`Executor.run_command`), so two otherwise identical
machines apply the same log, entry by entry. The other tests cover mistakes that only C can make:
reference leaks, over-released references, and objects that change while in use.
"""

import gc
import random
import sys
import weakref
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from types import SimpleNamespace
from typing import Any
from unittest import mock

import attrs
import pytest
import sample_bank
import tiles
from campaign_length import rounds
from sample_bank import (
    Account,
    Balance,
    Deposit,
    Misbehave,
    Moved,
    Transfer,
    app,
    command_slot,
    control_slot,
    random_log,
)
from samples import domain_logs

from leftfold.actors import App, Command, Context, _native, actor, handler, message, upcast
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.protocol.slot_layout import (
    COMMAND,
    EVENT,
    REPLY,
    EntryKind,
    SlotType,
    Status,
    padded,
)
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.testing import Folded, slots_of

A, B = b"a" * 16, b"b" * 16
# Time, kind and body of an entry.
Log = Iterable[tuple[int, int, bytes]]


def live_objects() -> int:
    """The number of objects, and of memory blocks for objects such as bytes and ints."""
    gc.collect()
    return len(gc.get_objects()) + sys.getallocatedblocks()


def ignore(ordinal: int) -> None:
    """A watch function that does nothing."""


@message(id=300)
class Grown:
    size: int
    text: str = ""


@message(id=301, version=2)
class Grow(Command[Grown]):
    size: int

    @upcast(from_version=0)
    @staticmethod
    def from_nothing(fields: dict[str, Any]) -> dict[str, Any]:
        return {"size": fields["length"]}

    @upcast(from_version=1)
    @staticmethod
    def from_text(fields: dict[str, Any]) -> dict[str, Any]:
        return {"size": int(fields["size"])}


@message(id=302, version=3, oldest=3)
class Grew:
    size: int


def small(instance: object, attribute: Any, value: int) -> None:
    if value == 99:
        raise OSError("ninety-nine")


@message(id=303)
class Checked(Command[Grown | None]):
    size: int = attrs.field(default=0, validator=small)


@actor(id=30, key=int, emits=(Grew,))
class Plant:
    size: int = 0

    @handler
    def grow(self, command: Grow, context: Context) -> Grown:
        self.size += command.size
        for _ in range(command.size % 4):
            context.emit(Grew(self.size))
        return Grown(self.size, "x" * min(command.size, 100))

    @handler
    def check(self, command: Checked, context: Context) -> Grown | None:
        gc.collect(0)
        return None if command.size % 2 else Grown(self.size, str(context.key))


garden = App(actors=[Plant], name="garden")
GARDEN_LIMITS = Limits(
    reply_bytes_max=60, reason_bytes_max=60, session_replies_bytes_max=500, session_window=6
)


def garden_log(rng: random.Random, entries: int) -> Iterator[tuple[int, int, bytes]]:
    """The log has messages of several versions, replies that are too large, and invalid keys and
    bodies."""
    ids = [bytes([number]) * 16 for number in range(1, 4)]
    last = dict.fromkeys(ids, 0)
    yield 0, EntryKind.COMMANDS, b"".join(control_slot(SlotType.OPEN, id) for id in ids)
    for number in range(entries):
        slots: list[bytes] = []
        for _ in range(rng.randrange(1, 20)):
            session = rng.choice(ids)
            request = last[session] + rng.choice([1] * 12 + [0, 0, -1, 2])
            if request < 0:
                continue
            version = rng.choice([2, 2, 2, 0, 1, 3, 9])
            size = rng.choice([rng.randrange(30), rng.randrange(30), 99, -1, 1 << 62])
            id, body = rng.choice(
                [
                    (
                        301,
                        {0: {"length": size}, 1: {"size": str(size)}}.get(version, {"size": size}),
                    ),
                    (303, {"size": size % 100, "more": None}),
                    (303, {}),
                    (304, {}),
                ]
            )
            version = version if id == 301 else rng.choice([0, 0, 0, 1])
            key = rng.randrange(4).to_bytes(rng.choice([8, 8, 8, 8, 8, 7]), "little")
            data = encode_body(body)
            if rng.random() < 0.05:
                data = data[: rng.randrange(len(data))] + rng.randbytes(rng.randrange(3))
            length = COMMAND.size + len(key) + len(data)
            key_length = len(key) if rng.random() < 0.98 else rng.randrange(1 << 16)
            head = (length, 3, id, session, request, rng.randrange(1, 8), key_length, version)
            slots.append(padded(COMMAND.pack(*head) + key + data))
            if request == last[session] + 1:
                last[session] = request
        yield number, EntryKind.COMMANDS, b"".join(slots)


def tiles_log(rng: random.Random, entries: int) -> Iterator[tuple[int, int, bytes]]:
    """The log of plain actors with indexes, nested calls and timers."""
    fold = Folded(tiles.app)
    yield from ((entry.time_ns, entry.kind, entry.body) for entry in fold.log)
    for number in range(entries):
        slots: list[bytes] = []
        for _ in range(rng.randrange(1, 8)):
            slots.append(fold.slot(rng.choice(tiles.TILES), tiles.Tile.lay(rng.getrandbits(32))))
            fold._requests[""] += 1
        yield fold.time_ns + number * 5 * 10**9, EntryKind.COMMANDS, b"".join(slots)


def compare(app: App, limits: Limits | None, log: Log, skips: float, rng: random.Random) -> int:
    """Apply a log in C and in Python, and return the total size of the outputs."""
    machines = [Machine(app, limits, 7), Machine(app, limits, 7, watch=ignore)]
    total = 0
    for index, (time_ns, kind, body) in enumerate(log, 1):
        if rng.random() < skips and index > 1:  # The first entry may set the cluster version.
            ordinal = rng.randrange(3)
            for machine in machines:
                machine.skip(index, ordinal)
        egress: list[bytes] = []
        for machine in machines:
            outputs = Outputs()
            machine.apply(index, time_ns, kind, memoryview(body), outputs=outputs)
            egress.append(bytes(outputs.egress))
        assert slots_of(egress[0]) == slots_of(egress[1]), f"entry {index}"
        total += len(egress[0])
        if rng.random() < 0.02:
            machines[0] = Machine.restore(app, limits, 7, list(machines[0].snapshot()))
    assert machines[0].digest == machines[1].digest
    assert b"".join(machines[0].snapshot()) == b"".join(machines[1].snapshot())
    return total


def bank_log(rng: random.Random) -> Log:
    return random_log(rng.randrange(1 << 32), 120)


def c_and_python_agree(seed: int) -> None:
    print(f"seed {seed}")
    rng = random.Random(seed)
    assert compare(app, sample_bank.LIMITS, bank_log(rng), 0.1, rng)
    assert compare(garden, GARDEN_LIMITS, garden_log(rng, 40), 0.1, rng)
    tiles.DIFFERENCES.clear()
    assert compare(tiles.app, None, tiles_log(rng, 30), 0.1, rng)
    assert not tiles.DIFFERENCES


@pytest.mark.parametrize("_", range(4))
def test_c_and_python_output_the_same_bytes(_: int) -> None:
    c_and_python_agree(random.randrange(1 << 32))


@pytest.mark.long
def test_c_and_python_output_the_same_bytes_for_many_seeds() -> None:
    first = random.randrange(1 << 32)
    for seed in range(first, first + rounds(300)):
        c_and_python_agree(seed)


@pytest.mark.parametrize("name", ["ledger", "tickets", "exchange"])
def test_c_and_python_agree_on_the_bundled_apps(name: str) -> None:
    app, entries = domain_logs.log_named(name)
    log = ((entry.time_ns, entry.kind, entry.body) for entry in entries)
    assert compare(app, None, log, 0.01, random.Random(1))


def test_the_log_of_plain_actors_has_commits_rejections_and_failures() -> None:
    machine, statuses = Machine(tiles.app, None, 7), set[int]()
    for index, entry in enumerate(tiles_log(random.Random(5), 30), 1):
        replies = [
            slot
            for slot in slots_of(machine.apply_entry(index, *entry))
            if slot[4] == SlotType.REPLY
        ]
        statuses |= {REPLY.unpack_from(slot)[7] for slot in replies}
    assert statuses == {Status.OK, Status.REJECTED, Status.FAILED}


def test_the_compared_logs_cover_every_status() -> None:
    rng = random.Random(5)
    seen: set[int] = set()
    logs: list[tuple[App, Limits, Log]] = [
        (app, sample_bank.LIMITS, bank_log(rng)),
        (garden, GARDEN_LIMITS, garden_log(rng, 60)),
    ]
    for application, limits, log in logs:
        machine = Machine(application, limits, 7)
        machine.skip(4, 0)
        for index, (time_ns, kind, body) in enumerate(log, 1):
            outputs = Outputs()
            machine.apply(index, time_ns, kind, body, outputs=outputs)
            seen |= {
                REPLY.unpack_from(slot)[7]
                for slot in slots_of(bytes(outputs.egress))
                if slot[4] == SlotType.REPLY
            }
    never = {Status.NO_SUCH_ACTOR, Status.TOO_MANY_ACTORS, Status.FORBIDDEN}
    assert seen >= set(Status) - never, {Status(n).name for n in set(Status) - never - seen}


# Exceptions


class Bank:
    """A machine with one session that submits one command at a time."""

    def __init__(self, app: App = app, limits: Limits = sample_bank.LIMITS) -> None:
        self.machine = Machine(app, limits, 7)
        self.apply(control_slot(SlotType.OPEN, A))
        self.request = 0

    def apply(self, body: bytes) -> list[bytes]:
        outputs = Outputs()
        index = self.machine.state.index + 1
        self.machine.apply(index, 0, EntryKind.COMMANDS, body, outputs=outputs)
        return slots_of(bytes(outputs.egress))

    def ask(self, command: object, key: str = "k") -> Status:
        self.request += 1
        slots = self.apply(command_slot(A, self.request, 1, key, command))
        return Status(REPLY.unpack_from(slots[-1])[7])


@pytest.mark.parametrize("error", [KeyboardInterrupt, MemoryError, SystemExit])
def test_an_interrupt_during_decoding_propagates(error: type[BaseException]) -> None:
    """An interrupt while a body is decoded must not be answered as BAD_REQUEST."""

    def interrupted(instance: object, attribute: Any, value: int) -> None:
        if value:
            raise error

    @message(id=310)
    class Interrupted(Command[None]):
        size: int = attrs.field(validator=interrupted)

    @actor(id=31, key=str)
    class Station:
        size: int = 0

        @handler
        def take(self, command: Interrupted, context: Context) -> None:
            pass

    station = App(actors=[Station])
    for watch in (None, ignore):
        machine = Machine(station, None, 7, watch=watch)
        machine.apply(1, 0, 0, control_slot(SlotType.OPEN, A), outputs=Outputs())
        for request in (0, 1):
            body = encode_body({"size": request})
            head = COMMAND.pack(COMMAND.size + 1 + len(body), 3, 310, A, request + 1, 1, 1, 0)
            slot = padded(head + b"k" + body)
            if request:
                with pytest.raises(error):
                    machine.apply(3, 0, 0, slot, outputs=Outputs())
            else:
                machine.apply(2, 0, 0, slot, outputs=Outputs())


def test_an_interrupt_in_a_handler_reaches_the_caller(monkeypatch: pytest.MonkeyPatch) -> None:
    bank = Bank()
    bank.ask(Deposit(1))

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(sample_bank, "misbehave", interrupted)
    with pytest.raises(KeyboardInterrupt):
        bank.ask(Misbehave("mutate"))


def test_a_broken_slot_raises_an_assertion_error() -> None:
    slot = command_slot(A, 1, 1, "k", Deposit(1))
    for broken in (slot[:39], slot[:40], slot + b"\0", b"\xff" * 48, bytes(8), bytes(48)):
        with pytest.raises(AssertionError, match="a broken slot in entry 2"):
            Bank().apply(broken)


def test_apply_is_not_reentrant(monkeypatch: pytest.MonkeyPatch) -> None:
    bank = Bank()
    bank.ask(Deposit(1))
    refused: list[AssertionError] = []

    def reenter(*_: object) -> Balance:
        with pytest.raises(AssertionError, match="while another") as caught:
            vars(bank.machine)["_commands"].apply(b"", 1, 0, 0, None)
        refused.append(caught.value)
        return Balance(0)

    monkeypatch.setattr(sample_bank, "misbehave", reenter)
    assert bank.ask(Misbehave("")) == Status.OK and refused


@pytest.mark.parametrize(
    "hostile",
    [
        lambda machine: machine.state.actors[1].clear(),
        lambda machine: machine.state.actors[1].update(
            {b"%d" % number: Account() for number in range(5_000)}
        ),
        lambda _: gc.collect(),
        lambda machine: machine.state_digest(),
    ],
    ids=["removes its actor", "creates many actors", "collects garbage", "digests the state"],
)
def test_the_loop_survives_a_handler_that_tampers_with_the_machine(
    hostile: Callable[[Machine], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    bank = Bank()
    bank.ask(Deposit(1))

    def handle(*_: object) -> Balance:
        hostile(bank.machine)
        return Balance(1)

    monkeypatch.setattr(sample_bank, "misbehave", handle)
    assert bank.ask(Misbehave("")) == Status.OK
    assert bank.ask(Deposit(2)) == Status.OK


# References


@pytest.mark.parametrize(
    "command",
    [
        Deposit(5),
        Deposit(-5),
        Transfer("other", 1),
        Misbehave("two events"),
        Misbehave("wrong reply"),
        Misbehave("big reply"),
        Misbehave("reject"),
        Misbehave("raise"),
    ],
    ids=str,
)
def test_an_answered_command_leaks_nothing(command: object) -> None:
    """Compares the number of objects, and the reference counts of long-lived ones, over time."""
    bank = Bank()
    bank.ask(Deposit(1_000))
    bank.ask(Deposit(1_000), "other")
    shared: list[object] = [None, (), b"", Account, Deposit, Balance, encode_body, Context]
    context = vars(bank.machine)["_executor"].context
    shared += [context, bank.machine.instance(Account, "k")]

    def measure() -> tuple[int, list[int]]:
        bank.machine.state.quarantined.clear()
        return live_objects(), [sys.getrefcount(item) for item in shared]

    for _ in range(40):  # fill caches, free lists and retained events first
        bank.ask(command)
    rounds = [measure()]
    for _ in range(4):
        for _ in range(200):
            bank.ask(command)
        rounds.append(measure())

    # A leak would add 200 in every round; other threads and other tests' garbage would not.
    assert min(now[0] - then[0] for then, now in pairwise(rounds)) < 150
    for counts in zip(*(counted for _, counted in rounds), strict=True):
        assert min(now - then for then, now in pairwise(counts)) < 50


def test_undecodable_bodies_leak_nothing() -> None:
    bank = Bank()
    bank.ask(Deposit(1))

    def refuse(times: int) -> int:
        for _ in range(times):
            bank.request += 1
            head = COMMAND.pack(COMMAND.size + 2, 3, 1, A, bank.request, 1, 1, 0)
            (slot,) = bank.apply(padded(head + b"k\xc1"))
            assert REPLY.unpack_from(slot)[7] == Status.BAD_REQUEST
        return live_objects()

    refuse(20)
    rounds = [refuse(200) for _ in range(4)]
    assert min(now - then for then, now in pairwise(rounds)) < 150


def test_an_unreferenced_machine_is_collected() -> None:
    """The references form a cycle: machine, command loop, bound method of the machine."""
    machine = Machine(app, sample_bank.LIMITS, 7)
    watched = weakref.ref(vars(machine)["_executor"])
    del machine
    gc.collect()

    assert watched() is None


def test_a_failed_constructor_leaks_nothing() -> None:
    machine = Machine(app, sample_bank.LIMITS, 7)
    executor = vars(machine)["_executor"]
    cursor = SimpleNamespace(position=memoryview(bytearray(24)), slots=_native.Slots())
    table, events = machine.state.sessions.table, machine.state.events.kept
    sessions = SimpleNamespace(
        table=table,
        take=print,
        window=1,
        replies_bytes_max=1,
        large_replies_bytes_max=1,
        checks_callers=True,
        checks_stamps=True,
        exposed=frozenset(),
        is_withdrawn=print,
        refusals={},
    )
    copied = {name: getattr(executor, name) for name in dir(executor) if name[0] != "_"}
    executor = SimpleNamespace(**copied)
    _native.CommandLoop(executor, cursor, sessions)
    bad: list[tuple[object, str, list[Any]]] = [
        (executor, "outputs", [None]),
        (executor, "is_slow", [None]),
        (executor.committer, "events", [None]),
        (executor.answers, "reply_bytes_max", [1 << 40, None]),
        (executor, "targets_in_c", [None, {1: (1, 2)}, {1: None}, {-1: ()}]),
        (executor.committer, "versions", [{1: 256}, {1 << 16: 1}, {None: 1}]),
        (cursor, "position", [memoryview(bytearray(16)), b"x" * 24, None]),
        (cursor, "slots", [None]),
        (sessions, "table", [None]),
        (sessions, "window", [None]),
        (sessions, "exposed", [None]),
        (sessions, "checks_stamps", [None]),
        (sessions, "refusals", [{99: b""}, {1: ""}]),
    ]
    watched = executor, table, events, cursor.slots, cursor.position, sessions.refusals, print
    errors = TypeError, ValueError, AttributeError, OverflowError, BufferError

    def construct_with(owner: object, name: str, value: object) -> None:
        with mock.patch.object(owner, name, value), pytest.raises(errors):
            _native.CommandLoop(executor, cursor, sessions)

    counts = [sys.getrefcount(item) for item in watched]
    for case in ((owner, name, value) for owner, name, values in bad for value in values):
        construct_with(*case)
    gc.collect()
    after = [sys.getrefcount(item) for item in watched]

    assert all(now <= then for then, now in zip(counts, after, strict=True)), (
        "a CommandLoop that failed to initialize leaks references to its arguments"
    )


# Arguments from Python


def test_bytes_that_are_not_slots_are_refused() -> None:
    slots, events = _native.Slots(), _native.RetainedEvents(10, 1 << 20)
    event = EVENT.pack(EVENT.size + 8, 19, 6, 1, 0, 1, 1, 3, 0, 99) + b"key\0\0\0\0\0"
    for broken in (b"", b"1234567", bytes(8), event[:-1], event + bytes(8)):
        with pytest.raises(ValueError, match="not one padded slot"):
            slots.append(broken)
        with pytest.raises(ValueError, match="not one padded slot"):
            events.keep(broken)
    too_long_a_key = EVENT.pack(EVENT.size + 8, 19, 6, 1, 0, 1, 1, 9, 0, 99) + bytes(8)
    for broken in (too_long_a_key, event[:4] + b"\x11" + event[5:]):
        with pytest.raises(ValueError, match="not an event"):
            events.keep(broken)
    assert slots.run() == b"" and events.all() == []


def test_a_session_is_restored_atomically() -> None:
    table = _native.Sessions(10, 100)
    reply = REPLY.pack(REPLY.size, 17, 0, A, 1, 1, 0, 0, 0)
    for last, floor, replies in (
        (2, 0, [reply]),
        (0, 1, []),
        (2, 0, [reply, reply[:-8]]),
        (2, 0, [reply, "x"]),
    ):
        with pytest.raises((ValueError, TypeError)):
            table.restore(A, last, floor, 0, replies)  # type: ignore[arg-type]
        assert table.find(A) is None and len(table) == 0
    table.restore(A, 2, 0, (1 << 63) - 50, [reply, reply])
    assert table.next_check_ns == (1 << 63) - 1
    with pytest.raises(ValueError, match="a session is duplicated"):
        table.restore(A, 0, 0, 0, [])


# Memory


def test_memory_is_released_after_a_burst() -> None:
    """I10: a session's memory depends on what it retains now, not on its peak."""
    limits = Limits(session_window=4_096)
    bank = Bank(limits=limits)
    table = bank.machine.state.sessions.table
    idle = table.memory_bytes
    slots = [command_slot(A, number, number, "k", Deposit(1)) for number in range(1, 4_097)]
    bank.apply(b"".join(slots))
    session = table.find(A)
    assert session is not None
    retained_bytes = sum(map(len, session[4]))
    assert retained_bytes <= table.memory_bytes <= idle + 2 * retained_bytes
    bank.request = 4_096
    bank.ask(Deposit(1))

    assert table.memory_bytes <= idle + 4_096


def test_retained_events_take_at_most_twice_their_limit() -> None:
    limit = 64 << 10
    events = _native.RetainedEvents(1_000_000, limit)
    peak = 0
    for index in range(1, 5_000):
        events.keep(EVENT.pack(EVENT.size + 24, 19, 6, index, 0, 1, 1, 0, 0, 0) + bytes(24))
        peak = max(peak, events.memory_bytes)

    assert limit <= peak <= 2 * (limit + 64)


@pytest.mark.parametrize("seed", range(3))
def test_the_session_table_keeps_insertion_order_and_expiry_order(seed: int) -> None:
    """Compares the table with a dict, using ids that differ in one bit."""
    rng = random.Random(seed)
    table = _native.Sessions(64, 1_000)
    model: dict[bytes, int] = {}
    clock = 0
    ids = [(1 << bit).to_bytes(16, "little") for bit in range(128)]
    for _ in range(5_000):
        clock += rng.randrange(20)
        id = rng.choice(ids)
        if rng.random() < 0.6:
            model = {key: at for key, at in model.items() if at + 1_000 > clock}
            opened = table.open(id, clock)
            if id in model or len(model) < 64:
                assert opened == 0
                model[id] = clock
            else:
                assert opened is None
        else:
            table.close(id)
            model.pop(id, None)
        assert table.ids() == list(model)
        oldest = min(model.values(), default=None)
        assert table.next_check_ns == (None if oldest is None else oldest + 1_000)


def test_emitted_events_are_numbered_and_precede_the_reply() -> None:
    bank = Bank()
    bank.ask(Deposit(1))
    bank.request += 1
    slots = bank.apply(command_slot(A, bank.request, 1, "k", Misbehave("two events")))
    events = [EVENT.unpack_from(slot) for slot in slots if slot[4] == SlotType.EVENT]

    assert [event[5] for event in events] == [1, 2]
    assert [slot[4] for slot in slots] == [SlotType.EVENT, SlotType.EVENT, SlotType.REPLY]
    assert events[0][2] == 6 and app.message_for(6) is Moved
