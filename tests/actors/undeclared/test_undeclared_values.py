"""What no annotation describes is stored as what it is."""

# ruff: noqa: RUF012 (each actor gets a copy of a mutable default)
import gc
import logging
import random
import re
import threading
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from fractions import Fraction
from functools import cached_property
from typing import Any, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel, PrivateAttr
from samples.object_worlds import (
    NIL,
    Cents,
    Holder,
    Named,
    Slotted,
    Thing,
    app,
    new_world,
    picture,
    restart,
    scramble,
)

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query
from leftfold.actors import _native
from leftfold.actors.releases.converting.leftovers import Leftovers


def written(fold: Folded, cls: type, key: str = "k") -> bytes:
    return fold.app._types[cls].encode(fold.actor(cls, key))


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(6))
def test_commands_match_plain_python(seed: int) -> None:
    rng, fold = random.Random(seed), Folded(app, strict=seed == 0)
    holder, plain = fold.at(Holder, "k"), new_world()
    holder.begin()
    for _ in range(120):
        number, kind = rng.randrange(1 << 30), rng.random()
        if kind < 0.3:
            before = written(fold, Holder)
            with pytest.raises(Rejected):
                holder.step(number, True)
            assert written(fold, Holder) == before
            continue
        holder.around(number) if kind < 0.5 else holder.step(number, False)
        scramble(plain, number)
        if rng.random() < 0.15:
            restart(fold)
        assert picture(fold.actor(Holder, "k").world) == picture(plain)
    fold.check_replay(every=10)
    del fold, holder
    gc.collect()
    made = [make() for _ in range(3_000) for make in (list, dict, set, deque, Thing, Slotted)]
    assert not any(map(_native.has_owner, made))


class Box(Actor[str]):
    content: Any = None
    numbers: list[int] = []
    texts: list[str] = []

    @command
    def run(self, name: str) -> None:
        STEPS[name](self)

    @query
    def peek(self, name: str) -> None:
        STEPS[name](self)


STEPS: dict[str, Any] = {}
boxes = App(actors=[Box], name="boxes")


def run(fold: Folded, step: Any, key: str = "k") -> None:
    STEPS[name := str(len(STEPS))] = step
    fold.at(Box, key).run(name)


def store(make: Any) -> Any:
    return lambda box: setattr(box, "content", make())


class Corner(BaseModel):
    x: int = 0


class Side(NamedTuple):
    start: Corner


class Sides(TypedDict):
    first: Side


@dataclass
class Polygon:
    sides: Sides


def test_a_named_tuple_or_a_typed_dict_with_a_model_is_both_stored_and_sent() -> None:
    class Sheet(Actor[str]):
        side: Side | None = None
        sides: list[Sides] = []
        polygon: Polygon | None = None

        @command
        def draw(self, new: Polygon) -> Polygon | None:
            old, self.polygon = self.polygon, new
            self.sides, self.side = [new.sides], new.sides["first"]
            return old

    fold, polygon = Folded(App(actors=[Sheet])), Polygon({"first": Side(Corner(x=2))})
    fold.at(Sheet, "s").draw(polygon)
    restart(fold)
    sheet = fold.actor(Sheet, "s")
    assert sheet.side.start is sheet.sides[0]["first"].start is sheet.polygon.sides["first"].start
    assert fold.at(Sheet, "s").draw(polygon) == polygon


def test_a_default_may_hold_undeclared_values_in_a_tuple() -> None:
    class Line(Actor[str]):
        ends: tuple[Corner, Any] = (Corner(), Decimal(1))

        @command
        def move(self) -> None:
            self.ends[0].x += 1

    fold = Folded(App(actors=[Line]))
    for key in "aab":
        fold.at(Line, key).move()
    restart(fold)
    assert [fold.actor(Line, key).ends for key in "ab"] == [(Corner(x=x), 1) for x in (2, 1)]


class Color(Enum):
    RED = (1, 0, 0)


