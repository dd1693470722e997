"""Builds what the console's page shows of an actor that has shared or undeclared objects.

The page shows a value after one *step* of the log, such as a command, and marks what that step has
changed. It names the value by a *path* of attribute names and keys, which follows references as a
debugger does. An object's *serial* is its lasting number. Once a path has passed an object with a
serial, it stays with that object at every position of the log, even if the object has moved
(`ANCHOR`).

A step's changes are found by object and by key (objects/graph.py). A list is aligned with its former
items, so that removing its first item is one change.

The page's request is answered in this order: create an `ObjectView` and take its `listing` before
the step, replay the step, call `finish` to find the changes, and then `describe` the value. A
*trail* is the list of values along a path, from the actor to the value shown. A *place* is a node
of the graph, whether the part is an attribute, and the part's name, key or position.
"""

from collections.abc import Iterator
from difflib import SequenceMatcher
from itertools import islice, zip_longest
from typing import Any

from attrs import define, evolve, field

from ...actors import App, _native
from ..objects.cells import TYPED_CLASSES, Cells
from ..objects.graph import ANY_OBJECT, Change, Graph, Node, Update, Writes
from ..objects.values import ABSENT, Values
from .object_texts import ANCHOR, ObjectTexts
from .values import ROWS_MAX, Row

REFERRERS_MAX = 20
ALIGNED_MAX = 2_000
"""The most repeated items in a list that is aligned, since aligning takes quadratic time in their
number. A list with more is compared by position.
"""


def follow(texts: ObjectTexts, start: object, labels: list[str]) -> list[Any]:
    """Return the start, and the value after each label. The last is ABSENT if the path leads nowhere."""
    trail = [start]
    for label in labels:
        trail.append(ABSENT if trail[-1] is ABSENT else texts.child(trail[-1], label))
    return trail


def split_at_anchor(path: list[str]) -> tuple[int, list[str]]:
    """Return the serial of the last object that a path is anchored to, or 0, and the labels after it."""
    for at in reversed(range(len(path))):
        _, is_anchored, serial = path[at].rpartition(ANCHOR)
        if is_anchored and serial.isdecimal():
            return int(serial), path[at + 1 :]
    return 0, path


