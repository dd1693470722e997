"""Finds what one *step* of the log, such as a command, changes among an actor's objects.

Changes are found by object and by key, and never by position (objects/graph.py). A list is aligned
with its former items, so that removing its first item is one change.

To compare an object, its parts have to be copied before the step. Copying all objects of a large
actor would take seconds. So the step first runs in a fork, as a *rehearsal*, which reports the
objects that it writes. Only those are copied, and the buffers, whose writes no undo log names.

Some steps replace the actor's objects with new instances, as a release does. Then all objects are
copied, and compared by their lasting numbers.
"""

from collections.abc import Iterator
from difflib import SequenceMatcher
from itertools import zip_longest
from types import MethodType
from typing import Any

from ...actors import _native
from ...actors.codec.json_values import STATE, to_plain
from ...actors.undeclared.storable.buffers import is_buffer_class
from ..objects.cells import TYPED_CLASSES, Cells
from ..objects.graph import ANY_OBJECT, Change, Graph, Node, Writes, mapping_changes
from ..objects.references import References
from ..objects.values import ABSENT, Values, buffer_contents, labeled, with_copied_buffers

ALIGNED_MAX = 2_000
"""The most repeated items in a list that is aligned, since aligning takes quadratic time in their
number. A list with more is compared by position.
"""
Written = list[int] | None
"""The ranks of the objects that a step writes (objects/references.py), or None if the step may
replace any object."""


class Rehearsal:
    """Learns which objects of an actor a step writes. Create it just before the step."""

    def __init__(self, before: References) -> None:
        self._before = before
        self._namespaces = before.namespaces()
        self._has_owner = _native.has_owner(before.actor)

    def written(self, actor: object, writes: Writes) -> Written:
        """Report on the step, given the actor's instance after it and the step's writes."""
        # When an actor first gets shared or undeclared objects, the commit copies its objects.
        is_copied = ANY_OBJECT in writes or _native.has_owner(actor) != self._has_owner
        if is_copied or actor is not self._before.actor:
            return None
        return self._before.written_ranks(writes, self._namespaces)


class Comparison:
    """Compares an actor on both sides of a step. Create it just before the step."""

    def __init__(self, before: References, written: Written) -> None:
        self._values = before.values
        self._graph = Graph(self._values, before.actor) if written is None else None
        objects = (before.objects[rank] for rank in written or ())
        self.former = self._graph.nodes if self._graph else _copies(self._values, *objects)
        """The copies from before the step, by the `id` of their objects."""
        classes = {*filter(is_buffer_class, {*map(type, before.objects)})}
        self._buffers = [each for each in before.objects if type(each) in classes]
        self._copied_buffers: dict[int, Any] = {}
        for buffer in self._buffers:
            with_copied_buffers(buffer, self._copied_buffers)

    def changes(self, after: References) -> list[Change]:
        """Return the changes of the objects that the actor still has, nearest to the actor first."""
        if self._graph is not None:
            return [*_changes_by_number(self._graph, Graph(after.values, after.actor))]
        changes = [
            change
            for old in self.former.values()
            if after.rank_of(old.value) is not None
            for change in _changes_since(self._values, old)
        ]
        changes += self._buffer_changes(after, changes)
        return sorted(changes, key=lambda change: after.rank_of(change.place[0].value) or 0)

    def _buffer_changes(self, after: References, others: list[Change]) -> list[Change]:
        """Return the writes inside buffers, except in places that the `others` already cover."""
        covered = {(id(place[0].value), *place[1:]) for place, _, _ in others}
        changes: list[Change] = []
        for buffer in self._buffers:
            if buffer_contents(buffer) == buffer_contents(self._copied_buffers[id(buffer)]):
                continue
            for holder, is_attribute, key, value in after.links_to(buffer):
                if (id(holder), is_attribute, key) not in covered:
                    covered.add((id(holder), is_attribute, key))
                    place = Node(holder, holder.__class__, 0, None), is_attribute, key
                    old = with_copied_buffers(value, self._copied_buffers)
                    changes.append(Change(place, old, value))
        return changes


def creation(values: Values, actor: object) -> list[Change]:
    """Return the changes of the step that has created an actor."""
    root = _copy(values, actor)
    return [Change((root, True, name), ABSENT, value) for name, value in root.attributes.items()]


