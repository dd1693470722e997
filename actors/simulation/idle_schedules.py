"""Skips most runs of a polling schedule in a long simulated pause, so that a month takes as few log
entries as an hour.

It does only what a busy cluster does too: an entry for timers comes late, and a schedule with
`catch_up=False` then skips the runs that it has missed. No other timer is ever late.

A schedule with `catch_up=False` counts as *idle* while its runs change nothing. Each skip lasts at
most a few times as long as the state has been unchanged. So if a schedule polls for a deadline, it
notices that deadline late, but only in proportion to how long it has waited.
"""

from ..machine.machine import Machine
from ..machine_state.timers import Timer

WATCHED_ENTRIES = 4
"""The state is compared after this many entries."""
GROWTH = 7
"""A skip lasts at most this many times as long as the state has been unchanged."""


class IdleSchedules:
    """The schedules of one scenario that were idle in their latest runs."""

    def __init__(self) -> None:
        self.ids: set[int] = set()
        """The timer ids of the idle schedules."""
        self.has_skipped = False
        self._fired: set[int] = set()
        """The schedules that may be skipped and have fired since the state was last compared."""
        self._entries = 0
        self._state: object = None
        self._unchanged_since_ns = 0

    def begin_pause(self) -> None:
        """Start watching afresh, since a request before this pause may have given the schedules
        work."""
        self._fired.clear()
        self._entries, self._state = 0, None

    def delay_ns(self, machine: Machine, deadline_ns: int, end_ns: int) -> int:
        """Return how long to delay the entry for this deadline, in a pause that lasts until
        `end_ns`."""
        schedules = machine.state.timers.schedules
        if not schedules:
            return 0
        self._fired.update(timer.id for timer in machine.fired if self._may_skip(machine, timer))
        self._entries += 1
        if self._entries % WATCHED_ENTRIES or not self._fired:
            return 0
        if not self._is_unchanged(machine, deadline_ns):
            return 0
        # The skip ends with the pause at the latest, and at the first timer that is not idle.
        timers = machine.state.timers.by_id.values()
        others_ns = (timer.deadline_ns for timer in timers if timer.id not in self.ids)
        longest_ns = GROWTH * (deadline_ns - self._unchanged_since_ns)
        delay_ns = max(0, min(deadline_ns + longest_ns, end_ns, *others_ns) - deadline_ns)
        self.has_skipped |= delay_ns > 0
        return delay_ns

    def _may_skip(self, machine: Machine, timer: Timer) -> bool:
        schedule = machine.state.timers.schedules.get(timer.id)
        return schedule is not None and not schedule.catch_up

    def _is_unchanged(self, machine: Machine, time_ns: int) -> bool:
        """Return whether the state is the same as at the last comparison. If so, the schedules that
        have fired meanwhile become idle. Otherwise they stop being idle."""
        before, self._state = self._state, _state_of(machine)
        fired, self._fired = self._fired, set()
        if before == self._state:
            self.ids |= fired
            return True
        self._unchanged_since_ns = time_ns
        if before is not None:
            self.ids -= fired
        return False


def _state_of(machine: Machine) -> object:
    """Return all that a schedule's run can change. The digest covers events and posts."""
    state, types = machine.state, machine.app.actor_types
    actors = [
        types[id].encode(actor) for id, table in state.actors.items() for actor in table.values()
    ]
    return actors, state.digest, state.timers.next_id, len(state.timers.by_id)
