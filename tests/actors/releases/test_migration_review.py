"""A migration that succeeds is still refused if it has overtaken a job, or overlooked something."""

from unittest.mock import patch

import pytest
from samples.accounts import account, migration, started, try_again, upcaster
from samples.releases import frozen_verdicts, release  # noqa: F401 (fixtures)

from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = [pytest.mark.filterwarnings("ignore:W206"), pytest.mark.usefixtures("frozen_verdicts")]


def upgrade(fold, new):
    """Unlike `Folded.upgrade` alone, this keeps the cluster version."""
    with patch("leftfold.actors.testing.NEWEST", fold.machine.active_rules.version):
        fold.upgrade(new.app)


def once(name, code):
    return f"\n@migration\ndef {name}(context: Context) -> None:\n    {code}\n"


COPYING = account(
    "credit: int = index(0); limit: int = 0; past: list[int] = []; by_year: dict[int, int] = {}",
    """
    @command(internal=True)
    def copy(self) -> None:
        self.note()
        self.past.append(self.cents)
        self.by_year[0] = self.cents

    def note(self) -> None:
        self.credit = self.cents

    @command(internal=True)
    def derive(self) -> None:
        self.limit = self.credit

    @timer
    def review(self) -> None:
        self.derive()
""",
)
BACKFILL = once("fill", "context.for_each(Account.copy())")


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "later",
    [
        migration("later", "each.derive()"),
        migration("later", "each.limit = sum(each.past)"),
        migration("later", "each.limit = each.by_year.get(0, 0)"),
        once("later", "context.for_each(Account.derive(), credit=5)"),
        migration("later", "each.derive(); each.context.schedule(Account.review(), '0 2 * * *')"),
        migration("later", "each.derive(); each.context.for_each(Account.review())"),
    ],
    ids=["field", "list", "dict", "filter", "beside a timer", "beside a job"],
)
def test_a_migration_does_not_overtake_a_backfill(release, later):
    both = release(COPYING + BACKFILL + later)
    fold = started(release(account()), a="self.cents = 5")
    with pytest.raises(UpgradeRefused, match="later uses Account"):
        fold.upgrade(both.app)
    fold.upgrade(release(COPYING + BACKFILL).app)
    with pytest.raises(UpgradeRefused, match="later uses Account"):
        fold.upgrade(both.app)
    fold.advance()
    fold.upgrade(both.app)
    fold.advance()
    assert fold.actor(both.Account, "a").limit == 5
    fold.check_replay()


@pytest.mark.parametrize(
    ("migrations", "rules", "limit"),
    [
        (BACKFILL + migration("later", "each.limit = each.cents"), 9, 5),
        (BACKFILL + once("later", "context.for_each(Account.derive())"), 9, 5),
        (
            BACKFILL + migration("later", "each.context.schedule(Account.review(), '0 2 * * *')"),
            9,
            0,
        ),
        (migration("first", "each.derive()") + BACKFILL, 9, 0),
        (BACKFILL + migration("later", "each.derive()"), 8, 0),
    ],
    ids=["independent", "a job", "a timer", "defined first", "version 8"],
)
def test_other_migrations_need_not_wait(release, migrations, rules, limit):
    new = release(COPYING + migrations)
    fold = started(release(account()), rules=rules, a="self.cents = 5")
    upgrade(fold, new)
    fold.advance()
    assert fold.actor(new.Account, "a").limit == limit


def visiting(fields, code):
    return account(fields, f"    @command(internal=True)\n    def copy(self) -> None: {code}")


@pytest.mark.parametrize(
    ("visit", "later", "cents"),
    [
        ("self.cents += 10", "each.cents += 1", 16),
        ("self.cents += 10 if self.key else 0", "each.cents -= len(each.key)", 14),
        ("self.cents += self.cents", "each.cents += 1", None),
        ("self.cents = 10", "each.cents += 1", None),
        ("self.cents += 10", "each.cents *= 2", None),
        ("self.cents += 10", "if each.cents > 9: each.cents += 1", None),
        ("self.text += 'a'", "each.text += 'b'", None),
    ],
)
def test_a_migration_and_a_backfill_may_both_add_to_a_number(release, visit, later, cents):
    new = release(visiting("text: str = ''", visit) + BACKFILL + migration("later", later))
    fold = started(release(account()), a="self.cents = 5")
    if cents is None:
        with pytest.raises(UpgradeRefused, match="later uses Account"):
            fold.upgrade(new.app)
    else:
        fold.upgrade(new.app)
        fold.advance()
        assert fold.actor(new.Account, "a").cents == cents


