"""A value that is stored or passed stays what plain Python would hold, or its command fails."""
# ruff: noqa: RUF012

import html
import inspect
import re
from collections import deque
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, StrEnum
from typing import Annotated, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    BadRequest,
    DefinitionError,
    Effect,
    Folded,
    Table,
    Unbounded,
    command,
    effect,
    event,
    query,
    timer,
)
from leftfold.actors.fields.arguments import built_from_json
from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.client.codec import call


class Color(Enum):
    RED = "red"


class Side(StrEnum):
    BUY = "buy"


@dataclass
class Order:
    left: int
    notes: list[str] = field(default_factory=list)


class RushOrder(Order):
    pass


@dataclass(frozen=True)
class Tier:
    cents: int
    perks: list[str] | None = None


@dataclass(frozen=True)
class Fee:
    cents: int


class Spot(NamedTuple):
    row: int


@dataclass
class Comment:
    text: str
    trail: list[str] = field(default_factory=list)
    slug: str | None = None

    def __post_init__(self) -> None:
        if self.text == "spam":
            raise ValueError("no spam")
        self.text = html.escape(self.text)
        self.trail.append("read")
        self.slug = self.slug or "new"


@event
class Placed:
    order: Order


@effect
class Ship(Effect[None]):
    order: Order


FEE, SPOT, NOTES, SAMPLE = Fee(5), Spot(1), ["a"], Order(1)
BERLIN = datetime(2027, 3, 22, 9, tzinfo=ZoneInfo("Europe/Berlin"))
NAMES = {"timedelta": timedelta, "timezone": timezone}


class Shop(Actor[str]):
    label: str = ""
    ratio: float = 0.0
    price: Decimal = Decimal(0)
    day: date | None = None
    start: datetime | None = None
    starts: list[datetime] = []
    ids: set[UUID] = set()
    takings: dict[Color, int] = {}
    seats: list[tuple[int, int]] = []
    numbers: list[int] = []
    frozen: tuple[int, ...] = ()
    rows: dict[int, list[str]] = {}
    orders: list[Order] = []
    by_id: dict[int, Order] = {}
    table: Table[int, Order] = Table()
    queue: deque[Order] = deque()
    pairs: list[tuple[int, Order]] = []
    tiers: list[Tier] = []
    fee: Fee | None = None
    spot: Spot | None = None

    @command
    def run(self, code: str) -> None:
        names = globals() | NAMES | {"self": self, "other": Shop.at("other")}
        exec(code, names)  # noqa: S102
        names.clear()

    @command
    def sell(self, order: Order, is_indexed: bool = False) -> None:
        self.orders.append(order)
        self.context.emit(Placed(order))
        if is_indexed:
            self.by_id[order.left] = order

    @command
    def ship(self) -> None:
        self.context.start(Ship(RushOrder(1)))

    @timer
    def remind(self, orders: list[Order]) -> None: ...

    @command
    def echo(self, comment: Comment) -> Comment:
        return comment

    @command
    def pay(self, ratio: float = 0.0, prices: tuple[Decimal, ...] = ()) -> None: ...

    @query
    def scaled(self, ratio: float, reading: Annotated[float, Unbounded] = 0.0) -> str:
        return str(reading)


app = App(actors=[Shop], datetimes="utc")
FILL = """
self.orders += [Order(n) for n in range(100)]
self.by_id.update({n: Order(n) for n in range(100)})
self.table.update({n: Order(n) for n in range(100)})
self.queue.extend(Order(n) for n in range(100))
self.pairs.append((1, Order(1)))
other.orders += [Order(n) for n in range(100)]
"""
in_c_and_python = pytest.mark.parametrize("strict", [False, True])


def filled(**options):
    fold = Folded(app, **options)
    fold.at(Shop, "s").run(FILL)
    return fold, fold.at(Shop, "s")


