"""Applies a batch: visits the next actors of some jobs, and calls the final methods of those that end.

Each step is a transaction with an ordinal of its own. One that is rolled back is counted, and its key
is kept for a retry. visit_loop.c runs the visits that succeed; this file must behave identically, and
a test compares the two.
"""

from collections import deque

from attrs import define, field

from ... import _native
from ...context import JobSteps
from ...errors import Rejected
from ...limits import NOTE_BYTES_MAX
from ...machine_state.jobs import Batch, Miss, StoredCall, StoredJob
from ...machine_state.state import State
from ...protocol.failure import encoded_text, reason_of, shortened
from ...protocol.slot_layout import Status
from ...schema.routes import Route
from ..execution import FATAL, SKIPPED_TEXT
from ..targets import Target
from ..transaction_executor import TransactionExecutor

RECENT_MAX = 256
"""Replicas compare their outputs within a few entries, so older steps are never asked for."""

Outcome = tuple[Status, str]
"""How a step has ended, and the reason if it was rolled back."""
DONE: Outcome = Status.OK, ""
DELETED: Outcome = Status.NO_SUCH_ACTOR, ""


@define(eq=False)
class RecentSteps:
    """Remembers which actors the last batches have reached, to blame one if replicas diverge."""

    _all: deque[tuple[int, JobSteps, Route]] = field(factory=lambda: deque(maxlen=RECENT_MAX))

    def add(self, index: int, steps: JobSteps, route: Route) -> None:
        """Note steps that are about to run in the entry with this index."""
        self._all.append((index, steps, route))

    def actor_at(self, index: int, ordinal: int) -> tuple[Route, bytes] | None:
        """Return the route and the key of the step at this position, if it was a recent one."""
        for steps_index, steps, route in reversed(self._all):
            offset = ordinal - steps.first_ordinal
            if steps_index == index and 0 <= offset < len(steps.keys):
                return route, steps.keys[offset]
        return None


@define(eq=False)
class Visits:
    """Applies one batch."""

    state: State
    executor: TransactionExecutor
    commands: _native.CommandLoop
    recent: RecentSteps
    next_ordinal: int = 0

    def run(self, batch: Batch) -> None:
        """Take the steps of a batch. A job that has ended since the leader named it is left out."""
        try:
            for id, steps in batch:
                if job := self.state.jobs.running.get(id):
                    self._advance(job, steps)
        finally:
            self.executor.end_steps()

    def _advance(self, job: StoredJob, steps: int) -> None:
        end_ordinal = self.next_ordinal + steps
        while job.waiting and self.next_ordinal < end_ordinal:
            self._visit_some(job, end_ordinal - self.next_ordinal)
        if self.next_ordinal < end_ordinal:
            self._finish(job)
        else:
            self.state.jobs.end_turn(job)

    def _visit_some(self, job: StoredJob, count_max: int) -> None:
        """Visit the next actors of the job's first run of keys."""
        number, run = job.read_run(job.waiting[0])
        call = job.commands[number]
        keys = run[job.taken : job.taken + count_max]
        target = self._begin(job, call, keys, is_final=False)
        missed: list[bytes] = []
        visited = 0
        # A visit that cancels its own job empties `waiting`.
        while visited < len(keys) and job.waiting:
            succeeded, error = self._visit_in_c(job, call, target, keys, visited)
            job.done += succeeded
            visited += succeeded
            self.next_ordinal += succeeded

            if error is not None:
                status, reason = self._rolled_back(error, target, keys[visited])
            elif visited < len(keys) and job.waiting:
                status, reason = self._step(call, target, keys[visited])
            else:
                break

            if status is Status.OK:
                job.done += 1
            elif status is Status.NO_SUCH_ACTOR:
                job.deleted += 1
            else:
                miss = Miss(keys[visited], reason, number)
                job.count_miss(miss, is_rejection=status is Status.REJECTED)
                missed.append(miss.key)
            visited += 1
            self.next_ordinal += 1

        if missed:
            job.missed.append(job.write_run(number, missed))
        if job.waiting:
            job.taken += visited
            if job.taken == len(run):
                del job.waiting[0]
                job.taken = 0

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
        end, error = self.commands.visit(message, target.decode, keys, first, job.waiting, position)
        return end - first, error

    def _finish(self, job: StoredJob) -> None:
        if job.then is not None:
            target = self._begin(job, job.then, [job.then_key], is_final=True)
            _, job.then_failure = self._step(job.then, target, job.then_key)
            self.next_ordinal += 1
        self.state.jobs.end(job, self.state.time_ns)

    def _begin(self, job: StoredJob, call: StoredCall, keys: list[bytes], is_final: bool) -> Target:
        steps = JobSteps(job, keys, self.next_ordinal, is_final)
        target = self.executor.begin_steps(steps, call.message_id)
        self.recent.add(self.state.index, steps, target.route)
        return target

    def _step(self, call: StoredCall, target: Target, key: bytes) -> Outcome:
        if key not in target.instances and not target.actor.is_keyless:
            return DELETED
        executor = self.executor
        executor.begin(self.next_ordinal, call.message_id)
        position = self.state.index, self.next_ordinal
        executor.witness.job_step(position, target.route, key, call.body)
        if executor.is_skipped(position):
            return self._not_run(Status.SKIPPED, SKIPPED_TEXT.decode())
        if quarantine := self.state.quarantined.get((call.actor_type, key)):
            return self._not_run(Status.QUARANTINED, str(quarantine))
        try:
            executor.run_step(target, key, call.body)
        except BaseException as error:  # noqa: BLE001 (the handler's, whatever it is)
            return self._rolled_back(error, target, key)
        return DONE

    def _not_run(self, status: Status, reason: str) -> Outcome:
        self.executor.note_failure(status, reason)
        return status, shortened(reason)

    def _rolled_back(self, error: BaseException, target: Target, key: bytes) -> Outcome:
        if isinstance(error, FATAL):
            raise error
        if isinstance(error, Rejected):
            self.executor.note_failure(Status.REJECTED, error)
            reason = encoded_text(reason_of(error), NOTE_BYTES_MAX).decode()
            return Status.REJECTED, f"Rejected: {reason}"
        failure = self.executor.record_failed_step(error, target, key)
        return Status.FAILED, shortened(failure.replicated)
