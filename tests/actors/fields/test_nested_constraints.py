"""From cluster version 12 on, a constraint counts wherever it is declared."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import ActorFailed, Folded, Rejected
from leftfold.actors.checks.notices.app_warnings import AppWarning
from leftfold.actors.checks.warnings.declaration_warnings import stored_violations

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
import typing
from collections import deque
from typing import NewType, TypeVar
from annotated_types import Gt, Lt, MaxLen

T = TypeVar("T")
Cents = NewType("Cents", Annotated[int, Gt(0)])
Tip = NewType("Tip", Annotated[Cents, Lt(100)])
Prices = NewType("Prices", list[Annotated[int, Gt(0)]])
if hasattr(typing, "TypeAliasType"):
    Count = typing.TypeAliasType("Count", Annotated[int, Gt(0)])
    Few = typing.TypeAliasType("Few", Annotated[list[T], MaxLen(1)], type_params=(T,))
    Counts = NewType("Counts", Few[Count])

@dataclass
class Order:
    count: int

@dataclass
class LimitOrder(Order):
    price: Annotated[int, Gt(0)]

Limit = NewType("Limit", LimitOrder)

@event
class Told:
    value: {hint}

@effect
class Mail(Effect[None]):
    value: {hint}

class Account(Actor[str]):
    values: list[{hint}] = []
    rung: int = 0

    @command
    def take(self, value: {hint}) -> None: ...

    @query
    def read(self, value: {hint}) -> None: ...

    @command
    def use(self, way: str, is_valid: bool) -> None:
        value = {valid} if is_valid else {invalid}
        match way:
            case "call":
                Account.at("other").take(value)
            case "state":
                self.values.append(value)
            case "event":
                self.context.emit(Told(value))
            case "timer":
                self.context.set_timer(Account.ring(value), after=timedelta(seconds=1))
            case "effect":
                self.context.start(Mail(value))

    @timer
    def ring(self, value: {hint}) -> None:
        self.rung += 1

VALID, INVALID = {valid}, {invalid}
"""
WAYS = "call", "state", "event", "timer", "effect"
ORDERS = "LimitOrder(1, 5)", "LimitOrder(1, -5)"
CASES = [
    ("Cents", 5, -5),
    ("Tip", 5, -5),
    ("Tip", 5, 500),
    ("Annotated[Cents, Lt(9)]", 5, -5),
    ("Cents | str | None", 5, -5),
    ("dict[str, Cents]", {"a": 5}, {"a": -5}),
    ("deque[Cents]", "deque([5])", "deque([-5])"),
    ("Prices", [5], [5, -5]),
    ("Limit", *ORDERS),
    ("Order | LimitOrder", *ORDERS),
    ("Annotated[Count, Lt(9)]", 5, -5),
    ("Counts", [5], [5, 5]),
    ("Counts", [5], [-5]),
]


def app_with(release, hint, valid, invalid):
    return release(SOURCE.format(hint=hint, valid=valid, invalid=invalid))


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("case", CASES, ids=str)
def test_it_is_enforced_in_every_place(release, case, strict):
    module = app_with(release, *case)
    account = Folded(module.app, strict=strict).at(module.Account, "a")
    for method in account.take, account.read:
        method(module.VALID)
        with pytest.raises(Rejected, match="must"):
            method(module.INVALID)
    for way in WAYS:
        account.use(way, True)
        with pytest.raises(Rejected if way == "call" else ActorFailed, match="must"):
            account.use(way, False)


@pytest.mark.parametrize("case", CASES, ids=str)
def test_what_version_11_has_accepted_still_loads_and_runs(release, case):
    module = app_with(release, *case)
    fold = Folded(module.app, rules=11)
    account = fold.at(module.Account, "a")
    account.take(module.INVALID)
    was_checked_in_state = case[0] == "Order | LimitOrder"
    for way in WAYS:
        account.use(way, way == "state" and was_checked_in_state)

    if was_checked_in_state:
        fold.upgrade(module.app)
    else:
        with pytest.warns(AppWarning, match="W303"):
            fold.upgrade(module.app)
        assert "Account 'a'.values[0]" in next(stored_violations(fold.app, fold.machine.state))
    fold.finish(module.Mail(module.INVALID), None)
    fold.advance(seconds=1)

    assert fold.actor(module.Account, "a").rung == 1
    with pytest.raises(Rejected):
        account.take(module.INVALID)
    fold.check_replay()


def test_a_class_that_is_also_inside_a_wrapper_keeps_its_older_checks(release):
    module = app_with(release, "tuple[Limit | None, LimitOrder]", None, f"(None, {ORDERS[1]})")
    with pytest.raises(Rejected, match="greater than 0"):
        Folded(module.app, rules=11).at(module.Account, "a").take(module.INVALID)


@pytest.mark.parametrize("way", ["event", "timer", "effect"])
@pytest.mark.parametrize("hint", ["LimitOrder", "LimitOrder | int", "Order | LimitOrder"])
def test_a_dict_in_place_of_a_record_is_checked(release, hint, way):
    fields = {"$type": "LimitOrder", "count": 1}
    module = app_with(release, hint, fields | {"price": 5}, fields | {"price": -5})
    Folded(module.app, rules=11).at(module.Account, "a").use(way, False)
    account = Folded(module.app).at(module.Account, "a")
    account.use(way, True)
    with pytest.raises(ActorFailed, match="price must be greater than 0"):
        account.use(way, False)
