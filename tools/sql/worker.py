"""The process that replays a log and runs one statement on it; runner.py starts it with a `Job`.

DuckDB works in memory only. Before it sees the statement, its access to files, the network,
extensions and Python's variables is turned off, and its settings are locked.

A *flaw* is a reason why the result may be wrong, and fails the statement unless the user accepts
inexact results. A *note* is only a hint. A job without a statement asks for the *listing* of all
tables and columns.

`execute` goes through these phases:

1. Find out which tables and columns the statement reads (statement.py).
2. Replay the log up to the requested position, and make Arrow tables of the state (`Loader`).
3. Plan the statement, and fail if there are flaws.
4. Fetch the rows, and write them in the requested format.

A DECIMAL column has one number of places, so its values may be *padded* with zeros. For JSON and
CSV, such tables are loaded a second time, with each value's own places (stored_copies.py).

A position in the log is an entry's *index*, and optionally the *ordinal* of a command within that
entry. Besides the tables of actors, there are the *log's tables*, such as `commands` and `events`,
which are filled during the replay.
"""

import gc
import os
import re
import sys
from bisect import bisect_left
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import duckdb
import msgspec
from attrs import define, evolve, field

from ...actors import App
from ...actors.machine.requests.web_requests import OWNERS_PER_ENTRY_MAX
from ...actors.machine_state.jobs import BATCH_STEPS_MAX
from ...actors.machine_state.wills import WILLS_PER_OWNER_MAX
from ...actors.protocol.slot_layout import EntryKind
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import EntryHeader
from ...runtime.replica.out_of_memory import make_expendable
from ...shm import die_with_parent
from ..history.builds import Builds, builds_of
from ..history.checked_replay import Replay
from ..history.committed import await_committed
from ..history.fold import check_index, entries_between, fold
from ..history.log_position import POSITION
from ..history.log_reader import BEGINNING, TOO_OLD, History, open_history
from ..history.moment import NS_PER_S, parse_moment, position_at, reach_of, time_ns_of
from ..history.refused_builds import leave_out_refused
from ..terminal.progress_bar import progress
from . import formats, parquet, xlsx
from .actor_rows import load_table
from .actor_tables import actor_tables
from .columns import Converter
from .log_tables import JSON, LOG_TABLES, LogTable, Recorder
from .names import Names
from .object_tables import ObjectTables
from .rounding import find_rounding
from .runner import EARLIEST, Column, Job, Report, Result, out_of_memory, resident_bytes
from .statement import EVERYTHING, Needs, analyze
from .stored_copies import with_stored_places
from .timer_table import TIMERS, add_timers

# The values decide how many places a DECIMAL has. The listing reads no values, so it shows no
# places.
LIST_TABLES = """
    select table_name as "table", column_name as "column",
        replace(data_type, 'DECIMAL(38,0)', 'DECIMAL') as "type"
    from information_schema.columns order by lower(table_name), ordinal_position
"""
SANDBOX = {
    "autoinstall_known_extensions": False,
    "autoload_known_extensions": False,
    "python_enable_replacements": False,
    "allow_persistent_secrets": False,
    "temp_directory": "",
}


def main() -> int:
    """Run the job that arrives on stdin."""
    job = msgspec.json.decode(sys.stdin.buffer.read(), type=Job)
    die_with_parent(job.parent)
    make_expendable()  # If the machine runs out of memory, this process should go before a replica.
    # The replay makes many objects that stay, so frequent collections would only cost time.
    gc.freeze()
    gc.set_threshold(1_000_000)
    try:
        outcome = Report("done", result=execute(job))
    except duckdb.OutOfMemoryException, MemoryError:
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


def _sandbox(job: Job) -> duckdb.DuckDBPyConnection:
    """Open a database that cannot reach files. Use it for parsing too, which for some statements
    already opens files."""
    database = duckdb.connect(config={**SANDBOX, "memory_limit": f"{job.memory_bytes}B"})
    database.execute("set enable_progress_bar = false; set TimeZone = 'UTC'")
    database.execute("set enable_external_access = false; set lock_configuration = true")
    return database


