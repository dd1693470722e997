"""A commit loses nothing in silence: subclasses, containers of their own kind, second references."""
# ruff: noqa: RUF012

import inspect
from collections import Counter, OrderedDict, defaultdict, namedtuple
from dataclasses import dataclass, field
from decimal import Decimal
from enum import StrEnum

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Table, command, event, query
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, code_of_a_log
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.client.codec import call
from leftfold.testing import AppWarning


@dataclass
class Order:
    quantity: int
    notes: list[str] = field(default_factory=list)


@dataclass
class LimitOrder(Order):
    limit: int = 0


class UrgentOrder(Order):
    pass


class Side(StrEnum):
    BUY = "buy"


@event
class Placed:
    order: Order


Pair = namedtuple("Pair", "low high")
CONSTANT = [1, 2]


class Book(Actor[str]):
    orders: list[Order] = []
    by_id: dict[int, Order] = {}
    table: Table[int, Order] = Table()
    counts: dict[str, int] = {}
    spread: tuple[int, int] = (0, 0)
    numbers: list[int] = []
    label: str = ""
    price: Decimal = Decimal(0)
    prices: list[Decimal] = []

    @command
    def run(self, code: str) -> None:
        exec(code, globals() | {"self": self})  # noqa: S102

    @command
    def place(self, order: Order) -> None:
        self.orders.append(order)

    @command
    def sell(self, id: int) -> None:
        order = Order(id)
        self.orders.append(order)
        self.by_id[id] = order

    @command
    def announce(self) -> None:
        self.context.emit(Placed(LimitOrder(1)))

    @query
    def sample(self) -> list[Order]:
        return [LimitOrder(1, limit=5)]

    @query
    def letters(self) -> dict[str, int]:
        return Counter("aab")


class Player(Actor[str]):
    items: dict[str, int] = Counter()

    @command
    def give(self) -> None:
        self.items.update({"gold": 5})


app = App(actors=[Book])
LOSSY = [
    (
        "self.orders.append(LimitOrder(1, limit=5))",
        r"orders\[0\]: .* without limit: declare `Order \|",
    ),
    ("self.orders = [UrgentOrder(1)]", "is a UrgentOrder, and would be stored as a Order"),
    ("self.orders = (Order(1), LimitOrder(1))", "without limit"),
    ("self.table[1] = {'quantity': 1, 'limit': 5}", "without limit"),
    ("self.counts = Counter('aab')", "is a Counter, and would be stored as a dict"),
    ("self.counts = defaultdict(int)", "is a defaultdict"),
    ("self.counts = OrderedDict(a=1)", "is a OrderedDict"),
    ("self.spread = Pair(1, 2)", "is a Pair, and would be stored as a tuple"),
]
assert OrderedDict and defaultdict and Decimal  # The code in strings uses them.


@pytest.mark.parametrize(("code", "message"), LOSSY)
def test_a_value_that_would_lose_its_class_fails_the_command(code, message):
    with pytest.raises(ActorFailed, match=f"A111 .*{message}"):
        Folded(app).at(Book, "b").run(code)


@pytest.mark.parametrize("code", [code for code, _ in LOSSY])
def test_version_6_converts_it_and_warns(code):
    fold = Folded(app, rules=6)
    with pytest.warns(AppWarning, match="W102"):
        fold.at(Book, "b").run(code)
    fold.check_replay()


def test_an_upgrade_from_version_5_converts_it():
    fold = Folded(app, rules=5, strict=False)
    fold.at(Book, "b").run("")
    fold.actor(Book, "b").counts = Counter("aab")
    fold.apply(EntryKind.UPGRADE, BuildRecord("", NEWEST).encode())

    assert repr(fold.actor(Book, "b").counts) == "{'a': 2, 'b': 1}"


def test_so_does_a_default_in_the_code_of_a_log():
    with code_of_a_log():
        app = App(actors=[Player])
    with pytest.raises(ActorFailed, match=r"items: Counter\(.* would be stored as a dict"):
        Folded(app).at(Player, "ann").give()


