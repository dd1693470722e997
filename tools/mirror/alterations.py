"""Changes the stored tables into the tables that a build needs, within the caller's transaction.

The mirror keeps PostgreSQL tables equal to the actors' state. A release of a new *build* of the app
may add, remove, rename or retype fields, so the tables must change with it. A `Layout` describes a
table that the build needs, and a `StoredTable` one that exists. They are matched by their *labels*:
their current and former names in the app (layout.py).

Guarantee: nothing that a user of the database has made is dropped. Tables and columns are renamed
and retyped in place, so views, indexes and grants survive. A column that is no longer mirrored is
emptied, and stays for as long as something refers to it. If a user's object cannot survive a
change, the mirror raises `Obstacle`, and makes no progress until the object's owner drops it.

`Alteration.plan` finds the obstacles and changes nothing. `Alteration.apply` makes the changes, and
the caller must write all rows afterwards. `Alteration` creates, drops and renames whole tables, and
has a `TableChange` for the columns of each table that stays. A *dependent* is a user's object that
refers to a table or a column, such as a view or an index (dependents.py).
"""

import secrets
from collections.abc import Iterator, Mapping, Sequence

import msgspec
from attrs import define, field

from .dependents import Kind, dependents_of, described, foreign_keys_to, needing_values
from .layout import Column, Layout, predecessors
from .session import OWN, Obstacle, Session, quoted
from .table_locks import ExclusiveLocks, lock_for_writing
from .views import GRANTEE, View, collect_views

# OWN is the name that the mirror gives to its own objects in the database. The mirror's tables are
# those that have its trigger.
OWN_TABLES = f"""
SELECT relname, pg_class.oid FROM pg_class JOIN pg_trigger ON tgrelid = pg_class.oid
WHERE relnamespace = to_regnamespace(%s) AND tgname = '{OWN}'"""
COLUMNS = """
SELECT attname, format_type(atttypid, atttypmod), attnotnull FROM pg_attribute
WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped"""
# The roles that have been granted SELECT on a table, other than its owner.
READERS = f"""
SELECT string_agg(DISTINCT {GRANTEE}, ', ') FROM pg_class, aclexplode(relacl)
WHERE oid = to_regclass(%s) AND privilege_type = 'SELECT' AND grantee <> relowner"""
NUMBERS = "numeric", "double precision"
FILL_PERCENT = 80
"""The fillfactor of the tables. The rest of each page is left free, since an update that finds room
in its own page need not touch the indexes.
"""


class StoredTable(msgspec.Struct, omit_defaults=True):
    """The labels of a table as it was last written, and the labels of its columns by name."""

    labels: tuple[str, ...]
    columns: dict[str, tuple[str, ...]]
    emptied: list[str] = []
    """The columns among these that are no longer mirrored."""


def guard_table(session: Session, name: str) -> None:
    """Mark a table as the mirror's, with a trigger that refuses other writers."""
    session.run(
        f"CREATE TRIGGER {OWN} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE "
        f"ON {session.qualified(name)} EXECUTE FUNCTION {session.qualified(OWN)}()"
    )


def create_guard(session: Session) -> None:
    """Define the function that the trigger of `guard_table` calls."""
    session.run(f"""
        CREATE OR REPLACE FUNCTION {session.qualified(OWN)}() RETURNS trigger
        LANGUAGE plpgsql AS $$ BEGIN
            IF current_setting('leftfold.mirror', true) IS DISTINCT FROM 'on' THEN
                RAISE '% mirrors the state of a leftfold app: change that with a command',
                    TG_TABLE_NAME;
            END IF;
            RETURN NULL;
        END $$""")


def create_indexes(session: Session, layout: Layout) -> None:
    """Create the indexes of a new table. Building them after its rows are there takes half the
    time."""
    table, name = session.qualified(layout.name), f"{OWN}_{secrets.token_hex(8)}"
    primary_key = quoted(layout.keys[0].name)
    session.run(f"ALTER TABLE {table} ADD CONSTRAINT {name} PRIMARY KEY ({primary_key})")
    if layout.source.path:
        session.run(f"CREATE INDEX {name}_key ON {table} ({quoted(layout.actor_key.name)})")


