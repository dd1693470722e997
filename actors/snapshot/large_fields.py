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
"""The most classes whose analyses are cached. A preparation writes only a few actors at a time, so
it asks for them often."""

Container = dict[Any, Any] | Table[Any, Any] | list[Any]


@frozen(eq=False)
class LargeField:
    """A field that holds a dict or a list, in an actor class or in a class inside it."""

    path: str
    kind: type
    # The types of its keys, if it has any, and of its values.
    hints: tuple[Any, ...]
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
    if cls in ancestors or not _is_plain(cls):
        return
    hints = get_type_hints(cls)
    for field in attrs.fields(cls):
        hint, path = hints[field.name], prefix + field.name
        kind = get_origin(hint)
        if kind in (dict, Table, list):
            *key, value = get_args(hint)
            yield LargeField(
                path, kind, get_args(hint), attrgetter(path), decoder(*key), decoder(value)
            )
        elif isinstance(hint, type) and attrs.has(hint):
            yield from _splittable_fields(hint, f"{path}.", (*ancestors, cls))


def decoder(item: Any = None) -> Callable[[bytes | memoryview], list[Any]]:
    """A decoder for a list of such items."""
    return state_decoder(GenericAlias(list, (item,)))  # type: ignore[arg-type]


def _is_plain(cls: type) -> bool:
    """Whether no code of the class runs when an instance is decoded."""
    hooks = ("__attrs_pre_init__", "__attrs_post_init__")
    return not any(hasattr(cls, hook) for hook in hooks) and not any(
        field.validator is not None for field in attrs.fields(cls)
    )


def stand_in(instance: Any, paths: list[str]) -> Any:
    """A shallow copy of the actor in which these fields are empty."""
    cls = cast(type[Any], type(instance))
    copy: Any = object.__new__(cls)
    for field in attrs.fields(cls):
        value = getattr(instance, field.name)
        nested = [path for path in paths if path.split(".")[0] == field.name]
        if nested == [field.name]:
            value = type(value)()
        elif nested:
            value = stand_in(value, [path.split(".", 1)[1] for path in nested])
        object.__setattr__(copy, field.name, value)
    return copy


def columns(container: dict[Any, Any] | list[Any]) -> tuple[Iterable[Any], ...]:
    """The items of a container as `encode_part` takes them."""
    if isinstance(container, dict):
        return container.keys(), container.values()
    return (container,)


def encode_part(*run: list[Any]) -> Part:
    """A run of a dict's keys and values, or of a list's items."""
    *keys, values = run
    key_list = keys[0] if keys else []
    return Part(key_list, values, encode(key_list), encode(values))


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
        names.append(next((name for name, former in renamed if written in former), written))
        instance = getattr(instance, names[-1], None)
    return ".".join(names)


def exists(instance: object, path: str) -> bool:
    """Whether an actor has a field at this path."""
    try:
        attrgetter(path)(instance)
    except AttributeError:
        return False
    return True
