"""A timer whose method rejects is kept, apart from the results, for an operator to retry."""

from datetime import timedelta

import pytest

from leftfold import Actor, App, Folded, Rejected, command, timer
from leftfold.actors.machine import sweeps
from leftfold.actors.machine_state import timers
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import OWED_WORK_KEPT
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Sweep
from leftfold.actors.system_messages import system_requests as requests
from leftfold.runtime.logic.failure_reports import FailureReports, failure_lines
from leftfold.testing import UpgradeRefused

pytestmark = pytest.mark.filterwarnings("ignore:W202")
DAY = timedelta(days=1)


class Subscription(Actor[int]):
    cents: int = 0
    renewals: int = 0

    @command
    def start(self, is_scheduled: bool = False, count: int = 1) -> None:
        for _ in range(count):
            if is_scheduled:
                self.context.schedule(Subscription.renew(5), every=DAY)
            else:
                self.context.set_timer(Subscription.renew(5), after=DAY)

    @command
    def pay(self, cents: int) -> None:
        self.cents += cents

    @command
    def end(self) -> None:
        self.context.delete()

    @timer
    def renew(self, price: int) -> None:
        if self.cents < price:
            raise Rejected("no money")
        self.cents, self.renewals = self.cents - price, self.renewals + 1


app = App(actors=[Subscription])


def dropped(fold):
    return fold.ask_system(requests.ListDroppedTimers())


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_a_rejected_renewal_can_be_retried(is_scheduled):
    fold = Folded(app)
    fold.at(Subscription, 1).start(is_scheduled)
    fold.advance(2 * DAY)
    (row,) = dropped(fold).rows
    assert (row.kind, row.actor) == ("timer", "Subscription 1") and "no money" in row.failure

    fold.at(Subscription, 1).pay(10)
    fold.retry_dropped()
    assert not fold.dropped and dropped(fold).total == 1, "results have another flag"
    fold.retry_dropped(timers=True)
    assert fold.actor(Subscription, 1).renewals == 1 and not dropped(fold).total
    fold.advance(DAY)
    assert fold.actor(Subscription, 1).renewals == 1 + is_scheduled
    fold.check_replay()


def test_status_counts_them_until_they_are_discarded():
    fold, reports, seconds = Folded(app), [], iter(range(100))
    fold.at(Subscription, 1).start(count=2)
    fold.advance(DAY)
    reporter = FailureReports(reports.append, lambda: next(seconds) * 10**9)
    reporter.poll(fold.machine)
    line = "2 dropped timers can be retried: see `leftfold parked`"
    assert reports[0] == {"warning": f"{line}."}
    assert [*failure_lines(reports[1]["failures"])][-1] == line

    fold.ask_system(requests.DiscardDroppedTimers(None))
    reporter.poll(fold.machine)
    assert line not in failure_lines(reports[-1]["failures"])


@pytest.mark.parametrize(("rules", "kept"), [(OWED_WORK_KEPT - 1, 2), (OWED_WORK_KEPT, 6)])
def test_all_are_kept_but_older_versions_keep_the_last(rules, kept, monkeypatch):
    monkeypatch.setattr(timers, "DROPPED_MAX", 2)
    fold = Folded(app, rules=rules)
    fold.at(Subscription, 1).start(count=6)
    fold.advance(DAY)
    assert dropped(fold).total == kept
    assert fold.ask_system(requests.DiscardDroppedTimers(None)).count == kept


def test_a_retry_of_all_passes_over_those_of_a_deleted_actor(monkeypatch):
    monkeypatch.setattr(requests, "DROPPED_PER_REQUEST", 2)
    fold = Folded(app)
    for key in (1, 2):
        fold.at(Subscription, key).start(count=3)
    fold.advance(DAY)
    fold.at(Subscription, 1).end()
    fold.at(Subscription, 2).pay(15)
    fold.retry_dropped(timers=True)
    assert fold.actor(Subscription, 2).renewals == dropped(fold).total == 3
    fold.check_replay()


def test_they_expire_over_several_entries(monkeypatch):
    monkeypatch.setattr(sweeps, "OWED_PER_ENTRY", 2)
    fold = Folded(app)
    for count in (7, 1):
        fold.at(Subscription, 1).start(count=count)
        fold.advance(DAY)
    fold.at(Subscription, 1).end()

    fold.apply(EntryKind.TIME, Sweep(3_600 * 10**9).encode())
    assert dropped(fold).total == 4
    fold.advance()
    assert dropped(fold).total == 1
    fold.check_replay()


def without_renewals():
    class Subscription(Actor[int]):
        cents: int = 0
        renewals: int = 0

        @command
        def end(self) -> None:
            self.context.delete()

    return App(actors=[Subscription])


@pytest.mark.filterwarnings("ignore:W206")
def test_a_release_must_keep_their_method_until_they_are_discarded():
    fold, later = Folded(app), without_renewals()
    fold.at(Subscription, 1).start()
    fold.advance(DAY)
    with pytest.raises(UpgradeRefused, match=r"1 dropped timer.*leftfold parked"):
        fold.upgrade(later)
    fold.ask_system(requests.DiscardDroppedTimers(None))
    fold.upgrade(later)


def test_a_quarantine_reads_no_item_of_another_actor(monkeypatch):
    fold = Folded(app)
    for key, count in (1, 2), (2, 1), (3, 2):
        fold.at(Subscription, key).start(count=count)
    fold.advance(DAY)
    kept = fold.machine.state.timers
    first, _, second, *_ = (item.timer.owner for item in kept.all_dropped())
    fold.at(Subscription, 1).end()

    with monkeypatch.context() as patch:
        patch.setattr(kept.dropped_timers, "_decode", None)
        for owner in first, second, second:
            kept.forget_dropped_of(owner)
    assert [row.actor for row in dropped(fold).rows] == ["Subscription 3"] * 2


@pytest.mark.parametrize("strict", [False, True])
def test_a_new_actor_with_the_same_key_gets_only_its_own(strict):
    fold = Folded(app, strict=strict)
    subscription = fold.at(Subscription, 1)
    subscription.start()
    fold.advance(DAY)
    subscription.end()
    subscription.start()
    fold.advance(DAY)
    subscription.pay(10)

    with pytest.raises(Rejected, match="deleted"):
        fold.ask_system(requests.RetryDroppedTimers(dropped(fold).rows[0].id))
    fold.retry_dropped(timers=True)

    assert fold.actor(Subscription, 1).renewals == dropped(fold).total == 1
    fold.check_replay()


def test_older_cluster_versions_keep_none():
    fold = Folded(app, rules=7)
    fold.at(Subscription, 1).start()
    fold.advance(DAY)
    assert not fold.machine.state.timers.dropped_timers


def test_a_return_to_an_older_cluster_version_forgets_them():
    fold = Folded(app)
    fold.at(Subscription, 1).start()
    fold.advance(DAY)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", 7).encode())
    assert fold.machine.rules == 7 and not fold.machine.state.timers.dropped_timers