@pytest.mark.parametrize(
    "code",
    [
        "self.label = Side.BUY",
        "self.label = Decimal(1)",
        "self.numbers = {1, 2}",
        "self.price = 0.1 + 0.2",
        "self.prices.append(0.1)",
        "self.prices = [0.1]",
        "self.prices = (0.1,)",
    ],
)
def test_a_value_that_will_behave_differently_gets_a_warning(code):
    with pytest.warns(AppWarning, match="W102 .* is stored as the") as caught:
        Folded(app).at(Book, "b").run(code)

    assert [each.lineno for each in caught] == [inspect.getsourcelines(Book.run.function)[1]]


def test_a_client_warns_of_an_argument_that_loses_fields():
    for send in (Folded(app).ask, call):
        with pytest.warns(AppWarning, match="W103 A LimitOrder .* Order, without limit") as caught:
            send("b", Book.place(LimitOrder(1)))

        assert [each.filename for each in caught] == [__file__]


@pytest.mark.filterwarnings("ignore:W102")
@pytest.mark.parametrize(("rules", "counts"), [(6, {"a": 1}), (NEWEST, {})])
@pytest.mark.parametrize("new", ["Counter()", "defaultdict(int)"])
def test_up_to_version_6_a_failed_call_keeps_its_writes_to_a_new_counter(new, rules, counts):
    fold = Folded(app, rules=rules, strict=False)
    attempt = "try: self.run('self.counts[\"a\"] += 1; 1 / 0')\nexcept ZeroDivisionError:"
    fold.at(Book, "b").run(f"self.counts = {new}\n{attempt} self.counts = dict(self.counts)")

    assert fold.actor(Book, "b").counts == counts


@pytest.mark.parametrize("strict", [True, False])
def test_other_subclasses_in_messages_get_a_warning(strict):
    book = Folded(app, strict=strict).at(Book, "b")
    for send in (lambda: book.place(UrgentOrder(1)), book.announce, book.sample):
        with pytest.warns(AppWarning, match="W103 .*Order in .* arrives as a Order"):
            send()

    assert book.letters() == {"a": 2, "b": 1}


@pytest.mark.parametrize("strict", [True, False])
def test_a_second_reference_names_both_places_and_the_line(strict):
    book = Folded(app, strict=strict).at(Book, "b")
    book.run("self.orders += [Order(n) for n in range(1000)]")
    both = r"W101 Book 'b'\.orders\[1000\] and Book 'b'\.by_id\[7\] were one Order"
    with pytest.warns(AppWarning, match=both) as caught:
        book.sell(7)

    assert [each.lineno for each in caught] == [inspect.getsourcelines(Book.sell.function)[1] + 4]


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    "code",
    [
        "self.table[1] = self.orders[0]",
        "Book.at('other').orders = self.orders",
        "self.orders.append(Order(2, self.orders[0].notes))",
        "self.orders = [Order(2)] * 2",
        "self.by_id = dict(enumerate(self.orders))",
    ],
)
def test_so_does_any_other(code, strict):
    book = Folded(app, strict=strict).at(Book, "b")
    book.place(Order(1))
    with pytest.warns(AppWarning, match="W101"):
        book.run(code)


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    "code",
    [
        "self.by_id[1] = self.orders.pop()",
        "self.numbers = CONSTANT",
        "order = Order(2); order.notes = ['a']; order.notes = ['b']; self.orders.append(order)",
        "order = self.orders[0]; self.by_id[1] = order; self.orders = []",
        "Book.at('other').orders = self.orders; self.context.delete()",
    ],
)
def test_a_move_is_no_second_reference(code, strict):
    fold = Folded(app, strict=strict)
    fold.at(Book, "b").place(Order(1))
    fold.at(Book, "b").run(code)
    fold.check_replay()
