"""No kind of command leaks memory, or changes the reference count of an object that outlives it."""

# ruff: noqa: RUF012 (each actor gets a copy of a mutable default)

import gc
import heapq
import math
import sys
import time
from array import array
from collections import Counter, defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from itertools import count, pairwise
from types import FunctionType, ModuleType
from typing import Annotated, TypedDict
from uuid import UUID

import pytest
from msgspec import Meta

from leftfold import Actor, App, Index, Rejected, Table, command, event, index, query, timer
from leftfold.actors.testing import CommandFailed, Folded
from leftfold.tools.benchmarks import everyday
from leftfold.tools.benchmarks.load.everyday_app import Delivery, Order, SendReceipt, Voucher

pytestmark = pytest.mark.filterwarnings(
    "ignore::leftfold.actors.checks.notices.app_warnings.AppWarning"
)

REPEATS, ROUNDS = 12, 4
LONG_KEY = "a key that is too long to be kept inline"
# Immortal objects have no counts to compare, so everything here is made at run time.
TEXT, NUMBER, PRICE = str(UUID(int=1)), 1 << 40, Decimal("1E+3")
NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
CLOCKS = [time.perf_counter]  # Out of sight of the check of a handler's code.


@dataclass
class Note:
    text: str
    tags: list[str] = field(default_factory=list)


@dataclass
class Checked:
    number: int

    def __post_init__(self):
        if self.number < 0:
            raise ValueError("negative")


class Totals(TypedDict):
    notes: list[Note]


class Refused(Rejected):
    note: Note


@event
class Noted:
    note: Note


@event
class Priced:
    price: Decimal
    day: date
    code: UUID


BET_INDEXES = [Index("market", "odds"), Index("market", "user", unique=True), Index("legs", "odds")]


class Bet(Actor[int], indexes=BET_INDEXES):
    market: str = ""
    odds: Decimal = Decimal(0)
    user: str | None = None
    stake: int = index(0, ordered=True)
    legs: tuple[tuple[str, int], ...] | None = None
    names: frozenset[str] = index(frozenset(), unique=True)

    @command
    def place(self, market: str, user: str, stake: int) -> None:
        self.market, self.user, self.stake, self.odds = market, user, stake, Decimal(stake) / 4
        self.legs, self.names = ((market, stake), (user, stake)), frozenset([user])

    @command
    def withdraw(self) -> None:
        self.context.delete()


