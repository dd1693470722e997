"""When the states are compared between snapshots."""

from leftfold.runtime.consensus.divergence.check_schedule import CheckSchedule
from leftfold.runtime.protocol.release import Installation, Release
from leftfold.runtime.replica.config import NS_PER_S

OWN = Installation(Release("0.7.0", "3.13.1"), "0000000a")
BUMPED = Installation(OWN.release, "0000000b")
DAY_S = 86_400


def checks(schedule, times_s, *, is_busy=True, serving=(2,), digest_s=0):
    """The times at which a leader proposes a CHECK."""
    proposed = []
    for now_s in times_s:
        now_ns, applied = now_s * NS_PER_S, now_s if is_busy else 1
        schedule.poll(now_ns)
        if schedule.is_due(now_ns, applied, serving, digest_s * NS_PER_S):
            schedule.proposed(applied, now_ns, serving)
            proposed.append(now_s)
    return proposed


def test_equal_replicas_are_compared_daily_unless_nothing_has_happened():
    days = range(0, 3 * DAY_S, 3600)
    assert checks(CheckSchedule(OWN, {2: OWN}), days) == [DAY_S, 2 * DAY_S]
    assert checks(CheckSchedule(OWN, {2: OWN}), days, is_busy=False) == [DAY_S]


def test_daily_restarts_do_not_put_it_off():
    assert checks(CheckSchedule(OWN, {2: OWN}, has_restarted=True), range(600)) == [60]


def test_a_lasting_difference_is_checked_ever_less_often():
    times = checks(CheckSchedule(OWN, {2: BUMPED}), range(5000))
    assert times[:3] == [1, 2, 3] and times[-1] - times[-2] == 600
    assert checks(CheckSchedule(OWN, {2: BUMPED}), range(120), digest_s=10) == [50, 100]


def test_a_replica_that_has_differed_is_compared_once_it_serves_again():
    linked = {2: BUMPED, 3: OWN}
    schedule = CheckSchedule(OWN, linked)
    assert checks(schedule, range(10), is_busy=False) == [1]
    linked[2] = OWN
    assert checks(schedule, range(10, 20), serving=(3,)) == []
    assert checks(schedule, range(20, 30)) == [20]


def test_an_older_release_is_judged_by_its_python():
    assert Installation.read(str(OWN)) == OWN and Release.read(str(OWN)) == OWN.release
    assert not Installation.read("leftfold 0.6.0 on Python 3.13.1").differs_from(OWN)
    assert Installation.read("leftfold 0.6.0 on Python 3.12.1").differs_from(OWN)
