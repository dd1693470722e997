"""What the machine's thread does besides calling methods, and the records of its stopwatch.

stopwatch.h has the same definitions for C, and says how the time is measured.
"""

from enum import IntEnum
from typing import NamedTuple

FIRST_ACTIVITY_ID = 1 << 16
"""The id of the first activity's row. The rows of methods have message ids, which are lower."""


class Activity(IntEnum):
    """The first rows of the stopwatch."""

    IDLE = 0
    OVERHEAD = 1
    """Taking entries and queries, passing on their outputs, and reports."""
    SYSTEM = 2
    """Sessions, and the requests of workers, web servers and operators."""
    TIMERS = 3
    """Finding the timers and the steps of jobs that are due. Their methods have their own rows."""
    GARBAGE = 4
    FORK = 5
    RELEASE = 6
    RESTORE = 7
    OUTPUT = 8
    """Waiting for room in a ring."""

    @property
    def id(self) -> int:
        """The id of this activity's row."""
        return FIRST_ACTIVITY_ID + self


ACTIVITY_NAMES = {
    Activity.IDLE.id: "idle",
    Activity.OVERHEAD.id: "entries and replies",
    Activity.SYSTEM.id: "system requests",
    Activity.TIMERS.id: "timer scheduling",
    Activity.GARBAGE.id: "garbage collection",
    Activity.FORK.id: "snapshot fork",
    Activity.RELEASE.id: "release",
    Activity.RESTORE.id: "snapshot loading",
    Activity.OUTPUT.id: "blocked output",
}


class TimeRow(NamedTuple):
    """The totals of one method or activity."""

    id: int = 0
    calls: int = 0
    spent_ns: int = 0
    """The time spent here, without the methods that were called from here, which have their own
    rows."""
    max_ns: int = 0
    """The longest call, including the methods that it has called."""
    live_ns: int = 0
    """The part of `spent_ns` that was for live queries."""
    slow_calls: int = 0
    running_since_ns: int = 0
    """When the running call began, by the monotonic clock, or 0 if none is running."""
    recent_ns: int = 0
    """What a recent call took."""
    answer_bytes: int = 0
    """The size of all answers of a query."""


class SlowLap(NamedTuple):
    """A record of something that has kept the thread busy for long. That is one slow call or
    activity, or a *burst* of many short calls. For a burst, the record describes a call of the row
    that took most of its time."""

    id: int
    is_live: bool
    key: bytes
    caller: bytes
    entry: int
    ordinal: int
    began_ns: int
    took_ns: int
    cpu_ns: int
    burst_calls: int
    """How many calls of this lap's row the burst had, or 0 if this is no burst."""
    burst_calls_ns: int
    is_ongoing: bool
    answer_bytes: int
    scanned: int
    """How many actors the large lookups of a query have examined."""
    scan_advice: bytes
    costs: tuple[int, ...]
    """The counts of hidden work, indexed by `Cost` (protocol/hidden_costs.py)."""
