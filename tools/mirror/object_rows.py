"""The rows of one table of objects or of their items, as lines for COPY.

These tables show the ordinary Python objects that actors hold (object_copy.py), whose attributes
have no declared types. So only the values say what type a column has. A column keeps its type while
its values fit. A value that does not fit never stops the copy: it waits in the column `_other`,
under its column's name, until the column can be given another type.

A *cell* is the Python value for one column of a row, and a *line* is a whole row as text for
PostgreSQL's COPY. A row is *pending* until it is stored. A column's *labels* are its current and
former names in the app (layout.py).
"""

from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from hashlib import blake2b
from itertools import batched, count
from typing import Any

from attrs import define, evolve, field

from ..objects.cells import NUMBERS, Json, as_plain, classes_of
from .column_types import JSONB, SCALARS, TEXT, ColumnType
from .layout import Column, Layout
from .rows import CHUNK_ROWS, Removals

Cells = tuple[Any, ...]
"""A cell for each column. The last, for `_other`, is a dict."""
UNKNOWN = ""
"""The stored type of a column that has had no values yet. It is `text` meanwhile."""
TYPES = {kind.name: kind for kind in (*SCALARS.values(), TEXT, JSONB)}


def _fits(kind: ColumnType, classes: set[type]) -> bool:
    return kind is JSONB or classes.issubset(kind.classes)


def _common_type(classes: set[type]) -> ColumnType:
    if classes <= NUMBERS:  # An attribute that begins as 0 often becomes a float.
        return SCALARS[Decimal]
    return SCALARS.get(next(iter(classes)), JSONB) if len(classes) == 1 else JSONB


def _hashed(name: str) -> str:
    return blake2b(name.encode(errors="backslashreplace"), digest_size=16).hexdigest()


@define(eq=False)
class ObjectRows:
    """The rows that have changed since they were last stored."""

    layout: Layout
    pending: dict[str, Cells | None] = field(factory=dict[str, Cells | None], init=False)
    """The pending rows, by id. A row that is gone has None."""
    item_ids: set[str] = field(factory=set[str], init=False)
    """The ids of all rows, if this is a table of items."""
    long_keys: dict[str, str] = field(factory=dict[str, str], init=False)
    """Always empty, since an id is never long. statements.py expects it, as in `Rows`."""
    misfits: set[str] = field(factory=set[str], init=False)
    """The labels of the columns that have had to leave a value out."""
    _suffixes: Iterator[int] = field(factory=count, init=False)

    def add_item(self, name: str, cells: Cells) -> str:
        """Make the row of an item pending, and return its id, which is the hash of its name.

        Different keys can have the same name, as the text "BUY" and the member `Side.BUY` do, or
        any number of masked secrets. Each further row with that name gets a suffix of its own.
        """
        id = _hashed(name)
        if id in self.item_ids:
            id = _hashed(f"{name}{next(self._suffixes)}")
        self.item_ids.add(id)
        self.pending[id] = id, *cells
        return id

    def remove_item(self, id: str) -> None:
        """Make the removal of an item's row pending."""
        self.item_ids.remove(id)
        self.pending[id] = None

    def choose_types(
        self, stored: Mapping[str, str], mixed: set[str], may_change: bool
    ) -> dict[str, str]:
        """Give each column a type for the pending rows, and return the types' names by label.

        `stored` is the result of the last call. `mixed` has the labels of the columns that have had
        values of two types. Such a column becomes JSON if its type does not fit, so that its type
        does not change back and forth. Without `may_change`, each stored column keeps its type.
        """
        chosen: dict[str, str] = {}
        columns = [*self.layout.values]
        for position, column, classes in self._classes():
            labels = self.layout.labels_of(column)
            # This is None for a new column, and UNKNOWN for one that has had no values.
            type_name = next((stored[label] for label in labels if label in stored), None)
            is_new = type_name is None
            if classes and (is_new or may_change):
                if not type_name:
                    type_name = _common_type(classes).name
                elif not _fits(TYPES[type_name], classes):
                    new_type = JSONB if labels[0] in mixed else _common_type(classes)
                    type_name = new_type.name
            chosen |= dict.fromkeys(labels, type_name or UNKNOWN)
            columns[position] = evolve(column, type=TYPES[type_name or TEXT.name])
        self.layout = evolve(self.layout, values=tuple(columns))
        return chosen

    def outgrown_columns(self) -> set[str]:
        """Return the labels of the columns whose type does not fit a pending row."""
        return {
            self.layout.labels_of(column)[0]
            for _, column, classes in self._classes()
            if not _fits(column.type, classes)
        }

    def _classes(self) -> Iterator[tuple[int, Column, set[type]]]:
        """Yield each value column but `_other`, with its position and the classes of its pending
        cells.
        """
        rows = [row for row in self.pending.values() if row is not None]
        key_count = len(self.layout.keys)
        for position, column in enumerate(self.layout.named_values):
            yield position, column, classes_of(row[key_count + position] for row in rows)

    def removals(self) -> Removals:
        """Return the pending rows that are gone."""
        key = self.layout.keys[0].type
        return Removals(ids=[key.text_of(id) for id, row in self.pending.items() if row is None])

    def lines(self) -> Iterator[str]:
        """Yield the lines of the pending rows that are not gone, in chunks. The cells are converted
        a column at a time.
        """
        for rows in batched(filter(None, self.pending.values()), CHUNK_ROWS, strict=False):
            *cells_by_column, other_cells = zip(*rows, strict=True)
            # These are copies, because `_texts` adds the cells that do not fit their columns.
            others: list[dict[str, Any]] = [dict(cell) for cell in other_cells]
            columns = zip(self.layout.columns, cells_by_column, strict=False)
            texts_by_column = [self._texts(column, cells, others) for column, cells in columns]
            if self.layout.has_others:
                other_texts, _ = JSONB.texts([cell or None for cell in others])
                texts_by_column.append([*other_texts])
            lines = map("\t".join, zip(*texts_by_column, strict=True))
            yield "\n".join([*lines, ""])

    def _texts(
        self, column: Column, cells: Sequence[Any], others: list[dict[str, Any]]
    ) -> list[str]:
        """Return the texts of one column. A cell that does not fit becomes NULL, and is added to
        its row's dict in `others`.
        """
        kind, fitting = column.type, cells
        if kind is JSONB:
            fitting = [*map(as_plain, cells)]
        # `kind.texts` would take a bool for an int. So replace each cell of another class with
        # `Json(0)`, which is sure not to fit.
        elif not _fits(kind, classes_of(cells)):
            fitting = [
                cell if cell is None or type(cell) in kind.classes else Json(0) for cell in cells
            ]
        texts, misfits = kind.texts(fitting)
        for position in misfits:
            others[position][column.field or column.name] = as_plain(cells[position])
            self.misfits.add(self.layout.labels_of(column)[0])
        return [*texts]

    def warnings(self) -> Iterator[str]:
        """Yield a sentence for each column that has had to leave a value out."""
        for label in sorted(self.misfits):
            where = "is in _other instead" if self.layout.has_others else "is left out"
            yield (
                f"{label} is NULL where a value does not fit the column's type, and that value {where}. "
                "If a view or a constraint of yours needs that type, drop it and restart the mirror."
            )