@pytest.mark.parametrize("rules", [8, 9])
def test_after_is_consent_for_the_fields_that_its_backfill_has_read(release, rules):
    fields = "x: int = 0; y: int = 0"
    fold = started(release(account(fields)), rules=rules, a="self.x = self.y = 5")
    copying = release(visiting(fields, "self.cents = self.x") + BACKFILL)
    upgrade(fold, copying)
    hands_on = upcaster("pass", options=", after='fill'")
    new = release(account("y: int = 0", hands_on, ", version=1"))
    with pytest.raises(UpgradeRefused, match="is not complete"):
        fold.upgrade(new.app)
    fold.advance()
    with pytest.raises(UpgradeRefused, match=r'drops=\["y"\]'):
        fold.upgrade(release(account("", hands_on, ", version=1")).app)
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").cents == 5
    fold.check_replay()


FINAL_FUNCTION = """
def all_credit() -> int:
    return sum(each.credit for each in Account.all())

@command(internal=True)
def sum_up() -> None:
    Account.at("all").limit = all_credit()
"""


def test_the_final_function_of_a_later_job_may_use_the_backfill(release):
    later = once("later", "context.for_each(Account.derive(), then=sum_up())")
    new = release(COPYING + FINAL_FUNCTION + BACKFILL + later)
    fold = started(release(account()), a="self.cents = 5")
    fold.upgrade(new.app)
    fold.advance()
    assert fold.actor(new.Account, "all").limit == 5


def with_values(release, keys, rules=9):
    return started(release(account("x: int = 0")), rules=rules, **dict.fromkeys(keys, "self.x = 5"))


def test_reading_one_actor_is_no_consent_for_the_others(release):
    new = release(account() + once("move", "Account.at('a').cents = former(Account.at('a')).x"))
    with_values(release, "a").upgrade(new.app)
    upgrade(with_values(release, "ab", rules=8), new)

    fold = with_values(release, "ab")
    with pytest.raises(UpgradeRefused, match=r"no migration has read \(Account 'b'\)"):
        fold.upgrade(new.app)
    try_again(fold, drop_values=True)
    assert fold.actor(new.Account, "a").cents == 5
    fold.check_replay()


def test_a_loop_may_pass_over_actors_and_operators_are_told(release):
    fold = with_values(release, "abc")
    fold.upgrade(release(account() + migration("move", "if each.key == 'a': former(each).x")).app)
    (dropped,) = fold.machine.dropped_values
    assert "2 Account actors hold a value in it that no migration has read" in dropped


def test_an_earlier_correction_of_one_actor_is_no_consent(release):
    fold = with_values(release, map(str, range(30)))
    fold.upgrade(release(account("x: int = 0") + once("fix", "Account.at('0').x += 1")).app)
    with pytest.raises(UpgradeRefused, match="x is gone, and 30"):
        fold.upgrade(release(account()).app)


def moving_a_schedule(release, replacement, action="pass", rules=9):
    old = release(account("", "    @timer\n    def bill(self) -> None: ..."))
    fold = started(old, rules=rules, a="self.context.schedule(Account.bill(), '0 2 * * *')")
    charge = f"    @timer\n    def charge(self) -> None: self.cents += 1; {action}"
    move = migration("move", f"for old in take_timers(each, 'bill'): {replacement}")
    new = release(account("", charge) + move)
    upgrade(fold, new)
    fold.advance(seconds=3 * 86_400)
    return fold.actor(new.Account, "a").cents


def test_a_schedule_does_not_become_a_single_run_by_accident(release):
    single = "each.context.set_timer(Account.charge(), at=old.due)"
    with pytest.raises(UpgradeRefused, match="turns 1 schedule into a single run"):
        moving_a_schedule(release, single)
    assert moving_a_schedule(release, single, rules=8) == 1
    assert moving_a_schedule(release, f"old.cron and {single}") == 1
    assert moving_a_schedule(release, "each.context.schedule(Account.charge(), old.cron)") == 3
    again = "self.context.set_timer(Account.charge(), after=timedelta(1))"
    assert moving_a_schedule(release, single, again) == 3


def test_the_advice_for_a_new_unique_field_works(release):
    number = migration("number", "each.number = each.key")
    fold = started(release(account()), a="pass", b="pass")
    with pytest.raises(UpgradeRefused, match="give it the default None"):
        fold.upgrade(release(account("number: str = index('', unique=True)") + number).app)
    fold.upgrade(release(account("number: str | None = index(None, unique=True)") + number).app)
