"""A state that was prepared in slices, while commands went on, equals what the new build would restore
from a snapshot: the same actors in the same order, with the same indexes and timers."""

import decimal
import random
import sys
from contextlib import suppress
from functools import cache
from types import ModuleType
from typing import Annotated

import pytest
from campaign_length import fresh_seeds, rounds
from msgspec import Meta

from leftfold.actors import Rejected, Table
from leftfold.actors.errors import ActorsError
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, OLDEST_LIVE
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.converting import preparation
from leftfold.actors.releases.converting.kept_types import (
    _Comparison,
    doubtful_effects,
    plans_for,
)
from leftfold.actors.releases.converting.leftovers import Leftovers
from leftfold.actors.snapshot import large_fields, table_runs, writer
from leftfold.actors.testing import CommandFailed, Folded

SHOP = """
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from leftfold import *

class Tier(Enum):
    BASIC = "basic"
    GOLD = "gold"
    # tiers

@dataclass
class Line:
    price: Decimal
    tier: Tier | None
    notes: list[str] = field(default_factory=list)
    # line

@dataclass
class Card:
    used: datetime

@dataclass
class Cash:
    tier: Tier

@effect
class Mail(Effect[str]):
    to: str

class Account(Actor[int]):
    email: str | None = index(None, unique=True)
    cents: int = index(0, ordered=True)
    city: str = ""
    since: date = date(2020, 1, 1)
    lines: list[Line] = []
    by_tier: dict[Tier, tuple[int, Line]] = {}
    tags: set[str] = set()
    stock: Table[int, int] = Table()
    payments: dict[datetime, Card | Cash | None] = {}
    # fields

    @command
    def buy(self, n: int) -> None:
        tier = Tier.GOLD if n % 2 else Tier.BASIC
        self.email, self.city = f"{self.key}@{n % 3}", f"city {n % 7}"
        self.cents += n
        self.lines.append(Line(Decimal(n) / 4, tier))
        self.by_tier[tier] = n, Line(Decimal(1), None)
        self.tags.add(str(n % 5))
        local = self.context.now.astimezone(timezone(timedelta(0), str(n % 3)))
        self.payments = {local: [Card(local), Cash(tier), None][n % 3]}
        self.context.set_timer(Account.tick(n), after=timedelta(seconds=n % 9))
        if n % 11 == 0:
            self.context.start(Mail("a"))

    @command
    def note(self, n: int) -> None:
        for line in self.lines:
            line.notes.append(str(n))
        if n % 2:
            raise Rejected("rolled back")

    @command
    def hoard(self, n: int) -> None:
        self.stock.update({n + at: at for at in range(40)})

    @command
    def leave(self, n: int) -> None:
        try:
            self.context.delete(cancel_effects=True)
        except TypeError:  # The cluster version is below 16.
            self.context.delete()

    @command
    def renew(self, n: int) -> None:
        Account.at(n % 30).leave(n)
        Account.at(n % 30).cents = n
        if n % 2:
            raise Rejected("rolled back")

    @command
    def try_renewal(self, n: int) -> None:
        self.cents += 1
        try:
            self.renew(n)
        except Rejected:
            pass

    @timer
    def tick(self, n: int) -> None:
        self.cents += 1

    @on_result
    def sent(self, mail: Mail, result: str | GaveUp) -> None: ...

class Office(Actor[str]):
    @command
    def lookups(self) -> list[int]:
        found = [*Account.find(order_by="cents", limit=99), *Account.find(city="city 1", limit=99)]
        found += [one for key in range(30) for one in Account.find(email=f"{key}@1")]
        return [one.key for one in found]

# functions
app = App(actors=[Account, Office], name="shop")
"""
UPCASTER = """points: int = index(0, ordered=True)

    @upcast(from_version=0)
    @staticmethod
    def with_points(fields: Fields) -> Fields:
        return {**fields, "points": POINTS}
"""
VERSION = "Actor[int])", "Actor[int], version=1)"
MIGRATION = """@migration
def double() -> None:
    for account in Account.all():
        account.cents *= 2
        account.lines.clear()
    assert SUCCEEDS
"""
NOTE = "line.notes.append(str(n))"
CHANGES = {
    "code": [("cents += n", "cents += 2 * n")],
    "index": [('city: str = ""', 'city: str = index("")')],
    "nested": [("# tiers", 'IRON = "iron"'), ("# line", "gift: bool = False")],
    "container": [("# fields", "visits: list[int] = []")],
    "upcaster": [VERSION, ("# fields", UPCASTER.replace("POINTS", 'fields["cents"] // 3'))],
    "fragile": [VERSION, ("# fields", UPCASTER.replace("POINTS", '1 // (fields["cents"] % 47)'))],
    "loss": [("    notes: list[str] = field(default_factory=list)\n", ""), (NOTE, "pass")],
    "unique": [("index(0, ordered=True)", "index(0, ordered=True, unique=True)")],
    "migration": [("# functions", MIGRATION.replace("SUCCEEDS", "True"))],
    "failing migration": [("# functions", MIGRATION.replace("SUCCEEDS", "False"))],
}
pytestmark = pytest.mark.filterwarnings("ignore:W202")  # A timer may break a unique index.
BUILD = BuildRecord("1", NEWEST).encode()


