"""Follows the objects of the mirrored actors, and turns what has changed into pending rows.

An actor may hold ordinary Python objects. The mirror gives each class of them a table, and each
attribute that holds a container a table of its items (objects/cells.py). A row is *pending* until
the next batch has written it to PostgreSQL. A container inside a container is *flattened*: each of
its own items has a row.

Each actor has a `Graph`, which remembers its objects as they were. So a batch costs in proportion
to the objects and items that its commands have written, added or dropped (objects/graph.py). The
price is memory: a node for each object and container, and an id for each item.

For example, `book.levels = {100: [a, b]}` gives the table of the items of `levels` two rows, with
the keys (100, 0) and (100, 1). Containers that lie deeper get no rows of their own, so a change is
located by at most two keys.

In the code, a `Node` is an object or a container in a graph, and `Cells` turns the values of one
actor's graph into the cells of rows. A `holder` is the id of the object that holds a container.

For each changed actor, `_follow` updates the graph, and handles what the update reports: objects
that are gone (`_remove`), objects that are new (`_add`), and attributes that were written
(`_refresh`). An object whose class has changed moves to another table, so it is removed and added.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec
from attrs import define, field

from ...actors.machine_state.state import State
from ...actors.schema.routes import ActorType, decode_key
from ..objects.cells import Cells, ItemRow, as_plain
from ..objects.graph import Change, Graph, Node, Place, Writes
from ..objects.values import ABSENT, Values, labeled
from .column_types import NULL, escaped
from .layout import Layout, ObjectTable
from .object_layouts import ObjectLayouts
from .object_rows import ObjectRows

ItemIds = dict[Any, str | dict[Any, str]]
"""The id of an item's row by its key. An item that is flattened has an id for each of its own keys."""
Written = tuple[Node, str, tuple[Any, ...]]
"""An object, one of its attributes, and up to two keys that lead to a change inside that."""


