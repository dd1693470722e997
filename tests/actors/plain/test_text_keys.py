"""Tuples and string enums as the keys of actors."""

from enum import Enum, StrEnum
from random import Random
from typing import NamedTuple
from uuid import UUID

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    DefinitionError,
    Folded,
    Rejected,
    command,
    index,
    query,
)
from leftfold.actors import _native
from leftfold.actors.fields.text_keys import TextKey, text_of_key
from leftfold.actors.indexes.keys import order_of, rank_of_parts
from leftfold.actors.protocol.rules import NEWEST, Rules
from leftfold.runtime.client.codec import Codec
from leftfold.testing import Scenario, simulate


class Side(Enum):
    BUY = "buy"
    SELL = "sell"


class Currency(StrEnum):
    EUR = "eur"


class Cell(NamedTuple):
    x: int
    y: int


class Level(Actor[tuple[Side, int]]):
    size: int = index(0, ordered=True)

    @command
    def add(self, size: int) -> tuple[Side, int]:
        assert self.key == self.context.key
        self.size += size
        Total.at(self.key[0]).size += size
        return self.key


class Total(Actor[Side]):
    size: int = 0


class Tile(Actor[Cell]):
    @command
    def east(self) -> int:
        return Tile.at((self.key.x + 1, self.key.y)).key.x


class Pot(Actor[str]):
    @command
    def euros(self) -> str:
        return Pot.at(Currency.EUR).key


@query
def page(order_by: str | None, after: tuple[Side, int]) -> list[int]:
    cursor = (1, after) if order_by == "size" else after
    return [level.key[1] for level in Level.find(order_by=order_by, after=cursor)]


app = App(actors=[Level, Total, Tile, Pot])


def test_handlers_see_the_declared_type_and_tools_a_string():
    fold = Scenario(app)
    assert fold.at(Level, (Side.BUY, 7)).add(2) == (Side.BUY, 7)
    assert fold.at(Tile, Cell(1, 2)).east() == 2
    fold.restart()
    fold.at(Level, '["buy",7]').add(3)
    assert fold.actor(Level, (Side.BUY, 7)).size == fold.actor(Total, Side.BUY).size == 5
    assert app.schema()["actors"][str(app.actor_type(Level).id)]["key"] == "str"


@pytest.mark.parametrize("order_by", [None, "key", "size"])
@pytest.mark.parametrize(("rules", "after", "rest"), [(7, 10, [1, 2, 9]), (8, 2, [9, 10])])
def test_pages_follow_the_text_up_to_version_7_and_then_the_parts(order_by, rules, after, rest):
    fold = Folded(app, rules=rules)
    for price in 9, 10, 1, 2:
        fold.at(Level, (Side.BUY, price)).add(1)
    assert fold.query(page(order_by, (Side.BUY, after))) == rest


def test_a_wrong_key_makes_no_actor():
    fold = Folded(app)
    with pytest.raises(TypeError, match="the key must be a tuple"):
        fold.at(Level, (7, Side.BUY)).add(1)
    with pytest.raises(Rejected, match=r'must be written \["buy",7\]'):
        fold.at(Level, '["buy", 7]').add(1)


def test_a_client_sends_the_text():
    codec = Codec(ids={"Level.add": 1})
    for price in 1, 2:
        request = codec.request((Side.SELL, price), Level.add(1), False)
        assert request.key == b'["sell",%d]' % price
    with pytest.raises(TypeError, match="not tuple"):
        codec.request((1, 2), Pot.euros(), False)


def test_a_string_enum_is_a_str_key_from_version_7():
    assert Folded(app).at(Pot, Currency.EUR).euros() == "eur"
    with pytest.raises(ActorFailed, match="the key must be str, not Currency"):
        Folded(app, rules=6).at(Pot, "a").euros()


@pytest.mark.campaign
def test_a_simulation_makes_up_such_keys():
    class Full(Actor[tuple[Side, int]]):
        @command
        def fail(self) -> None:
            raise OverflowError(self.key[0].name)

    with pytest.raises(Exception, match=r"OverflowError: (BUY|SELL)"):
        simulate(App(actors=[Full]), determinism=False)


@pytest.mark.parametrize("hint", [tuple[float, str], tuple[str, ...], Enum("Number", "ONE")])
def test_other_tuples_and_enums_are_refused(hint):
    with pytest.raises(DefinitionError, match="as a key"):

        class Wrong(Actor[hint]):
            pass


@pytest.mark.parametrize("hint", [tuple[str, int], tuple[Side, UUID], Side])
def test_a_stored_key_is_read_as_its_text_is(hint):
    def outcome(read, given):
        try:
            return read(given)
        except ValueError as error:
            return str(error)

    rng, key, id = Random(1), TextKey(hint), UUID(int=0xABC)
    parts = ['"buy"', '"é"', '"\\u00e9"', "1", " 1", "1.0", f'"{id}"', f'"{id.hex}"', "null"]
    texts = ["buy", "", *(f"[{','.join(rng.choices(parts, k=2))}]" for _ in range(500))]
    outcomes = [outcome(key.from_bytes, text.encode()) for text in texts]

    assert outcomes == [outcome(key.decode, text) for text in texts]
    assert any(not isinstance(each, str) for each in outcomes)


class Bin(Actor[tuple[int, str, int]]):
    pass


def test_c_creates_decodes_and_ranks_a_tuple_key_as_python_does():
    rng, fold, valid = Random(1), Folded(App(actors=[Bin]), strict=False), 0
    order = order_of(fold.machine.app.actor_type(Bin), Rules(NEWEST))
    numbers = [0, -1, 10, 10**18 - 1, -(10**18), 1 << 70]
    texts = ["", "a,b]", '"', "é", "\0", "\x7f", "x" * 125, "x" * 126]

    def created():
        try:
            return _native.reach_actors(Bin, [stored])[0].key
        except Rejected:
            return None

    for _ in range(2000):
        key = rng.choice(numbers), rng.choice(texts), rng.choice(numbers)
        stored = text_of_key(key).encode()
        assert order.rank(key) == rank_of_parts(stored)
        at, inserted = rng.randint(0, len(stored)), bytes([rng.choice(b'01-,"[] \\\0\xff')])
        stored = stored[:at] + inserted * rng.randint(0, 1) + stored[at + rng.choice([0, 1, 999]) :]
        try:
            expected = Bin.__key_type__.from_bytes(stored)
            valid += 1
        except ValueError:
            expected = None
        assert fold.machine.read(created) == expected, stored

    assert 300 < valid < 1700
