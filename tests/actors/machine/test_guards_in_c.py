"""C admits exactly the callers that Python admits, with the same replies, events and state.

Each generated app runs twice: in strict mode, which leaves every request to Python, and without.
"""

import time
from itertools import product
from random import Random
from uuid import UUID

import msgspec
import pytest
from attrs import evolve

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    GaveUp,
    Rejected,
    command,
    effect,
    event,
    index,
    on_result,
    query,
)
from leftfold.actors.folded.requests import session_of
from leftfold.actors.limits import Limits
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.message import message_version
from leftfold.actors.post import EncodedCommand, by_name
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import (
    REPLY,
    EntryKind,
    SlotType,
    Status,
    pack_command,
    padded,
)
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.operator_requests import AskAs, QueryAs
from leftfold.actors.system_messages.web_requests import RunOnce, Tracked, TrackQuery
from leftfold.actors.testing import slots_of
from leftfold.runtime.client.callers import request_for
from leftfold.runtime.client.codec import Codec
from leftfold.runtime.logic.culprits import entry_for
from leftfold.runtime.protocol.digests import AskCulprit, Difference

pytestmark = pytest.mark.filterwarnings("ignore:W")

ID = UUID("0123abcd-0000-4000-8000-00000000000f")
KEYS = {
    str: ["ann", "7", "", "zoë"],
    int: [7, 0, -(2**63)],
    UUID: [ID, UUID(int=7)],
    bytes: [b"ann", ID.bytes],
    tuple[str, int]: [("ann", 7)],
}
NEAR_MISSES = ["an", "ann\0", "Ann", "07", "+7", " 7", "7\0", "-0", str(-(2**64)), ID.hex]
CALLERS = ["", "ann", "7", "0", "zoë", str(-(2**63)), str(ID), str(ID).upper(), *NEAR_MISSES]
CLOCKS = [time.time]


@event
class Counted:
    count: int


@effect
class Notify(Effect[None]):
    pass


def writes(actor):
    actor.count += 1000
    actor.context.emit(Counted(-1), to=["ann"])
    return actor.members


def draws(actor):
    return actor.context.rng.sample(CALLERS, 9)


def rejects(actor):
    if actor.count % 2:
        raise Rejected("a secret")
    return "ann"


def hides_a_refused_call(actor):
    try:
        return CLOCKS[0]() and "ann" if actor.count % 2 else "ann"
    except BaseException:  # noqa: BLE001
        return "ann"


GUARDS = [
    "owner",
    "users",
    lambda: ("ann", 7, ID),
    lambda actor: actor.members,
    lambda actor: dict.fromkeys(actor.members),
    lambda actor: (name for name in actor.members),
    lambda actor: [7, -(2**63), None, "ann", ID, "joanna", False, b"ann"][actor.count % 8],
    lambda actor: [actor.key, actor.count % 2 and "ann"],
    lambda actor: actor.context.caller if actor.count % 3 == 0 else None,
    draws,
    lambda actor: actor.members[actor.count % 3],
    writes,
    rejects,
    hides_a_refused_call,
]


def actor_class(key_type, guard):
    class Box(Actor[key_type], allow="owner" if guard == "owner" else None):
        count: int = 0
        members: list[str] = ["ann", "zoë"]  # noqa: RUF012

        @command(allow="anyone")
        def touch(self) -> str | None:
            self.count += 1
            return self.context.caller

        @command(allow=guard)
        def add(self, count: int) -> tuple[str | None, str, float]:
            self.count += 6 // count
            self.context.emit(Counted(self.count))
            self.context.emit(Counted(0), to=["7"])
            return self.context.caller, self.context.start(Notify()), self.context.rng.random()

        @command(allow=guard, leaves=True, id=900)
        def leave(self) -> None:
            self.context.delete()

        @command(internal=True)
        def reset(self) -> None:
            self.count = 0

        @query(allow=guard)
        def read(self) -> tuple[str | None, int]:
            return self.context.caller, self.count

        @on_result
        def notified(self, notify: Notify, result: GaveUp | None) -> None: ...

    return Box


def named_body(app, caller, key, message):
    inner = encoded(app, key, message)
    return encode_body(AskAs(caller, by_name(inner, type(message))))


def named_slot(fold, body, is_query):
    """It travels in the session of a caller whom most guards admit."""
    fold._ensure_session("ann")
    head = 0, session_of("ann"), fold._requests["ann"] + 1, 1, b"", body
    if is_query:
        return padded(pack_command(*head, message_version(QueryAs), SlotType.QUERY))
    return padded(pack_command(*head, message_version(AskAs)))


def damaged(rng, body):
    at = rng.randrange(len(body))
    return rng.choice([body[:at], body + b"\0", body[:at] + rng.randbytes(1) + body[at + 1 :]])


