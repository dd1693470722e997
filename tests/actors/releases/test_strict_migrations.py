"""Which migrations of a strict app run, and the rules for the migrations of all apps."""

import sys
from types import ModuleType
from unittest.mock import patch

import pytest
from samples.accounts import account, errors, migration, refusal, started, upcaster
from samples.releases import FROZEN, release, strict  # noqa: F401 (fixtures)

from leftfold import DefinitionError
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import ReleaseWarning

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206")

BUMP = "    @command\n    def bump(self) -> None:\n        self.cents += 100 // self.cents\n"
BACKFILL = (
    "\n@migration\ndef fill(context: Context) -> None:\n    context.for_each(Account.bump())\n"
)
PAST = 'past_migrations=["bonus"]'


def with_bonus(options=""):
    return account() + migration("bonus", "each.cents += 10", options)


@pytest.mark.parametrize("is_same_build", [True, False])
def test_a_migration_waits_for_an_earlier_backfill(strict, is_same_build):
    fold = started(strict(account()), a="self.cents = 1")
    source = account(body=BUMP) + BACKFILL
    if not is_same_build:
        fold.upgrade(strict(source).app)
    line = '(overtakes=["fill"])'
    assert line in refusal(fold, strict(source + migration("other", "pass")))
    fold.upgrade(strict(source + migration("other", "pass", line)).app)
    assert fold.machine.migrated[-1] == "other"


def test_a_past_migration_has_finished_its_backfill(strict):
    fold = started(strict(account()), a="self.cents = 1")
    fold.upgrade(strict(account(body=BUMP) + BACKFILL).app)
    later = strict(
        account(body=BUMP) + migration("other", "pass"), options='past_migrations="fill"'
    )
    assert "is not complete" in refusal(fold, later)
    fold.run_jobs()
    fold.upgrade(later.app)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("first_options", ["", "strict_releases=True"])
@pytest.mark.parametrize(
    ("word", "cents"),
    [('(after_rollback="run")', 21), ("(repeatable=True)", 21), ('(after_rollback="skip")', 11)],
)
def test_a_returning_migration_needs_a_word(release, strict, first_options, word, cents):
    fold = started(release(account(), options=first_options), a="self.cents = 1")
    fold.upgrade(strict(with_bonus()).app)
    fold.roll_back()
    last = strict(account(), options=PAST)
    assert "was rolled back" in refusal(fold, last)
    assert 'after_rollback="run"' in refusal(fold, strict(with_bonus()))
    for _ in range(2):  # It runs only when it returns.
        fold.upgrade(strict(with_bonus(word)).app)
    fold.upgrade(last.app)
    fold.roll_back()
    fold.upgrade(last.app)
    assert fold.actor(last.Account, "a").cents == cents
    fold.check_replay()


def test_a_cluster_with_data_cannot_skip_a_past_migration(strict):
    first, second, third = strict(account()), strict(with_bonus()), strict(account(), options=PAST)
    assert PAST in errors(second, first)
    assert not errors(second, third)
    assert not errors(third, third)
    assert "bonus, which the saved schema does not list" in errors(first, third)
    assert "this cluster has not run" in refusal(started(first, a="self.cents = 1"), third)
    started(first).upgrade(third.app)


def test_a_cluster_may_be_younger_than_a_past_migration(strict):
    fold = started(strict(account(), options=PAST), a="self.cents = 1")
    fold.upgrade(strict(account(), options=PAST).app)
    fold.upgrade(strict(with_bonus()).app)
    assert not fold.machine.migrated


def test_the_switch_asks_for_nothing_that_has_run(release):
    fold = started(release(account("note: str = ''")), rules=FROZEN, a="self.note = 'a'")
    source = account("", upcaster("del fields['note']"), ", version=1") + migration("bonus", "pass")
    with patch("leftfold.actors.testing.NEWEST", FROZEN):
        fold.upgrade(release(source).app)
    fold.upgrade(release(source).app)
    assert not fold.machine.release.changes_values


def test_a_renamed_migration_is_refused_outside_the_log(strict):
    old, new = strict(with_bonus()), strict(with_bonus().replace("bonus", "gift"))
    fold = started(old, a="self.cents = 1")
    assert 'was="bonus"' in refusal(fold, new)
    assert BuildRecord.read(fold.log[-1].body) is None
    fold.check_replay()


def test_a_schedule_that_a_migration_ends_is_reported(strict):
    source = account(body="    @timer\n    def tick(self) -> None: ...\n")
    fold = started(
        strict(source), a="self.context.schedule(Account.tick(), every=timedelta(days=1))"
    )
    move = "each.context.set_timer(Account.tick(), at=take_timers(each, 'tick')[0].due)"
    with pytest.warns(ReleaseWarning, match="turns 1 schedule into a single run of Account.tick"):
        fold.upgrade(strict(source + migration("move", move)).app)


@pytest.mark.parametrize("options", ["", "strict_releases=True"])
@pytest.mark.parametrize("second_step", ["pass", "del fields['weight']"])
def test_former_gives_no_value_that_an_upcaster_has_changed(release, options, second_step):
    old = release(account("weight: Decimal = Decimal(0)"))
    steps = upcaster("fields['weight'] *= 1000", options=", types={'weight': Decimal}")
    steps += upcaster(second_step, 1, ", drops=['weight']")
    read = "try: former(each).weight\n        except Exception: pass"
    new = release(account("", steps, ", version=2") + migration("move", read), options=options)
    assert "weight of Account 'a'" in refusal(started(old, a="self.weight = Decimal(2)"), new)
    started(old, a="self.cents = 1").upgrade(new.app)

    earlier = started(old, rules=9, a="self.weight = Decimal(2)")
    refusal(earlier, new)
    earlier.apply(EntryKind.UPGRADE, BuildRecord("1", 9).encode())
    assert earlier.machine.migrated == ["move"]


@pytest.mark.parametrize("code", ["1 // each.cents", "[1 // each.cents for _ in 'x']"])
def test_a_failed_migration_names_its_actor(release, code):
    old = release(account())
    fold = started(old, a="self.cents = 1", b="self.cents = 0", c="self.cents = 1")
    reason = refusal(fold, release(account() + migration("divide", code)))
    assert reason.endswith(", while visiting Account 'b')")


def test_a_field_that_former_lacks_points_to_a_skipped_release(release):
    fold = started(release(account()), a="self.cents = 1")
    new = release(account() + migration("move", "former(each).note"))
    assert "has skipped a release" in refusal(fold, new)


def test_a_migration_that_no_app_picks_up_is_named(strict, monkeypatch):
    module = ModuleType("repairs")
    monkeypatch.setitem(sys.modules, "repairs", module)
    exec("from leftfold import migration\n@migration\ndef mend() -> None: ...", vars(module))  # noqa: S102
    source = "import repairs\n" + account()
    with pytest.raises(DefinitionError, match=r"repairs\.mend will never run"):
        strict(source)
    assert [*strict(source, options="functions=[repairs.mend]").app.migrations] == ["mend"]


def test_so_is_one_below_the_app(strict):
    new = strict(account())
    exec(migration("late", "pass"), vars(new))  # noqa: S102
    assert "late will never run" in refusal(started(strict(account())), new)
