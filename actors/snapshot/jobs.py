"""Jobs in a snapshot, and what a build needs in order to continue them.

A *job* sends a command to many actors, one *visit* at a time, and may then call a final method
(machine_state/jobs.py). A job that has ended with work still owed is a *debt*. The version numbers
in this file are cluster versions, which fix leftfold's own replicated behavior. The rule `jobs`
holds from version 8 on, and `jobs_accounted` from version 9 on.

A job lists the keys of its actors, packed into *runs* of bytes. They may be many, so they follow
the JOBS records in JOB_KEYS records of their own.

The messages that a running job has yet to send are upcast when they are read, as a timer's message
is. A build of the app that cannot take them is refused. The messages of an ended job are not
checked, so a build may remove its methods.
"""

from collections.abc import Iterator
from typing import Any, Literal

import msgspec
from attrs import asdict, evolve

from ..app import App
from ..errors import SnapshotRefused
from ..machine_state.jobs import FIELDS_SINCE_9, Jobs, StoredCall, StoredJob
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import Rules
from ..schema.compatibility import of_stored
from ..schema.routes import encode_body

JobFields = tuple[bool, dict[str, Any]]
"""Whether a job is running, and its fields without its keys."""
KeysKind = bool | Literal["unvisited", "unexamined", "deleted"]
KeysFields = tuple[int, KeysKind, bytes]
"""A job's id, one of the KEY_FIELDS, and a run of keys. Or an item of `Jobs.deleted`: its id,
"deleted", and its name."""
KEY_FIELDS: dict[KeysKind, str] = {
    False: "waiting",
    True: "missed",
    "unvisited": "unvisited",
    "unexamined": "unexamined_keys",
}
"""The fields of a job that hold keys, by how a record names them. Version 8 has only the first two,
which is why a bool tells those apart."""

_decode_stored = msgspec.msgpack.Decoder(list[tuple[bool, StoredJob]]).decode
decode_job_keys = msgspec.msgpack.Decoder(list[KeysFields]).decode
FINISH_OR_DISCARD = "finish or discard it, as `leftfold jobs --help` describes"


def without_keys(jobs: Jobs) -> Iterator[JobFields]:
    """Yield the items of the JOBS records."""
    return ((job.id in jobs.running, _fields_of(job)) for job in jobs)


def decode_jobs(payload: bytes) -> list[JobFields]:
    """Decode a JOBS record into the items from which it was written."""
    return [(is_running, _fields_of(job)) for is_running, job in _decode_stored(payload)]


def _fields_of(job: StoredJob) -> dict[str, Any]:
    """Return a job's fields for a JOBS record: without its keys, and without the later fields that
    have their defaults."""
    values = asdict(job, recurse=False)
    for name in KEY_FIELDS.values():
        values[name] = []
    for name in FIELDS_SINCE_9:
        if not values[name]:
            del values[name]
    # Version 8 encoded the object itself, with its fields sorted by name. The bytes must not
    # change.
    return dict(sorted(values.items()))


def keys_of(jobs: Jobs) -> Iterator[KeysFields]:
    """Yield the items of the JOB_KEYS records."""
    for job in jobs:
        for kind, name in KEY_FIELDS.items():
            for run in getattr(job, name):
                yield job.id, kind, run
    for name, id in jobs.deleted.items():
        yield id, "deleted", name


def positions(jobs: Jobs) -> bytes:
    """Encode how far the running jobs are, for replicas to compare. The counts are left out, since
    the outcome of a visit may differ for an actor that is quarantined."""
    if not jobs.running:
        return b""
    return encode_body([(job.id, job.left) for job in jobs.running.values()])


def read_jobs(jobs: Jobs, payload: memoryview, app: App, written_schema: bytes) -> None:
    """Add the jobs of a JOBS record, whose classes had this schema."""
    message_ids = set[int]()
    for is_running, job in _decode_stored(payload):
        jobs.add(job, is_running=is_running)
        if not is_running:
            continue
        try:
            job.command, *job.others = (current_call(app, call) for call in job.commands)
            job.then = job.then and current_call(app, job.then)
        except MemoryError:
            raise
        except Exception as error:
            raise SnapshotRefused(
                f"job {job.id} is running, and {error}: {_remedy(jobs, RUNNING_ENTRY.rules)}"
            ) from error
        message_ids |= {call.message_id for call in (*job.commands, job.then) if call}
    if message_ids and written_schema != app.schema_json():
        for change in of_stored(written_schema, app.shared_schema(), (), message_ids):
            if change.breaks:
                raise SnapshotRefused(
                    f"a job is running; {_remedy(jobs, RUNNING_ENTRY.rules)}. {change.sentence}"
                )


def read_job_keys(jobs: Jobs, payload: memoryview) -> None:
    """Give the keys of a JOB_KEYS record to their jobs."""
    for id, kind, run in decode_job_keys(payload):
        if kind == "deleted":
            jobs.deleted[run] = id
            continue
        job = jobs.running.get(id) or jobs.ended[id]
        getattr(job, KEY_FIELDS[kind]).append(run)
        jobs.note_if_debt(job)


def check_jobs_can_continue(jobs: Jobs, old_rules: Rules, rules: Rules) -> None:
    """Refuse a rollback to a cluster version that would forget a running job or a debt."""
    if jobs.running and not rules.jobs:
        id = next(iter(jobs.running))
        raise SnapshotRefused(
            f"job {id} is running, which needs cluster version 8: {_remedy(jobs, old_rules)}"
        )
    if rules.jobs_accounted or not old_rules.jobs_accounted:
        return
    # Version 8 keeps the keys of failed visits, but not the unvisited ones or the order of backfills.
    # Earlier versions keep no jobs at all.
    lost_debts = (job for job in jobs if job.is_debt and (job.unvisited or not rules.jobs))
    job = next(lost_debts, None) or next(jobs.unfinished_backfills(), None)
    if job:
        raise SnapshotRefused(
            f"job {job.id} is not complete, and cluster version {rules.version} would not keep "
            f"track of it: {FINISH_OR_DISCARD}"
        )


def _remedy(jobs: Jobs, rules: Rules) -> str:
    """Say what to do about a running job that is in the way of a build."""
    # A rollback reads the jobs of version 9 under the older rules.
    if rules.jobs_accounted or any(job.cause for job in jobs):
        return FINISH_OR_DISCARD
    return "wait until it has ended, or cancel it with `leftfold jobs`"


def current_call(app: App, call: StoredCall) -> StoredCall:
    """The call in this App's version of its message. Raises if no method can take it."""
    route = app.commands.get(call.message_id) or app.timers.get(call.message_id)
    if route is None or route.actor.id != call.actor_type:
        raise LookupError("this build lacks its command or its final method")
    version = route.versions.current
    if call.version != version:
        call = evolve(call, version=version, body=route.versions.lift_body(call.version, call.body))
    route.decode(call.body)  # Only to raise if the message does not fit its class.
    return call
