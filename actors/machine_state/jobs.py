"""Jobs: a stored command, the keys of the actors that have yet to get it, and counts.

`context.for_each(Account.deposit(5), then=Branch.report())` starts a job. To run its command on one
actor is a *visit*, and a visit that is rejected or fails is a *miss*. After the last visit comes
the *final method*, which `then=` names. Each visit, and that call, is one *step*. An operator can
*retry* an ended job, which visits the missed actors again, or *resume* a cancelled one, which
visits the rest.

The keys are fixed when the job starts. So each actor is visited once, whatever happens meanwhile to
its fields, to the indexes or to the build, and a job ends even if its command creates actors.
An actor that is deleted before its visit is not visited, and neither is a new one with its key.

A job advances only in a *batch*: a TIME entry whose body names jobs, and how many steps each takes.
The leader chooses both (machine/jobs/pacing.py), so how fast a job runs is in the log, and is no part
of the state. machine/jobs/ starts and runs them.

A job that ends with work still owed is a *debt* (`StoredJob.is_debt`). It is kept, with its keys, until
an operator completes or discards it. Other ended jobs expire.

The running jobs that one schedule has started form a *queue*, in the order of its runs. Only the
jobs of the earliest run may take steps.

"Run" has two meanings here: one firing of a schedule (`run_ns`), and a chunk of encoded keys
(RUN_KEYS, `read_run`).

`Job` is what an app sees of a job, `StoredJob` is its replicated record, and `Jobs` holds all the
records of a machine. The rule `jobs_accounted` holds from cluster version 9 on. Without it, a
cancellation forgets the unvisited keys, and debts can be pushed out by newer jobs.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from functools import lru_cache
from itertools import takewhile
from math import inf
from operator import attrgetter
from typing import Any

import msgspec
from attrs import Factory, define, field, fields, frozen

from ..checks.notices.app_warnings import running_handler
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import Rules
from ..table import Table
from .creations import Name, pack_name, unpack_name

RUN_KEYS = 1_024
"""Keys are stored in runs of up to this many, each a msgpack array."""
MARK_BYTES = 2
"""The size of a run's *mark*. In a job with several commands, each run of keys begins with a mark,
which is the number of the command for those keys. A job has at most one command for each actor
type, and actor types have ids of 16 bits."""
MISSES_SHOWN = 5
"""A job keeps the reasons for this many misses, so that a page of jobs fits into a reply."""
ENDED_MAX = 1_000
"""This many ended jobs are kept for operators to look at, besides the debts."""
ENDED_KEYS_MAX = 2_000_000
"""Ended jobs that are not debts keep this many keys for a retry, which is some tens of megabytes."""
BATCH_STEPS_MAX = 4_096
"""The most steps in a batch. Each step has an ordinal, which must fit into a timer's id
(timers.py)."""

Origin = tuple[int, bytes, int]
"""The type and the key of an actor, and the message id of an effect or a job that it starts."""

encode_keys = msgspec.msgpack.Encoder().encode
decode_keys = msgspec.msgpack.Decoder(list[bytes]).decode


def runs_of(actors: Table[bytes, Any]) -> list[bytes]:
    """Return the keys of a table of actors as encoded runs, without marks."""
    return actors._key_runs(RUN_KEYS)  # pyright: ignore[reportPrivateUsage]


@lru_cache(maxsize=1)  # Several batches in a row read the same run.
def _read_run(run: bytes, mark_bytes: int) -> tuple[int, list[bytes]]:
    return int.from_bytes(run[:mark_bytes]), decode_keys(run[mark_bytes:])


@frozen
class Job:
    """The progress of a job. The job's final method (`then=`) reads it from `context.job`.

    ```python
    class Branch(Actor[str]):
        has_paid: bool = False

        @command
        def pay_bonus(self) -> None:
            self.context.for_each(Account.deposit(5), then=Branch.report())

        @timer
        def report(self) -> None:
            job: Job = self.context.job
            self.has_paid = job.is_complete

    fold = Folded(App(actors=[Account, Branch]))
    fold.at(Account, "alice").deposit(100)
    fold.at(Branch, "north").pay_bonus()
    fold.advance()
    assert fold.actor(Branch, "north").has_paid
    ```

    `total` is the number of actors in the job. Each actor is counted in one of `done`, `rejected`,
    `failed`, `deleted` (before its turn) and `left` (not yet visited). `retries` counts how often
    an operator has retried the rejected and failed visits.
    """

    id: int
    total: int
    done: int
    rejected: int
    failed: int
    deleted: int
    left: int
    cancelled: bool
    retries: int

    @property
    def is_complete(self) -> bool:
        """Whether every actor was either processed successfully or deleted."""
        if not RUNNING_ENTRY.rules.jobs_accounted and running_handler() is not None:
            raise AttributeError("is_complete needs cluster version 9: upgrade all replicas")
        return self.done + self.deleted == self.total


@frozen
class StoredCall:
    """A message of a job, and the type of the actors that take it."""

    actor_type: int
    message_id: int
    version: int
    body: bytes


@frozen
class Miss:
    """A visit that was rolled back."""

    key: bytes
    reason: str
    command: int = 0
    """The position of the visit's command in the job's `commands`."""


SINCE_9 = {"since": 9}
"""Marks a field that cluster version 8 lacks. Its default must be false, and a snapshot leaves the
field out while it has that value."""
SINCE_15 = {"since": 15}
"""Marks a field that cluster version 14 lacks, with the same rules as SINCE_9."""
SINCE_16 = {"since": 16}


@define
class StoredJob:
    """One job, running or ended.

    Each of its `total` actors is counted once: as done, rejected, failed, deleted or left. The keys
    of the actors that are left are in `waiting` or `unvisited`, unless cluster version 8 has
    forgotten them at a cancellation. The keys of the rejected and the failed are in `missed`,
    except for the `unexamined`. `check` verifies this.
    """

    id: int
    started_ns: int
    command: StoredCall
    then: StoredCall | None
    """The call of the final method; None if there is none, or if its actor was deleted."""
    then_key: bytes
    total: int
    waiting: list[bytes]
    """The runs of keys that have yet to be visited."""
    taken: int = 0
    """How many keys of the first run have been visited."""
    missed: list[bytes] = Factory(list[bytes])
    """The runs of keys whose visit was rejected or has failed."""
    misses: list[Miss] = Factory(list[Miss])
    """The first few misses, with failures before rejections."""
    done: int = 0
    rejected: int = 0
    failed: int = 0
    deleted: int = 0
    retries: int = 0
    is_cancelled: bool = False
    then_failure: str = ""
    """Why the final method was rolled back, if it was."""
    ended_ns: int = 0
    unexamined: int = 0
    """How many of the `failed` were never visited, because they were quarantined when the job's
    filters chose the actors. They might not match the filters, so no retry visits them."""
    others: list[StoredCall] = Factory(list[StoredCall])
    """The commands for further classes, if the job is for all subclasses of a base. Each run then
    begins with the number of its command."""
    unvisited: list[bytes] = field(factory=list[bytes], metadata=SINCE_9)
    """The runs of keys that were waiting when the job was cancelled."""
    unexamined_keys: list[bytes] = field(factory=list[bytes], metadata=SINCE_9)
    """The runs of keys of the `unexamined`, for an operator to read."""
    owes_unvisited: bool = field(default=False, metadata=SINCE_9)
    """Whether unvisited actors make the job a debt. They do if an operator has cancelled the job,
    or has restarted it while it was a debt."""
    migration_id: int = field(default=0, metadata=SINCE_9)
    """The message id of the migration that has started the job, directly or through other jobs. That
    makes it a *backfill*. For other jobs it is 0."""
    ancestor_id: int = field(default=0, metadata=SINCE_9)
    """If another backfill has started this one, the id of the job that the migration itself started."""
    cause: bytes = field(default=b"", metadata=SINCE_9)
    """A hash of what has started the job, from which the idempotency keys of its effects follow.
    Unlike the id, it is the same when a cluster that was restored from a backup starts the job
    again."""
    final_starts: dict[Origin, int] = field(factory=dict[Origin, int], metadata=SINCE_9)
    """How many effects and jobs the final method has started, over all of its calls: a retry or a
    resumption calls it again. An effect's key depends on this count. So the first effect of an
    `Origin` has the same key in whichever call it is started, and a second effect has another."""
    needs_timers: bool = field(default=False, metadata=SINCE_9)
    """Whether the job's last turn was cut short because it filled its share of the table of timers."""
    starts_jobs: bool = field(default=False, metadata=SINCE_9)
    """Whether a visit has started another job."""
    has_skipped_visit: bool = field(default=False, metadata=SINCE_9)
    """Whether an operator has skipped a visit, because it hung or crashed logic."""
    is_unwanted: bool = field(default=False, metadata=SINCE_9)
    """Whether the app has cancelled the job, even if that had already stopped."""
    then_ran_early: bool = field(default=False, metadata=SINCE_9)
    """Whether the final method has run on the incomplete job without reading `context.job`. It has
    then done all that it would do for a complete one, so a resumption does not repeat it."""
    schedule: bytes = field(default=b"", metadata=SINCE_15)
    """Identifies the schedule that has started the job, directly or through other jobs. Any other
    timer counts as a schedule with one run."""
    run_ns: int = field(default=0, metadata=SINCE_15)
    """When that run of the schedule was due."""
    postponed_ids: list[int] = field(factory=list[int], metadata=SINCE_15)
    """The timers that wait for the end of this job (machine/jobs/timer_jobs.py)."""
    utc_offset_s: int = field(default=0, metadata=SINCE_16)
    """The offset of the schedule's zone at `run_ns`."""

    @property
    def backfill_rank(self) -> int:
        """The rank by which backfills run in order. Backfills of the same rank run side by side."""
        return self.ancestor_id or self.id

    @property
    def commands(self) -> list[StoredCall]:
        """The job's commands, one for each class that it visits."""
        return [self.command, *self.others]

    def mark(self, number: int) -> bytes:
        """Return the bytes that begin each run for `commands[number]`."""
        return number.to_bytes(MARK_BYTES) if self.others else b""

    def write_run(self, number: int, keys: list[bytes]) -> bytes:
        """Encode a run of keys for `commands[number]`."""
        return self.mark(number) + encode_keys(keys)

    def read_run(self, run: bytes) -> tuple[int, list[bytes]]:
        """Decode a run into the number of its command and its keys, which must not be changed."""
        return _read_run(run, MARK_BYTES if self.others else 0)

    @property
    def left(self) -> int:
        """The number of actors that have not been visited."""
        return self.total - self.done - self.rejected - self.failed - self.deleted

    @property
    def steps_left(self) -> int:
        """The job ends after at most this many steps: its visits, and the final method."""
        return self.left + 1 if self.waiting else 1

    @property
    def has_failures(self) -> bool:
        """Whether a visit or the final method has failed."""
        return bool(self.failed or self.then_failure)

    @property
    def is_debt(self) -> bool:
        """Whether the job has left work undone that an operator must complete or discard."""
        if self.has_failures:
            return True
        if self.migration_id:
            return bool(self.rejected or self.unvisited)
        return self.owes_unvisited and bool(self.unvisited)

    @property
    def kept_keys(self) -> int:
        """The number of keys that an ended job without failures keeps."""
        if self.unvisited:
            return self.rejected + self.left
        return self.rejected

    def pass_keys(self, count: int, run_keys: int) -> None:
        """Note that `count` more keys of the first run have been visited. `run_keys` is the number
        of keys in that whole run."""
        if self.waiting:
            self.taken += count
            if self.taken == run_keys:
                del self.waiting[0]
                self.taken = 0
        elif self.unvisited:  # The last of these visits has cancelled the job.
            self.unvisited = self.without_first(count, self.unvisited)

    def without_first(self, count: int, runs: list[bytes]) -> list[bytes]:
        """Return the runs without the first `count` keys of the first run."""
        number, keys = self.read_run(runs[0])
        if count == len(keys):
            return runs[1:]
        return [self.write_run(number, keys[count:]), *runs[1:]]

    def count_miss(self, miss: Miss, *, is_rejection: bool) -> None:
        """Count a visit that was rolled back, and keep its reason if it is among the first."""
        if is_rejection:
            self.misses.append(miss)
            self.rejected += 1
        else:
            self.misses.insert(self.failed, miss)
            self.failed += 1
        del self.misses[MISSES_SHOWN:]

    def progress(self) -> Job:
        """Return the job as an app sees it."""
        counts = self.total, self.done, self.rejected, self.failed, self.deleted, self.left
        return Job(self.id, *counts, self.is_cancelled, self.retries)

    def actors_in(self, runs: list[bytes]) -> Iterator[tuple[int, bytes]]:
        """Yield the actor type and the key of each actor in these runs."""
        for run in runs:
            number, keys = self.read_run(run)
            actor_type = self.commands[number].actor_type
            yield from ((actor_type, key) for key in keys)

    def check(self) -> None:
        """Assert the job's invariants. This reads all of its keys, so it is for tests."""
        left = list(self.actors_in(self.waiting + self.unvisited))[self.taken :]
        missed = list(self.actors_in(self.missed))
        assert len({*left, *missed}) == len(left) + len(missed), "an actor is listed twice"
        assert len(missed) == self.rejected + self.failed - self.unexamined
        assert len(left) <= self.left
        assert len(left) == self.left or not self.cause, "only version 8 forgets keys"
        assert self.is_cancelled or not self.unvisited
        assert self.waiting or not self.needs_timers
        assert len(self.misses) == min(self.rejected + self.failed, MISSES_SHOWN)
        if self.taken:
            _, first_run = self.read_run(self.waiting[0])
            assert self.taken < len(first_run)