class Right(Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: int
    y: Any


class Tally(dict[str, int]):
    pass


class Person(BaseModel):
    name: str
    tags: list[str] = []
    _visits: int = PrivateAttr(0)


BERLIN = ZoneInfo("Europe/Berlin")
VALUES: list[Any] = [
    *(None, True, -(1 << 200), -0.0, float("inf"), "é", b"\xff", 1j, range(1, 9, 2)),
    *(Decimal("1.10"), Fraction(1, 3), UUID(int=5), Cents(5), Color.RED, Right.READ | Right.WRITE),
    *(date(2030, 1, 2), time(1, 2, 3), timedelta(days=-1), datetime(2030, 1, 2, 3)),
    datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=BERLIN),
    datetime(2030, 1, 2, tzinfo=timezone(timedelta(hours=2))),
    *(datetime(2030, 1, 2, tzinfo=UTC), BERLIN, (1, (2,)), frozenset((1, 2)), Point(1, (2,))),
    *(Thing, int, len, picture, NIL, dict[str, int | None]),
]
MAKERS: list[Any] = [
    lambda: deque([1], maxlen=2),
    lambda: OrderedDict(b=1, a=2),
    lambda: Counter("aab"),
    lambda: defaultdict(list, a=[1]),
    lambda: defaultdict(lambda: deque(maxlen=2)),
    lambda: Tally(a=1),
    lambda: {(1, 2): {3.5}, None: [[]]},
    lambda: Person(name="Ann", tags=["a"]),
]


@pytest.mark.parametrize("make", [*(lambda value=value: value for value in VALUES), *MAKERS])
def test_a_value_comes_back_as_it_was(make: Any) -> None:
    fold = Folded(boxes)
    run(fold, store(make))
    restart(fold)
    found, expected = fold.actor(Box, "k").content, make()
    assert (found.__class__, found) == (expected.__class__, expected)
    assert isinstance(found, dict | deque) or repr(found) == repr(expected)


class Items(list[int]):
    pass


class Attributes(dict[str, int]):
    def __init__(self) -> None:
        self.__dict__ = self


def counter(number: int) -> Any:
    def advance() -> None:
        nonlocal number
        number += 1

    return advance


def local_instance() -> object:
    class Local:
        pass

    return Local()


def in_two_types(box: Box) -> None:
    box.numbers = box.texts = []  # pyright: ignore


def rehash(box: Box) -> None:
    next(iter(box.content)).name = "other"


def share(box: Box) -> None:
    Box.at("other").content = box.content


def share_attributes(box: Box) -> None:
    box.content = [Thing(), Thing()]
    box.content[0].__dict__ = vars(box.content[1])


def change_constant(box: Box) -> None:
    box.content = NIL
    NIL.note(1)  # This module counts as a library, whose new attributes fail nothing.


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        (store(lambda: Thing(rest=(n for n in range(3)))), "generator"),
        (store(lambda: [counter(1)]), "nonlocal"),
        (store(lambda: Thing(done=threading.Event())), "Event"),
        (store(lambda: [re.compile("a").match("a")]), "Match"),
        (store(lambda: Items()), "Items"),
        (store(lambda: "\ud800"), "surrogate"),
        (store(lambda: logging.getLogger("\ud800")), "surrogate"),
        (store(lambda: frozenset([Named("a")])), "frozenset cannot hold a Named"),
        (store(lambda: [].append), "append"),
        (store(local_instance), "Local"),
        (store(lambda: {id(Thing()): 1}), r"id\(\) differs"),
        (store(lambda: hash(Thing()) % 8), r"hash\(\) of an object"),
        (store(lambda: [*map(hash, [(1, frozenset([Thing]))])]), r"hash\(\) of an object"),
        (store(lambda: frozenset([(Named("a"),)])), "frozenset cannot hold a Named"),
        (store(Attributes), "__dict__ is stored elsewhere"),
        (in_two_types, "declared types differ"),
        (rehash, "hash has changed"),
        (share, "two actors cannot share"),
        (share_attributes, "__dict__ is stored elsewhere"),
        (change_constant, "has changed samples.object_worlds.NIL"),
    ],
)
def test_what_could_not_come_back_fails_the_command(step: Any, reason: str) -> None:
    fold = Folded(boxes, strict=False)
    run(fold, store(lambda: {Named("a")}))
    run(fold, store(lambda: NIL), "other")
    before = written(fold, Box)
    with pytest.raises(ActorFailed, match=reason):
        run(fold, step)
    assert written(fold, Box) == before and not vars(NIL)
    restart(fold)


