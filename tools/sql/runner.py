"""Runs one SQL statement against a replica's directory, in a worker process.

The worker (worker.py) replays the log, loads the state into tables, and runs the statement in
DuckDB. The replica is not locked, and may be running. A result that may be wrong or incomplete is
an error, unless the caller accepts it. Once the tables are loaded, the worker is killed if the
statement exceeds its time or memory limit, whatever DuckDB is doing then.
"""

import os
import select
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import nullcontext
from importlib.util import find_spec
from pathlib import Path
from typing import IO, Literal

import msgspec
from attrs import evolve, frozen

from ...runtime.errors import OperatorError
from ...runtime.missing_packages import how_to_install
from ...runtime.replica.identity import load_identity
from ..history.committed import Progress, progress_of
from ..history.comparing.worker import command_for
from ..history.fold import environment_of
from ..history.log_position import POSITION
from ..history.moment import parse_moment
from ..terminal.progress_bar import waiting

Format = Literal["json", "csv", "parquet", "xlsx"]
EARLIEST = "earliest"
"""The value of `since` that stands for whatever is retained."""
MIB = 1 << 20
POLL_MS = 20
ROWS_MAX = 1_000
ADVICE = "narrow it down, or raise the limit"


@frozen
class SqlLimits:
    """A statement's time and memory limits. Replaying the log and loading the tables do not
    count."""

    timeout_s: float = 60.0
    memory_bytes: int = 1024 * MIB


DEFAULT_LIMITS = SqlLimits()


@frozen
class Column:
    """A column of a result. `type` is its DuckDB type."""

    name: str
    type: str
    is_number: bool


@frozen
class Result:
    """The outcome of a statement."""

    columns: list[Column]
    rows: list[list[str | None]]
    """Each value as a string, so that no number loses digits; None is NULL. `export_sql` leaves
    this list empty."""
    row_count: int
    truncated: bool
    """Whether there are more rows than were asked for."""
    index: int
    """The last log entry that the tables reflect."""
    time_ns: int
    notes: list[str]
    """Hints, and whatever `accepts_inexact` has let pass."""


@frozen
class Job:
    """The worker's task. The result goes to the descriptor `output`, and `Report`s to `reports`."""

    directory: str
    statement: str | None
    at: str | None
    since: str | None
    app: str | None
    memory_bytes: int
    format: Format | None = None
    rows_max: int | None = None
    output: int = -1
    reports: int = -1
    parent: int = 0
    escapes_formulas: bool | None = None
    accepts_inexact: bool = False
    progress: Progress | None = None
    """How far the replica's cluster has committed, or None unless the replica is running."""


@frozen
class Report:
    """One JSON line from the worker. The limits apply from "executing" to "executed"."""

    event: Literal["executing", "executed", "done", "failed"]
    resident_bytes: int = 0
    result: Result | None = None
    error: str = ""


def run_sql(
    directory: Path,
    statement: str | None,
    *,
    at: str | None = None,
    since: str | None = None,
    app: str | None = None,
    rows_max: int = ROWS_MAX,
    limits: SqlLimits = DEFAULT_LIMITS,
    shows_progress: bool = False,
    accepts_inexact: bool = False,
) -> Result:
    """Run a statement and return up to `rows_max` rows; without a statement, list the tables.

    `at` selects the point in the log to query: an index, INDEX.ORDINAL or a time. The `commands`
    and `events` tables begin at `since`: an index, a time or "earliest". `app` replays the log with
    that app instead of the recorded builds. The statement runs in a subprocess, and the call blocks
    until that process exits. You may call `run_sql` from any thread. Raises OperatorError on failure,
    and, unless `accepts_inexact` is set, if the result may be rounded, stale or incomplete.
    """
    job = Job(str(directory), statement, _absolute(at), _absolute(since), app, limits.memory_bytes)
    with tempfile.TemporaryFile() as output:
        job = evolve(job, rows_max=rows_max, accepts_inexact=accepts_inexact)
        result = _run(job, output, limits, shows_progress)
        output.seek(0)
        return evolve(result, rows=msgspec.json.decode(output.read()))


