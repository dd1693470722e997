"""The objects and containers of one actor, with the references between them.

The mirror needs to know what a command has changed among an actor's Python objects,
without walking all of them. So a `Graph` has a `Node` for each object and container, with a copy of
its attributes and items, which are its *parts*. A *location* (the type `Place`) is one attribute or
item of a node, and that node is its *holder*. The state machine's undo log says which objects were
written (`Writes`), and `update` compares those with their copies.

Guarantee: after `update`, the graph has exactly the nodes that the actor leads to. An update visits
only what was written, added or removed. Only a written list, and every bytearray or NumPy array, is
compared as a whole.

Counting references would miss a dropped cycle: after `actor.a = None`, the objects in `a.b.a` still
refer to each other. So each node keeps the *parent* reference by which the actor reaches it. A node
that loses its parent (an *orphan*) takes another reference from a node that is still reached. If it
has none, its children try the same, and whatever finds no new parent is removed.
"""

from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import compress, count, islice, repeat
from operator import is_not
from typing import Any, NamedTuple, cast

from attrs import define, field

from ...actors import _native
from ...actors.table import Table
from .values import (
    ABSENT,
    SCALAR_CLASSES,
    Items,
    Values,
    buffer_contents,
    buffers_in,
    is_container,
    is_set,
    labeled,
    with_copied_buffers,
)

Writes = dict[int, list[Any] | None]
"""Maps the `id` of each written object to the keys that were written in it, or to None if they are
unknown. Ellipsis stands for a key that was added (machine/recording/written_objects.c).
"""
ANY_OBJECT = 0
"""The stand-in for an `id` in `Writes` which says that any object may have been replaced."""
Place = tuple["Node", bool, Any]
"""An attribute or an item: its holder, whether it is an attribute, and its *label*, which is its
name, key or position.
"""


@contextmanager
def noting_writes() -> Generator[Writes]:
    """Collect what the commits of this process write to, within a block."""
    writes: Writes = {}
    _native.note_writes_in(writes)
    try:
        yield writes
    finally:
        _native.note_writes_in(None)


@define(eq=False, repr=False)
class Node:
    """An object or a container, as it was at the last update."""

    value: Any
    cls: type
    number: int
    """An object's serial, which is its lasting number within its actor, or 0 for the actor itself.
    A value without a serial gets a negative number, which lasts only as long as its graph.
    """
    parent: Place | None
    referrers: dict[Place, None] = field(factory=dict[Place, None])
    """All locations that refer to this node, as an ordered set. `parent` is one of them, or None
    for the actor and for an orphan.
    """
    attributes: dict[str, Any] = field(factory=dict[str, Any])
    items: Items | None = None
    namespace: dict[str, Any] | None = None
    """The object's `__dict__`, which the undo log names in place of the object."""

    def get(self, is_attribute: bool, label: Any) -> Any:
        """Return an attribute or an item, or ABSENT."""
        parts = self.attributes if is_attribute else self.items
        if isinstance(parts, list):
            return parts[label] if label < len(parts) else ABSENT
        return (parts or {}).get(label, ABSENT)


class Change(NamedTuple):
    """A location that has another value. Either value may be ABSENT."""

    place: Place
    old: Any
    new: Any


@define
class Update:
    """What has changed in a graph."""

    changes: list[Change] = field(factory=list[Change])
    """The changes of the nodes that were there before and still are."""
    added: list[Node] = field(factory=list[Node])
    removed: list[Node] = field(factory=list[Node])
    former_classes: dict[Node, type] = field(factory=dict[Node, type])
    """The former class of each object that has been given another."""


