"""Actors whose handlers write at random to nested state, call each other, and fail at random points.

A command carries the seed for everything it does. Around each failing call, the caller compares the
bytes of every actor that the command has reached, and records any difference in `DIFFERENCES`. The
canvases also call the plain actors of tiles.py.
"""

import bisect
import heapq
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from random import Random

import attrs
from tiles import DIFFERENCES, Tile, call_tile

from leftfold import (
    App,
    Command,
    Context,
    Rejected,
    Table,
    actor,
    handler,
    message,
    on_timer,
    query,
    state,
)
from leftfold.actors.schema.routes import encode_body

KEYS = range(4)
ITEMS_MAX = 40
LARGE_SHARE = 0.01


@state
class Row:
    count: int = 0
    price: float = 0.0


@attrs.define(slots=False)
class Loose:
    name: str = ""
    numbers: list[int] = attrs.Factory(list)


@attrs.define
class Guarded:
    few: list[int] = attrs.field(factory=list, validator=attrs.validators.max_len(5))


@state
class Node:
    numbers: list[int] = []  # noqa: RUF012
    children: "dict[int, Node]" = {}  # noqa: RUF012


@dataclass(frozen=True)
class Point:
    x: int
    name: str | None = None


@dataclass
class Line:
    points: list[Point] = field(default_factory=list)
    drawn: datetime | None = None


@dataclass(slots=True)
class Circle:
    radius: float = 0.0
    tags: set[str] = field(default_factory=set)


@message(id=1)
class Count:
    writes: int


@message(id=2)
class Scribble(Command[Count]):
    seed: int
    depth: int = 0


@message(id=3)
class Peek(Command[Count]):
    seed: int


@message(id=4)
class Wrote:
    seed: int


@message(id=5)
class Later:
    seed: int


@actor(id=1, key=int, emits=(Wrote,))
class Canvas:
    number: int = 0
    text: str | None = None
    numbers: list[int] = []  # noqa: RUF012
    prices: list[float] = []  # noqa: RUF012
    heap: list[tuple[int, int]] = []  # noqa: RUF012
    rows: list[Row] = []  # noqa: RUF012
    groups: dict[int, list[int]] = {}  # noqa: RUF012
    counts: dict[int, int] = {}  # noqa: RUF012
    by_price: dict[float, int] = {}  # noqa: RUF012
    cents: Table[int, int] = Table()
    records: Table[str, Row] = Table()
    nested: Table[int, Loose] = Table()
    pair: tuple[Row, list[int]] = (Row(), [])
    loose: Loose = attrs.Factory(Loose)
    guarded: Guarded = attrs.Factory(Guarded)
    tree: Node = attrs.Factory(Node)
    members: set[int] = set()  # noqa: RUF012
    points: set[Point] = set()  # noqa: RUF012
    frozen: frozenset[int] = frozenset()
    by_day: dict[datetime, Point] = {}  # noqa: RUF012
    figure: Line | Circle | None = None
    figures: list[Line | Circle | Point] = []  # noqa: RUF012
    named: Table[int, Line | Circle] = Table()

    @handler
    def scribble(self, command: Scribble, context: Context) -> Count:
        rng, writes = Random(command.seed), 0
        for _ in range(rng.randrange(8)):
            choice = rng.random()
            if choice < 0.04:
                writes += len(call_tile(rng, depth=2))
            elif choice < 0.8:
                write(self, rng)
                writes += 1
            elif choice < 0.9 and command.depth < 4:
                writes += call(rng, command.depth, context)
            elif choice < 0.92 and command.depth < 2:
                context.send(rng.choice(KEYS), Scribble(rng.getrandbits(32), command.depth + 2))
            elif choice < 0.94:
                context.emit(Wrote(command.seed))
            elif choice < 0.945:
                context.set_timer(Later(command.seed), after_ns=10**12)
            elif choice < 0.99:
                raise rng.choice((Rejected, KeyError, ZeroDivisionError))("on purpose")
            else:
                write_wrong_value(self, rng)
        return Count(writes)

    @query
    def peek(self, query: Peek) -> Count:
        write(self, Random(query.seed))
        return Count(1)

    @on_timer
    def later(self, timer: Later, context: Context) -> None:
        self.scribble(Scribble(timer.seed + 1), context)


