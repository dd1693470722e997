"""Builds what the console's page shows of an actor that has shared or undeclared objects.

The page shows a value after one *step* of the log, such as a command, and marks what that step has
changed. It names the value by a *path* of attribute names and keys, which follows references as a
debugger does. An object's *serial* is its lasting number. Once a path has passed an object with a
serial, it stays with that object at every position of the log, even if the object has moved
(`ANCHOR`).

The page's request is answered in this order: create an `ObjectView` and take its `listing` before
the step, replay the step, call `finish` to find the changes (step_changes.py), and then `describe`
the value. A *trail* is the list of values along a path, from the actor to the value shown.

A value's *parts* are its attributes and items, and a *label* is the text of a part's name, key or
position. The *holders* of a value are the objects and containers that refer to it. A `Change` has a
part's old and new value, and its `place`: (the holder's node, whether it is an attribute, its key).

Apart from a walk in C on each side of the step (objects/references.py), the work depends only on
what the step has written and on what is shown.
"""

from collections import deque
from itertools import islice
from typing import Any

from ...actors import App
from ..objects.graph import Change
from ..objects.references import References, with_serial
from ..objects.values import ABSENT, Values
from .object_texts import ANCHOR, Numbers, ObjectTexts
from .step_changes import Comparison, Written, creation, deletion
from .values import ROWS_MAX, Row

REFERRERS_MAX = 20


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


