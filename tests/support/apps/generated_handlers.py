"""Handlers that are generated from a seed, and two objects to run them on: an actor, and a twin made of
plain Python objects."""
# ruff: noqa: RUF012

import bisect
import copy
import heapq
import re
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass, field, fields, is_dataclass, replace
from enum import StrEnum
from functools import lru_cache
from random import Random
from typing import NamedTuple, TypedDict

import attrs

from leftfold import Actor, App, Rejected, Table, command


class Side(StrEnum):
    BUY = "buy"


@dataclass
class Order:
    quantity: int
    fills: list[int] = field(default_factory=list)


@dataclass
class LimitOrder(Order):
    limit: int = 0


@dataclass
class Ticket:
    seats: int
    note: str = ""
    left: int = field(init=False, default=0)
    sold: list[int] = field(init=False)

    def __post_init__(self) -> None:
        self.left, self.sold = self.seats, []


@dataclass(slots=True)
class Gauge:
    level: int = 0

    def __post_init__(self) -> None:
        self.level = max(self.level, 0)


class Leg(NamedTuple):
    size: int
    stops: list[int]


class Card(TypedDict):
    size: int
    marks: list[int]


class Desk(Actor[str]):
    count: int = 0
    label: str = ""
    numbers: list[int] = [1, 2, 3]
    rows: list[list[int]] = [[4]]
    named: dict[str, list[int]] = {"a": [5]}
    counts: dict[str, int] = {}
    pair: tuple[int, list[int]] = (0, [])
    best: Order = Order(1)
    orders: list[Order] = [Order(2)]
    table: Table[str, Order] = Table()
    tickets: list[Ticket] = [Ticket(9)]
    gauge: Gauge = Gauge()
    queue: deque[Order] = deque([Order(3)])
    recent: deque[int] = deque()
    groups: defaultdict[str, list[int]] = defaultdict(list)
    tally: Counter[str] = Counter()
    leg: Leg = Leg(0, [])
    card: Card = Card(size=0, marks=[])

    @command
    def run(self, seed: int, depth: int) -> str:
        return handler(seed, depth)(self)

    def attempt(self, seed: int, depth: int) -> int:
        try:
            return len(self.run(seed, depth))
        except (Rejected, LookupError, ValueError):
            return -1


app = App(actors=[Desk])
FIELDS = [each.name for each in attrs.fields(Desk)]


class Twin:
    """The same fields without leftfold. A call that fails puts the contents of every object back."""

    attempt = Desk.attempt

    def __init__(self, desk):
        vars(self).update(copy.deepcopy({name: getattr(desk, name) for name in FIELDS}))
        self.table = dict(self.table.items())

    def run(self, seed, depth):
        saved = [(value, parts_of(value)) for value in mutable_objects(self)]
        try:
            return handler(seed, depth)(self)
        except Exception as error:  # noqa: BLE001
            failure = type(error)
        # The traceback is gone by now, so the finalizers have run.
        for value, parts in saved:
            refill(value, parts)
        raise failure


def parts_of(value):
    if isinstance(value, Desk | Twin):
        return [(name, getattr(value, name)) for name in FIELDS]
    if is_dataclass(value):
        names = vars(value) if hasattr(value, "__dict__") else [f.name for f in fields(value)]
        return [(name, getattr(value, name)) for name in sorted(names)]
    if isinstance(value, dict | Table):
        return [*value.items()]
    return [*enumerate(value)] if isinstance(value, list | tuple | deque) else None


def refill(value, parts):
    if isinstance(value, dict):
        value.clear()
        for key, item in parts:
            value[key] = item
    elif isinstance(value, list | deque):
        value.clear()
        value.extend(item for _, item in parts)
    else:
        getattr(value, "__dict__", {}).clear()
        for name, item in parts:
            setattr(value, name, item)


def mutable_objects(root):
    """With repetitions, if an object is in two places."""
    reached = [root]
    for value in reached:
        reached += (part for _, part in parts_of(value) if parts_of(part) is not None)
    return [value for value in reached if not isinstance(value, tuple)]


def picture(value):
    """All that a handler can tell about a value, except for which objects are the same."""
    if (parts := parts_of(value)) is None:
        return repr(value.value if isinstance(value, Side) else value)
    name = value.__class__.__name__
    name = {"Twin": "Desk", "Table": "dict"}.get(name, name)
    if isinstance(value, deque | defaultdict):
        name += repr(value.maxlen if isinstance(value, deque) else value.default_factory())
    return name, [(key, picture(part)) for key, part in parts]


class Guard:
    def __init__(self, numbers):
        self.numbers = numbers

    def __del__(self):
        with suppress(AttributeError):  # A risky statement has made it a set.
            self.numbers.append(-7)


def borrow(numbers):
    number = numbers.pop()
    try:
        yield number
    finally:
        (numbers.add if isinstance(numbers, set) else numbers.append)(number)