@cache
def shop(change):
    source = SHOP
    for old, new in CHANGES.get(change, ()):
        source = source.replace(old, new)
    module = sys.modules[f"shop_{change}"] = ModuleType(f"shop_{change}")
    exec(source, vars(module))  # noqa: S102
    return module


@pytest.fixture(autouse=True)
def small_sizes(monkeypatch):
    monkeypatch.setattr(preparation, "SMALL_ACTORS", 0)
    monkeypatch.setattr(preparation, "HUGE_VALUES", 90)


def folded(change, rules=NEWEST):
    """A machine with the first build, which can load the changed one."""
    fold = Folded(shop("").app, strict=False, rules=rules)
    apps = {"": shop("").app, "1": shop(change).app}
    old = fold.machine
    fold.machine = Machine(
        old.app, old.limits, old.seed, state=old.state, load=lambda record: apps[record.names]
    )
    return fold


def act(fold, module, rng):
    method = rng.choice(["buy"] * 4 + ["note", "hoard", "leave", "renew", "try_renewal"])
    with suppress(Rejected):
        fold.ask(rng.randrange(30), getattr(module.Account, method)(rng.randrange(200)))
    if rng.random() < 0.1:
        fold.advance(seconds=1)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("seed", range(2))
def test_a_prepared_switch_equals_a_direct_one(change, seed):
    check_switch(change, seed)


@pytest.mark.long
@pytest.mark.parametrize("change", CHANGES)
def test_more_prepared_switches(change):
    for seed in fresh_seeds(rounds(60)):
        check_switch(change, seed)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("rules", [7, NEWEST])
def test_a_switch_that_an_operator_has_had_prepared_equals_a_direct_one(change, rules):
    """In the log of an earlier leftfold, a rollback may lead to a much older cluster version."""
    build = BuildRecord("1", rules).encode()
    check_switch(change, rules, build, may_drop=True, first_rules=max(rules, OLDEST_LIVE))


