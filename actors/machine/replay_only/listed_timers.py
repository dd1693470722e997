"""Fires the timers of a TIME entry of cluster versions 1 to 14.

Such an entry lists its due timers first, and then runs them. So the next run of a schedule, and any timer
that one of them sets, waits for a later entry, however overdue it is.
"""

from ...machine_state.timers import Timer
from ...protocol.time_bodies import Pace
from ..due_timers import ENTRY_ROOM, DueTimers, sizes_at

GROUP_MAX = 16
"""The most quick timers that are taken at a time. Slow ones among them overfill the entry."""


def fire_listed(timers: DueTimers, pace: Pace | None) -> None:
    """List as many due timers as the entry has room for, and run them."""
    timers.fired += _take(timers, timers.count_max) if pace is None else _take_paced(timers, pace)
    for ordinal, listed in enumerate(timers.fired):
        # An earlier timer of this entry may have cancelled or changed this one.
        if timer := timers.state.timers.by_id.get(listed.id):
            timers.run(ordinal, timer)


def _take(timers: DueTimers, count_max: int) -> list[Timer]:
    """Return the first due timers, in the order of their ordinals."""
    state = timers.state
    waiting = state.quarantined if timers.rules.differences_settled else ()
    return state.timers.due(state.time_ns, count_max, waiting)


def _take_paced(timers: DueTimers, pace: Pace) -> list[Timer]:
    """Take due timers as `_take` does, but only until the entry is full at this pace."""
    sizes, unlisted_size = sizes_at(pace)
    due: list[Timer] = []
    room = ENTRY_ROOM
    wanted = 1
    while wanted > 0 and (group := _take(timers, wanted)):
        due += group
        taken = [sizes.get(timer.message_id, unlisted_size) for timer in group]
        room -= sum(taken)
        wanted = min(room // taken[-1], GROUP_MAX, timers.count_max - len(due))
    return due