@pytest.mark.campaign
def test_a_tuple_that_doubles_at_each_level_fails_instead_of_hanging() -> None:
    def doubled(levels: int) -> Any:
        return (half := doubled(levels - 1), half) if levels else ()

    fold = Folded(boxes, strict=False)
    run(fold, store(lambda: doubled(8)))
    with pytest.raises(ActorFailed, match="holds more than 2000000 tuples"):
        run(fold, store(lambda: doubled(60)))
    assert fold.actor(Box, "k").content == doubled(8)


def test_an_object_moves_to_another_actor() -> None:
    def move(box: Box) -> None:
        Box.at("other").content, box.content = box.content, None

    def fail(box: Box) -> None:
        box.content.items.append(2)
        raise Rejected("undone")

    fold = Folded(boxes)
    run(fold, store(lambda: Thing(items=[1])))
    run(fold, move)
    with pytest.raises(Rejected):
        run(fold, fail, "other")
    assert fold.actor(Box, "other").content.items == [1]
    fold.check_replay()


def test_what_a_query_caches_is_undone() -> None:
    fold = Folded(boxes)
    run(fold, store(Thing))
    STEPS["cache"] = lambda box: box.content.cached.append(2)
    fold.at(Box, "k").peek("cache")
    assert vars(fold.actor(Box, "k").content) == {}


def test_the_bytes_of_a_heap_stay_the_same() -> None:
    def fill(box: Box) -> None:
        box.content = thing = Thing(price=Decimal("1.10"), pair=(1, {2}))
        thing.itself = thing

    fold, former = Folded(boxes), Folded(boxes, rules=17)
    run(fold, fill)
    run(former, fill)
    serials = bytes([2, 1, 0, 0, 0])
    assert written(fold, Box)[5:] == written(former, Box)[5:] + serials
    assert written(former, Box).hex() == (
        "c9000000d910010000009d00000005969404a56163746f7293a7636f6e74656e74a76e756d62657273a57465"
        "787473009404bb73616d706c65732e6f626a6563745f776f726c64733a5468696e6793a57072696365a47061"
        "6972a6697473656c66009400af646563696d616c3a446563696d616c90009401ae6275696c74696e733a7475"
        "706c6590009405ad6275696c74696e733a6c69737490009408ac6275696c74696e733a73657490009400d600"
        "00000001d60000000002d6000000000394019202a4312e3130930301d60000000004d6000000000191049104"
        "920502"
    )


@pytest.mark.later_cases_long
@pytest.mark.parametrize("wrap", [list, tuple, set, deque, lambda things: things[0].note])
def test_the_cycles_that_a_release_leaves_need_no_full_collection(wrap: Any) -> None:
    def link(box: Box) -> None:
        box.content = Thing()
        box.content.all = wrap([box.content])

    gc.collect()
    fold, before = Folded(boxes, strict=False), _native.count_owned()
    run(fold, link)
    (instances,) = filter(None, fold.machine.state.actors.values())
    leftovers = Leftovers()
    leftovers.add(instances, ())
    gc.freeze()
    try:
        leftovers.free(1)
        assert _native.count_owned() > before
        fold.machine.collect_garbage(0)
        assert _native.count_owned() == before
    finally:
        gc.unfreeze()


class Team:
    def __init__(self, members: set[Named]) -> None:
        self.members = members

    def __hash__(self) -> int:
        return len(self.members)


def test_a_hash_may_read_a_set_of_objects() -> None:
    fold = Folded(boxes)
    run(fold, store(lambda: [members := {Named("a")}, [[{Team(members)}]]]))
    restart(fold)
    teams = fold.actor(Box, "k").content[1][0][0]
    assert next(iter(teams)) in teams


@dataclass(frozen=True, eq=False)
class Token:
    number: int


class Keeper(Actor[str]):
    token: Token | None = None
    content: Any = None

    @command
    def keep(self) -> None:
        self.content = [token := Token(1), {token: 1}]