class Graph:
    """The nodes of one actor."""

    def __init__(self, values: Values, actor: object) -> None:
        self.values = values
        self.root = Node(actor, type(actor), 0, None)
        self.nodes: dict[int, Node] = {id(actor): self.root}
        """The nodes, by the `id` of their values. At first, they are in breadth-first order."""
        self._by_namespace: dict[int, Node] = {}
        self._buffers: dict[Place, Any] = {}
        """A copy of each value that is a buffer, or a tuple with one. The undo log does not name
        buffers."""
        # The negative numbers for values without a serial: one series for objects, and one for
        # containers.
        self._spare_numbers = count(-1, -1), count(-1, -1)
        self._expand([self.root])

    def path_to(self, node: Node) -> list[Place]:
        """Return the locations that lead from the actor to a node."""
        path: list[Place] = []
        while node.parent is not None:
            path.append(node.parent)
            node = node.parent[0]
        return path[::-1]

    def update(self, writes: Mapping[int, list[Any] | None] | None) -> Update:
        """Catch up with these writes. Without them, compare every node.

        All old references are removed and all new ones added before any node is given up. So an
        object that has only moved to another location keeps its node.
        """
        update = Update()
        for node, keys in self._written(writes).items():
            if node.cls is not node.value.__class__:
                update.former_classes[node], node.cls = node.cls, node.value.__class__
            self._compare(node, keys, update)
        update.changes += self._buffer_changes(update.changes)
        # Remove the references of the old values, and add those of the new ones.
        orphans: list[Node] = []
        for location, old, _ in update.changes:
            orphans += self._unlink(location, old)
        new_nodes: list[Node] = []
        for location, _, new in update.changes:
            self._link(location, new, new_nodes)
        self._expand(new_nodes)
        # Drop the nodes that the actor no longer reaches. A node that is both new and lost is not
        # reported at all.
        lost = self._find_lost(orphans)
        for node in lost:
            self._remove(node)
        update.changes = [change for change in update.changes if change.place[0] not in lost]
        update.added = [node for node in new_nodes if node not in lost]
        update.removed = [*(lost.keys() - new_nodes)]
        return update

    # Adding nodes

    def _expand(self, new_nodes: list[Node]) -> None:
        """Copy the parts of new nodes, and add nodes for all that they lead to."""
        for node in new_nodes:  # `_link` appends to the list, so this visits those nodes too.
            node.attributes, node.items = self._read_attributes(node), self.values.items(node.value)
            for name, value in node.attributes.items():
                if type(value) not in SCALAR_CLASSES:
                    self._link((node, True, name), value, new_nodes)
            for label, value in labeled(node.items):
                if type(value) not in SCALAR_CLASSES or type(label) not in SCALAR_CLASSES:
                    self._link((node, False, label), value, new_nodes)

    def _read_attributes(self, node: Node) -> dict[str, Any]:
        """Return a copy of a node's attributes, and index the node by its present `__dict__`."""
        if type(node.value).__dictoffset__:  # The object has a `__dict__`.
            if node.namespace is not None:
                self._by_namespace.pop(id(node.namespace), None)
            node.namespace = _native.attributes_of(node.value)
            self._by_namespace[id(node.namespace)] = node
        return self.values.attributes(node.value)

    def _targets(self, location: Place, value: object) -> list[Any]:
        """Return what a location refers to. A dict's key refers to objects too."""
        if value is ABSENT:
            return []
        _, _, label = location
        if type(label) in SCALAR_CLASSES:
            return [*self.values.held_by(value)]
        return [*self.values.held_by(label), *self.values.held_by(value)]

    def _link(self, location: Place, value: object, new_nodes: list[Node]) -> None:
        """Record the references of a location that holds `value`. Append the nodes that this
        creates to `new_nodes`, without reading their parts yet.
        """
        # The usual case, as a shortcut: the location refers only to the value itself.
        _, _, label = location
        is_direct = type(label) in SCALAR_CLASSES and self.values.has_identity(value)
        if not is_direct and buffers_in(value):
            self._buffers[location] = with_copied_buffers(value, {})
        for target in (value,) if is_direct else self._targets(location, value):
            address = id(target)
            node = self.nodes.get(address)
            if node is None:
                number = _native.serial_of(target)
                if not number:
                    for_objects, for_containers = self._spare_numbers
                    number = next(for_containers if is_container(target) else for_objects)
                node = self.nodes[address] = Node(target, target.__class__, number, location)
                new_nodes.append(node)
            node.referrers[location] = None

    # Finding changes

    def _written(
        self, writes: Mapping[int, list[Any] | None] | None
    ) -> dict[Node, list[Any] | None]:
        """Return the nodes to compare, each with its written keys, or with None to compare all of
        its items. A write to an object's `__dict__` changes only attributes, so it has no keys.
        """
        if writes is None or ANY_OBJECT in writes:
            return dict.fromkeys(self.nodes.values())
        written: dict[Node, list[Any] | None] = {
            self._by_namespace[address]: [] for address in writes.keys() & self._by_namespace.keys()
        }
        for address in writes.keys() & self.nodes.keys():
            written[self.nodes[address]] = writes[address]
        return written

    def _compare(self, node: Node, keys: list[Any] | None, update: Update) -> None:
        """Add a node's changes to `update`, and refresh its copies. `keys` are the written keys, or
        None if they are unknown."""
        old_attributes, old_items = node.attributes, node.items
        node.attributes = self._read_attributes(node)
        update.changes += mapping_changes(node, True, old_attributes, node.attributes)
        if keys and any(key is ... for key in keys):  # Keys were added.
            keys = _with_newest_keys(node.value, keys)
        # If the written keys are known, compare only those. Otherwise copy and compare all items.
        if isinstance(old_items, dict) and keys is not None:
            update.changes += _update_keys(node, old_items, keys)
            return
        node.items = self.values.items(node.value)
        if isinstance(old_items, list) and isinstance(node.items, list):
            update.changes += _sequence_changes(node, old_items, node.items)
        elif isinstance(old_items, dict) and isinstance(node.items, dict):
            update.changes += mapping_changes(node, False, old_items, node.items)

    def _buffer_changes(self, known_changes: list[Change]) -> list[Change]:
        """Return the changes inside bytearrays and arrays, except in the locations of the known
        changes.
        """
        # Forget the copies in locations that have a new value, or whose holder has been removed.
        if self._buffers:
            for location, _, _ in known_changes:
                self._buffers.pop(location, None)
        for location in [*self._buffers]:
            holder, _, _ = location
            if id(holder.value) not in self.nodes:
                del self._buffers[location]
        changes: list[Change] = []
        for location, copy in self._buffers.items():
            holder, is_attribute, label = location
            present = holder.get(is_attribute, label)
            if buffer_contents(copy) != buffer_contents(present):
                changes.append(Change(location, copy, present))
        return changes

    # Removing nodes

    def _unlink(self, location: Place, value: object) -> Iterator[Node]:
        """Remove the references of a location, and yield the nodes whose parent it was."""
        for target in self._targets(location, value):
            if node := self.nodes.get(id(target)):
                node.referrers.pop(location, None)
                if node.parent is not None and node.parent == location:
                    node.parent = None
                    yield node

    def _children(self, node: Node) -> Iterator[tuple[Place, Node]]:
        """Yield each node that this one refers to, with the location of the reference."""
        for is_attribute, parts in (True, node.attributes), (False, node.items):
            for label, value in labeled(parts):
                location = node, is_attribute, label
                for target in self._targets(location, value):
                    if child := self.nodes.get(id(target)):
                        yield location, child

    def _find_lost(self, orphans: list[Node]) -> dict[Node, None]:
        """Give each orphan a new parent, and return the nodes that the actor no longer reaches."""
        reached = {self.root}
        lost: dict[Node, None] = {}
        # If an orphan finds no parent, its children become orphans too, and are appended.
        for node in orphans:
            node.parent = _first_reached(node.referrers, reached)
            if node.parent is None:
                lost[node] = None
                for _, child in self._children(node):
                    if child.parent is not None and child.parent[0] is node:
                        child.parent = None
                        orphans.append(child)
        # A node may have been given up too early, while one of its holders was itself an orphan
        # that has since found a parent. So rescue each lost node with a holder that is not lost,
        # and then the lost nodes that it leads to, which the loop appends.
        rescued = [
            (location, node)
            for node in lost
            for location in node.referrers
            if location[0] not in lost
        ]
        for location, node in rescued:
            if node in lost:
                del lost[node]
                node.parent = location
                rescued += self._children(node)
        return lost

    def _remove(self, node: Node) -> None:
        for location, child in self._children(node):
            child.referrers.pop(location, None)
        node.referrers.clear()  # Without cycles, the nodes are freed at once.
        del self.nodes[id(node.value)]
        self._by_namespace.pop(id(node.namespace), None)


