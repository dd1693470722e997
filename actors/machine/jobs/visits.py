"""Applies a batch: visits the next actors of some jobs, and calls the final methods of those that end.

Each step is a transaction with an ordinal of its own. One that is rolled back is counted, and its key
is kept for a retry. visit_loop.c runs the visits that succeed; this file must behave identically, and
a test compares the two.
"""
# It runs handlers, like the executor:
# pyright: reportPrivateUsage=false

from collections import deque
from collections.abc import Container

from attrs import define, field

from ... import _native
from ...context import JobSteps
from ...errors import Rejected
from ...limits import NOTE_BYTES_MAX
from ...machine_state.jobs import (
    MISSES_SHOWN,
    Batch,
    Miss,
    StoredCall,
    StoredJob,
    encode_keys,
)
from ...machine_state.state import State
from ...protocol.failure import encoded_text, reason_of, shortened
from ...protocol.slot_layout import Status
from ...schema.routes import Route
from ..execution import FATAL, SKIPPED_TEXT
from ..recording.witness import Witness
from ..targets import Target
from ..transaction_executor import TransactionExecutor

RECENT_MAX = 256
Outcome = tuple[Status, str]
DONE: Outcome = Status.OK, ""
DELETED: Outcome = Status.NO_SUCH_ACTOR, ""


@define(eq=False)
class RecentSteps:
    """Which actors the last batches have reached, to blame one if replicas diverge."""

    _all: deque[tuple[int, JobSteps, Route]] = field(factory=lambda: deque(maxlen=RECENT_MAX))

    def add(self, index: int, steps: JobSteps, route: Route) -> None:
        """These are about to run."""
        self._all.append((index, steps, route))

    def actor_at(self, index: int, ordinal: int) -> tuple[Route, bytes] | None:
        """None if no recent step had this position."""
        for at, steps, route in reversed(self._all):
            if at == index and 0 <= ordinal - steps.first_ordinal < len(steps.keys):
                return route, steps.keys[ordinal - steps.first_ordinal]
        return None


@define(eq=False)
class Visits:
    """Applies one batch."""

    state: State
    executor: TransactionExecutor
    commands: _native.CommandLoop
    skips: Container[tuple[int, int]]
    recent: RecentSteps
    ordinal: int = 0
    """That of the next step."""

    def run(self, batch: Batch) -> None:
        """The leader may name a job that has ended since."""
        jobs = self.state.jobs
        try:
            for id, count in batch:
                if (job := jobs.running.get(id)) is None:
                    continue
                end = self.ordinal + count
                while job.waiting and self.ordinal < end:
                    self._visit_some(job, end - self.ordinal)
                if self.ordinal < end:
                    self._finish(job)
                else:
                    jobs.running[id] = jobs.running.pop(id)
        finally:
            self.executor.context._cause = None

    def _visit_some(self, job: StoredJob, count: int) -> None:
        """Up to this many actors of the first run."""
        number, run = job.read_run(job.waiting[0])
        call = job.commands[number]
        keys, missed, at = run[job.taken : job.taken + count], list[bytes](), 0
        target = self._begin(job, call, keys, is_final=False)
        while at < len(keys) and job.waiting:
            end, error = self._visit_in_c(job, call, target, keys, at)
            job.done, self.ordinal, at = job.done + end - at, self.ordinal + end - at, end
            if error is None and (at == len(keys) or not job.waiting):
                break
            key = keys[at]
            status, reason = (
                self._rolled_back(error, target, key)
                if error is not None
                else self._step(call, target, key)
            )
            if status is Status.OK:
                job.done += 1
            elif status is Status.NO_SUCH_ACTOR:
                job.deleted += 1
            else:
                missed.append(key)
                miss = Miss(key, reason, number)
                _count_miss(job, miss, is_rejection=status is Status.REJECTED)
            self.ordinal, at = self.ordinal + 1, at + 1
        if missed:
            job.missed.append(job.mark(number) + encode_keys(missed))
        if job.waiting:
            job.taken = (job.taken + at) % len(run)
            if not job.taken:
                del job.waiting[0]

    def _visit_in_c(
        self, job: StoredJob, call: StoredCall, target: Target, keys: list[bytes], at: int
    ) -> tuple[int, BaseException | None]:
        """Where it has stopped, and the exception if that visit was rolled back."""
        executor, state = self.executor, self.state
        is_observed = executor._watch or self.skips or type(executor.witness) is not Witness
        if is_observed or executor._strict or state.quarantined:
            return at, None
        message = executor._numbers[target.route], call.message_id, call.body
        position = state.index, self.ordinal, state.time_ns
        return self.commands.visit(message, target.decode, keys, at, job.waiting, position)

    def _finish(self, job: StoredJob) -> None:
        if job.then is not None:
            target = self._begin(job, job.then, [job.then_key], is_final=True)
            job.then_failure = self._step(job.then, target, job.then_key)[1]
            self.ordinal += 1
        self.state.jobs.end(job, self.state.time_ns)

    def _begin(self, job: StoredJob, call: StoredCall, keys: list[bytes], is_final: bool) -> Target:
        executor, id = self.executor, call.message_id
        target = executor._sends.get(id) or executor._timers[id]
        steps = executor.context._cause = JobSteps(job, keys, self.ordinal, is_final)
        self.recent.add(self.state.index, steps, target.route)
        return target._replace(replies=dict.fromkeys(target.replies, 0))  # No reply is encoded.

    def _step(self, call: StoredCall, target: Target, key: bytes) -> Outcome:
        executor, state = self.executor, self.state
        if key not in target.instances and not target.actor.is_keyless:
            return DELETED
        executor.begin(self.ordinal, call.message_id)
        position = state.index, self.ordinal
        executor.witness.job_step(position, target.route, key, call.body)
        if position in self.skips:
            return self._not_run(Status.SKIPPED, SKIPPED_TEXT.decode())
        if quarantine := state.quarantined.get((call.actor_type, key)):
            return self._not_run(Status.QUARANTINED, str(quarantine))
        try:
            executor._transact(target, key, executor._decode(target, call.body))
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
            return (
                Status.REJECTED,
                f"Rejected: {encoded_text(reason_of(error), NOTE_BYTES_MAX).decode()}",
            )
        failure = self.executor._record(error, target, key, is_parked=False)
        self.executor.note_failure(Status.FAILED, failure)
        return Status.FAILED, shortened(failure.replicated)


def _count_miss(job: StoredJob, miss: Miss, *, is_rejection: bool) -> None:
    if is_rejection:
        job.misses.append(miss)
        job.rejected += 1
    else:
        job.misses.insert(job.failed, miss)
        job.failed += 1
    del job.misses[MISSES_SHOWN:]
