"""`leftfold jobs`: list, follow, cancel, resume, retry and discard jobs.

A *job* sends one command to many actors, and then calls its final method (`then`). It has *missed*
an actor whose command failed or was rejected, or that it never visited. A *debt* is a job that has
left work undone, which an operator must finish or discard.

--missed and --discard have their own output. Every other option ends by showing the job that it
names, and without an option all jobs are shown.
"""

import json as json_module
import sys
import time
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import Annotated

import attrs

from ...actors.errors import Rejected
from ...actors.limits import SECOND_NS
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.job_requests import (
    CancelJob,
    DiscardJob,
    JobRow,
    JobRows,
    ListJobs,
    ListMissed,
    ResumeJob,
    RetryJob,
)
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import BlockingClient
from ...runtime.errors import OperatorError
from ..exit_codes import EXIT_OPERATOR
from ..replicas.find_cluster import find_cluster
from ..replicas.job_lines import counts_text, waiting_line
from ..replicas.system_client import system_client
from ..terminal.log_lines import time_text
from ..terminal.option_ranges import between
from ..terminal.progress_bar import progress
from ..terminal.spellings import Directory

POLL_S = 0.1
Id = Annotated[int | None, between(1, (1 << 63) - 1)]


def jobs(
    *,
    directory: Directory = None,
    connect: str | None = None,
    wait: Id = None,
    missed: Id = None,
    cancel: Id = None,
    resume: Id = None,
    retry: Id = None,
    discard: Id = None,
    limit: Annotated[int, between(1, 1_000_000)] | None = None,
    json: bool = False,
) -> int:
    """List the jobs: running ones first, then the debts, then the rest.

    A job sends one command to many actors. Each job is shown with its counts, and with the first
    actors whose command failed or was rejected.

    A job is a debt if it has failures, if an operator has cancelled it, or if a migration started it
    and it has missed an actor. To finish one, use --resume or --retry, and then --wait. To give one up,
    use --discard; a running job needs --cancel first.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    wait
        Show the progress of the job with this id until it ends. Exit with code 1 if it needs an
        operator's decision, or was cancelled before visiting every actor.
    missed
        Given the id of a job that has ended, list the actors that it did not process successfully.
    cancel
        Stop the job with this id from visiting more actors. Its final method (`then=`) is still
        called.
    resume
        Resume this cancelled job on its remaining actors. Its final method runs again.
    retry
        Rerun the job with this id on the actors where it failed or was rejected, and then call
        its final method again. The job must have ended.
    discard
        Remove this ended job, and the list of actors that it missed.
    limit
        The maximum number to list. Default: all.
    json
        Print one JSON object.
    """
    ids = [id for id in (wait, missed, cancel, resume, retry, discard) if id is not None]
    if len(ids) > 1:
        raise OperatorError(
            "Give only one of --wait, --missed, --cancel, --resume, --retry and --discard."
        )
    connect = find_cluster(directory, connect).address_list(
        changes=bool(cancel or resume or retry or discard)
    )
    with system_client(connect) as client, _refusals_explained():
        if missed:
            return EXIT_OPERATOR if _show_missed(client, missed, as_json=json) else 0
        if discard:
            client.ask(NO_KEY, DiscardJob(discard))
            print(json_module.dumps({"discarded": discard}) if json else "Discarded.")
            return 0
        if cancel and not client.ask(NO_KEY, CancelJob(cancel)).changed:
            raise OperatorError(
                f"Job {cancel} is already cancelled, or has no actors left to visit."
            )
        if resume:
            client.ask(NO_KEY, ResumeJob(resume))
        if retry:
            client.ask(NO_KEY, RetryJob(retry))
        named_id = ids[0] if ids else None
        listed = _wait_for(client, wait) if wait else _list(client, named_id, limit)
    _show(listed, as_json=json)
    return 1 if wait is not None and _has_fallen_short(listed) else 0


@contextmanager
def _refusals_explained() -> Generator[None]:
    try:
        yield
    except Rejected as rejected:
        raise OperatorError(f"Nothing was changed: {rejected.reason}.") from None


def _wait_for(client: BlockingClient, id: int) -> JobRows:
    """Show a job's progress until it has ended, and return the list that has only that job."""

    def read() -> JobRows:
        listed = client.query(NO_KEY, ListJobs(id=id))
        if not listed.rows:
            raise OperatorError(f"There is no job {id}: see `leftfold jobs`.")
        return listed

    listed = read()
    (row,) = listed.rows
    told: set[str] = set()
    with progress(row.command, row.progress.total, "actors") as advance:
        while row.ended_ns is None:
            advance(row.progress.total - row.progress.left)
            if (reason := _why_waiting(id, listed)) and reason not in told:
                told.add(reason)
                print(reason, file=sys.stderr)
            time.sleep(POLL_S)
            listed = read()
            (row,) = listed.rows
    return listed


def _why_waiting(id: int, listed: JobRows) -> str:
    if reason := listed.waits.get(id):
        return f"Job {id} waits {reason}."
    if listed.awaited_hold:
        return f"The {waiting_line(listed.awaited_hold)}."
    return ""


