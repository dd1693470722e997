"""The rows of one table of objects or of their items, as lines for COPY.

These tables show the ordinary Python objects that actors hold (object_copy.py), whose attributes
have no declared types. So only the values say what type a column has. A column keeps its type while
its values fit. A value that does not fit never stops the copy: it waits in the column `_other`,
under its column's name, until the column can be given another type.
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

        `stored` is the result of the last call. A column in `mixed` has had values of two types,
        and becomes JSON if its type does not fit. Without `may_change`, each stored column keeps
        its type.
        """
        chosen: dict[str, str] = {}
        columns = [*self.layout.values]
        for at, column, classes in self._classes():
            labels = self.layout.labels_of(column)
            name = next((stored[label] for label in labels if label in stored), None)
            # `name` is None for a new column, and UNKNOWN for one that has had no values. A type is
            # chosen if there are values, the column may change, and it has no type that fits them.
            is_fixed = name is not None and not may_change
            if classes and not is_fixed and not (name and _fits(TYPES[name], classes)):
                name = (JSONB if name and labels[0] in mixed else _common_type(classes)).name
            chosen |= dict.fromkeys(labels, name or UNKNOWN)
            columns[at] = evolve(column, type=TYPES[name or TEXT.name])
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
        layout, rows = self.layout, [row for row in self.pending.values() if row is not None]
        for at, column in enumerate(layout.values[: len(layout.values) - layout.has_others]):
            yield at, column, classes_of(row[len(layout.keys) + at] for row in rows)

    def removals(self) -> Removals:
        """Return the pending rows that are gone."""
        key = self.layout.keys[0].type
        return Removals(ids=[key.text_of(id) for id, row in self.pending.items() if row is None])

    def lines(self) -> Iterator[str]:
        """Yield the lines of the other pending rows, in chunks."""
        for rows in batched(filter(None, self.pending.values()), CHUNK_ROWS, strict=False):
            cells = [*zip(*rows, strict=True)]
            others: list[dict[str, Any]] = [dict(each) for each in cells.pop()]
            columns = zip(self.layout.columns, cells, strict=False)
            texts = [self._texts(column, of_column, others) for column, of_column in columns]
            if self.layout.has_others:
                texts.append([*JSONB.texts([each or None for each in others])[0]])
            yield "\n".join([*map("\t".join, zip(*texts, strict=True)), ""])

    def _texts(
        self, column: Column, cells: Sequence[Any], others: list[dict[str, Any]]
    ) -> list[str]:
        """Return the texts of one column. A cell that does not fit becomes NULL, and is added to
        its row's dict in `others`.
        """
        kind, fitting = column.type, cells
        if kind is JSONB:
            fitting = [*map(as_plain, cells)]
        # `texts` would take a bool for an int, so replace each cell of another class with a sure
        # misfit.
        elif not _fits(kind, classes_of(cells)):
            fitting = [
                cell if cell is None or type(cell) in kind.classes else Json(0) for cell in cells
            ]
        texts, misfits = kind.texts(fitting)
        for at in misfits:
            others[at][column.field or column.name] = as_plain(cells[at])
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