@define(eq=False)
class ObjectCopy:
    """The graphs of all mirrored actors, and the pending rows of their objects. Creating it makes
    all rows pending.
    """

    layouts: ObjectLayouts
    state: State
    _values: Values = field(init=False)
    _cells: dict[tuple[int, bytes], Cells] = field(factory=dict, init=False)
    """For each actor, by type id and key: its graph, and what turns its values into cells."""
    _of_classes: dict[type, ObjectRows] = field(factory=dict[type, ObjectRows], init=False)
    _of_items: dict[type, dict[str, ObjectRows]] = field(factory=dict, init=False)
    """The tables of items, by the class and the name of the attribute that holds the container."""
    _item_ids: dict[tuple[Node, str], ItemIds] = field(factory=dict, init=False)
    """The rows that exist for the container in each attribute, by object and attribute name."""
    _used: dict[ObjectRows, None] = field(factory=dict[ObjectRows, None], init=False)
    """The tables of items whose attribute has held a container, as an ordered set."""

    def __attrs_post_init__(self) -> None:
        layouts = self.layouts
        self._values = Values(layouts.app, layouts.hidden)
        for layout in layouts.of_classes:
            self._of_classes[_source(layout).cls] = ObjectRows(layout)
        for layout in layouts.of_items:
            source = _source(layout)
            self._of_items.setdefault(source.cls, {})[source.path[0]] = ObjectRows(layout)
        for actor in layouts.actors:
            for key in self.state.actors[actor.id]:
                self._follow(actor, key, {})

    def tables(self) -> list[ObjectRows]:
        """Return the tables that exist, or are about to."""
        return [*self._of_classes.values(), *self._used]

    def keep_stored_tables(self, stored_types: Mapping[str, str]) -> None:
        """Keep each table of items that exists, even while no object has such a container.

        `stored_types` has the type of each column that exists in PostgreSQL, by label. So a table
        exists if its first value column is listed there.
        """
        for tables_of_class in self._of_items.values():
            for rows in tables_of_class.values():
                labels = rows.layout.labels_of(rows.layout.values[0])
                if any(label in stored_types for label in labels):
                    self._used[rows] = None

    def catch_up(self, changed: Mapping[int, list[bytes]], writes: Writes) -> None:
        """Follow the writes to these actors. Repeating a call changes nothing."""
        for actor in self.layouts.actors:
            for key in changed.get(actor.id, ()):
                self._follow(actor, key, writes)

    def reference_text(self, actor: ActorType, key: bytes, name: str) -> str:
        """Return the text for COPY of an actor's field in a column of references."""
        cells = self._cells[actor.id, key]
        plain = as_plain(cells.of_attribute(cells.graph.root, name))
        if plain is None:
            return NULL
        return escaped(plain if type(plain) is str else msgspec.json.encode(plain).decode())

    def _follow(self, actor: ActorType, key: bytes, writes: Writes) -> None:
        """Make the rows of one actor's changes pending. The graph is updated if the actor is still
        the same instance, and is otherwise removed or built anew.
        """
        instance = self.state.actors[actor.id].get(key)
        cells = self._cells.get((actor.id, key))
        if cells is not None and cells.graph.root.value is instance:
            update = cells.graph.update(writes)
            # `former_classes` has the objects whose class has changed. Their rows leave the former
            # class's table, and join the new class's if the objects are still in the graph.
            removed = {node: node.cls for node in update.removed}
            self._remove(cells, removed | update.former_classes)
            reclassed = (
                node for node in update.former_classes if id(node.value) in cells.graph.nodes
            )
            self._add(cells, [*update.added, *reclassed])
            for node, name, keys in _written_attributes(update.changes):
                self._refresh(cells, node, name, keys)
            return
        if cells is not None:
            self._remove(cells, {node: node.cls for node in cells.graph.nodes.values()})
            del self._cells[actor.id, key]
        if instance is not None:
            graph = Graph(self._values, instance)
            cells = Cells.of_actor(graph, actor.name, decode_key(actor.key, key))
            self._cells[actor.id, key] = cells
            self._add(cells, graph.nodes.values())

    def _remove(self, cells: Cells, classes: dict[Node, type]) -> None:
        """Remove the rows of these objects and of their items. `classes` has the class under which
        each object was stored, which may not be its class now.
        """
        for node, cls in classes.items():
            if rows := self._of_classes.get(cls):
                rows.pending[cells.id_of(node)] = None
            for name, rows in self._of_items.get(cls, {}).items():
                _remove_items(rows, self._item_ids.pop((node, name), {}))

    def _add(self, cells: Cells, nodes: Iterable[Node]) -> None:
        for node in nodes:
            self._put_object(cells, node)
            for name, rows in self._of_items.get(node.cls, {}).items():
                self._put_items(cells, node, name, rows)

    def _refresh(self, cells: Cells, node: Node, name: str, keys: tuple[Any, ...]) -> None:
        """Make the rows pending for a change in the attribute `name` of an object. With no `keys`,
        the attribute itself has changed. With one, an item of its container has, and with two, an
        item inside that item.
        """
        rows = self._of_items.get(node.cls, {}).get(name)
        container = cells.container_in(node, name)
        # The object's own row changes, unless the change is inside a container whose items have
        # their own table.
        if rows is None or container is None or not keys:
            self._put_object(cells, node)
        if rows is None:
            return
        ids = self._item_ids.get((node, name))
        # The container is new, gone or replaced: replace the rows of all its items.
        if ids is None or container is None or not keys:
            _remove_items(rows, self._item_ids.pop((node, name), {}))
            self._put_items(cells, node, name, rows)
            return
        key, holder = keys[0], cells.id_of(node)
        item = container.get(is_attribute=False, label=key)
        inner_ids = ids.get(key)
        inner = cells.flattened(item)
        # One item has changed, or is not flattened both before and now: replace all of its rows.
        if len(keys) == 1 or inner is None or not isinstance(inner_ids, dict):
            if key in ids:
                _remove_items(rows, {key: ids.pop(key)})
            if item is not ABSENT:
                ids[key] = _put_item(rows, cells, holder, key, item)
            return
        # One item inside a flattened item has changed: replace only that row.
        inner_key = keys[1]
        if inner_key in inner_ids:
            rows.remove_item(inner_ids.pop(inner_key))
        value = inner.get(is_attribute=False, label=inner_key)
        if value is not ABSENT:
            row = ItemRow(cells.of(key), cells.of(inner_key), cells.of(value))
            inner_ids[inner_key] = _put_row(rows, cells, holder, row)

    def _put_object(self, cells: Cells, node: Node) -> None:
        """Make an object's own row pending, if its class is mirrored. The row's last cell has the
        attributes without a column of their own.
        """
        rows = self._of_classes.get(node.cls)
        if rows is None:
            return
        names, id = rows.layout.fields, cells.id_of(node)
        unnamed = node.attributes.keys() - names if rows.layout.has_others else ()
        others = {name: cells.plain(node.attributes[name]) for name in unnamed}
        rows.pending[id] = (
            id,
            cells.key,
            *(cells.of_attribute(node, name) for name in names),
            others,
        )

    def _put_items(self, cells: Cells, node: Node, name: str, rows: ObjectRows) -> None:
        """Make the rows of all items pending, if the attribute `name` holds a container."""
        if container := cells.container_in(node, name):
            holder = cells.id_of(node)
            self._used[rows] = None
            self._item_ids[node, name] = {
                key: _put_item(rows, cells, holder, key, item)
                for key, item in labeled(container.items)
            }