UNEQUAL = "which does not equal it: convert it"
CHANGING = [
    ("self.ids.add(str(UUID(int=1)))", UNEQUAL),
    ("self.takings['red'] = 1", UNEQUAL),
    ("self.day = '2027-01-01'", UNEQUAL),
    ("self.seats.append([1, 2])", UNEQUAL),
    ("self.seats = ([1, 2],)", UNEQUAL),
    ("self.label = Color.RED", UNEQUAL),
    ("self.label = Decimal(1)", UNEQUAL),
    ("self.price = 0.1", UNEQUAL),
    ("self.ratio = 2**53 + 1", UNEQUAL),
    ("self.numbers = {1}", UNEQUAL),
    ("self.orders.append({'left': 1})", UNEQUAL),
    ("self.start = BERLIN", r"Europe/Berlin .* store `value.astimezone\(UTC\)`"),
    ("self.starts = (BERLIN,)", "Europe/Berlin"),
    ("self.orders[0].is_paid = True", "Order.is_paid is not a field"),
    ("vars(self.orders[0])['is_paid'] = True", "Order.is_paid is not a field"),
    ("self.by_id[50] = self.orders[50]", r"orders\[50\] and .by_id\[50\] are one Order"),
    ("self.table[0] = self.queue[0]", r"table\[0\] and .queue\[0\] are one Order"),
    ("self.queue.appendleft(self.table[3])", "are one Order"),
    ("self.orders += [Order(1)] * 2", "are one Order"),
    ("self.orders[0].notes = self.orders[1].notes", "are one list"),
    ("self.orders.append(Order(1, self.by_id[50].notes))", "are one list"),
    ("self.rows = dict.fromkeys([1, 2], [])", "are one list"),
    ("self.start = BERLIN.astimezone(timezone(timedelta(hours=1)))", r"in UTC\+01:00 would be"),
    ("self.rows[1] = NOTES; self.rows[2] = NOTES", "are one list"),
    ("self.pairs.append(self.pairs[0])", "are one tuple"),
    ("self.tiers = [Tier(1, [])] * 2", "are one Tier"),
    ("self.rows = {1: []}; self.pay(); self.rows[2] = self.rows[1]", "are one list"),
    ("other.by_id[1] = self.orders[9]; other.table[1] = self.orders[9]", "Shop 'other'"),
    ("other.orders = self.orders; other.by_id[1] = self.orders[9]", "Shop 'other'"),
    ("self.context.set_timer(Shop.remind([RushOrder(1)]), after=timedelta(1))", "RushOrder in"),
    ("self.context.send('other', Shop.sell(RushOrder(1)))", r"declare `Order \| RushOrder`"),
    ("self.ship()", "a RushOrder in Ship would arrive as a Order"),
]


@in_c_and_python
@pytest.mark.parametrize(("code", "error"), CHANGING)
def test_a_value_that_would_change_fails_its_command(code, error, strict):
    is_shared = re.search("are one |Shop 'other", error)  # Later versions keep those.
    fold, shop = filled(strict=strict, rules=16 if is_shared else NEWEST)
    before = repr(fold.actor(Shop, "s"))
    with pytest.raises(ActorFailed, match=error):
        shop.run(code)

    assert repr(fold.actor(Shop, "s")) == before


def test_version_15_stores_each_of_them():
    _, shop = filled(strict=False, rules=15)
    for code, _ in CHANGING:
        shop.run(code)


@in_c_and_python
@pytest.mark.parametrize(
    "code",
    [
        "self.ratio = self.price = 3; self.label = Side.BUY; self.ids = frozenset()",
        "self.numbers = (1, 2); self.frozen = self.numbers; self.queue = [Order(1, ('a',))]",
        "self.start = BERLIN.astimezone(timezone(timedelta(0), 'GMT'))",
        "self.by_id[1] = self.orders.pop(); self.orders.reverse(); self.queue.rotate(3)",
        "self.orders, self.queue = list(self.queue), deque(self.orders)",
        "self.orders = [order for order in self.orders if order.left % 2]",
        "self.by_id[1] = self.orders[0]; del self.orders[0]",
        "self.rows[1] = NOTES; self.orders.append(SAMPLE)",
        "self.tiers = [Tier(1)] * 2",
        "other.orders.append(self.orders[0]); other.by_id = self.by_id",
        "spare = Order(1); spare.notes = self.orders[0].notes",
        "vars(self.orders[1]).update(left=5)",
    ],
)
def test_any_other_is_stored_as_a_restore_would_give_it(code, strict):
    fold, shop = filled(strict=strict)
    shop.run(code)
    shop.run("assert self.orders[-1] is not other.orders[-1]")
    fold.check_replay()


