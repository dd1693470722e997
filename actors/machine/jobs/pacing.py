"""Chooses the next batch of the running jobs: short enough that other clients hardly wait, and with no
visits while an exporter is far behind.

A *job* sends one command to many actors. A *batch* is one log entry with a number of *steps* for
each of some jobs. A step *visits* one actor, or calls a job's final method. A *hold* keeps the
events that an exporter has not read yet, and its limit is on their size.

Nothing here is state. The leader writes its choice into the log, so it may depend on a clock.

`Pacer.plan` fills a batch from estimates of what one step of each job costs, in time and in bytes
of output. `Pacer.learn` corrects those estimates once a batch has run. Consensus may append several
*copies* of a planned batch, so that the jobs need not wait for each commit.
"""

from collections.abc import Callable, Iterator
from math import ceil

from attrs import Factory, define, frozen

from ...app import App
from ...limits import NO_LIMIT, SECOND_NS
from ...machine_state.jobs import StoredJob
from ...machine_state.state import State
from ...machine_state.streams import Hold
from ...protocol.time_bodies import Batch
from .waits import Waits

BATCH_NS = 2_000_000
"""A batch should take about as long as a commit, so that it at most doubles a client's wait."""
BATCH_BYTES = 1 << 20
"""The events of a batch should be a small part of what the ring to the gateway holds."""
PACE_MAX = 480
"""The most steps in a batch, however cheap they have been. A batch cannot end early, so this is how
many slow visits a client waits for when expensive actors follow cheap ones."""
BATCH_JOBS_MAX = 32
"""The most jobs in a batch, so that the plan which is offered to consensus stays under a
kilobyte."""
FIRST_STEPS = 4
"""The size of the first batch of a command, whose cost is not known yet."""
CHANGE_MAX = 2
"""The largest factor by which one batch changes an estimate. A slow batch may only have lost its
CPU core, or met unusual actors."""
OVERRUN_MAX = 4
"""The most by which a batch like the last one may exceed its new estimate. After a very slow batch,
this makes the estimate rise by more than CHANGE_MAX."""
HOLD_SHARE = 4
"""Jobs wait while 1/N of a hold's limit is used. That leaves the rest to clients' commands."""
UNLIMITED_SHARE_BYTES = 64 << 20
"""The backlog at which jobs wait for a hold without a limit, so that no job outruns an exporter
until memory is full."""
SILENT_NS = 300 * SECOND_NS
"""An exporter that has not renewed its hold for this long may never return."""
SHORT_MEMORY_PERCENT = 80
"""Jobs wait for an exporter that may never return only if its hold has a limit, or once memory is
this full."""


def _share_of(hold: Hold) -> int:
    """Return how many bytes of events a hold may keep before jobs wait for its exporter."""
    return UNLIMITED_SHARE_BYTES if hold.bytes_max == NO_LIMIT else hold.bytes_max // HOLD_SHARE


def awaited_hold(state: State, memory_percent: int) -> str | None:
    """Return the exporter that jobs have to wait for, if any."""
    kept = state.events.kept
    for name, hold in state.streams.holds.items():
        # The exporter has been silent for so long that it may never return, and its hold has no
        # limit that would end the wait.
        is_forgotten = hold.bytes_max == NO_LIMIT and state.clock_ns - hold.renewed_ns > SILENT_NS
        if is_forgotten and memory_percent < SHORT_MEMORY_PERCENT:
            continue
        share = _share_of(hold)
        # The size of all kept events is a cheap upper bound for those that this hold keeps.
        if not hold.dropped and kept.size_bytes > share and kept.bytes_after(hold.position) > share:
            return name
    return None


@frozen
class StepCost:
    """What one step of a command is expected to cost. Both numbers are at least 1."""

    time_ns: float
    output_bytes: float


UNKNOWN_COST = StepCost(BATCH_NS / FIRST_STEPS, 1)


@define
class Plan:
    """The next batch, and what consensus must know to keep several copies of it in flight."""

    batch: Batch = Factory(Batch)
    time_ns: float = 0
    """How long the batch is expected to take."""
    copies_max: int = 1
    """More copies than this would find no work, or could overfill an exporter's hold."""


