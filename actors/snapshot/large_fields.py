"""Large dicts and lists in an actor, which are written and read piece by piece.

An actor may hold a million accounts in one dict. Encoding it at once would take the same amount of
memory again, and twice that while it is verified. So a dict or list with more than `SPLIT_ITEMS`
items is left empty in its actor's record, and its items follow in records of their own.

It must be reachable from the actor through attrs fields alone (`accounts`, `book.bids.levels`). No
class on the way may have a validator or an `__attrs_post_init__`, because they would see the actor
with the field still empty.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from operator import attrgetter
from types import GenericAlias
from typing import Any, cast, get_args, get_origin, get_type_hints

import attrs
from attrs import define, frozen

from ..codec.former_names import former_names_of
from ..codec.integers import decode_untyped, encode
from ..fields.hooks import state_decoder
from ..table import Table
from .round_trip import class_of

SPLIT_ITEMS = 4_096
CLASSES_MAX = 256
"""The most classes whose analyses are cached. While a replica prepares a release, it writes only a
few actors at a time, and so asks for the same analyses often."""

Container = dict[Any, Any] | Table[Any, Any] | list[Any]


@frozen(eq=False)
class LargeField:
    """A field that holds a dict or a list, in an actor class or in a class inside it."""

    path: str
    # The container's class: dict, Table or list.
    kind: type
    # The types of its keys, if it has any, and of its values.
    hints: tuple[Any, ...]
    # Gets the field's value from an actor.
    find: Callable[[Any], Any]
    # Decode several keys, and several values. A list has no keys.
    decode_keys: Callable[[bytes | memoryview], list[Any]]
    decode: Callable[[bytes | memoryview], list[Any]]

    def container(self, instance: Any) -> Container | None:
        """The dict or list in this field, if it is large."""
        try:
            value = self.find(instance)
        except AttributeError:
            return None
        return value if class_of(value) is self.kind and len(value) > SPLIT_ITEMS else None


@define(eq=False)
class Part:
    """Some items of a dict or list, and their bytes."""

    keys: list[Any]
    values: list[Any]
    encoded_keys: bytes
    payload: bytes

    @property
    def count(self) -> int:
        """The number of items."""
        return len(self.values)


@lru_cache(CLASSES_MAX)
def splittable_fields(cls: type) -> tuple[LargeField, ...]:
    """The fields of this class that may be large."""
    return tuple(_splittable_fields(cls, "", ()))


def _splittable_fields(cls: type, prefix: str, ancestors: tuple[type, ...]) -> Iterator[LargeField]:
    """Yield those fields of a class and of the attrs classes in it. `prefix` is the path to the
    class, and `ancestors` has the classes on that path, to stop at one that contains itself."""
    if cls in ancestors or not _decodes_without_hooks(cls):
        return
    hints = get_type_hints(cls)
    for field in attrs.fields(cls):
        hint, path = hints[field.name], prefix + field.name
        kind = get_origin(hint)
        if kind in (dict, Table, list):
            *key_hints, value_hint = get_args(hint)  # A list has no key hint.
            decode_keys, decode_values = decoder(*key_hints), decoder(value_hint)
            yield LargeField(
                path, kind, get_args(hint), attrgetter(path), decode_keys, decode_values
            )
        elif isinstance(hint, type) and attrs.has(hint):
            yield from _splittable_fields(hint, f"{path}.", (*ancestors, cls))


def decoder(item: Any = None) -> Callable[[bytes | memoryview], list[Any]]:
    """A decoder for a list of such items."""
    return state_decoder(GenericAlias(list, (item,)))  # type: ignore[arg-type]


def _decodes_without_hooks(cls: type) -> bool:
    """Whether no code of the class runs when an instance is decoded."""
    hooks = ("__attrs_pre_init__", "__attrs_post_init__")
    if any(hasattr(cls, hook) for hook in hooks):
        return False
    return all(field.validator is None for field in attrs.fields(cls))


def stand_in(instance: Any, paths: list[str]) -> Any:
    """A shallow copy of the actor in which these fields are empty."""
    cls = cast(type[Any], type(instance))
    copy: Any = object.__new__(cls)
    for field in attrs.fields(cls):
        value = getattr(instance, field.name)
        field_paths = [path for path in paths if path.split(".")[0] == field.name]
        if field_paths == [field.name]:  # This field is itself a large container.
            value = type(value)()
        elif field_paths:  # It holds an object with large containers inside.
            value = stand_in(value, [path.split(".", 1)[1] for path in field_paths])
        object.__setattr__(copy, field.name, value)
    return copy


def columns(container: dict[Any, Any] | list[Any]) -> tuple[Iterable[Any], ...]:
    """The items of a container as `encode_part` takes them."""
    if isinstance(container, dict):
        return container.keys(), container.values()
    return (container,)


def encode_part(*run: list[Any]) -> Part:
    """A run of a dict's keys and values, or of a list's items."""
    *key_columns, values = run  # A list has no column of keys.
    keys = key_columns[0] if key_columns else []
    return Part(keys, values, encode(keys), encode(values))


def append(container: Container, keys: list[Any], values: list[Any]) -> None:
    """Append items. ValueError for a duplicate key."""
    before = len(container)
    if isinstance(container, Table):
        container.extend(keys, values)
    elif isinstance(container, dict):
        container.update(zip(keys, values, strict=True))
    else:
        container.extend(values)
    if len(container) != before + len(values):
        raise ValueError("a key is duplicated")


def decode_untyped_keys(payload: bytes | memoryview) -> list[Any]:
    """Keys that an older version wrote. msgpack has no tuples, so arrays become tuples again."""
    return [_hashable(key) for key in decode_untyped(payload)]


def _hashable(key: Any) -> Any:
    if isinstance(key, list):
        return tuple(_hashable(item) for item in cast(list[Any], key))
    return key


def find_untyped(state: dict[str, Any], path: str) -> Container:
    """The dict or list at this path. An actor of an older version is a dict of its fields."""
    value: Any = state
    for name in path.split("."):
        value = value[name]
    return value


def current_path(instance: object, path: str) -> str:
    """The path that another build has written, with the names that this actor has for its fields."""
    names: list[str] = []
    for written in path.split("."):
        renamed = former_names_of(type(instance)).items()
        new_names = (name for name, former_names in renamed if written in former_names)
        current_name = next(new_names, written)
        names.append(current_name)
        instance = getattr(instance, current_name, None)
    return ".".join(names)


def exists(instance: object, path: str) -> bool:
    """Whether an actor has a field at this path."""
    try:
        attrgetter(path)(instance)
    except AttributeError:
        return False
    return True
