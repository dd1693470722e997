"""Applies a batch: visits the next actors of some jobs, and calls the final methods of the jobs
that end.

Each step is a transaction with an ordinal of its own. A step that is rolled back is counted, and
its key is kept for a retry. visit_loop.c runs the visits that succeed; this file must behave
identically, and a test compares the two.

A *job* sends a command to many actors (`context.for_each`), and a *visit* is that command on one
actor. The *final method* is the job's `then`, which runs after the last visit. A *step* is a visit
or a final method. A *batch* is a log entry's list of (job id, number of steps), and a job's *turn*
is its part of one batch. A *miss* is a visit that was rolled back or not run.

The calls nest in this order: `run` (a batch), `_take_turn` (a job), `_visit_some` (a group of its
keys), and `_visit_in_c` or `_step` (the visits).

A job keeps the keys that it has yet to visit in `job.waiting`, as encoded groups that are called
*runs*. `job.taken` counts the keys of the first run that have been visited. A job on a base class
has one command for each subclass, and each run names its command by a number.

The *rules* are the flags of the active cluster version. An old log must replay as it first ran, so
a step behind `rules.x` is left out under the versions from before that step existed.
"""

import sys
from collections import deque
from collections.abc import Callable
from functools import partial

from attrs import define, field

from ... import _native
from ...checks.notices.app_warnings import place_of
from ...context import JobSteps
from ...errors import ContextMisuse, NoTimersLeft, Rejected
from ...limits import NOTE_BYTES_MAX
from ...machine_state.jobs import Miss, StoredCall, StoredJob
from ...machine_state.state import State
from ...protocol.failure import encoded_text, reason_of, shortened
from ...protocol.file_paths import file_name
from ...protocol.rules import Rules
from ...protocol.slot_layout import Status
from ...protocol.time_bodies import Batch
from ...schema.routes import Route
from ..answers import SKIPPED_TEXT
from ..execution import FATAL
from ..targets import Target
from ..transaction_executor import Judge, TransactionExecutor
from . import timer_jobs
from .waits import Waits

RECENT_MAX = 256
"""How many groups of steps are remembered. Replicas compare their outputs within a few entries, so
older steps are never asked for."""

KeyAt = Callable[[int], bytes]
"""Returns a step's key, given its offset from the first step of its `JobSteps`."""
Outcome = tuple[Status, str]
"""How a step has ended, and the reason if it was rolled back."""
DONE: Outcome = Status.OK, ""
DELETED: Outcome = Status.NO_SUCH_ACTOR, ""
POSTPONED: Outcome = Status.REJECTED, "the table of timers is full, so this visit will be repeated"


@define(eq=False)
class RecentSteps:
    """Remembers which actors the last batches have reached, to blame one if replicas diverge."""

    _all: deque[tuple[int, range, Route, KeyAt]] = field(factory=lambda: deque(maxlen=RECENT_MAX))

    def add(self, index: int, steps: JobSteps, route: Route, key_at: KeyAt) -> None:
        """Note steps that are about to run in the entry with this index. Their keys are not kept as
        objects, which the garbage collector would have to scan."""
        ordinals = range(steps.first_ordinal, steps.first_ordinal + len(steps.keys))
        self._all.append((index, ordinals, route, key_at))

    def actor_at(self, index: int, ordinal: int) -> tuple[Route, bytes] | None:
        """Return the route and the key of the step at this position, if it was a recent one."""
        for steps_index, ordinals, route, key_at in reversed(self._all):
            if steps_index == index and ordinal in ordinals:
                return route, key_at(ordinal - ordinals.start)
        return None


def _key_in_run(job: StoredJob, run: bytes, first: int, offset: int) -> bytes:
    _, keys = job.read_run(run)
    return keys[first + offset]


def _is_taken_for_complete(final_step: JobSteps) -> bool:
    """Return whether a final method has mistaken its job for complete: the job has missed actors,
    and the method has not read the job's counts, so it cannot know that."""
    return not final_step.has_read_counts and not final_step.job.progress().is_complete


def _check_final_method(step: JobSteps, target: Target, _outputs: object) -> None:
    """Fail a final method, before its commit, if it has mistaken its job for complete."""
    if _is_taken_for_complete(step):
        method = target.route.method
        file, line = place_of(method.function)
        raise ContextMisuse(
            f"the job has missed some of its actors, and {method.name} ({file_name(file)}:{line}) "
            "would treat its work as done: test `context.job.is_complete` there"
        )


