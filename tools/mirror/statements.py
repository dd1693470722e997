"""The SQL that stores the lines of one table, within the caller's transaction.

A *line* is one wanted row, in the text format of COPY. The lines are *staged* in a temporary table
and merged from there. In the SQL, `s` is the staged table and `t` the mirrored one. A row that
equals its line is not rewritten, so comparing all rows leaves no dead rows behind, and readers
never wait.

PostgreSQL checks a unique index row by row. If two rows swap their values, one value is there twice
for a moment, and the merge fails. In that case all rows that give up a value do so first, and the
merge is repeated. The rows are deleted and inserted again, or, if a user's trigger or foreign key
would notice a deletion, their unique values are set to NULL.
"""

from collections.abc import Iterable, Sequence
from hashlib import sha256

from attrs import frozen
from psycopg.errors import ExclusionViolation, UniqueViolation

from .alterations import create_indexes, definitions
from .constraints import TableConstraints, nullable_unique_columns
from .layout import LONG_KEYS_TABLE, Column
from .object_rows import ObjectRows
from .rows import Removals, Rows
from .session import Obstacle, Session, quoted

WRITABLE_COLUMNS = """
SELECT attname FROM pg_attribute
WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped AND attgenerated = ''"""


@frozen
class Statements:
    """The statements for one table."""

    session: Session
    rows: Rows | ObjectRows
    constraints: TableConstraints

    def fill(self, lines: Iterable[str]) -> None:
        """Load a table that this transaction has created."""
        self.session.copy(f"{self._table} ({_listed(self.rows.layout.columns)})", lines)
        create_indexes(self.session, self.rows.layout)
        self._store_long_keys()

    def replace_all(self, lines: Iterable[str]) -> None:
        """Make the table equal to these lines."""
        self._stage(lines)
        self._delete_where(self._is_not_staged)
        self._merge()
        self._store_long_keys()

    def replace_some(self, lines: Iterable[str], removals: Removals) -> None:
        """Store these lines, and delete the rows that `removals` names, unless they are among the
        lines. `removals` may be filled only while `lines` is consumed, so the lines come first.
        """
        layout = self.rows.layout
        self._stage(lines)
        self._delete(layout.actor_key, removals.actors)
        self._delete(layout.keys[0], removals.ids)
        self._merge()
        self._store_long_keys()

    @property
    def _table(self) -> str:
        return self.session.qualified(self.rows.layout.name)

    @property
    def _staged(self) -> str:
        # The temporary table must not have the real table's name, or it would hide that from a
        # user's trigger. The name depends on the columns too, since behind a pooler a server
        # process may still have the temporary table of an earlier build.
        layout = self.rows.layout
        digest = sha256(f"{self._table} {definitions(layout)}".encode()).hexdigest()
        return f"pg_temp._mirror_{digest[:16]}"

    @property
    def _is_same_row(self) -> str:
        primary_key = quoted(self.rows.layout.keys[0].name)
        return f"t.{primary_key} = s.{primary_key}"

    @property
    def _is_not_staged(self) -> str:
        return f"NOT EXISTS (SELECT FROM {self._staged} s WHERE {self._is_same_row})"

    def _stage(self, lines: Iterable[str]) -> None:
        self.session.run(
            f"CREATE TEMP TABLE IF NOT EXISTS {self._staged} ({definitions(self.rows.layout)}) "
            "ON COMMIT DELETE ROWS"
        )
        self.session.copy(self._staged, lines)

    def _delete(self, column: Column, texts: list[str]) -> None:
        """Delete the rows that have one of these values in `column`, unless they are staged."""
        if not texts:
            return
        self._stage_pairs(f"{text}\t\n" for text in texts)
        listed = f"SELECT key::{column.type.name} FROM pg_temp._mirror_pairs"
        self._delete_where(
            f"EXISTS (SELECT FROM ({listed}) p WHERE t.{quoted(column.name)} = p.key) "
            f"AND {self._is_not_staged}"
        )

    def _delete_where(self, condition: str) -> None:
        """Delete the rows that meet a condition. Raise Obstacle if a user's foreign key would pass
        the deletion on to other mirrored rows, or if a trigger keeps one of the rows.
        """
        session = self.session
        for key in self.constraints.cascades:
            assert key.child is not None
            pairs = zip(key.columns, key.parent_columns, strict=True)
            refers = " AND ".join(
                f"c.{quoted(child)} = t.{quoted(parent)}" for child, parent in pairs
            )
            joined = f"{self._table} t JOIN {session.qualified(key.child)} c ON {refers}"
            if session.value(f"SELECT true FROM {joined} WHERE {condition} LIMIT 1"):
                raise Obstacle(
                    f"The foreign key {key.name} would delete or change rows of {key.child}, which "
                    "must equal the state. Drop it, and the mirror goes on."
                )
        session.run(f"DELETE FROM {self._table} t WHERE {condition}")
        self._check_triggers(f"{self._table} t WHERE {condition}")

    def _check_triggers(self, wrong_rows: str) -> None:
        """Raise Obstacle if a trigger keeps a row wrong. A user's trigger can skip a row or change
        it, without an error. `wrong_rows` is the SQL after FROM that finds the rows which the last
        statement should have deleted or corrected.
        """
        has_triggers = self.constraints.has_triggers
        if has_triggers and self.session.value(f"SELECT true FROM {wrong_rows} LIMIT 1"):
            raise Obstacle(
                f"A trigger on {self.rows.layout.name} keeps a row from equalling the state. Let it "
                "change only columns and tables of your own, and the mirror goes on."
            )

    def _stage_pairs(self, lines: Iterable[str]) -> None:
        """Fill the temporary table `_mirror_pairs` with lines of two text columns."""
        self.session.run(
            "CREATE TEMP TABLE IF NOT EXISTS _mirror_pairs (key text, value text) "
            "ON COMMIT DELETE ROWS; DELETE FROM pg_temp._mirror_pairs"
        )
        self.session.copy("pg_temp._mirror_pairs", ["".join(lines)])

    def _merge(self) -> None:
        """Insert the staged rows that are new, and update those that differ."""
        if self.constraints.has_unique_index:
            self._merge_unique_values()
        else:
            self._merge_in_any_order()
        self._check_triggers(
            f"{self._staged} s LEFT JOIN {self._table} t ON {self._is_same_row} "
            f"WHERE {_differ(self.rows.layout.columns)}"
        )

    def _merge_unique_values(self) -> None:
        """Merge into a table with a unique index. The top of this file explains the second try."""
        try:
            with self.session.savepoint():
                self._merge_in_any_order()
        except UniqueViolation, ExclusionViolation:
            if self.constraints.notices_deletions:
                self._clear_unique_values()
            else:
                self._reinsert_changed_rows()
            self._merge_in_any_order()

    def _clear_unique_values(self) -> None:
        """Set the unique values to NULL in the rows where they change. Columns that a foreign key
        refers to are left out, since the key's ON UPDATE action would pass the NULL on to other
        rows.
        """
        layout = self.rows.layout
        names = nullable_unique_columns(self.session, layout.name)
        names = names.difference(*(key.parent_columns for key in self.constraints.references))
        if columns := [column for column in layout.values if column.name in names]:
            assignments = ", ".join(f"{quoted(column.name)} = NULL" for column in columns)
            self.session.run(
                f"UPDATE {self._table} t SET {assignments} FROM {self._staged} s "
                f"WHERE {self._is_same_row} AND {_differ(columns)}"
            )

    def _reinsert_changed_rows(self) -> None:
        """Delete the changed rows and insert them again, which suits every index and keeps the
        values in a user's columns. The sort ends all deletions before the first insertion, and
        foreign keys are checked after the last."""
        layout = self.rows.layout
        mirrored = {column.name for column in layout.columns}
        names = [name for (name,) in self.session.run(WRITABLE_COLUMNS, [self._table])]
        # A mirrored column gets the staged value, and a user's column keeps the row's own.
        values = ", ".join(f"{'s' if name in mirrored else 't'}.{quoted(name)}" for name in names)
        self.session.run(
            f"WITH changed AS (DELETE FROM {self._table} t USING {self._staged} s "
            f"WHERE {self._is_same_row} AND {_differ(layout.columns)} RETURNING {values}) "
            f"INSERT INTO {self._table} ({', '.join(map(quoted, names))}) OVERRIDING SYSTEM VALUE "
            f"SELECT * FROM changed ORDER BY {quoted(layout.keys[0].name)}"
        )

    def _merge_in_any_order(self) -> None:
        columns = self.rows.layout.columns
        update = ""
        if others := columns[1:]:  # The first column is the primary key.
            update = (
                f"WHEN MATCHED AND {_differ(others)} "
                f"THEN UPDATE SET ({_listed(others)}) = ROW({_listed(others, 's.')})"
            )
        self.session.run(
            f"MERGE INTO {self._table} t USING {self._staged} s ON {self._is_same_row} {update} "
            f"WHEN NOT MATCHED THEN INSERT ({_listed(columns)}) VALUES ({_listed(columns, 's.')})"
        )

    def _store_long_keys(self) -> None:
        """Record the whole key of each actor whose key the last lines had to shorten (rows.py), if
        the actor has a row. Only an actor's own table does this, and not the tables of its dicts.
        """
        layout, session = self.rows.layout, self.session
        if not self.rows.long_keys or layout.source.path:
            return
        self._stage_pairs(f"{short}\t{whole}\n" for short, whole in self.rows.long_keys.items())
        stored, key = session.qualified(LONG_KEYS_TABLE), layout.actor_key
        session.run(
            f"DELETE FROM {stored} k USING pg_temp._mirror_pairs p "
            "WHERE k.table_name = %s AND k.key = p.key",
            [layout.name],
        )
        session.run(
            f"INSERT INTO {stored} SELECT %s, p.key, p.value FROM pg_temp._mirror_pairs p "
            f"JOIN {self._table} t ON t.{quoted(key.name)} = p.key::{key.type.name}",
            [layout.name],
        )


def _differ(columns: Sequence[Column]) -> str:
    """Return the SQL condition that a row differs from its line in these columns. Unlike <>, it
    tells 1.0 from 1.00.
    """
    return f"record_image_ne(ROW({_listed(columns, 't.')}), ROW({_listed(columns, 's.')}))"


def _listed(columns: Iterable[Column], prefix: str = "") -> str:
    return ", ".join(prefix + quoted(column.name) for column in columns)
