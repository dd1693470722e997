"""Jobs: a stored command, the keys of the actors that have yet to get it, and counts.

The keys are fixed when the job starts. So each actor is visited once, whatever happens meanwhile to
its fields, to the indexes or to the build, and a job ends even if its command creates actors.

A job advances only in a *batch*: a TIME entry whose body names jobs, and how many steps each takes.
The leader chooses both (machine/jobs/pacing.py), so how fast a job runs is in the log, and is no part
of the state. machine/jobs/ starts and runs them.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Any

import msgspec
from attrs import Factory, define, frozen

from ..table import Table

RUN_KEYS = 1_024
"""Keys are stored in runs of up to this many, each a msgpack array."""
MARK_BYTES = 2
"""A job has at most one command for each actor type, and those have ids of 16 bits."""
MISSES_SHOWN = 5
"""A job keeps the reasons for this many misses, so that a page of jobs fits into a reply."""
ENDED_MAX = 1_000
"""This many ended jobs are kept for operators to look at."""
ENDED_KEYS_MAX = 2_000_000
"""Ended jobs without any failure keep this many keys for a retry, which is some tens of megabytes."""
BATCH_STEPS_MAX = 4_096
"""Each step has an ordinal, which must fit into a timer's id (timers.py)."""

_PREFIX = b"visits"
_PART = Struct("<QI")

Batch = list[tuple[int, int]]
"""Pairs of a job's id and a number of steps. A step is a visit, or the call of the final method."""

encode_keys = msgspec.msgpack.Encoder().encode
decode_keys = msgspec.msgpack.Decoder(list[bytes]).decode


def runs_of(actors: Table[bytes, Any]) -> list[bytes]:
    """The keys of a table, as they are stored."""
    return actors._key_runs(RUN_KEYS)  # pyright: ignore[reportPrivateUsage]


def encode_batch(batch: Batch) -> bytes:
    """The body of a TIME entry; empty for an empty batch. It never has the 32 bytes of entropy."""
    if not batch:
        return b""
    return _PREFIX + b"".join(_PART.pack(id, steps) for id, steps in batch)


def read_batch(body: bytes) -> Batch:
    """The batch in the body of a TIME entry; empty if it is none."""
    parts = body.removeprefix(_PREFIX)
    if not body.startswith(_PREFIX) or len(parts) % _PART.size:
        return []
    return list(_PART.iter_unpack(parts))


