"""Finds the records inside a plain object, at any depth, by the types that its class declares.

A *plain* object is one as msgpack decodes it without a type, so each record in it is a dict. The
search visits only the fields whose types lead to a record, and passes over a value that does not
fit.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from attrs import Factory, define

from ...codec.unions import TAG
from ...schema.field_compatibility import Schema, alternatives, names_of
from ...schema.schema import Type, split_type
from ...versions import Fields
from ..converting.lost_fields import ARRAYS
from .stored_classes import StoredClass

Records = defaultdict[str, list[Fields]]
"""Plain records, by the key of their class in the schema."""


@define(eq=False)
class _Shape:
    """Where a value of one type holds records. A union may fill in several of these attributes."""

    classes: dict[str, str] = Factory(dict[str, str])
    """The keys of the classes that the value itself may have, by tag."""
    key: _Shape | None = None
    value: _Shape | None = None
    item: _Shape | None = None
    positions: dict[int, _Shape] = Factory(dict[int, "_Shape"])


class RecordFinder:
    """A finder of the records in the objects of one actor or message class."""

    def __init__(self, root: StoredClass) -> None:
        self._schema = root.schema
        self._shapes_by_class: dict[str, dict[str, _Shape]] = {}
        self._root = self._shapes_of_fields(root.body)

    @property
    def fields(self) -> Iterable[str]:
        """All names of the class's own fields that can hold a record."""
        return self._root.keys()

    def records_in(self, fields: Fields) -> Records:
        """Return the records in these fields of an object."""
        found = Records(list)
        for name in self._root.keys() & fields.keys():
            self._search(self._root[name], [fields[name]], found)
        return found

    def _search(self, shape: _Shape, values: list[Any], found: Records) -> None:
        """Collect the records in all values of one shape. Taking them together keeps the calls for
        a long list few."""
        if not values:
            return
        maps: list[Any] = [each for each in values if isinstance(each, dict)]
        for tag, key in shape.classes.items():
            is_tagged = len(shape.classes) > 1
            records = [each for each in maps if each.get(TAG) == tag] if is_tagged else maps
            found[key] += records
            for name, inner in self._shapes_by_class[key].items():
                self._search(inner, [each[name] for each in records if name in each], found)
        if shape.key:
            self._search(shape.key, [key for each in maps for key in each], found)
        if shape.value:
            self._search(shape.value, [value for each in maps for value in each.values()], found)
        if shape.item or shape.positions:
            arrays: list[Any] = [each for each in values if isinstance(each, list | tuple)]
            if shape.item:
                self._search(shape.item, [item for each in arrays for item in each], found)
            for at, inner in shape.positions.items():
                self._search(inner, [each[at] for each in arrays if at < len(each)], found)

    def _shapes_of_fields(self, body: Schema) -> dict[str, _Shape]:
        shapes = ((field, self._shape_of(field["type"])) for field in body["fields"])
        return {name: shape for field, shape in shapes if shape for name in names_of(field)}

    def _shape_of(self, type_: Type) -> _Shape | None:
        """Describe where a type holds records, or return None if it holds none."""
        shape = _Shape()
        for alternative in alternatives(self._schema, type_):
            kind, inner, _ = split_type(alternative)
            if kind == "class":
                shape.classes[inner.partition("~")[0]] = inner
                self._note_class(inner)
            elif kind == "dict":
                shape.key, shape.value = map(self._shape_of, inner)
            elif kind == "tuple":
                parts = enumerate(map(self._shape_of, inner))
                shape.positions = {at: part for at, part in parts if part}
            elif kind in ARRAYS:
                shape.item = self._shape_of(inner)
        holds_records = shape.classes or shape.key or shape.value or shape.item or shape.positions
        return shape if holds_records else None

    def _note_class(self, key: str) -> None:
        if key not in self._shapes_by_class:
            # Register the class before its fields, since it may contain itself.
            self._shapes_by_class[key] = {}
            self._shapes_by_class[key] = self._shapes_of_fields(self._schema["classes"][key])
