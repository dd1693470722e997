"""After an outage, a worker has a few seconds to report before its effect is repeated or given up."""

import pytest

from leftfold import (
    Actor,
    App,
    Cancelled,
    Effect,
    Folded,
    GaveUp,
    Retry,
    command,
    effect,
    on_result,
)
from leftfold.actors.protocol.rules import LEASES_OUTLAST_OUTAGES
from leftfold.actors.system_messages.system_requests import LeaseEffect, RenewLeases

GRACE_S = 5


@effect(lease_s=30, retry=Retry(give_up_after_s=60))
class Charge(Effect[int]):
    pass


@effect(lease_s=600, heartbeat_timeout_s=10)
class Export(Effect[None]):
    pass


class Order(Actor[int]):
    outcome: str = ""
    key_of_charge: str = ""

    @command
    def buy(self) -> str:
        self.key_of_charge = self.context.start(Charge())
        return self.key_of_charge

    @command
    def export(self) -> str:
        return self.context.start(Export())

    @command
    def cancel(self) -> None:
        self.context.cancel_effect(self.key_of_charge)

    @on_result
    def charged(self, charge: Charge, result: int | GaveUp | Cancelled) -> None:
        self.outcome = type(result).__name__


app = App(actors=[Order])


def leased(fold, order=0):
    key = fold.at(Order, order).buy()
    fold.ask_system(LeaseEffect(key))
    return key


def elect(fold, seconds):
    fold.outage(seconds=seconds)


def stall(fold, seconds):
    fold.time_ns += seconds * 10**9
    fold.fire_timers()


def replay_slowly(fold, seconds):
    fold.outage(seconds=seconds - 12, backlog=True)
    stall(fold, 12)


def phase_of(fold, key):
    timers = fold.machine.state.timers
    return timers.effect_with(key).phase if key in timers.effects.by_key else None


def seconds_left(fold, key):
    seconds = 0
    while phase_of(fold, key) == "running":
        fold.advance(seconds=0.5)
        seconds += 0.5
    return seconds


OUTAGES = [elect, stall, replay_slowly]


@pytest.mark.parametrize("outage", OUTAGES)
def test_a_result_counts_although_the_lease_and_the_retries_ended_in_an_outage(outage):
    fold = Folded(app)
    leased(fold)
    outage(fold, 100)
    fold.advance(seconds=GRACE_S - 1)

    fold.finish(Charge(), 7)

    assert fold.actor(Order, 0).outcome == "int"
    fold.check_replay()


@pytest.mark.parametrize("outage", OUTAGES)
@pytest.mark.parametrize("seconds", [39, 100])
def test_a_dead_workers_lease_gets_a_few_seconds_and_not_another_lease(outage, seconds):
    fold = Folded(app)
    key = leased(fold)
    outage(fold, seconds)

    assert fold.ask_system(LeaseEffect(key)).effect is None
    assert seconds_left(fold, key) == GRACE_S
    assert fold.actor(Order, 0).outcome == ("GaveUp" if seconds == 100 else "")


@pytest.mark.parametrize(("outage_s", "left_s"), [(1, 29), (28, GRACE_S), (30, GRACE_S)])
def test_an_election_extends_only_the_leases_that_are_about_to_end(outage_s, left_s):
    fold = Folded(app)
    key = leased(fold)
    elect(fold, outage_s)

    assert seconds_left(fold, key) == left_s


@pytest.mark.parametrize("outage", OUTAGES)
def test_a_renewal_counts_after_an_outage(outage):
    fold = Folded(app)
    key = fold.at(Order, 0).export()
    fold.ask_system(LeaseEffect(key, renews=True))
    outage(fold, 100)
    fold.advance(seconds=9)

    assert fold.ask_system(RenewLeases([(key, 1)])).changed


@pytest.mark.parametrize("outage", OUTAGES)
@pytest.mark.parametrize("before_s", [30, 50], ids=["in backoff", "ready"])
def test_a_result_counts_that_was_late_even_before_the_outage(outage, before_s):
    fold = Folded(app)
    key = leased(fold)
    fold.advance(seconds=before_s)
    outage(fold, 100)
    assert fold.ask_system(LeaseEffect(key)).effect is None
    fold.advance(seconds=GRACE_S - 1)

    fold.finish(Charge(), 7)

    assert fold.actor(Order, 0).outcome == "int"


def test_an_effect_that_no_worker_has_is_given_up_or_cancelled_at_once():
    fold = Folded(app)
    leased(fold, 0)
    fold.at(Order, 1).buy()
    fold.advance(seconds=31)
    fold.at(Order, 0).cancel()
    elect(fold, 100)

    assert [fold.actor(Order, key).outcome for key in (0, 1)] == ["Cancelled", "GaveUp"]


def test_a_lease_that_outlasts_the_retries_is_no_sign_of_an_outage():
    fold = Folded(app)
    key = fold.at(Order, 0).buy()
    fold.advance(seconds=50)
    fold.ask_system(LeaseEffect(key))
    fold.advance(seconds=30)

    assert fold.actor(Order, 0).outcome == "GaveUp"


@pytest.mark.parametrize("lateness_s", [1, 4, 7, 20])
def test_timers_that_are_always_late_end_the_leases_of_dead_workers(lateness_s):
    fold = Folded(app)
    keys = []
    for order in range(10):
        export = fold.at(Order, order).export()
        fold.ask_system(LeaseEffect(export, renews=True))
        keys += [export, leased(fold, order)]
        stall(fold, lateness_s)
    for _ in range(max(10, 60 // lateness_s)):
        stall(fold, lateness_s)

    assert "running" not in {phase_of(fold, key) for key in keys}


def test_older_rules_end_the_lease_at_once():
    fold = Folded(app, rules=LEASES_OUTLAST_OUTAGES - 1)
    leased(fold)
    elect(fold, 100)

    assert fold.actor(Order, 0).outcome == "GaveUp"
