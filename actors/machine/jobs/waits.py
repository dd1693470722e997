"""Says which running jobs must not take a step, and why.

A backfill waits for the earlier ones. A job whose visits add timers or effects waits while their table
is nearly full. Both follow from the state alone, and a batch that names such a job leaves it alone. So
they hold whatever the leader had planned, and in `Folded` too.
"""

from collections.abc import Iterator
from functools import cached_property

from attrs import define

from ...machine_state.jobs import StoredJob
from ...machine_state.state import State

TIMERS_PERCENT = 90
"""Jobs fill the table of timers and effects up to this share. The rest is for clients' commands."""


@define(eq=False)
class Waits:
    """A view of the state that is valid until a job starts or ends."""

    state: State
    timers_max: int

    @property
    def timers_share(self) -> int:
        """The number of timers and effects from which on jobs add no more."""
        return max(1, self.timers_max * TIMERS_PERCENT // 100)

    @property
    def has_timer_room(self) -> bool:
        """Whether jobs may add timers and effects."""
        return len(self.state.timers.by_id) < self.timers_share

    @cached_property
    def _first_backfill(self) -> int:
        return min(job.id for job in self.state.jobs.unfinished_backfills())

    def reason(self, job: StoredJob) -> str:
        """Return the words that follow "it waits", or "" if this running job may take a step."""
        if job.is_cancelled and not job.waiting:
            return ""  # It has to end, so that an operator can discard it.
        if job.migration_id and job.id != self._first_backfill:
            return (
                f"until job {self._first_backfill}, an earlier backfill, is complete or discarded"
            )
        if job.needs_timers and not self.has_timer_room:
            return (
                f"until fewer than {self.timers_share:,} timers and effects are pending: "
                "run more workers, or raise App(timers_max=...)"
            )
        return ""

    def ready_jobs(self) -> Iterator[StoredJob]:
        """Yield the running jobs that may take a step, in the order of their turns."""
        return (job for job in self.state.jobs.running.values() if not self.reason(job))
