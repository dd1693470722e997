"""Events and replies that C handles end as they do when Python handles them."""

import warnings
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum

import pytest
from msgspec import ValidationError

from leftfold import Actor, App, Folded, command, event
from leftfold.actors.declared.shapes import Shapes
from leftfold.actors.limits import Limits
from leftfold.actors.schema.routes import reply_types
from leftfold.actors.testing import CommandFailed


class Size(Enum):
    SMALL = "small"


class Name(str):
    pass


@dataclass
class Item:
    size: Size
    price: Decimal
    added: datetime | None


@dataclass
class Gift(Item):
    pass


@event
class Added:
    item: Item


@event
class Counted:
    count: int


NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
TIMES = [NOON, None, NOON.replace(tzinfo=None), NOON.astimezone(timezone(timedelta(hours=1))), 7]
PRICES = [Decimal("-0"), Decimal("sNaN"), Decimal("1E+99999"), Decimal("9" * 600), 1, "x", None]
ITEMS = [
    *(Item(Size.SMALL, Decimal(1), added) for added in TIMES),
    *(Item(Size.SMALL, price, NOON) for price in PRICES),
    *(Item("small", Decimal(1), NOON), Gift(Size.SMALL, Decimal(1), NOON), None, Decimal(1)),
]
AUDIENCES = [
    *(None, [], (), ["ann"], ("bo", "ann", "bo", "an", None, ""), ["é", "z", "\U0001f600", "a\0"]),
    *([str(number) for number in range(count)] for count in (16, 17)),
    *(["x" * length] for length in (509, 510, 511, 70_000, 270_000)),
    *("ann", b"ann", {"ann"}, [7], [b"ann"], [Name("ann")], ["\ud800"], 7),
]


class Cart(Actor[str]):
    items: list[Item] = []  # noqa: RUF012
    readers: list[str] = ["bo", "ann"]  # noqa: RUF012

    def emitter(self):
        return self.context._emit if Path.is_general else self.context.emit

    @command
    def add(self, number: int, is_kept: bool) -> None:
        item = ITEMS[number]
        self.emitter()(Counted(1))
        self.emitter()(Added(item))
        self.emitter()(Added(item), to=self.readers)
        self.emitter()(Counted(2))
        if is_kept:
            self.items.append(item)

    @command
    def tell(self, number: int, times: int) -> None:
        for count in range(times):
            self.emitter()(Counted(count), to=AUDIENCES[number])

    @command
    def misspell(self) -> None:
        self.emitter()(Counted(1), too=["ann"])

    @command
    def show(self, number: int) -> Item:
        return ITEMS[number]


class Path:
    is_general = False


app = App(actors=[Cart])


def outcome(message, is_general, strict=False, **limits):
    Path.is_general = is_general
    fold = Folded(app, strict=strict, limits=Limits(**limits))
    fold.ask("a", Cart.tell(0, 0))
    with warnings.catch_warnings(record=True):
        warnings.simplefilter("always")
        try:
            reply = repr(fold.ask("a", message))
        except (CommandFailed, ValidationError) as error:
            reply = f"failed: {error}"
    return reply, fold.machine.state.events.kept.all(), fold.machine.digest


def assert_same(message, **limits):
    assert outcome(message, False, **limits) == outcome(message, True, **limits)


@pytest.mark.parametrize("number", range(len(AUDIENCES)))
def test_any_audience_gives_the_same_events(number):
    assert_same(Cart.tell(number, 2))
    assert outcome(Cart.tell(number, 2), False) == outcome(Cart.tell(number, 2), True, strict=True)


@pytest.mark.parametrize("size", range(11, 16))
def test_an_audience_counts_toward_the_size_of_its_event(size):
    assert_same(Cart.tell(3, 1), message_bytes_max=size)


@pytest.mark.parametrize("times", [3, 4])
def test_private_events_count_toward_the_outputs_of_a_command(times):
    assert_same(Cart.tell(3, times), outputs_per_command_max=3)


def test_another_keyword_is_refused():
    assert "unexpected keyword argument 'too'" in outcome(Cart.misspell(), False)[0]


@pytest.mark.parametrize("number", range(len(ITEMS)))
@pytest.mark.parametrize("is_kept", [False, True])
def test_any_record_gives_the_same_events(number, is_kept):
    assert_same(Cart.add(number, is_kept))


@pytest.mark.parametrize("number", range(len(ITEMS)))
def test_a_reply_is_refused_exactly_if_its_full_check_fails(number):
    (box,) = reply_types(Cart.show.message)
    reply = outcome(Cart.show(number), False)[0]
    try:
        Shapes([box]).classes[box].check(box(ITEMS[number]))
    except TypeError as error:
        assert f"the reply does not match the return type: {error}"[:100] in reply
    else:
        assert reply.startswith("Item(")
    assert outcome(Cart.show(number), False) == outcome(Cart.show(number), True, strict=True)