def _has_fallen_short(listed: JobRows) -> bool:
    """Return whether the only job in the list is a debt, or has left actors unvisited."""
    (row,) = listed.rows
    return _is_debt(row, listed) or row.progress.left > 0


def _is_debt(row: JobRow, listed: JobRows) -> bool:
    # A cluster that runs release 0.3.0 sends no list of debts, so the failures are checked too.
    has_failures = bool(row.progress.failed or row.then_failure)
    return has_failures or row.progress.id in listed.debts


def _list(client: BlockingClient, id: int | None, limit: int | None) -> JobRows:
    """Read the list of jobs, page by page. A job that starts or ends between two requests shifts
    the others, so one could be missed. Therefore the pages overlap by half, and a job that is on
    several pages is listed once."""
    rows: dict[int, JobRow] = {}
    debts: list[int] = []
    waits: dict[int, str] = {}
    cautions: dict[int, list[str]] = {}
    given_up: list[int] = []
    skip = 0
    while True:
        page = client.query(NO_KEY, ListJobs(skip, id))
        for row in page.rows:
            rows.setdefault(row.progress.id, row)
        debts += page.debts
        waits |= page.waits
        cautions |= page.cautions
        given_up += page.given_up
        is_last = skip + len(page.rows) >= page.total
        if is_last or (limit and len(rows) >= limit):
            listed = [*rows.values()][:limit]
            total = len(rows) if is_last else page.total
            return JobRows(listed, total, page.awaited_hold, debts, waits, cautions, given_up)
        skip += len(page.rows) // 2


def _missed_actors(client: BlockingClient, id: int) -> Iterator[tuple[str, str]]:
    next_page = 0
    while next_page is not None:
        page = client.query(NO_KEY, ListMissed(id, next_page))
        yield from page.actors
        next_page = page.next_page


def _show_missed(client: BlockingClient, id: int, *, as_json: bool) -> int:
    """Print the missed actors, and return how many more there are whose keys are unknown."""
    missed = list(_missed_actors(client, id))
    job = _wait_for(client, id).rows[0].progress
    unknown = job.rejected + job.failed + job.left - len(missed)
    if as_json:
        actors = [{"actor": actor, "why": why} for actor, why in missed]
        print(json_module.dumps({"id": id, "missed": actors, "unknown": unknown}, indent=2))
        return unknown
    for actor, why in missed:
        print(f"{one_line(actor)}: {why}")
    if unknown:
        print(f"Cluster version 8 has not kept the keys of {unknown:,} missed actors.")
    elif not missed:
        print(f"Job {id} has missed no actor.")
    return unknown


def _fields(row: JobRow, listed: JobRows) -> dict[str, object]:
    fields = attrs.asdict(row)
    return {
        **fields.pop("progress"),
        **fields,
        "is_complete": row.progress.is_complete,
        "is_debt": _is_debt(row, listed),
        "waits": listed.waits.get(row.progress.id),
        "is_given_up": row.progress.id in listed.given_up,
        "cautions": listed.cautions.get(row.progress.id, []),
    }


def _show(listed: JobRows, *, as_json: bool) -> None:
    if as_json:
        rows = [_fields(row, listed) for row in listed.rows]
        fields = {"total": listed.total, "awaited_hold": listed.awaited_hold, "jobs": rows}
        print(json_module.dumps(fields, indent=2))
        return
    if not listed.rows:
        print("There are no jobs.")
    for row in listed.rows:
        print(_heading(row))
        for line in _details(row, listed):
            print(f"    {line}")
    if listed.total > len(listed.rows):
        print(f"There are {listed.total - len(listed.rows)} more: see --limit.")
    if listed.awaited_hold and any(row.ended_ns is None for row in listed.rows):
        print(f"The {waiting_line(listed.awaited_hold)}.")


def _heading(row: JobRow) -> str:
    job = row.progress
    text = f"{job.id}  {row.command}: {counts_text(attrs.asdict(job))}"
    if job.cancelled:
        text += ", cancelled"
    if row.ended_ns is None:
        return f"{text}; running since {time_text(row.started_ns / SECOND_NS)}"
    text += f"; ended {time_text(row.ended_ns / SECOND_NS)}"
    return text if job.is_complete else f"{text}, incomplete"


def _details(row: JobRow, listed: JobRows) -> Iterator[str]:
    job = row.progress
    for miss in row.misses:
        yield f"{one_line(miss.actor)}: {one_line(miss.reason)}"
    if more := job.rejected + job.failed - len(row.misses):
        yield f"and {more:,} more: see --missed {job.id}"
    if row.then_failure:
        yield f"its final method: {one_line(row.then_failure)}"
    if reason := listed.waits.get(job.id):
        yield f"it waits {reason}"
    yield from listed.cautions.get(job.id, [])
    if row.ended_ns is None or not _is_debt(row, listed):
        return
    if job.id in listed.given_up:
        yield (
            "it is a debt (it has left work undone), but a change of build has dropped its "
            f"command: use --discard {job.id}"
        )
    else:
        # Suggest --resume only if nothing has failed, and there are actors left to visit.
        has_failures = job.failed or row.then_failure
        option = "--resume" if job.left and not has_failures else "--retry"
        yield (
            f"it is a debt (it has left work undone): finish it with {option} {job.id}, or give "
            "it up with --discard"
        )
