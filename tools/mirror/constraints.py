"""The foreign keys, unique indexes, triggers and policies that users have put on mirrored tables.

The mirror writes its changes in *batches*, each one transaction that takes the tables from one
state of the actors to another. The constraints are read anew for each batch, under its locks. A
constraint that both states satisfy must not fail halfway through. So foreign keys are deferred
until the commit, and statements.py lets a unique value move from one row to another.

A foreign key is *inner* if both of its tables are mirrored.
"""

from collections.abc import Collection
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter

from attrs import frozen

from .session import OWN, Obstacle, Session, quoted
from .table_locks import ExclusiveLocks

# The codes of these actions in pg_constraint.
NO_ACTION, RESTRICT = "a", "r"
COLUMN_NAMES = """ARRAY(
    SELECT attname::text FROM unnest({}) WITH ORDINALITY k(attnum, place)
    JOIN pg_attribute USING (attnum) WHERE attrelid = {} ORDER BY place)"""
# The foreign keys that refer to the given tables. The columns are the fields of `ForeignKey`.
FOREIGN_KEYS = f"""
SELECT conname, CASE WHEN child.relnamespace = parent.relnamespace THEN child.relname END,
    parent.relname, {COLUMN_NAMES.format("conkey", "conrelid")},
    {COLUMN_NAMES.format("confkey", "confrelid")}, condeferrable, confdeltype, confupdtype,
    (SELECT indisprimary FROM pg_index WHERE indexrelid = conindid)
FROM pg_constraint JOIN pg_class child ON child.oid = conrelid
    JOIN pg_class parent ON parent.oid = confrelid
WHERE parent.relnamespace = to_regnamespace(%s) AND parent.relname = ANY (%s)"""
# For each given table: its name, whether row security applies to this session, whether it has a
# unique or exclusion index besides the primary key, and whether it has a user's trigger.
TABLES = f"""
SELECT relname, row_security_active(t.oid),
    EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND NOT indisprimary
        AND (indisunique OR indisexclusion)),
    EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.oid AND NOT tgisinternal AND tgname <> '{OWN}')
FROM pg_class t WHERE relnamespace = to_regnamespace(%s) AND relname = ANY (%s)"""
# `indexed` has the columns that such indexes use, directly or in an expression or a condition.
# `sources` has the columns from which a generated column among those is computed.
UNIQUE_COLUMNS = """
WITH indexes AS (
    SELECT * FROM pg_index
    WHERE indrelid = %(oid)s AND NOT indisprimary AND (indisunique OR indisexclusion)
), indexed AS (
    SELECT unnest(indkey::int2[]) AS attnum FROM indexes
    UNION SELECT refobjsubid FROM pg_depend JOIN indexes ON objid = indexrelid
    WHERE classid = 'pg_class'::regclass AND refobjid = indrelid
), sources AS (
    SELECT refobjsubid AS attnum FROM pg_depend JOIN pg_attrdef d ON objid = d.oid
    WHERE classid = d.tableoid AND refobjid = adrelid AND adrelid = %(oid)s
        AND adnum IN (TABLE indexed)
)
SELECT attname FROM pg_attribute
WHERE attrelid = %(oid)s AND NOT attnotnull AND attnum IN (TABLE indexed UNION TABLE sources)"""


@frozen
class ForeignKey:
    """A foreign key that refers to a mirrored table, its *parent*."""

    name: str
    child: str | None
    """The table that has the foreign key, or None if that table is in another schema."""
    parent: str
    columns: list[str]
    parent_columns: list[str]
    is_deferrable: bool
    on_delete: str
    on_update: str
    refers_to_primary_key: bool


@frozen
class TableConstraints:
    """What the statements for one table must allow for."""

    has_unique_index: bool
    has_triggers: bool
    references: list[ForeignKey]
    """All foreign keys that refer to this table."""
    cascades: list[ForeignKey]
    """The foreign keys by which a deletion would delete or change other mirrored rows."""

    @property
    def notices_deletions(self) -> bool:
        """Whether deleting a row and inserting it again would leave a trace in other rows, or fail."""
        return self.has_triggers or any(key.on_delete != NO_ACTION for key in self.references)


def prepare_constraints(
    session: Session, locks: ExclusiveLocks, tables: Collection[str]
) -> dict[str, TableConstraints]:
    """Defer the checks that can be, and return the constraints of each table, in the order in which
    to write them. Raises Obstacle."""
    arguments = [quoted(session.schema), list(tables)]
    keys = [ForeignKey(*row) for row in session.run(FOREIGN_KEYS, arguments)]
    inner = [key for key in keys if key.child in tables]
    found: dict[str, TableConstraints] = {}
    for name, has_row_security, has_unique_index, has_triggers in session.run(TABLES, arguments):
        if has_row_security:
            raise Obstacle(
                f"The policies of the table {name} apply to the mirror too, and may hide rows from "
                f"it. Run ALTER TABLE {session.qualified(name)} NO FORCE ROW LEVEL SECURITY, or "
                "give the mirror's role BYPASSRLS."
            )
        references = [key for key in keys if key.parent == name]
        cascades = [key for key in references if key in inner and _acts(key.on_delete)]
        found[name] = TableConstraints(has_unique_index, has_triggers, references, cascades)
    _defer(session, locks, inner)
    # If somebody has dropped a table, its first statement says so.
    unconstrained = TableConstraints(
        has_unique_index=False, has_triggers=False, references=[], cascades=[]
    )
    return {name: found.get(name, unconstrained) for name in _children_first(tables, inner)}


def nullable_unique_columns(session: Session, table: str) -> set[str]:
    """The columns that decide a row's entries in the unique indexes, and that may be NULL."""
    oid = session.oid(session.qualified(table))
    return {name for (name,) in session.run(UNIQUE_COLUMNS, {"oid": oid})}


def _acts(action: str) -> bool:
    """Return whether a foreign key's action changes rows, as CASCADE and SET NULL do."""
    return action not in (NO_ACTION, RESTRICT)


def _defer(session: Session, locks: ExclusiveLocks, inner: list[ForeignKey]) -> None:
    """Make these foreign keys deferrable, and defer them. Other sessions notice no difference,
    since a deferrable key is still checked at once by default.
    """
    for key in inner:
        if _acts(key.on_update) and not key.refers_to_primary_key:
            raise Obstacle(
                f"The foreign key {key.name} would change rows of {key.child}, which must equal the "
                "state. Declare it without ON UPDATE, and the mirror goes on."
            )
    not_deferrable = [(key.child, key.name) for key in inner if key.child and not key.is_deferrable]
    locks.take(session, {table for table, _ in not_deferrable})
    for table, name in not_deferrable:
        session.run(
            f"ALTER TABLE {session.qualified(table)} ALTER CONSTRAINT {quoted(name)} DEFERRABLE"
        )
    session.run("SET CONSTRAINTS ALL DEFERRED")


def _children_first(tables: Collection[str], inner: list[ForeignKey]) -> list[str]:
    """Order the tables so that each comes after those that refer to it with an ON DELETE action.
    That action cannot be deferred, so it must find the referring rows in their new state already.
    """
    children: dict[str, set[str]] = {name: set() for name in tables}
    for key in inner:
        if key.child and key.child != key.parent and key.on_delete != NO_ACTION:
            children[key.parent].add(key.child)
    with suppress(CycleError):  # With a cycle, no order is right for all tables.
        return list(TopologicalSorter(children).static_order())
    return list(tables)
