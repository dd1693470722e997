"""Objects that no annotation describes, random changes to them, and an actor that holds them."""

import bisect
import copy
import heapq
import random
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass, field  # noqa: F401 (a later release uses `field`)
from datetime import datetime
from decimal import Decimal
from fractions import Fraction
from functools import cached_property, partial
from ipaddress import IPv4Network
from itertools import count
from types import FunctionType
from typing import Any
from zoneinfo import ZoneInfo

from sortedcontainers import SortedDict, SortedList, SortedSet

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.actors.machine.machine import Machine


def restart(fold: Folded) -> None:
    """Go on from a snapshot."""
    before = fold.machine
    chunks = list(before.snapshot(verify=True))
    app, load = fold._builds()
    fold.machine = Machine.restore(app, before.limits, before.seed, chunks, load=load)
    assert fold.machine.state_digest() == before.state_digest()


class Thing:
    def __init__(self, **attributes: Any) -> None:
        vars(self).update(attributes)

    def note(self, value: Any) -> None:
        self.noted = value

    @cached_property
    def cached(self) -> list[int]:
        return [1]


class Slotted:
    __slots__ = ("first", "second")


@dataclass(eq=False)
class Ticket:
    held: Any


class Named:
    """It is in its own set of peers."""

    def __init__(self, name: str) -> None:
        self.name, self.count = name, 0
        self.peers = {self}

    def __hash__(self) -> int:
        return hash(self.name)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Named) and self.name == other.name


class Cents(int):
    rounded = staticmethod(lambda: 0)


NIL = Thing()
RULES = Cents.rounded, lambda: 0, lambda: 0
NAMES = "abcdefghijklmnopqrstuvw"


def negated(number: int) -> int:
    return -number


def new_rule() -> Any:
    return lambda: 0


def new_world() -> Thing:
    world = Thing(things=[Thing(), Thing()], slotted=Slotted(), log=[], heap=[], named={Named("a")})
    world.ordered, world.counts, world.window = OrderedDict(), Counter(), deque(maxlen=3)
    world.groups, world.by_thing = defaultdict(lambda: defaultdict(list)), {}
    world.ladder, world.queue, world.ranks = SortedDict(), SortedList(key=negated), SortedSet()
    world.prices, world.record = world.ladder.keys(), world.things[0].note
    world.queue._reset(4)
    world.ids, world.dice, world.later = count(5, 2), random.Random(1), partial(world.record)
    world.rules, world.pair, world.site = [new_rule()], (0, 0), IPv4Network("10.0.0.0/8")
    world.tickets = [Ticket(world)]
    return world