def _first_reached(locations: Iterable[Place], reached: set[Node]) -> Place | None:
    """Return the first location whose holder the actor reaches. `reached` caches such holders."""
    for location in locations:
        # Climb from the holder through its parents, up to a reached node or to an orphan.
        node, way = location[0], list[Node]()
        while node not in reached and node.parent is not None:
            way.append(node)
            node = node.parent[0]
        if node in reached:
            reached.update(way)
            return location
    return None


def _differs(old: Any, new: Any) -> bool:
    """Compare scalars by type and value, and anything else by identity."""
    if old is new:
        return False
    return type(old) is not type(new) or type(old) not in SCALAR_CLASSES or old != new


def _sequence_changes(node: Node, old: list[Any], new: list[Any]) -> Iterator[Change]:
    # Visit only the positions whose items are not identical. `compress` and `map` find them in C.
    for at in compress(count(), map(is_not, old, new)):
        if _differs(old[at], new[at]):
            yield Change((node, False, at), old[at], new[at])
    for at in range(len(new), len(old)):
        yield Change((node, False, at), old[at], ABSENT)
    for at in range(len(old), len(new)):
        yield Change((node, False, at), ABSENT, new[at])


def mapping_changes(
    node: Node, is_attribute: bool, old: dict[Any, Any], new: dict[Any, Any]
) -> Iterator[Change]:
    """Yield the differences between two copies of a node's attributes, or of its keyed items."""
    # A key that is an object may have been replaced by an equal but distinct one. The reference to
    # the old key is gone, so report its item as removed. The last loop then reports it as added.
    if not SCALAR_CLASSES.issuperset(map(type, old)):
        old = dict(old)
        new_keys = dict(zip(new, new, strict=True))
        for key in [key for key in old if new_keys.get(key, key) is not key]:
            yield Change((node, is_attribute, key), old.pop(key), ABSENT)
    # A mapping may be huge, so the keys of interest are picked out in C, without a loop in Python.
    # For each old key: `key not in new`.
    are_removed = map(is_not, map(new.__contains__, old), repeat(True))
    for key in compress(old, are_removed):
        yield Change((node, is_attribute, key), old[key], ABSENT)
    # For each new key: `new[key] is not old.get(key, ABSENT)`.
    are_replaced = map(is_not, new.values(), map(old.get, new, repeat(ABSENT)))
    for key in compress(new, are_replaced):
        old_value = old.get(key, ABSENT)
        if _differs(old_value, new[key]):
            yield Change((node, is_attribute, key), old_value, new[key])


def _with_newest_keys(container: Any, keys: list[Any]) -> list[Any] | None:
    """Replace each Ellipsis among the written keys with the keys that may have been added, which
    are the last ones in the container. Return None for a set that does not keep its order.
    """
    order = _native.known_order(container) if is_set(container) else container
    if not isinstance(order, dict):
        return None
    newest = islice(cast(Any, dict).__reversed__(order), len(keys))
    return [*(key for key in keys if key is not ...), *newest]


def _update_keys(node: Node, items: dict[Any, Any], keys: list[Any]) -> Iterator[Change]:
    """Bring `items`, the copy of a mapping or a set, up to date under these keys, and yield the
    changes."""
    live = node.value
    # Take `get` from the base class, so that no override in the app's subclass runs.
    get = cast(Any, Table if node.cls is Table else dict).get
    for key in keys:
        if is_set(live):
            new = key if key in live else ABSENT
        else:
            new = get(live, key, ABSENT)
        old = items.get(key, ABSENT)
        if _differs(old, new):
            yield Change((node, False, key), old, new)
            if new is ABSENT:
                del items[key]
            else:
                items[key] = new
