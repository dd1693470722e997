"""A backlog of timers delays no retry of an effect, but its results keep their place among them."""

import random
from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, GaveUp, Retry, command, effect, on_result, timer
from leftfold.actors.machine.due_timers import OUT_OF_TURN_MAX
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine.requests.lease_grace import GRACE_NS
from leftfold.actors.machine_state.pending_effects import Phase
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Paced
from leftfold.actors.system_messages.system_requests import (
    AwaitResults,
    FailEffect,
    GiveUpEffect,
    LeaseEffect,
)

SECOND_NS = 10**9
pytestmark = pytest.mark.filterwarnings("ignore:W502")


@effect(lease_s=10, retry=Retry(give_up_after_s=60))
class Charge(Effect[None]):
    pass


class Shop(Actor[int]):
    ticks: int = 0
    ticks_at_end: int | None = None

    @command
    def open(self) -> None:
        self.context.schedule(Shop.tick(), every=timedelta(seconds=1))

    @timer
    def tick(self) -> None:
        self.ticks += 1

    @command
    def buy(self) -> str:
        return self.context.start(Charge())

    @command
    def remind(self, after_s: int) -> None:
        self.context.set_timer(Shop.reminder(), after=timedelta(seconds=after_s))

    @timer
    def reminder(self) -> None:
        pass

    @on_result
    def charged(self, charge: Charge, result: GaveUp | None) -> None:
        self.ticks_at_end = self.ticks


app = App(actors=[Shop])


def four_timers(fold, after_s):
    fold.time_ns += after_s * SECOND_NS
    fold.apply(EntryKind.TIME, Paced().encode())


def behind_a_backlog():
    """An effect that has a lease, and was started while a schedule is 100 runs behind."""
    fold = Folded(app)
    fold.at(Shop, 1).open()
    four_timers(fold, 104)
    key = fold.at(Shop, 1).buy()
    fold.ask_system(LeaseEffect(key))
    return fold, key


@pytest.mark.parametrize("ended", [0, 2 * OUT_OF_TURN_MAX])
def test_a_retry_waits_neither_for_a_schedule_nor_for_effects_that_have_ended(ended):
    fold, key = behind_a_backlog()
    for _ in range(ended):
        fold.ask_system(GiveUpEffect(fold.at(Shop, 2).buy()))
    fold.ask_system(FailEffect(key, 1, "refused"))

    four_timers(fold, 5)

    assert fold.machine.state.timers.effect_with(key).phase is Phase.READY
    assert fold.actor(Shop, 1).ticks == 8


def test_neither_does_the_end_of_a_dead_workers_lease():
    fold, key = behind_a_backlog()

    four_timers(fold, 10)

    assert fold.machine.state.timers.effect_with(key).phase is Phase.BACKOFF
    assert fold.actor(Shop, 1).ticks == 8


@pytest.mark.parametrize("backoff_s", [None, 2, 30])
def test_an_effect_is_given_up_after_the_runs_that_were_due_before(backoff_s):
    fold = Folded(app)
    key = fold.at(Shop, 1).buy()
    fold.at(Shop, 1).open()
    if backoff_s:
        fold.ask_system(LeaseEffect(key))
        fold.ask_system(FailEffect(key, 1, "refused", backoff_s * SECOND_NS))

    four_timers(fold, 100)
    while fold.actor(Shop, 1).ticks_at_end is None:
        four_timers(fold, 0)

    assert fold.actor(Shop, 1).ticks_at_end == 59


def test_an_awaited_result_extends_or_restores_a_lease_and_shortens_none():
    fold, key = behind_a_backlog()
    timers = fold.machine.state.timers

    assert not fold.ask_system(AwaitResults(["gone", key])).changed

    four_timers(fold, 10)
    assert fold.ask_system(AwaitResults([key])).changed
    assert timers.effect_with(key).phase is Phase.RUNNING
    assert timers.by_id[timers.effects.by_key[key]].deadline_ns == fold.time_ns + GRACE_NS


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(5))
def test_a_restored_replica_with_other_own_timers_fires_the_same(seed):
    rng, fold = random.Random(seed), Folded(app, strict=False)
    running = fold.machine
    reminder_id = fold.app.id_of(type(Shop.reminder()))
    fold.at(Shop, 0).open()
    for _ in range(15):
        for _ in range(40):
            shop = fold.at(Shop, rng.randrange(5))
            shop.remind(rng.randrange(20))
            key = shop.buy()
            if rng.random() < 0.5:
                fold.ask_system(LeaseEffect(key))
        restored = Machine.restore(app, running.limits, running.seed, running.snapshot())
        restored.state.timers.by_id.set_own_ids(reminder_id.to_bytes(2, "little"))

        four_timers(fold, rng.randrange(20))
        restored.apply_entry(running.state.index, fold.time_ns, EntryKind.TIME, Paced().encode())

        running.state.timers.check()
        assert restored.fired == running.fired
        assert restored.state_digest() == running.state_digest()
