"""An operator's requests about jobs (system_messages/job_requests.py).

A *job* sends a command to many actors, a few at a time, and each such step is a *visit*. Afterwards
it may call a *final method*, which the code calls `then`. An actor is *missed* if its visit was
rejected or has failed. A *debt* is an ended job with undone work that an operator must complete or
discard. A *hold* keeps events until an exporter has read them, and jobs wait while that exporter
is far behind.
"""

from contextlib import suppress

from attrs import define

from ...app import App
from ...context import hash_of
from ...errors import Rejected
from ...limits import JOBS_MAX
from ...machine_state.jobs import RUN_KEYS, Miss, StoredCall, StoredJob, runs_of
from ...machine_state.state import State
from ...protocol import wordings
from ...protocol.failure import shortened
from ...releases.converting.stored_messages import UNREADABLE_VERSION
from ...snapshot.jobs import current_call
from ...snapshot.writer import named
from ...system_messages import job_requests as requests
from ...system_messages.system_requests import Done
from ..execution import Executor
from ..jobs.pacing import awaited_hold
from ..jobs.starting import check_debts
from ..jobs.waits import Waits
from .operator_commands import FORBIDDEN_BY_THE_APP, check_action

ROWS_MAX = 16
"""The most jobs on a page. With the reasons for their misses, they must fit into one reply."""