def execute(job: Job) -> Result:
    """Run the statement and write its rows. Raises OperatorError, duckdb.Error and OSError."""
    database = _sandbox(job)
    needs = Needs(frozenset(), None) if job.statement is None else analyze(database, job.statement)
    since = BEGINNING if job.since == EARLIEST else (reach_of(job.since) or BEGINNING)
    # The history has to reach back to `since` only if the statement reads the log's tables.
    history = open_history(
        Path(job.directory), reach_of(job.at), since if _log_tables(needs) else None
    )
    loader = Loader(job, history, needs)
    loader.find_position()
    keeps_places = job.format in ("json", "csv")
    converter = Converter(needs, loader.notes, keeps_places=keeps_places, flaws=loader.flaws)
    tables = loader.tables(converter)
    for name, table in tables.items():
        database.register(name, table)
    unpadded = loader.with_marked_decimals(tables, converter) if converter.padded else None

    _report(job, Report("executing", resident_bytes(os.getpid())))
    relation = database.sql(job.statement or LIST_TABLES)
    if relation is None:  # pyright: ignore[reportUnnecessaryComparison]
        raise OperatorError("The statement has no result: write a SELECT.")
    if job.statement is not None:
        read_tables = {name: table for name, table in tables.items() if needs.table(name)}
        result_types = [*map(str, relation.types)]
        loader.flaws += find_rounding(_sandbox(job), job.statement, read_tables, result_types)
    loader.require_exact()
    # Where possible, show the unpadded Decimals. Otherwise a note may warn of the padded ones.
    is_only_listed = False
    if unpadded:
        extended = with_stored_places(database, job.statement or "", tables, unpadded)
        if extended:
            relation, is_only_listed = extended
    columns, types = formats.columns_of(relation), relation.types
    if not is_only_listed:
        converter.check_padded(columns)
    is_parquet = job.format == "parquet"
    relation = parquet.storable(relation) if is_parquet else formats.as_strings(relation, columns)
    if job.rows_max is not None:
        # One more row shows whether the result was cut off.
        relation = relation.limit(job.rows_max + 1)
    fetched: Any = relation.to_arrow_table()  # pyright: ignore[reportUnknownMemberType, reportUnknownVariableType]
    table = fetched.slice(0, job.rows_max)
    _report(job, Report("executed"))

    loader.notes += _write(job, table, columns, types)
    time_ns = time_ns_of(history, loader.index)
    notes = list(dict.fromkeys(loader.flaws + loader.notes))
    is_truncated = len(table) < len(fetched)
    return Result(columns, [], len(table), is_truncated, loader.index, time_ns, notes)


def _write(job: Job, table: Any, columns: list[Column], types: list[Any]) -> list[str]:
    """Write the result in the job's format, and return the notes."""
    with open(job.output, "wb", closefd=False) as output:
        if job.format == "parquet":
            return parquet.write_parquet(table, columns, types, output)
        if job.format == "csv":
            formats.write_csv(table, columns, output, escapes_formulas=job.escapes_formulas)
        elif job.format == "xlsx":
            xlsx.write_xlsx(table, columns, output)
        elif job.format == "json":
            formats.write_json(table, columns, output)
        else:
            formats.write_rows(table, columns, output)
    return []


def _log_tables(needs: Needs) -> list[str]:
    """Return the names of the log's tables that the statement may read.

    If an actor type is called `events`, the log's table becomes `_events`. That is known only after
    the replay, so either spelling counts here.
    """
    read = None if needs.tables is None else {name.lstrip("_") for name in needs.tables}
    return [name for name in LOG_TABLES if read is None or name in read]


