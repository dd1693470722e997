"""Writes one batch: the rows of the changed actors and the position that they are at, together.

A *batch* is one PostgreSQL transaction that brings the mirrored tables to the state of the
`Follower`, the mirror's copy of the replica. The table `_mirror` has a single row, the `Position`.
It says which log the tables follow, up to which entry, and the random name of the last batch.

Guarantee: the tables only ever move forward in one log. A writer sends only the changed actors if
the last batch in the tables is its own. Otherwise, and after a release, it alters the tables to fit
the build and compares all rows. If a batch fails, its actors still count as changed for the next.

There are two kinds of tables. `Rows` have the declared fields of actors. `ObjectRows`, the *tables
of objects*, have the instances of classes without declarations. The columns and types of those are
learned from the values, so a new value may *outgrow* its column, which also leads to altering the
tables and comparing all rows.

Each batch takes these steps (`_write_batch`):

1. It locks the position, and checks that the tables follow this log.
2. It writes the changed actors (`_write_changes`), or everything (`_write_all`). Calling
   `Follower.forget_changes` is what asks for everything.
3. It stores the new position.

The *labels* of a table or a column are its current and former names in the app (layout.py). A
*history* is one log of a cluster, and has a random id. A cluster that loses all of its data and
starts empty keeps its cluster id, but begins another history.
"""

import secrets
import time
from collections.abc import Iterable
from contextlib import nullcontext

import msgspec
import psycopg
from attrs import define, field, frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.identity import Identity
from .alterations import Alteration, StoredTable, create_guard, guard_table
from .constraints import prepare_constraints
from .follower import Follower
from .layout import LONG_KEYS_TABLE, POSITION_TABLE, layouts_of
from .object_copy import ObjectCopy
from .object_layouts import ObjectLayouts
from .object_rows import ObjectRows
from .rows import Removals, Rows
from .selection import Selection
from .session import Obstacle, Session, quoted
from .statements import Statements
from .table_locks import ExclusiveLocks, lock_for_writing

POSITION_COLUMNS = """
    id text PRIMARY KEY, cluster text, log_index bigint, log_time timestamptz, build text,
    fresh_at timestamptz, checked_index bigint, problem text, warning text,
    history text, log_time_ns bigint, batch text, layout jsonb"""
READ_POSITION = """
SELECT id, cluster, history, log_index, log_time_ns, batch, problem,
    extract(epoch FROM clock_timestamp() - fresh_at)::float FROM {}"""
WRITE_POSITION = """
UPDATE {} SET id = %(id)s, cluster = %(cluster)s, history = %(history)s, log_index = %(index)s,
    log_time_ns = %(time_ns)s, log_time = to_timestamp(%(time_ns)s / 1e9), build = %(build)s,
    checked_index = %(checked)s, batch = %(batch)s, problem = nullif(%(problem)s, ''),
    warning = nullif(%(warning)s, ''),
    fresh_at = greatest(fresh_at, clock_timestamp() - make_interval(secs => %(lag_s)s))"""
LACKS_IDENTITY = "SELECT relreplident = 'd' FROM pg_class WHERE oid = to_regclass(%s)"
TABLES_CHANGED = (
    psycopg.errors.UndefinedTable,
    psycopg.errors.UndefinedColumn,
    psycopg.errors.DatatypeMismatch,
)
"""The errors which suggest that somebody has dropped or retyped one of the mirror's tables or
columns. The next batch then writes everything, which restores them.
"""
NEW_TYPE_REFUSED = Obstacle, psycopg.ProgrammingError, psycopg.DataError, psycopg.IntegrityError
"""The errors with which a user's view, constraint or the like may refuse a column's new type."""


class AnotherWrites(Exception):
    """Another mirror is in the middle of a batch."""


class TablesAhead(Exception):
    """Another mirror has written a later position than this replica has."""


@frozen
class Position:
    """The row of `_mirror`. Before the first batch, it has only an id."""

    id: str
    """The value that --replace must name to overwrite these tables. It is random, and changes after
    each such replacement, so an operator's consent is good only once.
    """
    cluster: str | None
    history: str | None
    index: int | None
    time_ns: int | None
    batch: str | None
    problem: str | None
    lag_s: float | None


class StoredLayout(msgspec.Struct):
    """The column `layout` of `_mirror`."""

    tables: dict[str, StoredTable] = {}
    aliases: dict[str, list[str]] = {}
    """All names that each selected class and each omitted field has ever had (selection.py)."""
    omitted: list[str] = []
    """The omitted fields that the build has."""
    types: dict[str, str] = {}
    """The type of each column in the tables of objects, under each of its labels."""


