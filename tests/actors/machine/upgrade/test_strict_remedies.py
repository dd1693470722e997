"""A refusal of a strict release names the remedy that fits its cause, and that remedy works."""

import pytest
from samples.accounts import account, migration, refusal, started
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.testing import CommandFailed, UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206")

BUMP = "    @command\n    def bump(self) -> None:\n        self.cents += 100 // self.cents\n"
BACKFILL = """
@migration(after_rollback="run")
def fill(context: Context) -> None:
    context.for_each(Account.bump())
"""
ADDRESS = "@dataclass\nclass Address:\n    {}\n" + account("address: Address | None = None")
REMINDER = "    @timer\n    def remind(self{}) -> None: ...\n"
MAIL = "@effect{}\nclass {}(Effect[None]):\n    to: str\n"
SENT = "    @on_result\n    def sent(self, mail: {}, result: None | GaveUp) -> None: ...\n"


def test_a_renamed_field_without_a_default_is_pointed_to_was(strict):
    fold = started(strict(ADDRESS.format("postcode: str")), a="self.address = Address('05943')")
    reason = refusal(fold, strict(ADDRESS.format("zip: str")))
    assert "if zip was renamed, annotate it with was(" in reason.lower()
    assert "enum" not in reason
    new = strict(ADDRESS.format("zip: Annotated[str, Was('postcode')]"))
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").address.zip == "05943"


def test_a_new_argument_of_a_pending_timer_is_pointed_to_a_default(strict):
    start = "self.context.set_timer(Account.remind(), after=timedelta(days=1))"
    fold = started(strict(account(body=REMINDER.format(""))), a=start)
    required = strict(account(body=REMINDER.format(", text: str")))
    assert "give it a default" in refusal(fold, required)
    fold.upgrade(strict(account(body=REMINDER.format(", text: str = ''"))).app)


def test_a_renamed_effect_is_pointed_to_was(strict):
    def with_effect(name, options=""):
        return strict(MAIL.format(options, name) + account(body=SENT.format(name)))

    fold = started(with_effect("Notice"), a="self.context.start(Notice('ann'))")
    assert "`was=`" in refusal(fold, with_effect("Mail"))
    new = with_effect("Mail", "(was='Notice')")
    fold.upgrade(new.app)
    assert fold.effects == [new.Mail("ann")]


def test_a_backfill_can_be_stopped_rolled_back_and_run_again(strict):
    fold = started(strict(account()), a="self.cents = 1")
    new = strict(account(body=BUMP) + BACKFILL)
    fold.upgrade(new.app)
    (job,) = fold.jobs
    with pytest.raises(UpgradeRefused, match="leftfold jobs --cancel"):
        fold.roll_back()
    fold.cancel_job(job.id)
    fold.roll_back(drop_values=True)
    reason = refusal(fold, new)
    assert f"discard job {job.id}" in reason
    assert "overtakes" not in reason
    fold.discard_job(job.id)
    fold.upgrade(new.app)
    fold.run_jobs()
    assert fold.actor(new.Account, "a").cents == 101


def test_nobody_is_told_to_wait_for_a_backfill_that_has_failed(strict):
    fold = started(strict(account()), a="self.cents = 0")
    source = account(body=BUMP) + BACKFILL
    later = strict(source + migration("other", "pass"))
    fold.upgrade(strict(source).app)
    assert "wait until" in refusal(fold, later)
    with pytest.raises(CommandFailed):
        fold.run_jobs()
    reason = refusal(fold, later)
    assert f"job {fold.jobs[-1].id} has missed actors" in reason
    assert "wait" not in reason


def test_a_cluster_that_never_ran_a_wrong_migration_need_not_suffer_it(strict):
    fold = started(strict(account()), a="self.cents = 7")
    last = strict(account(), options='past_migrations=["erase"]')
    assert "leave its body empty" in refusal(fold, last)
    fold.upgrade(strict(account() + migration("erase", "pass")).app)
    fold.upgrade(last.app)
    assert fold.actor(last.Account, "a").cents == 7


def test_a_test_may_name_the_class_to_drop_as_the_refusal_does(strict):
    old = strict(account())
    fold = started(old, a="self.cents = 1")
    source = account() + "class Note(Actor[str]):\n    text: str = ''\n"
    source += migration("split", "Note.at(each.key).text = 'a'")
    fold.upgrade(strict(source, "Account, Note").app)
    with pytest.raises(UpgradeRefused, match="--drop-actors Note"):
        fold.roll_back()
    fold.roll_back(drop_actors=["Note"])
    assert fold.actor(old.Account, "a").cents == 1
