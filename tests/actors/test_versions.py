"""Data written by an older version is upcast, whatever its source. Data that cannot be upcast is
refused with an error that names its class."""

import os
import subprocess
import sys
from pathlib import Path
from random import Random
from types import ModuleType
from typing import Any

import msgspec
import pytest
from apps import savings, savings_old
from paths import APPS, SUPPORT

from leftfold.actors import (
    App,
    Command,
    Context,
    DefinitionError,
    Fields,
    actor,
    handler,
    message,
    on_timer,
    upcast,
)
from leftfold.actors.errors import SnapshotRefused, UnreadableVersion, UpcastFailed
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.message import message_version, message_versions
from leftfold.actors.protocol.slot_layout import (
    COMMAND,
    EVENT,
    REPLY,
    EntryKind,
    SlotType,
    Status,
    padded,
)
from leftfold.actors.schema.compatibility import compare
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.testing import SESSION, START_NS, Folded, slots_of
from leftfold.runtime.client import codec as calls
from leftfold.runtime.client.errors import Unreadable
from leftfold.runtime.protocol import client_frames as frames

# Errors at class definition

GOOD = (
    "    @upcast(from_version=0)\n    @staticmethod\n    def lift(fields: Fields) -> Fields: ...\n"
)
REFUSED = {
    "missing link": (
        "@message(id=1, version=2)\nclass M:\n    a: int\n" + GOOD,
        (
            r"M has version 2 but no upcaster for version 1: add a static method with "
            r"@upcast\(from_version=1\), or `oldest=2` if no log, snapshot or client holds older ones"
        ),
    ),
    "none at all": ("@message(id=1, version=1)\nclass M:\n    a: int", "no upcaster for version 0"),
    "not below": (
        "@message(id=1)\nclass M:\n    a: int\n" + GOOD,
        r"M.lift upcasts from version 0, but M has version 0: raise it to 1, or remove the upcaster",
    ),
    "below the oldest": (
        "@message(id=1, version=1, oldest=1)\nclass M:\n    a: int\n" + GOOD,
        "version of M is 1: remove the upcaster, or lower `oldest`",
    ),
    "two": (
        "@message(id=1, version=1)\nclass M:\n    a: int\n" + GOOD + GOOD.replace("lift", "other"),
        "M.other and M.lift both upcast from version 0. If they come from two branches",
    ),
    "not static": (
        "@message(id=1, version=1)\nclass M:\n    a: int\n"
        + GOOD.replace("    @staticmethod\n", ""),
        "put @staticmethod below @upcast",
    ),
    "two arguments": (
        "@message(id=1, version=1)\nclass M:\n    a: int\n" + GOOD.replace("(fields", "(x, fields"),
        "M.lift must take one argument, the fields as a dict",
    ),
    "keyword": (
        "@message(id=1, version=1)\nclass M:\n    a: int\n" + GOOD.replace("(fields", "(*, fields"),
        "must take one argument",
    ),
    "async": (
        "@message(id=1, version=1)\nclass M:\n    a: int\n" + GOOD.replace("def", "async def"),
        "must be a plain function",
    ),
    "version": ("@message(id=1, version=-1)\nclass M: ...", "integer from 0 to 255"),
    "version text": ("@message(id=1, version='1')\nclass M: ...", "integer from 0 to 255"),
    "version bool": ("@message(id=1, version=True)\nclass M: ...", "integer from 0 to 255"),
    "version large": ("@actor(id=1, key=str, version=256)\nclass A: ...", "integer from 0 to 255"),
    "oldest": ("@message(id=1, version=1, oldest=2)\nclass M: ...", "must be from 0 to 1"),
    "upcast number": ("upcast(from_version=-1)", "integer from 0 to 254"),
    "state": (
        "@state\nclass S:\n    a: int = 0\n" + GOOD,
        "S.lift: a @state class has no version of its own; increase the version of the actor or message",
    ),
    "actor": (
        (
            "@actor(id=1, key=str, version=1)\nclass A:\n    a: int = 0\n"
            "    @handler\n    def go(self, c: Go, context: Context) -> None: ..."
        ),
        "A has version 1 but no upcaster for version 0",
    ),
}


