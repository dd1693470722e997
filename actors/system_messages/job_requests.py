"""An operator's requests about jobs. machine/requests/jobs.py executes them.

They are system requests, as described in system_requests.py. A job sends one command to many
actors, and each of those transactions is a *visit*. A job that has ended with work undone is a
*debt*, which is kept until an operator finishes or discards it.
"""

from typing import Literal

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
    """The first few visits that were rolled back, with failures before rejections."""
    then_failure: str
    """Why the job's final method (`then=`) has failed, if it has."""


@system_message()
class JobRows:
    rows: list[JobRow]
    total: int
    awaited_hold: str | None
    """The exporter that the running jobs wait for."""
    # `JobRow` is also the reply to a command, so its fields are replicated and cannot change.
    # Details that were added later are therefore listed here, by job id.
    debts: list[int] = attrs.Factory(list[int])
    """The ids of the rows that are debts."""
    waits: dict[int, str] = attrs.Factory(dict[int, str])
    """Why rows wait, by id, as the words that follow "it waits"."""
    cautions: dict[int, list[str]] = attrs.Factory(dict[int, list[str]])
    """What an operator should know before resuming or retrying a row, by id."""
    given_up: list[int] = attrs.Factory(list[int])
    """The ids of the rows whose command a change of build has dropped, so that they cannot run."""


@system_message(80, since=8)
class ListJobs(Command[JobRows]):
    """A query: a page of the jobs. Running ones come first, then the debts, then the rest,
    each with the newest first."""

    skip: Count = 0
    id: int | None = None
    """The id of the only job to list, or None for all."""


@system_message(81, since=8)
class CancelJob(Command[Done]):
    """Let a job skip to its final method. It becomes a debt, which `ResumeJob` continues."""

    id: int


@system_message(82, since=8)
class RetryJob(Command[JobRow]):
    """Visit again the actors whose visit was rolled back, and call the final method again."""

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
    """Who starts the job, and why. With an attribution, the command may be internal."""


@system_message(85, since=9)
class ResumeJob(Command[JobRow]):
    """Visit the actors that a cancelled job has left."""

    id: int


WhyMissed = Literal["quarantined", "rolled back", "not visited"]


@system_message()
class MissedPage:
    """Some of the actors that a job has missed."""

    actors: list[tuple[str, WhyMissed]]
    next_page: int | None


@system_message(86, since=9, role="operator")
class ListMissed(Command[MissedPage]):
    """A query: the actors that an ended job has missed."""

    id: int
    page: Count = 0
    """0, or the `next_page` of the previous answer."""
