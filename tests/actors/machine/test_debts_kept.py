"""Neither a quarantine nor a sweep drops what a living actor owes."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Effect, Folded, Rejected, command, effect, timer
from leftfold.actors.machine import quarantines, sweeps
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.failure import Code
from leftfold.actors.protocol.rules import DEBTS_OUTLAST_CLEANUPS, NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Sweep
from leftfold.actors.system_messages import effect_requests
from leftfold.actors.system_messages import system_requests as requests

pytestmark = pytest.mark.filterwarnings("ignore:.*W[25]0")
SECOND = timedelta(seconds=1)
PERIOD_NS = 40 * 10**9
BEFORE = DEBTS_OUTLAST_CLEANUPS - 1


@effect
class Refund(Effect[None]):
    note: str


class Order(Actor[str]):
    @command
    def refund(self, notes: list[str]) -> None:
        for note in notes:
            self.context.start(Refund(note))

    @command
    def bill_later(self) -> None:
        self.context.set_timer(Order.bill(), after=SECOND)

    @command
    def ship_later(self) -> None:
        self.context.set_timer(Order.ship(), after=SECOND)

    @command
    def end(self) -> None:
        self.context.delete()

    @timer
    def bill(self) -> None:
        raise Rejected("no card")

    @timer
    def ship(self) -> None:
        raise RuntimeError("no address")


app = App(actors=[Order])


def give_up(fold, key, *notes):
    fold.at(Order, key).refund([*notes])
    keys = [*fold.machine.state.timers.effects.by_key]
    fold.ask_system(effect_requests.GiveUpEffects(keys))
    while fold.effects:
        fold.advance()


def owing(rules=NEWEST):
    fold = Folded(app, rules=rules, strict=False)
    for key in "a", "b":
        give_up(fold, key, key)
        fold.at(Order, key).bill_later()
    fold.advance(SECOND)
    return fold


def owners(fold):
    return sorted(item.timer.key.decode() for item in fold.machine.state.timers.all_dropped())


def items(fold):
    return [*fold.machine.state.timers.all_dropped()]


def quarantine(*replicas):
    """Quarantine the order `a`, and return the records that the first replica would propose."""
    reason = Quarantine(1, 0, str(Code.DIFFERENT_STATES), "Order.refund", "it differs")
    apply(QuarantineRecord(app.actor_type(Order).id, b"a", reason), *replicas)
    return replicas[0].machine.unsettled


def apply(record, *replicas):
    for fold in replicas:
        fold.apply(EntryKind.QUARANTINE, record.encode())


def sweep(fold):
    fold.advance(seconds=PERIOD_NS / 10**9)
    fold.apply(EntryKind.TIME, Sweep(PERIOD_NS).encode())


@pytest.mark.parametrize(("rules", "left"), [(BEFORE, "bb"), (NEWEST, "aabb")])
def test_a_quarantine_keeps_the_items_at_every_step(rules, left):
    fold = owing(rules)
    for record in quarantine(fold):
        assert owners(fold) == [*left]
        apply(record, fold)
    assert owners(fold) == [*left]
    fold.check_replay()


@pytest.mark.parametrize("leader_has_more", [False, True])
def test_all_replicas_adopt_the_leaders_items_over_several_entries(monkeypatch, leader_has_more):
    monkeypatch.setattr(quarantines, "PAGE_BYTES_MAX", 600)
    leader, follower = owing(), owing()
    give_up(leader, "a", *"cdefgh"[: 6 if leader_has_more else 3])
    give_up(follower, "a", *"uvwxyz"[: 3 if leader_has_more else 6])
    expected = items(leader)

    records = quarantine(leader, follower)
    for record in records:
        apply(record, leader, follower)

    assert len(records) > 2
    assert items(leader) == items(follower)
    assert len(items(leader)) == len(expected) and all(item in expected for item in items(leader))


def test_an_item_that_fits_into_no_entry_stays(monkeypatch):
    monkeypatch.setattr(quarantines, "PAGE_BYTES_MAX", 600)
    fold = owing()
    give_up(fold, "a", "x" * 1_000)
    for record in quarantine(fold):
        assert len(record.encode()) < 1_000
        apply(record, fold)
    assert owners(fold) == [*"aaabb"]


def test_a_late_page_leaves_a_released_actor_alone():
    fold = owing()
    page, _ = quarantine(fold)
    fold.ask_system(requests.ReleaseActor(page.actor_type, b"a", 1, False))
    give_up(fold, "a", "new")
    apply(page, fold)
    assert owners(fold) == [*"aaabb"]


@pytest.mark.parametrize(("rules", "listed"), [(BEFORE, 0), (NEWEST, 1)])
def test_a_quarantine_keeps_a_parked_timer_listed(rules, listed):
    fold = owing(rules)
    fold.at(Order, "a").ship_later()
    fold.time_ns += 2 * 10**9
    fold.apply(EntryKind.TIME, b"")
    for record in quarantine(fold):
        apply(record, fold)
    assert fold.ask_system(requests.ListParked()).total == listed
    fold.machine.state.timers.check()


@pytest.mark.parametrize(("rules", "left"), [(BEFORE, ""), (NEWEST, "aa")])
def test_a_sweep_forgets_only_the_items_of_deleted_actors(rules, left):
    fold = owing(rules)
    fold.at(Order, "b").end()
    sweep(fold)
    assert owners(fold) == [*left]
    fold.check_replay()


def test_a_successor_with_the_same_key_keeps_only_its_own():
    fold = owing()
    fold.at(Order, "a").end()
    give_up(fold, "a", "new")
    sweep(fold)
    assert owners(fold) == [*"abb"]
    fold.check_replay()


def test_an_overdue_item_goes_as_soon_as_its_actor_does():
    fold = owing()
    sweep(fold)
    assert not sweeps.is_unfinished(fold.machine.state)
    fold.at(Order, "a").end()
    fold.advance()
    assert owners(fold) == [*"bb"]
    fold.check_replay()


def test_the_state_names_what_holds_erasure_back():
    fold = owing()
    forgetting, timers = fold.machine.state.forgetting, fold.machine.state.timers
    began_ns = timers.oldest_owed_ns()
    for _ in range(3):
        sweep(fold)
    assert forgetting.given_up_effect and forgetting.swept.oldest_ns == began_ns

    [shelf] = timers.given_up.values()
    fold.ask_system(effect_requests.DiscardGivenUp([*shelf]))
    sweep(fold)
    assert not forgetting.given_up_effect
    assert forgetting.dropped_item == next(iter(timers.dropped_timers))

    fold.ask_system(requests.DiscardDroppedTimers(None))
    sweep(fold)
    assert not forgetting.dropped_item and forgetting.swept.oldest_ns > began_ns + PERIOD_NS


def test_a_quarantine_does_not_hide_the_age_of_the_items_that_it_moves():
    fold = Folded(app)
    give_up(fold, "a", "old")
    [old] = items(fold)
    for _ in range(3):
        sweep(fold)
    give_up(fold, "b", "new")
    for record in quarantine(fold):
        apply(record, fold)
    assert items(fold)[-1] == old

    sweep(fold)

    forgetting = fold.machine.state.forgetting
    assert forgetting.swept.oldest_ns == old.timer.deadline_ns
    assert forgetting.given_up_effect == old.timer.id
    fold.check_replay()