def read_position(session: Session, *, for_update: bool = False) -> Position | None:
    """Read the row of `_mirror`, or return None if no mirror has set the schema up."""
    table = session.qualified(POSITION_TABLE)
    if not session.value("SELECT to_regclass(%s)", table):
        return None
    locking = " FOR UPDATE" if for_update else ""
    row = session.run(READ_POSITION.format(table) + locking).fetchone()
    return Position(*row) if row else None


def note_problem(session: Session, problem: str) -> None:
    """Tell the tables' readers why they are stale."""
    table = session.qualified(POSITION_TABLE)
    with session.transaction():
        position = read_position(session)
        if position and position.problem != problem and session.try_lock_for_transaction():
            session.run(f"UPDATE {table} SET problem = %s", [problem])


def check_cluster(position: Position | None, identity: Identity, replace: str) -> None:
    """Raise OperatorError if these tables mirror another cluster, unless they are to be replaced."""
    own = identity.cluster_id.hex()
    if position is None or position.cluster in (None, own) or position.id == replace:
        return
    if position.cluster == identity.origin:
        whose = "the cluster that this one was restored from, and may have rows that it lacks"
    else:
        whose = f"another cluster, {position.cluster}"
    raise OperatorError(f"These tables mirror {whose}. {_remedy(position)}")


def _remedy(position: Position) -> str:
    return f"Use another --schema, or overwrite them by running once with --replace {position.id}."