class Shelf(Actor[str]):
    number: int = 0
    small: Annotated[int, Meta(le=5)] = 0
    ratio: float = 0.0
    note: Note = Note("")
    checked: Checked = Checked(0)
    order: Order | None = None
    notes: list[Note] = []
    heap: list[int] = []
    recent: deque[Note] = deque(maxlen=3)
    by_number: dict[int, Note] = {}
    groups: defaultdict[str, list[int]] = defaultdict(list)
    counts: Counter[str] = Counter()
    members: set[str] = set()
    table: Table[str, Note] = Table()
    totals: Totals = {"notes": []}

    @command
    def run(self, step: str, ending: str) -> None:
        getattr(self, f"_{step}")()
        if ending == "rejected":
            raise Rejected(TEXT)
        if ending == "failed":
            raise KeyError(TEXT)

    @command
    def nest(self, step: str) -> None:
        with suppress(Rejected):
            Shelf.at(LONG_KEY).run(step, "rejected")
        Shelf.at(LONG_KEY).run(step, "")

    @command
    def echo(self, order: Order, note: Note, delay: timedelta, number: int) -> Order:
        return order

    @command
    def refuse(self) -> None:
        self.note.tags = [TEXT]
        raise Refused(note=self.note)

    @command
    def spoil(self, name: str) -> None:
        setattr(self, name, {"small": NUMBER, "notes": [TEXT], "table": PRICE}.get(name, TEXT))

    @command
    def share(self) -> None:
        self.notes = [self.note, self.note]
        raise Rejected(TEXT)

    @command
    def break_a_hook(self) -> None:
        self.checked.number = -NUMBER

    @command
    def read_the_clock(self) -> None:
        CLOCKS[0]()

    @command
    def recurse(self) -> None:
        self.recurse()

    @query
    def scribble(self) -> Note:
        self._records()
        return self.note

    @timer
    def ring(self, price: Decimal) -> None:
        self.number = NUMBER + 1

    def _records(self):
        self.note = Note(TEXT, [TEXT])
        self.note.text = TEXT * 2
        vars(self.note)["text"] = TEXT
        self.checked.number = NUMBER + self.small
        self.order = Order(Delivery.EXPRESS, PRICE, NUMBER, NOON)
        self.ratio = NUMBER

    def _copies(self):
        self.notes = [Note(TEXT), Note(TEXT, [TEXT])]
        Shelf.at("other").totals["notes"] = self.notes

    def _sequences(self):
        self.notes.insert(0, Note(TEXT))
        self.notes[1:] = [Note(TEXT, [TEXT])]
        heapq.heappush(self.heap, NUMBER)
        heapq.heappop(self.heap)
        self.recent.append(Note(TEXT))
        self.recent[0] = Note(TEXT)
        self.recent.rotate()

    def _mappings(self):
        self.by_number.update({NUMBER + at: Note(TEXT) for at in range(20)})
        del self.by_number[NUMBER + 3]
        self.groups[TEXT].append(NUMBER)
        del self.groups[TEXT]
        self.counts[TEXT] += NUMBER
        self.table.pop(TEXT, None)
        self.table[TEXT] = Note(TEXT)

    def _sets(self):
        self.members ^= {TEXT, LONG_KEY}
        self.note.text = ",".join(self.members) + repr(self.members)

    def _mathematics(self):
        self.ratio = sum([math.sin(0.5), math.atan2(1.5, 2), math.exp(0.5), math.log(3), 1.5**0.3])
        self.ratio = sum([self.context.rng.random(), 1e100, NUMBER]) + self.context.uuid().int

    def _events(self):
        self.context.emit(Noted(self.note))
        self.context.emit(Priced(PRICE, NOON.date(), UUID(int=NUMBER)), to=[TEXT, None, LONG_KEY])
        self.context.emit(Priced(PRICE, NOON.date(), UUID(int=NUMBER)), to={TEXT})

    def _timers(self):
        self.context.cancel_timer(self.context.set_timer(Shelf.ring(PRICE), after_ns=NUMBER))
        self.context.set_timer(Shelf.ring(PRICE), after=timedelta(0))
        self.context.set_timer(Shelf.ring(PRICE), at=self.context.now)

    def _messages(self):
        self.context.send(TEXT, Shelf.run("records", ""))
        self.context.ask(TEXT, Shelf.run("sets", ""))
        with suppress(TypeError):
            Shelf.at(TEXT).scribble()

    def _lookups(self):
        for key in range(3):
            Bet.at(key).place(TEXT, f"{LONG_KEY * 4}{key}", NUMBER + key)
        assert len(Bet.find(market=TEXT, order_by="-odds", limit=2)) == 2
        assert Bet.count(market__in=[TEXT, LONG_KEY]) == len(Bet.all()) == 3
        assert len(Bet.find(legs__contains=(TEXT, NUMBER), market__startswith=TEXT)) == 1
        assert len(Bet.find(stake__gt=NUMBER, order_by=["stake", "user"])) == 2
        for key in range(3):
            Bet.at(key).withdraw()

    def _duplicate(self):
        Bet.at(1).place(TEXT, TEXT, NUMBER)
        Bet.at(2).place(TEXT, TEXT, NUMBER)


APP = App(actors=[Shelf, Bet])
STEPS = ["records", "copies", "sequences", "mappings", "sets"]
STEPS += ["mathematics", "events", "timers", "messages", "lookups"]


# The interpreter's cache of attributes keeps their names, and takes thousands of commands to fill.
clear_caches = getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache


def lasting_objects(fold):
    """What the machine and the commands refer to, short of modules, functions' globals, and this
    module's loader, which leads to every test that pytest has collected."""
    found = {}
    waiting = [fold.machine, TEXT, NUMBER, PRICE, NOON, UTC, LONG_KEY, None, True, False, (), b""]
    waiting += [Note, Checked, Order, Refused, Decimal, Delivery.EXPRESS]
    while waiting:
        each = waiting.pop()
        if id(each) not in found:
            found[id(each)] = each
            if not isinstance(each, type | FunctionType | ModuleType) and each is not __loader__:
                waiting += gc.get_referents(each)
    return list(found.values())