def history(fold, cls, keys):
    rng = Random(1)
    messages = [cls.touch(), cls.add(6), cls.add(1), cls.add(0), cls.leave(), cls.read()]
    for _ in range(150):
        key = rng.choice(keys)
        caller = rng.choice([str(key), "ann", *rng.sample(CALLERS, 2)])
        (message,) = rng.choices(messages, [3, 3, 1, 1, 1, 3])
        is_query = fold.app.is_query(type(message))
        if rng.random() < 0.5:
            fold._ensure_session(caller)
            slot = fold.slot(key, message, caller)
        else:
            body = named_body(fold.app, caller, key, message)
            is_query ^= rng.random() < 0.05
            slot = named_slot(fold, damaged(rng, body) if rng.random() < 0.2 else body, is_query)
            caller = "ann"
        if is_query:
            with fold._turn():
                answer = fold.machine.query(slot, 0)
            yield answer
        else:
            fold._requests[caller] += 1
            yield fold.apply(EntryKind.COMMANDS, slot)


CASES = [
    *product([str, int, UUID], GUARDS[:1], [NEWEST, 7]),
    *product(KEYS, [GUARDS[1], GUARDS[7]], [NEWEST]),
    *product([str], GUARDS[2:], [NEWEST]),
]


@pytest.mark.parametrize(("key_type", "guard", "rules"), CASES)
def test_c_and_python_agree(key_type, guard, rules):
    cls = actor_class(key_type, guard)
    app = App(actors=[cls])
    in_c = Folded(app, strict=False, rules=rules)
    in_python = Folded(app, rules=rules)

    expected = list(history(in_python, cls, KEYS[key_type]))

    assert list(history(in_c, cls, KEYS[key_type])) == expected
    assert in_c.machine.state_digest() == in_python.machine.state_digest()
    statuses = {REPLY.unpack_from(slots_of(outputs)[-1])[-2] for outputs in expected}
    assert statuses >= {Status.OK, Status.FORBIDDEN}
    assert in_c.events


def web_slot(fold, request, caller):
    fold._ensure_session(caller)
    kind = SlotType.QUERY
    if type(request) is RunOnce:
        kind = SlotType.COMMAND
        fold._requests[caller] += 1
    head = 0, session_of(caller), fold._requests[caller], 1, b""
    return padded(pack_command(*head, encode_body(request), message_version(type(request)), kind))


def run_once(fold, number, command, caller):
    digest = number.to_bytes(16)
    slot = web_slot(fold, RunOnce(digest, digest, 1000, command), caller)
    return fold.apply(EntryKind.COMMANDS, slot)


def track(fold, query, caller, *others):
    """It travels in the session of a caller whom most guards admit."""
    parts = query.message_id, query.version, query.key, query.body
    slot = web_slot(fold, TrackQuery(*parts, caller, other_callers=others), "ann")
    answer = fold.machine.query(slot, 0)
    length = REPLY.unpack_from(answer)[0]
    tracked = msgspec.msgpack.decode(answer[REPLY.size : length], type=Tracked)
    tracked.actors.sort()
    return tracked


def encoded(app, key, message):
    actor = app.route_for(type(message)).actor
    id, body = app.encode(message)
    return EncodedCommand(actor.key.__name__, actor.encode_key(key), id, 0, body)


def spoiled(rng, command):
    """A length of 65,536 more looks the same in 16 bits."""
    changes = [
        {"body": damaged(rng, command.body)},
        {"key": command.key + b"\xff"},
        {"key": command.key + b"a" * 65_536},
        {"version": 1},
        {"message_id": rng.choice([0, 77])},
    ]
    return evolve(command, **rng.choice(changes))


def web_history(fold, cls, keys):
    """A web server's requests. Some repeat an idempotency key, and some are of the wrong kind."""
    rng = Random(2)
    messages = [cls.touch(), cls.add(6), cls.add(0), cls.leave(), cls.reset(), cls.read()]
    for _ in range(150):
        key = rng.choice(keys)
        caller = rng.choice([str(key), "ann", *rng.sample(CALLERS, 2)])
        (message,) = rng.choices(messages, [2, 4, 1, 2, 1, 5])
        command = encoded(fold.app, key, message)
        if rng.random() < 0.15:
            command = spoiled(rng, command)
        if fold.app.is_query(type(message)) ^ (rng.random() < 0.05):
            yield track(fold, command, caller, *rng.sample(CALLERS, rng.choice([0, 3])))
        else:
            yield run_once(fold, rng.randrange(500), command, caller)