@pytest.mark.parametrize("case", REFUSED)
def test_invalid_upcasters_are_refused_when_the_class_is_defined(case: str) -> None:
    source, expected = REFUSED[case]
    module = ModuleType("refused")
    sys.modules["refused"] = module
    prelude = "from leftfold.actors import *\n@message(id=9)\nclass Go(Command[None]): ...\n"
    try:
        with pytest.raises(DefinitionError, match=expected):
            exec(prelude + source, vars(module))  # noqa: S102
    finally:
        del sys.modules["refused"]


def test_the_decorators_work_in_either_order() -> None:
    @message(id=1, version=2)
    class Either:
        a: int

        @staticmethod
        @upcast(from_version=0)
        def first(fields: Fields) -> Fields:
            return {"a": fields["a"] + 1}

        @upcast(from_version=1)
        @staticmethod
        def second(fields: Fields) -> Fields:
            return {"a": fields["a"] * 10}

    assert message_version(Either) == 2
    assert message_versions(Either).lift(0, {"a": 1}) == {"a": 20}
    assert message_versions(Either).lift(1, {"a": 1}) == {"a": 10}


def test_support_for_old_versions_can_be_dropped() -> None:
    @message(id=1, version=3, oldest=2)
    class Recent:
        a: int

        @upcast(from_version=2)
        @staticmethod
        def lift(fields: Fields) -> Fields:
            return fields

    with pytest.raises(UnreadableVersion, match="but the oldest that the code reads is 2"):
        message_versions(Recent).lift(1, {"a": 1})
    with pytest.raises(
        UnreadableVersion, match="version 4, but the code reads only up to version 3"
    ):
        message_versions(Recent).lift(4, {"a": 1})


# Slots


def command(number: int, cls: Any, fields: Any, version: int, *, query: bool = False) -> bytes:
    """A slot for account "a", as written by a client that has this version."""
    id, body = cls.__message_id__, encode_body(fields)
    type_ = SlotType.QUERY if query else SlotType.COMMAND
    head = COMMAND.pack(40 + 1 + len(body), type_, id, SESSION, number, 1, 1, version)
    return padded(head + b"a" + body)


def machine_with_session(app: App) -> Machine:
    """A machine with one session."""
    machine = Machine(app, None, 7, strict=True)
    opening = COMMAND.pack(40, SlotType.OPEN, 0, SESSION, 0, 0, 0, 0)
    machine.apply(1, START_NS, EntryKind.COMMANDS, opening, outputs=Outputs())
    return machine


def apply_entry(
    machine: Machine, slot: bytes, kind: int = EntryKind.COMMANDS, s: int = 1
) -> list[bytes]:
    """Apply one entry and return its outputs."""
    outputs, state = Outputs(), machine.state
    machine.apply(state.index + 1, state.time_ns + s * SECOND_NS, kind, slot, outputs=outputs)
    return slots_of(bytes(outputs.egress))


def parse_reply(slot: bytes) -> tuple[Status, int, Any]:
    """A reply's status, its version, and its fields or reason."""
    length, *_, status, version = REPLY.unpack_from(slot)
    body = slot[REPLY.size : length]
    return Status(status), version, msgspec.msgpack.decode(body) if not status else body.decode()


def test_each_version_of_a_command_reaches_the_handler_as_the_current_one() -> None:
    machine = machine_with_session(savings.app)
    cases = [
        ({"owner": "x", "euros": 3}, 0),
        ({"owner": "y", "cents": 4}, 1),
        ({"payer": "z", "cents": 5, "note": "!"}, 2),
    ]
    for number, (fields, version) in enumerate(cases, 1):
        event, reply = apply_entry(machine, command(number, savings.Deposit, fields, version))
        assert parse_reply(reply)[:2] == (Status.OK, 1)
        assert EVENT.unpack_from(event)[8] == 1

    account = machine.instance(savings.Account, "a")
    assert account.lines == [savings.Line("x", 300), savings.Line("y", 4), savings.Line("z", 5)]


