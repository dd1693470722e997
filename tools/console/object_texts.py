"""Makes the labels and the short texts of an actor's objects, as the console's page shows them.

    Order #3 {name: "a", price: 100, book: OrderBook #1}

The number is the object's *serial*, which it keeps for its whole life. An object without a serial,
and a container that is shared, has a number in parentheses instead, which is valid only within the
view of one step.

A value's *parts* are its attributes and items. A *label* is the text of a part's name, key or
position, and the page addresses a value by a *path* of labels.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from enum import Enum
from itertools import islice
from types import MethodType
from typing import Any

from attrs import define, field

from ...actors import _native
from ...actors.codec.datetimes import text_with_zone
from ..objects.cells import TYPED_CLASSES
from ..objects.graph import Node
from ..objects.references import Link, References
from ..objects.values import ABSENT, Values, is_container, is_set
from . import values as plain_values

ANCHOR = "\0"
"""The separator between a label in a path and the serial of the object that the label led to. With
that serial, the path finds the same object at other positions of the log.
"""
Part = tuple[bool, Any, Any]
"""Whether a part is an attribute, its name, key or position, and its value."""


def _is_mapping(value: object) -> bool:
    return isinstance(value, Mapping)


@define(eq=False)
class Numbers:
    """The numbers in parentheses, which an object keeps on both sides of a step. An object's *rank*
    is its position among all of the actor's objects (objects/references.py)."""

    before: References
    _added: dict[int, int] = field(factory=dict[int, int], init=False)
    """The numbers of the objects that the step has added, by `id`."""

    def of(self, value: object) -> int:
        """Return an object's rank before the step, or else a number above all ranks."""
        if (rank := self.before.rank_of(value)) is not None:
            return rank
        return self._added.setdefault(id(value), len(self.before.objects) + len(self._added))