@in_c_and_python
def test_the_error_has_the_line(strict):
    line = inspect.getsourcelines(Shop.sell.function)[1] + 5
    with pytest.raises(ActorFailed, match=rf"store a copy \(at test_unchanged_values.py:{line}\)"):
        Folded(app, strict=strict, rules=16).at(Shop, "s").sell(Order(1), True)


@in_c_and_python
@pytest.mark.parametrize(("rules", "is_itself"), [(15, True), (16, False)])
def test_a_stored_constant_is_a_copy_at_once(rules, is_itself, strict):
    shop = Folded(app, strict=strict, rules=rules).at(Shop, "s")
    shop.run("self.fee, self.spot = FEE, SPOT")
    shop.run(f"assert (self.fee is FEE) == (self.spot is SPOT) == {is_itself}")


def test_comparing_a_field_with_a_constant_by_identity_is_refused():
    class Member(Actor[str]):
        fee: Fee | None = None
        color: Color = Color.RED

        @query
        def is_standard(self) -> bool:
            return self.color is Color.RED and self.fee is FEE

    with pytest.raises(DefinitionError, match=r"^`self.fee is FEE` .* Compare with `==`[^\n]*$"):
        App(actors=[Member])


@pytest.mark.parametrize(
    ("hint", "default"), [(Color, "red"), (Decimal, 0.1), (set[int], []), (datetime, BERLIN)]
)
def test_a_default_that_would_change_is_refused(hint, default):
    class Box(Actor[str]):
        item: hint = default

    with pytest.raises(DefinitionError, match=r"The default of .*Box.item would change"):
        App(actors=[Box], datetimes="utc")


@pytest.mark.parametrize(
    ("message", "error"),
    [
        (Shop.sell(RushOrder(1)), "a RushOrder in Shop.sell would arrive as a Order"),
        (Shop.echo({"text": "<"}), "would skip a hook: pass a Comment"),
    ],
)
def test_a_client_refuses_an_argument_that_would_lose_its_behavior(message, error):
    for send in (Folded(app).ask, call):
        with pytest.raises(TypeError, match=error):
            send("s", message)


@in_c_and_python
def test_a_hook_changes_an_argument_once_and_checks_it_again(strict):
    shop, comment = Folded(app, strict=strict).at(Shop, "s"), Comment("R&D", ["sent"])
    from_page = built_from_json(
        b'{"comment": {"text": "R&D", "trail": ["sent"]}}', Shop.echo.message
    )

    assert vars(shop.echo(comment)) == {"text": "R&amp;D", "trail": ["sent", "read"], "slug": "new"}
    assert shop.echo(from_page.comment) == comment
    comment.slug = None  # An older client lacks the field.
    assert shop.echo(comment).slug == "new"
    comment.text = "spam"
    with pytest.raises(BadRequest, match="no spam"):
        shop.echo(comment)


@in_c_and_python
@pytest.mark.parametrize(
    "arguments",
    [
        {"ratio": float("nan")},
        {"ratio": float("-inf")},
        {"prices": (Decimal(1), Decimal("Infinity"))},
        {"prices": (Decimal("1E+999999"),)},
        {"prices": (Decimal("9" * 200),)},
    ],
)
def test_an_extreme_number_is_refused(arguments, strict):
    Folded(app, strict=strict, rules=15).at(Shop, "s").pay(**arguments)
    with pytest.raises(BadRequest, match=r"must .* Unbounded"):
        Folded(app, strict=strict).at(Shop, "s").pay(**arguments)


@in_c_and_python
def test_it_may_be_declared_or_come_from_a_handler(strict):
    shop = Folded(app, strict=strict).at(Shop, "s")
    shop.run("self.context.send('other', Shop.pay(float('inf')))")
    shop.pay(prices=(Decimal("1E+3"),))

    assert shop.scaled(1.0, float("nan")) == "nan"
    with pytest.raises(BadRequest, match="`ratio` must be a finite number"):
        shop.scaled(float("nan"))
