"""The jobs that timers start: which schedule they belong to, and what happens if there is no room.

After an outage, timers start jobs much faster than the jobs can end. A timer that finds no room is
rolled back and *postponed*: it is parked with its due time, and is woken when jobs have ended. So
no run is dropped, and like any parked timer it holds up neither other timers nor requests. A
schedule is parked as a whole, so its runs stay in order.

Timers leave room for the jobs of clients, and for the jobs that running jobs start. Otherwise the
first job of a queue could fail for lack of the room that the others take while they wait for it.
"""

from collections.abc import Iterable

from ...context import hash_of
from ...errors import LimitExceeded
from ...limits import JOBS_MAX
from ...machine_state.jobs import Jobs, StoredJob
from ...machine_state.state import State
from ...machine_state.timer_causes import cause_of
from ...machine_state.timers import Timer, Timers

TIMERS_SHARE = JOBS_MAX * 3 // 4
"""No timer starts a job while this many are running."""
QUEUES_SHARE = JOBS_MAX // 2
"""A schedule whose earlier jobs have not ended starts no job while this many are running. The
number is below TIMERS_SHARE, so that one schedule that has fallen behind leaves room for the
others."""
QUEUED_KEYS_MAX = 10_000_000
"""A schedule whose earlier jobs have not ended also waits while the queues hold this many keys,
since each job holds the keys of its actors."""
NO_ROOM = "too many jobs are running: it runs by itself when there is room for its job"
QUEUE_FULL = "the jobs of its earlier runs are far behind: it runs by itself when they have ended"


class NoJobsLeft(LimitExceeded):
    """A timer has found no room for its job."""

    def __init__(self, timer: Timer) -> None:
        super().__init__("there is no room for this timer's job")
        self.timer = timer


def schedule_of(timer: Timer) -> bytes:
    """Return what all runs of a schedule have in common. Unlike the timer's id, it also holds for a
    failed run that is retried, and for a schedule that a migration has rewritten."""
    cause = cause_of(timer)
    return hash_of((cause.id, cause.body))


def check_room(jobs: Jobs, timer: Timer) -> None:
    """Raise NoJobsLeft if this timer has to wait before it starts a job."""
    if schedule_of(timer) in jobs.queues:
        has_room = len(jobs.running) < QUEUES_SHARE and jobs.queued_keys < QUEUED_KEYS_MAX
    else:
        has_room = len(jobs.running) < TIMERS_SHARE
    if not has_room:
        raise NoJobsLeft(timer)


def postpone(state: State, timer: Timer) -> str:
    """Park a timer that was rolled back for lack of room, and return what it waits for."""
    queue = state.jobs.queues.get(schedule_of(timer))
    if queue and timer.id not in queue[-1].postponed_ids:
        queue[-1].postponed_ids.append(timer.id)
    reason = QUEUE_FULL if queue else NO_ROOM
    state.timers.park(timer, reason)
    return reason


def count_postponed(timers: Timers) -> int:
    """Return how many of the parked timers only wait for room."""
    return sum(parked.failure in (NO_ROOM, QUEUE_FULL) for parked in timers.parked.values())


def wake_after(state: State, ended: StoredJob) -> None:
    """Wake the timers for which the end of this job has made room. They wait for much more room
    than one job needs, since otherwise each would be rolled back again and again."""
    _wake(state.timers, ended.postponed_ids, QUEUE_FULL)
    ended.postponed_ids.clear()
    if len(state.jobs.running) == QUEUES_SHARE:
        _wake(state.timers, state.timers.parked, NO_ROOM)


def wake_all(timers: Timers) -> None:
    """Wake all postponed timers."""
    for reason in NO_ROOM, QUEUE_FULL:
        _wake(timers, timers.parked, reason)


def _wake(timers: Timers, ids: Iterable[int], reason: str) -> None:
    for id in list(ids):
        # The timer may have been cancelled, or have failed after an operator's retry.
        parked = timers.parked.get(id)
        if parked is not None and parked.failure == reason:
            timers.unpark(id)
