"""The index of a log: an SQLite database, and a flat copy of the entries, in a private directory.

The console's page is served from these files, and only the indexer (indexer.py) writes them. A
*step* is a command, a timer or a result (history/steps.py), an upgrade, or a quarantine. A step
*touches* each actor that it may have changed. Steps are numbered from 1 in log order, and step 0 is
the state in which the retained log begins. Only the steps up to `steps` in the metadata are indexed
completely.
"""

import sqlite3
from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from typing import NamedTuple

DATABASE = "index.sqlite"
ENTRIES = "entries"
ENTRY_HEADER = Struct("<QqHI")
"""Index, log time, kind and length of an entry in ENTRIES. Its body follows."""
EXISTS = ""
"""The name of a pseudo-field whose value is empty while there is no such actor."""
TOUCHED = " "
"""A pseudo-field that is recorded when a step has touched an actor and changed no field in the
index.
"""
GRAPH = "#"
"""A pseudo-field that is recorded once an actor has had shared or undeclared objects. The index
then has only previews of its fields, and checkpoints answer the rest (object_views.py).
"""

SCHEMA = """
pragma page_size = 16384;
pragma journal_mode = wal;
pragma synchronous = off;
pragma cache_size = -131072;
create table metadata (name text primary key, value);
create table steps (
    step integer primary key, entry, ordinal, time_ns, kind, message, actor, key, caller,
    status, body, outcome, via, result, touches_own_actor
);
-- `rank` is the key's place in the grid (ordering.py).
create table actors (id integer primary key, actor, key, rank, unique (actor, key));
create index actors_in_order on actors (actor, rank, key);
-- How many actors of a type there are from a step on.
create table populations (actor, step integer, size, primary key (actor, step)) without rowid;
-- SQLite compares a column with a row id by its index only if the column is declared an integer.
create table touches (step integer, actor integer, primary key (step, actor)) without rowid;
-- `value` is msgpack; empty if the field is gone, null from when it is too large to be indexed.
create table changes (
    actor integer, field, step integer, value, primary key (actor, field, step)
) without rowid;
create table unsorted_changes (actor, field, step, value);
create table fields (actor, field, unique (actor, field));
create table job_steps (job integer, step integer, primary key (job, step)) without rowid;
-- What a job's row shows from a step on, as JSON (jobs.py). Of two for one step, the later one holds.
create table job_progress (job integer, step integer, summary);
create index job_progress_in_order on job_progress (job, step);
create table checkpoints (step integer primary key);
-- The other steps are found by way of their actor's changes.
create index steps_by_key on steps (key) where not touches_own_actor;
create index failures on steps (step) where status != 'OK';
"""


class Entry(NamedTuple):
    """An entry of the log."""

    index: int  # pyright: ignore[reportIncompatibleMethodOverride]
    time_ns: int
    kind: int
    body: bytes


def create_index(work: Path) -> None:
    """Create an empty index."""
    connection = sqlite3.connect(work / DATABASE)
    connection.executescript(SCHEMA)
    connection.close()
    (work / ENTRIES).touch()


def entries_from(work: Path, offset: int) -> Iterator[Entry]:
    """The copied entries, from a byte offset on."""
    with (work / ENTRIES).open("rb", buffering=1 << 20) as file:
        file.seek(offset)
        while len(header := file.read(ENTRY_HEADER.size)) == ENTRY_HEADER.size:
            index, time_ns, kind, length = ENTRY_HEADER.unpack(header)
            yield Entry(index, time_ns, kind, file.read(length))
