"""An effect that is given up without the app's knowledge is kept, and can be retried with its key."""

import pytest
from apps.unheard import Charge, Mail, Text, User, app
from attrs import evolve

from leftfold import ActorFailed, Folded, Rejected
from leftfold.actors.machine import sweeps
from leftfold.actors.machine_state import timers
from leftfold.actors.machine_state.pending_effects import Outcome
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import GIVEN_UP_EFFECTS_KEPT, OWED_WORK_KEPT
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import MemoryWait, Sweep
from leftfold.actors.system_messages import effect_requests
from leftfold.actors.system_messages import system_requests as requests

pytestmark = pytest.mark.filterwarnings("ignore:.*W209")
SECOND_NS = 10**9


def count(fold, cls):
    counts = fold.ask_system(effect_requests.CountEffects()).classes
    return next(each for each in counts if each.name == cls.__name__)


def kept(fold, cls=Mail):
    rows = fold.ask_system(effect_requests.ListGivenUp(fold.app.id_of(cls), 0, 100)).rows
    return [row.key for row in rows]


def given_up(*users):
    fold = Folded(app)
    keys = [fold.at(User, user).mail() for user in users]
    fold.advance(seconds=60)
    return fold, keys


def retry(fold, *keys):
    return fold.ask_system(effect_requests.RetryGivenUp([*keys])).count


def test_a_retry_has_the_same_key_and_a_new_period():
    fold, [key] = given_up("ann")
    assert kept(fold) == [key] and fold.effects == []
    fold.check_replay()

    assert retry(fold, key) == 1 and retry(fold, key) == 0
    assert kept(fold) == [] and fold.effects == [Mail("ann")]
    fold.advance(seconds=59)
    assert fold.ask_system(requests.LeaseEffect(key)).effect.attempts == 1
    fold.ask_system(requests.FailEffect(key, 1, "no such user", permanent=True))
    fold.advance()

    [row] = fold.ask_system(effect_requests.ListGivenUp(fold.app.id_of(Mail), 0, 100)).rows
    assert (row.key, row.attempts, row.last_error) == (key, 1, "no such user")
    fold.check_replay()


def test_an_effect_that_the_app_knows_about_is_not_kept():
    fold = Folded(app)
    ann = fold.at(User, "ann")
    ann.charge()
    ann.cancel(ann.mail())
    fold.advance(seconds=60)

    assert fold.actor(User, "ann").failed_charges == 1
    assert not fold.machine.state.timers.given_up
    assert fold.machine.state.timers.effects.newly_given_up == {fold.app.id_of(Charge): 1}


def test_a_late_result_shows_that_no_retry_is_needed():
    fold, [key, other] = given_up("ann", "bob")

    assert not fold.ask_system(requests.FinishEffect(key, Outcome(0, 0, b""))).changed
    assert kept(fold) == [other]


def test_a_retry_never_reaches_a_new_actor_with_the_same_key():
    fold, [key, other] = given_up("ann", "bob")
    fold.at(User, "ann").leave()
    fold.at(User, "ann").greet()

    rows = fold.ask_system(effect_requests.ListGivenUp(fold.app.id_of(Mail), 0, 100)).rows
    assert {row.key: row.obstacle for row in rows} == {key: "its actor was deleted", other: ""}
    with pytest.raises(Rejected, match="its actor was deleted"):
        retry(fold, key)
    assert retry(fold, key, other) == 1 and kept(fold) == [key]
    fold.check_replay()
    assert fold.ask_system(effect_requests.DiscardGivenUp([key, other])).count == 1
    assert not fold.machine.state.timers.given_up


def test_a_named_key_is_never_pending_twice_or_kept_twice():
    fold = Folded(app)
    key = fold.at(User, "ann").mail("welcome")
    fold.advance(seconds=60)
    fold.at(User, "ann").mail("welcome")

    with pytest.raises(Rejected, match="another effect with its key is pending"):
        retry(fold, key)
    fold.advance(seconds=60)
    assert kept(fold) == [key]


@pytest.mark.parametrize("strict", [True, False])  # Only a strict machine leaves it to Python.
def test_a_named_key_that_succeeds_later_cannot_be_retried(strict):
    fold = Folded(app, strict=strict)
    key = fold.at(User, "ann").mail("welcome")
    fold.advance(seconds=60)
    fold.at(User, "ann").mail("welcome")

    assert fold.ask_system(requests.FinishEffect(key, Outcome(0, 0, b""))).changed
    assert kept(fold) == []
    fold.check_replay()


@pytest.mark.parametrize(("rules", "forgotten"), [(OWED_WORK_KEPT - 1, 1), (OWED_WORK_KEPT, 0)])
def test_only_older_cluster_versions_limit_each_class(monkeypatch, rules, forgotten):
    monkeypatch.setattr(timers, "GIVEN_UP_MAX", 2)
    fold = Folded(app, rules=rules)
    text = fold.at(User, "ann").text()
    mails = [fold.at(User, "ann").mail() for _ in range(3)]
    fold.advance(seconds=60)

    assert kept(fold) == mails[forgotten:] and kept(fold, Text) == [text]
    fold.check_replay()