def test_a_future_version_is_a_bad_request_with_an_explanation() -> None:
    machine = machine_with_session(savings.app)
    for number, version in enumerate((3, 4, 255, 65_535), 1):
        (reply,) = apply_entry(machine, command(number, savings.Deposit, {}, version))
        assert parse_reply(reply) == (
            Status.BAD_REQUEST,
            0,
            f"Deposit has version 2 here and this is of version {version}: run the newer code",
        )
    (reply,) = apply_entry(machine, command(5, savings_old.Moved, {}, 9))
    assert parse_reply(reply)[0] == Status.UNKNOWN_MESSAGE
    assert machine.state.actors_count == 0


def test_a_failed_upcast_is_a_bad_request_that_names_the_upcaster() -> None:
    machine = machine_with_session(savings.app)
    for number, (fields, version, expected) in enumerate(
        [
            ({"owner": "x"}, 0, "Deposit.from_euros, from version 0: KeyError: 'euros'"),
            ({"cents": 1}, 1, "Deposit.from_owner, from version 1: KeyError: 'owner'"),
            ({"owner": "x", "euros": "3"}, 0, "Expected `int`, got `str` - at `$.cents`"),
            ([1], 0, "Expected `object`, got `array`"),
        ],
        1,
    ):
        (reply,) = apply_entry(machine, command(number, savings.Deposit, fields, version))
        status, _, reason = parse_reply(reply)
        assert status == Status.BAD_REQUEST and expected in reason


def test_an_upcaster_that_returns_no_fields_is_named() -> None:
    @message(id=1, version=1)
    class Broken(Command[None]):
        @upcast(from_version=0)
        @staticmethod
        def lift(fields: Fields) -> Fields:
            return None  # type: ignore[return-value]

    with pytest.raises(UpcastFailed, match=r"Broken\.lift, from version 0: returned NoneType, not"):
        message_versions(Broken).lift(0, {})


def test_a_memory_error_in_an_upcaster_propagates() -> None:
    @message(id=1, version=1)
    class Greedy(Command[None]):
        @upcast(from_version=0)
        @staticmethod
        def lift(fields: Fields) -> Fields:
            raise MemoryError

    @actor(id=1, key=str)
    class Eater:
        @handler
        def eat(self, command: Greedy, context: Context) -> None: ...

    machine = machine_with_session(App(actors=[Eater]))
    with pytest.raises(MemoryError):
        apply_entry(machine, command(1, Greedy, {}, 0))


def test_queries_and_their_answers_have_versions() -> None:
    machine = machine_with_session(savings.app)
    apply_entry(machine, command(1, savings.Deposit, {"owner": "x", "euros": 3}, 0))

    for fields, version in (({"in_euros": True}, 0), ({}, 1)):
        answer = machine.query(command(1, savings.BalanceOf, fields, version, query=True), 2)
        assert parse_reply(answer) == (Status.OK, 1, {"cents": 300})
    answer = machine.query(command(1, savings.BalanceOf, {}, 2, query=True), 2)
    assert parse_reply(answer) == (
        Status.BAD_REQUEST,
        0,
        "BalanceOf has version 1 here and this is of version 2: run the newer code",
    )


def test_folded_and_the_clients_write_the_current_version() -> None:
    bank = Folded(savings.app)
    assert bank.ask("a", savings.Deposit("x", 5)) == savings.Balance(5)
    assert bank.events[0].message == savings.Moved(5)
    bank.check_replay()
    encoded = calls.call("a", savings.Deposit("x", 5))

    assert encoded.version == 2
    sent = frames.command(1, SESSION, 1, 1, encoded.key, encoded.body, encoded.version)
    assert (
        COMMAND.unpack_from(sent)[7]
        == 2
        == COMMAND.unpack_from(bank.slot("a", savings.Deposit("x", 5)))[7]
    )


def test_clients_upcast_older_replies_and_events_and_refuse_newer_ones() -> None:
    request = calls.call("a", savings.Deposit("x", 5))

    def reply(version: int, fields: Fields) -> frames.Reply:
        return frames.Reply(2, SESSION, 1, 1, 0, 0, encode_body(fields), version)

    assert request.decode(reply(0, {"euros": 3})) == savings.Balance(300)
    assert request.decode(reply(1, {"cents": 3})) == savings.Balance(3)
    with pytest.raises(Unreadable, match="this Balance was written in version 2"):
        request.decode(reply(2, {}))
    wanted = calls.EventFilter.of(savings.Account, None)
    event = frames.EventFrame(6, (1, 0, 1), 1, 0, b"a", encode_body({"euros": 3}), 0)
    assert wanted.event(event).message == savings.Moved(300)
    event.version = 2
    with pytest.raises(Unreadable, match="this Moved was written in version 2"):
        wanted.event(event)


