"""A lease is short only if its class declares that, and its worker renews it."""

import pytest
from apps.neighbors import Team, app

from leftfold import DefinitionError, Folded, effect
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import LEASES_RENEWED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.system_requests import LeaseEffect, RenewLeases


def running(*, renews=True, **options):
    fold = Folded(app, **options)
    key = fold.at(Team, "acme").export()
    fold.ask_system(LeaseEffect(key, renews=renews))
    return fold, key


def seconds_left(fold, key):
    seconds = 0
    while fold.machine.state.timers.effect_with(key).phase == "running":
        fold.advance(seconds=0.5)
        seconds += 0.5
    return seconds


@pytest.mark.parametrize(
    ("rules", "renews", "seconds"),
    [(LEASES_RENEWED, True, 3), (LEASES_RENEWED, False, 60), (LEASES_RENEWED - 1, True, 60)],
)
def test_a_worker_that_renews_gets_a_short_lease_since_leases_renewed(rules, renews, seconds):
    assert seconds_left(*running(rules=rules, renews=renews, strict=False)) == seconds


def test_a_class_without_the_option_keeps_its_whole_lease():
    fold = Folded(app)
    [key] = fold.at(Team, "acme").mail()
    fold.ask_system(LeaseEffect(key, renews=True))
    fold.ask_system(RenewLeases([(key, 1)]))

    assert seconds_left(fold, key) == 30


def test_only_the_running_attempt_can_renew():
    fold, key = running()
    for _ in range(5):
        fold.advance(seconds=2)
        assert fold.ask_system(RenewLeases([("gone", 1), (key, 1)])).changed
    assert seconds_left(fold, key) == 3

    assert not fold.ask_system(RenewLeases([(key, 1)])).changed
    fold.advance(seconds=1)
    assert fold.ask_system(LeaseEffect(key, renews=True)).effect.attempts == 2
    assert not fold.ask_system(RenewLeases([(key, 1)])).changed


@pytest.mark.parametrize(
    ("kind", "outage_s"),
    [(EntryKind.TERM_START, 2), (EntryKind.TERM_START, 9), (EntryKind.TIME, 9)],
)
def test_the_timeout_starts_over_after_an_outage(kind, outage_s):
    fold, key = running()
    fold.time_ns += outage_s * 10**9
    fold.apply(kind, b"")

    assert seconds_left(fold, key) == 3
    fold.check_replay()


def test_timers_that_are_always_late_do_not_keep_a_dead_workers_lease():
    fold, key = running()
    phases = []
    for _ in range(2):
        fold.time_ns += 4 * 10**9
        fold.apply(EntryKind.TIME, b"")
        phases.append(fold.machine.state.timers.effect_with(key).phase)

    assert phases == ["running", "paused"]


def test_an_older_cluster_version_stores_no_end_of_an_outage():
    fold, _ = running()
    fold.apply(EntryKind.TERM_START, b"")
    assert b"resumed_ns" in b"".join(fold.machine.snapshot())
    fold.apply(EntryKind.UPGRADE, BuildRecord("", LEASES_RENEWED - 1).encode())
    fold.apply(EntryKind.TERM_START, b"")

    assert b"resumed_ns" not in b"".join(fold.machine.snapshot())


@pytest.mark.parametrize("seconds", [2, 30, "5", True])
def test_a_wrong_timeout_is_refused(seconds):
    with pytest.raises(DefinitionError, match="at least 3 seconds, and less than lease_s"):
        effect(heartbeat_timeout_s=seconds)
