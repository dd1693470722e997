"""Writes one batch: the rows of the changed actors and the position that they are at, together.

Guarantee: the tables only ever move forward in one log. The row of `_mirror` says which log that is,
and which batch was written last. Unless that was this writer's last batch, it compares all rows.
"""

import secrets
import time
from collections.abc import Iterable

import msgspec
from attrs import define, field, frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.identity import Identity
from .alterations import Alteration, StoredTable, create_guard, guard_table
from .follower import Follower
from .layout import LONG_KEYS_TABLE, POSITION_TABLE, layouts_of
from .rows import Removals, Rows
from .selection import Selection
from .session import Obstacle, Session, quoted
from .statements import Statements

POSITION_COLUMNS = """
    id text PRIMARY KEY, cluster text, log_index bigint, log_time timestamptz, build text,
    fresh_at timestamptz, checked_index bigint, problem text, warning text,
    history text, log_time_ns bigint, batch text, layout jsonb"""
READ_POSITION = """
SELECT id, cluster, history, log_index, log_time_ns, batch,
    extract(epoch FROM clock_timestamp() - fresh_at)::float FROM {}"""
WRITE_POSITION = """
UPDATE {} SET id = %(id)s, cluster = %(cluster)s, history = %(history)s, log_index = %(index)s,
    log_time_ns = %(time_ns)s, log_time = to_timestamp(%(time_ns)s / 1e9), build = %(build)s,
    checked_index = %(checked)s, batch = %(batch)s, problem = nullif(%(problem)s, ''),
    warning = nullif(%(warning)s, ''),
    fresh_at = greatest(fresh_at, clock_timestamp() - make_interval(secs => %(lag_s)s))"""


class TablesAhead(Exception):
    """Another mirror has written a later position than this replica has."""


@frozen
class Position:
    """The row of `_mirror`. Before the first batch, it has only an id."""

    id: str
    """Random, and new after each --replace. So an operator's consent is good for one time."""
    cluster: str | None
    history: str | None
    index: int | None
    time_ns: int | None
    batch: str | None
    lag_s: float | None


class StoredLayout(msgspec.Struct):
    """The column `layout` of `_mirror`."""

    tables: dict[str, StoredTable] = {}
    aliases: dict[str, list[str]] = {}
    omitted: list[str] = []
    """The omitted fields that the build has."""


def read_position(session: Session, *, for_update: bool = False) -> Position | None:
    """None if no mirror has set the schema up."""
    table = session.qualified(POSITION_TABLE)
    if not session.value("SELECT to_regclass(%s)", table):
        return None
    row = session.run(READ_POSITION.format(table) + " FOR UPDATE" * for_update).fetchone()
    return Position(*row) if row else None


def note_problem(session: Session, problem: str) -> None:
    """Tell the tables' readers why they are stale."""
    if read_position(session) is not None:
        session.run(f"UPDATE {session.qualified(POSITION_TABLE)} SET problem = %s", [problem])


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
    warnings: list[str] = field(factory=list[str], init=False)
    """What is missing from the tables after the last batch."""
    dropped: list[str] = field(factory=list[str], init=False)
    """The tables and columns that the last batch has dropped."""
    _batch: str = field(default="", init=False)
    """The random name of the last batch that was tried."""
    _tables: list[Rows] = field(factory=list[Rows], init=False)
    _absent_classes: list[str] = field(factory=list[str], init=False)

    def write(self, session: Session, complete_at_s: float, problem: str, warning: str) -> None:
        """Bring the tables to the follower's state. The session must have the lock.

        Raises TablesAhead, Obstacle, OperatorError and psycopg.Error.
        """
        follower, self.dropped = self.follower, []
        machine, changes = follower.machine, follower.take_changes()
        last_batch, self._batch = self._batch, secrets.token_hex(8)
        with session.transaction():
            position = read_position(session, for_update=True) or _set_up(session)
            is_replaced = position.id == self.replace
            if position.batch != last_batch:
                changes = None
                if not is_replaced:
                    self._check_history(position)
            if changes is None:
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
                "batch": self._batch,
                "problem": problem,
                "warning": " ".join(self.warnings),
                "lag_s": time.monotonic() - complete_at_s,
            }
            session.run(WRITE_POSITION.format(session.qualified(POSITION_TABLE)), values)

    def _check_history(self, position: Position) -> None:
        """A directory that was copied back, or emptied, keeps its cluster's id."""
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

    def _write_all(self, session: Session) -> None:
        machine, position = self.follower.machine, session.qualified(POSITION_TABLE)
        encoded = session.value(f"SELECT layout::text FROM {position}")
        stored = msgspec.json.decode(encoded or "{}", type=StoredLayout)
        layouts = layouts_of(machine.app)
        selection = self.selection.learning(stored.aliases, layouts + self.follower.local_layouts)
        chosen, absent = selection.chosen(layouts), selection.absent(layouts)
        alteration = Alteration(session)
        tables = alteration.apply(stored.tables, chosen)
        _refuse_successors(selection, set(stored.omitted) & set(absent), alteration.added)
        omitted = [name for name in selection.omitted if name not in absent]
        layout = StoredLayout(tables, stored.aliases | dict(selection.aliases), omitted)
        session.run(f"UPDATE {position} SET layout = %s", [msgspec.json.encode(layout).decode()])
        session.run(f"DISCARD TEMP; DELETE FROM {session.qualified(LONG_KEYS_TABLE)}")
        self._tables = list(map(Rows, chosen))
        for rows in self._tables:
            statements = Statements(session, rows)
            lines = rows.all_lines(machine.state.actors[rows.layout.source.actor.id])
            if rows.layout.name in alteration.created:
                statements.fill(lines)
            else:
                statements.replace_all(lines)
        self.dropped = alteration.dropped
        self._absent_classes = [name for name in selection.classes if name in absent]

    def _write_changes(self, session: Session, changes: dict[int, list[bytes]]) -> None:
        for rows in self._tables:
            actor_type, removals = rows.layout.source.actor.id, Removals()
            if keys := changes.get(actor_type):
                actors = self.follower.machine.state.actors[actor_type]
                lines = rows.changed_lines(actors, keys, removals)
                Statements(session, rows).replace_some(lines, removals)

    def _table_warnings(self) -> Iterable[str]:
        for name in self._absent_classes:
            yield f"The active build has no class {name}, so it has no table."
        for rows in self._tables:
            yield from rows.warnings()


def _set_up(session: Session) -> Position:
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
    return Position(id, None, None, None, None, None, None)


def _refuse_successors(selection: Selection, vanished: set[str], added: list[str]) -> None:
    """A migration can move an omitted field's values to a new one, which no declaration shows."""
    for name in sorted(vanished):
        classes = tuple(f"{alias.partition('.')[0]}." for alias in selection.aliases[name])
        if new := ", ".join(label for label in added if label.startswith(classes)):
            raise Obstacle(
                f"The omitted field {name} is gone, and its values may now be in {new}. Restart the "
                f"mirror without omitting {name}, and omit what has taken its place."
            )