def deletion(root: Node) -> list[Change]:
    """Return the changes of the step that has deleted an actor, given the actor's former copy."""
    return [Change((root, True, name), value, ABSENT) for name, value in root.attributes.items()]


def _copy(values: Values, value: object) -> Node:
    attributes, items = values.attributes(value), values.items(value)
    return Node(value, value.__class__, 0, None, attributes=attributes, items=items)


def _copies(values: Values, *objects: object) -> dict[int, Node]:
    return {id(each): _copy(values, each) for each in objects if values.has_parts(each)}


def _changes_since(values: Values, old: Node) -> Iterator[Change]:
    """Compare an object or a container with its copy."""
    new = _copy(values, old.value)
    changes = [*mapping_changes(new, True, old.attributes, new.attributes)]
    if isinstance(old.items, list) and isinstance(new.items, list):
        changes += _list_changes(new, old.items, new.items)
    elif isinstance(old.items, dict) and isinstance(new.items, dict):
        changes += mapping_changes(new, False, old.items, new.items)
    return (change for change in changes if not _is_same(values, change.old, change.new))


def _is_same(values: Values, old: Any, new: Any) -> bool:
    """Return whether a value was only replaced by an equal one. That is no change unless the value
    has an identity, or refers to other objects than before."""
    if old is new:
        return True
    if old is ABSENT or new is ABSENT or type(old) is not type(new):
        return False
    if type(old) in TYPED_CLASSES:
        return to_plain(old, STATE) == to_plain(new, STATE)
    if values.has_identity(old) or values.has_identity(new):
        return False
    if not (values.has_parts(old) and values.has_parts(new)):
        return values.name_of(old) == values.name_of(new)
    if type(old) is MethodType and old.__func__ is not new.__func__:
        return False
    was, now = (values.attributes(each) | dict(labeled(values.items(each))) for each in (old, new))
    return was.keys() == now.keys() and all(_is_same(values, was[key], now[key]) for key in was)


def _token(item: object) -> object:
    """Return what identifies an item when lists are aligned: a scalar's value, or else its
    identity.
    """
    return (type(item), repr(item)) if type(item) in TYPED_CLASSES else id(item)


def _list_changes(node: Node, old: list[Any], new: list[Any]) -> Iterator[Change]:
    """Yield the differences between two lists, as a diff would. A removed item has its former
    position, and any other item its new one.
    """
    before, after = [*map(_token, old)], [*map(_token, new)]
    # Cut off the common beginning and end, and align only what lies between them.
    start, old_end, new_end = 0, len(old), len(new)
    while start < min(old_end, new_end) and before[start] == after[start]:
        start += 1
    while start < min(old_end, new_end) and before[old_end - 1] == after[new_end - 1]:
        old_end, new_end = old_end - 1, new_end - 1
    before, after = before[start:old_end], after[start:new_end]
    blocks: list[Any] = [("replace", 0, len(before), 0, len(after))]
    if len(before) - len(set(before)) <= ALIGNED_MAX:
        blocks = SequenceMatcher(None, before, after, autojunk=False).get_opcodes()
    for _, old_from, old_to, new_from, new_to in (each for each in blocks if each[0] != "equal"):
        olds, news = (
            range(start + old_from, start + old_to),
            range(start + new_from, start + new_to),
        )
        for was, now in zip_longest(olds, news):
            place = node, False, was if now is None else now
            yield Change(
                place, ABSENT if was is None else old[was], ABSENT if now is None else new[now]
            )


def _changes_by_number(old: Graph, new: Graph) -> Iterator[Change]:
    """Compare two instances of an actor, as around a release."""
    old_cells, new_cells = Cells(old, "", ""), Cells(new, "", "")
    former = {node.number: node for node in old.nodes.values() if old.values.is_object(node.value)}
    for node in new.nodes.values():
        earlier = former.get(node.number) if new.values.is_object(node.value) else None
        if earlier and earlier.cls.__name__ != node.cls.__name__:
            yield Change((node, True, "__class__"), earlier.cls, node.cls)
        for name in earlier.attributes | node.attributes if earlier else ():
            assert earlier is not None
            was, now = earlier.get(True, name), node.get(True, name)
            if was is ABSENT or now is ABSENT or old_cells.plain(was) != new_cells.plain(now):
                yield Change((node, True, name), was, now)
