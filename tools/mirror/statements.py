"""The SQL that stores the lines of one table, within the caller's transaction.

Lines are copied to a temporary table and merged from there. A row that equals its line is not
rewritten, so comparing all rows leaves no dead ones behind, and readers never wait.
"""

from collections.abc import Iterable

from attrs import frozen

from .alterations import create_indexes
from .layout import LONG_KEYS_TABLE, Column
from .rows import Removals, Rows
from .session import Session, quoted


@frozen
class Statements:
    """The statements for one table."""

    session: Session
    rows: Rows

    def fill(self, lines: Iterable[str]) -> None:
        """Load a table that this transaction has created."""
        self.session.copy(f"{self._table} ({_listed(self.rows.layout.columns)})", lines)
        create_indexes(self.session, self.rows.layout)
        self._store_long_keys()

    def replace_all(self, lines: Iterable[str]) -> None:
        """Make the table equal to these lines."""
        self._stage(lines)
        self.session.run(f"DELETE FROM {self._table} t WHERE {self._is_not_staged}")
        self._merge()
        self._store_long_keys()

    def replace_some(self, lines: Iterable[str], removals: Removals) -> None:
        """Store these lines, and delete the other rows among the removals."""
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
        # A table of the same name would hide the real one from a user's trigger.
        return f"pg_temp._mirror_{hash(self.rows.layout.name) % 2**64:x}"

    @property
    def _is_same_row(self) -> str:
        primary_key = quoted(self.rows.layout.keys[0].name)
        return f"t.{primary_key} = s.{primary_key}"

    @property
    def _is_not_staged(self) -> str:
        return f"NOT EXISTS (SELECT FROM {self._staged} s WHERE {self._is_same_row})"

    def _stage(self, lines: Iterable[str]) -> None:
        self.session.run(
            f"CREATE TEMP TABLE IF NOT EXISTS {self._staged} ON COMMIT DELETE ROWS AS "
            f"SELECT {_listed(self.rows.layout.columns)} FROM {self._table} WITH NO DATA"
        )
        self.session.copy(self._staged, lines)

    def _delete(self, column: Column, texts: list[str]) -> None:
        if not texts:
            return
        self._stage_pairs(f"{text}\t\n" for text in texts)
        self.session.run(
            f"DELETE FROM {self._table} t USING pg_temp._mirror_pairs p "
            f"WHERE t.{quoted(column.name)} = p.key::{column.type.name} AND {self._is_not_staged}"
        )

    def _stage_pairs(self, lines: Iterable[str]) -> None:
        self.session.run(
            "CREATE TEMP TABLE IF NOT EXISTS _mirror_pairs (key text, value text) "
            "ON COMMIT DELETE ROWS; DELETE FROM pg_temp._mirror_pairs"
        )
        self.session.copy("pg_temp._mirror_pairs", ["".join(lines)])

    def _merge(self) -> None:
        columns = self.rows.layout.columns
        update = ""
        if others := columns[1:]:
            old, new = (f"ROW({_listed(others, side)})" for side in ("t.", "s."))
            # Unlike <>, this tells 1.0 from 1.00.
            update = (
                f"WHEN MATCHED AND record_image_ne({old}, {new}) "
                f"THEN UPDATE SET ({_listed(others)}) = {new}"
            )
        self.session.run(
            f"MERGE INTO {self._table} t USING {self._staged} s ON {self._is_same_row} {update} "
            f"WHEN NOT MATCHED THEN INSERT ({_listed(columns)}) VALUES ({_listed(columns, 's.')})"
        )

    def _store_long_keys(self) -> None:
        """Keep the whole keys of those actors in the last lines that exist."""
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


def _listed(columns: Iterable[Column], prefix: str = "") -> str:
    return ", ".join(prefix + quoted(column.name) for column in columns)