@pytest.mark.parametrize(("key_type", "guard", "rules"), CASES)
def test_c_and_python_agree_on_the_requests_of_a_web_server(key_type, guard, rules):
    cls = actor_class(key_type, guard)
    app = App(actors=[cls])
    in_c = Folded(app, strict=False, rules=rules)
    in_python = Folded(app, rules=rules)

    expected = list(web_history(in_python, cls, KEYS[key_type]))

    assert list(web_history(in_c, cls, KEYS[key_type])) == expected
    assert in_c.machine.state_digest() == in_python.machine.state_digest()
    statuses = {each.outcome.status for each in expected if type(each) is Tracked}
    assert Status.FORBIDDEN in statuses
    assert (Status.OK in statuses) == (guard not in (draws, writes)), "a query may do neither"
    assert in_c.events


@pytest.mark.parametrize("guard", [*GUARDS[2:], lambda actor: actor.founder])
def test_c_and_python_agree_on_who_may_create_an_actor(guard):
    class Club(Actor[str]):
        founder: str
        count: int = index(0, ordered=True)
        members: list[str] = ["ann"]  # noqa: RUF012

        @command(allow=guard, creates=True)
        def found(self) -> float:
            self.founder = self.context.caller
            return self.context.rng.random()

        @command(allow=guard)
        def visit(self) -> int:
            return len(Club.find(count=0))

    def creations(strict):
        fold = Folded(App(actors=[Club]), strict=strict, limits=Limits(actors_max=3))
        keys = ["7", "x" * 2000, "a", "b", "one too many"]
        for key, caller, message in product(keys, CALLERS[:4], [Club.visit(), Club.found()]):
            fold._ensure_session(caller)
            slot = fold.slot(key, message, caller)
            fold._requests[caller] += 1
            yield fold.apply(EntryKind.COMMANDS, slot)
        yield fold.machine.state_digest()

    assert list(creations(strict=False)) == list(creations(strict=True))


@pytest.mark.parametrize("strict", [False, True])
def test_a_query_function_has_its_guard_before_any_command_has_run(strict):
    @query(allow=lambda: ["ann"])
    def secret() -> int:
        return 7

    fold = Folded(App(actors=[actor_class(str, "users")], functions=[secret]), strict=strict)
    request = encoded(fold.app, b"", secret())

    assert track(fold, request, "ann").outcome.status == Status.OK
    assert track(fold, request, "eve").outcome.status == Status.FORBIDDEN
    assert track(fold, evolve(request, key=b"x"), "ann").outcome.status == Status.NO_SUCH_ACTOR
    assert fold.machine.state.actors_count == 0


def test_a_command_with_an_idempotency_key_can_be_skipped():
    cls = actor_class(str, "users")
    fold = Folded(App(actors=[cls]), strict=False)
    fold._ensure_session("ann")
    fold.machine.skip(fold.machine.state.index + 1, 0)

    outputs = run_once(fold, 1, encoded(fold.app, "ann", cls.touch()), "ann")

    assert b"skipped" in outputs
    assert fold.machine.state.actors_count == 0


def test_a_command_with_an_idempotency_key_has_the_same_stack_in_c():
    def depth():
        try:
            return depth() + 1
        except RecursionError:
            return 0

    class Well(Actor[str]):
        @command
        def sound(self) -> int:
            return depth()

    def sounded(strict):
        fold = Folded(App(actors=[Well]), strict=strict)
        return run_once(fold, 1, encoded(fold.app, "well", Well.sound()), "ann")

    assert sounded(strict=False) == sounded(strict=True)


@pytest.mark.parametrize("key_type", KEYS)
def test_a_client_names_a_caller_with_the_bytes_of_msgspec(key_type):
    cls = actor_class(key_type, "users")
    app = App(actors=[cls])
    codec = Codec()
    messages = [cls.add(1), cls.add(2**3000), cls.add(2**40_000), cls.leave(), cls.read()]
    for message, key, caller in product(messages, KEYS[key_type], [*CALLERS, "é" * 128]):
        is_query = app.is_query(type(message))
        request = request_for(codec, caller, key, message, is_query)
        assert request.body == named_body(app, caller, key, message)
        assert (request.message_id, request.key, request.key_type) == (0, b"", "")
        assert request.version == message_version(QueryAs if is_query else AskAs)
    for wrong in 7, b"ann", "é" * 129, "\ud800":
        with pytest.raises((TypeError, ValueError)):
            request_for(codec, wrong, key, message, is_query)


def test_a_divergence_in_a_call_for_a_caller_is_blamed_on_its_actor():
    cls = actor_class(str, "owner")
    fold = Folded(App(actors=[cls]), strict=False)
    slot = named_slot(fold, named_body(fold.app, "zoë", "zoë", cls.add(1)), is_query=False)
    fold.apply(EntryKind.COMMANDS, slot)
    unpadded = slot[: int.from_bytes(slot[:4], "little")]

    request = AskCulprit(Difference.OF_OUTPUT, fold.machine.state.index, 0, unpadded)
    _, record = entry_for(request, fold.machine, None, None)

    assert QuarantineRecord.read(record).key == "zoë".encode()
