"""Follows a path inside an undeclared value, and reads what an operator types for it.

An *undeclared* value has no annotation that says what it is, so the value itself has to show which
steps are possible. places.py does the same by the declared types.

Keys and values travel as the JSON that `leftfold state` shows (codec/shown_values.py). In this
file, `shown` is such JSON after parsing, and `read_shown` turns it into the value itself.

One part of a path has three forms. The operator types a text. `step_for` turns that into a *step*,
which can be sent: an attribute's name, or a tuple with one encoded key or index. `label_for` turns
the step into the attribute, key or index that is used on the value.
"""

from collections import deque
from contextlib import suppress
from typing import Any

import msgspec
from msgspec import inspect

from ... import _native
from ...codec.integers import decode_untyped, encode
from ...codec.json_input import alternatives
from ...codec.shown_values import read_shown, text_of_leaf
from ...codec.unfolding import UNDECLARED, unfolded
from ...system_messages.operator_requests import Step
from ...undeclared.storable import kinds

MARKS = (b"$class", b"$ref", b"$name", b"$$")
"""The keys with which that JSON marks an object that JSON has no form for."""


class Attribute(str):
    """The name of a plain object's attribute. Its type tells it from a key, since the object may be
    a dict too."""

    __slots__ = ()


def is_undeclared(info: inspect.Type) -> bool:
    """Return whether this type accepts undeclared values."""
    return isinstance(alternatives(info)[0], inspect.AnyType)


def attributes(value: object) -> dict[str, Any]:
    """Return the attributes of a stored object, or an empty dict for any other value."""
    if not _native.has_owner(value):
        return {}
    slot_classes = kinds.slot_owners(type(value))
    found: dict[str, Any] = {}
    for name, declaring_class in slot_classes.items():
        # Read the slot through its descriptor, so that none of the app's code runs.
        with suppress(AttributeError):  # The slot may be empty.
            found[name] = vars(declaring_class)[name].__get__(value)
    return found | _native.attributes_of(value)


def set_attribute(holder: object, name: str, value: object) -> None:
    """Set an attribute directly, without running a property or a `__setattr__`."""
    # `str.__str__` turns an `Attribute` into a plain str.
    if name in kinds.slot_owners(type(holder)):
        object.__setattr__(holder, str.__str__(name), value)
    else:
        _native.attributes_of(holder)[str.__str__(name)] = value


def has_parts(value: object) -> bool:
    """Return whether a path can go on inside this value."""
    return isinstance(value, list | deque | dict) or bool(attributes(value))


def typed_value(text: str) -> Any:
    """Parse what an operator has typed as JSON, or else take it as a string. Raises ValueError for
    a value that cannot be set."""
    try:
        shown = msgspec.json.decode(text)
    except msgspec.DecodeError:
        if text.startswith(("[", "{", '"')):
            raise
        return text
    read_shown(shown)  # This only raises if the JSON stands for no value that can be set.
    return shown


def step_for(label: str, value: Any) -> Step:
    """Return the step that a typed part of a path stands for in this value. Raises ValueError."""
    if label in attributes(value) or not isinstance(value, list | deque | dict):
        return label
    shown = typed_value(label)
    if isinstance(value, dict) and not dict.__contains__(value, read_shown(shown)):  # pyright: ignore
        # The dict has no such key, but may have one of another type that is shown as the same text.
        text = shown if type(shown) is str else label
        keys: Any = dict.keys(value)  # pyright: ignore
        for key in keys:
            key_text = key if type(key) is str else text_of_leaf(key)
            if key_text == text:
                shown = unfolded(key, UNDECLARED)
                break
    return (encode([shown]),)


def label_for(step: Step, value: Any) -> Any:
    """Return the attribute, key or index that a step names in a value. Raises LookupError, whose
    text says what the value has instead."""
    if isinstance(step, str):
        if step not in (names := attributes(value)):
            raise LookupError(f"has no such attribute; it has {', '.join(names) or 'none'}")
        return Attribute(step)
    (shown,) = decode_untyped(step[0])
    if isinstance(value, dict):
        return read_shown(shown)
    if not isinstance(value, list | deque):
        raise LookupError("has no items")  # noqa: TRY004
    if type(shown) is not int or not 0 <= shown < len(value):  # pyright: ignore
        raise LookupError(f"has {len(value)} items")  # pyright: ignore
    return shown