class ObjectView:
    """One actor on both sides of a step. Create it before the step, and call `finish` after it."""

    def __init__(self, app: App, actor: object, written: Written) -> None:
        """`actor` is None if it does not exist. `written` says which objects the step will write,
        as a trial run in a fork has found, or is None if the step may replace any object."""
        self.actor, self._written = actor, written
        self.texts = _texts_of(app, actor)
        self.changes: list[Change] = []
        self._former_texts = self.texts
        """Makes the texts of values as they were before the step. `texts` shows them as they are."""
        references = self.texts.references
        self._comparison = references and Comparison(references, written)
        """Has copies of what the step will write. It is None if the actor does not exist yet."""

    def finish(self, app: App, actor: object) -> None:
        """Move on to the state after the step, and find the step's changes."""
        former_texts, comparison = self._former_texts, self._comparison
        if comparison is None or self._written is None:  # The actor may be a new instance.
            self.texts = _texts_of(app, actor)
        else:
            if self._written:
                references = References(app, former_texts.values, actor)
            else:  # Without a write, all references are as they were.
                references = former_texts.references
            self.texts = ObjectTexts(former_texts.values, references, former_texts.numbers)
        if comparison is None:  # The actor did not exist before the step.
            self.changes = [] if actor is None else creation(self.texts.values, actor)
        elif self.texts.references is None:  # The step has deleted it.
            self.changes = deletion(comparison.former[id(self.actor)])
        else:
            self.changes = comparison.changes(self.texts.references)
        # The objects have changed in place, so the former texts have to be made from the copies.
        former_texts.former = comparison.former if comparison else {}
        self.actor = actor

    def change_rows(self, count: int) -> list[Row]:
        """Describe the first changes of the step."""
        texts, rows = self.texts, list[Row]()
        for (node, is_attribute, key), old, new in self.changes:
            if len(rows) == count:
                break
            links = texts.references.path_to(node.value) if texts.references else []
            if links is not None:
                path = [*texts.labels(links), texts.label(node.value, is_attribute, key)]
                was, text = self._former_texts.text_or_none(old), texts.text_or_none(new)
                rows.append({"path": path, "was": was, "text": text})
        return rows

    def listing(self, path: list[str], search: str) -> dict[str, Row]:
        """Describe the first parts of the value at a path whose labels contain `search`."""
        texts, value = self.texts, self._trail(path)[-1]
        if value is ABSENT:
            return {}
        parts = (
            (texts.label(value, is_attribute, key), part)
            for is_attribute, key, part in texts.parts(value)
        )
        # In a large value, the part with exactly this label comes first, since the other matches
        # might fill the list before it.
        exact = texts.child(value, search) if search and texts.size(value) > ROWS_MAX else ABSENT
        listed = {} if exact is ABSENT else {search: exact}
        matches = ((label, part) for label, part in parts if search in label)
        listed |= islice(matches, ROWS_MAX - len(listed))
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
        value, references = trail[-1], self.texts.references
        if value is ABSENT or references is None:
            return {"exists": False, "rows": [], "size": 0}
        after, affected = self.listing(path, search), self._affected(references, trail)
        own_changes = [change for change in self.changes if change.place[0].value is value]
        assigned_labels = {
            texts.label(value, is_attribute, key)
            for (_, is_attribute, key), _, new in own_changes
            if new is not ABSENT
        }
        rows: list[Row] = []
        # First the parts that exist now. A part is marked if the step has set it, or has changed
        # something inside it. Its former text is left out in a list, where the same position may
        # have held another item.
        for label, row in after.items():
            is_new = label in assigned_labels and label not in before
            part = row.pop("value")  # The page does not get the object itself.
            has_change_inside = any(id(held) in affected for held in texts.values.held_by(part))
            was = before[label]["text"] if label in before else None
            may_have_shifted = issubclass(type(value), list | deque)
            if is_new or may_have_shifted or was == row["text"]:
                was = None
            if label in assigned_labels or has_change_inside:
                rows.append(row | {"changed": True, "was": was})
            else:
                rows.append(row | {"changed": False})
        # Then the parts that the step has removed.
        for (_, is_attribute, key), old, new in own_changes[:ROWS_MAX]:
            if new is not ABSENT:
                continue
            label = texts.label(value, is_attribute, key)
            if search in label:
                was = self._former_texts.text(old)
                rows.append({"label": label, "text": None, "size": 0, "changed": True, "was": was})
        return {"rows": rows, "size": texts.size(value)} | self._referrers(references, value)

    def _referrers(self, references: References, value: object) -> Row:
        """Describe the paths by which the actor refers to a value. Return {} for the actor itself,
        whose rank is 0, and for a value without a rank or a title, such as an unshared list."""
        if not references.rank_of(value) or not (title := self.texts.title(value)):
            return {}
        # Take one more than is shown, to learn whether the list is complete.
        links = [*islice(references.links_to(value), REFERRERS_MAX + 1)]
        paths = [
            self.texts.labels([*path, link])
            for link in links[:REFERRERS_MAX]
            if (path := references.path_to(link.holder)) is not None
        ]
        count = len(paths) if len(links) <= REFERRERS_MAX else len(references.holders_of(value))
        return {"title": title, "referrers": paths, "referrers_count": count}

    def _trail(self, path: list[str]) -> list[Any]:
        """Return the values from the actor to the path's last anchor, and then along its labels."""
        references = self.texts.references
        serial, labels = split_at_anchor(path)
        if references is None:
            return [ABSENT]
        start = with_serial(references.objects, serial) if serial else self.actor
        links = references.path_to(start)
        if links is None:
            return [ABSENT]
        return [link.holder for link in links] + follow(self.texts, start, labels)

    def _affected(self, references: References, trail: list[Any]) -> set[int]:
        """Return the `id` of each value that the page should mark as having a change inside.

        Nearly every object leads to every other, so following all references would mark everything.
        A change is passed to all holders of the changed value, and on through containers. From any
        other object, it is passed only to the holder that is nearest to the actor. The values on
        the `trail` are left out.
        """
        on_trail = set(map(id, trail))
        changed = {id(change.place[0].value): change.place[0].value for change in self.changes}
        waiting = [value for address, value in changed.items() if address not in on_trail]
        affected = set(map(id, waiting))
        for value in waiting:  # The loop appends to `waiting`, and so visits holders of holders.
            marks_all_holders = id(value) in changed or not self.texts.values.is_object(value)
            holders = references.holders_of(value)
            for holder in holders if marks_all_holders else holders[:1]:
                if id(holder) not in affected and id(holder) not in on_trail:
                    affected.add(id(holder))
                    waiting.append(holder)
        return affected


def _texts_of(app: App, actor: object) -> ObjectTexts:
    values = Values(app)
    if actor is None:
        return ObjectTexts(values)
    references = References(app, values, actor)
    return ObjectTexts(values, references, Numbers(references))
