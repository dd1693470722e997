"""Migrations, typed upcasters, and what an upgrade warns of."""

import sys
from datetime import date, timedelta
from decimal import Decimal
from itertools import count
from types import ModuleType

import pytest

from leftfold import Actor, App, DefinitionError, Folded, command, migration
from leftfold.actors.limits import Limits
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.schema.compatibility import compare
from leftfold.testing import AppWarning, Scenario, UpgradeRefused

IMPORTS = """
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from leftfold import *
"""
USER = """
class User(Actor[str]):
    cities: list[str] = []
    runs: int = 0

    @command
    def move(self, city: str) -> None:
        self.cities.append(city)

    @timer
    def greet(self) -> None:
        self.cities.append("greeted")
"""
ADDRESS = """
class Address(Actor[str]):
    city: str = index("", unique=True)

    @command
    def clear(self) -> None: ...

@event
class Split:
    key: str
"""
SPLIT = """
@migration
def split(context: Context) -> None:
    for user in User.all():
        Address.at(user.key).city = user.cities.pop()
        user.runs += 1
        user.context.set_timer(User.greet(), after=timedelta(seconds=1))
        context.emit(Split(user.key))
"""
numbers = count()


@pytest.fixture
def build(monkeypatch):
    def build(source: str, actors: str = "User"):
        module = ModuleType(f"build_{next(numbers)}")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        code = f"{IMPORTS}{source}\napp = App(actors=[{actors}])"
        exec(compile(code, "shop.py", "exec"), vars(module))  # noqa: S102
        return module

    return build


def with_users(old, cities, **options):
    fold = Folded(old.app, **options)
    for key, city in cities.items():
        fold.at(old.User, key).move(city)
    return fold


@pytest.mark.long
@pytest.mark.parametrize("rules", [5, 6, 7])
def test_a_migration_runs_once_in_the_entry_that_activates_its_build(build, rules):
    fold = with_users(build(USER), {"ann": "Oslo", "bob": "Rome"}, rules=rules)
    new = build(USER + ADDRESS + SPLIT, "User, Address")
    fold.upgrade(new.app)
    assert (fold.actor(new.Address, "bob").city, fold.actor(new.User, "bob").cities) == ("Rome", [])
    assert [event.message.key for event in fold.events] == ["ann", "bob"]

    returning = SPLIT.replace("@migration", "@migration(after_rollback='skip')")
    for source in (SPLIT + "# again", "", returning):  # It is kept, removed, and brought back.
        later = build(USER + ADDRESS + source, "User, Address")
        assert not any(change.breaks for change in compare(new.app.schema(), later.app.schema()))
        fold.upgrade(later.app)
    fold.advance(timedelta(seconds=1))
    assert (fold.actor(later.User, "ann").runs, fold.actor(later.User, "ann").cities) == (
        1,
        ["greeted"],
    )
    fold.check_replay()


@pytest.mark.later_cases_long
@pytest.mark.parametrize("rules", [5, 7])
@pytest.mark.parametrize(
    ("second", "reason"),
    [
        ("1 / 0", r"the migration then failed: ZeroDivisionError: .* \(at shop.py:\d+\)"),
        ("raise Rejected('not yet')", "then failed: Rejected: not yet"),
        ("User.at('ann').runs = 'x'", "split or then failed: WrongValue"),
        ("Address.at('ann').city = 'Rome'", "failed: Rejected: another Address has this city"),
        ("import time; getattr(time, 'perf_' + 'counter')()", "then failed: RefusedCall"),
    ],
)
def test_after_a_failure_the_old_build_continues_with_its_state(build, rules, second, reason):
    old = build(USER)
    fold = with_users(old, {"ann": "Oslo", "bob": "Rome"}, rules=rules)
    failing = f"{USER}{ADDRESS}{SPLIT}\n@migration\ndef then() -> None:\n    {second}"
    with pytest.raises(UpgradeRefused, match=reason):
        fold.upgrade(build(failing, "User, Address").app)

    fold.at(old.User, "ann").move("Bern")
    assert (fold.actor(old.User, "ann").cities, fold.events) == (["Oslo", "Bern"], [])
    fixed = build(USER + ADDRESS + SPLIT, "User, Address")
    fold.upgrade(fixed.app)
    assert fold.actor(fixed.Address, "ann").city == "Bern"
    fold.check_replay()


def test_a_new_cluster_runs_none_and_a_rollback_repeats_none(build):
    counting = (
        USER
        + "\n@migration(after_rollback='skip')\ndef count() -> None:\n    User.at('ann').runs += 1"
    )
    new = build(counting)
    assert with_users(new, {"ann": "Oslo"}).actor(new.User, "ann").runs == 0

    old = build(USER)
    fold = with_users(old, {"ann": "Oslo"})
    fold.upgrade(new.app)
    fold.apply(EntryKind.UPGRADE, b"")
    assert fold.actor(old.User, "ann").runs == 1
    fold.upgrade(new.app)
    assert fold.actor(new.User, "ann").runs == 1


