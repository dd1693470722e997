"""A post waits for its exporter, however long that takes."""

import pytest
from dropping import Order, app

from leftfold import Folded
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.protocol.rules import OWED_WORK_KEPT
from leftfold.actors.system_messages.system_requests import KeepHold

MONTH_S = 30 * 86_400


def posting(rules):
    fold = Folded(app, rules=rules)
    fold.at(Order, "o").refund()
    return fold


def hold_after_a_month(fold):
    fold.advance(seconds=MONTH_S)
    fold.at(Order, "later").refund()
    [hold] = fold.machine.state.streams.holds.values()
    return hold


@pytest.mark.parametrize("rules", [OWED_WORK_KEPT - 1, OWED_WORK_KEPT])
def test_only_older_cluster_versions_drop_the_hold(rules):
    fold = posting(rules)
    assert bool(hold_after_a_month(fold).dropped) == (rules < OWED_WORK_KEPT)
    fold.check_replay()


def test_an_exporter_cannot_give_it_limits():
    fold = posting(OWED_WORK_KEPT)
    [(name, hold)] = fold.machine.state.streams.holds.items()
    fold.ask_system(KeepHold(name, hold.position, False, None, 1, SECOND_NS))
    assert not hold_after_a_month(fold).dropped


def test_the_upgrade_lifts_the_limits_of_a_stored_hold():
    fold = posting(OWED_WORK_KEPT - 1)
    fold.upgrade(app)
    assert not hold_after_a_month(fold).dropped
    fold.check_replay()
