"""`leftfold sql`: reports over a replica's actors, commands and events (tools/sql/).

Needs DuckDB and pyarrow, the extra `sql`.
"""

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import IO, Annotated, Literal, get_args

from cyclopts import Parameter

from ...actors.protocol.plain_text import one_line
from ...runtime.errors import OperatorError
from ..history.kept_state import choose_log, find_kept, local_replicas
from ..history.moment import time_text
from ..replicas.temporary_directory import sibling_file
from ..sql.runner import (
    DEFAULT_LIMITS,
    MIB,
    ROWS_MAX,
    Format,
    Result,
    SqlLimits,
    export_sql,
    run_sql,
)
from ..sql.text_table import table_lines
from ..terminal.console import stdout_console
from ..terminal.option_ranges import DAY_S, between
from ..terminal.sigterm import sigterm_as_interrupt
from ..terminal.spellings import Directory

FORMATS: dict[str, Format] = {f".{name}": name for name in get_args(Format)}


def sql(
    statement: str | None = None,
    /,
    *,
    directory: Directory = None,
    at: str | None = None,
    before: str | None = None,
    after: str | None = None,
    from_: Annotated[str | None, Parameter(name="--from")] = None,
    format: Literal["table", "json", "csv", "parquet", "xlsx"] | None = None,
    json: bool = False,
    output: Annotated[Path | None, Parameter(name=["--output", "-o"])] = None,
    escape_formulas: Annotated[bool | None, Parameter(negative="--no-escape-formulas")] = None,
    accept_inexact: bool = False,
    rows: Annotated[int, between(1, 1_000_000)] | None = None,
    timeout_s: Annotated[float, between(0.01, DAY_S)] = DEFAULT_LIMITS.timeout_s,
    memory_mib: Annotated[int, between(32, 1 << 24)] = DEFAULT_LIMITS.memory_bytes // MIB,
    app: str | None = None,
) -> int:
    """Query a replica's actors, commands and events with SQL, now or at any position in its log.

    Each actor type is a table, and so are `commands`, `events` and `timers`. The replica may be running:
    nothing is written to its directory, and only committed entries count.

    Parameters
    ----------
    statement
        One SELECT in DuckDB's dialect. Without it, the tables and their columns are listed.
    directory
        The data directory of a replica, or of `leftfold up`.
        Default: the project's.
    at
        Query the state after INDEX or INDEX.ORDINAL, or at a time such as 14:00 or '2026-12-23
        14:00'. Default: the end of the log.
    from_
        Start the `commands` and `events` tables at this log index or time, to avoid replaying
        earlier entries. If the log has been trimmed, `earliest` means whatever is retained. Default:
        the first entry.
    format
        The output format. Default: inferred from the extension of --output, otherwise a table.
    json
        Short for --format json: an array with one object per row.
    output
        Write the result to this file instead of stdout.
    escape_formulas
        In CSV, put an apostrophe before a string that a spreadsheet would run as a formula, such as
        +15555550100. If there is such a string, you must choose: turn this off for a database or a
        program.
    accept_inexact
        Only warn if the result may be rounded, stale or incomplete, instead of failing.
    rows
        The maximum number of rows shown in the table format. The other formats include all rows.
        Default: 1,000, and the exit code is 1 if there are more.
    timeout_s
        How long the statement may run, not counting any log replay needed to load the state.
    memory_mib
        How much memory the statement and its result may use, not counting the state.
    before
        Read the state saved before a release. Identify the release by build, log index or `last`;
        see `leftfold kept`.
    after
        Query the state right after the given release, before any command or backfill has run. That
        state is computed from the pre-upgrade snapshot, which --before reads.
    app
        Replay all entries with this app, as module:attribute. Default: the build that was active at
        each entry.
    """
    if json and format not in (None, "json"):
        raise OperatorError(f"--json contradicts --format {format}: omit one of them.")
    chosen = "json" if json else format
    if chosen is None and output is not None:
        chosen = FORMATS.get(output.suffix.lower())
    if after is None:
        directory = choose_log(directory, before)
    elif at is not None or before is not None:
        raise OperatorError("--after names the position itself: omit --at and --before.")
    else:
        directory, at = _release_in_kept_state(directory, after)
    limits = SqlLimits(timeout_s, memory_mib * MIB)
    if chosen is None or chosen == "table":
        if output is not None:
            raise OperatorError(
                "--output needs --format json, csv, parquet or xlsx, or such a suffix."
            )
        result = run_sql(
            directory,
            statement,
            at=at,
            since=from_,
            app=app,
            rows_max=rows or ROWS_MAX,
            limits=limits,
            shows_progress=True,
            accepts_inexact=accept_inexact,
        )
        _show(result)
    else:
        export = partial(
            export_sql,
            directory,
            statement,
            chosen,
            at=at,
            since=from_,
            app=app,
            limits=limits,
            shows_progress=True,
            escapes_formulas=escape_formulas,
            accepts_inexact=accept_inexact,
        )
        if output is not None:
            result = _write_file(output, export)
            print(f"Wrote {_rows(result.row_count)} to {output}.", file=sys.stderr)
        elif chosen in ("parquet", "xlsx") and sys.stdout.isatty():
            raise OperatorError(f"A terminal cannot show {chosen}: give --output FILE.")
        else:
            sys.stdout.flush()
            result = export(sys.stdout.buffer)
    for note in result.notes:
        print(f"leftfold: {one_line(note)}", file=sys.stderr)
    # A table that the default limit has cut short fails, so that a script cannot overlook that.
    is_cut_by_default = result.truncated and rows is None
    return 1 if is_cut_by_default and not accept_inexact else 0


def _release_in_kept_state(directory: Path | None, release: str) -> tuple[Path, str]:
    """The directory of the state that is kept from before this release, and the release's entry."""
    replica, kept = find_kept(local_replicas(directory), release)[0]
    print(f"leftfold: Applying the release to the {kept}.", file=sys.stderr)
    return kept.directory_in(replica), str(kept.release.index)


def _write_file(path: Path, export: Callable[[IO[bytes]], Result]) -> Result:
    """Replace the file only with a complete result."""
    try:
        if path.exists() and not path.is_file():  # A pipe or a device must not be replaced.
            with path.open("wb") as file:
                return export(file)
        path = path.resolve()
        temporary, file = sibling_file(path)
        with file, sigterm_as_interrupt():
            try:
                result = export(file)
                os.replace(temporary, path)
            finally:
                temporary.unlink(missing_ok=True)
    except OSError as error:
        raise OperatorError(f"Cannot write {path}: {error.strerror}.") from None
    return result


def _show(result: Result) -> None:
    for line in table_lines(result.columns, result.rows, stdout_console()):
        print(line)
    sys.stdout.flush()  # Before the count, which goes to stderr.
    count = _rows(result.row_count)
    if result.truncated:
        count = f"The first {count}"
    more = " --rows or --format gives more." if result.truncated else ""
    as_of = f"as of entry {result.index} ({time_text(result.time_ns)})"
    print(f"{count}, {as_of}.{more}", file=sys.stderr)


def _rows(count: int) -> str:
    return "1 row" if count == 1 else f"{count:,} rows"
