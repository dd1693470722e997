"""A session as its app and its member see it, in `Folded`."""

from datetime import timedelta
from decimal import Decimal

import fix_quiet
import pytest
from fix_desk import Book, Member, NewOrder, News, Report, app

from leftfold import Folded, Rejected
from leftfold.actors.fix import session
from leftfold.testing import CommandFailed, FixMember, simulate


@pytest.fixture
def fold(monkeypatch):
    """It is replayed before any patches are undone."""
    fold = Folded(app)
    yield fold
    fold.check_replay(every=7)


def member(fold, name="BANK"):
    return FixMember(fold, name, reads=[Report, News])


def ids(messages):
    return [message.client_id for message in messages]


def test_an_order_is_answered_by_another_actor(fold):
    bank = member(fold)

    bank.send(NewOrder(client_id="a", price=Decimal("1.0850")))

    (report,) = bank.receive()
    assert (report.client_id, str(report.price)) == ("a", "1.0850")
    assert {event.to for event in fold.events} == {()}


def test_a_rejected_order_is_rolled_back_but_uses_its_number(fold):
    bank = member(fold)

    bank.send(NewOrder(client_id="a", symbol="CLOSED"))
    bank.send(NewOrder(client_id="b"))

    reject, report = bank.receive()
    assert (reject.type, reject[45], reject[58]) == ("j", "2", "the market is closed")
    assert (reject[372], reject[379], report.order_id) == ("D", "a", "1")
    assert dict(fold.actor(Member, "BANK").taken) == {"b": 1}


@pytest.mark.parametrize("symbol", ["BUG", "WRONG"])
def test_a_bug_becomes_a_reject_that_tells_the_member_nothing_of_it(fold, symbol):
    bank = member(fold)

    with pytest.raises(CommandFailed):
        bank.send(NewOrder(client_id="a", symbol=symbol))
    bank.send(NewOrder(client_id="b"))

    reject, report = bank.receive()
    assert (reject.type, reject[58], reject[379]) == ("j", "Internal error", "a")
    assert report.client_id == "b" and fold.actor(Book, "main").trades == 1


def test_a_handler_is_a_command_too(fold):
    bank = member(fold)

    fold.at(Member, "BANK").order(NewOrder(client_id="by phone"))
    with pytest.raises(Rejected, match="closed"):
        fold.at(Member, "BANK").order(NewOrder(client_id="late", symbol="CLOSED"))

    assert ids(bank.receive()) == ["by phone"]


def test_a_member_that_was_away_gets_its_reports_but_no_stale_news(fold, monkeypatch):
    monkeypatch.setattr(session, "PAGE_NUMBERS", 2)
    bank = member(fold)
    bank.disconnect()
    for id in "abcde":
        fold.at(Member, "BANK").order(NewOrder(client_id=id))
        fold.at(Member, "BANK").announce(["stale"])

    bank.log_on()

    assert ids(bank.receive()) == [*"abcde"]
    assert fold.at(Member, "BANK").counts() == (5, 5, 2, 1)


def test_only_so_many_messages_are_kept(fold, monkeypatch):
    monkeypatch.setattr(Member, "kept_max", 2)
    bank = member(fold)
    bank.disconnect()
    for id in "abcde":
        fold.at(Member, "BANK").order(NewOrder(client_id=id))

    bank.log_on()

    assert ids(bank.receive()) == [*"de"]


def test_old_messages_are_forgotten_and_a_resend_skips_them(fold):
    bank, desk = member(fold), fold.at(Member, "BANK")
    bank.disconnect()
    for id in "abc":
        desk.order(NewOrder(client_id=id))
        fold.advance(timedelta(days=1))

    assert [desk.forget_sent(timedelta(days=days)) for days in (4, 2, 2)] == [0, 2, 0]
    bank.log_on()

    assert ids(bank.receive()) == ["c"]


def test_forgetting_every_message_keeps_the_member_logged_on(fold):
    bank = member(fold)
    bank.send(NewOrder(client_id="a"))

    assert fold.at(Member, "BANK").forget_sent() == 1
    assert not fold.actor(Member, "BANK").fix.kept
    bank.send(NewOrder(client_id="b"))

    assert ids(bank.receive()) == ["a", "b"]


def test_a_session_that_keeps_the_most_messages_forgets_them_in_one_command():
    fold = Folded(app)
    member(fold).disconnect()
    state = fold.actor(Member, "BANK").fix
    state.kept.update(dict.fromkeys(range(2, Member.kept_max + 2), ("8", "", 0)))

    assert fold.at(Member, "BANK").forget_sent() == Member.kept_max


def test_dropping_a_message_takes_one_step_however_many_numbers_came_before(monkeypatch):
    fold = Folded(app)
    monkeypatch.setattr(Member, "kept_max", 1)
    member(fold).disconnect()
    state = fold.actor(Member, "BANK").fix
    state.next_out = first = 10**15  # As if prices had used up the others.

    for id in "abc":
        fold.at(Member, "BANK").order(NewOrder(client_id=id))

    state = fold.actor(Member, "BANK").fix
    assert (state.forgotten, list(state.kept)) == (first + 1, [first + 2])


def test_published_messages_are_conflated_by_topic(fold):
    bank, desk = member(fold), fold.at(Member, "BANK")

    desk.announce(["a1", "a2", "a3"], "a")
    desk.announce(["b1", "b2"], "b")
    first = bank.receive()
    fold.advance(seconds=1)
    desk.announce(["a4"], "a")

    assert [news.headline for news in first] == ["a1"]
    assert [news.headline for news in bank.receive()] == ["a3", "b2", "a4"]


def test_the_app_may_refuse_a_logon(fold):
    barred = member(fold, "BARRED")

    (logout,) = barred.receive()
    assert (logout.type, logout[58], barred.is_logged_on) == ("5", "suspended", False)
    assert fold.at(Member, "BARRED").counts() == (0, 0, 0, 0)


def test_a_bug_in_disconnected_does_not_lock_the_member_out(fold):
    clumsy = member(fold, "CLUMSY")
    with pytest.raises(CommandFailed):
        clumsy.disconnect()

    assert not fold.actor(Member, "CLUMSY").is_logged_on
    clumsy.log_on()
    assert clumsy.is_logged_on


def test_a_reset_logs_the_member_out_and_starts_both_sequences_again(fold):
    bank = member(fold)
    bank.send(NewOrder(client_id="a"))

    fold.at(Member, "BANK").end_day()

    assert bank.receive()[-1].type == "5" and not bank.is_logged_on
    next_day = member(fold)
    assert next_day.is_logged_on and next_day.receive() == []


def test_a_message_that_could_never_be_resent_fails_at_once(fold):
    with pytest.raises(CommandFailed, match="at most 30000"):
        fold.at(Member, "AWAY").order(NewOrder(client_id="x" * 30_000))


@pytest.mark.long
def test_no_arguments_make_a_command_of_the_session_fail():
    simulate(fix_quiet.app, histories=30)