@frozen
class Job:
    """How far a job has got. Its final method finds this in `context.job`.

    ```python
    class Branch(Actor[str]):
        @command
        def pay_bonus(self) -> None:
            self.context.for_each(Account.deposit(5), then=Branch.report())

        @timer
        def report(self) -> None:
            job: Job = self.context.job
            print(job.done, "of", job.total)

    fold = Folded(App(actors=[Account, Branch]))
    fold.at(Account, "alice").deposit(100)
    fold.at(Branch, "north").pay_bonus()
    fold.advance()
    assert fold.jobs[0].done == 1
    ```

    Of the `total` actors, each is `done`, `rejected`, `failed`, `deleted` before its turn, or `left`.
    `retries` counts how often an operator has retried the rejected and the failed.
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


@define
class StoredJob:
    """One job, running or ended.

    Each of its `total` actors is counted once: as done, rejected, failed, deleted or left. The keys of
    those that are left are in `waiting`, unless the job was cancelled. The keys of the rejected and the
    failed are in `missed`, except for the `unexamined`. `check` verifies this.
    """

    id: int
    started_ns: int
    command: StoredCall
    then: StoredCall | None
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
    """How many of the `failed` were quarantined when the filters were applied. They may not match,
    so no retry visits them."""
    others: list[StoredCall] = Factory(list[StoredCall])
    """The commands for further classes, if the job is for all subclasses of a base. Each run then
    begins with the number of its command."""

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
        """Decode a run into the number of its command and its keys."""
        start = MARK_BYTES if self.others else 0
        return int.from_bytes(run[:start]), decode_keys(run[start:])

    @property
    def left(self) -> int:
        """The actors that have not been visited; after a cancellation, they never will be."""
        return self.total - self.done - self.rejected - self.failed - self.deleted

    @property
    def steps_left(self) -> int:
        """The job ends after at most this many steps: its visits, and the final method."""
        return self.left + 1 if self.waiting else 1

    @property
    def has_failures(self) -> bool:
        """Whether a visit or the final method has failed."""
        return bool(self.failed or self.then_failure)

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
        waiting = list(self.actors_in(self.waiting))[self.taken :]
        missed = list(self.actors_in(self.missed))
        assert len({*waiting, *missed}) == len(waiting) + len(missed), "an actor is listed twice"
        assert len(missed) == self.rejected + self.failed - self.unexamined
        assert len(waiting) <= self.left
        assert len(waiting) == self.left or self.is_cancelled
        assert len(self.misses) == min(self.rejected + self.failed, MISSES_SHOWN)
        if self.taken:
            _, first_run = self.read_run(self.waiting[0])
            assert self.taken < len(first_run)


@define
class Jobs:
    """All jobs of a machine, by id. Each is either running or ended."""

    running: dict[int, StoredJob] = Factory(dict[int, StoredJob])
    """The running jobs take turns, and the next one comes first."""
    ended: dict[int, StoredJob] = Factory(dict[int, StoredJob])
    """The ended jobs, in the order in which they ended. None has waiting keys."""

    def __iter__(self) -> Iterator[StoredJob]:
        yield from self.running.values()
        yield from self.ended.values()

    def find(self, id: int) -> StoredJob | None:
        """The job with this id, running or ended."""
        return self.running.get(id) or self.ended.get(id)

    def cancel(self, id: int) -> bool:
        """Visit no further actors; the final method is still called. False if none were waiting."""
        job = self.running.get(id)
        if job is None or not job.waiting:
            return False
        job.waiting.clear()  # In place, since a visit may cancel its own job (visit_loop.c).
        job.taken = 0
        job.is_cancelled = True
        return True

    def retry(self, job: StoredJob) -> None:
        """Visit the missed actors again, and then call the final method."""
        job.waiting += job.missed
        job.missed = []
        job.misses = job.misses[: job.unexamined]
        job.rejected = 0
        job.failed = job.unexamined
        job.then_failure = ""
        job.ended_ns = 0
        job.retries += 1
        self.running[job.id] = self.ended.pop(job.id)

    def end_turn(self, job: StoredJob) -> None:
        """Move a running job behind all others."""
        self.running[job.id] = self.running.pop(job.id)

    def end(self, job: StoredJob, time_ns: int) -> None:
        """Keep a job that has ended for operators, and forget older ones, those with failures last."""
        job.ended_ns = time_ns
        ended = self.ended
        if len(ended) >= ENDED_MAX:
            harmless = (id for id, other in ended.items() if not other.has_failures)
            del ended[next(harmless, next(iter(ended)))]
        if job.rejected:
            kept = job.rejected
            for other in [other for other in reversed(ended.values()) if other.rejected]:
                kept += other.rejected
                if kept > ENDED_KEYS_MAX and not other.has_failures:
                    del ended[other.id]
        ended[job.id] = self.running.pop(job.id)

    def expire(self, time_ns: int) -> None:
        """Forget the jobs that had ended by this log time, except for those with failures."""
        self.ended = {
            id: job for id, job in self.ended.items() if job.ended_ns > time_ns or job.has_failures
        }

    def check(self) -> None:
        """Assert the invariants of all jobs. This reads all of their keys, so it is for tests."""
        assert not self.running.keys() & self.ended.keys()
        assert not any(job.waiting for job in self.ended.values())
        for job in self:
            assert self.find(job.id) is job
            job.check()
