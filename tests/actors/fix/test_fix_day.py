"""The end of a trading day, other resets, and what operators can do."""

import random
import re
from datetime import UTC, datetime, time, timedelta

import pytest
from campaign_length import rounds
from fix_daily import Member, app
from fix_desk import NewOrder, Report
from fix_engines.engine import Engine
from fix_engines.peers import FoldedPeer

from leftfold import Actor, App, DefinitionError, Folded, Rejected, fix
from leftfold.actors.fix import outbox
from leftfold.actors.fix.records import FixHangUp
from leftfold.runtime.fix.requests import Translator
from leftfold.testing import FixMember

TRANSLATOR = Translator(Member, "VENUE")
LONDON = fix.Hours(time(8), time(17, 30), zone="Europe/London", weekdays=range(5))
WEEKLY = fix.Hours(time(17, 5), time(17), zone="America/New_York", week=(6, 4))
ALL_WEEK = fix.Hours(time(9), time(9), week=(5, 5))


@pytest.fixture
def fold():
    fold = Folded(app)
    yield fold
    assert not fold.machine.failures.counts


def seconds_left(fold):
    return (Member.hours.day(fold.now).end - fold.now).total_seconds()


def notices(fold):
    events = (event.message for event in fold.events)
    return [each.reason for each in events if type(each) is FixHangUp and not each.connection]


def at(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    ("hours", "now", "first_logon", "end"),
    [
        (LONDON, "2026-03-27 17:29", "2026-03-27 08:00", "2026-03-27 17:30"),
        (LONDON, "2026-03-27 17:30", "2026-03-30 07:00", "2026-03-30 16:30"),
        (WEEKLY, "2026-03-03 12:00", "2026-03-01 22:05", "2026-03-06 22:00"),
        (WEEKLY, "2026-03-06 22:00", "2026-03-08 21:05", "2026-03-13 21:00"),
        (ALL_WEEK, "2026-03-07 09:00", "2026-03-07 09:00:10", "2026-03-14 09:00"),
        (Member.hours, "2026-03-08 12:00", "2026-03-07 22:00:10", "2026-03-08 21:00"),
        (fix.Hours(time(22), time(6)), "2026-01-01 07:00", "2026-01-01 22:00", "2026-01-02 06:00"),
    ],
)
def test_hours_follow_weekends_and_clock_changes(hours, now, first_logon, end):
    assert hours.day(at(now))[1:] == (at(first_logon), at(end))


@pytest.mark.parametrize(
    "mistake",
    [
        {"zone": "London"},
        {"weekdays": []},
        {"weekdays": "MO"},
        {"margin": timedelta(days=1)},
        {"week": 6},
        {"week": (6, 7)},
        {"week": (6, 4), "weekdays": [4]},
    ],
)
def test_a_mistake_in_the_hours_is_found_at_once(mistake):
    with pytest.raises(DefinitionError):
        fix.Hours(time(8), time(17), **mistake)


def test_a_session_may_already_have_a_field_named_hours():
    class Old(fix.Session):
        hours: int = 8

    fold = Folded(App(actors=[Old]))
    bank = FixMember(fold, "BANK")
    fold.advance(timedelta(days=2))

    assert bank.is_logged_on and fold.actor(Old, "BANK").hours == 8


def test_a_sessions_own_helpers_do_not_replace_those_of_its_base():
    class Desk(fix.Session):
        @fix.on(NewOrder)
        def order(self, order: NewOrder) -> None:
            self._admit(order.client_id)

        def _admit(self, text: str) -> None:
            raise Rejected(text)

        def _post(self) -> None:
            raise NotImplementedError

    bank = FixMember(Folded(App(actors=[Desk])), "BANK")
    bank.send(NewOrder(client_id="a"))

    assert [each[58] for each in bank.receive()] == ["a"]
    added = {*dir(fix.Session)} - {*dir(Actor)}
    assert not [name for name in added if re.match("_(?!_|fix_)", name)]


def test_only_unconfirmed_reports_come_again_on_the_next_day(fold):
    bank, desk = FixMember(fold, "BANK"), fold.at(Member, "BANK")
    bank.send(NewOrder(client_id="confirmed"))
    fold.advance(seconds=30)
    bank.receive()
    bank.send(NewOrder(client_id="unconfirmed"))
    bank.disconnect()
    bank.receive()
    desk.fill("away")
    fold.advance(timedelta(days=3))
    desk.fill("today")

    bank.log_on(reset=True)

    assert [(each[34], each[11], dict(each.fields).get(97)) for each in bank.receive()] == [
        ("2", "unconfirmed", "Y"),
        ("3", "away", "Y"),
        ("4", "today", None),
    ]
    fold.check_replay(every=5)


def test_a_member_that_answers_at_the_close_gets_nothing_twice(fold):
    bank = FixMember(fold, "BANK", reads=[Report])
    fold.advance(seconds=seconds_left(fold) - 0.5)
    bank.send(NewOrder(client_id="a"))
    fold.advance(seconds=0.5)
    assert bank.receive()[-1][58] == "The trading day has ended" and not bank.is_logged_on

    fold.advance(seconds=10)
    bank.log_on(reset=True)

    assert bank.is_logged_on and bank.receive() == []
    assert fold.at(Member, "BANK").summary() == (["a"], 1)


@pytest.mark.parametrize("offset_s", [-10, -1, 0, 9.9])
def test_a_logon_near_the_end_of_the_day_gets_no_answer(fold, offset_s):
    fold.advance(seconds=seconds_left(fold) + offset_s)
    peer = FoldedPeer(fold, TRANSLATOR)

    assert peer.log_on() is None and "closed" in peer.conversation.reason