@define(eq=False)
class Visits:
    """Applies one batch."""

    state: State
    executor: TransactionExecutor
    commands: _native.CommandLoop
    recent: RecentSteps
    rules: Rules
    next_ordinal: int = 0
    _timers_ceiling: int = sys.maxsize
    """The turn of a job ends once a visit has taken the number of timers above this."""
    _waits: Waits = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._waits = Waits(self.state, self.executor.committer.timers_max)

    def run(self, batch: Batch) -> Batch:
        """Take the steps of a batch, and return the steps that were taken. They may be fewer, since
        a job may have ended or begun to wait since the leader named it."""
        taken: Batch = []
        try:
            for id, steps in batch:
                job = self.state.jobs.running.get(id)
                if job is not None and not self._waits.reason(job):
                    taken.append((id, self._take_turn(job, steps)))
        finally:
            self.executor.end_steps()
        return taken

    def _take_turn(self, job: StoredJob, steps: int) -> int:
        """Let a job take up to this many steps, and return how many it took."""
        first_ordinal = self.next_ordinal
        end_ordinal = first_ordinal + steps
        if self.rules.jobs_accounted:
            # Jobs may fill only a share of the table of timers, and the turn ends when a visit has
            # used that up. If it is used up already, the job may go on while it adds no timers.
            timers = len(self.state.timers.by_id)
            self._timers_ceiling = max(timers, self._waits.timers_share - 1)
        job.needs_timers = False
        jobs_before = len(self.state.jobs.running)
        while self._may_visit(job) and self.next_ordinal < end_ordinal:
            self._visit_some(job, end_ordinal - self.next_ordinal)
        if self.rules.jobs_accounted and len(self.state.jobs.running) > jobs_before:
            job.starts_jobs = True

        steps_taken = self.next_ordinal - first_ordinal
        # Ending the job counts as a step, so it waits for the next turn if this one is used up.
        if not job.waiting and steps_taken < steps:
            self._finish(job)
            return steps_taken + 1
        job.needs_timers = bool(job.waiting) and not self._may_visit(job)
        self.state.jobs.end_turn(job)
        return steps_taken

    def _may_visit(self, job: StoredJob) -> bool:
        # A visit that cancels its own job empties `waiting`.
        if not job.waiting or job.needs_timers:
            return False
        return len(self.state.timers.by_id) <= self._timers_ceiling

    def _visit_some(self, job: StoredJob, count_max: int) -> None:
        """Visit up to `count_max` actors from the first of the job's waiting *runs*, the groups in
        which it stores its keys. C takes the visits that succeed, and Python the others."""
        command_number, run = job.read_run(job.waiting[0])
        call = job.commands[command_number]
        keys = run[job.taken : job.taken + count_max]
        key_at = partial(_key_in_run, job, job.waiting[0], job.taken)
        target = self._begin(JobSteps(job, keys, self.next_ordinal, is_final=False), call, key_at)
        missed: list[bytes] = []
        visited = 0
        while visited < len(keys) and self._may_visit(job):
            # C goes as far as it can. The visit at which it stops has either failed there, or is
            # run in Python. C then goes on after that visit.
            succeeded, error = self._visit_in_c(job, call, target, keys, visited)
            job.done += succeeded
            visited += succeeded
            self.next_ordinal += succeeded

            if error is not None:
                outcome = self._rolled_back(error, target, keys[visited], is_final=False)
            elif visited < len(keys) and self._may_visit(job):
                outcome = self._step(job, call, target, keys[visited], is_final=False)
            else:
                break
            self.next_ordinal += 1
            # The key is not counted as visited, so the job's next turn begins with it.
            if outcome is POSTPONED:
                job.needs_timers = True
                break

            status, reason = outcome
            if status is Status.OK:
                job.done += 1
            elif status is Status.NO_SUCH_ACTOR:
                job.deleted += 1
            else:
                miss = Miss(keys[visited], reason, command_number)
                job.count_miss(miss, is_rejection=status is Status.REJECTED)
                missed.append(miss.key)
            if status is Status.SKIPPED and self.rules.jobs_accounted:
                self._note_skip(job)
            visited += 1

        if missed:
            job.missed.append(job.write_run(command_number, missed))
        job.pass_keys(visited, len(run))

    def _note_skip(self, job: StoredJob) -> None:
        """Record that an operator has skipped a visit, and cancel the job at the second skip.

        An operator skips a visit that hangs or crashes the replicas. The first such visit may be
        the fault of its actor. A second suggests that the command is at fault, so that each
        remaining actor might stop the cluster again.
        """
        if job.has_skipped_visit:
            self.state.jobs.cancel(job.id, self.rules, by_operator=True)
        job.has_skipped_visit = True

    def _visit_in_c(
        self, job: StoredJob, call: StoredCall, target: Target, keys: list[bytes], first: int
    ) -> tuple[int, BaseException | None]:
        """Visit actors from `keys[first]` on, for as long as C can. Returns how many visits have
        succeeded, and the exception of the next one if that was rolled back."""
        state = self.state
        if self.executor.is_observed or state.quarantined:
            return 0, None
        message = self.executor.route_number(target.route), call.message_id, call.body
        position = state.index, self.next_ordinal, state.time_ns
        end, error = self.commands.visit(
            message,
            target.decode,
            keys,
            first,
            job.waiting,
            position,
            self._timers_ceiling,
            state.jobs.deleted,
        )
        return end - first, error

    def _finish(self, job: StoredJob) -> None:
        """Call a job's final method, end the job, and wake the timers that have waited for that."""
        if job.then is not None and not job.then_ran_early:
            self._call_final_method(job, job.then)
        self.state.jobs.end(job, self.state.time_ns, self.rules)
        if self.rules.jobs_follow_runs:
            timer_jobs.wake_after(self.state, job)

    def _call_final_method(self, job: StoredJob, call: StoredCall) -> None:
        step = JobSteps(job, [job.then_key], self.next_ordinal, is_final=True)
        target = self._begin(step, call, lambda _: step.keys[0])
        check_before_commit = (
            partial(_check_final_method, step, target) if self.rules.lost_work_noticed else None
        )
        status, job.then_failure = self._step(
            job, call, target, job.then_key, is_final=True, check_before_commit=check_before_commit
        )
        self.next_ordinal += 1
        if status is Status.OK and _is_taken_for_complete(step):
            # The method has treated an incomplete job as done. If an operator retries the missed
            # visits, the job ends a second time, and `_finish` must not call the method again.
            job.then_ran_early = self.rules.jobs_accounted

    def _begin(self, steps: JobSteps, call: StoredCall, key_at: KeyAt) -> Target:
        target = self.executor.begin_steps(steps, call.message_id)
        self.recent.add(self.state.index, steps, target.route, key_at)
        return target

    def _step(
        self,
        job: StoredJob,
        call: StoredCall,
        target: Target,
        key: bytes,
        *,
        is_final: bool,
        check_before_commit: Judge | None = None,
    ) -> Outcome:
        """Run one visit or final method in Python, and return how it has ended.
        `check_before_commit` may still fail the step after its handler has returned."""
        if key not in target.instances and not target.actor.is_keyless:
            return DELETED
        # An actor that was deleted and created again is not the one that the job was meant for.
        if not is_final and self.state.jobs.was_deleted_during(job, (call.actor_type, key)):
            return DELETED
        executor = self.executor
        executor.begin(self.next_ordinal, call.message_id)
        executor.stopwatch.begin(target.row, key)
        position = self.state.index, self.next_ordinal
        executor.observers.witness.job_step(position, job.id, target.route, key, call.body)
        if executor.is_skipped(position):
            return self._not_run(Status.SKIPPED, SKIPPED_TEXT.decode())
        if quarantine := self.state.quarantined.get((call.actor_type, key)):
            return self._not_run(Status.QUARANTINED, str(quarantine))
        try:
            executor.run_step(target, key, call.body, check_before_commit)
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            return self._rolled_back(error, target, key, is_final=is_final)
        return DONE

    def _not_run(self, status: Status, reason: str) -> Outcome:
        self.executor.note_failure(status, reason)
        return status, shortened(reason)

    def _rolled_back(
        self, error: BaseException, target: Target, key: bytes, *, is_final: bool
    ) -> Outcome:
        """Report the error of a step that was rolled back, and return its outcome. A visit that
        has failed only for lack of room for timers is postponed instead."""
        if isinstance(error, FATAL):
            raise error
        may_wait = self.rules.jobs_accounted and not is_final
        if may_wait and isinstance(error, NoTimersLeft) and not self._waits.has_timer_room:
            self.executor.note_failure(*POSTPONED)
            return POSTPONED
        if isinstance(error, Rejected):
            self.executor.note_failure(Status.REJECTED, error)
            reason = encoded_text(reason_of(error), NOTE_BYTES_MAX).decode()
            return Status.REJECTED, f"Rejected: {reason}"
        failure = self.executor.record_failed_step(error, target, key)
        return Status.FAILED, shortened(failure.replicated)