# Snapshots


def old_log(seed: int, count: int) -> list[tuple[int, bytes]]:
    """Commands from clients of the old app, each with the delay before it in seconds."""
    rng = Random(seed)
    log: list[tuple[int, bytes]] = []
    for number in range(1, count + 1):
        seconds = rng.randrange(0, 4)
        if rng.random() < 0.6:
            fields = {"owner": rng.choice("xyz"), "euros": rng.randrange(100)}
            log.append((seconds, command(number, savings_old.Deposit, fields, 0)))
        else:
            fields = {"euros": rng.randrange(20), "seconds": rng.randrange(1, 60)}
            log.append((seconds, command(number, savings_old.Lock, fields, 0)))
    return log


def fold(machine: Machine, log: list[tuple[int, bytes]]) -> list[bytes]:
    """All outputs of a log, with the timers that are due after each entry."""
    outputs: list[bytes] = []
    for seconds, slot in log:
        outputs += apply_entry(machine, slot, s=seconds)
        outputs += apply_entry(machine, b"", EntryKind.TIME, s=0)
    return outputs


def upgraded(seed: int, restore_at: int | None = None) -> tuple[Machine, list[bytes]]:
    """Run the old app, restore its snapshot under the new one, and continue with old and new
    clients."""
    log = old_log(seed, 120)
    old = machine_with_session(savings_old.app)
    fold(old, log[:60])
    machine = Machine.restore(savings.app, None, 7, old.snapshot(), strict=True)
    outputs: list[bytes] = []
    for position, entry in enumerate(log[60:]):
        outputs += fold(machine, [entry])
        if position == restore_at:
            machine = Machine.restore(savings.app, None, 7, machine.snapshot(), strict=True)
    outputs += apply_entry(machine, command(121, savings.Deposit, {"payer": "new", "cents": 1}, 2))
    outputs += apply_entry(machine, b"", EntryKind.TIME, s=3_600)
    return machine, outputs


def test_a_snapshot_of_the_old_code_restores_under_the_new_code() -> None:
    old = machine_with_session(savings_old.app)
    log = old_log(1, 60)
    fold(old, log)
    before = old.instance(savings_old.Account, "a")
    pending = list(old.state.timers.by_id)
    assert pending and before.lines and before.locked
    machine = Machine.restore(savings.app, None, 7, old.snapshot(), strict=True)
    after = machine.instance(savings.Account, "a")

    assert (after.cents, after.locked) == (100 * before.euros, 100 * before.locked)
    assert [line.cents for line in after.lines] == [100 * line.euros for line in before.lines]
    assert list(machine.state.timers.by_id) == pending
    apply_entry(machine, b"", EntryKind.TIME, s=3_600)
    assert after.locked == 0 and not machine.state.timers.by_id and not machine.state.quarantined


@pytest.mark.parametrize("seed", range(3))
def test_an_upcast_snapshot_equals_the_result_of_upcast_commands(seed: int) -> None:
    """Upcasting the old snapshot and upcasting the old log give the same accounts."""
    machine, _ = upgraded(seed)
    other = machine_with_session(savings.app)
    fold(other, old_log(seed, 120))
    apply_entry(other, command(121, savings.Deposit, {"payer": "new", "cents": 1}, 2))
    apply_entry(other, b"", EntryKind.TIME, s=3_600)

    assert machine.instance(savings.Account, "a") == other.instance(savings.Account, "a")
    assert machine.state.timers.next_id == other.state.timers.next_id


@pytest.mark.parametrize("restore_at", [0, 17, 59])
def test_the_new_code_continues_identically_from_its_own_snapshot(restore_at: int) -> None:
    machine, outputs = upgraded(5)
    other, others = upgraded(5, restore_at)

    assert outputs == others
    assert machine.state_digest() == other.state_digest()


