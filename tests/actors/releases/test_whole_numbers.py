"""The widening of an `int` can be rolled back while its numbers are whole."""

from decimal import Decimal

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import ActorsError, Folded
from leftfold.actors import testing
from leftfold.actors.protocol.rules import WHOLE_NUMBERS_RETURN
from leftfold.actors.releases.judging.whole_numbers import as_integer

# ruff: noqa: F811 (tests take that fixture)
pytestmark = pytest.mark.filterwarnings("ignore:W206")  # The arguments change their type too.

SOURCE = """
Number = {number}

@dataclass(frozen=True)
class Level:
    units: Number

@dataclass
class Card:
    limit: Number | None = None

@dataclass
class Cash:
    limit: Decimal = Decimal(5)

@effect
class Pay(Effect[bool]):
    units: Number

class Account(Actor[str]):
    units: Number = index(Number(0), ordered=True)
    price: Decimal = Decimal("2.00")
    text: str = "7"
    history: list[Number] = []
    by_size: dict[Number, tuple[str, Number]] = {{}}
    levels: dict[tuple[Number, str], tuple[Number, ...]] = {{}}
    rows: Table[str, Level] = Table()
    means: list[Card | Cash] = []

    @command
    def put(self, units: Number) -> None:
        self.units = units
        self.history = [units, units + 10]
        self.by_size = {{units: ("3", units)}}
        self.levels = {{(units, "1"): (units, units + 10)}}
        self.rows["a"] = Level(units)
        self.means = [Card(units), Card(), Cash()]

    @command
    def plan(self, units: Number) -> None:
        self.context.schedule(Account.add(units), every=timedelta(hours=1))
        self.context.for_each(Account.grow(units))

    @timer
    def add(self, units: Number) -> None:
        self.units += units

    @command(internal=True)
    def grow(self, units: Number) -> None:
        self.history.append(units)

    @command
    def pay(self, units: Number) -> None:
        self.context.start(Pay(units))

    @on_result
    def paid(self, pay: Pay, result: bool | GaveUp) -> None: ...

    @query
    def larger(self) -> int:
        return Account.count(units__gt=Number(1))
"""


@pytest.fixture(params=[Decimal, float])
def widened(request, release):
    """The machine after the release, the two builds, and the wider type."""
    old = release(SOURCE.format(number="int"))
    new = release(SOURCE.format(number=request.param.__name__))
    fold = Folded(old.app)
    fold.at(old.Account, "a").put(5)
    before = repr(fold.actor(old.Account, "a"))
    fold.upgrade(new.app)
    return fold, old, new, request.param, before


def test_whole_numbers_go_back_at_any_depth(widened):
    fold, old, new, number, before = widened
    fold.at(new.Account, "b").put(number("5.00"))

    fold.roll_back()

    assert repr(fold.actor(old.Account, "a")) == repr(fold.actor(old.Account, "b")) == before
    assert fold.at(old.Account, "a").larger() == 2


def test_a_fraction_refuses_the_rollback_until_it_is_changed(widened):
    fold, old, new, number, _ = widened
    fold.at(new.Account, "b").put(number("0.5"))
    with pytest.raises(ActorsError, match=r"1 Account actor .*\(Account 'b'\).*Change these"):
        fold.roll_back(drop_values=True)

    fold.at(new.Account, "b").put(number(0))
    fold.roll_back()

    assert repr(fold.actor(old.Account, "b").history) == "[0, 10]"


def test_a_schedule_keeps_its_whole_numbers_and_a_job_is_waited_for(widened):
    fold, old, new, number, _ = widened
    fold.at(new.Account, "a").plan(number(2))
    with pytest.raises(ActorsError, match=r"is running.*finish or discard"):
        fold.roll_back()

    fold.advance(seconds=1)
    fold.roll_back()
    fold.advance(seconds=7_200)

    account = fold.actor(old.Account, "a")
    assert repr((account.units, account.history)) == "(9, [5, 15, 2])"


def test_a_timer_with_a_fraction_and_a_pending_effect_are_waited_for(widened):
    fold, _, new, number, _ = widened
    fold.at(new.Account, "a").pay(number(2))
    with pytest.raises(ActorsError, match=r"Pay\.units.*[Ww]ait"):
        fold.roll_back()

    fold.finish(fold.effects[0], True)
    fold.at(new.Account, "a").plan(number("0.5"))
    with pytest.raises(ActorsError, match=r"add\.units was"):
        fold.roll_back()


def test_a_release_still_cannot_narrow_a_type(release):
    old, new = (release(SOURCE.format(number=name)) for name in ("Decimal", "int"))
    fold = Folded(old.app)
    fold.at(old.Account, "a").put(Decimal(5))

    with pytest.raises(ActorsError, match="was Decimal and is now int"):
        fold.upgrade(new.app)


def test_an_older_cluster_version_refuses_as_it_did(release, monkeypatch):
    monkeypatch.setattr(testing, "NEWEST", WHOLE_NUMBERS_RETURN - 1)
    old, new = (release(SOURCE.format(number=name)) for name in ("int", "Decimal"))
    fold = Folded(old.app, rules=WHOLE_NUMBERS_RETURN - 1)
    fold.at(old.Account, "a").put(5)
    fold.upgrade(new.app)

    with pytest.raises(ActorsError, match="was Decimal and is now int"):
        fold.roll_back()


@pytest.mark.parametrize(
    ("stored", "integer"),
    [
        *(("-0", 0), ("1E+2", 100), ("1" * 40, int("1" * 40)), (2.0**70, 2**70)),
        *((each, None) for each in ("NaN", "sNaN", "-Infinity", "1E+999999", "1E-999999")),
        *((each, None) for each in ("1." + "0" * 40 + "1", 0.1, float("inf"))),
    ],
)
def test_only_an_equal_integer_replaces_a_number(stored, integer):
    assert as_integer(stored) == integer
