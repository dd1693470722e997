"""The fast paths of ordinary declarations give the bytes of the general ones, also for wrong values."""

import gc
import sys
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Annotated, Literal

import pytest
from annotated_types import Gt
from harnesses.general_paths import general_paths, replayed

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    GaveUp,
    Index,
    Rejected,
    Retry,
    Was,
    command,
    effect,
    event,
    index,
    on_result,
)
from leftfold.actors.indexes.lookups import FORMS_MAX
from leftfold.actors.machine_state.pending_effects import Outcome
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.testing import CommandFailed

pytestmark = pytest.mark.filterwarnings("ignore:W")  # The app makes mistakes on purpose.


class Size(Enum):
    SMALL = 1
    LARGE = 255


@dataclass
class Line:
    price: Annotated[Decimal, Was("total")]
    unit: Literal["kg", "piece"] = "kg"


@event
class Packed:
    lines: list[Line]


@effect(lease_s=2, retry=Retry(give_up_after_s=6))
class Weigh(Effect[Line | int | None]):
    lines: Annotated[list[Line], Was("items")]


@effect(retry=Retry(give_up_after_s=None))
class Ping(Effect[None]):
    pass


LINE = Line(Decimal("1.50"))
LINES = [[], [LINE], [LINE] * 3, [LINE] * 30, [LINE] * 200, [Line(1, "ton")], (LINE,), [Line(2)]]
KEYS = [("a", 1), ("é\n", -1), ('"', 2**70), ("a", 2), ("a", True), ("\ud800", 1), ("a",), "x"]
VALUES = {
    "size": [*Size, *Size, 1, 3, "1"],
    "owner": ["ann", "ann", None, "a\0", "x" * 200, 1],
    "is_sent": [True, False, False, 1],
    "due": [date.min, date.max, date.max, "0001-01-01"],
}
ORDERS = [None, "key", "-key", "due", "-due", ["-due", "key"], ("size", "due"), "size", "none", ()]


class Parcel(
    Actor[tuple[str, int]],
    allow=lambda parcel: [parcel.owner, "bob"],
    indexes=[Index("owner", "size", "due"), Index("size", "is_sent")],
):
    owner: str | None = index(None)
    size: Size = Size.SMALL
    is_sent: bool = False
    due: date
    lines: list[Line]

    @command(creates=True)
    def pack(self, lines: list[Line], seed: int) -> list[str]:
        rng = Random(seed)
        seen = [look_up(rng), str(Parcel.count(owner=None))]  # Only some indexes have it yet.
        self.lines = lines
        if rng.random() < 0.9:
            self.due = date.max
        self.context.emit(Packed(lines))
        return seen

    @command
    def count_out(
        self, count: Annotated[int, Gt(0)], parts: dict[str, list[Annotated[int, Gt(0)]]]
    ) -> None:
        self.context.delete()


def look_up(rng):
    names = rng.sample([*VALUES], rng.randrange(4))
    filters = {name: rng.choice(VALUES[name]) for name in names}
    if rng.random() < 0.3:
        return str(Parcel.count(**filters))
    found = Parcel.find(**filters, order_by=rng.choice(ORDERS), limit=rng.choice([None, 0, 1, 2]))
    return repr([parcel.key for parcel in found])