def assert_no_leak(fold, act):
    executor = fold.machine._executor
    # The machine's four have limits, which take thousands of commands to reach.
    histories = [fold.machine.failures.recent, executor.indirect, executor.refused_lines]
    histories += [fold.machine.failures.raised, fold.log, fold.events]
    histories.append(executor.context._creations.deletions)

    def repeat():
        for _ in range(REPEATS):
            act()
            fold.advance()
        for history in histories:
            history.clear()
        clear_caches()
        gc.collect()

    repeat()  # It fills caches and free lists.
    watched = lasting_objects(fold)
    # An array holds no integer objects, which would count themselves.
    blocks, counts = array("q"), []
    for _ in range(ROUNDS):
        repeat()
        counts.append(array("q", map(sys.getrefcount, watched)))
        blocks.append(sys.getallocatedblocks())

    # A leak shows in every round; a cache that fills or another thread does not.
    assert min(now - then for then, now in pairwise(blocks)) < REPEATS
    drifting = [
        (each, *series)
        for each, *series in zip(watched, *counts, strict=True)
        if min(abs(now - then) for then, now in pairwise(series)) >= REPEATS
    ]
    assert not drifting


@pytest.mark.parametrize("load", everyday.LOADS)
def test_an_everyday_command_leaks_nothing(load):
    fold, numbers = Folded(everyday.app, strict=False), count()

    def act():
        with suppress(Rejected):
            fold.ask(TEXT, everyday.LOADS[load][1](next(numbers)))
        if load == "effect":
            fold.finish(SendReceipt("1 High Street"), TEXT)
        if load == "creation":
            (key,) = fold.machine.state.actors[fold.app.actor_type(Voucher).id]
            fold.ask(UUID(bytes=key), Voucher.redeem())

    assert_no_leak(fold, act)


@pytest.mark.parametrize("step", STEPS)
def test_a_write_leaks_nothing_however_its_command_ends(step):
    fold = Folded(APP, strict=False)

    def act():
        fold.ask(TEXT, Shelf.run(step, ""))
        fold.ask(TEXT, Shelf.nest(step))
        with pytest.raises(Rejected):
            fold.ask(LONG_KEY, Shelf.run(step, "rejected"))
        with pytest.raises(CommandFailed, match="KeyError"):
            fold.ask(TEXT, Shelf.run(step, "failed"))

    assert_no_leak(fold, act)


@pytest.mark.parametrize(
    "message",
    [
        *map(Shelf.spoil, ["number", "small", "note", "notes", "table"]),
        *(Shelf.refuse(), Shelf.break_a_hook(), Shelf.read_the_clock(), Shelf.recurse()),
        Shelf.run("duplicate", ""),
        Shelf.share(),
        Shelf.echo(Order(Delivery.EXPRESS, PRICE, NUMBER, NOON), Note(TEXT), timedelta(1), TEXT),
    ],
    ids=lambda message: repr(message)[:40],
)
def test_a_refusal_leaks_nothing(message):
    fold = Folded(APP, strict=False)
    fold.ask(TEXT, Shelf.run("records", ""))

    def act():
        with pytest.raises((Rejected, CommandFailed)):
            fold.ask(TEXT, message)

    assert_no_leak(fold, act)


def test_replies_and_answers_leak_nothing():
    fold, order = Folded(APP, strict=False), Order(Delivery.EXPRESS, Decimal("9.5"), NUMBER, NOON)

    def act():
        assert fold.ask(TEXT, Shelf.echo(order, Note(TEXT), timedelta(1), NUMBER)) == order
        with pytest.raises(CommandFailed, match="a query has changed"):
            fold.query(TEXT, Shelf.scribble())

    assert_no_leak(fold, act)


def test_the_collector_does_not_visit_a_stored_decimal():
    class Till(Actor[str]):
        total: Decimal = Decimal(0)

        @command
        def add(self, amount: Decimal) -> None:
            self.total += amount

    fold = Folded(App(actors=[Till]), strict=False)
    fold.at(Till, "a").add(PRICE)

    assert not gc.is_tracked(fold.actor(Till, "a").total)
