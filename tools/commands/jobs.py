"""`leftfold jobs`: list, follow, cancel, retry and discard jobs."""

import json as json_module
import time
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
    RetryJob,
)
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import BlockingClient, UnknownMessage
from ...runtime.errors import OperatorError
from ...runtime.logic.jobs import counts_text, waiting_line
from ..replicas.find_cluster import find_cluster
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
    cancel: Id = None,
    retry: Id = None,
    discard: Id = None,
    limit: Annotated[int, between(1, 1_000_000)] = 20,
    json: bool = False,
) -> int:
    """List the jobs: running ones first, then those with failures, then the rest.

    A job sends one command to many actors. Each job is shown with its counts, and with the first
    actors whose command failed or was rejected.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    wait
        Show the progress of the job with this id until it ends. Exit with code 1 if it has failures.
    cancel
        Let the job with this id visit no further actors. Its final method is still called.
    retry
        Visit again the actors of this ended job whose command failed or was rejected, and then call
        its final method again.
    discard
        Forget this ended job, and with it its failures.
    limit
        The maximum number to list.
    json
        Print one JSON object.
    """
    ids = [id for id in (wait, cancel, retry, discard) if id is not None]
    if len(ids) > 1:
        raise OperatorError("Give only one of --wait, --cancel, --retry and --discard.")
    connect = find_cluster(directory, connect).address_list(
        changes=bool(cancel or retry or discard)
    )
    with system_client(connect) as client:
        try:
            if discard is not None:
                client.ask(NO_KEY, DiscardJob(discard))
                print(json_module.dumps({"discarded": discard}) if json else "Discarded.")
                return 0
            if cancel is not None and not client.ask(NO_KEY, CancelJob(cancel)).changed:
                raise OperatorError(f"Job {cancel} has no actors left to visit.")
            if retry is not None:
                client.ask(NO_KEY, RetryJob(retry))
            if wait is not None:
                wait_for_job(client, wait)
            listed = _list(client, ids[0] if ids else None, limit)
        except Rejected as rejected:
            raise OperatorError(f"Nothing was changed: {rejected.reason}.") from None
        except UnknownMessage:
            raise OperatorError("Jobs need cluster version 8: upgrade all replicas.") from None
    if json:
        rows = [_fields(row) for row in listed.rows]
        fields = {"total": listed.total, "awaited_hold": listed.awaited_hold, "jobs": rows}
        print(json_module.dumps(fields, indent=2))
    else:
        _show(listed)
    has_failures = any(row.progress.failed or row.then_failure for row in listed.rows)
    return int(wait is not None and has_failures)


def wait_for_job(client: BlockingClient, id: int) -> JobRow:
    """Show its progress until it has ended."""

    def read() -> JobRow:
        if rows := client.query(NO_KEY, ListJobs(id=id)).rows:
            return rows[0]
        raise OperatorError(f"There is no job {id}: see `leftfold jobs`.")

    row = read()
    with progress(row.command, row.progress.total, "actors") as advance:
        while row.ended_ns is None:
            advance(row.progress.total - row.progress.left)
            time.sleep(POLL_S)
            row = read()
    return row


def _list(client: BlockingClient, id: int | None, limit: int) -> JobRows:
    rows: list[JobRow] = []
    while True:
        page = client.query(NO_KEY, ListJobs(len(rows), id))
        rows += page.rows
        if len(rows) >= min(limit, page.total):
            return JobRows(rows[:limit], page.total, page.awaited_hold)


def _fields(row: JobRow) -> dict[str, object]:
    fields = attrs.asdict(row)
    return fields.pop("progress") | fields


def _show(listed: JobRows) -> None:
    if not listed.rows:
        print("There are no jobs.")
    for row in listed.rows:
        job = row.progress
        state = f"running since {time_text(row.started_ns / SECOND_NS)}"
        if row.ended_ns is not None:
            state = f"ended {time_text(row.ended_ns / SECOND_NS)}"
        cancelled = ", cancelled" if job.cancelled else ""
        print(f"{job.id}  {row.command}: {counts_text(attrs.asdict(job))}{cancelled}; {state}")
        for miss in row.misses:
            print(f"    {one_line(miss.actor)}: {one_line(miss.reason)}")
        if more := job.rejected + job.failed - len(row.misses):
            print(f"    and {more:,} more")
        if row.then_failure:
            print(f"    its final method: {one_line(row.then_failure)}")
    if listed.total > len(listed.rows):
        print(f"There are {listed.total - len(listed.rows)} more: see --limit.")
    if listed.awaited_hold and any(row.ended_ns is None for row in listed.rows):
        print(f"The {waiting_line(listed.awaited_hold)}.")