def _source(layout: Layout) -> ObjectTable:
    assert isinstance(layout.source, ObjectTable)
    return layout.source


def _put_item(
    rows: ObjectRows, cells: Cells, holder: str, key: object, item: object
) -> str | dict[Any, str]:
    """Make the rows of one item pending. Return the id of its row, or for a flattened item the ids
    by its own keys.
    """
    ids = [_put_row(rows, cells, holder, row) for row in cells.item_rows(key, item)]
    inner = cells.flattened(item)
    if inner is None:
        return ids[0]
    return {inner_key: id for (inner_key, _), id in zip(labeled(inner.items), ids, strict=True)}


def _put_row(rows: ObjectRows, cells: Cells, holder: str, row: ItemRow) -> str:
    """Make one row of an item pending, and return its id, which derives from the holder and the
    keys.
    """
    # `repr` refuses an integer of thousands of digits, and `hex` does not.
    keys = [[hex(key)] if type(key) is int else key for key in (row.item_key, row.inner_key)]
    return rows.add_item(repr((holder, *keys)), (holder, cells.key, *row, {}))


def _remove_items(rows: ObjectRows, ids: ItemIds) -> None:
    """Make the removal of these items' rows pending."""
    for item_id in ids.values():
        if isinstance(item_id, dict):  # The item is flattened.
            for inner_id in item_id.values():
                rows.remove_item(inner_id)
        else:
            rows.remove_item(item_id)


def _written_attributes(changes: list[Change]) -> Iterator[Written]:
    """Follow each change in a container up to the attributes that hold that container.

    A `Place` is a location in the graph: the node that holds it, whether it is an attribute or an
    item, and its name, key or position. Each waiting location comes with the keys that lead from
    it down to the change.
    """
    waiting: list[tuple[Place, tuple[Any, ...]]] = [(change.place, ()) for change in changes]
    seen: set[tuple[Place, tuple[Any, ...]]] = set()
    for (node, is_attribute, label), keys in waiting:  # The loop appends to this list.
        if is_attribute:
            yield node, label, keys
            continue
        # Go up to each location that holds this container. Keep only the two outermost keys.
        outer_keys = (label, *keys)[:2]
        for referrer in node.referrers:
            step = referrer, outer_keys
            if step not in seen:
                seen.add(step)
                waiting.append(step)