@define(eq=False)
class JobRequests:
    """Lists, starts, cancels, resumes, retries and discards jobs."""

    app: App
    state: State
    executor: Executor

    def rows(self, request: requests.ListJobs) -> requests.JobRows:
        """List a page of jobs. The state holds only a text for each failure that is the same on
        all replicas. This query is answered by one replica alone, so it can show the exception's
        own message instead, if this replica still remembers it."""
        jobs = sorted(
            (job for job in self.state.jobs if request.id in (None, job.id)),
            key=lambda job: (job.id in self.state.jobs.running, job.is_debt, job.id),
            reverse=True,
        )
        recent = self.executor.observers.failures.recent.values()
        explained = {failure.replicated: shortened(str(failure)) for failure in recent}
        page = jobs[request.skip :][:ROWS_MAX]
        waits = Waits(self.state, self.executor.committer.timers_max)
        running = [job for job in page if job.id in self.state.jobs.running]
        return requests.JobRows(
            rows=[self._row(job, explained) for job in page],
            total=len(jobs),
            awaited_hold=awaited_hold(self.state, self.executor.observers.memory_percent()),
            debts=[job.id for job in page if job.is_debt],
            waits={job.id: reason for job in running if (reason := waits.reason(job))},
            cautions={job.id: cautions for job in page if (cautions := _cautions(job))},
            given_up=[job.id for job in page if job.command.version == UNREADABLE_VERSION],
        )

    def missed(self, request: requests.ListMissed) -> requests.MissedPage:
        """List a page of the actors that a job has missed. A job stores their keys in groups,
        called runs, and `request.page` is the number of the page's first run."""
        job = self._ended(request.id)
        runs: list[tuple[bytes, requests.WhyMissed]] = []
        # The *unexamined* actors were quarantined, so the job could not test them for its filters.
        runs.extend((run, "quarantined") for run in job.unexamined_keys)
        runs.extend((run, "rolled back") for run in job.missed)
        runs.extend((run, "not visited") for run in job.unvisited)
        actors: list[tuple[str, requests.WhyMissed]] = []
        for number, (run, why) in enumerate(runs[request.page :], request.page):
            if len(actors) >= RUN_KEYS:
                return requests.MissedPage(actors, number)
            actors.extend((self._name(*actor), why) for actor in job.actors_in([run]))
        return requests.MissedPage(actors, None)

    def start(self, request: requests.StartJob) -> requests.JobRow:
        """Start a job over a whole class. Its message is checked as a client's would be."""
        state = self.state
        executor = self.executor
        # An attribution says who starts the job, and why. With one, an operator may also send the
        # internal commands, which `sends` includes.
        targets = executor.dispatch.sends if request.attribution else executor.commands
        target = targets.get(request.message_id)
        if target is None or target.actor.is_keyless or target.route.method.creates:
            raise Rejected("a job needs a command that clients may send to actors that exist")
        if request.attribution:
            check_action(request.attribution, f"job {target.route.method.name}")
        if target.route.method.internal and not self.app.corrections:
            raise Rejected(FORBIDDEN_BY_THE_APP)
        self._check_room()
        check_debts(state, executor.rules)
        call = StoredCall(target.actor.id, request.message_id, request.version, request.body)
        call = self._readable(call)
        id = state.timers.reserve(executor.context.position, executor.rules)
        keys = target.instances
        # The job has no final method, so `then` is None and `then_key` is empty.
        job = StoredJob(id, state.time_ns, call, None, b"", len(keys), runs_of(keys))
        if executor.rules.jobs_accounted:
            job.cause = hash_of((id, state.time_ns))
        state.jobs.add(job)
        return self._row(job, {})

    def cancel(self, request: requests.CancelJob) -> Done:
        """Cancel a job, unless it has visited all of its actors."""
        job = self._job(request.id)
        return Done(self.state.jobs.cancel(job.id, self.executor.rules, by_operator=True))

    def resume(self, request: requests.ResumeJob) -> requests.JobRow:
        """Continue a job that was cancelled."""
        job = self._ended(request.id)
        if not job.left:
            raise Rejected("this job has visited all of its actors; --retry repeats failed visits")
        if not job.unvisited:
            raise Rejected(wordings.JOB_NOT_RESUMABLE.text(self.executor.rules))
        self._prepare_restart(job)
        self.state.jobs.resume(job, self.executor.rules)
        return self._row(job, {})

    def retry(self, request: requests.RetryJob) -> requests.JobRow:
        """Repeat the steps of an ended job that were rolled back."""
        job = self._ended(request.id)
        # The final method ran while the job was incomplete, and was not repeated on completion.
        owes_final_method = job.then_ran_early and job.progress().is_complete
        has_steps_to_retry = job.missed or job.then_failure or owes_final_method
        if not has_steps_to_retry:
            if job.unvisited:
                raise Rejected("this job was cancelled and has nothing to retry: use --resume")
            if job.unexamined:
                raise Rejected(
                    "its failed actors were quarantined, and may not match its filters: send the "
                    "command to those that do with `leftfold call`, and discard the job"
                )
            raise Rejected(wordings.NOTHING_TO_RETRY.text(self.executor.rules))
        self._prepare_restart(job)
        self.state.jobs.retry(job, self.executor.rules)
        return self._row(job, {})

    def _prepare_restart(self, job: StoredJob) -> None:
        """Upcast the messages of an ended job, which builds may have changed since it ended. If it
        cannot run again, raise and change nothing."""
        self._check_room()
        commands = [self._readable(call) for call in job.commands]
        if job.then is not None:
            job.then = self._readable(job.then)
        # A job over a base class has a command for each subclass.
        job.command, *job.others = commands

    def discard(self, request: requests.DiscardJob) -> Done:
        """Forget an ended job, and with it the actors that it has missed."""
        self.state.jobs.discard(self._ended(request.id))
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
        """Return a stored call in the active build's version. Raises Rejected if that build cannot
        run it."""
        try:
            return current_call(self.app, call)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a validator may raise anything)
            raise Rejected(wordings.NO_METHOD_FOR_JOB.text(self.executor.rules)) from None

    def _name(self, actor_type: int, key: bytes) -> str:
        """Name an actor of a job. A later build may have removed its class."""
        if actor := self.app.actor_types.get(actor_type):
            with suppress(ValueError):  # The actor's class may have another type of key by now.
                return named(actor, key)
        return "a removed actor"

    def _row(self, job: StoredJob, explained: dict[str, str]) -> requests.JobRow:
        """Describe a job for an operator. `explained` maps the replicated text of a failure to a
        fuller one."""

        def miss_row(miss: Miss) -> requests.MissRow:
            name = shortened(self._name(job.commands[miss.command].actor_type, miss.key))
            return requests.MissRow(name, explained.get(miss.reason, miss.reason))

        return requests.JobRow(
            job.progress(),
            command_name(self.app, job),
            job.started_ns,
            None if job.id in self.state.jobs.running else job.ended_ns,
            [*map(miss_row, job.misses)],
            explained.get(job.then_failure, job.then_failure),
        )


def _cautions(job: StoredJob) -> list[str]:
    """Return what an operator should know before resuming or retrying a job."""
    cautions: list[str] = []
    if job.is_unwanted and (job.unvisited or job.missed):
        cautions.append("the app has cancelled it, and may no longer want the missed visits")
    if job.has_skipped_visit and not job.progress().is_complete:
        cautions.append("a visit had to be skipped: deploy a fix before you resume or retry it")
    if job.then_ran_early and job.then is not None:
        cautions.append(
            "its final method ran while it was incomplete, and did not read `context.job`: "
            "only --retry runs it again"
        )
    return cautions


def command_name(app: App, job: StoredJob) -> str:
    """Name a job's command: `Bet.pay`, or `Single.pay and 2 more` for the subclasses of a base."""
    cls = app.messages.get(job.command.message_id)
    name = f"message {job.command.message_id}" if cls is None else cls.__name__
    return f"{name} and {len(job.others)} more" if job.others else name
