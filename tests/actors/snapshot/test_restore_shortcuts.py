"""The shortcuts of a restore give the same state as the long way."""

from random import Random

import attrs
import msgspec
import pytest

from leftfold import Actor, App, Folded, command, index, query
from leftfold.actors.errors import SnapshotRefused
from leftfold.actors.snapshot.actor_codec import ActorCodec
from leftfold.actors.snapshot.format import split


class Account(Actor[int]):
    email: str | None = index(None, unique=True, ordered=True)
    cents: int = 7
    rate: float = 0
    photo: bytes = b""
    is_open: bool = True

    @command
    def pay(self, cents: int) -> None:
        self.cents = cents

    @command
    def rename(self, email: str) -> None:
        self.email = email

    @query
    def by_email(self) -> list[int]:
        return [account.key for account in Account.find(order_by="email")]


class Hooked(Actor[int]):
    cents: int = 0

    def __attrs_post_init__(self) -> None:
        self.cents = max(self.cents, 0)

    @command
    def touch(self) -> None: ...


app = App(actors=[Account, Hooked])
USUAL = {"cents": -5, "email": "é@x", "is_open": False, "photo": b"\0", "rate": 1.5}
ODD = [None, True, 3, 2**63, -(2**63), 2.5, "text", b"bytes", [], {}]


def codec_of(cls):
    return ActorCodec(next(actor for actor in app.actor_types.values() if actor.cls is cls))


def shown(states):
    return repr([attrs.astuple(state) for state in states])


@pytest.mark.parametrize("count", [1, 15, 16, 4096])
def test_usual_states_are_read_in_c(count):
    codec, payload = codec_of(Account), msgspec.msgpack.encode([USUAL] * count)
    assert shown(codec.decode_flat(memoryview(payload))) == shown(codec.decode(0, payload))
    assert codec.decode_flat(payload + b"\0") is None and codec.decode_flat(payload[:-1]) is None


def test_other_states_are_read_alike_or_not_at_all():
    codec, random, read = codec_of(Account), Random(1), 0
    for _ in range(1000):
        state = {name: USUAL[name] for name in random.sample([*USUAL], random.randint(3, 5))}
        state[random.choice([*USUAL, "gone"])] = random.choice(ODD)
        payload = msgspec.msgpack.encode([USUAL, state, USUAL])
        if (states := codec.decode_flat(payload)) is not None:
            assert shown(states) == shown(codec.decode(0, payload))
            read += 1
    assert 50 < read < 950


def test_a_class_with_a_hook_is_left_to_msgspec():
    assert codec_of(Hooked).decode_flat(msgspec.msgpack.encode([{"cents": 1}])) is None


@pytest.mark.parametrize("cents", [12, 2**70])
def test_a_restart_keeps_the_state(cents):
    fold = Folded(app)
    fold.at(Account, 1).pay(cents)
    restored = fold.machine.restore(app, None, fold.machine.seed, fold.machine.snapshot())
    assert restored.state_digest() == fold.machine.state_digest()
    assert restored.instance(Account, 1).cents == cents


def test_an_index_of_many_actors_is_restored_in_order():
    random, fold = Random(2), Folded(app)
    prefixes = ["", "a", "user", "x" * 22, "x" * 40]
    emails = {key: f"{random.choice(prefixes)}{random.random()}" for key in range(-600, 600)}
    for key, email in emails.items():
        fold.at(Account, key).rename(email)
    fold.machine = fold.machine.restore(app, None, fold.machine.seed, fold.machine.snapshot())
    assert fold.at(Account, 0).by_email() == sorted(emails, key=emails.get)


def test_a_missing_record_is_noticed_without_the_digest():
    fold = Folded(app)
    fold.at(Account, 1).pay(5)
    records = [bytes(record.raw) for record in split(fold.machine.snapshot())]

    def restore(chunks):
        return fold.machine.restore(app, None, fold.machine.seed, chunks, is_digested=True)

    assert restore(records).state_digest() == fold.machine.state_digest()
    with pytest.raises(SnapshotRefused, match="does not match its records"):
        restore([*records[:-2], records[-1]])
