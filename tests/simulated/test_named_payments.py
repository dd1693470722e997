"""A bank that pays once for each key never pays a named effect twice, whatever a restore forgets."""

from unittest import mock

import pytest
from generated_apps.payout_releases import NAMED_EVERY
from simulated_cluster import campaign
from simulated_cluster.trials.payouts import Operator

from leftfold import Context


def lose_paid_orders(operator):
    """In place of random steps: pay by timers, release, and restore to before all that, twice."""
    operator.deployment.ask("", operator.app.Market.fill(len(operator.books.regions)))
    for key in operator.keys:
        operator.settle_in(key)
    operator.back_up()
    for _ in range(2 * NAMED_EVERY):
        operator.plan()
    for _ in range(2):
        operator.release()
        operator.wait()
        operator.restore()


def run(seed):
    with mock.patch.object(Operator, "work", lose_paid_orders):
        return campaign.run_seed(seed, "payouts")


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 10))]
)
def test_orders_that_are_entered_again_are_paid_once(seed):
    outcome = run(seed)

    assert not outcome.has_failed, outcome.error
    assert outcome.reached["paid order entered again"]


@pytest.mark.long
def test_the_bank_notices_if_a_key_depends_on_more_than_its_name():
    claim = Context._claim_key
    with mock.patch.object(
        Context, "_claim_key", lambda self, name: claim(self, f"{name}{self.time_ns}")
    ):
        assert "paid twice" in str(run(0).error)
