"""The objects and containers of one actor, with the references between them.

The mirror needs to know what a command has changed among an actor's Python objects,
without walking all of them. So a `Graph` has a `Node` for each object and container, with a copy of
its attributes and items. A *place* is one attribute or item of a node, which is its *holder*. The
state machine says which objects were written (`Writes`), and `update` compares those with their
copies.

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
"""The address in `Writes` which says that any object may have been replaced."""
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
    """All places that refer to this node, as an ordered set. `parent` is one of them, or None for
    the actor and for an orphan.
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
    """A place that has another value. Either value may be ABSENT."""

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
        # The negative numbers for objects and for containers that have no serial.
        self._spare_numbers = count(-1, -1), count(-1, -1)
        self._expand([self.root])

    def path_to(self, node: Node) -> list[Place]:
        """Return the places that lead from the actor to a node."""
        path: list[Place] = []
        while node.parent is not None:
            path.append(node.parent)
            node = node.parent[0]
        return path[::-1]

    def update(self, writes: Mapping[int, list[Any] | None] | None) -> Update:
        """Catch up with these writes. Without them, compare every node.

        All old references are removed and all new ones added before any node is given up. So an
        object that has only moved to another place keeps its node.
        """
        update = Update()
        for node, keys in self._written(writes).items():
            if node.cls is not node.value.__class__:
                update.former_classes[node], node.cls = node.cls, node.value.__class__
            self._compare(node, keys, update)
        update.changes += self._buffer_changes(update.changes)
        orphans: list[Node] = []
        for place, old, _ in update.changes:
            orphans += self._unlink(place, old)
        new_nodes: list[Node] = []
        for place, _, new in update.changes:
            self._link(place, new, new_nodes)
        self._expand(new_nodes)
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
        for node in new_nodes:  # It grows.
            node.attributes, node.items = self._read_attributes(node), self.values.items(node.value)
            for name, value in node.attributes.items():
                if type(value) not in SCALAR_CLASSES:
                    self._link((node, True, name), value, new_nodes)
            for label, value in labeled(node.items):
                if type(value) not in SCALAR_CLASSES or type(label) not in SCALAR_CLASSES:
                    self._link((node, False, label), value, new_nodes)

    def _read_attributes(self, node: Node) -> dict[str, Any]:
        if type(node.value).__dictoffset__:
            if node.namespace is not None:
                self._by_namespace.pop(id(node.namespace), None)
            node.namespace = _native.attributes_of(node.value)
            self._by_namespace[id(node.namespace)] = node
        return self.values.attributes(node.value)

    def _targets(self, place: Place, value: object) -> list[Any]:
        """Return what a place refers to. A dict's key refers to objects too."""
        if value is ABSENT:
            return []
        if type(place[2]) in SCALAR_CLASSES:
            return [*self.values.held_by(value)]
        return [*self.values.held_by(place[2]), *self.values.held_by(value)]

    def _link(self, place: Place, value: object, new_nodes: list[Node]) -> None:
        """Record the references of a place that holds `value`. Append the nodes that this creates
        to `new_nodes`, without reading their parts yet.
        """
        # The usual case, as a shortcut: the value itself is the only node that the place refers to.
        is_direct = type(place[2]) in SCALAR_CLASSES and self.values.has_identity(value)
        if not is_direct and buffers_in(value):
            self._buffers[place] = with_copied_buffers(value, {})
        for target in (value,) if is_direct else self._targets(place, value):
            node = self.nodes.get(address := id(target))
            if node is None:
                number = _native.serial_of(target)
                number = number or next(self._spare_numbers[is_container(target)])
                node = self.nodes[address] = Node(target, target.__class__, number, place)
                new_nodes.append(node)
            node.referrers[place] = None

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
        attributes, items = node.attributes, node.items
        node.attributes = self._read_attributes(node)
        update.changes += mapping_changes(node, True, attributes, node.attributes)
        if keys and any(key is ... for key in keys):
            keys = _with_newest_keys(node.value, keys)
        # If the written keys are known, compare only those. Otherwise copy and compare all items.
        if isinstance(items, dict) and keys is not None:
            update.changes += _update_keys(node, items, keys)
            return
        node.items = self.values.items(node.value)
        if isinstance(items, list) and isinstance(node.items, list):
            update.changes += _sequence_changes(node, items, node.items)
        elif isinstance(items, dict) and isinstance(node.items, dict):
            update.changes += mapping_changes(node, False, items, node.items)

    def _buffer_changes(self, others: list[Change]) -> list[Change]:
        """Return the changes of bytearrays and arrays, except in the places that the `others`
        already cover.
        """
        for place, _, _ in others if self._buffers else ():
            self._buffers.pop(place, None)
        for place in [place for place in self._buffers if id(place[0].value) not in self.nodes]:
            del self._buffers[place]
        changes = (Change(at, old, at[0].get(*at[1:])) for at, old in self._buffers.items())
        return [each for each in changes if buffer_contents(each.old) != buffer_contents(each.new)]

    # Removing nodes

    def _unlink(self, place: Place, value: object) -> Iterator[Node]:
        """Remove the references of a place, and yield the nodes whose parent it was."""
        for target in self._targets(place, value):
            if node := self.nodes.get(id(target)):
                node.referrers.pop(place, None)
                if node.parent is not None and node.parent == place:
                    node.parent = None
                    yield node

    def _children(self, node: Node) -> Iterator[tuple[Place, Node]]:
        for is_attribute, parts in (True, node.attributes), (False, node.items):
            for label, value in labeled(parts):
                place = node, is_attribute, label
                for target in self._targets(place, value):
                    if child := self.nodes.get(id(target)):
                        yield place, child

    def _find_lost(self, orphans: list[Node]) -> dict[Node, None]:
        """Give each orphan a new parent, and return the nodes that the actor no longer reaches."""
        reached = {self.root}
        lost: dict[Node, None] = {}
        for node in orphans:  # It grows.
            node.parent = _first_reached(node.referrers, reached)
            if node.parent is None:
                lost[node] = None
                for _, child in self._children(node):
                    if child.parent is not None and child.parent[0] is node:
                        child.parent = None
                        orphans.append(child)
        # An orphan may have looked for a parent before that one had found its own.
        found = [(place, node) for node in lost for place in node.referrers if place[0] not in lost]
        for place, node in found:  # It grows.
            if node in lost:
                del lost[node]
                node.parent = place
                found += self._children(node)
        return lost

    def _remove(self, node: Node) -> None:
        for place, child in self._children(node):
            child.referrers.pop(place, None)
        node.referrers.clear()  # Without cycles, the nodes are freed at once.
        del self.nodes[id(node.value)]
        self._by_namespace.pop(id(node.namespace), None)