def test_older_cluster_versions_keep_none():
    fold = Folded(app, rules=GIVEN_UP_EFFECTS_KEPT - 1)
    fold.at(User, "ann").mail()
    fold.advance(seconds=60)

    assert not fold.machine.state.timers.given_up


def test_a_return_to_an_older_cluster_version_forgets_them():
    fold, _ = given_up("ann")
    record = evolve(BuildRecord.read(fold.machine.state.build), rules=GIVEN_UP_EFFECTS_KEPT - 1)
    fold.apply(EntryKind.UPGRADE, record.encode())

    assert fold.machine.rules == record.rules and not fold.machine.state.timers.given_up


def test_the_counts_follow_the_oldest_pending_effect():
    fold = Folded(app)
    first = fold.at(User, "ann").mail()
    fold.advance(seconds=10)
    second = fold.at(User, "bob").mail()
    before = count(fold, Mail)
    fold.ask_system(requests.FinishEffect(first, Outcome(0, 0, b"")))
    after = count(fold, Mail)

    assert (before.pending, before.next_ready, before.period_ns) == (2, first, 60 * SECOND_NS)
    assert (after.pending, after.next_ready) == (1, second)
    assert after.oldest_ns - before.oldest_ns == 10 * SECOND_NS
    assert count(fold, Text).pending == 0


def test_a_bulk_retry_ends_pauses_but_no_lease():
    fold = Folded(app)
    keys = running, paused = [fold.at(User, "ann").mail() for _ in range(2)]
    for key in keys:
        fold.ask_system(requests.LeaseEffect(key))
    fold.ask_system(requests.FailEffect(paused, 1, "down"))

    assert fold.ask_system(effect_requests.RetryEffects(keys)).count == 1
    assert [row.phase for row in fold.ask_system(requests.ListEffects()).rows] == [
        "running",
        "ready",
    ]
    assert fold.ask_system(effect_requests.GiveUpEffects(keys)).count == 2
    fold.advance()
    assert kept(fold) == [paused] and count(fold, Mail).pending == 1
    fold.advance(seconds=30)
    fold.advance()
    assert kept(fold) == [paused, running]
    fold.check_replay()


@pytest.mark.parametrize("strict", [True, False])
def test_an_effect_that_its_actor_cancels_afterward_cannot_be_retried(strict):
    fold = Folded(app, strict=strict)
    key, other = (fold.at(User, user).mail() for user in ("ann", "bob"))
    fold.advance(seconds=60)

    fold.at(User, "ann").cancel(key)
    with pytest.raises(ActorFailed, match="belongs to User 'bob'"):
        fold.at(User, "ann").cancel(other)

    assert kept(fold) == [other] and retry(fold, key) == 0
    fold.check_replay()


def test_a_deletion_orphans_the_effects_of_that_actor_but_not_of_its_successor():
    fold, [old, other] = given_up("ann", "bob")
    fold.at(User, "ann").leave()
    new = fold.at(User, "ann").mail()
    fold.advance(seconds=60)

    assert retry(fold, old, other, new) == 2 and kept(fold) == [old]
    fold.check_replay()


def test_pages_from_either_end_have_the_same_order():
    fold, keys = given_up(*"abcdefg")
    for skip in range(9):
        page = fold.ask_system(effect_requests.ListGivenUp(fold.app.id_of(Mail), skip, 3))
        assert [row.key for row in page.rows] == keys[skip : skip + 3]


def test_entries_after_a_sweep_forget_what_it_had_no_time_for(monkeypatch):
    monkeypatch.setattr(sweeps, "OWED_PER_ENTRY", 2)
    fold, _ = given_up(*"abcdefg")
    for user in "abcdefg":
        fold.at(User, user).leave()
    fold.advance(seconds=600)
    recent = fold.at(User, "ann").mail()
    fold.advance(seconds=60)

    fold.apply(EntryKind.TIME, Sweep(600 * SECOND_NS).encode())
    assert len(kept(fold)) == 4
    fold.advance()
    assert kept(fold) == [recent]
    fold.check_replay()


def test_a_wait_for_memory_ends_a_backoff_but_gives_nothing_up():
    fold = Folded(app)
    key = fold.at(User, "ann").mail()
    fold.ask_system(requests.LeaseEffect(key))
    fold.ask_system(requests.FailEffect(key, 1, "down"))

    for seconds in 30, 60:
        fold.time_ns += seconds * SECOND_NS
        fold.apply(EntryKind.TIME, MemoryWait().encode())
        assert [row.phase for row in fold.ask_system(requests.ListEffects()).rows] == ["ready"]
    fold.check_replay()


def test_a_deletion_finds_its_effects_after_many_others_were_given_up():
    fold = Folded(app)
    text = fold.at(User, "ann").text()
    for user in ["ann", "bob"] * 10:
        mail = fold.at(User, user).mail("welcome")
        fold.advance(seconds=60)

    fold.at(User, "ann").leave()
    fold.at(User, "ann").greet()

    assert retry(fold, text, mail) == 1 and kept(fold, Text) == [text]
    fold.check_replay()
