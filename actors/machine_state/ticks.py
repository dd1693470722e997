"""Which timers are *ticks*: the runs of a schedule with a period of a second or less, and the timers
that set themselves again that soon.

A game beyond its capacity always has a tick due, so requests cannot wait for ticks as they do for other
timers (runtime/consensus/proposing/timers_first.py). A timer is marked when it is set, from cluster
version 16 on. The mark is replicated, since it decides which timers may give way (machine/due_timers.py).
"""

from enum import IntEnum

from msgspec import UNSET, UnsetType

from ..limits import SECOND_NS
lazy from .timers import Schedule

TICK_NS_MAX = SECOND_NS
EVERY_SECOND = ("*", "*/1", "0-59")
"""The ways to write "every second" in the first of a cron expression's six fields."""


class Tick(IntEnum):
    """What a late tick does about the time that it has missed. timer_table.h repeats the numbers."""

    CATCHES_UP = 1
    SKIPS = 2


def tick_of_schedule(schedule: Schedule) -> Tick | UnsetType:
    """The mark of this schedule's runs."""
    fields = schedule.cron.split()
    runs_every_second = len(fields) == 6 and fields[0] in EVERY_SECOND
    if not (runs_every_second or 0 < schedule.every_ns <= TICK_NS_MAX):
        return UNSET
    return Tick.CATCHES_UP if schedule.catch_up else Tick.SKIPS


def tick_after(delay_ns: int) -> Tick | UnsetType:
    """The mark of a timer that has set itself again with `after`. timer_calls.c repeats this."""
    return Tick.SKIPS if delay_ns <= TICK_NS_MAX else UNSET


def tick_at(step_ns: int) -> Tick | UnsetType:
    """The mark of a timer that has set itself again with `at`, this long after its own due time.
    Without a step forward, it takes its turn now, and so has nothing to catch up on."""
    if step_ns > TICK_NS_MAX:
        return UNSET
    return Tick.CATCHES_UP if step_ns > 0 else Tick.SKIPS
