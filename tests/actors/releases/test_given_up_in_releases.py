"""In a strict app, given-up effects survive a release as pending ones do."""

import pytest
from samples.accounts import account, act, started, try_again
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold import GaveUp
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.releases.converting.stored_messages import (
    UNREADABLE_VERSION,
    given_up_effects,
)
from leftfold.actors.releases.predicting.rollback_conditions import rollback_conditions
from leftfold.actors.system_messages.effect_requests import RetryGivenUp
from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)


def refunds(field=""):
    starts = "\n    def refund(self, *fields):\n        self.context.start(Refund(*fields))"
    return f"@effect\nclass Refund(Effect[None]):\n    cents: int\n    {field}\n" + account(
        body=starts
    )


def give_up(fold, module, arguments="5"):
    act(fold, module, "a", f"self.refund({arguments})")
    fold.finish(fold.effects[0], GaveUp())
    return fold


def retried(fold):
    (kept,) = fold.machine.state.timers.given_up.values()
    fold.ask_system(RetryGivenUp([*kept]))
    return list(fold.effects)


def is_lost(fold):
    state = fold.machine.state
    ((_, messages),) = given_up_effects(state, state.timers.given_up)
    return messages[0].version == UNREADABLE_VERSION


@pytest.mark.parametrize("is_corrected", [True, False])
def test_a_build_that_cannot_read_one_is_refused(strict, is_corrected):
    old = strict(refunds())
    fold = give_up(started(old), old)
    with pytest.raises(UpgradeRefused, match=r"1 given-up effect.*--drop-values"):
        fold.upgrade(strict(refunds("currency: str")).app)
    if is_corrected:
        fold.upgrade((new := strict(refunds("currency: str = 'EUR'"))).app)
        assert retried(fold) == [new.Refund(5, "EUR")]
    else:
        try_again(fold, drop_values=True)
        assert is_lost(fold)


def test_one_outlives_a_removed_field(strict):
    old, new = strict(refunds("note: str")), strict(refunds(), options="removed='Refund.note'")
    fold = give_up(started(old), old, "5, 'late'")
    fold.upgrade(new.app)
    assert retried(fold) == [new.Refund(5)]


def test_a_rollback_needs_consent_to_drop_its_field_as_predicted(strict):
    old, new = strict(refunds()), strict(refunds("note: str = ''"))
    schemas = old.app.schema(), new.app.numbered(old.app.ids).schema()
    assert "given-up effect" in str(rollback_conditions(*schemas))
    fold = started(old)
    fold.upgrade(new.app)
    give_up(fold, new, "5, 'late'")
    with pytest.raises(UpgradeRefused, match="1 given-up effect"):
        fold.roll_back()
    fold.roll_back(drop_values=True)
    assert retried(fold) == [old.Refund(5)]


def test_a_log_of_version_11_keeps_its_verdict(strict):
    old = strict(refunds())
    fold = give_up(started(old, rules=11), old)
    fold.offered.append(strict(refunds("currency: str")).app)
    fold._activate(BuildRecord("1", 11).encode(), "upgrade")
    assert is_lost(fold)