def everything(context):
    """The encoded actors, whatever they hold, and a summary of the command's outputs."""
    actors = [[*of_type.items()] for of_type in context._state.actors.values()]
    timers = context._state.timers
    return encode_body(actors), context._outputs_count(), timers.next_id


def call(rng, depth, context):
    key, seed, catches = rng.choice(KEYS), rng.getrandbits(32), rng.random() < 0.8
    before = everything(context)
    try:
        if seed % 8:
            return context.ask(key, Scribble(seed, depth + 1)).writes
        context.query(key, Peek(seed))
    except (Rejected, KeyError, ZeroDivisionError):
        if not catches:
            raise
    if everything(context) != before:
        DIFFERENCES.append(context.position)
    return 0


def write(canvas, rng):
    n = rng.randrange(ITEMS_MAX)
    some_list = rng.choice([canvas.numbers, canvas.loose.numbers, canvas.pair[1]])
    node = canvas.tree
    while node.children and rng.random() < 0.7:
        node = rng.choice([*node.children.values()])
    match rng.randrange(27):
        case 0:
            canvas.number += n
            canvas.text = rng.choice([None, "é" * n])
        case 1:
            change_list(some_list, rng, lambda: rng.randrange(9))
        case 2:
            change_list(canvas.prices, rng, lambda: rng.choice([n, n / 2]))
        case 3:
            change_list(canvas.rows, rng, lambda: rng.choice([Row(n, n), *canvas.rows[:2]]))
        case 4:
            change_heap(canvas.heap, rng)
        case 5:
            change_mapping(canvas.groups, rng, lambda: rng.choice([[n], (n,), some_list]))
        case 6:
            change_list(canvas.groups.setdefault(n, []), rng, lambda: n)
        case 7 | 8:
            change_mapping(canvas.counts, rng, lambda: n)
        case 9:
            change_mapping(canvas.by_price, rng, lambda: n)
        case 10 | 11:
            # A state with one integer of over 64 bits is many times slower to encode.
            change_mapping(canvas.cents, rng, lambda: n + 2**70 * (rng.random() < LARGE_SHARE))
        case 12:
            change_mapping(canvas.records, rng, lambda: Row(n, n), key=lambda key: "k" * key)
        case 13:
            change_mapping(canvas.nested, rng, lambda: rng.choice([Loose("n"), canvas.loose]))
        case 14:
            row = rng.choice([canvas.pair[0], *canvas.rows, *canvas.records.values()])
            row.count += 1
            object.__setattr__(row, "price", n)
        case 15:  # Moves, second references, and new containers.
            name = rng.choice(["numbers", "prices", "counts", "cents", "rows"])
            canvas.numbers, canvas.loose.numbers = rng.choice(
                [(canvas.loose.numbers, canvas.numbers), (some_list, some_list), ([n], [])]
            )
            setattr(canvas, name, getattr(canvas, name).copy())
        case 16:
            canvas.pair = rng.choice([(Row(n), canvas.numbers), (canvas.pair[0], [n])])
            canvas.loose = rng.choice([Loose("new", [n]), canvas.loose, *canvas.nested.values()])
            canvas.loose.name = str(n)
        case 17:
            change_list(canvas.guarded.few, rng, lambda: n)
        case 18:
            change_mapping(node.children, rng, lambda: Node([n]), key=lambda key: key % 3)
        case 19:
            change_set(canvas.members, rng, lambda: rng.randrange(ITEMS_MAX) * 8)
        case 20:
            change_set(canvas.points, rng, lambda: Point(rng.randrange(9), rng.choice([None, "p"])))
        case 21:  # The order of these must not depend on their history.
            canvas.frozen = rng.choice([frozenset(canvas.members), canvas.frozen | {n * 8}])
            source = rng.choice([canvas.frozen, set(canvas.members), canvas.members | {n}])
            canvas.numbers[:] = rng.choice([list, dict.fromkeys])(source)
        case 22:
            change_mapping(canvas.by_day, rng, lambda: Point(n), key=hour)
        case 23:
            canvas.figure = rng.choice([None, Line(), Circle(n), *canvas.named.values()])
            change_list(canvas.figures, rng, lambda: canvas.figure or Point(n))
        case 24:
            change_mapping(canvas.named, rng, lambda: canvas.figure or Line([Point(n)]))
        case 25:
            change_figure(rng.choice([canvas.figure, *canvas.figures, *canvas.named.values()]), rng)
        case _:
            change_list(node.numbers, rng, lambda: n)