@define(eq=False)
class Writer:
    """The writer of one process, through any number of sessions."""

    follower: Follower
    selection: Selection
    replace: str
    """The value of --replace. If it equals `Position.id`, the tables may be overwritten even though
    they mirror another log.
    """
    warnings: list[str] = field(factory=list[str], init=False)
    """What is missing from the tables after the last batch."""
    notices: list[tuple[str, str]] = field(factory=list[tuple[str, str]], init=False)
    """Which tables and columns the last batch has added or removed: a level and a sentence each."""
    _stored_batch: str = field(default="", init=False)
    """The random name of the last batch that is known to be stored."""
    _tried_batch: str = field(default="", init=False)
    """The name of the last batch that was tried. A connection may fail after the commit."""
    _locks: ExclusiveLocks = field(factory=ExclusiveLocks, init=False)
    _tables: list[Rows] = field(factory=list[Rows], init=False)
    _objects: ObjectCopy | None = field(default=None, init=False)
    _object_tables: list[ObjectRows] = field(factory=list[ObjectRows], init=False)
    _mixed: set[str] = field(factory=set[str], init=False)
    """The labels of the columns that a value has outgrown since the last `_write_all`."""
    _absent_classes: list[str] = field(factory=list[str], init=False)
    """The selected actor classes that the active build does not have."""

    def has_written(self, position: Position | None) -> bool:
        """Whether the last batch in the tables is this writer's."""
        return position is not None and position.batch in (self._stored_batch, self._tried_batch)

    def write(self, session: Session, complete_at_s: float, problem: str, warning: str) -> None:
        """Bring the tables to the follower's state. `complete_at_s` is the monotonic time up to
        which that state is complete. `problem` and `warning` are stored for the tables' readers.

        Raises AnotherWrites, TablesAhead, Obstacle, OperatorError and psycopg.Error.
        """
        self.notices = []
        try:
            with session.transaction():
                if not session.try_lock_for_transaction():
                    raise AnotherWrites
                self._write_batch(session, complete_at_s, problem, warning)
        except Exception as error:
            # `Rows` assumes that the lines it has produced were stored, which may be untrue now.
            for rows in self._tables:
                rows.forget_lines()
            if isinstance(error, TABLES_CHANGED):
                self.follower.forget_changes()
            raise
        self.follower.clear_changes()
        for rows in self._object_tables:
            rows.pending.clear()
        self._locks = ExclusiveLocks()

    def _write_batch(
        self, session: Session, complete_at_s: float, problem: str, warning: str
    ) -> None:
        follower, machine = self.follower, self.follower.machine
        position = read_position(session, for_update=True) or _set_up(session)
        is_replaced = position.id == self.replace
        if position.batch and self.has_written(position):
            self._stored_batch = position.batch
        else:
            follower.forget_changes()
            if not is_replaced:
                self._check_history(position)
        self._tried_batch = secrets.token_hex(8)
        changes = follower.changes()
        if changes is None or not self._follow_objects(changes):
            follower.forget_changes()
            self._write_all(session)
        else:
            self._write_changes(session, changes)
        self.warnings = [*filter(None, [warning]), *self._table_warnings()]
        values = {
            "id": secrets.token_hex(4) if is_replaced else position.id,
            "cluster": follower.identity.cluster_id.hex(),
            "history": machine.state.history and machine.state.history.value,
            "index": machine.state.index,
            "time_ns": machine.state.time_ns,
            "build": machine.build and machine.build.name,
            "checked": follower.checked_index,
            "batch": self._tried_batch,
            "problem": problem,
            "warning": " ".join(self.warnings),
            "lag_s": time.monotonic() - complete_at_s,
        }
        session.run(WRITE_POSITION.format(session.qualified(POSITION_TABLE)), values)

    def _check_history(self, position: Position) -> None:
        """Raise unless the tables are at an entry of the follower's own log that it has reached.
        The cluster's id does not prove that: a directory that was copied back, or emptied, keeps
        the id.
        """
        state = self.follower.machine.state
        check_cluster(position, self.follower.identity, self.replace)
        if position.index is None or position.time_ns is None:
            return
        has_other_id = state.history and position.history not in (None, state.history.value)
        if has_other_id or self.follower.contradicts(position.index, position.time_ns):
            raise OperatorError(
                f"These tables mirror another history of this cluster. {_remedy(position)}"
            )
        if position.index > state.index:
            raise TablesAhead(
                f"The tables are at entry {position.index}, which this replica has not reached. If "
                f"the cluster has lost that entry, run once with --replace {position.id}."
            )

    def _follow_objects(self, changes: dict[int, list[bytes]]) -> bool:
        """Prepare the rows of the changed objects. Return False if they need other tables or
        types.
        """
        assert self._objects is not None
        self._objects.catch_up(changes, self.follower.writes)
        tables = self._objects.tables()
        # A column among the `misfits` has already had to keep a type that does not fit. Trying
        # again for each such value would make every batch compare all rows.
        outgrown = {label for rows in tables for label in rows.outgrown_columns() - rows.misfits}
        self._mixed |= outgrown
        has_same_tables = len(tables) == len(self._object_tables)  # Tables are only ever added.
        return not outgrown and has_same_tables

    def _write_all(self, session: Session) -> None:
        """Work out the tables of the active build, alter the stored tables to match, and compare
        all rows.
        """
        machine = self.follower.machine
        position_table = session.qualified(POSITION_TABLE)
        stored_json = session.value(f"SELECT layout::text FROM {position_table}")
        stored = msgspec.json.decode(stored_json or "{}", type=StoredLayout)
        layouts = layouts_of(machine.app)
        # The user may already name a class or a field that only the next release has.
        selection = self.selection.learning(stored.aliases, layouts + self.follower.local_layouts)
        # The old tables may be large, so free them before the new ones are built.
        self._objects, self._object_tables, self._tables = None, [], []
        objects = ObjectCopy(ObjectLayouts(machine.app, selection, layouts), machine.state)
        objects.keep_stored_tables(stored.types)
        if objects.layouts.actors:
            self.follower.follow_objects()
        self._objects, self._object_tables = objects, objects.tables()
        self._tables = [Rows(each, objects.reference_text) for each in objects.layouts.of_actors]
        absent = selection.absent(layouts)
        types = self._choose_types(stored, may_change=True)
        is_retyped = any(
            label in stored.types and stored.types[label] != type_name
            for label, type_name in types.items()
        )
        try:
            with session.savepoint() if is_retyped else nullcontext():
                alteration = self._store_all(session, stored, selection, absent, types)
        except NEW_TYPE_REFUSED:
            if not is_retyped:
                raise
            # A user's object refuses a new type. Keep the old types, so that no value can stop the
            # mirror.
            types = self._choose_types(stored, may_change=False)
            alteration = self._store_all(session, stored, selection, absent, types)
        self._mixed.clear()
        self.notices = [("info", text) for text in alteration.removals()]
        # Warn of newly published fields, except in the first batch, which the user has asked for.
        if stored_json:
            self.notices += [("warning", text) for text in alteration.widenings()]
        self._absent_classes = [name for name in selection.classes if name in absent]

    def _choose_types(self, stored: StoredLayout, *, may_change: bool) -> dict[str, str]:
        types: dict[str, str] = {}
        for rows in self._object_tables:
            types |= rows.choose_types(stored.types, self._mixed, may_change)
        return types

    def _store_all(
        self,
        session: Session,
        stored: StoredLayout,
        selection: Selection,
        absent: list[str],
        types: dict[str, str],
    ) -> Alteration:
        """Alter the tables to fit the chosen layouts, and replace all of their rows. `absent` has
        the selected and omitted names that the build lacks, and `types` is for `StoredLayout`.
        """
        alteration = Alteration(session)
        position_table = session.qualified(POSITION_TABLE)
        alteration.plan(stored.tables, [rows.layout for rows in self._all_tables])
        _refuse_successors(selection, set(stored.omitted) & set(absent), alteration.added)
        _give_long_keys_an_identity(session, self._locks)
        prepare_constraints(session, self._locks, alteration.staying)  # It may have to wait too.
        tables = alteration.apply(self._locks)
        omitted = [name for name in selection.omitted if name not in absent]
        layout = StoredLayout(tables, stored.aliases | dict(selection.aliases), omitted, types)
        layout_json = msgspec.json.encode(layout).decode()
        session.run(f"UPDATE {position_table} SET layout = %s", [layout_json])
        session.run(f"DISCARD TEMP; DELETE FROM {session.qualified(LONG_KEYS_TABLE)}")
        created = {layout.name for layout in alteration.created}
        for statements in self._statements(session):
            rows = statements.rows
            if isinstance(rows, Rows):
                lines = rows.all_lines(self.follower.machine.state.actors[rows.actor.id])
            else:
                lines = rows.lines()
            if rows.layout.name in created:
                statements.fill(lines)
            else:
                statements.replace_all(lines)
        return alteration

    def _write_changes(self, session: Session, changes: dict[int, list[bytes]]) -> None:
        changed = [rows.layout.name for rows in self._tables if rows.actor.id in changes]
        changed += (rows.layout.name for rows in self._object_tables if rows.pending)
        if not changed:
            return
        lock_for_writing(session, changed)
        for statements in self._statements(session):
            rows, removals = statements.rows, Removals()
            if isinstance(rows, ObjectRows):
                if rows.pending:
                    statements.replace_some(rows.lines(), rows.removals())
            elif keys := changes.get(rows.actor.id):
                actors = self.follower.machine.state.actors[rows.actor.id]
                statements.replace_some(rows.changed_lines(actors, keys, removals), removals)

    @property
    def _all_tables(self) -> list[Rows | ObjectRows]:
        return [*self._tables, *self._object_tables]

    def _statements(self, session: Session) -> list[Statements]:
        """Return the statements for each table, in the order in which to write the tables."""
        tables = {rows.layout.name: rows for rows in self._all_tables}
        constraints = prepare_constraints(session, self._locks, tables)
        return [
            Statements(session, tables[name], table_constraints)
            for name, table_constraints in constraints.items()
        ]

    def _table_warnings(self) -> Iterable[str]:
        for name in self._absent_classes:
            yield f"The active build has no class {name}, so it has no table."
        if self._object_tables and self._objects and not self._objects.layouts.actors:
            yield "The tables of objects are empty, since no mirrored actor class can hold such objects."
        for rows in (*self._tables, *self._object_tables):
            yield from rows.warnings()


