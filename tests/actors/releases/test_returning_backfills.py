"""A backfill is not skipped at its release's return, even if the rollback found nothing to drop."""

import pytest
from samples.accounts import account, act, migration, started, try_again
from samples.releases import frozen_verdicts, release  # noqa: F401 (fixtures)

from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = [pytest.mark.filterwarnings("ignore:W206"), pytest.mark.usefixtures("frozen_verdicts")]

BACKFILL = """
    @timer
    def bill(self) -> None:
        self.credit = self.cents

    @command(internal=True)
    def copy(self) -> None:
        if self.cents:
            {action}

class Card(Actor[str]):
    limit: int = 0

@migration(repeatable={repeatable})
def fill(context: Context) -> None:
    context.for_each(Account.copy())
"""
ACTIONS = {
    "field": "self.credit = self.cents",
    "class": "Card.at(self.key).limit = self.cents",
    "timer": "self.context.set_timer(Account.bill(), after=timedelta(1))",
}


@pytest.mark.parametrize("repeatable", [False, True])
@pytest.mark.parametrize("is_discarded", [False, True])
@pytest.mark.parametrize("part", ACTIONS)
def test_it_runs_again_or_is_refused(release, part, is_discarded, repeatable):
    old = release(account())
    body = BACKFILL.format(action=ACTIONS[part], repeatable=repeatable)
    new = release(account("credit: int = 0", body), "Account, Card")
    fold = started(old, a="pass")
    fold.upgrade(new.app)
    if is_discarded:
        fold.cancel_job(fold.jobs[0].id)
        fold.discard_job(fold.jobs[0].id)
    fold.advance()
    fold.roll_back()
    act(fold, old, "a", "self.cents = 5")

    if not repeatable:
        with pytest.raises(UpgradeRefused, match="repeatable=True"):
            fold.upgrade(new.app)
        return
    fold.upgrade(new.app)
    fold.advance(seconds=86_400)
    if part == "class":
        assert fold.actor(new.Card, "a").limit == 5
    else:
        assert fold.actor(new.Account, "a").credit == 5


@pytest.mark.parametrize("removed", ["source", "target"])
@pytest.mark.parametrize(
    "copy",
    [
        "Card.at(each.key).tags = each.tags[:]",
        "if each.tags: card = Card.at(each.key); card.tags = list(each.tags)",
    ],
)
def test_a_copying_migration_may_return_if_only_its_source_was_removed(release, copy, removed):
    def app_with(code="", source="tags: list[int] = []", target="tags: list[int] = []"):
        return release(
            f"{account(source)}class Card(Actor[str]): {target}\n{code}", "Account, Card"
        )

    fold = started(release(account("tags: list[int] = []")), a="self.tags = [5]")
    copying = app_with(migration("copy", copy))
    fold.upgrade(copying.app)
    if removed == "target":
        with pytest.raises(UpgradeRefused, match=r"Card\.tags is gone"):
            fold.upgrade(app_with(target="pass").app)
        try_again(fold, drop_values=True)
        with pytest.raises(UpgradeRefused, match="has removed the migration copy"):
            fold.upgrade(copying.app)
    else:
        fold.upgrade(app_with(source="pass").app)
        fold.upgrade(copying.app)
        assert fold.actor(copying.Card, "a").tags == [5]


@pytest.mark.parametrize("rules", [8, 9])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_split_is_no_consent_to_lose_the_copies(release, monkeypatch, rules, is_deleted):
    def app_with(field, code=""):
        return release(f"{account()}class Card(Actor[str]): {field}\n{code}", "Account, Card").app

    split = migration("split", "card = Card.at(each.key); card.city = former(each).city")
    fold = started(release(account("city: str = ''")), rules=rules, a="self.city = 'Rome'")
    with monkeypatch.context() as patch:
        patch.setattr("leftfold.actors.testing.NEWEST", rules)
        fold.upgrade(app_with("city: str = ''", split))
    if is_deleted:
        fold.upgrade(app_with("city: str = ''"))
    with pytest.raises(UpgradeRefused, match=r'Was\("city"\)'):
        fold.upgrade(app_with("town: str = ''"))
    fold.check_replay()