FIELDS_SINCE_9 = [each.name for each in fields(StoredJob) if "since" in each.metadata]
"""The fields of a job that cluster version 8 lacks, including those of later versions."""

_queue_order = attrgetter("run_ns", "id")


@define
class Jobs:
    """All jobs of a machine, by id. Each is either running or ended."""

    running: dict[int, StoredJob] = Factory(dict[int, StoredJob])
    """The running jobs take turns, and the next one comes first."""
    ended: dict[int, StoredJob] = Factory(dict[int, StoredJob])
    """The ended jobs, in the order in which they ended. None has waiting keys."""
    debts: dict[int, StoredJob] = Factory(dict[int, StoredJob])
    """The ended jobs that are debts."""
    _expiring: dict[int, StoredJob] = Factory(dict[int, StoredJob])
    """The ended jobs that are not debts, in the order in which they ended."""
    by_owner: dict[tuple[int, bytes], set[int]] = Factory(dict[tuple[int, bytes], set[int]])
    """The ids of the jobs with a final method, by the type and the key of that method's actor."""
    queues: dict[bytes, list[StoredJob]] = Factory(dict[bytes, list[StoredJob]])
    """The running jobs of each schedule that has any, in the order of their runs."""
    queued_keys: int = 0
    """The sum of the totals of the jobs in the schedules' queues."""
    deleted: Table[bytes, int] = field(factory=Table[bytes, int], eq=False)
    """The deletions that a job must know of, so that it does not visit a new actor with the same
    key. They are by the actor's packed name (its type and key), oldest first. A deletion is
    recorded if a job is running for the actor's type, or if an ended job could still visit the
    actor. The value is the id of the newest such job."""
    _missed: dict[int, Table[bytes, bool] | None] = field(
        factory=dict[int, Table[bytes, bool] | None], eq=False
    )
    """The packed names that each ended job would visit if it were retried or resumed, by the job's
    id. The value is None until a deletion needs the names."""
    _running_by_type: dict[int, set[int]] = field(factory=dict[int, set[int]], eq=False)
    """The ids of the running jobs, by the actor types that they visit."""

    def __iter__(self) -> Iterator[StoredJob]:
        yield from self.running.values()
        yield from self.ended.values()

    def find(self, id: int) -> StoredJob | None:
        """The job with this id, running or ended."""
        return self.running.get(id) or self.ended.get(id)

    def awaits_earlier_run(self, job: StoredJob) -> bool:
        """Whether a running job must let a job of an earlier run of its schedule end first."""
        if not job.schedule or job.run_ns == self.queues[job.schedule][0].run_ns:
            return False
        # A cancelled job visits nobody, and has to end so that an operator can discard it.
        return bool(job.waiting) or not job.is_cancelled

    def unfinished_backfills(self) -> Iterator[StoredJob]:
        """Yield the jobs that migrations have started, and that are still running or are debts."""
        for jobs in self.running, self.debts:
            yield from (job for job in jobs.values() if job.migration_id)

    def add(self, job: StoredJob, *, is_running: bool = True) -> None:
        """Add a new job, or one from a snapshot."""
        if is_running:
            self._add_running(job)
        else:
            self._add_ended(job)
        if job.then is not None:
            self.by_owner.setdefault((job.then.actor_type, job.then_key), set()).add(job.id)

    def orphan(self, owner: tuple[int, bytes]) -> None:
        """Drop the final methods of an actor that was deleted. Its jobs go on without them."""
        for id in self.by_owner.pop(owner):
            job = self.running.get(id) or self.ended[id]
            job.then = None
            job.then_key = b""

    def note_deletion(self, name: Name) -> None:
        """Keep the jobs from visiting the next actor with this key, also if they are retried."""
        actor_type, _ = name
        ids = [*self._running_by_type.get(actor_type, ()), *self._jobs_that_missed(name)]
        if ids:
            self.deleted.pop(pack_name(name), None)  # The new record belongs at the end.
            self.deleted[pack_name(name)] = max(ids)

    def _jobs_that_missed(self, name: Name) -> Iterator[int]:
        """Yield the ids of the ended jobs that a retry or a resumption would take to this actor."""
        actor_type, _ = name
        for id, names in self._missed.items():
            job = self.ended[id]
            if all(call.actor_type != actor_type for call in job.commands):
                continue
            if names is None:
                actors = job.actors_in(job.missed + job.unvisited)
                names = self._missed[id] = Table((pack_name(actor), True) for actor in actors)
            if pack_name(name) in names:
                yield id

    def was_deleted_during(self, job: StoredJob, name: Name) -> bool:
        """Whether the actor that had this key at the start of a running job is gone."""
        # Ids rise with time, so a job with a higher id has started after the deletion.
        return bool(self.deleted) and self.deleted.get(pack_name(name), 0) >= job.id

    def _forget_old_deletions(self) -> None:
        """Remove the records of deletions that no running job, and no retry of an ended one, can
        still need."""
        if not self.running and not self._missed:
            self.deleted.clear()
            return
        # A record concerns the jobs up to the id that it holds. Take the oldest records, up to the
        # first that concerns a running job, and remove those that concern no ended job either.
        oldest_running_id = min(self.running, default=inf)
        old_names = [*takewhile(lambda name: self.deleted[name] < oldest_running_id, self.deleted)]
        for name in old_names:
            newest_id = self.deleted[name]
            is_needed = any(id <= newest_id for id in self._jobs_that_missed(unpack_name(name)))
            if not is_needed:
                del self.deleted[name]

    def cancel(self, id: int, rules: Rules, *, by_operator: bool = False) -> bool:
        """Let a job skip to its final method. Returns False if no actors were waiting."""
        job = self.find(id)
        if job is None:
            return False
        if rules.jobs_accounted and not by_operator:
            job.is_unwanted = True
        if not job.waiting:
            return False
        if rules.jobs_accounted:
            job.unvisited = job.without_first(job.taken, job.waiting) + job.unvisited
            job.owes_unvisited |= by_operator
        # Clear the list in place, since a visit may cancel its own job (visit_loop.c).
        job.waiting.clear()
        job.taken = 0
        job.needs_timers = False
        job.is_cancelled = True
        return True

    def resume(self, job: StoredJob, rules: Rules) -> None:
        """Let an ended job visit its unvisited actors."""
        self._restart(job, rules)
        job.waiting = job.unvisited
        job.unvisited = []
        job.is_cancelled = False

    def retry(self, job: StoredJob, rules: Rules) -> None:
        """Let an ended job visit its missed actors again, and then call its final method again."""
        self._restart(job, rules)
        job.waiting = job.missed
        job.missed = []
        job.misses = job.misses[: job.unexamined]
        job.rejected = 0
        job.failed = job.unexamined
        job.retries += 1
        job.then_ran_early = False
        # A job without a cause has `retries` in the keys of its effects, so its counts start again.
        if not job.cause:
            job.final_starts.clear()

    def _restart(self, job: StoredJob, rules: Rules) -> None:
        """Make an ended job a running one again, for a retry or a resumption."""
        # If the app cancels a debt that an operator has restarted, the actors that are left must
        # remain a debt. But actors that an earlier cancellation by the app has left in `unvisited`
        # were never owed, and must not become so.
        if rules.jobs_accounted and job.is_debt and not job.unvisited:
            job.owes_unvisited = True
        self._remove_ended(job)
        self._add_running(job)
        job.then_failure = ""
        job.ended_ns = 0

    def end_turn(self, job: StoredJob) -> None:
        """Move a running job behind all others."""
        self.running[job.id] = self.running.pop(job.id)

    def end(self, job: StoredJob, time_ns: int, rules: Rules) -> None:
        """Keep a job that has ended for operators, and forget older ones to make room for it."""
        # Under cluster version 8, debts count toward the limit, and are the last to go.
        counted = self._expiring if rules.jobs_accounted else self.ended
        if len(counted) >= ENDED_MAX:
            candidates = self._expiring or self.debts
            self.discard(next(iter(candidates.values())))
        if job.kept_keys:
            self._limit_kept_keys(job.kept_keys, counted)
        job.ended_ns = time_ns
        self._remove_running(job)
        self._add_ended(job)
        if self.deleted:
            self._forget_old_deletions()

    def _limit_kept_keys(self, new_keys: int, counted: dict[int, StoredJob]) -> None:
        """Discard the oldest ended jobs whose keys would exceed ENDED_KEYS_MAX together with
        `new_keys`. Debts are kept."""
        kept = new_keys
        with_keys = [job for job in counted.values() if job.kept_keys]
        for job in reversed(with_keys):
            kept += job.kept_keys
            if kept > ENDED_KEYS_MAX and not job.is_debt:
                self.discard(job)

    def expire(self, time_ns: int) -> None:
        """Forget the jobs that had ended by this log time, except for the debts."""
        for job in list(self._expiring.values()):
            if job.ended_ns <= time_ns:
                self.discard(job)

    def discard(self, job: StoredJob) -> None:
        """Forget an ended job."""
        self._remove_ended(job)
        if self.deleted:
            self._forget_old_deletions()
        if job.then is not None:
            owner = job.then.actor_type, job.then_key
            self.by_owner[owner].remove(job.id)
            if not self.by_owner[owner]:
                del self.by_owner[owner]

    def _add_running(self, job: StoredJob) -> None:
        self.running[job.id] = job
        for call in job.commands:
            self._running_by_type.setdefault(call.actor_type, set()).add(job.id)
        if job.schedule:
            insort(self.queues.setdefault(job.schedule, []), job, key=_queue_order)
            self.queued_keys += job.total

    def _remove_running(self, job: StoredJob) -> None:
        del self.running[job.id]
        for call in job.commands:
            self._running_by_type.get(call.actor_type, set()).discard(job.id)
        if not job.schedule:
            return
        self.queued_keys -= job.total
        queue = self.queues[job.schedule]
        del queue[bisect_left(queue, _queue_order(job), key=_queue_order)]
        if queue:
            self.end_turn(queue[0])  # The whole queue has one turn, however long it is.
        else:
            del self.queues[job.schedule]

    def _add_ended(self, job: StoredJob) -> None:
        self.ended[job.id] = job
        self._expiring[job.id] = job
        if job.rejected or job.failed or job.left:
            self._missed[job.id] = None
        self.note_if_debt(job)

    def note_if_debt(self, job: StoredJob) -> None:
        """File an ended job among the debts if it is one. That can depend on its keys, which a
        snapshot's reader adds later."""
        if job.is_debt and job.id in self._expiring:
            self.debts[job.id] = self._expiring.pop(job.id)

    def _remove_ended(self, job: StoredJob) -> None:
        del self.ended[job.id]
        self.debts.pop(job.id, None)
        self._missed.pop(job.id, None)
        self._expiring.pop(job.id, None)

    def forget_schedules(self) -> None:
        """Remove what cluster version 14 cannot store. Queued jobs then run side by side."""
        for job in self:
            job.schedule = b""
            job.run_ns = 0
            job.postponed_ids = []
        self.queues.clear()
        self.queued_keys = 0

    def as_in_version_8(self) -> Jobs:
        """Return the jobs without what cluster version 8 cannot store."""
        names = [each.name for each in fields(StoredJob) if each.name not in FIELDS_SINCE_9]
        older = Jobs()
        for job in self:
            copy = StoredJob(**{name: getattr(job, name) for name in names})
            older.add(copy, is_running=job.id in self.running)
        return older

    def check(self) -> None:
        """Assert the invariants of all jobs. This reads all of their keys, so it is for tests."""
        assert not self.running.keys() & self.ended.keys()
        assert not any(job.waiting for job in self.ended.values())
        rebuilt = Jobs()
        for job in self:
            job.check()
            rebuilt.add(job, is_running=job.id in self.running)
        assert rebuilt == self, "a job is filed under the wrong id, owner or kind of ending"
