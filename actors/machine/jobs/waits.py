"""Says which running jobs must not take a step, and why.

A *backfill*, which is a job that a migration has started, waits for the earlier ones, and a
schedule's job waits for the jobs of its earlier runs. A job whose visits add timers or effects
waits while their table is nearly full, and a job whose visits start jobs waits while many are
running. All of this follows from the state alone, and a batch that names such a job leaves it
alone. So a job waits whatever the leader had planned, and it waits in `Folded` too.
"""

from bisect import bisect_right
from collections.abc import Iterator
from functools import cached_property
from itertools import filterfalse
from operator import attrgetter

from attrs import define

from ...limits import JOBS_MAX
from ...machine_state.jobs import StoredJob
from ...machine_state.state import State

TIMERS_PERCENT = 90
"""Jobs fill the table of timers and effects up to this share. The rest is for clients' commands."""
JOBS_SHARE = JOBS_MAX // 4
"""Visits start no jobs while this many are running. It is checked only between batches, so it leaves
room for all that one batch may start, and for clients' commands."""


@define(eq=False)
class Waits:
    """A view of the state for one batch or one report. It may miss jobs that start or end meanwhile."""

    state: State
    timers_max: int

    @property
    def timers_share(self) -> int:
        """The number of timers and effects at which jobs stop adding more."""
        return max(1, self.timers_max * TIMERS_PERCENT // 100)

    @property
    def has_timer_room(self) -> bool:
        """Whether jobs may add timers and effects."""
        return len(self.state.timers.by_id) < self.timers_share

    @cached_property
    def _first_backfill(self) -> StoredJob:
        return min(self.state.jobs.unfinished_backfills(), key=attrgetter("backfill_rank", "id"))

    def _awaits_backfill(self, job: StoredJob) -> bool:
        if not job.migration_id:  # It is no backfill.
            return False
        return job.backfill_rank > self._first_backfill.backfill_rank

    def _jobs_of_current_runs(self) -> Iterator[StoredJob]:
        jobs = self.state.jobs
        return filterfalse(jobs.awaits_earlier_run, jobs.running.values())

    @cached_property
    def _active_jobs(self) -> list[StoredJob]:
        """The running jobs that wait neither for an earlier run nor for an earlier backfill."""
        return [job for job in self._jobs_of_current_runs() if not self._awaits_backfill(job)]

    @cached_property
    def _starter_ids(self) -> list[int]:
        """The sorted ids of the active jobs whose visits start other jobs."""
        return sorted(job.id for job in self._active_jobs if job.starts_jobs)

    def _has_job_room(self, job: StoredJob) -> bool:
        """Return whether few enough jobs are active for this one to start more.

        The count leaves out this job, and the older jobs that start others too. Otherwise such jobs
        could fill the share among themselves, and all wait for each other.
        """
        this_and_older = bisect_right(self._starter_ids, job.id)
        return len(self._active_jobs) - this_and_older < JOBS_SHARE

    def reason(self, job: StoredJob) -> str:
        """Return the words that follow "it waits", or "" if this running job may take a step."""
        if job.is_cancelled and not job.waiting:
            return ""  # A cancelled job has to end, so that an operator can discard it.
        if self._awaits_backfill(job):
            earlier = self._first_backfill
            return f"until job {earlier.id}, an earlier backfill, is complete or discarded"
        if self.state.jobs.awaits_earlier_run(job):
            earlier = self.state.jobs.queues[job.schedule][0]
            return f"until job {earlier.id}, of an earlier run of its schedule, has ended"
        if job.starts_jobs and not self._has_job_room(job):
            return f"until fewer than {JOBS_SHARE:,} other jobs are running, since it starts more"
        if job.needs_timers and not self.has_timer_room:
            return (
                f"until fewer than {self.timers_share:,} timers and effects are pending: "
                "run more workers, or raise App(timers_max=...)"
            )
        return ""

    def ready_jobs(self) -> Iterator[StoredJob]:
        """Yield the running jobs that may take a step, in the order of their turns."""
        return (job for job in self._jobs_of_current_runs() if not self.reason(job))