def export_sql(
    directory: Path,
    statement: str | None,
    format: Format,
    output: IO[bytes],
    *,
    at: str | None = None,
    since: str | None = None,
    app: str | None = None,
    limits: SqlLimits = DEFAULT_LIMITS,
    shows_progress: bool = False,
    escapes_formulas: bool | None = None,
    accepts_inexact: bool = False,
) -> Result:
    """Like `run_sql`, but write all rows to a binary stream. On failure nothing is written.

    For CSV with strings that a spreadsheet would run as formulas, `escapes_formulas` must say
    whether they get a leading apostrophe.
    """
    job = Job(str(directory), statement, _absolute(at), _absolute(since), app, limits.memory_bytes)
    job = evolve(
        job, format=format, escapes_formulas=escapes_formulas, accepts_inexact=accepts_inexact
    )
    with tempfile.TemporaryFile() as written:
        result = _run(job, written, limits, shows_progress)
        written.seek(0)
        shutil.copyfileobj(written, output)
    output.flush()
    return result


def _absolute(moment: str | None) -> str | None:
    """Add the local time zone to a time, since the worker runs in UTC."""
    if moment is None or moment == EARLIEST or POSITION.fullmatch(moment):
        return moment
    return str(parse_moment(moment))


def _run(job: Job, output: IO[bytes], limits: SqlLimits, shows_progress: bool) -> Result:
    if not (find_spec("duckdb") and find_spec("pyarrow")):
        raise OperatorError(f"SQL needs the extra `sql`: {how_to_install('duckdb', 'pyarrow')}.")
    if job.format == "xlsx" and not find_spec("xlsxwriter"):
        raise OperatorError(f"A workbook needs XlsxWriter: {how_to_install('xlsxwriter')}.")
    environment = environment_of(load_identity(Path(job.directory)))
    job = evolve(job, progress=progress_of(Path(job.directory)))
    reports, write_end = os.pipe()
    job = evolve(job, output=output.fileno(), reports=write_end, parent=os.getpid())
    # The job goes through a file: an argument would expose the statement to other users. The inner
    # `with` only closes this process's write end of the pipe, once the worker has inherited it.
    with open(reports, "rb", buffering=0) as reader, tempfile.TemporaryFile() as request:
        with open(write_end, "wb"):
            request.write(_encode(job))
            request.seek(0)
            worker = subprocess.Popen(
                command_for("worker", "sql"),
                env=environment | {"PYTHONDONTWRITEBYTECODE": "1"},
                stdin=request,
                stdout=2,  # Output of replayed handlers is not part of the result.
                pass_fds=(write_end, job.output),
                process_group=0,
            )
        try:
            with waiting("loading and querying the tables") if shows_progress else nullcontext():
                return _supervise(worker, reader, limits)
        finally:
            worker.kill()
            worker.wait()


def _encode(job: Job) -> bytes:
    try:
        return msgspec.json.encode(job)
    except UnicodeEncodeError:
        raise OperatorError("The statement and the directory's name must be valid UTF-8.") from None


def _supervise(worker: subprocess.Popen[bytes], reports: IO[bytes], limits: SqlLimits) -> Result:
    """Follow the worker's reports to its result, and check its limits meanwhile."""
    poll = select.poll()
    poll.register(reports, select.POLLIN)
    # The deadline is None while the limits do not apply, and this then only waits for a report.
    deadline_s: float | None = None
    resident_max = 0
    while True:
        if not poll.poll(None if deadline_s is None else POLL_MS):
            if deadline_s is not None and time.monotonic() > deadline_s:
                raise OperatorError(
                    f"The statement took longer than {limits.timeout_s:g} s: {ADVICE}."
                )
            if resident_bytes(worker.pid) > resident_max:
                raise out_of_memory(limits.memory_bytes)
            continue
        line = reports.readline()
        if not line:
            code = worker.wait()
            if code == -signal.SIGKILL:
                raise OperatorError("The SQL worker was killed: the machine may be out of memory.")
            raise OperatorError(f"The SQL worker exited with code {code}.")
        report = msgspec.json.decode(line, type=Report)
        if report.event == "failed":
            raise OperatorError(report.error)
        if report.result is not None:
            return report.result
        is_limited = report.event == "executing"
        deadline_s = time.monotonic() + limits.timeout_s if is_limited else None
        # The limit is on top of the memory that the worker uses already, for the loaded tables.
        resident_max = report.resident_bytes + limits.memory_bytes


def out_of_memory(limit_bytes: int) -> OperatorError:
    """The error for a statement that exceeds its memory limit."""
    return OperatorError(f"The statement needs more than {limit_bytes // MIB} MiB: {ADVICE}.")


def resident_bytes(pid: int) -> int:
    """The physical memory that a process uses."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