def _first_reached(places: Iterable[Place], reached: set[Node]) -> Place | None:
    """Return the first place whose holder the actor reaches. `reached` caches such holders."""
    for place in places:
        node, way = place[0], list[Node]()
        while node not in reached and node.parent is not None:
            way.append(node)
            node = node.parent[0]
        if node in reached:
            reached.update(way)
            return place
    return None


def _differs(old: Any, new: Any) -> bool:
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
    if not SCALAR_CLASSES.issuperset(map(type, old)):
        old = dict(old)
        new_keys = dict(zip(new, new, strict=True))
        # The key was replaced by an equal but distinct object.
        for key in [key for key in old if new_keys.get(key, key) is not key]:
            yield Change((node, is_attribute, key), old.pop(key), ABSENT)
    # The keys that `new` lacks, and then the keys whose values are not identical. As above, they
    # are found without a loop in Python.
    for key in compress(old, map(is_not, map(new.__contains__, old), repeat(True))):
        yield Change((node, is_attribute, key), old[key], ABSENT)
    for key in compress(new, map(is_not, new.values(), map(old.get, new, repeat(ABSENT)))):
        if _differs(was := old.get(key, ABSENT), new[key]):
            yield Change((node, is_attribute, key), was, new[key])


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
    """Bring the copy of a mapping or a set up to date under these keys."""
    live = node.value
    get = cast(Any, Table if node.cls is Table else dict).get
    for key in keys:
        if is_set(live):
            new = key if key in live else ABSENT
        else:
            new = get(live, key, ABSENT)
        if _differs(old := items.get(key, ABSENT), new):
            yield Change((node, False, key), old, new)
            if new is ABSENT:
                del items[key]
            else:
                items[key] = new
