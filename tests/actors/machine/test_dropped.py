"""Rejected timers and results, and writes that a commit does not keep, never go unseen."""

from datetime import timedelta

import pytest
from dropping import Charge, Order, Wallet, app
from samples.accounts import try_again

from leftfold import Actor, App, Folded, GaveUp, Rejected, command
from leftfold.actors import testing
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state import timers
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages import system_requests
from leftfold.actors.system_messages.system_requests import DiscardDropped, RetryDropped
from leftfold.runtime.logic.failure_reports import FailureReports, failure_lines
from leftfold.testing import AppWarning, Scenario, UpgradeRefused, carry

DROPPED = "W202 Order.charged of Order 'o' was rolled back and dropped.*there is no Wallet 'w'"
quietly = pytest.mark.filterwarnings("ignore:W202")


def paid(fold, key="o", result="receipt"):
    fold.at(Order, key).pay()
    fold.finish(Charge(500), result)
    return fold


@pytest.mark.parametrize(("result", "state"), [("receipt", "paid"), (GaveUp(), "unpaid")])
def test_a_dropped_result_is_reported_and_can_be_retried_after_a_restart(result, state):
    with pytest.warns(AppWarning, match=DROPPED):
        fold = paid(Scenario(app), result=result)
    (row,) = fold.dropped
    assert (row.kind, row.message, row.actor) == ("result", "Charge", "Order 'o'")
    assert row.failure.startswith("A113 Order.charged") and "no Wallet 'w'" in row.failure
    assert (fold.effects, fold.machine.state.timers.by_id) == ([], {})

    fold.restart()
    with pytest.warns(AppWarning, match=DROPPED):
        fold.retry_dropped()
    fold.at(Wallet, "w").open()
    fold.retry_dropped()
    assert (fold.actor(Order, "o").state, fold.actor(Wallet, "w").points) == (state, 1)
    assert fold.dropped == []
    fold.check_replay()


@quietly
def test_a_returned_post_is_kept_too():
    shop, bank = Folded(app), Folded(app)
    shop.at(Order, "o").refund()
    carry({"shop": shop, "bank": bank})
    assert [row.kind for row in shop.dropped] == ["returned post"]
    shop.at(Wallet, "w").open()
    shop.retry_dropped()
    assert (shop.actor(Order, "o").state, shop.dropped) == ("not refunded", [])


def test_a_timer_and_a_result_of_version_6_are_reported_but_not_kept():
    with pytest.warns(AppWarning, match=DROPPED):
        assert paid(Folded(app, rules=6)).machine.state.timers.dropped == {}
    fold = Folded(app)
    fold.at(Order, "o").remind_later()
    with pytest.warns(AppWarning, match="W202 Order.remind of Order 'o'"):
        fold.advance(timedelta(seconds=1))
    assert fold.dropped == []


@quietly
def test_all_are_kept_and_a_retry_passes_over_those_of_deleted_actors(monkeypatch):
    monkeypatch.setattr(timers, "DROPPED_MAX", 2)
    monkeypatch.setattr(system_requests, "DROPPED_PER_REQUEST", 2)
    fold = Folded(app)
    for key in "abcdefg":
        paid(fold, key)
    for key in "abe":
        fold.at(Order, key).cancel()
    fold.at(Wallet, "w").open()
    fold.retry_dropped()
    assert [row.actor for row in fold.dropped] == ["Order 'a'", "Order 'b'", "Order 'e'"]
    assert fold.actor(Wallet, "w").points == 4
    fold.check_replay()


@quietly
def test_version_15_keeps_only_the_newest_and_none_reaches_a_deleted_actor(monkeypatch):
    monkeypatch.setattr(timers, "DROPPED_MAX", 2)
    fold = Folded(app, rules=15)
    for key in "abc":
        paid(fold, key)
    fold.at(Order, "b").cancel()
    fold.at(Wallet, "w").open()
    with pytest.raises(Rejected, match="its actor was deleted"):
        fold.ask_system(RetryDropped(fold.dropped[0].id))
    fold.retry_dropped()
    assert [row.actor for row in fold.dropped] == ["Order 'b'"]
    assert (fold.ask_system(DiscardDropped(None)).count, fold.dropped) == (1, [])


@quietly
@pytest.mark.parametrize(
    ("at_deletion", "at_retry", "is_delivered"),
    [(8, 8, False), (7, 8, False), (7, 7, True), (8, 7, True)],
)
def test_only_version_7_lets_one_reach_a_new_actor_with_the_same_key(
    at_deletion, at_retry, is_delivered
):
    fold = paid(Folded(app, rules=at_deletion))
    fold.machine = Machine.restore(app, None, fold.machine.seed, list(fold.machine.snapshot()))
    fold.at(Order, "o").cancel()
    fold.apply(EntryKind.UPGRADE, BuildRecord("", at_retry).encode())
    chunks = list(fold.machine.snapshot())
    assert (b"is_orphaned" in b"".join(chunks)) != is_delivered
    fold.machine = Machine.restore(app, None, fold.machine.seed, chunks)
    fold.at(Order, "o").remind_later()
    fold.at(Wallet, "w").open()

    fold.retry_dropped()

    assert (fold.actor(Order, "o").state == "paid") == (not fold.dropped) == is_delivered


@quietly
def test_a_build_without_their_classes_needs_consent():
    class Order(Actor[str]):
        state: str = ""

        @command
        def pay(self) -> None: ...

    fold = paid(Folded(app))
    with pytest.raises(UpgradeRefused, match="Charge is gone, and has 1 dropped result"):
        fold.upgrade(App(actors=[Order, Wallet]))
    try_again(fold, drop_values=True)
    with pytest.raises(Rejected, match="no method that can take this timer or result"):
        fold.ask_system(RetryDropped(fold.dropped[0].id))


def test_a_replica_prints_it_and_status_shows_it(monkeypatch):
    monkeypatch.setattr(testing, "warn_of_drops", lambda *_: None)
    reports = []
    FailureReports(reports.append).poll(paid(Folded(app)).machine)
    summary, printed = reports
    assert "Order.charged was rejected at 4.0, for Order 'o'" in printed["warning"]
    assert [*failure_lines(summary["failures"])] == [
        "Order.charged was rejected and dropped once, at 4.0: Rejected: there is no Wallet 'w' (A113)",
        "1 dropped result can be retried: see `leftfold parked`",
    ]


def test_a_post_that_returns_to_a_deleted_actor_is_reported_but_not_raised():
    shop, reports = Scenario(app), []
    shop.at(Order, "o").refund()
    shop.at(Order, "o").cancel()
    shop.return_post(shop.posts[0])
    FailureReports(reports.append).poll(shop.machine)
    assert reports[0]["failures"]["counts"] == {"Order.not_refunded": 1}
    assert reports[1]["handler_failed"]["code"] == "A112"
