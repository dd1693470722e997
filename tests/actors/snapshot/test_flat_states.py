"""C reads actors of plain values as msgspec does, and leaves it everything else."""

from random import Random

import attrs
import msgspec
import pytest

from leftfold import Actor, App, Folded, command, index
from leftfold.actors.snapshot.actor_codec import ActorCodec


class Account(Actor[int]):
    email: str | None = index(None, unique=True)
    cents: int = 7
    rate: float = 0
    photo: bytes = b""
    is_open: bool = True

    @command
    def pay(self, cents: int) -> None:
        self.cents = cents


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
