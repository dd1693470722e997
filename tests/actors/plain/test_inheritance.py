"""Mixins, abstract bases, inherited timers and lookups, and the ways to declare a field."""

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum
from typing import Annotated, ClassVar, Literal
from uuid import UUID

import attrs
import msgspec
import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    DefinitionError,
    Folded,
    Rejected,
    command,
    index,
    query,
    state,
    timer,
)
from leftfold.actors.codec.integers import decode_untyped, encode
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.testing import AppWarning, Scenario


class HasGold:
    key: str
    gold: int = index(0, ordered=True)
    purchases: list[int] = field(default_factory=list)

    @command
    def spend(self, gold: int) -> int:
        self.gold -= gold
        self.purchases.append(gold)
        if self.gold < -10:
            raise Rejected("too much debt")
        return self.gold

    @command
    def misspell(self) -> None:
        self.golt = 1


class Heals:
    hp: int = 1

    @command
    def rest(self) -> None:
        self.context.set_timer(Heals.heal(5), after=timedelta(seconds=1))

    @timer
    def heal(self, hp: int) -> None:
        self.hp += hp


class Creature(Actor[str], ABC):
    SPEED: ClassVar[int] = 1
    MAX_HP = 100

    name: str | None = index(None, unique=True)
    hp: int = MAX_HP

    @command
    def christen(self, name: str) -> None:
        self.name = name
        self.context.schedule(Creature.age(), every=timedelta(seconds=10))

    @timer
    def age(self) -> None:
        self.hp -= self.SPEED

    @query
    @abstractmethod
    def sound(self) -> str: ...


class Player(HasGold, Heals, Creature):
    def sound(self) -> str:
        return "hello"


class Monster(Creature, HasGold):
    SPEED = 3

    def sound(self) -> str:
        return "grr"

    def age(self) -> None:
        super().age()
        self.gold += 1


class Boss(Monster):
    gold: int = 50


@query
def census(limit: int, after: tuple[int, str] | None = None) -> list[str]:
    return [one.key for one in Creature.find(order_by="-gold", limit=limit, after=after)]


@query
def everyone() -> tuple[list[str], list[str], bool]:
    sounds = [one.sound() for one in Creature.all()]
    return sounds, [one.key for one in Monster.all()], Creature.exists("b")


@pytest.fixture
def fold():
    with code_of_a_log():  # New code may neither share `unique` nor address Monster.
        app = App(actors=[Player, Monster, Boss])
    return Scenario(app)


def test_a_mixin_s_fields_are_rolled_back_and_restored(fold):
    ann = fold.at(Player, "ann")
    assert ann.spend(4) == -4
    with pytest.raises(Rejected):
        ann.spend(20)
    fold.restart()
    assert fold.at(Player, "bob").spend(1) == -1
    assert fold.actor(Player, "ann").purchases == [4]
    assert isinstance(fold.actor(Player, "ann"), HasGold)
    fold.check_replay()


def test_the_first_class_in_python_s_order_gives_the_default():
    assert (Player().hp, Monster().hp, Monster().gold, Boss().gold) == (1, 100, 0, 50)


def test_a_mixin_does_not_allow_undeclared_attributes(fold):
    with pytest.raises(ActorFailed, match=r"Boss\.golt is not a field"):
        fold.at(Boss, "b").misspell()


def test_a_base_s_timer_calls_the_subclass_s_method(fold):
    fold.at(Monster, "m").christen("Mo")
    fold.at(Player, "p").rest()
    fold.advance(seconds=21)
    assert (fold.actor(Monster, "m").hp, fold.actor(Monster, "m").gold) == (94, 2)
    assert fold.actor(Player, "p").hp == 6


def test_an_unlisted_base_finds_its_subclasses_and_a_listed_one_only_itself(fold):
    for cls, key, gold in (Monster, "m", 2), (Boss, "b", 1), (Player, "p", 1), (Player, "q", 3):
        fold.at(cls, key).spend(gold)
    assert fold.query(census(2)) == ["b", "p"]
    assert fold.query(census(9, (-1, "p"))) == ["m", "q"]
    assert fold.query(everyone()) == (["hello", "hello", "grr", "grr"], ["m"], True)


