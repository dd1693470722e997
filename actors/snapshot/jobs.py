"""Jobs in a snapshot, and what a build needs in order to continue them.

A job's keys may be many, so they follow it in records of their own. Like a timer's message, those of
a running job are upcast when they are read, and a build that cannot take them is refused. An ended job
keeps no build from removing its methods.
"""

from collections.abc import Iterator

import msgspec
from attrs import evolve

from ..app import App
from ..errors import SnapshotRefused
from ..machine_state.jobs import Jobs, StoredCall, StoredJob
from ..protocol.rules import Rules
from ..schema.compatibility import of_stored
from ..schema.routes import encode_body

# whether it is running, and the job without its keys
JobFields = tuple[bool, StoredJob]
# the job's id, whether these were missed, and a run of keys
KeysFields = tuple[int, bool, bytes]

decode_jobs = msgspec.msgpack.Decoder(list[JobFields]).decode
decode_job_keys = msgspec.msgpack.Decoder(list[KeysFields]).decode
REMEDY = "wait until it has ended, or cancel it with `leftfold jobs`"


def without_keys(jobs: Jobs) -> Iterator[JobFields]:
    """The items of the JOBS records."""
    return ((job.id in jobs.running, evolve(job, waiting=[], missed=[])) for job in jobs)


def keys_of(jobs: Jobs) -> Iterator[KeysFields]:
    """The items of the JOB_KEYS records."""
    for job in jobs:
        yield from ((job.id, False, run) for run in job.waiting)
        yield from ((job.id, True, run) for run in job.missed)


def positions(jobs: Jobs) -> bytes:
    """What replicas compare. The outcome of a visit may differ for an actor that is quarantined."""
    return (
        encode_body([(job.id, job.left) for job in jobs.running.values()]) if jobs.running else b""
    )


def read_jobs(jobs: Jobs, payload: memoryview, app: App, written_schema: bytes) -> None:
    """Add those of a JOBS record, whose classes had this schema."""
    message_ids = set[int]()
    for is_running, job in decode_jobs(payload):
        (jobs.running if is_running else jobs.ended)[job.id] = job
        if not is_running:
            continue
        try:
            job.command, *job.others = (current_call(app, call) for call in job.commands)
            job.then = job.then and current_call(app, job.then)
        except MemoryError:
            raise
        except Exception as error:
            raise SnapshotRefused(f"job {job.id} is running, and {error}: {REMEDY}") from error
        message_ids |= {call.message_id for call in (*job.commands, job.then) if call}
    if message_ids and written_schema != app.schema_json():
        for change in of_stored(written_schema, app.schema(), (), message_ids):
            if change.breaks:
                raise SnapshotRefused(f"a job is running; {REMEDY}. {change.sentence}")


def read_job_keys(jobs: Jobs, payload: memoryview) -> None:
    """Add those of a JOB_KEYS record."""
    for id, is_missed, run in decode_job_keys(payload):
        job = jobs.running.get(id) or jobs.ended[id]
        (job.missed if is_missed else job.waiting).append(run)


def check_jobs_can_continue(jobs: Jobs, rules: Rules) -> None:
    """Refuse a rollback to a cluster version whose snapshots cannot hold the running jobs."""
    if jobs.running and not rules.jobs:
        id = next(iter(jobs.running))
        raise SnapshotRefused(f"job {id} is running, which needs cluster version 8: {REMEDY}")


def current_call(app: App, call: StoredCall) -> StoredCall:
    """The call in this App's version of its message. Raises if no method can take it."""
    route = app.commands.get(call.message_id) or app.timers.get(call.message_id)
    if route is None or route.actor.id != call.actor_type:
        raise LookupError("this build lacks its command or its final method")
    if call.version != (version := route.versions.current):
        call = evolve(call, version=version, body=route.versions.lift_body(call.version, call.body))
    route.decode(call.body)
    return call
