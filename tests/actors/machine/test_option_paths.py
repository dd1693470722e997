"""The fast paths of containers in messages, of defaults, of rejections with fields, of `at=` and of
`rng` give the bytes of the general ones, also for wrong values."""
# ruff: noqa: RUF012

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Annotated
from zoneinfo import ZoneInfo

import pytest
from annotated_types import Gt
from harnesses.general_paths import general_paths, replayed

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    GaveUp,
    Rejected,
    Was,
    command,
    effect,
    event,
    on_result,
    state,
    timer,
)
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.testing import CommandFailed

pytestmark = pytest.mark.filterwarnings("ignore:W")  # The app makes mistakes on purpose.


class Size(Enum):
    SMALL = "s"
    LARGE = "l"


@state
class Line:
    price: Annotated[Decimal, Was("total")]
    sizes: dict[Size, int] = {Size.SMALL: 1}


@dataclass
class Budget:
    parts: list[int] = field(default_factory=list)
    limit: int = 5
    total: int = field(init=False, default=0)

    def __post_init__(self):
        if self.limit < 0:
            raise Rejected("the limit is negative")
        del self.parts[self.limit :]
        self.total = sum(self.parts)


Stock = dict[str, tuple[int, list[Line] | None]]


@event
class Counted:
    stock: Stock


@event
class Planned:
    """Only Python can write it."""

    budget: Budget
    days: Annotated[int, Gt(0)]


@effect
class Report(Effect[dict[int, str]]):
    stock: Annotated[Stock, Was("items")]


class Short(Rejected):
    stock: Stock
    missing: int = 0


LINE = Line(Decimal("1.50"))
ENTRIES = [(1, None), (2, []), (3, [LINE, LINE]), (4, [LINE] * 30), (2**70, None), [5, None]]
WRONG_ENTRIES = [(1,), ("1", None), (1, [Line(1, {"s": 1, Size.SMALL: 2})]), None]
WRONG_STOCKS = [{1: (1, None)}, {"\ud800": (1, None)}, Counter("a"), None, []]
ZONES = [UTC, timezone(timedelta(hours=-3)), ZoneInfo("Europe/Berlin"), None]


class Shop(Actor[int]):
    stock: Stock = {"a": (1, None)}
    lines: dict[str, list[Line]] = {"a": [LINE], "b": []}
    twice: list[Line] = [LINE, LINE]
    budget: Budget = Budget([1, 2])
    timer_id: int = 0

    @command
    def act(self, seed: int) -> list[str]:
        rng, seen = Random(seed), []
        for _ in range(rng.randrange(6)):
            try:
                seen.append(ascii(self.step(rng)))
            except Exception as error:  # noqa: BLE001
                seen.append(ascii(error))
        if rng.random() < 0.25:
            fields = {"stock": self.any_stock(rng), "missing": rng.choice([1, 2**70, "1"])}
            raise Short(**dict(rng.sample([*fields.items(), ("other", 1)], rng.randrange(1, 3))))
        return seen

    def any_stock(self, rng):
        entries = ENTRIES if rng.random() < 0.8 else WRONG_ENTRIES
        made = {rng.choice("abc"): rng.choice(entries) for _ in range(rng.randrange(3))}
        return rng.choice([self.stock, made, made, made, rng.choice(WRONG_STOCKS)])

    def any_time(self, rng):
        soon = self.context.now + timedelta(seconds=rng.randrange(-1, 3), microseconds=1)
        moment = rng.choice([soon, soon, soon, datetime(1960, 1, 1), datetime(9000, 1, 1)])
        zoned = moment.replace(tzinfo=rng.choice(ZONES))
        at_ns = rng.choice([self.context.time_ns + 1, 0, -1, 2**63, True, 1.0, None])
        return rng.choice([{"at": zoned}] * 4 + [{"at_ns": at_ns}, {"at": date.max}, {"at": None}])

    def step(self, rng):
        context, stock, name = self.context, self.any_stock(rng), rng.choice("abc")
        match rng.randrange(13):
            case 0:
                context.emit(Counted(stock))
            case 1 | 2:
                message = Shop.ring(stock, rng.getrandbits(32))
                self.timer_id = context.set_timer(message, **self.any_time(rng))
                return self.timer_id
            case 3:
                return context.start(Report(stock))
            case 4:
                return context.ask(rng.randrange(100), Shop.restock(stock))
            case 5:
                self.stock.pop(name, None)
                self.stock[rng.choice("abc")] = rng.choice(ENTRIES)
            case 6:
                return context.rng.random(), context.rng.gauss(), context.uuid()
            case 7:
                self.budget.parts.append(rng.choice([1, 2, 3, "4"]))
            case 8:
                setattr(self.budget, rng.choice(["limit", "total"]), rng.choice([-1, 1, 4, 9]))
            case 9:
                self.lines["a"][0].sizes[Size.LARGE] = rng.randrange(9)
                self.twice[0].price += 1
            case 10:
                planned = Planned(self.budget, rng.choice([0, 1, 1, "1"]))
                context.emit(planned, **rng.choice([{}, {"to": None}, {"to": ["ann"]}, {"to": 1}]))
            case 11:
                message = Shop.review(self.budget, rng.choice([0, 1, 1, "1"]))
                return context.set_timer(message, **self.any_time(rng))
            case _:
                context.cancel_timer(self.timer_id)

    @command
    def restock(self, stock: Annotated[Stock, Was("items")]) -> Stock:
        self.stock.update(stock)
        if len(self.stock) > 2:
            raise Short(stock=self.stock)
        return self.stock

    @timer
    def ring(self, stock: Stock, seed: int) -> None:
        self.context.emit(Counted(stock))
        self.act(seed)

    @timer
    def review(self, budget: Budget, days: Annotated[int, Gt(0)]) -> None:
        self.context.emit(Planned(budget, days))

    @on_result
    def reported(self, report: Report, result: dict[int, str] | GaveUp) -> None:
        self.context.emit(Counted(report.stock))


app = App(actors=[Shop])


def work(fold, rng):
    key = rng.choice([*fold.machine.state.timers.effects.by_key] or ["none"])
    fold.ask_system(requests.LeaseEffect(key))
    fold.ask_system(requests.FinishEffect(key, fold.app.encode_result(Report({}), {1: "a"})))


def history(seed, rules):
    fold, rng = Folded(app, strict=False, rules=rules), Random(seed)
    steps = [
        lambda: fold.ask(rng.randrange(8), Shop.act(rng.getrandbits(32)), caller="ann"),
        lambda: fold.ask(rng.randrange(100), Shop.restock({rng.choice("bc"): rng.choice(ENTRIES)})),
        lambda: work(fold, rng),
        lambda: fold.advance(seconds=1),
    ]
    for step in rng.choices(steps, [8, 1, 2, 1], k=500):
        with suppress(Rejected, CommandFailed):
            step()
    return fold


@pytest.mark.later_cases_long
@pytest.mark.parametrize("rules", range(6, NEWEST + 1))
def test_the_fast_paths_change_no_output_and_no_state(rules):
    fold = history(rules, rules)
    recorded = [*(entry.egress for entry in fold.log), fold.machine.state_digest()]

    with general_paths():
        assert replayed(fold) == recorded
    assert len(fold.events) > 20
