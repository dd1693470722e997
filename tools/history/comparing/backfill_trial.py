"""Runs the backfills of a release on a copy of the state, as a cluster without clients would.

A *backfill* is a job that a migration starts: after the release, it *visits* many actors with one
command each, a few at a time. It may have a *final method*, which runs after the last visit.

Only the jobs that migrations have started take steps here, as do the jobs that these start in turn.
No time passes, so no timer fires.

The trial plays the leader's part. It chooses the jobs that are ready, and applies an entry with a
*batch* of their steps, until no job can go on. When a job ends, its counts are added to its
`Backfill`. A job's *generation* is 0 if it was running when the trial began, and otherwise one more
than that of the job which has started it.
"""

from collections.abc import Iterator
from itertools import groupby, takewhile
from pathlib import PurePath

from attrs import Factory, define

from ....actors.codec.json_values import STATE, to_plain
from ....actors.machine.failures import Failure, frames_of_the_app
from ....actors.machine.jobs.pacing import PACE_MAX
from ....actors.machine.jobs.waits import Waits
from ....actors.machine.machine import Machine
from ....actors.machine_state.jobs import MISSES_SHOWN, RUN_KEYS, StoredCall, StoredJob
from ....actors.machine_state.timers import position_in
from ....actors.protocol.failure import shortened
from ....actors.protocol.slot_layout import EntryKind
from ....actors.protocol.time_bodies import Batch, encode_batch
from ...terminal.plurals import counted
from .actor_digests import Actor

GENERATIONS_MAX = 100
"""The longest chain of jobs that start each other which is followed, since a chain may have no
end."""


@define
class Backfill:
    """The jobs of one migration that have the same command, taken together."""

    migration: str
    command: str
    total: int = 0
    done: int = 0
    missed: int = 0
    """The visits that have failed, or were rejected or cancelled. On a cluster, such a visit would
    leave the backfill as a debt, which an operator has to settle."""
    untried: int = 0
    untried_since: str = ""
    """Why the untried visits were left out."""
    failures: list[str] = Factory(list[str])
    """The first few failures, each with its actor. A failure of the final method is listed too."""


@define
class _Followed:
    """A job that the trial follows, with its counts from before the trial."""

    job: StoredJob
    generation: int
    """The number of jobs in the chain that has led from a migration to this job."""
    backfill: Backfill
    done_before: int = 0
    missed_before: int = 0
    explanations: dict[str, str] = Factory(dict[str, str])
    """A fuller text for each reason of a failure. The reason that the job stores lacks the
    exception's message and its line."""


