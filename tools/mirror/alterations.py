"""Changes the stored tables into those that a build needs, within the caller's transaction.

Guarantee: nothing that a user has made is dropped. Tables and columns are renamed and retyped in
place, so views, indexes and grants survive. Whatever depends on one that has to go is an `Obstacle`,
until its owner drops it. The caller must write all rows afterwards.
"""

import secrets
from collections.abc import Mapping, Sequence

import msgspec
from attrs import define, field

from .layout import Layout
from .session import Obstacle, Session, quoted

OWN = "_mirror_own"
"""Begins the name of each trigger, index and constraint that the mirror makes."""
OWN_TABLES = f"""
SELECT relname FROM pg_class JOIN pg_trigger ON tgrelid = pg_class.oid
WHERE relnamespace = to_regnamespace(%s) AND tgname = '{OWN}'"""
COLUMN_TYPES = """
SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute
WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped"""
DEPENDENTS = """
SELECT DISTINCT replace(pg_describe_object(classid, objid, 0), 'rule _RETURN on ', '')
FROM pg_depend LEFT JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
WHERE refclassid = 'pg_class'::regclass AND refobjid = to_regclass(%(table)s)
    AND (%(column)s::name IS NULL OR attname = %(column)s) AND deptype IN ('a', 'n')
    AND objid NOT IN (SELECT oid FROM pg_constraint WHERE contype = 'n')
ORDER BY 1"""
FILL_PERCENT = 80
"""An update that finds room in its page touches no index."""


class StoredTable(msgspec.Struct):
    """The labels of a table as it was last written, and those of its columns by name."""

    labels: tuple[str, ...]
    columns: dict[str, tuple[str, ...]]


def guard_table(session: Session, name: str) -> None:
    """Mark a table as the mirror's, with a trigger that refuses other writers."""
    session.run(
        f"CREATE TRIGGER {OWN} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE "
        f"ON {session.qualified(name)} EXECUTE FUNCTION {session.qualified(OWN)}()"
    )


def create_guard(session: Session) -> None:
    """Define the function of that trigger."""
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
    """For a new table. Building them after its rows are there takes half the time."""
    table, name = session.qualified(layout.name), f"{OWN}_{secrets.token_hex(8)}"
    primary_key = quoted(layout.keys[0].name)
    session.run(f"ALTER TABLE {table} ADD CONSTRAINT {name} PRIMARY KEY ({primary_key})")
    if layout.source.path:
        session.run(f"CREATE INDEX {name}_key ON {table} ({quoted(layout.actor_key.name)})")


