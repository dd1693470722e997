"""Writes rows into the index (index_files.py), in the ways that cost SQLite the least.

Each statement inserts many rows, since running one costs more than storing a row. The changes of
fields are first appended to `unsorted_changes`. They move into the table `changes` only in bulk and
in sorted order, which is several times faster than inserting each where it belongs.
"""

import math
import sqlite3
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from attrs import define, field

from .index_files import DATABASE, EXISTS

ROWS_PER_INSERT = 200
NULL = math.nan
"""A stand-in for None, which SQLite stores as NULL. For each None and each `bytes`, `sqlite3` looks
for an adapter, which takes longer than the insert. So the large batches of rows use this and
bytearrays instead.
"""


@define
class Constant:
    """A column with the same value in each row."""

    value: object


@define
class Rows:
    """The rows that have yet to be written, by table. Each list but `steps` is flat: it has the
    values of one row after another.
    """

    steps: list[list[Sequence[Any] | Constant]] = field(factory=list[Any])
    """Batches of columns. The first column of each is a sequence."""
    actors: list[Any] = field(factory=list[Any])
    fields: list[str] = field(factory=list[str])
    touches: list[int] = field(factory=list[int])
    changes: list[Any] = field(factory=list[Any])
    job_steps: list[int] = field(factory=list[int])
    job_progress: list[Any] = field(factory=list[Any])

    def write(self, database: sqlite3.Connection) -> None:
        """Insert the rows, and empty the lists."""
        for columns in self.steps:
            _insert_columns(database, "steps", columns)
        self.steps.clear()
        for table, width, values in (
            ("actors", 4, self.actors),
            ("fields", 2, self.fields),
            ("touches", 2, self.touches),
            ("unsorted_changes", 4, self.changes),
            ("job_steps", 2, self.job_steps),
            ("job_progress", 3, self.job_progress),
        ):
            _insert(database, f"insert or ignore into {table} values {{}}", width, values)
            values.clear()


def connect(work: Path) -> sqlite3.Connection:
    """A connection for writing. The index does not outlive the console, so nothing is synced."""
    database = sqlite3.connect(work / DATABASE, timeout=60)
    database.execute("pragma synchronous = off")
    database.execute("pragma cache_size = -8192")
    return database


def sort_changes(database: sqlite3.Connection) -> None:
    """Move the new changes to the table `changes`, where queries find them, and update the counts
    of actors. Of two changes of a field in one step, the later one holds.
    """
    database.execute(
        "insert or replace into changes select * from unsorted_changes order by actor, field, rowid"
    )
    # `populations` has the number of actors of each type after each step that changes it. A change
    # of EXISTS counts +1, or -1 if its value is empty. The inner sum adds those of one step, the
    # outer one is the running total, and the subquery adds the last count that was stored.
    database.execute(
        """insert or replace into populations
        select actors.actor, step,
            sum(sum(iif(length(value), 1, -1))) over (partition by actors.actor order by step)
            + coalesce((select size from populations as known where known.actor = actors.actor
                order by known.step desc limit 1), 0)
        from unsorted_changes cross join actors on id = unsorted_changes.actor
        where field = ? group by actors.actor, step""",
        (EXISTS,),
    )
    database.execute("delete from unsorted_changes")


def write_metadata(database: sqlite3.Connection, metadata: Iterable[tuple[str, object]]) -> None:
    """Set these names to these values."""
    database.executemany("insert or replace into metadata values (?, ?)", metadata)


def _insert_columns(
    database: sqlite3.Connection, table: str, columns: list[Sequence[Any] | Constant]
) -> None:
    """Insert rows that are given as columns. A column whose values are all equal is bound only once
    for each statement.
    """
    selected, constants, varying = list[str](), list[object](), list[Sequence[Any]]()
    for column in columns:
        # The first column always counts as varying, since it gives the number of rows.
        if varying and isinstance(column, list) and column.count(column[0]) == len(column):
            column = Constant(column[0])
        if isinstance(column, Constant):
            constants.append(column.value)
            selected.append("?")
        else:
            varying.append(column)
            selected.append(f"column{len(varying)}")  # SQLite's name for a column of `values`.
    # Interleave the columns, so that the values of one row follow each other.
    values: list[Any] = [None] * (len(varying) * len(varying[0]))
    for at, column in enumerate(varying):
        values[at :: len(varying)] = column
    statement = f"insert into {table} select {', '.join(selected)} from (values {{}})"
    _insert(database, statement, len(varying), values, constants)


def _insert(
    database: sqlite3.Connection,
    statement: str,
    width: int,
    values: list[Any],
    constants: Sequence[object] = (),
) -> None:
    """Insert many rows with few statements. The statement has `{}` where the rows go, after the
    parameters for `constants`."""
    row, stride = f"({','.join('?' * width)})", width * ROWS_PER_INSERT
    for first in range(0, len(values), stride):
        chunk = values[first : first + stride]
        rows = ",".join([row] * (len(chunk) // width))
        database.execute(statement.format(rows), [*constants, *chunk] if constants else chunk)