GRAMMAR = {
    "int": ["<digit>", "<digit>", "self.count", "len(<list>)", "<call>"],
    "digit": [*"0123"],
    "key": ["'a'", "'b'", "'c'"],
    "list": [
        *("self.numbers", "self.rows[-1]", "self.rows[0]", "self.pair[1]", "<order>.fills"),
        *("self.named.setdefault(<key>, [])", "self.tickets[-1].sold"),
        *("self.groups[<key>]", "self.leg.stops", "self.card['marks']"),
    ],
    "new list": [
        *("[<int>]", "[<int>, <int>]", "[]", "<list>[:]", "sorted(<list>)", "copy.copy(<list>)"),
        *("self.named.pop(<key>, [1])", "<new list> + [<int>]", "<risky list>"),
    ],
    "risky list": ["<list>", "[<int>]", "[<int>]", "[0.5]"],
    "order": [
        "self.best",
        "self.queue[0]",
        "self.orders[-1]",
        "self.table.setdefault(<key>, Order(0))",
    ],
    "new order": [
        *("Order(<int>)", "Order(<int>, <new list>)", "copy.deepcopy(<order>)"),
        *("self.table.pop(<key>, Order(3))", "replace(<order>, fills=[])", "<risky order>"),
    ],
    "risky order": ["<order>", "copy.copy(<order>)", "LimitOrder(<int>, limit=1)"],
    "statement": [
        *("self.count += <int>", "self.label = <key>", "self.counts[<key>] = <int>"),
        *("<list>.append(<int>)", "<list>.insert(0, <int>)", "<list>.extend(<new list>)"),
        *("<list>.sort()", "<list>.reverse()", "del <list>[:2]", "<list>[1:] = <new list>"),
        *("heapq.heappush(<list>, <int>)", "bisect.insort(<list>, <int>)"),
        *("self.numbers = <new list>", "self.rows = [<new list>]", "self.named = {}"),
        *("self.rows.append(<new list>)", "self.rows.insert(0, <new list>)", "self.rows.reverse()"),
        *("self.rows = []; self.rows.append([<call>])", "self.named[<key>] = <new list>"),
        *("self.named.update(b=<new list>)", "self.pair = (<int>, <new list>)"),
        "self.numbers, self.rows[0] = self.rows[0], self.numbers",
        *("self.counts.pop(<key>, 0)", "self.counts |= {<key>: <int>}"),
        *("self.best = <new order>", "self.orders.append(<new order>)", "del self.orders[1:]"),
        *("self.table[<key>] = <new order>", "<order>.quantity += <int>"),
        "self.best, self.orders[0] = self.orders[0], self.best",
        *("<order>.fills = <new list>", "vars(<order>).update(quantity=<digit>)"),
        *("<order>.__dict__['fills'] = [<digit>]", "kept = <list>; <call>; kept.append(<digit>)"),
        *("self.tickets.append(Ticket(<int>))", "self.tickets[-1].left -= <int>"),
        *("self.tickets[-1].note += 'x'", "self.tickets = copy.deepcopy(self.tickets[-2:])"),
        *("self.gauge.level += <int>", "seen.append(picture(<order>))", "seen.append(<list>[:])"),
        *("loan = borrow(<list>); next(loan)", "guard = Guard(<list>)", "<call>", "<call>"),
        *("self.queue.append(<new order>)", "self.queue.appendleft(<new order>)"),
        *("self.queue.rotate(<int>)", "self.best = self.queue.popleft()", "self.recent.clear()"),
        *("self.queue = deque([<new order>]); self.queue.append(Order(<call>))",),
        *(
            "self.recent.extendleft(<list>)",
            "self.recent.insert(1, <int>)",
            "self.recent.reverse()",
        ),
        *("self.groups = defaultdict(list)", "self.groups[<key>] = <new list>"),
        *("self.tally[<key>] += <int>", "self.tally.update('abb')", "self.tally -= Counter('b')"),
        *("self.tally = self.tally + Counter('c')", "seen.append(self.tally.most_common())"),
        *("self.leg = self.leg._replace(size=<int>)", "self.leg = Leg(<int>, <new list>)"),
        *("self.card['size'] += <int>", "self.card = Card(size=1, marks=<new list>)"),
        *("<risky statement>", "<risky statement>"),
    ],
    "risky statement": [
        *("self.counts = Counter('aab')", "self.counts = OrderedDict(self.counts)"),
        *("self.named = defaultdict(list)", "self.label = Side.BUY", "self.gauge.level -= 5"),
        "self.numbers = {<digit>}",
        *(
            "self.counts = self.tally",
            "self.recent = deque([1], maxlen=2)",
            "self.pair = Leg(1, [])",
        ),
        *("self.groups = defaultdict(lambda: [1])", "self.numbers = self.recent"),
    ],
}
NAMES = [bisect, heapq, Counter, OrderedDict, defaultdict, replace]
"""The generated code uses them."""


def source(seed, depth):
    rng = Random(seed)

    def expand(match):
        if match[1] == "call":
            return f"self.attempt({rng.getrandbits(30)}, {depth - 1})" if depth else "1"
        return re.sub(r"<([a-z ]+)>", expand, rng.choice(GRAMMAR[match[1]]))

    lines = [expand([None, "statement"]) for _ in range(rng.randint(1, 4))]
    lines.append(rng.choice(["return repr(seen)"] * 3 + ["raise Rejected", "raise ValueError"]))
    return "\n    ".join(["def handler(self):", "seen = []", *lines])


@lru_cache(256)
def handler(seed, depth):
    names = {}
    exec(source(seed, depth), globals(), names)  # noqa: S102
    return names["handler"]