@define(eq=False)
class Alteration:
    """One change of all tables."""

    session: Session
    created: set[str] = field(factory=set[str], init=False)
    """The new tables, which still need `create_indexes`."""
    added: list[str] = field(factory=list[str], init=False)
    """The labels of the new tables and columns."""
    dropped: list[str] = field(factory=list[str], init=False)
    """The names of the tables and columns that are gone."""

    def apply(
        self, stored: Mapping[str, StoredTable], layouts: Sequence[Layout]
    ) -> dict[str, StoredTable]:
        """Return what is stored afterwards. Raises Obstacle and psycopg.Error."""
        session = self.session
        existing = {name for (name,) in session.run(OWN_TABLES, [quoted(session.schema)])}
        before = {name: table.labels for name, table in stored.items() if name in existing}
        former = _predecessors({layout.name: layout.labels for layout in layouts}, before)
        for name in sorted(before.keys() - former.values()):
            self._drop_table(name, stored[name])
        for old, new in _renames(former):
            session.run(f"ALTER TABLE {session.qualified(old)} RENAME TO {quoted(new)}")
        for layout in layouts:
            if layout.name in former:
                self._alter_table(layout, stored[former[layout.name]])
            else:
                self._create_table(layout)
        return {
            layout.name: StoredTable(
                layout.labels, {one.name: one.labels for one in layout.columns}
            )
            for layout in layouts
        }

    def _create_table(self, layout: Layout) -> None:
        table = self.session.qualified(layout.name)
        if self.session.value("SELECT to_regclass(%s)", table):
            raise Obstacle(
                f"{table} exists, and is not the mirror's: rename it, or use another --schema."
            )
        columns = ", ".join(f"{quoted(one.name)} {one.type.name}" for one in layout.columns)
        self.session.run(f"CREATE TABLE {table} ({columns}) WITH (fillfactor = {FILL_PERCENT})")
        guard_table(self.session, layout.name)
        self.created.add(layout.name)
        self.added.append(layout.labels[0])

    def _drop_table(self, name: str, stored: StoredTable) -> None:
        foreign = sorted(self._column_types(name).keys() - stored.columns.keys())
        self._require_unused(name, None, [f"column {column}" for column in foreign])
        self.session.run(f"DROP TABLE {self.session.qualified(name)}")
        self.dropped.append(name)

    def _alter_table(self, layout: Layout, stored: StoredTable) -> None:
        run, table = self.session.run, self.session.qualified(layout.name)
        types = self._column_types(layout.name)
        before = {name: labels for name, labels in stored.columns.items() if name in types}
        former = _predecessors({one.name: one.labels for one in layout.columns}, before)
        for name in sorted(before.keys() - former.values()):
            self._require_unused(layout.name, name, [])
            # DROP only hides a column. Its values would stay in the live rows, which no vacuum erases.
            run(f"UPDATE {table} SET {quoted(name)} = NULL")
            run(f"ALTER TABLE {table} DROP COLUMN {quoted(name)}")
            self.dropped.append(f"{layout.name}.{name}")
        for old, new in _renames(former):
            run(f"ALTER TABLE {table} RENAME COLUMN {quoted(old)} TO {quoted(new)}")
        for column in layout.columns:
            name, kind = quoted(column.name), column.type.name
            if column.name not in former:
                run(f"ALTER TABLE {table} ADD COLUMN {name} {kind}")
                self.added.append(layout.labels_of(column)[0])
            elif types[former[column.name]] != kind:
                if column in layout.keys:
                    run(f"DELETE FROM {table}")
                run(f"ALTER TABLE {table} ALTER COLUMN {name} TYPE {kind} USING NULL")

    def _column_types(self, table: str) -> dict[str, str]:
        return dict(self.session.run(COLUMN_TYPES, [self.session.qualified(table)]).fetchall())

    def _require_unused(self, table: str, column: str | None, others: list[str]) -> None:
        """PostgreSQL would refuse a view itself, but drop an index or a trigger in silence."""
        arguments = {"table": self.session.qualified(table), "column": column}
        dependents = [
            name for (name,) in self.session.run(DEPENDENTS, arguments) if OWN not in name
        ]
        if users := ", ".join(dependents + others):
            what = f"column {table}.{column}" if column else f"table {table}"
            raise Obstacle(
                f"The {what} is no longer mirrored, but dropping it would take this along: {users}. "
                "Drop that, and the mirror goes on."
            )


def _predecessors(
    wanted: Mapping[str, tuple[str, ...]], stored: Mapping[str, tuple[str, ...]]
) -> dict[str, str]:
    """For each wanted name, the stored one that shares a label with it. Stored labels include the
    former ones, so a rollback undoes a rename."""
    found: dict[str, str] = {}
    free = dict(stored)
    for count in (1, None):  # Current labels take precedence.
        for name, labels in wanted.items():
            same = [old for old in free if not set(labels[:count]).isdisjoint(free[old][:count])]
            if same and name not in found:
                found[name] = same[0]
                del free[same[0]]
    return found


def _renames(former: Mapping[str, str]) -> list[tuple[str, str]]:
    """The steps go through temporary names, since one may take the name that another gives up."""
    pairs = [(old, new) for new, old in former.items() if old != new]
    away = [(old, f"{OWN}_{number}") for number, (old, _) in enumerate(pairs)]
    return away + [(f"{OWN}_{number}", new) for number, (_, new) in enumerate(pairs)]
