"""A commit loses nothing in silence: subclasses, and containers of their own kind."""
# ruff: noqa: RUF012

from collections import Counter, OrderedDict, defaultdict, namedtuple
from dataclasses import dataclass, field

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Table, command, event, query
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, code_of_a_log
from leftfold.actors.protocol.slot_layout import EntryKind


@dataclass
class Order:
    quantity: int
    notes: list[str] = field(default_factory=list)


@dataclass
class LimitOrder(Order):
    limit: int = 0


class UrgentOrder(Order):
    pass


@event
class Placed:
    order: Order


Pair = namedtuple("Pair", "low high")


class Book(Actor[str]):
    orders: list[Order] = []
    by_id: dict[int, Order] = {}
    table: Table[int, Order] = Table()
    counts: dict[str, int] = {}
    spread: tuple[int, int] = (0, 0)
    numbers: list[int] = []

    @command
    def run(self, code: str) -> None:
        exec(code, globals() | {"self": self})  # noqa: S102

    @command
    def announce(self) -> None:
        self.context.emit(Placed(LimitOrder(1)))

    @query
    def sample(self) -> list[Order]:
        return [LimitOrder(1, limit=5)]

    @query
    def letters(self) -> dict[str, int]:
        return Counter("aab")


with code_of_a_log(16):

    class Player(Actor[str]):
        items: dict[str, int] = Counter()

        @command
        def give(self) -> None:
            self.items.update({"gold": 5})


app = App(actors=[Book])
with code_of_a_log(16):  # Later ones keep a subclass.
    former_app = App(actors=[Book])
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
assert OrderedDict and defaultdict  # The code in strings uses them.


@pytest.mark.parametrize(("code", "message"), LOSSY)
def test_a_value_that_would_lose_its_class_fails_the_command(code, message):
    with pytest.raises(ActorFailed, match=f"A111 .*{message}"):
        Folded(former_app, rules=16).at(Book, "b").run(code)


@pytest.mark.parametrize("code", [code for code, _ in LOSSY])
def test_version_6_converts_it(code):
    fold = Folded(former_app, rules=6)
    fold.at(Book, "b").run(code)
    fold.check_replay()


def test_an_upgrade_from_version_5_converts_it():
    fold = Folded(app, rules=5, strict=False)
    fold.at(Book, "b").run("")
    fold.actor(Book, "b").counts = Counter("aab")
    fold.apply(EntryKind.UPGRADE, BuildRecord("", NEWEST).encode())

    assert repr(fold.actor(Book, "b").counts) == "{'a': 2, 'b': 1}"


def test_so_does_a_default_in_the_code_of_a_log():
    with code_of_a_log(16):
        app = App(actors=[Player])
    with pytest.raises(ActorFailed, match=r"items: Counter\(.* would be stored as a dict"):
        Folded(app).at(Player, "ann").give()


@pytest.mark.parametrize(("rules", "counts"), [(6, {"a": 1}), (NEWEST, {})])
@pytest.mark.parametrize("new", ["Counter()", "defaultdict(int)"])
def test_up_to_version_6_a_failed_call_keeps_its_writes_to_a_new_counter(new, rules, counts):
    fold = Folded(app, rules=rules, strict=False)
    attempt = "try: self.run('self.counts[\"a\"] += 1; 1 / 0')\nexcept ZeroDivisionError:"
    fold.at(Book, "b").run(f"self.counts = {new}\n{attempt} self.counts = dict(self.counts)")

    assert fold.actor(Book, "b").counts == counts


@pytest.mark.parametrize("strict", [True, False])
def test_replies_and_events_have_their_declared_classes(strict):
    book = Folded(app, strict=strict).at(Book, "b")
    book.announce()

    assert book.sample() == [Order(1)]
    assert book.letters() == {"a": 2, "b": 1}
