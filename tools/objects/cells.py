"""Shows a graph as the cells of tables, for SQL and the mirror.

    Order                               OrderBook_levels
    _id            name  price  size    _holder        item_key  inner_key  value
    Venue/ACME#2   a     100    5       Venue/ACME#1   100       0          Venue/ACME#2

A *graph* has the objects and containers of one actor (graph.py). Each class of objects has a table,
and so has each attribute that holds a container, such as `OrderBook.levels` above. A container
directly inside that container is *flattened*: each of its items has a row, with both keys. Anything
deeper is JSON. A reference to an object is shown as the object's id.

An object's *serial*, the number after `#`, is unique only within its actor. So an id begins with
the actor's class and key, and a join on ids alone is right for any number of actors.
"""

from collections.abc import Iterable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from hashlib import sha256
from types import MethodType
from typing import Any, NamedTuple
from uuid import UUID

from attrs import NOTHING, define, frozen

from ...actors.codec.json_values import STATE, to_plain
from ...actors.undeclared.storable import kinds
from .graph import Graph, Node
from .values import ABSENT, SCALAR_CLASSES, is_container, is_set, labeled

TYPED_CLASSES = SCALAR_CLASSES | {Decimal, UUID, date, datetime, time, timedelta}
"""The classes for which SQL has a type."""
NUMBERS = frozenset((int, float, Decimal))
KEY_LENGTH_MAX = 200
"""An id has to fit into an index of PostgreSQL, so a longer key is cut, and followed by its hash.
"""
DEPTH_MAX = 30
REPEATED_MAX = 10_000
"""How often one cell may repeat a container. Shared containers could otherwise double the cell's
size at each level.
"""
CUT = "..."


@frozen
class Json:
    """A cell with a composite value, converted to values that JSON has."""

    plain: Any


class ItemRow(NamedTuple):
    """The cells for one item of a container, or of a container inside it. `inner_key` is the key in
    that inner container, or None."""

    item_key: Any
    inner_key: Any
    value: Any


def as_plain(cell: object) -> Any:
    """Convert a cell to values that JSON has."""
    return cell.plain if isinstance(cell, Json) else to_plain(cell, STATE)


def classes_of(cells: Iterable[object]) -> set[type]:
    """Return the classes of the cells that are not NULL."""
    return set(map(type, cells)) - {type(None)}


def named_attributes(cls: type) -> list[str]:
    """Return the attributes that a class's code names: its fields in order, and then the others."""
    fields = kinds.stored_fields(cls)
    others = kinds.attributes_named_by(cls).difference(fields)
    return [*fields, *sorted(name for name in others if not name.startswith("__"))]


@define(eq=False)
class Cells:
    """The cells of one actor."""

    graph: Graph
    key: str
    """The actor's key."""
    actor_id: str

    @classmethod
    def of_actor(cls, graph: Graph, actor_name: str, key: object) -> Cells:
        """Create the cells for the graph of this actor."""
        text = key.hex() if isinstance(key, bytes) else str(key)
        short = text
        if len(text) > KEY_LENGTH_MAX:
            digest = sha256(text.encode(errors="backslashreplace")).hexdigest()
            short = f"{text[:KEY_LENGTH_MAX]}#{digest}"
        return cls(graph, text, f"{actor_name}/{short}")

    def id_of(self, node: Node) -> str:
        """Return the id of an object, or of the actor."""
        return f"{self.actor_id}#{node.number}"

    def container_in(self, node: Node, name: str) -> Node | None:
        """Return the container that an attribute holds, if it holds one."""
        return self._container(node.attributes.get(name))

    def of_attribute(self, node: Node, name: str) -> Any:
        """Return the cell of an attribute. A container's items have a table of their own, so its
        cell only names it, as in `Venue/ACME#1.levels`.
        """
        value = node.attributes.get(name, ABSENT)
        if value is ABSENT:
            value = self._class_default(node.value.__class__, name)
        if type(value) in TYPED_CLASSES:
            return value
        if self._container(value) and not self.graph.values.is_object(value):
            return f"{self.id_of(node)}.{name}"
        return self.of(value)

    def _class_default(self, cls: type, name: str) -> Any:
        """Return what Python would read from an object that lacks the attribute, if that is data."""
        default = kinds.class_default(cls, name)
        is_data = type(default) in TYPED_CLASSES or isinstance(default, Enum)
        return default if is_data and default is not NOTHING else None

    def of(self, value: object) -> Any:
        """Return the cell of a value."""
        if type(value) in TYPED_CLASSES:
            return value
        plain = self.plain(value)
        return plain if type(plain) is str else Json(plain)

    def item_rows(self, label: object, item: object) -> Iterator[ItemRow]:
        """Yield the rows for one item of a container."""
        if inner := self.flattened(item):
            item_key = self.of(label)
            for inner_label, value in labeled(inner.items):
                yield ItemRow(item_key, self.of(inner_label), self.of(value))
        else:
            yield ItemRow(self.of(label), None, self.of(item))

    def flattened(self, item: object) -> Node | None:
        """Return the node of an item that has a row for each of its own items."""
        inner = self._container(item)
        return None if inner is None or self.graph.values.is_object(item) else inner

    def _container(self, value: object) -> Node | None:
        return self.graph.nodes.get(id(value)) if is_container(value) else None

    def plain(self, value: object) -> Any:
        """Convert a value to JSON's values, with the id for each object."""
        return _Conversion(self, set(), set()).convert(value, 0)


@define
class _Conversion:
    """The conversion of one cell to JSON's values. `enclosing` has the ids of the values around the
    current one, to cut cycles, and `shown` the ids of all that were converted.
    """

    cells: Cells
    enclosing: set[int]
    shown: set[int]
    repeated_count: int = 0

    def convert(self, value: Any, depth: int) -> Any:
        values = self.cells.graph.values
        if type(value) in TYPED_CLASSES:
            return to_plain(value, STATE)
        if not values.has_parts(value):
            return values.name_of(value)
        node = self.cells.graph.nodes.get(id(value))
        if node is not None and values.is_object(value):
            return self.cells.id_of(node)
        if id(value) in self.shown:
            self.repeated_count += 1
        if id(value) in self.enclosing or depth > DEPTH_MAX or self.repeated_count > REPEATED_MAX:
            return CUT
        self.shown.add(id(value))
        self.enclosing.add(id(value))
        plain = self._convert_parts(value, depth + 1)
        self.enclosing.remove(id(value))
        return plain

    def _convert_parts(self, value: Any, depth: int) -> Any:
        """Convert a method to its name, a sequence or a set to a list, and a record or a named
        tuple to a dict. A mapping becomes a list of pairs unless all its keys are strings."""
        values = self.cells.graph.values
        if type(value) is MethodType:
            return f"{self.convert(value.__self__, depth)}.{value.__name__}"
        node = self.cells.graph.nodes.get(id(value))
        items = values.items(value) if node is None else node.items
        if items is None:
            items = values.attributes(value)
        elif isinstance(items, list) and hasattr(value, "_fields"):
            items = dict(zip(value._fields, items, strict=True))
        if isinstance(items, list):
            return [self.convert(item, depth) for item in items]
        if is_set(value):
            return sorted((self.convert(member, depth) for member in items), key=repr)
        pairs = [[self.convert(part, depth) for part in pair] for pair in items.items()]
        return dict(pairs) if all(type(key) is str for key in items) else pairs