@define(eq=False)
class TableChange:
    """The change of one existing table that is still mirrored. `name` and the columns in the other
    attributes are the names in the database before the change.
    """

    session: Session
    name: str
    oid: int
    stored: StoredTable
    layout: Layout
    types: dict[str, str] = field(factory=dict[str, str], init=False)
    """The types of all columns, including columns that users have added."""
    former: dict[str, str] = field(factory=dict[str, str], init=False)
    """Maps a column's name in the layout to its stored name, if the column exists already."""
    retyped: dict[str, Column] = field(factory=dict[str, Column], init=False)
    """The columns whose type changes, by stored name, each with its new definition."""
    dropped: list[str] = field(factory=list[str], init=False)
    kept: dict[str, str] = field(factory=dict[str, str], init=False)
    """The columns that are no longer mirrored but stay, each with what refers to it."""
    _not_null: set[str] = field(factory=set[str], init=False)

    def plan(self, views: dict[int, View]) -> None:
        """Work out which columns to rename, retype, drop or keep. Add to `views` the views that
        must be dropped and created again for that. Raises Obstacle.
        """
        for name, type_name, is_not_null in self.session.run(COLUMNS, [self.oid]):
            self.types[name] = type_name
            if is_not_null:
                self._not_null.add(name)
        # The labels by column name. A stored column that somebody has dropped does not count.
        existing = {
            name: labels for name, labels in self.stored.columns.items() if name in self.types
        }
        wanted = {column.name: column.labels for column in self.layout.columns}
        self.former = predecessors(wanted, existing)
        for name in sorted(existing.keys() - self.former.values()):
            self._plan_removal(name)
        # The names that stay occupied by columns which the layout does not take over: those that
        # users have added, and those that are `kept`.
        taken = self.types.keys() - self.former.values() - set(self.dropped)
        for column in self.layout.columns:
            if column.name in taken:
                raise Obstacle(
                    f"The column {self.name}.{column.name} is in the way of "
                    f"{self.layout.labels_of(column)[0]}. Rename it, and the mirror goes on."
                )
            name = self.former.get(column.name)
            if name is not None and self.types[name] != column.type.name:
                self._plan_retyping(name, column, views)

    @property
    def added(self) -> list[Column]:
        """The columns that are mirrored from now on, and were not before."""
        # A column that was emptied earlier and is now filled again counts as added.
        mirrored = {new for new, old in self.former.items() if old not in self.stored.emptied}
        return [column for column in self.layout.columns if column.name not in mirrored]

    @property
    def emptied(self) -> list[str]:
        """The columns that lose their values now."""
        return [name for name in (*self.dropped, *self.kept) if name not in self.stored.emptied]

    @property
    def needs_exclusive_lock(self) -> bool:
        """Whether the change alters the table, and not only its rows."""
        if self.dropped or self.retyped or self.name != self.layout.name:
            return True
        if self._not_null.intersection(self.emptied):  # These must lose their NOT NULL.
            return True
        # What is left is a column that is added or renamed.
        return any(self.former.get(column.name) != column.name for column in self.layout.columns)

    @property
    def result(self) -> StoredTable:
        """What is stored afterwards."""
        columns = {column.name: column.labels for column in self.layout.columns}
        columns |= {name: self.stored.columns[name] for name in self.kept}
        return StoredTable(self.layout.labels, columns, list(self.kept))

    def feign_retyping(self) -> None:
        """Give the columns their new types without touching a row, by putting empty columns in
        their place. This is for a trial that is rolled back.
        """
        for number, (name, column) in enumerate(self.retyped.items()):
            self._alter(f"RENAME COLUMN {quoted(name)} TO {OWN}_{number}")
            self._alter(f"ADD COLUMN {quoted(name)} {column.type.name}")

    def retype(self) -> None:
        """Change the types of the retyped columns. All values are written anew afterwards. Still,
        they are cast where that cannot fail, because a user's constraint may refuse NULL meanwhile.
        """
        steps: list[str] = []
        for name, column in self.retyped.items():
            new_type = column.type.name
            can_cast = _converts(self.types[name], new_type)
            value = f"{quoted(name)}::{new_type}" if can_cast else "NULL"
            steps.append(f"ALTER COLUMN {quoted(name)} TYPE {new_type} USING {value}")
            if self._loses_rows(name, column):
                self.session.run(f"DELETE FROM {self._table}")
        if steps:
            self._alter(", ".join(steps))

    def change_columns(self) -> None:
        """Empty, drop, rename and add columns, as planned."""
        for name in self._not_null.intersection(self.emptied):
            self._alter(f"ALTER COLUMN {quoted(name)} DROP NOT NULL")
        # DROP only hides a column. Its values would stay in the live rows, which no vacuum erases.
        if assignments := ", ".join(f"{quoted(name)} = NULL" for name in self.emptied):
            self.session.run(f"UPDATE {self._table} SET {assignments}")
        for name in self.dropped:
            self._alter(f"DROP COLUMN {quoted(name)}")
        for old, new in _renames(self.former):
            self._alter(f"RENAME COLUMN {quoted(old)} TO {quoted(new)}")
        for column in self.layout.columns:
            if column.name not in self.former:
                self._alter(f"ADD COLUMN {quoted(column.name)} {column.type.name}")

    @property
    def _table(self) -> str:
        return self.session.qualified(self.name)

    def _alter(self, action: str) -> None:
        self.session.run(f"ALTER TABLE {self._table} {action}")

    def _plan_removal(self, name: str) -> None:
        """Decide whether a column that is no longer mirrored is dropped, or emptied and kept."""
        dependents = dependents_of(self.session, self.oid, name)
        if not dependents:
            self.dropped.append(name)
            return
        is_empty = name in self.stored.emptied
        if not is_empty and (needing := needing_values(self.session, self.oid, name)):
            raise Obstacle(
                f"The column {self.name}.{name} is no longer mirrored, but this needs its values: "
                f"{described(needing)}. Drop that or define it without the column, and the mirror "
                "goes on."
            )
        self.kept[name] = described(dependents)

    def _plan_retyping(self, name: str, column: Column, views: dict[int, View]) -> None:
        self.retyped[name] = column
        change = f"The column {self.name}.{name} becomes {column.type.name}"
        dependents = dependents_of(self.session, self.oid, name)
        # PostgreSQL adapts ATTACHED dependents, such as indexes, to the new type. Any other one
        # blocks the change. `collect_views` takes the views that can be dropped and created again,
        # and returns the rest.
        blocking = [dependent for dependent in dependents if dependent.kind is not Kind.ATTACHED]
        if obstacles := collect_views(self.session, blocking, views):
            raise Obstacle(
                f"{change}, which PostgreSQL refuses because of this: {described(obstacles)}. Drop "
                "that, and create it again once the mirror has gone on. It does so by itself for "
                "plain views whose owner's role it has been granted."
            )
        if self._loses_rows(name, column):
            self._require_replaceable_rows(change)

    def _require_replaceable_rows(self, change: str) -> None:
        """Raise Obstacle if deleting all rows would harm a user's columns or foreign keys. `change`
        is the beginning of the error's text."""
        if user_columns := sorted(self.types.keys() - self.stored.columns.keys()):
            raise Obstacle(
                f"{change}, so all rows are replaced, and your columns would lose their values: "
                f"{', '.join(user_columns)}. Save and drop those, and the mirror goes on."
            )
        if foreign_keys := foreign_keys_to(self.session, self.oid):
            raise Obstacle(
                f"{change}, so all rows are replaced, but this refers to them: "
                f"{', '.join(foreign_keys)}. Drop that, and create it again once the mirror has "
                "gone on."
            )

    def _loses_rows(self, name: str, column: Column) -> bool:
        """Return whether retyping a column deletes all rows. It does for a primary key whose values
        cannot be cast, since that cannot be NULL meanwhile.
        """
        return column == self.layout.keys[0] and not _converts(self.types[name], column.type.name)


