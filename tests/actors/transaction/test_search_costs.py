"""The search for an object's second place reads no more of a large actor than of a small one."""
# ruff: noqa: RUF012

import copy
import random
from collections import defaultdict, deque
from dataclasses import dataclass, field, replace
from uuid import UUID

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Table, command, event, query


@dataclass
class Plan:
    cents: int


@dataclass
class Order:
    left: int
    notes: list[str] = field(default_factory=list)
    plan: Plan | None = None


@event
class Placed:
    order: Order


GOLD = Plan(5)
SAMPLE = Order(1, plan=Plan(1))
CATALOG = {"spring": (Order(1), Order(2))}


class Shop(Actor[str]):
    best: Order | None = None
    orders: list[Order] = []
    by_id: dict[int, Order] = {}
    by_code: dict[UUID, Order] = {}
    by_day: defaultdict[int, list[Order]] = defaultdict(list)
    table: Table[int, Order] = Table()
    queue: deque[Order] = deque()

    @command
    def fill(self, size: int) -> None:
        self.orders += map(Order, range(size))
        self.queue += map(Order, range(size))
        for number in range(size):
            self.by_id[number] = Order(number)
            self.by_code[UUID(int=number)] = Order(number)
            self.by_day[number].append(Order(number))
            self.table[number] = Order(number)

    @command
    def run(self, code: str) -> Order | None:
        names = globals() | {
            "self": self,
            "other": Shop.at("other"),
            "copy": copy,
            "replace": replace,
        }
        names["middle"] = len(self.orders) // 2
        try:
            exec(code, names)  # noqa: S102
            return names.get("reply")
        finally:
            names.clear()

    @command
    def take(self, order: Order) -> None:
        self.orders.append(order)
        self.context.emit(Placed(order))

    @query
    def order(self, number: int) -> Order:
        return self.by_id[number]


app = App(actors=[Shop])
in_c_and_python = pytest.mark.parametrize("strict", [False, True])


def filled(size, strict=False, **options):
    fold = Folded(app, strict=strict, **options)
    for key in ("s", "other"):
        fold.at(Shop, key).fill(size)
    return fold


def values_searched(code, size, strict):
    fold = filled(size, strict)
    transaction = fold.machine._executor.transaction
    before = transaction.searched_count()
    fold.at(Shop, "s").run(code)
    return transaction.searched_count() - before


@in_c_and_python
@pytest.mark.parametrize(
    "code",
    [
        "self.by_id[middle] = SAMPLE",
        "self.orders.append(CATALOG['spring'][1])",
        "self.best = replace(SAMPLE, left=2)",
        "self.best = copy.copy(SAMPLE)",
        "order = Order(1); order.plan = GOLD; self.best = order",
        "self.table[middle].plan = other.table[middle].plan = GOLD",
        "self.by_id[middle] = other.by_id[middle]",
        "self.orders[middle] = other.orders[-middle]",
        "self.table[middle] = other.table.get(middle)",
        "self.by_day[middle].append(other.by_day[middle][0])",
        "self.best = other.by_code.get(UUID(int=middle))",
        "self.best = other.by_id.setdefault(middle, None)",
        "self.best = other.order(middle)",
        "self.best = copy.copy(other.by_id[middle])",
        "self.queue.append(other.queue[0])",
        "self.queue.appendleft(next(each for each in other.by_id.values() if each.left == 20))",
        "self.best = next(iter(other.table.values()))",
        "[other.by_id.pop(n) for n in range(middle)]; self.best = next(reversed(other.by_id.values()))",
        "self.orders += [other.by_id[middle + n] for n in range(20)]",
        "other.take(self.by_id[middle])",
        "self.context.send('other', Shop.take(self.by_id[middle]))",
        "self.by_id[middle] = self.table.pop(middle)",
        "reply = self.best = Order(1); self.context.emit(Placed(reply))",
    ],
)
def test_a_small_write_costs_no_more_in_a_large_actor(code, strict):
    assert values_searched(code, 1000, strict) <= values_searched(code, 200, strict)


def test_the_count_grows_if_the_handler_reads_half_of_each_actor():
    code = "self.best = [*other.by_id.values()][middle]"
    assert values_searched(code, 1000, False) > 2 * values_searched(code, 200, False)


@in_c_and_python
@pytest.mark.parametrize(
    ("code", "places"),
    [
        ("self.best = self.by_id[9] = SAMPLE", r"best and .by_id\[9\]"),
        ("self.best = SAMPLE; self.orders[9].plan = SAMPLE.plan", r"best.plan and .orders\[9\]"),
        ("self.orders[8].plan = self.orders[9].plan = GOLD", r"\[8\].plan and .orders\[9\].plan"),
        ("self.best = SAMPLE; self.orders[9].plan = GOLD; self.best.plan", None),
        ("self.best = self.by_id[9] = other.by_id[9]", r"best and .by_id\[9\]"),
        ("self.best = other.best = self.by_id[9]", r"best and .by_id\[9\]"),
        ("self.best = self.by_id[9]; other.best = self.by_id.pop(9)", None),
        ("vars(self.orders[8])['plan'] = self.orders[9].plan = GOLD", r"\[8\].plan and .orders"),
        ("del self.best; self.best = self.by_id[9]", r"best and .by_id\[9\]"),
        ("self.table[0] = self.by_id[39] = self.orders[20]", r"orders\[20\] and .by_id\[39\]"),
    ],
)
def test_version_16_names_the_first_two_places(code, places, strict):
    shop = filled(40, strict, rules=16).at(Shop, "s")
    if places is None:
        shop.run(code)
    else:
        with pytest.raises(ActorFailed, match=places):
            shop.run(code)


def random_place(rng):
    container = rng.choice(["orders", "by_id", "table", "queue"])
    return f"{rng.choice(['self', 'other'])}.{container}[{rng.randrange(12)}]"


def has_object_twice(actor):
    orders = [*actor.orders, *actor.by_id.values(), *actor.table.values(), *actor.queue]
    objects = orders + [order.plan for order in orders if order.plan]
    return len({*map(id, objects)}) < len(objects)


def test_under_version_16_random_writes_fail_exactly_if_an_actor_has_an_object_twice():
    rng, fold, outcomes = random.Random(1), filled(12, rules=16), []
    for _ in range(400):
        lines = []
        for _ in range(rng.randint(1, 3)):
            source = rng.choice(
                [random_place(rng), random_place(rng), "SAMPLE", "Order(1, [], GOLD)"]
            )
            lines.append(f"{random_place(rng)} = {source}")
        lines.append("outcomes.append(has_object_twice(self) or has_object_twice(other))")
        globals()["outcomes"] = outcomes
        try:
            fold.at(Shop, "s").run("; ".join(lines))
        except ActorFailed as error:
            assert outcomes[-1], error
        else:
            assert not outcomes[-1], lines
    assert 50 < sum(outcomes) < 350


@pytest.mark.parametrize("call", ["get()", "get(1, 2, 3)", "get(1, default=2)", "get([])"])
def test_a_wrong_lookup_has_the_error_of_a_plain_dict(call):
    with pytest.raises(TypeError) as plain:
        eval(f"{{1: 2}}.{call}")
    with pytest.raises(ActorFailed) as failed:
        filled(1).at(Shop, "s").run(f"self.by_id.{call}")
    assert str(plain.value) in str(failed.value)
