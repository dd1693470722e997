"""An operator's requests about jobs. machine/requests/jobs.py executes them."""

import attrs

from ..machine_state.jobs import Job
from ..message import Command
from .operator_requests import Attribution
from .system_requests import Count, Done, system_message


@attrs.frozen
class MissRow:
    """A visit that was rolled back."""

    actor: str
    reason: str


@system_message()
class JobRow:
    """A job as an operator sees it."""

    progress: Job
    command: str
    started_ns: int
    ended_ns: int | None
    misses: list[MissRow]
    """The first few, with failures before rejections."""
    then_failure: str


@system_message()
class JobRows:
    rows: list[JobRow]
    total: int
    awaited_hold: str | None
    """The exporter that the running jobs wait for."""


@system_message(80, since=8)
class ListJobs(Command[JobRows]):
    """A query: a page of the jobs. Running ones come first, then those with failures, then the rest,
    each with the newest first."""

    skip: Count = 0
    id: int | None = None
    """List only this one."""


@system_message(81, since=8)
class CancelJob(Command[Done]):
    """Visit no further actors."""

    id: int


@system_message(82, since=8)
class RetryJob(Command[JobRow]):
    """Visit again the actors that an ended job has missed, and call its final method again."""

    id: int


@system_message(83, since=8)
class DiscardJob(Command[Done]):
    """Forget an ended job."""

    id: int


@system_message(84, since=8)
class StartJob(Command[JobRow]):
    """Send a command to every actor of its class."""

    message_id: int
    version: int
    body: bytes
    attribution: Attribution | None = None
    """With it, the command may be internal."""