def _set_up(session: Session) -> Position:
    """Create the schema and the mirror's own two tables, and return the first position."""
    # IF NOT EXISTS would need the privilege to create schemas even if this one exists.
    if not session.value("SELECT to_regnamespace(%s)", quoted(session.schema)):
        session.run(f"CREATE SCHEMA {quoted(session.schema)}")
    create_guard(session)
    long_keys = "table_name text, key text, whole_key text"
    for name, columns in (POSITION_TABLE, POSITION_COLUMNS), (LONG_KEYS_TABLE, long_keys):
        session.run(f"CREATE TABLE {session.qualified(name)} ({columns})")
        guard_table(session, name)
    id = secrets.token_hex(4)
    session.run(f"INSERT INTO {session.qualified(POSITION_TABLE)} (id) VALUES (%s)", [id])
    return Position(id, None, None, None, None, None, None, None)


def _give_long_keys_an_identity(session: Session, locks: ExclusiveLocks) -> None:
    """Give the table of long keys a replica identity. It has no primary key, so a publication of
    all tables would otherwise forbid deleting from it."""
    table = session.qualified(LONG_KEYS_TABLE)
    if session.value(LACKS_IDENTITY, table):
        locks.take(session, [LONG_KEYS_TABLE])
        session.run(f"ALTER TABLE {table} REPLICA IDENTITY FULL")


def _refuse_successors(selection: Selection, vanished: set[str], added: list[str]) -> None:
    """Refuse new fields in a class from which an omitted field has vanished. A migration can move
    the omitted field's values to a new one, which no declaration shows."""
    for name in sorted(vanished):
        class_prefixes = tuple(f"{alias.partition('.')[0]}." for alias in selection.aliases[name])
        if new := ", ".join(label for label in added if label.startswith(class_prefixes)):
            raise Obstacle(
                f"The omitted field {name} is gone, and its values may now be in {new}. Restart the "
                f"mirror without omitting {name}, and omit what has taken its place."
            )