@define
class Loader:
    """Makes the Arrow tables. Tables that the statement does not read have columns, but no rows."""

    job: Job
    history: History
    needs: Needs
    index: int = field(default=0, init=False)
    ordinal: int | None = field(default=None, init=False)
    notes: list[str] = field(factory=list[str], init=False)
    flaws: list[str] = field(factory=list[str], init=False)
    """Why the result may be wrong or incomplete."""
    _padded: dict[str, Callable[[Converter], Any]] = field(
        factory=dict[str, Callable[[Converter], Any]], init=False
    )
    """A function that loads the table again, for each table whose Decimals were padded with zeros
    (stored_copies.py).
    """

    def find_position(self) -> None:
        """Set `index` and `ordinal` to the position that --at asks for, or to the end of the log.

        The log of a running replica may end with entries that are not committed yet. If --at names
        one of them, that is an error. A time, or the default, falls back to the last committed one.
        """
        # `progress` is None unless the replica is running.
        history, at, progress = self.history, self.job.at, self.job.progress
        names_entry = at is not None and POSITION.fullmatch(at) is not None  # and not a time
        wanted_index, _ = position_at(history, at)
        committed = None
        if progress is not None:
            awaited = min(wanted_index, history.last) if names_entry else progress.committed
            committed = await_committed(history, awaited)
        # The log may have grown during the wait.
        self.index, self.ordinal = position_at(history, at)
        if history.end is not None and (self.index, self.ordinal) == (history.end + 1, None):
            # A state that was kept from before a release also has the release's entry, just after
            # its end.
            history.end += 1
        check_index(history, self.index)
        if committed is None:
            return
        if at is not None:
            # A time is known to lie in the committed part only if a committed entry follows it.
            is_committed = self.index <= committed if names_entry else self.index < committed
            if is_committed:
                return
        if names_entry:
            raise OperatorError(f"Entry {self.index} is not committed yet, only {committed} is.")
        self.index = min(self.index, committed)
        self._check_freshness(committed)

    def _check_freshness(self, committed: int) -> None:
        """Add a flaw if this replica may lack entries that its cluster has committed."""
        progress = self.job.progress
        assert progress is not None
        is_behind = committed < progress.committed
        reason = "it is not keeping up with its leader" if is_behind else progress.doubt
        if reason:
            self.flaws.append(
                f"This replica may lack acknowledged commands, since {reason}. Use the leader's "
                f"directory, or --at {committed}."
            )

    def require_exact(self) -> None:
        """Raise OperatorError if the result may be wrong, unless the caller accepts that."""
        if self.flaws and not self.job.accepts_inexact:
            consent = "To get the result anyway, add --accept-inexact."
            raise OperatorError("\n".join([*dict.fromkeys(self.flaws), consent]))

    def tables(self, converter: Converter) -> dict[str, Any]:
        """Return all tables by name: those of the actors, of the log, and of stored objects."""
        builds, needs = builds_of(self.history, self.job.app), self.needs
        filled = {name: LogTable(LOG_TABLES[name], needs) for name in _log_tables(needs)}
        reads_no_table = needs.tables == frozenset()
        machine = None if reads_no_table else self._replay(builds, filled)
        if machine is None:
            # The columns come from the active build. Without a replay, the last build that the log
            # names may be one that was refused.
            leave_out_refused(builds, self.history, self.index, self.index)
        app: App = builds.app_of(builds.record_at(self.index)) if machine is None else machine.app
        names = converter.names()
        tables: dict[str, Any] = {}
        for name, table in actor_tables(app, names).items():
            if table.actor.is_keyless and self.job.statement is None:
                continue  # The owner of the app's functions has no state to list.
            if machine is not None and needs.table(name):
                load = partial(load_table, table, machine.state.actors[table.actor.id])
                padded_before = len(converter.padded)
                tables[name] = load(converter)
                if len(converter.padded) > padded_before:
                    self._padded[name] = load
            else:
                tables[name] = load_table(table, {}, Converter())
        if machine is not None and (needs.table("timers") or needs.table("_timers")):
            filled["timers"] = LogTable(TIMERS, needs)
            add_timers(filled["timers"], machine)
        for name, columns in (LOG_TABLES | {"timers": TIMERS}).items():
            table = filled.get(name, LogTable(columns, EVERYTHING)).finish()
            tables[names.prefixed(name, f"the log's {name}", is_ours=True)] = table
            for column, kind in columns.items():
                if kind == JSON and name in filled:
                    converter.check_unsorted(column, f"{name}.{column}")
        return tables | self._object_tables(builds, app, machine, converter, names, tables)

    def _object_tables(
        self,
        builds: Builds,
        app: App,
        machine: Replay | None,
        converter: Converter,
        names: Names,
        other_tables: dict[str, Any],
    ) -> dict[str, Any]:
        """Return the tables of stored objects, if the statement may need them. They are named last,
        so that a stored class takes no name from any other table.
        """
        is_listing = self.job.statement is None
        read_names = self.needs.tables
        if is_listing and any(actor.graph_codec.is_always for actor in app.actor_types.values()):
            # Only the state shows which classes of objects are stored, so the listing replays too.
            machine = self._replay(builds, {})
        elif machine is None:
            return {}
        elif read_names is not None and read_names <= {*map(str.lower, other_tables)}:
            return {}  # The statement reads only the other tables.
        return ObjectTables(machine, converter).load(names, is_listing=is_listing)

    def with_marked_decimals(self, tables: dict[str, Any], converter: Converter) -> dict[str, Any]:
        """Return the tables as they would be for a statement that only lists their columns. Their
        Decimals are then not padded, but *marked*: each keeps its own places (stored_places.py)."""
        needs = evolve(converter.needs, computed=frozenset(), if_keys_differ=None)
        listing = Converter(needs, keeps_places=True)
        return tables | {name: load(listing) for name, load in self._padded.items()}

    def _replay(self, builds: Builds, tables: dict[str, LogTable]) -> Replay:
        """Replay the log up to the position, and return the machine. Fill the log's `tables` on the
        way, and report any difference from what clients received.
        """
        history, index, ordinal = self.history, self.index, self.ordinal
        # Snapshots hold whole entries, so a position within an entry needs the state before it.
        # `fold` gives the state before the entry `first`, and the loop below applies the rest.
        if tables:
            first = self._first_recorded_index()
        elif ordinal is None:
            first = index + 1
        else:
            first = index
        machine = fold(history, builds.app, first - 1, load=builds.load)
        recorder, warning = Recorder(machine, tables), None
        with progress("replaying", index - first + 1, "entries") as advance:
            for entry, body in entries_between(history, first, index, ordinal):
                recorder.before(entry)
                last_ordinal = ordinal if entry.index == index else None
                if last_ordinal is not None and entry.kind == EntryKind.TIME:
                    # Take the warning now, since the skipped timers are no real difference.
                    warning = machine.warning()
                    egress = _apply_timers(machine, entry, body, last_ordinal)
                else:
                    egress = machine.replay(entry, body)
                recorder.record(entry, body, egress, last_ordinal)
                advance(entry.index - first)
        recorder.flush()
        if warning is None:
            warning = machine.warning()
        if warning:
            # With --app, other code than the log's is replayed, so a difference is expected.
            (self.notes if self.job.app else self.flaws).insert(0, warning)
        return machine

    def _first_recorded_index(self) -> int:
        """Return the index of the first entry of the tables `commands` and `events`, from the job's
        `since`. Raises OperatorError if older entries are wanted than the log has retained, unless
        the user accepts that."""
        history, since = self.history, self.job.since
        retained = (history.earliest or 0) + 1  # The first entry that can still be replayed.
        wanted = 1 if since is None or since == EARLIEST else parse_moment(since)
        if isinstance(wanted, int):
            first = max(wanted, retained)
            is_truncated = wanted < retained
        else:
            since_ns = wanted.timestamp() * NS_PER_S
            entries = range(retained, self.index + 1)
            older_count = bisect_left(
                entries, since_ns, key=lambda index: time_ns_of(history, index)
            )
            first = retained + older_count
            # If no retained entry is older than that time, a removed one may be recent enough too.
            is_truncated = older_count == 0 and retained > 1
        if is_truncated:
            gap = (
                f"Commands and events begin at entry {retained}: the log before it is not retained."
            )
            if since != EARLIEST and not self.job.accepts_inexact:
                raise OperatorError(f"{gap} To query the rest, use --from {EARLIEST}. {TOO_OLD}")
            self.notes.append(gap)
        if self.ordinal is not None and first > self.index:
            raise OperatorError(f"Commands and events begin at entry {first}, after --at.")
        return min(first, self.index + 1)


