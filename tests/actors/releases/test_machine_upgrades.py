"""A log entry activates another build. Either the state carries over to the new code, identically
on every replica, or nothing changes."""

import gc
import random
import sys
import weakref
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import attrs
import msgspec
import pytest
import sample_bank
from apps import counters, savings, savings_old
from sample_bank import control_slot

from leftfold.actors import App, Command, Context, actor, handler, message
from leftfold.actors._native import mark_defaults
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.protocol.build_record import DROPPING_ROLLBACK, BuildRecord
from leftfold.actors.protocol.rules import (
    FIRST,
    NEWEST,
    UNKNOWN_DEFAULTS_IGNORED,
    UNKNOWN_FIELDS_REFUSED,
)
from leftfold.actors.protocol.slot_layout import COMMAND, REPLY, EntryKind, SlotType, Status, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.testing import slots_of

SESSION = b"s" * 16
SEED = 7
APPS = {
    "first": counters.first,
    "second": counters.second,
    "third": counters.third,
    "euros": savings_old.app,
    "cents": savings.app,
    "bank": sample_bank.app,
}
# (time_ns, kind, body)
Entry = tuple[int, int, bytes]


def load(record: BuildRecord) -> App:
    return APPS[record.name]


def record(name: str, rules: int = NEWEST) -> bytes:
    return BuildRecord(name, rules, b"the sources of " + name.encode()).encode()


def machine_of(name: str) -> Machine:
    """A machine with this build active and one open session."""
    machine = Machine(APPS[name], None, SEED, strict=True, load=load)
    apply(machine, record(name), EntryKind.TERM_START)
    apply(machine, control_slot(SlotType.OPEN, SESSION))
    return machine


def apply(
    machine: Machine, body: bytes, kind: int = EntryKind.COMMANDS, *, seconds: int = 0
) -> list[bytes]:
    """The outputs of one entry."""
    outputs, state = Outputs(), machine.state
    time_ns = state.time_ns + seconds * SECOND_NS
    machine.apply(state.index + 1, time_ns, kind, body, outputs=outputs)
    return slots_of(bytes(outputs.egress))


def command(
    number: int, id: int, fields: dict[str, Any], key: str = "a", version: int = 0
) -> bytes:
    body = encode_body(fields)
    length = COMMAND.size + len(key) + len(body)
    head = COMMAND.pack(length, SlotType.COMMAND, id, SESSION, number, number, len(key), version)
    return padded(head + key.encode() + body)


def answer(slots: list[bytes]) -> Any:
    """The fields of the last reply, or its status and error message."""
    length, *_, status, _ = REPLY.unpack_from(slots[-1])
    body = slots[-1][REPLY.size : length]
    return msgspec.msgpack.decode(body) if status == Status.OK else (Status(status), body.decode())


def restored(machine: Machine, name: str = "first") -> Machine:
    """The machine restored from its snapshot on a replica started with the named build."""
    chunks = list(machine.snapshot())
    return Machine.restore(APPS[name], None, SEED, chunks, strict=True, load=load)


# Successful upgrades


def test_actors_get_the_new_fields_and_the_new_code() -> None:
    machine = machine_of("first")
    apply(machine, command(1, 1, {"n": 5}))
    apply(machine, record("second"), EntryKind.UPGRADE)
    counter: Any = machine.state.actors[1][b"a"]

    assert machine.app is counters.second and machine.build == BuildRecord.read(record("second"))
    assert (counter.n, counter.note) == (5, "new")
    assert answer(apply(machine, command(2, 1, {"n": 1}))) == {"n": 6}
    assert counter.note == "1 came"


def test_actors_and_pending_timers_of_an_older_version_are_upcast() -> None:
    machine = machine_of("euros")
    apply(machine, command(1, savings.Deposit.__message_id__, {"owner": "x", "euros": 9}))
    apply(machine, command(2, savings.Lock.__message_id__, {"euros": 4, "seconds": 60}))
    apply(machine, record("cents"), EntryKind.UPGRADE)
    account = machine.instance(savings.Account, "a")
    deadline_ns = machine.next_deadline_ns

    assert (account.cents, account.locked) == (500, 400)
    assert deadline_ns == machine.state.time_ns + 60 * SECOND_NS
    apply(machine, b"", EntryKind.TIME, seconds=60)
    assert (account.cents, account.locked) == (900, 0)
    assert not machine.state.timers.by_id and not machine.state.quarantined


