"""A job with filters counts the actors that it could not examine, and never visits them."""

import pytest
from apps.betting import Bet, Market, app

from leftfold import Folded, Rejected
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.failure import Code
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.job_requests import ListJobs, RetryJob
from leftfold.actors.system_messages.system_requests import ReleaseActor


def test_they_count_as_failed_even_after_a_retry():
    fold = Folded(app, strict=False)
    fold.at(Market, "cup").place(0, 3)
    bets, quarantine = fold.app.actor_type(Bet), Quarantine(1, 0, "A110", "Bet.pay", "differs")

    def put_in_quarantine(key):
        record = QuarantineRecord(bets.id, bets.encode_key(key), quarantine)
        fold.apply(EntryKind.QUARANTINE, record.encode())

    put_in_quarantine(0)
    id = fold.at(Market, "cup").settle("home")
    put_in_quarantine(1)
    fold.run_jobs()
    for key in (0, 1):
        assert fold.ask_system(ReleaseActor(bets.id, bets.encode_key(key), 1, False)).changed
    fold.retry_job(id)

    assert fold.at(Market, "cup").ended() == [(1, 0, 2, 0, 0), (2, 0, 1, 0, 0)]
    assert [fold.actor(Bet, key).payments for key in range(3)] == [0, 1, 1]
    (miss,) = fold.ask_system(ListJobs(id=id)).rows[0].misses
    assert miss.actor == "Bet 0" and "quarantined" in miss.reason
    with pytest.raises(Rejected, match="may not match its filters"):
        fold.ask_system(RetryJob(id))
    fold.check_replay()


@pytest.mark.parametrize(("rules", "count"), [(7, 3), (8, 2)])
def test_a_quarantine_takes_an_actor_out_of_the_indexes(rules, count):
    fold = Folded(app, rules=rules, strict=False)
    fold.at(Market, "cup").place(0, 3)
    bets, quarantine = fold.app.actor_type(Bet), Quarantine(1, 0, "A108", "Bet.pay", "differs")
    record = QuarantineRecord(bets.id, bets.encode_key(0), quarantine)

    fold.apply(EntryKind.QUARANTINE, record.encode())

    assert fold.machine.read(lambda: Bet.count(market="cup")) == count


@pytest.mark.parametrize(("code", "count"), [(Code.LOST_STATE, 3), (Code.DIFFERENT_STATES, 2)])
def test_an_actor_that_is_read_back_stays_in_the_indexes(code, count):
    fold = Folded(app, strict=False)
    fold.at(Market, "cup").place(0, 3)
    bets, quarantine = fold.app.actor_type(Bet), Quarantine(1, 0, str(code), "Bet.pay", "differs")
    record = QuarantineRecord(bets.id, bets.encode_key(0), quarantine)

    for _ in range(2):
        fold.apply(EntryKind.QUARANTINE, record.encode())

        assert fold.machine.read(lambda: Bet.count(market="cup")) == count