def test_a_frozen_record_that_equals_only_itself_stays_itself() -> None:
    fold = Folded(App(actors=[Keeper]))
    fold.at(Keeper, "k").keep()
    restart(fold)
    token, counts = fold.actor(Keeper, "k").content
    assert token in counts


class Draft(Thing):
    pass


def test_a_change_of_class_is_undone() -> None:
    def publish(box: Box, fails: bool) -> None:
        box.content.__class__ = Thing
        if fails:
            raise Rejected("undone")

    fold = Folded(boxes)
    run(fold, store(Draft))
    with pytest.raises(Rejected):
        run(fold, lambda box: publish(box, True))
    assert type(fold.actor(Box, "k").content) is Draft
    run(fold, lambda box: publish(box, False))
    restart(fold)
    assert type(fold.actor(Box, "k").content) is Thing


def test_a_set_keeps_its_order_through_a_rollback_and_a_snapshot() -> None:
    def fail(box: Box) -> None:
        box.content.discard(next(iter(box.content)))
        raise Rejected("undone")

    fold = Folded(boxes)
    run(fold, store(set))
    for number in (5, 3, 9, 1):
        run(fold, lambda box, number=number: box.content.add(Thing(number=number)))
    with pytest.raises(Rejected):
        run(fold, fail)
    restart(fold)
    assert [each.number for each in fold.actor(Box, "k").content] == [5, 3, 9, 1]
    fold.check_replay()


@dataclass
class Fee:
    cents: int


@dataclass
class LateFee(Fee):
    days: int


class Bill(Actor[str]):
    fees: list[Fee] = []

    @command
    def add(self, days: int) -> None:
        self.fees.append(LateFee(1, days) if days else Fee(1))

    @command
    def waive(self) -> None:
        self.fees.pop()


def test_only_a_stored_subclass_changes_the_bytes() -> None:
    fold = Folded(App(actors=[Bill]))
    fold.at(Bill, "k").add(0)
    assert (tree := written(fold, Bill)) == b"\x81\xa4fees\x91\x81\xa5cents\x01"
    fold.at(Bill, "k").add(3)
    restart(fold)
    assert fold.actor(Bill, "k").fees == [Fee(1), LateFee(1, 3)]
    fold.at(Bill, "k").waive()
    assert written(fold, Bill) == tree


type Json = dict[str, Json] | list[Json] | int | None


class Stack[T]:
    def __init__(self) -> None:
        self.items: list[T] = []


@dataclass
class Basket:
    prices: list[int]

    @cached_property
    def total(self) -> int:
        return sum(self.prices)


class Desk(Actor[str]):
    document: Json = None
    stack: Stack[int] = field(default_factory=Stack[int])
    bare: dict = {}  # pyright: ignore
    limits: Mapping[str, int] = {}
    basket: Basket | None = None
    person: Person | None = None
    groups: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))

    @command
    def fill(self, fails: bool) -> None:
        self.document = self.document or {"a": [1, {"b": None}]}
        self.document["a"].append(2)
        self.stack.items.append(1)
        self.bare[len(self.bare)] = self.stack
        self.limits = {**self.limits, "x": 1}
        self.basket = self.basket or Basket([1, 2])
        self.person = self.person or Person(name="Ann")
        self.person.tags.append("seen")
        self.person._visits += self.basket.total
        self.groups[str(len(self.groups))].append(1)
        if fails:
            raise Rejected("undone")

    @command
    def misplace(self) -> None:
        self.stack = Thing()


@pytest.mark.long
def test_the_annotations_that_leave_a_value_open() -> None:
    fold = Folded(App(actors=[Desk]))
    desk = fold.at(Desk, "k")
    desk.fill(False)
    with pytest.raises(Rejected):
        desk.fill(True)
    restart(fold)
    desk.fill(False)
    found = fold.actor(Desk, "k")
    assert found.document == {"a": [1, {"b": None}, 2, 2]}
    assert found.bare[1] is found.stack and found.stack.items == [1, 1]
    assert (found.person.tags, found.person._visits) == (["seen"] * 2, 6)
    assert found.groups == {"0": [1], "1": [1]}
    with pytest.raises(ActorFailed, match="Stack"):
        desk.misplace()
    fold.check_replay()