@define(eq=False)
class Alteration:
    """One change of all tables. Its methods raise Obstacle and psycopg.Error."""

    session: Session
    created: list[Layout] = field(factory=list[Layout], init=False)
    """The new tables, which still need `create_indexes`."""
    _changes: list[TableChange] = field(factory=list[TableChange], init=False)
    _dropped: list[str] = field(factory=list[str], init=False)
    _views: dict[int, View] = field(factory=dict[int, View], init=False)
    """The views to create again, in the order in which they can be dropped."""

    def plan(self, stored: Mapping[str, StoredTable], layouts: Sequence[Layout]) -> None:
        """Find out what has to change, and whether it can."""
        session = self.session
        oids: dict[str, int] = dict(session.run(OWN_TABLES, [quoted(session.schema)]).fetchall())
        # The labels by table name. A stored table that somebody has dropped does not count.
        existing = {name: table.labels for name, table in stored.items() if name in oids}
        lock_for_writing(session, existing)
        # `former` maps a layout's name to the name of the existing table that it takes over.
        former = predecessors({layout.name: layout.labels for layout in layouts}, existing)
        self._dropped = sorted(existing.keys() - former.values())
        for name in self._dropped:
            self._require_unused(name, oids[name], stored[name])
        for layout in layouts:
            table = session.qualified(layout.name)
            if layout.name not in existing and session.oid(table):
                raise Obstacle(
                    f"{table} exists, and is not the mirror's: rename it, or use another --schema."
                )
            if name := former.get(layout.name):
                change = TableChange(session, name, oids[name], stored[name], layout)
                change.plan(self._views)
                self._changes.append(change)
            else:
                self.created.append(layout)

    @property
    def staying(self) -> list[str]:
        """The stored names of the tables that are not dropped."""
        return [change.name for change in self._changes]

    @property
    def added(self) -> list[str]:
        """The labels of the tables and columns that are mirrored from now on."""
        return [label for _, label, _ in self._additions()]

    def apply(self, locks: ExclusiveLocks) -> dict[str, StoredTable]:
        """Carry out the plan, and return what is stored afterwards."""
        session, changes = self.session, self._changes
        altered = [change.name for change in changes if change.needs_exclusive_lock]
        locks.take(session, altered + self._dropped, [view.name for view in self._views.values()])
        # PostgreSQL alters no table that has checks pending.
        session.run("SET CONSTRAINTS ALL IMMEDIATE")
        self._retype()
        for change in changes:
            change.change_columns()
        for name in self._dropped:
            session.run(f"DROP TABLE {session.qualified(name)}")
        for old, new in _renames({change.layout.name: change.name for change in changes}):
            session.run(f"ALTER TABLE {session.qualified(old)} RENAME TO {quoted(new)}")
        tables = {change.layout.name: change.result for change in changes}
        return tables | {layout.name: self._create_table(layout) for layout in self.created}

    def removals(self) -> Iterator[str]:
        """A sentence for each table and column that is no longer mirrored."""
        for name in self._dropped:
            yield f"Dropped {name}, which is no longer mirrored."
        for change in self._changes:
            for name in change.dropped:
                yield f"Dropped {change.name}.{name}, which is no longer mirrored."
            for name, dependents in change.kept.items():
                if name in change.emptied:
                    yield (
                        f"Emptied {change.name}.{name}, which is no longer mirrored. The column "
                        f"stays for: {dependents}."
                    )

    def widenings(self) -> Iterator[str]:
        """Yield a sentence for each table and column that is mirrored from now on. Call this after
        `apply`."""
        for layout, label, location in self._additions():
            readers = self.session.value(READERS, self.session.qualified(layout.name))
            such_as = f", such as {readers}" if readers else ""
            yield (
                f"Access widens for {label}: it is now in {location}, for whoever may read that "
                f"table{such_as}."
            )

    def _additions(self) -> Iterator[tuple[Layout, str, str]]:
        """Yield the layout, the label and a description of each newly mirrored table and column."""
        for layout in self.created:
            yield layout, layout.labels[0], f"the new table {layout.name}"
        for change in self._changes:
            layout = change.layout
            for column in change.added:
                location = f"the column {layout.name}.{column.name}"
                yield layout, layout.labels_of(column)[0], location

    def _retype(self) -> None:
        """Change the columns' types. This comes before any rename, since the views' queries have
        the old names."""
        # Retyping rewrites a whole table, which is wasted if a view then does not fit the new type.
        # So the views are first tried on empty columns of those types, and that is rolled back.
        if self._views:
            with self.session.savepoint(is_trial=True):
                for change in self._changes:
                    change.feign_retyping()
                self._create_views()
        for change in self._changes:
            change.retype()
        self._create_views()

    def _create_views(self) -> None:
        for view in reversed(self._views.values()):
            view.create(self.session)

    def _create_table(self, layout: Layout) -> StoredTable:
        table = self.session.qualified(layout.name)
        self.session.run(
            f"CREATE TABLE {table} ({definitions(layout)}) WITH (fillfactor = {FILL_PERCENT})"
        )
        guard_table(self.session, layout.name)
        return StoredTable(layout.labels, {column.name: column.labels for column in layout.columns})

    def _require_unused(self, name: str, oid: int, stored: StoredTable) -> None:
        """Raise Obstacle if a user has built anything on a table that is to be dropped. PostgreSQL
        would itself refuse because of a view, but would silently drop an index or a trigger.
        """
        columns = {column for column, _, _ in self.session.run(COLUMNS, [oid])}
        dependents = [each.description for each in dependents_of(self.session, oid)]
        dependents += [f"column {column}" for column in sorted(columns - stored.columns.keys())]
        if dependents:
            raise Obstacle(
                f"The table {name} is no longer mirrored, but dropping it would take this along: "
                f"{', '.join(dict.fromkeys(dependents))}. Drop that, and the mirror goes on."
            )


def definitions(layout: Layout) -> str:
    """The columns, as CREATE TABLE takes them."""
    return ", ".join(f"{quoted(column.name)} {column.type.name}" for column in layout.columns)


def _converts(old: str, new: str) -> bool:
    """Whether a cast between these types takes every value."""
    return new == "text" or (new == "numeric" and old.startswith(NUMBERS))


def _renames(former: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return the (old, new) steps that rename each value of `former` to its key. They go through
    temporary names, since a column or table may take the name that another gives up.
    """
    pairs = [(old, new) for new, old in former.items() if old != new]
    to_temporary = [(old, f"{OWN}_{number}") for number, (old, _) in enumerate(pairs)]
    to_final = [(f"{OWN}_{number}", new) for number, (_, new) in enumerate(pairs)]
    return to_temporary + to_final
