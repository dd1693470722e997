"""Log time never goes back. It jumps forward to the wall clock, and runs at half speed while it is
ahead."""

import pytest

from leftfold.runtime.replica.clock import NEAR_NS, LogTime, WallTime

SECOND_NS = 10**9
HOUR_NS = 3600 * SECOND_NS
DAY_NS = 24 * HOUR_NS
NOW_NS = 20_000 * DAY_NS


def exactly(ns: int) -> WallTime:
    return WallTime(ns, ns)


def test_a_term_starts_at_the_clock_or_where_the_log_ends() -> None:
    quiet_month = LogTime.start_term(50, NOW_NS - 40 * DAY_NS, exactly(NOW_NS))
    assert (quiet_month.at(50), quiet_month.halvings) == (NOW_NS, 0)

    set_back = LogTime.start_term(50, NOW_NS, exactly(NOW_NS - DAY_NS))
    assert (set_back.at(50), set_back.halvings) == (NOW_NS, 1)

    assert LogTime.start_term(50, 0, exactly(NOW_NS)).at(50) == NOW_NS, "an empty log"


def test_log_time_behind_the_clock_jumps_forward() -> None:
    """After a suspend, or when chrony sets the clock after boot."""
    log_time = LogTime.start_term(0, 0, exactly(NOW_NS))

    log_time.follow(SECOND_NS, exactly(NOW_NS + HOUR_NS))

    assert log_time.at(SECOND_NS) == NOW_NS + HOUR_NS
    assert log_time.at(2 * SECOND_NS) == NOW_NS + HOUR_NS + SECOND_NS


def test_log_time_ahead_of_the_clock_meets_it_after_twice_the_time() -> None:
    """After a clock was eight hours ahead for a while, log time is back in step in sixteen
    hours."""
    log_time = LogTime.start_term(0, 0, exactly(NOW_NS + 8 * HOUR_NS))
    last_ns = log_time.at(0)
    for minute in range(17 * 60):
        now_ns = minute * 60 * SECOND_NS
        log_time.follow(now_ns, exactly(NOW_NS + now_ns))
        assert log_time.at(now_ns) >= last_ns, "it never goes back"
        last_ns = log_time.at(now_ns)
        assert log_time.halvings == (minute < 16 * 60)

    assert abs(last_ns - (NOW_NS + now_ns)) <= NEAR_NS


def test_log_time_is_left_alone_near_the_clock_and_between_clocks_that_disagree() -> None:
    log_time = LogTime.start_term(0, 0, exactly(NOW_NS))
    for wall in (exactly(NOW_NS + NEAR_NS), exactly(NOW_NS - NEAR_NS), WallTime(0, 1 << 62)):
        log_time.follow(0, wall)
        assert log_time == LogTime(NOW_NS, 0)


def test_log_time_does_not_go_back_with_a_monotonic_reading_from_before_the_term() -> None:
    assert LogTime(base_log_ns=1000, base_monotonic_ns=50).at(40) == 1000


@pytest.mark.parametrize("halvings", [0, 1])
def test_reached_at_is_within_a_microsecond_of_when_log_time_gets_there(halvings: int) -> None:
    log_time = LogTime(1000, 50, halvings)
    due_ns = log_time.reached_at(7000)

    assert log_time.at(due_ns) == 7000
    assert log_time.at(due_ns - (1000 << halvings)) == 6000
    assert log_time.at(log_time.reached_at(7001)) == 8000