@define(eq=False)
class ObjectTexts:
    """The texts of one actor's values."""

    values: Values
    references: References | None = None
    numbers: Numbers | None = None
    """The numbers by which the texts name objects. Without `references` and `numbers`, only
    objects with a serial get a number."""
    former: dict[int, Node] = field(factory=dict[int, Node], init=False)
    """Copies of objects from before a step, by the `id` of the objects. If an object has a copy
    here, its texts show the copy's parts, and so its former state."""
    has_met_large: bool = field(default=False, init=False)
    """Whether a text has left out most of a container."""

    def parts(self, value: Any) -> Iterator[Part]:
        """Yield the attributes and the items of a value, without copying a large container."""
        if not self.values.has_parts(value) or type(value) is MethodType:
            return
        copy = self.former.get(id(value))
        attributes = copy.attributes if copy else self.values.attributes(value)
        items: Any = copy.items if copy else value
        if self.values.is_object(value):
            yield from ((True, name, part) for name, part in attributes.items())
        if is_set(value):
            members: list[Any] = [*(items or ())]
            if {*map(type, members)} in ({str}, {int}):  # All are strings, or all integers.
                members.sort()
            yield from ((False, member, member) for member in members)
        elif isinstance(items, Mapping):
            pairs: Any = dict.items(items) if isinstance(items, dict) else items.items()  # pyright: ignore
            yield from ((False, key, item) for key, item in pairs)
        elif isinstance(value, tuple) and hasattr(value, "_fields"):  # pyright: ignore
            yield from ((True, *pair) for pair in zip(value._fields, value, strict=True))  # pyright: ignore
        elif isinstance(value, tuple) or is_container(value):
            yield from ((False, at, item) for at, item in enumerate(items or ()))

    def size(self, value: Any) -> int:
        """Return the number of a value's parts."""
        if self.values.has_parts(value) and not self.values.is_object(value):
            return len(value)
        return sum(1 for _ in self.parts(value))

    def label(self, holder: object, is_attribute: bool, key: object) -> str:
        """Return the label of a part. No two parts of one value have the same label."""
        if type(key) is str:
            # Quote a key that could be mistaken for an anchored label, or for a quoted key.
            needs_quotes = not is_attribute and (ANCHOR in key or key.startswith('"'))
            return json.dumps(key, ensure_ascii=False) if needs_quotes else key
        # A scalar key, or a tuple or record that refers to no object, is labelled by its value. Any
        # other key gets its short text, such as `Order #3`.
        is_data = self.values.has_parts(key) and not any(True for _ in self.values.held_by(key))
        is_data = is_data and type(key) is not MethodType
        label = (
            plain_values.label_of(key)
            if is_data or type(key) in TYPED_CLASSES
            else self.text(key, 1)
        )
        # One dict may have both the keys 1 and "1". The key that is no string then gets its type.
        is_ambiguous = isinstance(holder, dict | set | frozenset) and label in holder
        return f"{label} ({type(key).__name__})" if is_ambiguous else label

    def labels(self, path: list[Link]) -> list[str]:
        """Return the path that the page uses for these links."""
        return [
            self.anchored(self.label(holder, is_attribute, key), value)
            for holder, is_attribute, key, value in path
        ]

    def anchored(self, label: str, value: object) -> str:
        """Append the value's serial to its label, if it has a serial. A path with that label then
        leads to this object at every position of the log."""
        serial = self._serial(value)
        return f"{label}{ANCHOR}{serial}" if serial else label

    def child(self, value: Any, label: str) -> Any:
        """Return the part with this label, or ABSENT."""
        # Look up a string or an integer key directly, before searching through all parts.
        if _is_mapping(value) and not self.values.is_object(value):
            keys: list[object] = [label]
            with suppress(ValueError):
                keys.append(int(label))
            for key in keys:
                if key in value and self.label(value, False, key) == label:
                    return value[key]
        matches = (
            part
            for is_attribute, key, part in self.parts(value)
            if self.label(value, is_attribute, key) == label
        )
        return next(matches, ABSENT)

    def title(self, value: object) -> str:
        """Return the class and the number of a value. An unshared container has no title."""
        name = value.__class__.__name__
        if serial := self._serial(value):
            return f"{name} #{serial}"
        reference_count = self.references.count_of(value) if self.references else 0
        is_object = self.values.is_object(value)
        # Any object that the actor reaches gets a number, but a container only if it is shared.
        needs_number = reference_count > 0 if is_object else reference_count > 1
        if self.numbers and needs_number and (number := self.numbers.of(value)):
            return f"{name} ({number})"
        return name if is_object and value.__class__ not in (tuple, frozenset) else ""

    def text(self, value: Any, depth: int = 0) -> str:
        """Return a short form of a value. Inside another value, a numbered object is only named."""
        if type(value) is datetime:
            return str(plain_values.text_of(text_with_zone(value)))
        if type(value) in TYPED_CLASSES:
            return str(plain_values.text_of(value, depth))
        if not self.values.has_parts(value):
            name = self.values.name_of(value)
            return plain_values.visible(
                f"{type(value).__name__}.{name}" if isinstance(value, Enum) else name
            )
        if type(value) is MethodType:
            return f"{self.text(value.__self__, depth + 1)}.{value.__name__}"
        title = self.title(value)
        # A title that ends in a digit or a parenthesis has a number.
        if depth and self.values.is_object(value) and title.endswith((")", *"0123456789")):
            return title
        return f"{title} {self._parts_text(value, depth)}".lstrip()

    def text_or_none(self, value: object) -> str | None:
        """Return a value's text, or None if it is ABSENT."""
        return None if value is ABSENT else self.text(value)

    def _parts_text(self, value: Any, depth: int) -> str:
        """Return the first few parts of a value in brackets, or none of them if it is too deep."""
        depth_max = plain_values.PREVIEW_DEPTH
        if not self.values.has_identity(value):  # A tuple or a record is shown one level deeper.
            depth_max += 1
        count = plain_values.PREVIEW_ITEMS if depth < depth_max else 0
        # Take one more than is shown, to learn whether any is left out.
        first = [*islice(self.parts(value), count + 1)]
        is_named = _is_mapping(value) or any(is_attribute for is_attribute, _, _ in first)
        texts: list[str] = []
        for is_attribute, key, part in first[:count]:
            label = plain_values.visible(self.label(value, is_attribute, key))
            text = self.text(part, depth + 1)
            texts.append(f"{label}: {text}" if is_named else text)
        if len(first) > count:
            texts.append("…")
            self.has_met_large |= is_container(value) and len(value) > plain_values.ROWS_MAX
        return ("{%s}" if is_named else "[%s]") % ", ".join(texts)

    def _serial(self, value: object) -> int:
        """Return a value's serial, or 0. An actor has none: for an actor, `serial_of` returns the
        next serial to be given out."""
        is_numbered = self.values.has_identity(value) and "__actor__" not in vars(value.__class__)
        return _native.serial_of(value) if is_numbered else 0