def scramble(world: Any, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(rng.randrange(1, 9)):
        thing, name, number = rng.choice(world.things), rng.choice(NAMES), rng.randrange(40)
        zoned = datetime(2030, 10, 27, 2, 30, fold=number % 2, tzinfo=ZoneInfo("Europe/Berlin"))
        leaves = [number, 1 << 70, Decimal("1.10"), Fraction(1, 3), Cents(5), zoned, NIL, negated]
        rule = rng.choice([new_rule(), rng.choice(RULES), *world.rules])
        leaves += frozenset((number, 1)), rule, defaultdict(rule), world.pair, world.site
        value = rng.choice([*leaves, *world.things, Thing(to=thing), (1, [thing]), thing.note])
        match rng.randrange(33):
            case 0:
                setattr(thing, name, value)
            case 1:
                object.__setattr__(thing, name, value)
            case 2:
                vars(thing).update({name: value, "other": number})
            case 3:
                vars(thing).pop(name, None)
            case 4:
                thing.__dict__ = {**vars(thing), name: value}
            case 5:
                thing.cached.append(number)
            case 6:
                world.things[number % len(world.things) :] = Thing(to=value), copy.copy(thing)
            case 7:
                setattr(world.slotted, rng.choice(Slotted.__slots__), value)
            case 8 if hasattr(world.slotted, "first"):
                del world.slotted.first
            case 9:
                world.ordered[name] = value
                world.ordered.move_to_end(name, last=number > 5)
            case 10 if world.ordered:
                world.ordered.popitem(last=number > 20)
            case 11:
                world.counts.update(name)
                world.window.append(value)
            case 12:
                world.groups[name][number].append(value)
            case 13 | 14:
                world.ladder[number] = value
            case 15 if world.ladder:
                del world.ladder[world.prices[number % len(world.ladder)]]
            case 16:
                world.queue.update(range(number % 5))
                world.ranks ^= {number, number + 1}
            case 17 if world.queue:
                world.queue.pop(number % len(world.queue))
            case 18:
                world.record(value)
            case 19:
                heapq.heappush(world.heap, number)
                bisect.insort(world.heap, number)
            case 20:
                other = rng.choice(sorted(world.named, key=lambda each: each.name))
                other.count += 1
                other.peers.add(new := Named(name + str(seed)))
                new.peers.add(other)
                new.pair = other, new
                world.named.add(new)
            case 21:
                world.by_thing[rng.choice([thing, Thing(), (thing, 1)])] = value
            case 22:
                vars(thing).clear()
            case 23:
                thing.note((next(world.ids), world.dice.getrandbits(99 * number), world.ids))
            case 24:
                world.later = thing.later = partial(Thing.note, Thing(to=value), value=[value])
            case 25:
                world.later(value=value)
            case 26:
                world.rules[number % 3 :] = rule, new_rule()
            case 27:
                world.by_thing[rng.choice([rule, (rule, 1), world.pair])] = value
            case 28:
                thing.pair = world.pair = rng.choice([(number, 1), ((number, thing), 1)])
            case 29:
                following = (int(world.site.broadcast_address) + 1) % 2**32
                world.site = IPv4Network((following, 8 + number % 9), strict=False)
            case 30:
                world.tickets[number % 3 :] = [Ticket(value), Ticket(world.tickets[0])]
            case 31:
                rng.choice(world.tickets).held = value
            case _:
                thing.note(value)


def label(world: Any, seed: int) -> None:
    """Plain Python allows it, and a command must fail."""
    random.Random(seed).choice([world.site, *world.rules, world.groups.default_factory]).label = 1


def picture(root: Any, tuples: list[Any] | None = None) -> list[Any]:
    """Equal for graphs with the same values, classes, order and sharing. It does not use the codec.
    `tuples` gets each tuple once for each of its places."""
    numbers = {id(each): -1 - at for at, each in enumerate((NIL, *RULES))}
    waiting, found = [], []

    def name(value: Any) -> Any:
        if isinstance(value, tuple):
            if value and tuples is not None:
                tuples.append(value)
            return [*map(name, value)]
        if hasattr(value, "__self__"):
            return name(value.__self__), value.__name__
        if isinstance(value, frozenset):
            return sorted(value)
        if callable(value) and not isinstance(value, partial) and value.__name__ != "<lambda>":
            return value.__qualname__
        if value is None or isinstance(
            value, int | str | Decimal | Fraction | datetime | IPv4Network
        ):
            return type(value), repr(value)
        if id(value) not in numbers:
            numbers[id(value)] = len(numbers)
            waiting.append(value)
        return numbers[id(value)]

    name(root)
    for value in waiting:
        if isinstance(value, Thing | Named | Ticket):
            parts = [*vars(value).items()]
        elif isinstance(value, FunctionType):
            parts = [value.__qualname__]
        elif isinstance(value, defaultdict):
            parts = [value.default_factory, *value.items()]
        elif isinstance(value, Slotted):
            parts = [getattr(value, slot, "unset") for slot in Slotted.__slots__]
        elif isinstance(value, partial):
            parts = [value.func, value.args, *value.keywords.items()]
        elif isinstance(value, count | random.Random):
            parts = [repr(value) if isinstance(value, count) else hash(value.getstate()[1])]
        elif isinstance(value, set):
            parts = sorted(value, key=lambda each: each.name)
        else:
            parts = [*value.items()] if isinstance(value, dict) else [*value]
        found.append((value.__class__, getattr(value, "maxlen", None), [*map(name, parts)]))
    return found


def shares_tuples(root: Any) -> bool:
    """Plain Python does. The state must not, since a restart would end it."""
    picture(root, tuples := [])
    return len({*map(id, tuples)}) < len(tuples)


class Holder(Actor[str]):
    world: Any = None

    @command
    def begin(self) -> None:
        self.world = new_world()

    @command
    def step(self, seed: int, fails: bool) -> None:
        scramble(self.world, seed)
        if fails:
            raise Rejected("undone")

    @command
    def mislabel(self, seed: int) -> None:
        scramble(self.world, seed)
        label(self.world, seed)

    @command
    def around(self, seed: int) -> None:
        scramble(self.world, seed)
        with suppress(Rejected):
            Holder.at(self.key).step(seed + 1, True)


app = App(actors=[Holder], name="worlds")
