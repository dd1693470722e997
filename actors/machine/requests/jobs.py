"""An operator's requests about jobs (system_messages/job_requests.py)."""

from contextlib import suppress

from attrs import define

from ...app import App
from ...errors import Rejected
from ...limits import JOBS_MAX
from ...machine_state.jobs import Miss, StoredCall, StoredJob, runs_of
from ...machine_state.state import State
from ...protocol.failure import shortened
from ...snapshot.jobs import current_call
from ...snapshot.writer import named
from ...system_messages import job_requests as requests
from ...system_messages.system_requests import Done
from ..execution import Executor
from ..jobs.pacing import awaited_hold
from .operator_commands import FORBIDDEN_BY_THE_APP, check_action

ROWS_MAX = 16


@define(eq=False)
class JobRequests:
    """Lists, starts, cancels, retries and discards them."""

    app: App
    state: State
    executor: Executor

    def rows(self, request: requests.ListJobs) -> requests.JobRows:
        """One replica answers a query, so a failure may have the exception's message."""
        jobs = sorted(
            (job for job in self.state.jobs if request.id in (None, job.id)),
            key=lambda job: (job.id in self.state.jobs.running, job.has_failures, job.id),
            reverse=True,
        )
        recent = self.executor._failures.recent.values()  # pyright: ignore[reportPrivateUsage]
        explained = {failure.replicated: shortened(str(failure)) for failure in recent}
        rows = [self._row(job, explained) for job in jobs[request.skip :][:ROWS_MAX]]
        return requests.JobRows(rows, len(jobs), awaited_hold(self.state))

    def start(self, request: requests.StartJob) -> requests.JobRow:
        """The message is checked as a client's would be."""
        state, executor = self.state, self.executor
        targets = executor._sends if request.attribution else executor.commands  # pyright: ignore[reportPrivateUsage]
        target = targets.get(request.message_id)
        if target is None or target.actor.is_keyless or target.route.method.creates:
            raise Rejected("a job needs a command that clients may send to actors that exist")
        if request.attribution:
            check_action(request.attribution, f"job {target.route.method.name}")
        if target.route.method.internal and not self.app.corrections:
            raise Rejected(FORBIDDEN_BY_THE_APP)
        self._check_room()
        call = StoredCall(target.actor.id, request.message_id, request.version, request.body)
        call = self._readable(call)
        id, keys = state.timers.reserve(self.executor.context.position), target.instances
        job = StoredJob(id, state.time_ns, call, None, b"", len(keys), runs_of(keys))
        state.jobs.running[id] = job
        return self._row(job, {})

    def cancel(self, request: requests.CancelJob) -> Done:
        """Nothing changes if it has visited all of its actors."""
        return Done(self.state.jobs.cancel(self._job(request.id).id))

    def retry(self, request: requests.RetryJob) -> requests.JobRow:
        """Builds may have changed its messages since it ended."""
        job = self._ended(request.id)
        if not job.missed and not job.then_failure:
            if job.unexamined:
                raise Rejected(
                    "its failed actors were quarantined, and may not match its filters: send the "
                    "command to those that do with `leftfold call`, and discard the job"
                )
            raise Rejected("nothing of this job was rejected or has failed")
        self._check_room()
        commands, then = [*map(self._readable, job.commands)], job.then and self._readable(job.then)
        (job.command, *job.others), job.then = commands, then
        self.state.jobs.retry(job)
        return self._row(job, {})

    def discard(self, request: requests.DiscardJob) -> Done:
        """Its missed actors can no longer be retried."""
        del self.state.jobs.ended[self._ended(request.id).id]
        return Done(True)

    def _job(self, id: int) -> StoredJob:
        if job := self.state.jobs.find(id):
            return job
        raise Rejected(f"there is no job {id}")

    def _ended(self, id: int) -> StoredJob:
        if id in self.state.jobs.running:
            raise Rejected(f"job {id} is still running: wait for its end, or cancel it")
        return self._job(id)

    def _check_room(self) -> None:
        if len(self.state.jobs.running) >= JOBS_MAX:
            raise Rejected(f"{JOBS_MAX} jobs are running: try again later")

    def _readable(self, call: StoredCall) -> StoredCall:
        try:
            return current_call(self.app, call)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a validator may raise anything)
            raise Rejected("the active build has no method that can take its message") from None

    def _row(self, job: StoredJob, explained: dict[str, str]) -> requests.JobRow:
        """A later build may have removed the classes of an ended job."""

        def miss_row(miss: Miss) -> requests.MissRow:
            actor = self.app.actor_types.get(job.commands[miss.command].actor_type)
            name = "a removed actor"
            if actor is not None:
                with suppress(ValueError):  # Its class has another type of key by now.
                    name = shortened(named(actor, miss.key))
            return requests.MissRow(name, explained.get(miss.reason, miss.reason))

        return requests.JobRow(
            job.progress(),
            command_name(self.app, job),
            job.started_ns,
            None if job.id in self.state.jobs.running else job.ended_ns,
            [*map(miss_row, job.misses)],
            explained.get(job.then_failure, job.then_failure),
        )


def command_name(app: App, job: StoredJob) -> str:
    """As in `Bet.pay`, or `Single.pay and 2 more` for the subclasses of a base."""
    cls = app.messages.get(job.command.message_id)
    name = f"message {job.command.message_id}" if cls is None else cls.__name__
    return f"{name} and {len(job.others)} more" if job.others else name