def write_wrong_value(canvas, rng):
    container = rng.choice([canvas.counts, canvas.cents, canvas.groups])
    match rng.randrange(4):
        case 0:
            container[1] = 0.5
        case 1:
            canvas.prices.insert(0, True)
        case 2:
            canvas.pair[0].count = 0.5
        case _:
            canvas.text = 1


def change_list(items, rng, new):
    at, end = sorted(rng.randrange(-1, len(items) + 2) for _ in range(2))
    match rng.randrange(12) if len(items) < ITEMS_MAX else 5:
        case 0 | 1:
            items.append(new())
        case 2:
            items.insert(at, new())
        case 3:
            items += [new(), new()]
        case 4:
            items[at:end] = [new() for _ in range(rng.randrange(3))]
        case 5:
            del items[at : end : rng.choice([1, 1, 2])]
        case 6 if items:
            items[at % len(items)] = new()
        case 7 if items:
            items.pop(rng.choice([-1, at % len(items)]))
        case 8 if items:
            items.remove(rng.choice(items))
        case 9:
            rng.choice([items.reverse, lambda: items.sort(key=repr), lambda: rng.shuffle(items)])()
        case 10:
            bisect.insort(items, new(), key=repr)
        case 11 if rng.random() < 0.3:
            items *= rng.randrange(3)


def change_set(members, rng, new):
    others = {new() for _ in range(rng.randrange(5))}
    match rng.randrange(8):
        case 0 | 1:
            members.add(new())
        case 2:
            members.discard(new())
        case 3:
            members |= others
        case 4:
            members -= others
        case 5:
            members ^= others
        case 6 if members:
            members.pop()
        case 7 if rng.random() < 0.2:
            members &= others


GMT = timezone(timedelta(0), "GMT")
"""It is not `UTC`, so a commit converts its times."""


def hour(number):
    return datetime(2026, 1, 1, tzinfo=GMT) + timedelta(hours=number)


def change_figure(figure, rng):
    n = rng.randrange(12)
    if isinstance(figure, Line):
        figure.drawn = hour(-n)
        change_list(figure.points, rng, lambda: Point(n))
    elif isinstance(figure, Circle):
        figure.radius = n
        change_set(figure.tags, rng, lambda: str(rng.randrange(9)))


def change_heap(heap, rng):
    item = rng.randrange(99), 0
    match rng.randrange(6) if len(heap) < ITEMS_MAX else 2:
        case 0 | 1:
            heapq.heappush(heap, item)
        case 2 if heap:
            heapq.heappop(heap)
        case 3 if heap:
            heapq.heapreplace(heap, item)
        case 4:
            heapq.heappushpop(heap, item)
        case 5:
            heap.append(item)
            heapq.heapify(heap)


def change_mapping(mapping, rng, new, key=lambda key: key):
    chosen = key(rng.randrange(ITEMS_MAX))
    match rng.randrange(9):
        case 0 | 1:
            mapping[chosen] = new()
        case 2:
            mapping.update({key(rng.randrange(ITEMS_MAX)): new() for _ in range(6)})
        case 3:
            mapping |= {chosen: new()}
        case 4:
            mapping.setdefault(chosen, new())
        case 5:
            mapping.pop(chosen, None)
        case 6 if mapping:
            for old in rng.sample([*mapping], min(len(mapping), 2)):
                del mapping[old]
        case 7 if mapping:
            mapping.popitem()
        case 8 if rng.random() < 0.1:
            mapping.clear()


app = App(actors=[Canvas, Tile], name="random-writes")