def check_switch(change, seed, build=BUILD, may_drop=False, first_rules=NEWEST):
    prepared, direct = folds = folded(change, first_rules), folded(change, first_rules)
    rng = random.Random(seed)

    def act_on_both(module):
        step = rng.random()
        for fold in folds:
            act(fold, module, random.Random(step))

    for _ in range(40):
        act_on_both(shop(""))
    assert prepared.machine.begin_preparing(build, may_drop=may_drop)
    for _ in range(rng.randrange(80)):
        act_on_both(shop(""))
        if rng.random() < 0.6:
            prepared.machine.prepare_slice(rng.randint(1, 9))
        prepared.machine.preparation.check()
    assert prepared.machine.state_digest() == direct.machine.state_digest()
    old, state = direct.machine.app, direct.machine.state
    chunks, before = list(direct.machine.snapshot()), actors_and_timers(direct.machine)

    for fold in folds:
        fold.apply(EntryKind.UPGRADE, build)

    refusal = direct.machine.refused_build
    assert prepared.machine.refused_build == refusal
    assert prepared.machine.state_digest() == direct.machine.state_digest()
    if refusal:
        assert change in ("fragile", "loss", "unique", "failing migration")
        assert direct.machine.app is old and direct.machine.state is state
        assert actors_and_timers(prepared.machine) == before
    elif change != "migration":
        restored = Machine.restore(shop(change).app, None, direct.machine.seed, chunks)
        assert actors_and_timers(prepared.machine) == actors_and_timers(restored)
    active = shop("" if refusal else change)
    for _ in range(25):
        act_on_both(active)
    for fold in folds:  # Only a verified snapshot notices a wrong class or a shared object.
        chunks = list(fold.machine.snapshot(verify=True))
    rebuilt = folded(change)
    rebuilt.machine = Machine.restore(active.app, None, direct.machine.seed, chunks)
    expected = rebuilt.machine.read(lambda: active.Office.lookups.function(None))
    assert [fold.ask("", active.Office.lookups()) for fold in folds] == [expected] * 2
    assert prepared.machine.state_digest() == direct.machine.state_digest()


def actors_and_timers(machine):
    state, ids = machine.state, sorted(id for id, each in machine.state.actors.items() if each)
    records = [list(writer.actor_records(machine.app, state, id)) for id in ids]
    return records, list(state.timers.by_id.values()), dict(state.timers.parked)


def prepared_with(change, *cents):
    fold = folded(change)
    for key, n in enumerate(cents):
        fold.ask(key, shop("").Account.buy(n))
    begun = fold.machine.begin_preparing(BUILD)
    fold.machine.prepare_slice(1_000)
    return fold, begun


@pytest.mark.parametrize("change", ["code", "index", "nested", "upcaster"])
def test_the_switch_uses_the_copy_and_leaves_only_what_has_changed(change):
    fold, begun = prepared_with(change, 1, 2, 3)
    copy = begun.copies[fold.app.actor_type(shop("").Account).id]
    first, second, _ = copy.instances.values()
    fold.ask(1, shop("").Account.buy(1))
    assert begun.backlog == 1 and not begun.failure

    fold.apply(EntryKind.UPGRADE, BUILD)

    assert fold.actor(shop(change).Account, 0) is first
    assert fold.actor(shop(change).Account, 1) is not second
    assert list(copy.indexes) == {"index": ["city"], "upcaster": ["email", "cents", "points"]}.get(
        change, []
    )


@pytest.mark.parametrize(
    ("change", "cents", "reason"),
    [("fragile", 47, "ZeroDivisionError"), ("unique", 1, "to be unique, but 0 and 1 both have 1")],
)
def test_a_failure_lasts_only_as_long_as_its_data(change, cents, reason):
    fold, begun = prepared_with(change, 1, cents)
    assert reason in begun.failure

    fold.ask(1, shop("").Account.buy(1))
    fold.machine.prepare_slice(1_000)

    assert not begun.failure and not begun.backlog


def test_a_slice_ends_when_its_time_is_up():
    fold = folded("upcaster")
    for key in range(20):
        fold.ask(key, shop("").Account.buy(1))
    begun = fold.machine.begin_preparing(BUILD)

    fold.machine.prepare_slice(1_000, lambda: True)

    assert begun.backlog == 19


def test_steps_stay_large_and_analyze_no_class_even_if_every_slice_is_late(monkeypatch):
    fold = folded("container")
    for key in range(100):
        fold.ask(key, shop("").Account.buy(1))
    begun = fold.machine.begin_preparing(BUILD)
    fold.machine.prepare_slice(1_000, lambda: True)
    monkeypatch.setattr(table_runs, "Layout", None)
    monkeypatch.setattr(large_fields, "_splittable_fields", None)

    for _ in range(5):
        fold.machine.prepare_slice(1_000, lambda: True)

    assert not begun.failure and not begun.backlog