def test_a_request_answered_by_the_old_build_is_not_executed_again() -> None:
    machine = machine_of("first")
    request = command(1, 1, {"n": 5})
    replies = apply(machine, request)
    apply(machine, record("third"), EntryKind.UPGRADE)

    assert apply(machine, request) == replies
    assert answer(apply(machine, command(2, 1, {"n": 1}))) == {"n": 15}


# Refused upgrades


@message(id=1)
class Note(Command[None]):
    n: int


@actor(id=2, key=str)
class Notebook:
    @handler
    def note(self, command: Note, context: Context) -> None: ...


@actor(id=1, key=str)
class Worded:
    n: str = ""

    @handler
    def note(self, command: Note, context: Context) -> None: ...


@actor(id=1, key=str)
class Picky:
    n: int = attrs.field(default=0, validator=attrs.validators.le(3))

    @handler
    def note(self, command: Note, context: Context) -> None: ...


INCOMPATIBLE = {"no such actor": Notebook, "another type": Worded, "a validator": Picky}


@pytest.mark.parametrize("how", INCOMPATIBLE)
def test_a_build_that_cannot_load_the_state_changes_nothing(
    how: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The upgrade entry then acts as a no-op, with the same outputs and the same state."""
    monkeypatch.setitem(APPS, "unfit", App(actors=[INCOMPATIBLE[how]], name="counters"))
    machine, other = machine_of("first"), machine_of("first")
    for each in (machine, other):
        apply(each, command(1, 1, {"n": 5}))
    state = machine.state
    assert apply(machine, record("unfit"), EntryKind.UPGRADE) == []
    apply(other, b"", EntryKind.SKIP)

    assert machine.refused_name == "unfit" and machine.refused_build
    assert machine.state is state and machine.app is counters.first
    for number in (2, 3):
        request = command(number, 1, {"n": number})
        assert apply(machine, request) == apply(other, request)
    other.state.withdrawn_build = machine.refused_name
    other.state.build_refusal = machine.state.build_refusal
    assert machine.state_digest() == other.state_digest()

    apply(machine, record("second"), EntryKind.UPGRADE)
    assert not machine.refused_build and machine.app is counters.second


def test_after_a_refused_build_the_modules_of_the_old_one_are_loaded_again() -> None:
    loaded: list[str] = []

    def recording_load(build: BuildRecord) -> App:
        loaded.append(build.name)
        return load(build)

    machine = Machine(APPS["cents"], None, SEED, load=recording_load)
    apply(machine, record("cents"), EntryKind.TERM_START)
    apply(machine, control_slot(SlotType.OPEN, SESSION))
    apply(machine, command(1, 1, {"payer": "x", "cents": 9}, version=2))
    apply(machine, record("euros"), EntryKind.UPGRADE)

    assert machine.refused_name == "euros"
    assert loaded == ["cents", "euros", "cents"]


# Rollback


def test_restarts_after_a_rollback_do_not_reactivate_the_withdrawn_build() -> None:
    machine = machine_of("first")
    apply(machine, record("third"), EntryKind.UPGRADE)
    apply(machine, command(1, 1, {"n": 1}))
    apply(machine, b"", EntryKind.UPGRADE)
    assert "Counter.note is gone" in machine.refused_build
    apply(machine, DROPPING_ROLLBACK, EntryKind.UPGRADE)

    assert machine.app is counters.first and machine.state.withdrawn_build == "third"
    assert answer(apply(machine, command(2, 1, {"n": 1}))) == {"n": 11}
    apply(machine, record("third"), EntryKind.TERM_START)
    assert machine.app is counters.first, "a restarted replica offers its own build"
    machine = restored(machine)
    apply(machine, record("third"), EntryKind.TERM_START)
    assert machine.app is counters.first, "a snapshot records the withdrawn build"
    apply(machine, record("its name in a later leftfold\nthird"), EntryKind.TERM_START)
    assert machine.app is counters.first

    apply(machine, record("third"), EntryKind.UPGRADE)
    assert machine.app is counters.third and not machine.state.withdrawn_build


def test_another_name_for_the_same_code_is_not_a_rollback_target(monkeypatch) -> None:
    monkeypatch.setitem(APPS, "later name", counters.second)
    machine = machine_of("first")
    apply(machine, record("second"), EntryKind.UPGRADE)
    apply(machine, record("later name\nsecond"), EntryKind.UPGRADE)
    apply(machine, b"", EntryKind.UPGRADE)

    assert machine.app is counters.first


def test_rolling_back_the_first_build_or_twice_in_a_row_does_nothing() -> None:
    machine = machine_of("first")
    apply(machine, b"", EntryKind.UPGRADE)
    assert machine.app is counters.first and not machine.state.withdrawn_build

    apply(machine, record("second"), EntryKind.UPGRADE)
    apply(machine, b"", EntryKind.UPGRADE)
    assert machine.app is counters.first
    apply(machine, b"", EntryKind.UPGRADE)
    assert machine.app is counters.first and machine.state.withdrawn_build == "second"


def test_a_third_build_lifts_the_ban_on_the_withdrawn_one() -> None:
    machine = machine_of("first")
    for body in (record("second"), b"", record("third")):
        apply(machine, body, EntryKind.UPGRADE)
    assert not machine.state.withdrawn_build
    apply(machine, record("second"), EntryKind.TERM_START)
    assert machine.app is counters.second


# Determinism


def savings_log(seed: int, entries: int) -> list[Entry]:
    """Deposits and locks by clients of the old build, with time for timers."""
    rng = random.Random(seed)
    log: list[Entry] = [
        (0, EntryKind.TERM_START, record("euros")),
        (0, EntryKind.COMMANDS, control_slot(SlotType.OPEN, SESSION)),
    ]
    time_ns = number = 0
    for _ in range(entries):
        time_ns += rng.randrange(3 * SECOND_NS)
        if rng.random() < 0.3:
            log.append((time_ns, EntryKind.TIME, b""))
            continue
        number += 1
        fields: dict[str, Any] = {"euros": rng.randrange(50)}
        if rng.random() < 0.5:
            id, fields["owner"] = 1, rng.choice("xyz")
        else:
            id, fields["seconds"] = 3, rng.randrange(1, 20)
        log.append((time_ns, EntryKind.COMMANDS, command(number, id, fields, rng.choice("abc"))))
    return log


def folded(machine: Machine, log: list[Entry], *, until: int | None = None) -> list[bytes]:
    """Apply the entries of the log that the machine has not applied yet."""
    return sample_bank.fold(machine, log[:until])  # type: ignore[arg-type]


def fresh(name: str) -> Machine:
    return Machine(APPS[name], None, SEED, load=load)


@pytest.mark.parametrize("seed", range(4))
def test_an_upgrade_gives_the_same_state_as_a_restore_under_the_new_build(seed: int) -> None:
    log = savings_log(seed, 80)
    old = fresh("euros")
    folded(old, log)
    other = Machine.restore(savings.app, None, SEED, list(old.snapshot()))
    assert other.app is savings.app, "without `load` the App passed in is used"
    for machine in (old, other):
        apply(machine, record("cents"), EntryKind.UPGRADE)

    other.state.former_events = old.state.former_events  # Only an upgrade sees the old classes.
    other.state.former_keys = old.state.former_keys
    assert old.state_digest() == other.state_digest()
    for number in (1_000, 1_001):
        more = command(number, 1, {"payer": "z", "cents": 1}, version=2)
        assert apply(old, more) == apply(other, more)


def later_bank() -> App:
    """The bank of `random_log`, with an extra field and different replies to some commands."""
    source = Path(sample_bank.__file__).read_text()
    for old, new in (
        ("    held: dict", "    visits: int = 3\n    held: dict"),
        ("        self.cents += command.cents\n", "        self.cents += command.cents + 1\n"),
    ):
        assert old in source
        source = source.replace(old, new)
    module = sys.modules["later_bank"] = ModuleType("later_bank")
    exec(source, vars(module))  # noqa: S102
    return module.app


@pytest.mark.parametrize("seed", range(4))
def test_a_replica_restored_just_before_an_upgrade_matches_the_others(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The state includes failures, timers, expiring sessions and damaged commands."""
    monkeypatch.setitem(APPS, "later bank", later_bank())
    log = sample_bank.random_log(seed, 200)
    at = random.Random(seed).randrange(50, 150)
    log[0] = (0, EntryKind.TERM_START, record("bank", FIRST))
    log.insert(at, (log[at - 1][0], EntryKind.UPGRADE, record("later bank")))
    machine = Machine(sample_bank.app, sample_bank.LIMITS, SEED, load=load)
    expected = folded(machine, log)
    assert not machine.refused_build and machine.app is APPS["later bank"]
    other = Machine(sample_bank.app, sample_bank.LIMITS, SEED, load=load)
    folded(other, log, until=at)
    chunks = list(other.snapshot(verify=True))
    other = Machine.restore(machine.app, sample_bank.LIMITS, SEED, chunks, load=load)
    assert other.app is sample_bank.app

    assert folded(other, log) == expected[at:]
    assert other.state_digest() == machine.state_digest()
    assert machine.state.quarantined or machine.failures.counts, "some handlers failed"


def with_upgrades(seed: int) -> list[Entry]:
    """A log in which the build is upgraded halfway, while clients keep using the old one."""
    log = savings_log(seed, 60)
    time_ns = log[30][0]
    log.insert(31, (time_ns, EntryKind.UPGRADE, record("cents")))
    log.insert(40, (log[39][0], EntryKind.TERM_START, b"the names alone"))
    return log


@pytest.mark.parametrize("offered", ["euros", "cents"])
def test_a_full_replay_does_not_depend_on_the_starting_build(
    offered: str,
) -> None:
    log = with_upgrades(5)
    machine, again = fresh("euros"), fresh(offered)

    assert folded(machine, log) == folded(again, log)
    assert machine.state_digest() == again.state_digest()
    assert machine.digest == again.digest


def test_restoring_after_every_entry_changes_no_output() -> None:
    log = with_upgrades(6)
    machine, restarting = fresh("euros"), fresh("euros")
    expected = folded(machine, log)
    outputs: list[bytes] = []
    for end in range(1, len(log) + 1):
        outputs += folded(restarting, log, until=end)
        restarting = restored(restarting, random.Random(end).choice(["euros", "cents"]))

    assert outputs == expected
    assert restarting.state_digest() == machine.state_digest()


# Cluster versions


def bodies_with_unknown_fields() -> Iterator[bytes]:
    yield encode_body({"n": 1, "also": 2})
    yield encode_body({"also": None, "n": 1})
    yield encode_body({"n": 1, "N": [{"deep": b"x"}]})


def test_a_log_without_a_build_record_still_ignores_unknown_fields() -> None:
    machine = Machine(counters.first, None, SEED, load=load)
    apply(machine, b"the names\nof a build", EntryKind.TERM_START)
    apply(machine, control_slot(SlotType.OPEN, SESSION))
    assert machine.rules == FIRST and machine.build is None
    for number, body in enumerate(bodies_with_unknown_fields(), 1):
        assert answer(apply(machine, raw(number, body))) == {"n": number}


def test_a_build_record_with_cluster_version_1_changes_no_reply() -> None:
    """Byte for byte, for random logs with damaged commands."""
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    log = sample_bank.random_log(seed, 150)
    plain = Machine(sample_bank.app, sample_bank.LIMITS, SEED)
    recorded = Machine(sample_bank.app, sample_bank.LIMITS, SEED, load=load)
    body = record("bank", FIRST)
    named = [(at, kind, body if kind == EntryKind.TERM_START else old) for at, kind, old in log]

    assert sample_bank.fold(plain, log) == sample_bank.fold(recorded, named)
    assert plain.state.actors == recorded.state.actors


def test_cluster_version_2_refuses_unknown_fields_once_active() -> None:
    machine = Machine(counters.first, None, SEED, load=load)
    apply(machine, record("first", FIRST), EntryKind.TERM_START)
    apply(machine, control_slot(SlotType.OPEN, SESSION))
    body = encode_body({"n": 1, "also": 2})
    assert answer(apply(machine, raw(1, body))) == {"n": 1}
    apply(machine, record("first", UNKNOWN_FIELDS_REFUSED), EntryKind.UPGRADE)

    assert machine.app is counters.first and not machine.state.previous_build
    status, reason = answer(apply(machine, raw(2, body)))
    assert status == Status.BAD_REQUEST and "Count has no field also" in reason
    assert answer(apply(machine, raw(3, encode_body({"n": 1})))) == {"n": 2}
    assert answer(apply(restored(machine), raw(4, body)))[0] == Status.BAD_REQUEST


def test_cluster_version_15_ignores_only_the_unknown_fields_that_hold_their_defaults() -> None:
    machine = Machine(counters.first, None, SEED, load=load)
    apply(machine, record("first", UNKNOWN_DEFAULTS_IGNORED - 1), EntryKind.TERM_START)
    apply(machine, control_slot(SlotType.OPEN, SESSION))
    defaults = (b"\xa1n\x01", b"\xa4also\x00", b"\xa4more\x00")
    unpassed = mark_defaults(encode_body({"n": 1, "also": 0, "more": 0}), defaults, 0b111)
    passed = mark_defaults(encode_body({"n": 1, "also": 0, "more": 2}), defaults, 0b111)
    status, reason = answer(apply(machine, raw(1, unpassed)))
    assert status == Status.BAD_REQUEST and "Count has no field also" in reason
    apply(machine, record("first", UNKNOWN_DEFAULTS_IGNORED), EntryKind.UPGRADE)

    assert answer(apply(machine, raw(2, unpassed))) == {"n": 1}
    status, reason = answer(apply(machine, raw(3, passed)))
    assert status == Status.BAD_REQUEST and "Count has no field more" in reason


def raw(number: int, body: bytes) -> bytes:
    head = COMMAND.pack(41 + len(body), SlotType.COMMAND, 1, SESSION, number, 1, 1, 0)
    return padded(head + b"a" + body)


# Memory


@pytest.fixture
def gc_disabled() -> Iterator[None]:
    """Disables garbage collection, as in the logic process, where all live objects are frozen."""
    gc.collect()
    gc.disable()
    yield
    gc.unfreeze()
    gc.enable()


@pytest.mark.usefixtures("gc_disabled")
def test_an_upgrade_frees_the_old_state_without_the_garbage_collector() -> None:
    machine = machine_of("first")
    apply(machine, command(1, 1, {"n": 5}))
    gc.freeze()
    state = weakref.ref(machine.state)
    apply(machine, record("second"), EntryKind.UPGRADE)

    assert state() is None


@pytest.mark.long
@pytest.mark.usefixtures("gc_disabled")
def test_a_restore_frees_the_replaced_machine_without_the_garbage_collector() -> None:
    machine_of("first")  # The frames of the self-test keep the first machine of a process alive.
    machine = machine_of("first")
    apply(machine, command(1, 1, {"n": 5}))
    apply(machine, record("second"), EntryKind.UPGRADE)
    gc.freeze()
    state = weakref.ref(machine.state)
    machine = restored(machine)

    assert state() is None
    assert answer(apply(machine, command(2, 1, {"n": 5}))) == {"n": 10}


@pytest.mark.long
def test_an_operator_can_skip_an_upgrade_that_crashed_the_process() -> None:
    position = memoryview(bytearray(24)).cast("Q")
    machine = Machine(APPS["first"], None, SEED, position=position, load=load)
    apply(machine, record("first"), EntryKind.TERM_START)
    apply(machine, control_slot(SlotType.OPEN, SESSION))
    apply(machine, command(1, 1, {"n": 5}))
    machine.skip(4, 0)
    apply(machine, record("second"), EntryKind.UPGRADE)

    assert machine.app is counters.first and machine.state.withdrawn_build == "second"
    assert list(position) == [4, 0, 0], "no command is blamed"
    apply(machine, record("second"), EntryKind.UPGRADE)
    assert machine.app is counters.second