def test_a_logon_that_resets_does_not_discard_what_the_last_day_left(fold, monkeypatch):
    monkeypatch.setattr(outbox, "DELIVERY_MAX", 2)
    for id in "abcde":
        fold.at(Member, "BANK").fill(id)
    fold.advance(timedelta(days=1))
    for _ in "12":  # Its first connection of the day fails at once.
        bank = FoldedPeer(fold, TRANSLATOR)
        assert bank.log_on("141=Y|")[34] == "1"
        bank.close()

    bank = FoldedPeer(fold, TRANSLATOR)
    bank.log_on("141=Y|")
    fold.at(Member, "BANK").fill("f")

    reports = [bank.fields() for _ in "abcdef"]
    assert [dict(each)[11] for each in reports] == [*"abcdef"]
    assert [each.count((97, "Y")) for each in reports] == [1, 1, 1, 1, 1, 0]


def trade_through_ends_of_day(seed, skew_s):
    """Bytes are lost now and then, and the member's own reset comes up to `skew_s` early or late."""
    rng, fold = random.Random(seed), Folded(app)
    engine, fills = Engine(fold, TRANSLATOR, asks_for_reset=seed % 3 == 0), []
    for day in range(3):
        fold.advance(seconds=seconds_left(fold) - skew_s - 20)
        reset_at = 20 + skew_s + rng.randint(-skew_s, skew_s)
        for second in range(2 * skew_s + 45):
            if second == reset_at:
                engine.reset()
            if rng.random() < 0.6:
                engine.order(is_lost=rng.random() < 0.1)
            if rng.random() < 0.3:
                fills.append(f"fill {day} {second}")
                fold.at(Member, "BANK").fill(fills[-1])
            engine.drop() if rng.random() < 0.05 else engine.step()
            fold.advance(seconds=1)
        for _ in range(4 * skew_s + 40):
            engine.step()
            fold.advance(seconds=1)

    taken, days = fold.at(Member, "BANK").summary()
    assert days == 3 and len(taken) == len({*taken}) > 20, seed
    assert {*engine.reports} == {*taken, *fills}, seed
    assert not engine.unmarked_repeats and not fold.machine.failures.counts, seed
    return engine, taken


@pytest.mark.later_cases_long
@pytest.mark.parametrize("count", [1, pytest.param(rounds(15) + 2, marks=pytest.mark.campaign)])
def test_whichever_side_resets_first_no_order_runs_twice_and_no_report_is_lost(count):
    for seed in range(count, 2 * count):
        engine, taken = trade_through_ends_of_day(seed, 8)
        assert not engine.rejects and {*engine.orders} - {*taken} <= {*engine.wiped}, seed


def test_a_member_that_keeps_its_numbers_after_a_reset_runs_nothing_again(fold):
    engine = Engine(fold, TRANSLATOR)
    for _ in range(3):
        engine.step()
        engine.order()
        fold.advance(seconds=1)
    engine.step()

    assert fold.at(Member, "BANK").operate("fix_reset") == 3
    engine.order()
    for _ in range(20):
        engine.step()

    assert fold.at(Member, "BANK").summary()[0] == ["0", "1", "2", "3"]
    assert engine.rejects == ["0", "1", "2"]
    assert notices(fold)[0].endswith("Discarded messages that it may have missed: 3")


def test_a_logon_that_resets_during_the_day_says_what_it_discards(fold):
    FixMember(fold, "BANK").disconnect()
    fold.at(Member, "BANK").fill("a")
    bank = FoldedPeer(fold, TRANSLATOR)

    assert bank.log_on("141=Y|")[34] == "1" and bank.is_quiet()

    assert notices(fold) == [
        "BANK: Its Logon reset the numbers. Discarded messages that it may have missed: 1"
    ]


def test_lowering_the_numbers_repeats_reports_but_no_orders(fold):
    engine, desk = Engine(fold, TRANSLATOR), fold.at(Member, "BANK")
    engine.step()
    engine.order()
    engine.order()
    engine.step()

    desk.operate("fix_set_numbers", (2, 3))
    engine.drop()
    engine.next_in, engine.reports = 3, []
    for _ in range(3):
        engine.step()

    assert (engine.reports, engine.rejects) == (["1"], ["0", "1"])
    assert (
        desk.summary()[0] == ["0", "1"] and "4 in and 5 out to 2 in and 3 out" in notices(fold)[0]
    )


def test_the_operator_can_end_the_day(fold):
    bank = FixMember(fold, "BANK")

    fold.at(Member, "BANK").operate("fix_end_day")

    assert not bank.is_logged_on and fold.at(Member, "BANK").summary()[1] == 1
    bank.log_on(reset=True)
    assert not bank.is_logged_on
    fold.advance(seconds=10)
    bank.log_on(reset=True)
    assert bank.is_logged_on


def test_listing_and_mistakes_leave_no_session_behind(fold):
    FixMember(fold, "FUND").disconnect()
    FixMember(fold, "BANK")
    for action in ("fix_reset", "fix_end_day", "fix_log_out", "fix_set_numbers"):
        with pytest.raises(Rejected):
            fold.at(Member, "BNAK").operate(action)

    listed = fold.at(Member, "").fix_sessions()

    assert [(each.member, each.is_logged_on, each.next_in) for each in listed] == [
        ("BANK", True, 2),
        ("FUND", False, 2),
    ]
    assert listed[0].day_ends == Member.hours.day(fold.now).end
    assert fold.at(Member, "").fix_sessions("BANK") == listed[1:]
    with pytest.raises(KeyError):
        fold.actor(Member, "")


def test_forgetting_covers_what_waits_for_the_next_day(fold):
    fold.at(Member, "BANK").fill("a")
    fold.advance(timedelta(days=2))

    assert [fold.at(Member, "BANK").forget_sent(timedelta(days)) for days in (3, 1)] == [0, 1]