def _apply_timers(machine: Replay, entry: EntryHeader, body: memoryview, last: int) -> bytes:
    """Apply a TIME entry up to the ordinal `last`. The entry's body does not list the timers that
    it fires, so it cannot be cut short. Instead, every possible later ordinal is skipped.
    """
    count_max = machine.limits.timers_per_entry + OWNERS_PER_ENTRY_MAX * WILLS_PER_OWNER_MAX
    for ordinal in range(last + 1, max(count_max, BATCH_STEPS_MAX)):
        machine.skip(entry.index, ordinal)
    return machine.apply_entry(entry.index, entry.time_ns, entry.kind, body)


def _explain(error: duckdb.Error) -> str:
    """DuckDB's message, with a remedy for the mistakes that are ours to explain."""
    message = str(error).strip().expandtabs(4)  # A tab would be shown escaped.
    if isinstance(error, duckdb.PermissionException):
        return "A statement cannot read or write files: it sees only this replica's tables."
    if keyword := re.search(r'at or near "([A-Z][a-z]+)"', message):
        name = keyword[1]
        return f'{message}\nIf {name} is an actor type, write "{name}" in double quotes.'
    if isinstance(error, duckdb.ParserException):
        return f'{message}\nWrite a name that is an SQL keyword in double quotes, as in "order".'
    return message