@define(eq=False)
class ObjectView:
    """One actor on both sides of a step. Create it before the step, and call `finish` after it."""

    app: App
    actor: Any
    """The instance, or None while the actor does not exist."""
    texts: ObjectTexts = field(init=False)
    changes: list[Change] = field(factory=list[Change], init=False)
    _former_texts: ObjectTexts = field(init=False)
    """Makes the texts of values as they were before the step. `texts` shows them as they are."""
    _has_owner: bool = field(init=False)
    """Whether the actor had shared or undeclared objects when its graph was built."""

    def __attrs_post_init__(self) -> None:
        values, self._has_owner = Values(self.app), _native.has_owner(self.actor)
        graph = None if self.actor is None else Graph(values, self.actor)
        self._former_texts = self.texts = ObjectTexts(values, graph)

    def finish(self, app: App, actor: object, writes: Writes) -> None:
        """Move on to the state after the step, which has made these writes."""
        graph = self.texts.graph
        # When an actor first gets shared or undeclared objects, the commit copies the objects that
        # this view refers to. The old graph then cannot be updated, so compare it with a new one.
        is_copied = ANY_OBJECT in writes or _native.has_owner(actor) != self._has_owner
        if graph is None or actor is not self.actor or is_copied:
            nodes = graph.nodes.items() if graph else ()
            parts = {address: (node.attributes, node.items) for address, node in nodes}
            self.app, self.actor, former = app, actor, evolve(self.texts, former=parts)
            self.__attrs_post_init__()
            self._former_texts = former
            self.changes = [*_changes_by_number(graph, self.texts.graph)]
            return
        update = graph.update(dict.fromkeys(writes))  # Comparing as a whole keeps the former parts.
        numbers = {id(node.value): node.number for node in update.removed}
        self._former_texts = evolve(self.texts, former=update.former, former_numbers=numbers)
        cells = Cells(graph, "", "")
        self.changes = [each for each in _aligned(update, graph) if not _is_same(cells, each)]

    def change_rows(self, count: int) -> list[Row]:
        """Describe the first changes of the step."""
        rows: list[Row] = []
        for (node, is_attribute, key), old, new in self.changes[:count]:
            graph = self.texts.graph or self._former_texts.graph
            assert graph is not None
            path = self.texts.labels(graph.path_to(node))
            path.append(self.texts.label(node.value, is_attribute, key))
            was, text = self._former_texts.text_or_none(old), self.texts.text_or_none(new)
            rows.append({"path": path, "was": was, "text": text})
        return rows

    def listing(self, path: list[str], search: str) -> dict[str, Row]:
        """Describe the first parts of the value at a path whose labels contain `search`."""
        texts, value = self.texts, self._trail(path)[-1]
        if value is ABSENT:
            return {}
        parts = ((texts.label(value, *place), part) for *place, part in texts.parts(value))
        # In a large value, the part with exactly this label comes first, since the other matches
        # might fill the list before it.
        exact = texts.child(value, search) if search and texts.size(value) > ROWS_MAX else ABSENT
        listed = {} if exact is ABSENT else {search: exact}
        listed |= islice((part for part in parts if search in part[0]), ROWS_MAX - len(listed))
        return {
            label: {
                "label": label,
                "open": texts.anchored(label, part),
                "text": texts.text(part),
                "size": texts.size(part),
                "value": part,
            }
            for label, part in listed.items()
        }

    def describe(self, path: list[str], search: str, before: dict[str, Row]) -> Row:
        """Describe the value at a path after the step. `before` is its `listing` before the step."""
        texts, trail = self.texts, self._trail(path)
        value, graph = trail[-1], self.texts.graph
        if value is ABSENT or graph is None:
            return {"exists": False, "rows": [], "size": 0}
        after, affected = self.listing(path, search), self._affected(graph, trail)
        own = [change for change in self.changes if change.place[0].value is value]
        changed = {texts.label(value, *each.place[1:]) for each in own if each.new is not ABSENT}
        rows: list[Row] = []
        # First the parts that exist now. A part is marked if the step has set it, or has changed
        # something inside it. Its former text is left out in a list, where the same position may
        # have held another item.
        for label, row in after.items():
            is_new = label in changed and label not in before
            is_affected = any(
                id(held) in affected for held in texts.values.held_by(row.pop("value"))
            )
            was = before[label]["text"] if label in before else None
            is_shifted = isinstance(graph.nodes.get(id(value), graph.root).items, list)
            is_changed = label in changed or is_affected
            shown_was = None if is_new or is_shifted or was == row["text"] else was
            rows.append(row | {"changed": is_changed} | ({"was": shown_was} if is_changed else {}))
        # Then the parts that the step has removed.
        for (_, *place), old, new in own[:ROWS_MAX]:
            if new is ABSENT and search in (label := texts.label(value, *place)):
                was = self._former_texts.text(old)
                rows.append({"label": label, "text": None, "size": 0, "changed": True, "was": was})
        node = graph.nodes.get(id(value))
        referrers = self._referrers(graph, node) if node and node is not graph.root else {}
        return {"rows": rows, "size": texts.size(value)} | referrers

    def _referrers(self, graph: Graph, node: Node) -> Row:
        if not self.texts.title(node.value):
            return {}
        places = islice(node.referrers, REFERRERS_MAX)
        return {
            "title": self.texts.title(node.value),
            "referrers": [self.texts.labels([*graph.path_to(each[0]), each]) for each in places],
            "referrers_count": len(node.referrers),
        }

    def _trail(self, path: list[str]) -> list[Any]:
        graph, (serial, labels) = self.texts.graph, split_at_anchor(path)
        if graph is None:
            return [ABSENT]
        if not serial:
            return follow(self.texts, self.actor, labels)
        start = next((node for node in graph.nodes.values() if node.number == serial), None)
        if start is None:
            return [ABSENT]
        holders = [place[0].value for place in graph.path_to(start)]
        return holders + follow(self.texts, start.value, labels)

    def _affected(self, graph: Graph, trail: list[Any]) -> set[int]:
        """Return the `id` of each value that the page should mark as having a change inside.

        Nearly every object leads to every other, so following all references would mark everything.
        A change is passed to all holders of the changed value, and on through containers. From any
        other object, it is passed only to that object's parent. The values on the `trail` are left
        out.
        """
        passed = set(map(id, trail))
        changed = {change.place[0] for change in self.changes}
        waiting = [node for node in changed if id(node.value) not in passed]
        affected = {id(node.value) for node in waiting}
        for node in waiting:  # It grows.
            is_near = node in changed or not self.texts.values.is_object(node.value)
            for holder, _, _ in node.referrers if is_near else filter(None, [node.parent]):
                if id(holder.value) not in affected and id(holder.value) not in passed:
                    affected.add(id(holder.value))
                    waiting.append(holder)
        return affected


def _is_same(cells: Cells, change: Change) -> bool:
    """Return whether a value without an identity was only replaced by an equal one."""
    old, new, held_by = change.old, change.new, cells.graph.values.held_by
    if old is ABSENT or new is ABSENT or type(old) is not type(new):
        return False
    is_holding_same = [*map(id, held_by(old))] == [*map(id, held_by(new))]
    return is_holding_same and cells.plain(old) == cells.plain(new)


def _aligned(update: Update, graph: Graph) -> Iterator[Change]:
    """Yield the changes, those nearest to the actor first, with each list aligned."""
    by_node: dict[Node, list[Change]] = {}
    for change in update.changes:
        by_node.setdefault(change.place[0], []).append(change)
    for node in sorted(by_node, key=lambda node: len(graph.path_to(node))):
        old = update.former[id(node.value)][1] if id(node.value) in update.former else None
        if isinstance(old, list) and isinstance(node.items, list):
            yield from _list_changes(node, old, node.items)
        else:
            yield from by_node[node]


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


def _changes_by_number(old: Graph | None, new: Graph | None) -> Iterator[Change]:
    """Compare two instances of an actor, as around a release, its creation or its deletion."""
    if old is None or new is None:
        for graph in filter(None, (old, new)):
            for name, value in graph.root.attributes.items():
                pair = (value, ABSENT) if graph is old else (ABSENT, value)
                yield Change((graph.root, True, name), *pair)
        return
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