def test_retained_replies_and_events_keep_their_version() -> None:
    old = machine_with_session(savings_old.app)
    fold(old, [(1, command(1, savings_old.Deposit, {"owner": "x", "euros": 3}, 0))])
    machine = Machine.restore(savings.app, None, 7, old.snapshot())
    (event,) = machine.state.events.all()
    (duplicate,) = apply_entry(
        machine, command(1, savings.Deposit, {"payer": "x", "cents": 300}, 2)
    )

    assert EVENT.unpack_from(event)[8] == 0
    assert parse_reply(duplicate) == (Status.OK, 0, {"euros": 3})
    body = duplicate[REPLY.size : REPLY.unpack_from(duplicate)[0]]
    assert savings.app.decode(2, body, 0) == savings.Balance(300)


def test_what_the_old_code_would_misread_is_refused() -> None:
    machine, _ = upgraded(1)
    with pytest.raises(
        SnapshotRefused, match=r"Account\): Account has version 0 here and this is of"
    ):
        Machine.restore(savings_old.app, None, 7, machine.snapshot())


def test_the_new_schema_reads_the_old_one() -> None:
    changes = compare(savings_old.app.schema(), savings.app.schema())
    assert [change.sentence for change in changes] == [
        f"{name} rises to version 1, which the old code cannot read; first update the "
        "clients and workers that receive it."
        for name in ("Balance (message 2)", "Moved (message 6)")
    ]
    assert not any(change.breaks for change in changes)
    downgrade = compare(savings.app.schema(), savings_old.app.schema())
    assert len([change for change in downgrade if change.breaks]) == 7


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_the_upgrade_is_the_same_under_other_hash_seeds(seed: int) -> None:
    digests = {upgrade_digest_in_subprocess(seed, hash_seed) for hash_seed in ("0", "1")}

    assert digests == {upgrade_digest(seed)}


def upgrade_digest(seed: int) -> str:
    """The digest of all outputs and of the state after an upgrade."""
    machine, outputs = upgraded(seed)
    return f"{machine.state_digest().hex()} {machine.digest} {len(outputs)}"


def upgrade_digest_in_subprocess(seed: int, hash_seed: str) -> str:
    """The same digest, computed in a subprocess with this hash seed."""
    result = subprocess.run(
        [
            sys.executable,
            "-c",
            f"import test_versions; print(test_versions.upgrade_digest({seed}))",
        ],
        cwd=Path(__file__).parent,
        env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": f"{SUPPORT}:{APPS}"},
        capture_output=True,
        text=True,
        check=True,
    )
    return result.stdout.strip()


def clock_app(version: int) -> App:
    """An App whose timer message has this version."""

    @message(id=1)
    class Start(Command[None]):
        pass

    @message(id=2, version=version, oldest=version)
    class Tick:
        n: int = 0

    class Clock:
        def start(self, command: Start, context: Context) -> None:
            context.set_timer(Tick(), after_ns=SECOND_NS)

        def tick(self, timer: Tick, context: Context) -> None: ...

    Clock.start.__annotations__["command"] = Start
    Clock.tick.__annotations__["timer"] = Tick
    Clock.start, Clock.tick = handler(Clock.start), on_timer(Clock.tick)  # type: ignore[method-assign]
    return App(actors=[actor(id=1, key=str)(Clock)])


@pytest.mark.parametrize(("written", "read"), [(1, 0), (0, 1)])
def test_a_pending_timer_of_another_version_is_refused(written: int, read: int) -> None:
    old = clock_app(written)
    machine = machine_with_session(old)
    apply_entry(machine, command(1, old.messages[1], {}, 0))

    with pytest.raises(
        SnapshotRefused, match=r"a timer with message 2 \(.*Tick\): .*Tick (has|is r)"
    ):
        Machine.restore(clock_app(read), None, 7, machine.snapshot())


def test_a_batch_of_states_is_upcast_or_refused_as_a_whole() -> None:
    account = savings.app.actor_type(savings.Account)
    old = encode_body([savings_old.Account(euros=n) for n in range(3)])
    new = encode_body([savings.Account(cents=100 * n) for n in range(3)])

    assert account.version == 1
    assert account.decode_states(0, old) == account.decode_states(1, memoryview(new))
    with pytest.raises(UnreadableVersion, match="this Account was written in version 2"):
        account.decode_states(2, new)
