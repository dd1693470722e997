"""The process that replays a log and runs one statement on it; runner.py starts it with a `Job`.

DuckDB works in memory only. Before it sees the statement, its access to files, the network,
extensions and Python's variables is turned off, and its settings are locked.
"""

import contextlib
import gc
import os
import re
import sys
from bisect import bisect_left
from pathlib import Path
from typing import Any

import duckdb
import msgspec
from attrs import define, field

from ...actors import App
from ...actors.machine.machine import Machine
from ...runtime.errors import OperatorError
from ...shm import die_with_parent
from ..history.builds import builds_of
from ..history.fold import check_index, fold
from ..history.log_position import POSITION, parse_position
from ..history.log_reader import History, open_history
from ..history.moment import NS_PER_S, index_at, parse_moment, time_ns_of
from . import formats
from .actor_tables import actor_tables, unique_name
from .columns import Converter
from .log_tables import COMMANDS, EVENTS, LogTable, Recorder
from .runner import Job, Report, Result, out_of_memory, resident_bytes
from .statement import Needs, analyze

LIST_TABLES = """
    select table_name as "table", column_name as "column", data_type as "type"
    from information_schema.columns order by lower(table_name), ordinal_position
"""
SANDBOX = {
    "autoinstall_known_extensions": False,
    "autoload_known_extensions": False,
    "python_enable_replacements": False,
    "allow_persistent_secrets": False,
    "temp_directory": "",
}
ALL_COLUMNS = Needs(None, None)


def main() -> int:
    """Run the job that arrives on stdin."""
    job = msgspec.json.decode(sys.stdin.buffer.read(), type=Job)
    die_with_parent(job.parent)
    # This process holds a second copy of the state: if memory runs out, a replica must not die.
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")
    gc.freeze()
    gc.set_threshold(1_000_000)
    try:
        outcome = Report("done", result=execute(job))
    except (duckdb.OutOfMemoryException, MemoryError):
        outcome = Report("failed", error=str(out_of_memory(job.memory_bytes)))
    except duckdb.Error as error:
        outcome = Report("failed", error=_explain(error))
    except OperatorError as error:
        outcome = Report("failed", error=str(error))
    except OSError as error:
        reason = f"Cannot write the result to the temporary directory: {error.strerror or error}."
        outcome = Report("failed", error=f"{reason} Set TMPDIR to another one.")
    sys.stdout.flush()
    _report(job, outcome)
    os._exit(0)  # Freeing a large state would take seconds.


def _report(job: Job, report: Report) -> None:
    with open(job.reports, "wb", closefd=False) as pipe:
        pipe.write(msgspec.json.encode(report) + b"\n")


def execute(job: Job) -> Result:
    """Run the statement and write its rows. Raises OperatorError, duckdb.Error and OSError."""
    database = duckdb.connect(config={**SANDBOX, "memory_limit": f"{job.memory_bytes}B"})
    # Before parsing, which for some statements already opens files.
    database.execute("set enable_progress_bar = false; set TimeZone = 'UTC'")
    database.execute("set enable_external_access = false; set lock_configuration = true")
    needs = Needs(frozenset(), None) if job.statement is None else analyze(database, job.statement)
    history = open_history(Path(job.directory))
    loader = Loader(job, history, needs, *_position(history, job.at))
    for name, table in loader.tables().items():
        database.register(name, table)

    _report(job, Report("executing", resident_bytes(os.getpid())))
    relation = database.sql(job.statement or LIST_TABLES)
    if relation is None:  # pyright: ignore[reportUnnecessaryComparison]
        raise OperatorError("The statement has no result: write a SELECT.")
    columns = formats.columns_of(relation)
    if job.format != "parquet":
        relation = formats.as_strings(relation, columns)
    if job.rows_max is not None:
        relation = relation.limit(job.rows_max + 1)
    fetched: Any = relation.to_arrow_table()  # pyright: ignore[reportUnknownMemberType, reportUnknownVariableType]
    table = fetched.slice(0, job.rows_max)
    _report(job, Report("executed"))

    with open(job.output, "wb", closefd=False) as output:
        formats.WRITERS[job.format](table, columns, output)
    time_ns, notes = time_ns_of(history, loader.index), loader.converter.notes
    return Result(columns, [], len(table), len(table) < len(fetched), loader.index, time_ns, notes)


def _position(history: History, at: str | None) -> tuple[int, int | None]:
    if at is None:
        position = history.last, None
    elif POSITION.fullmatch(at):
        position = parse_position(at)
    else:
        position = index_at(history, parse_moment(at)), None
    check_index(history, position[0])
    return position


@define
class Loader:
    """Makes the Arrow tables. Those that the statement does not read have columns, but no rows."""

    job: Job
    history: History
    needs: Needs
    index: int
    ordinal: int | None
    converter: Converter = field(factory=Converter)

    def tables(self) -> dict[str, Any]:
        """All tables, by name."""
        builds = builds_of(self.history, self.job.app)
        log = {"commands": COMMANDS, "events": EVENTS}
        filled = {
            name: LogTable(columns, self.needs)
            for name, columns in log.items()
            if self.needs.table(name) or self.needs.table(f"_{name}")
        }
        machine: Machine | None = None
        if filled:
            machine = fold(self.history, builds.app, self._first() - 1, load=builds.load)
            recorder = Recorder(machine, filled.get("commands"), filled.get("events"))
            recorder.replay(self.history, self.index, self.ordinal)
        elif self.needs.tables != frozenset():
            machine = fold(self.history, builds.app, self.index, self.ordinal, builds.load)
        app: App = builds.app_of(builds.record_at(self.index)) if machine is None else machine.app
        tables: dict[str, Any] = {}
        for name, table in actor_tables(app).items():
            if machine is not None and self.needs.table(name):
                actors = machine.state.actors[table.actor.id]
                tables[name] = table.load(actors, self.needs, self.converter)
            else:
                tables[name] = table.load({}, ALL_COLUMNS, self.converter)
        taken = {name.lower() for name in tables}
        for name, columns in log.items():
            tables[unique_name(name, taken)] = filled.get(
                name, LogTable(columns, ALL_COLUMNS)
            ).finish()
        return tables

    def _first(self) -> int:
        """The first entry of `commands` and `events`."""
        history, since = self.history, self.job.since
        first = retained = (history.earliest or 0) + 1
        wanted = 1 if since is None else parse_moment(since)
        if isinstance(wanted, int):
            first, is_truncated = max(wanted, retained), wanted < retained
        else:
            since_ns, entries = wanted.timestamp() * NS_PER_S, range(retained, self.index + 1)
            first += bisect_left(entries, since_ns, key=lambda index: time_ns_of(history, index))
            is_truncated = first == retained > 1
        if is_truncated:
            self.converter.notes.append(
                f"Commands and events begin at entry {retained}: the log before it is not retained."
            )
        if self.ordinal is not None and first > self.index:
            raise OperatorError(f"Commands and events begin at entry {first}, after --at.")
        return min(first, self.index + 1)


def _explain(error: duckdb.Error) -> str:
    """DuckDB's message, with a remedy for the two mistakes that are ours to explain."""
    message = str(error).strip()
    if isinstance(error, duckdb.PermissionException):
        return "A statement cannot read or write files: it sees only this replica's tables."
    if keyword := re.search(r'at or near "([A-Z][a-z]+)"', message):
        name = keyword[1]
        return f'{message}\nIf {name} is an actor type, write "{name}" in double quotes.'
    return message