def surveyed(actors):
    """A state whose lines have notes, and an operator's preparation for a build that lacks those."""
    fold = folded("loss")
    for key in range(actors):
        fold.ask(key, shop("").Account.buy(1))
        fold.ask(key, shop("").Account.note(2))
    begun = fold.machine.begin_preparing(BUILD, may_drop=True)
    return fold, begun, begun.copies[fold.app.actor_type(shop("").Account).id]


def test_an_operator_learns_of_a_loss_before_any_actor_is_converted():
    fold, begun, copy = surveyed(100)
    fold.machine.prepare_slice(1)
    for key in 0, 99:
        fold.ask(key, shop("").Account.leave(0))
    while not begun.forecast:
        assert not copy.instances
        fold.machine.prepare_slice(1)

    fold.apply(EntryKind.UPGRADE, BUILD)
    assert begun.forecast == fold.machine.refused_build and "98 Account actors" in begun.forecast


def test_there_is_no_forecast_that_leaves_out_actors():
    fold, begun, _ = surveyed(100)
    fold.machine.prepare_slice(1)
    for key in range(70):
        fold.ask(key, shop("").Account.leave(0))
        fold.ask(key, shop("").Account.buy(1))
    while begun.backlog:
        fold.machine.prepare_slice(1_000)

    assert not begun.forecast and not begun.failure


THIRD = "len(str(Decimal(1) / 3)) - 2"
"""The precision of the `decimal` context."""


def points_after_the_switch(fold, change):
    fold.apply(EntryKind.UPGRADE, BUILD)
    return [fold.actor(shop(change).Account, key).points for key in range(3)]


@pytest.mark.parametrize("is_prepared", [False, True])
def test_an_upcaster_changes_the_decimal_context_for_one_actor_only(is_prepared, monkeypatch):
    lowering = "import decimal; decimal.getcontext().prec -= 1; return"
    upcaster = UPCASTER.replace("POINTS", THIRD).replace("return", lowering)
    monkeypatch.setitem(CHANGES, "lowering", [VERSION, ("# fields", upcaster)])
    with decimal.localcontext(prec=99):
        fold, _ = prepared_with("lowering", 1, 2, 3)
        if not is_prepared:
            fold.machine.stop_preparing()

        assert points_after_the_switch(fold, "lowering") == [98] * 3
        assert decimal.getcontext().prec == 99


def test_a_copy_that_was_made_in_another_decimal_context_is_not_used(monkeypatch):
    monkeypatch.setitem(
        CHANGES, "third", [VERSION, ("# fields", UPCASTER.replace("POINTS", THIRD))]
    )
    fold, begun = prepared_with("third", 1, 2, 3)
    assert not begun.backlog

    with decimal.localcontext(prec=5):  # As the loader does for the leader's record.
        assert points_after_the_switch(fold, "third") == [5] * 3


def test_dropped_values_are_counted_as_commands_change_them():
    fold, begun = prepared_with("loss", 1, 2, 3)
    for key, command, refusal in (
        (0, shop("").Account.note(2), "1 Account actor holds"),
        (1, shop("").Account.note(2), "2 Account actors hold"),
        (1, shop("").Account.note(2), "2 Account actors hold"),
        (0, shop("").Account.leave(2), "1 Account actor holds"),
    ):
        fold.ask(key, command)
        fold.machine.prepare_slice(1_000)
        assert refusal in begun.failure

    fold.ask(1, shop("").Account.leave(2))
    fold.apply(EntryKind.UPGRADE, BUILD)
    assert not fold.machine.refused_build


def test_a_huge_actor_waits_for_the_switch_where_its_plain_fields_are_moved():
    fold = folded("code")
    for n in (0, 50, 100):
        fold.ask(1, shop("").Account.hoard(n))
    stock, begun = fold.actor(shop("").Account, 1).stock, fold.machine.begin_preparing(BUILD)
    fold.machine.prepare_slice(1_000)
    assert not begun.backlog

    fold.apply(EntryKind.UPGRADE, BUILD)

    assert fold.actor(shop("code").Account, 1).stock is stock