@define(eq=False)
class Pacer:
    """Learns what the steps of each job cost, and fills batches accordingly."""

    _app: App | None = None
    """The build for which the estimates hold."""
    _job_costs: dict[int, StepCost] = Factory(dict[int, StepCost])
    """The estimates for the running jobs that have been measured, by id."""
    _command_costs: dict[int, StepCost] = Factory(dict[int, StepCost])
    """The latest estimates by message id. They are only a guess for a new job, whose arguments or
    actors may make the same command far slower."""

    def plan(
        self, app: App, waits: Waits, memory_percent: int = 0, *, must_free: bool = False
    ) -> Plan:
        """Fill a batch from the jobs whose turn it is. With `must_free`, take only the jobs that
        may run while memory is full. A job with no actors left, as after a cancellation, is always
        taken."""
        if app is not self._app:
            self._app = app
            self.forget()
        holds = waits.state.streams.holds.values()
        hold_shares = [_share_of(hold) for hold in holds]
        bytes_max = min([BATCH_BYTES, *hold_shares])
        awaits_exporter = awaited_hold(waits.state, memory_percent) is not None

        def must_wait(job: StoredJob) -> bool:
            if not job.waiting:  # It has no actors left to visit.
                return False
            return awaits_exporter or (must_free and not _frees(app, job))

        plan = Plan()
        output_bytes = 0.0
        filled = 0.0  # The part of the batch that is taken, from 0 to 1.
        for job in _in_turn(waits, must_wait):
            cost = self._cost_of(job)
            # `pace` is how many of this job's steps would fill a whole batch.
            pace = max(1, min(BATCH_NS / cost.time_ns, bytes_max / cost.output_bytes, PACE_MAX))
            steps = min(job.steps_left, int((1 - filled) * pace))
            if not steps or len(plan.batch) == BATCH_JOBS_MAX:
                break
            plan.batch.append((job.id, steps))
            plan.time_ns += steps * cost.time_ns
            # A job that has not been measured gets one copy, since its cost is only a guess.
            if job.id in self._job_costs:
                plan.copies_max = ceil(job.steps_left / steps)
            output_bytes += steps * cost.output_bytes
            filled += steps / pace
            # This job has filled the batch. So only a batch's last job can be left unfinished, and
            # that job decides `copies_max`.
            if steps < job.steps_left:
                break

        if hold_shares and plan.batch:
            copies_that_fit = max(1, int(min(hold_shares) / output_bytes))
            plan.copies_max = min(plan.copies_max, copies_that_fit)
        return plan

    def learn(self, taken: Batch, state: State, took_ns: int, output_bytes: int) -> None:
        """Correct the estimates by the steps of a batch, which another replica may have planned.

        `taken` has (job id, steps) for each job in the batch. Only the time of the whole batch is
        known, so the estimates of all its jobs are scaled by the same factor.
        """
        turns: list[tuple[StoredJob, int, StepCost]] = []
        for id, steps in taken:
            if steps and (job := state.jobs.find(id)):
                turns.append((job, steps, self._cost_of(job)))
            if id not in state.jobs.running:
                self._job_costs.pop(id, None)
        if not turns:
            return
        expected_ns = sum(steps * cost.time_ns for _, steps, cost in turns)
        overrun = took_ns / expected_ns
        cautious_factor = min(max(overrun, 1 / CHANGE_MAX), CHANGE_MAX)
        factor = max(cautious_factor, overrun / OVERRUN_MAX)
        all_steps = sum(steps for _, steps, _ in turns)
        mean_bytes = output_bytes / all_steps
        for job, steps, cost in turns:
            estimate = StepCost(
                time_ns=max(1, factor * cost.time_ns),
                output_bytes=max(1, mean_bytes, cost.output_bytes / CHANGE_MAX),
            )
            self._command_costs[job.command.message_id] = estimate
            # A job first counts as measured when it has had at least half of a batch's steps. A few
            # slow steps among many quick ones of other jobs would pass for quick too.
            is_measured = job.id in self._job_costs or 2 * steps >= all_steps
            if is_measured and job.id in state.jobs.running:
                self._job_costs[job.id] = estimate

    def forget(self) -> None:
        """Drop all estimates, so that each job begins with a small batch again."""
        self._job_costs.clear()
        self._command_costs.clear()

    def _cost_of(self, job: StoredJob) -> StepCost:
        guess = self._command_costs.get(job.command.message_id, UNKNOWN_COST)
        return self._job_costs.get(job.id, guess)


def _in_turn(waits: Waits, must_wait: Callable[[StoredJob], bool]) -> Iterator[StoredJob]:
    """Yield the jobs that a batch may take, in order.

    The jobs of one schedule form a queue, in which each waits for the earlier runs to end. The
    caller asks for another job only if the batch finishes the last one. So the jobs that are queued
    behind that one can follow in the same batch. Otherwise small jobs would need a commit each.
    """
    jobs = waits.state.jobs
    planned = set[int]()
    for job in waits.ready_jobs():
        if must_wait(job):
            continue
        yield job
        planned.add(job.id)
        for queued in jobs.queues.get(job.schedule, ()):
            if queued.id in planned:
                continue
            if not jobs.awaits_earlier_run(queued) or must_wait(queued):
                break
            yield queued
            planned.add(queued.id)


def _frees(app: App, job: StoredJob) -> bool:
    """Return whether all of a job's commands are marked `frees=True`, so that it may run while
    memory is full."""
    ids = (call.message_id for call in job.commands)
    return all((app.commands.get(id) or app.timers[id]).method.frees for id in ids)