def test_a_migration_is_free_of_the_limit_on_outputs(build):
    limits = Limits(outputs_per_command_max=3)
    old = build(USER)
    fold = with_users(old, {f"u{n}": f"c{n}" for n in range(5)}, limits=limits, strict=False)
    fold.upgrade(build(USER + ADDRESS + SPLIT, "User, Address").app)
    assert len(fold.events) == 5
    assert fold.machine._executor.context._limits == fold.machine.active_limits
    assert fold.machine.active_limits.outputs_per_command_max == 3


def test_a_migration_takes_no_arguments():
    def fill(count: int) -> None: ...

    with pytest.raises(DefinitionError, match="only parameter may be a Context"):
        migration(fill)


ACCOUNT = """
@dataclass
class Hold:
    euros: Decimal

class User(Actor[str]):
    euros: Decimal = Decimal(0)
    holds: list[Hold] = []
    opened: date | None = None

    @command
    def move(self, city: str) -> None:
        self.euros, self.holds, self.opened = Decimal(1000), [Hold(Decimal(7))], date(2024, 2, 28)
"""
UPCAST = """
@dataclass
class Hold:
    euros: Decimal

class User(Actor[str], version=1):
    total: Decimal = Decimal(0)
    due: date | None = None

    @upcast(from_version=0, types={types}, drops=["euros", "holds", "opened"])
    @staticmethod
    def convert(fields: Fields) -> Fields:
        return {result}

    @command
    def move(self, city: str) -> None: ...
"""


def test_an_upcaster_gets_the_types_that_it_names(build):
    types = '{"euros": Decimal, "holds": list[Hold], "opened": date | None}'
    total = '2 * fields["euros"] + fields["holds"][0].euros'
    result = f'{{"total": {total}, "due": fields["opened"] + timedelta(days=1)}}'
    new = build(UPCAST.format(types=types, result=result))
    fold = with_users(build(ACCOUNT), {"ann": ""})
    fold.upgrade(new.app)
    user = fold.actor(new.User, "ann")
    assert (user.total, user.due) == (Decimal(2007), date(2024, 2, 29))


@pytest.mark.parametrize(
    "total",
    [
        '2 * Decimal(fields["euros"])',
        '"2" + fields["euros"][1:]',
        'fields["euros"].replace("1", "2")',
    ],
)
def test_an_upcaster_that_expects_text_still_gets_it(build, total):
    new = build(UPCAST.format(types=None, result=f'{{"total": {total}}}'))
    fold = with_users(build(ACCOUNT), {"ann": ""})
    fold.upgrade(new.app)
    assert fold.actor(new.User, "ann").total == 2000


@pytest.mark.parametrize(
    "total",
    [
        '2 * fields["euros"]',
        'Decimal(fields["euros"] * 2)',
        'fields["euros"] + fields["holds"][0]["euros"]',
    ],
)
def test_one_that_computes_with_that_text_is_refused(build, total):
    new = build(UPCAST.format(types=None, result=f'{{"total": {total}}}'))
    fold = with_users(build(ACCOUNT), {"ann": ""}, rules=6)
    with pytest.raises(
        UpgradeRefused, match=r"User\.convert multiplies or adds the text of a Decimal"
    ):
        fold.upgrade(new.app)

    with pytest.warns(AppWarning, match="W205"):  # An older log replays as it did.
        fold.apply(EntryKind.UPGRADE, BuildRecord("1", 6).encode())
    assert fold.actor(new.User, "ann").total in (10001000, 10007)


@pytest.mark.parametrize("types", [None, '{"opened": date | None}'])
def test_one_that_compares_that_text_is_refused(build, types):
    total = 'max(fields["euros"], fields["holds"][0]["euros"])'
    new = build(UPCAST.format(types=types, result=f'{{"total": {total}}}'))
    scenario = Scenario(build(ACCOUNT).app)
    with pytest.raises(UpgradeRefused, match=r"User\.convert tests the plain value of .* Decimal"):
        scenario.upgrade(new.app)


def test_a_build_that_breaks_the_arguments_of_a_method_gets_a_warning(build):
    scenario = Scenario(build(USER).app)
    scenario.upgrade(build(USER.replace("city: str)", "city: str, street: str = '')")).app)
    with pytest.warns(AppWarning, match="W206 .* User.move.city was str and is now int"):
        scenario.upgrade(build(USER.replace("city: str)", "city: int, street: str = '')")).app)


def test_a_changed_reply_is_described_without_its_box():
    def app_with(hint):
        class Jar(Actor[str]):
            @command
            def tip(self) -> hint: ...

        return App(actors=[Jar])

    (change,) = compare(app_with(int).schema(), app_with(str).schema())
    assert change.sentence.startswith("The reply of Jar.tip was int and is now str;")