def test_a_commit_never_leaves_a_field_without_a_value():
    """The copy keeps the old build's indexes, so no default may take a missing value's place."""
    CHANGES["del"] = [("self.context.delete(cancel_effects=True)", "del self.cents")]
    try:
        module = shop("del")
    finally:
        del CHANGES["del"]
    with pytest.raises((CommandFailed, ActorsError)):
        Folded(module.app, strict=False).ask(1, module.Account.leave(1))


@pytest.mark.parametrize("change", CHANGES)
def test_only_changed_types_are_encoded(change):
    old, new = shop("").app, shop(change).app
    plans = plans_for(old, new, old.actor_type(shop("").Account).id, is_exact=True)

    assert (plans is None) == (change in ("container", "loss", "upcaster", "fragile"))
    assert not doubtful_effects(old, new.numbered(old.ids))


@pytest.mark.parametrize(
    ("old", "new", "is_kept"),
    [
        ("Annotated[str, Meta(max_length=9)]", "Annotated[str, Meta(max_length=9)]", True),
        ("Annotated[str, Meta(max_length=9)]", "Annotated[str, Meta(max_length=8)]", False),
        ("str", "Annotated[str, Meta(pattern='a*')]", False),
        ("str", "NewType('City', str)", True),
        ("str", "NewType('City', Annotated[str, Meta(max_length=8)])", False),
    ],
)
def test_a_field_is_decoded_again_if_its_bounds_change(old, new, is_kept, monkeypatch):
    imports = "from enum", "from typing import *\nfrom msgspec import Meta\nfrom enum"
    apps = []
    for name, hint in ((f"{old} before", old), (f"{new} after", new)):
        monkeypatch.setitem(CHANGES, name, [imports, ("city: str", f"city: {hint}")])
        apps.append(shop(name).app)

    plans = plans_for(*apps, apps[1].actor_type(shop(name).Account).id, is_exact=True)

    assert (plans is not None) == is_kept


@pytest.mark.parametrize(
    ("old", "new", "is_kept"),
    [
        (Table[int, Annotated[int, Meta(le=9)]], Table[int, Annotated[int, Meta(le=9)]], True),
        (Table[int, Annotated[int, Meta(le=9)]], Table[int, Annotated[int, Meta(le=8)]], False),
        (Table[int, int], Table[Annotated[int, Meta(ge=0)], int], False),
        (Table[int, int], Annotated[Table[int, int], "a note"], True),
        (Table[int, int], Annotated[Table[int, int], Meta(max_length=8)], False),
    ],
)
def test_a_table_is_decoded_again_if_its_bounds_change(old, new, is_kept):
    assert _Comparison().keeps(old, new) == is_kept


def test_a_failed_migration_gives_the_indexes_back_and_shares_no_container():
    fold, _ = prepared_with("failing migration", 1, 2, 3)
    account, indexes = shop("").Account, fold.machine.indexes
    for n in (0, 50, 100):  # It is huge then, so the switch moves its containers.
        fold.ask(1, account.hoard(n))

    fold.apply(EntryKind.UPGRADE, BUILD)

    assert fold.machine.refused_build and fold.machine.indexes is indexes
    assert fold.ask("", shop("").Office.lookups()) == [0, 1, 2, 0, 0]
    hoarder, other = fold.actor(account, 1), fold.actor(account, 2)
    assert type(hoarder.tags) is type(other.tags)


def test_a_failed_migration_leaves_parked_timers_parked():
    fold = folded("failing migration")
    fold.ask(1, shop("").Account.buy(1))
    timers = fold.machine.state.timers
    timers.park(timers.take(next(iter(timers.by_id))), "a bug")
    before = actors_and_timers(fold.machine)

    fold.apply(EntryKind.UPGRADE, BUILD)

    assert fold.machine.refused_build and actors_and_timers(fold.machine) == before


def test_leftovers_are_freed_a_few_at_a_time():
    fold, _ = prepared_with("code", 1, 2, 3)
    id, leftovers = fold.app.actor_type(shop("").Account).id, Leftovers()
    instances = fold.machine.state.actors[id]
    leftovers.add(instances, fold.machine.indexes[id].values())

    leftovers.free(2)
    assert len(instances) == 1 and leftovers
    leftovers.free(2)
    assert not instances and not leftovers