@define
class BackfillTrial:
    """One run of all backfills."""

    machine: Machine
    release_index: int
    """The entry that has activated the release. Jobs from before it belong to earlier releases."""
    sample: int | None
    """How many actors each job may visit; None for all."""
    visits: int = 0
    _backfills: dict[tuple[int, int], Backfill] = Factory(dict[tuple[int, int], Backfill])
    """The backfills, by the message ids of their migration and of their command."""
    _running: dict[int, _Followed] = Factory(dict[int, _Followed])
    """The followed jobs that have not ended, by their ids."""
    _sampled: set[Actor] = Factory(set[Actor])
    """The actors that some job's sample includes."""
    _left_out: set[Actor] = Factory(set[Actor])
    """The actors that some job has not visited, because of its sample or because it could not go
    on. An actor can also be in `_sampled`, for another job."""

    def __attrs_post_init__(self) -> None:
        self._follow_new_jobs(generation=0)

    @property
    def backfills(self) -> list[Backfill]:
        """The backfills, in the order in which they were started."""
        return [*self._backfills.values()]

    @property
    def visits_left(self) -> int:
        """How many actors the jobs that have started so far have yet to visit."""
        return sum(each.job.left for each in self._running.values())

    @property
    def finished_actors(self) -> set[Actor] | None:
        """The actors that all backfills have finished, or None if that is all of them.

        After a failure, no actor counts as finished. If visits were only left out, these are the
        sampled actors that no job has left out.
        """
        if any(each.failures for each in self.backfills):
            return set()
        if any(each.untried_since for each in self.backfills):
            return self._sampled - self._left_out
        return None

    def run(self) -> Iterator[None]:
        """Take the jobs as far as they can go, and yield after each batch."""
        machine, state = self.machine, self.machine.state
        while ready := self._ready():
            batch = _batch_of([each.job for each in ready])
            left_before = sum(each.job.left for each in ready)
            machine.apply_entry(state.index + 1, state.time_ns, EntryKind.TIME, encode_batch(batch))
            self.visits += left_before - sum(each.job.left for each in ready)
            self._explain_failures(ready)
            ended = [id for id in self._running if id not in state.jobs.running]
            for id in ended:
                self._count(self._running.pop(id))
            self._follow_new_jobs(ready[0].generation + 1)
            yield
        # The jobs that remain are waiting for something, or are beyond GENERATIONS_MAX.
        waits = self._waits()
        for followed in self._running.values():
            job, reason = followed.job, waits.reason(followed.job)
            self._left_out.update(job.actors_in(job.waiting))
            followed.backfill.untried += job.left
            followed.backfill.untried_since = (
                f"it would wait {reason}" if reason else "its jobs keep starting further ones"
            )
            self._count(followed)

    def _waits(self) -> Waits:
        return Waits(self.machine.state, self.machine.active_limits.timers_max)

    def _ready(self) -> list[_Followed]:
        """Return the jobs that may take a step. Only the youngest generation is chosen, so that few
        jobs run at a time."""
        jobs = (self._running.get(job.id) for job in self._waits().ready_jobs())
        ready = [
            followed for followed in jobs if followed and followed.generation < GENERATIONS_MAX
        ]
        youngest = max((followed.generation for followed in ready), default=0)
        return [followed for followed in ready if followed.generation == youngest]

    def _follow_new_jobs(self, generation: int) -> None:
        """Begin to follow the backfills' jobs that have started since the last call."""
        for job in self.machine.state.jobs.running.values():
            if job.migration_id and job.id not in self._running:
                followed = _Followed(job, generation, self._backfill_of(job))
                followed.backfill.total += job.total
                # A job of an earlier release has made some visits already, and those do not count.
                # A job's id encodes the position in the log at which the job was started.
                started_index = position_in(job.id)[0]
                if started_index < self.release_index:
                    followed.backfill.total -= job.total - job.left
                    followed.done_before = job.done + job.deleted
                    followed.missed_before = job.failed + job.rejected
                    job.misses.clear()
                if self.sample is not None and job.left > self.sample:
                    self._take_sample(job, self.sample, followed.backfill)
                self._running[job.id] = followed

    def _backfill_of(self, job: StoredJob) -> Backfill:
        origin = job.migration_id, job.command.message_id
        if origin not in self._backfills:
            names = {route.message_id: name for name, route in self.machine.app.migrations.items()}
            migration = names.get(job.migration_id, "an earlier migration")
            self._backfills[origin] = Backfill(migration, self._name_of(job.command))
        return self._backfills[origin]

    def _take_sample(self, job: StoredJob, count: int, backfill: Backfill) -> None:
        """Leave the job only this many actors, spread evenly over old and new ones."""
        # `waiting` is the job's queue, whose first `taken` actors have been visited already.
        actors = [*job.actors_in(job.waiting)][job.taken :]
        chosen = [actors[at * len(actors) // count] for at in range(count)]
        self._sampled.update(chosen)
        self._left_out |= {*actors}.difference(chosen)
        # Rewrite the job's queue, which is stored as *runs*: up to RUN_KEYS keys of one actor type,
        # with the number of the job's command for that type.
        numbers = {call.actor_type: number for number, call in enumerate(job.commands)}
        job.waiting, job.taken = [], 0
        for type_id, of_type in groupby(chosen, lambda actor: actor[0]):
            keys = [key for _, key in of_type]
            runs = (keys[at : at + RUN_KEYS] for at in range(0, len(keys), RUN_KEYS))
            job.waiting += [job.write_run(numbers[type_id], run) for run in runs]
        job.total -= len(actors) - count
        # The final method (`then`) would assume that all actors were visited. To skip it, mark it
        # as having run.
        job.then_ran_early = True
        backfill.untried += len(actors) - count
        backfill.untried_since = "--sample leaves them out"
        if job.then is not None:
            backfill.untried_since += f", and with them {self._name_of(job.then)}"

    def _explain_failures(self, jobs: list[_Followed]) -> None:
        """Record the explanations of new failures. Call this after each batch, since the machine
        remembers only recent failures."""
        index = self.machine.state.index
        newest_first = reversed(self.machine.failures.recent.values())
        failures = takewhile(lambda failure: failure.index == index, newest_first)
        # Look up this batch's failures by the short text that a job stores as a failure's reason.
        by_reason = {shortened(failure.replicated): failure for failure in failures}
        for followed in jobs:
            reasons = [followed.job.then_failure, *(miss.reason for miss in followed.job.misses)]
            for reason in reasons:
                if reason in by_reason:
                    followed.explanations[reason] = _explained(by_reason[reason])

    def _count(self, followed: _Followed) -> None:
        """Add the results of a job that has ended, or cannot go on, to its backfill."""
        job, backfill, app = followed.job, followed.backfill, self.machine.app
        backfill.done += job.done + job.deleted - followed.done_before
        backfill.missed += job.failed + job.rejected - followed.missed_before
        if job.then is not None and job.then_failure:
            reason = followed.explanations.get(job.then_failure, job.then_failure)
            backfill.failures.append(f"{self._name_of(job.then)}: {reason}")
        if job.unvisited:  # These actors were still waiting when the job was cancelled.
            backfill.missed += job.left
            backfill.failures.append(f"it was cancelled, with {counted(job.left, 'actor')} left")
        for miss in job.misses:
            actor = app.actor_types[job.commands[miss.command].actor_type]
            key = to_plain(actor.decode_key(miss.key), STATE)
            reason = followed.explanations.get(miss.reason, miss.reason)
            backfill.failures.append(f"{actor.name} {key!r}: {reason}")
        del backfill.failures[MISSES_SHOWN:]

    def _name_of(self, call: StoredCall) -> str:
        app = self.machine.app
        return (app.commands.get(call.message_id) or app.timers[call.message_id]).method.name


def _explained(failure: Failure) -> str:
    text = f"{failure.error}: {failure.message}".removesuffix(": ")
    frames = frames_of_the_app(failure.stack)
    return f"{text} ({PurePath(frames[-1][0]).name}, line {frames[-1][1]})" if frames else text


def _batch_of(jobs: list[StoredJob]) -> Batch:
    """Return a batch with as many steps of these jobs as a leader may put into one entry."""
    batch: Batch = []
    room = PACE_MAX
    for job in jobs:
        steps = min(job.steps_left, room)
        batch.append((job.id, steps))
        room -= steps
        if not room:
            break
    return batch
