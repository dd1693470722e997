"""The objects in a module's dicts are stored by their keys."""

from enum import Enum
from types import MappingProxyType
from typing import Any

import pytest
from samples.object_worlds import restart

from leftfold import Actor, ActorFailed, App, Folded, command


class Currency:
    def __init__(self, code: str) -> None:
        self.code = code


class Coin:
    def __init__(self, cents: int) -> None:
        self.cents = cents

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Coin) and self.cents == other.cents

    def __hash__(self) -> int:
        return self.cents


class Metal(Enum):
    GOLD = 1


class Mint:
    ISSUES = MappingProxyType({1999: Currency("eur")})


CURRENCIES = {"usd": Currency("usd"), "a:b.<c>": Currency("odd"), "[...]": Currency("dots")}
BY_KIND = {Metal.GOLD: {("xau", 1): Currency("xau")}, Mint: Currency("old")}
RETIRED = [Currency("dem"), {"frf": Currency("frf")}]
GUILDER = Currency("nlg")
ALSO_LISTED = (GUILDER, CURRENCIES["usd"], Coin(5))
RETIRED.append(RETIRED)
PICKS: dict[str, Any] = {
    "by str": lambda: CURRENCIES["usd"],
    "by an odd str": lambda: CURRENCIES["a:b.<c>"],
    "by dots": lambda: CURRENCIES["[...]"],
    "nested": lambda: BY_KIND[Metal.GOLD]["xau", 1],
    "in a class": lambda: Mint.ISSUES[1999],
    "named too": lambda: ALSO_LISTED[0],
    "with __eq__": lambda: ALSO_LISTED[2],
}
NAMELESS: dict[str, Any] = {
    "in a list": lambda: RETIRED[0],
    "below a list": lambda: RETIRED[1]["frf"],
    "by another kind of key": lambda: BY_KIND[Mint],
}


class Wallet(Actor[str]):
    amounts: Any = None

    @command
    def fill(self, pick: str) -> None:
        self.amounts = {(PICKS | NAMELESS)[pick](): 5}

    @command
    def rename(self) -> None:
        next(iter(self.amounts)).code = "other"


app = App(actors=[Wallet])


@pytest.mark.parametrize("pick", PICKS)
def test_it_is_found_again_in_each_actor(pick: str) -> None:
    fold = Folded(app)
    for key in "ab":
        fold.at(Wallet, key).fill(pick)
    restart(fold)
    assert [fold.actor(Wallet, key).amounts[PICKS[pick]()] for key in "ab"] == [5, 5]


@pytest.mark.parametrize("pick", NAMELESS)
def test_one_without_a_lasting_name_is_found_by_its_position(pick: str) -> None:
    fold = Folded(app)
    fold.at(Wallet, "a").fill(pick)
    restart(fold)
    assert fold.actor(Wallet, "a").amounts[NAMELESS[pick]()] == 5


def test_no_command_changes_it() -> None:
    wallet = Folded(app).at(Wallet, "a")
    wallet.fill("by str")
    with pytest.raises(ActorFailed, match="keep what changes in an actor"):
        wallet.rename()
    assert CURRENCIES["usd"].code == "usd"