def test_a_unique_index_holds_within_each_class(fold):
    fold.at(Player, "p").christen("Al")
    fold.at(Monster, "m").christen("Al")
    with pytest.raises(Rejected, match="another Player"):
        fold.at(Player, "q").christen("Al")


def test_an_abstract_class_cannot_be_listed():
    class Mute(Creature):
        pass

    with pytest.raises(DefinitionError, match="Mute is abstract: define sound"):
        App(actors=[Mute])


def test_abstract_methods_count_only_below_an_abc():
    class Loose(Actor[str]):
        @abstractmethod
        def later(self): ...

    assert Loose().later() is None


def test_bases_that_cannot_work_are_refused_with_a_remedy():
    class Mortal(Actor[str]):
        years: int = 0

    @dataclass
    class Named:
        title: str = ""

    with pytest.raises(DefinitionError, match="make one of them a mixin, `class Mortal:`"):

        class Both(Mortal, Creature):
            pass

    with pytest.raises(DefinitionError, match="remove that decorator"):

        class Titled(Named, Mortal):
            pass


class Tier(Enum):
    FREE = "free"


@state
class Card:
    _pin: int
    uses: list[int] = field(default_factory=list)


@attrs.define
class Audit:
    _count: int = 0


class Account(Actor[str]):
    _serial: int = 0
    serial: int = 0
    owner: str = index(unique=True)
    cards: list[Card]
    _audit: Audit = field(default_factory=Audit)

    @command(creates=True)
    def open(self, owner: str, _pin: int) -> None:
        self.owner = owner
        if _pin < 0 and self.cards:
            return
        if _pin:
            self.cards = [Card(_pin=_pin)]

    @command
    def use(self, fails: bool) -> int:
        self._serial += 1
        self._audit._count += 1
        self.cards[0].uses.append(self._serial)
        if fails:
            raise Rejected("no")
        return self._serial


def test_private_fields_and_fields_without_defaults_are_state():
    fold = Scenario(App(actors=[Account]))
    account = fold.at(Account, "a")
    account.open("ann", _pin=1 << 70)
    account.use(False)
    with pytest.raises(Rejected):
        account.use(True)
    fold.restart()
    assert account.use(False) == 2
    assert decode_untyped(encode(fold.actor(Account, "a"))) == {
        "_serial": 2,
        "serial": 0,
        "owner": "ann",
        "cards": [{"_pin": 1 << 70, "uses": [1, 2]}],
        "_audit": {"_count": 2},
    }


@pytest.mark.parametrize("pin", [0, -1], ids=["left unset", "read too early"])
def test_a_creating_command_must_set_the_fields_without_defaults(pin):
    fold = Folded(App(actors=[Account]))
    with pytest.raises(ActorFailed, match="the creating command has not set it"):
        fold.at(Account, "a").open("ann", pin)
    fold.at(Account, "a").open("ann", 1)


def test_an_actor_whose_state_is_lost_has_a_stand_in_that_a_snapshot_can_hold():
    class Wide(Actor[str]):
        when: datetime
        id: UUID
        tier: Tier
        pair: tuple[Annotated[int, msgspec.Meta(gt=4)], Literal["x"], Card, float | None]
        names: dict[str, set[int]]

        @command(creates=True)
        def make(self) -> None: ...

    actor = App(actors=[Wide]).actor_type(Wide)
    assert actor.decode(encode(actor.blank())).pair == (5, "x", Card(0), None)


class Booking(Actor[str]):
    @query
    def others(self) -> "list[Booking]":
        return Booking.all()


def test_an_actor_in_a_reply_gets_a_warning():
    with pytest.warns(AppWarning, match=r"W301 Booking\.others: .* without its key") as warned:
        Folded(App(actors=[Booking]))
    assert warned[0].message.line == Booking.others.function.__code__.co_firstlineno
