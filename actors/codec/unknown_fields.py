"""Finds the fields in a message that its classes lack, at any depth.

msgspec drops them silently, but the sender meant something by them. What to do about one is left to
the caller.
"""

from collections.abc import Iterable, Iterator
from itertools import count
from typing import Any, NamedTuple, cast

from msgspec import inspect

from .integers import decode_any
from .json_input import (
    NESTING,
    alternatives,
    item_types,
    record_type,
    type_info,
    with_current_names,
)
from .unions import TAG, tag_of


class Step(NamedTuple):
    """One step from a value to a part of it."""

    label: str
    is_field: bool = False


class UnknownField(NamedTuple):
    """A field that the class of its object lacks."""

    path: tuple[Step, ...]
    name: str
    known: list[str]

    @property
    def dotted_name(self) -> str:
        """Its name after those of the fields around it, without any index or key."""
        return ".".join([*(step.label for step in self.path if step.is_field), str(self.name)])


def unknown_field(data: object, cls: type) -> UnknownField | None:
    """The first one in parsed JSON."""
    return next(_search(data, cls), None)


def unknown_fields_in(body: bytes, cls: type) -> Iterator[UnknownField]:
    """All of those in msgpack."""
    return _search(_like_json(decode_any(body)), cls)


def _search(data: object, cls: type) -> Iterator[UnknownField]:
    return _Search().within(with_current_names(data, cls), type_info(cls), ())


class _Search:
    """One walk through a value and its type."""

    def __init__(self) -> None:
        self._members: dict[int, tuple[inspect.Type, list[inspect.Type]]] = {}
        """By the `id` of a type, which is kept alive. Expanding a union for each item is slow."""

    def within(
        self, data: Any, info: inspect.Type, path: tuple[Step, ...]
    ) -> Iterator[UnknownField]:
        members, is_object = self._members_of(info), data.__class__ is dict
        parts: Iterable[tuple[object, Any, inspect.Type]] = ()
        record = record_type(data, members) if is_object else None
        if record:
            known = {field.name: field.type for field in record.fields}
            for name, item in data.items():
                if name not in known and not (name == TAG and item and item == tag_of(record.cls)):
                    yield UnknownField(path, name, list(known))
            parts = ((name, data.get(name), inner) for name, inner in known.items())
        elif not is_object and (types := item_types(members)):
            parts = zip(count(), data, types, strict=False)
        elif mapping := next(
            (each for each in members if isinstance(each, inspect.DictType)), None
        ):
            pair = inspect.TupleType((mapping.key_type, mapping.value_type))
            items = data.items() if is_object else enumerate(data)
            item_type = mapping.value_type if is_object else pair
            parts = ((label, item, item_type) for label, item in items)
        for label, item, inner in parts:
            if item.__class__ in NESTING:
                yield from self.within(item, inner, (*path, Step(str(label), record is not None)))

    def _members_of(self, info: inspect.Type) -> list[inspect.Type]:
        if id(info) not in self._members:
            self._members[id(info)] = info, alternatives(info)
        return self._members[id(info)][1]


def _like_json(value: object) -> object:
    """Plain values in the forms that JSON has. A dict whose keys may hold records becomes a list of
    pairs."""
    if isinstance(value, list | tuple):
        return [*map(_like_json, cast(list[Any], value))]
    if not isinstance(value, dict):
        return value
    items = cast(dict[Any, Any], value)
    if any(isinstance(key, dict | tuple) for key in items):
        return _like_json([*items.items()])
    return {key: _like_json(item) for key, item in items.items()}