class Clerk(Actor[int]):
    effect_key: str = ""

    @command
    def act(self, seed: int) -> list[str]:
        rng, seen = Random(seed), []
        for _ in range(rng.randrange(8)):
            try:
                seen.append(ascii(self.step(rng)))
            except Exception as error:  # noqa: BLE001
                seen.append(ascii(error))
        if rng.random() < 0.15:
            raise rng.choice([Rejected, KeyError])("undo it")
        return seen

    def step(self, rng):
        key, lines, name = rng.choice(KEYS), rng.choice(LINES), rng.choice([*VALUES])
        match rng.randrange(12):
            case 0 | 1:
                return Parcel.at(key).pack(lines, rng.getrandbits(32))
            case 2 | 3:
                setattr(Parcel.at(key), name, rng.choice(VALUES[name]))
            case 4:
                return Parcel.exists(key), Clerk.exists(rng.choice([0, 9, 2**70, "0"]))
            case 5:
                Parcel.at(key).count_out(rng.randrange(3), {"a": [1, rng.randrange(3)]})
            case 6 | 7:
                self.effect_key = self.context.start(rng.choice([Weigh(lines), Ping()]))
            case 8:
                return self.context.start(Weigh(lines), key=rng.choice(["a", "b", "", None]))
            case 9 if rng.random() < 0.2:
                self.context.cancel_effect(self.effect_key)
            case _:
                return look_up(rng)

    @on_result
    def weighed(self, weigh: Weigh, result: Line | int | GaveUp | None) -> None:
        self.context.emit(Packed([result] if isinstance(result, Line) else weigh.lines))
        if isinstance(result, int):
            self.act(result)

    @command
    def send(self, refuses: bool) -> str:
        key = self.context.start(Weigh([LINE]))
        if refuses:
            raise Rejected("undo it")
        return key


app = App(actors=[Clerk, Parcel])


def work(fold, rng):
    """Make any requests of a worker about one effect, which may have ended."""
    key = rng.choice([*fold.machine.state.timers.effects.by_key][-4:] or ["none"])
    results = LINE, Line(1, "ton"), None, *(rng.getrandbits(32) for _ in range(4))
    outcomes = [fold.app.encode_result(Weigh([]), result) for result in results]
    outcomes += [Outcome(0, 0, b""), Outcome(-1, 0, b""), Outcome(outcomes[0].message_id, 1, b"")]
    choices = [
        requests.LeaseEffect(key, is_alone=rng.random() < 0.1),
        requests.FinishEffect(key, rng.choice(outcomes)),
        requests.FailEffect(key, 1, "it is closed"),
    ]
    for request in rng.choices(choices, [4, 3, 1], k=3):
        fold.ask_system(request)


def history(seed, rules):
    fold, rng = Folded(app, strict=False, rules=rules), Random(seed)
    steps = [
        lambda: fold.ask(rng.randrange(2), Clerk.act(rng.getrandbits(32)), caller="ann"),
        lambda: work(fold, rng),
        lambda: fold.advance(seconds=1),
    ]
    for step in rng.choices(steps, [4, 4, 1], k=600):
        with suppress(Rejected, CommandFailed):
            step()
    return fold


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("rules", range(6, NEWEST + 1))
def test_the_fast_paths_change_no_output_and_no_state(rules):
    fold = history(rules, rules)
    recorded = [*(entry.egress for entry in fold.log), fold.machine.state_digest()]

    with general_paths():
        assert replayed(fold) == recorded
    assert len(fold.events) > 20


@pytest.mark.long
def test_the_steps_of_an_effect_keep_no_memory():
    fold = Folded(app, strict=False)
    outcome = fold.app.encode_result(Weigh([]), LINE)

    def blocks_after(effects):
        for _ in range(effects):
            with suppress(Rejected):
                fold.ask(0, Clerk.send(True))
            key = fold.ask(0, Clerk.send(False))
            for request in requests.LeaseEffect(key), requests.FinishEffect(key, outcome):
                assert fold.ask_system(request) != fold.ask_system(request)
        for kept in fold.log, fold.events, fold.machine._executor.indirect:
            kept.clear()
        gc.collect()
        return sys.getallocatedblocks()

    before = blocks_after(200)
    assert blocks_after(500) - before < 250


def test_the_orders_that_clients_choose_take_bounded_memory():
    machine = Folded(app).machine
    machine.read(lambda: [Parcel.find(order_by=("key", str(n))) for n in range(2 * FORMS_MAX)])

    assert 0 < len(machine.context._lookups[Parcel]._plans) <= FORMS_MAX
