"""Supports fields that were renamed, by choosing the names under which they are read and written.

Every decoder accepts a field under any of its names. An actor is written with the current names. A
message is written with the *oldest* ones, because it outlives its build: older clients read it, and
it waits in timers, effects and retained events. So a rename changes no byte of any message. JSON
has a field under *all* of its names, because nothing tells which one its reader knows.

msgspec knows only the current names, so the others are replaced in the *plain values*: the dicts
and lists that decoding without types gives. That is slow, but most messages never get here: C reads
and writes their oldest names (message_codec.py).
"""

from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any, ClassVar, cast

import msgspec
from attrs import Factory, define, frozen
from msgspec import inspect

from ..errors import DefinitionError
from ..protocol.entry_rules import RUNNING_ENTRY
from ..table import table_hint
from .records import CLASSES_MAX
from .unions import TAG, expanded

MARKED_NAME_HEAD = b"\xda"
"""The first byte of a field's name that has a *mark*. A sender marks an argument that only holds
its default, by writing the name's length in a longer form than needed (default_marks.h)."""


@frozen(init=False)
class Was:
    """Gives the former name of a field or an argument, so that a rename needs no upcaster.

        from typing import Annotated

        class Product(Actor[str]):
            price: Annotated[int, Was("cents")] = 0

    Stored values are kept, older clients keep working, and the release can be rolled back. After a
    second rename, list the oldest name last: `Was("price", "cents")`.
    """

    names: tuple[str, ...]

    def __init__(self, *names: str) -> None:
        if not names or not all(type(name) is str and name.isidentifier() for name in names):
            raise DefinitionError('Was(...): give the former names of a field, as in Was("cents")')
        object.__setattr__(self, "names", names)


def former_names_of(cls: type) -> dict[str, tuple[str, ...]]:
    """Return the former names of a class's fields, by current name. fields/annotations.py records
    them."""
    names: dict[str, tuple[str, ...]] = {}
    for base in reversed(cls.__mro__):
        names |= vars(base).get("__former_names__", {})
    return names


Naming = Callable[[type, tuple[str, ...]], Iterable[str]]
"""A function that takes a class and the names of one of its fields, newest first, and returns the
names to write."""


def current_name(_: type, names: tuple[str, ...]) -> Iterable[str]:
    """Choose the newest name, which is the only one that msgspec reads."""
    return names[:1]


def oldest_name(_: type, names: tuple[str, ...]) -> Iterable[str]:
    """Choose the oldest name, under which messages are written."""
    return names[-1:]


def all_names(_: type, names: tuple[str, ...]) -> Iterable[str]:
    """Choose every name, as the JSON for clients needs."""
    return names


def _with_choice(naming: Naming, owner: type, name: str) -> Naming:
    """Return the naming for the contents of a field of `owner` that is being written under `name`.
    If the same field recurs in those contents, as in a tree, it gets only that name. Otherwise each
    level would double the size."""

    def inner(cls: type, names: tuple[str, ...]) -> Iterable[str]:
        return [name] if cls is owner and name in names else naming(cls, names)

    return inner


@define(eq=False)
class _Record:
    """A class and its fields. `fields` maps every name of a field, current or former, to all of
    that field's names and to a description of its contents."""

    cls: type
    fields: dict[str, tuple[tuple[str, ...], _Contents]]


@define(eq=False)
class _Contents:
    """What a value of one declared type may contain, as far as that can lead to records. A union
    fills in several of these attributes, and a scalar type none."""

    records: dict[str, _Record] = Factory(dict[str, _Record])
    """The classes that the value itself may have, by name."""
    item: _Contents | None = None
    """The items of a list or of another collection."""
    positions: list[_Contents] | None = None
    """Each position of a tuple of fixed length."""
    key_and_value: list[_Contents] | None = None
    """The keys and the values of a dict, as a list of two."""


class Renamer:
    """Renames the fields in the plain values of one type, at any depth."""

    is_needed: ClassVar[bool] = False
    """Whether any class of this process has a former name."""

    def __init__(self, hint: Any) -> None:
        self.encoded_names: set[bytes] = set()
        """The former names as msgpack. Bytes that hold none of them need no renaming."""
        self._marked_names: set[bytes] = set()
        """The former names with a mark, as a sender that knows of no rename may write them
        (default_marks.h)."""
        self._records: dict[type, _Record] = {}
        self._root = self._contents_of(inspect.type_info(hint))

    def may_find_names_in(self, body: bytes) -> bool:
        """Return whether this msgpack may need renaming."""
        if any(name in body for name in self.encoded_names):
            return True
        reads_marks = RUNNING_ENTRY.rules.unknown_defaults_ignored
        return reads_marks and any(name in body for name in self._marked_names)

    def renamed(self, value: object, naming: Naming) -> Any:
        """Return a copy of the value with the names that `naming` chooses. Parts that do not fit
        the type stay as they are, for a decoder to refuse."""
        return _renamed(value, self._root, naming)

    def _contents_of(self, info: inspect.Type) -> _Contents:
        contents = _Contents()
        self._fill(contents, info)
        return contents

    def _fill(self, contents: _Contents, info: inspect.Type) -> None:
        info = expanded(info)
        if hint := table_hint(info):
            info = inspect.type_info(hint)
        match info:
            case inspect.UnionType():
                for member in info.types:
                    self._fill(contents, member)
            case inspect.DataclassType():
                record = self._record_for(info)
                contents.records[record.cls.__name__] = record
            case inspect.CollectionType():
                contents.item = self._contents_of(info.item_type)
            case inspect.TupleType():
                contents.positions = [*map(self._contents_of, info.item_types)]
            case inspect.DictType():
                contents.key_and_value = [*map(self._contents_of, (info.key_type, info.value_type))]
            case _:
                pass

    def _record_for(self, info: inspect.DataclassType) -> _Record:
        cls = cast(type, getattr(info.cls, "__origin__", info.cls))
        if cls not in self._records:
            # The record is entered first, since a class may contain itself.
            record = self._records[cls] = _Record(cls, {})
            former = former_names_of(cls)
            for field in info.fields:
                names = (field.name, *former.get(field.name, ()))
                contents = self._contents_of(field.type)
                record.fields |= dict.fromkeys(names, (names, contents))
                former_names = names[1:]
                self.encoded_names.update(map(msgspec.msgpack.encode, former_names))
                self._marked_names.update(map(with_mark, former_names))
        return self._records[cls]


def with_mark(name: str) -> bytes:
    """Encode a field's name as msgpack, with the mark that makes a build without that field ignore
    it."""
    encoded = name.encode()
    return MARKED_NAME_HEAD + len(encoded).to_bytes(2) + encoded


def renamer_for(hint: Any) -> Renamer | None:
    """Return the renamer for a type, or None if no field in it has a former name."""
    return _cached_renamer(hint) if Renamer.is_needed else None


@lru_cache(CLASSES_MAX)
def _cached_renamer(hint: Any) -> Renamer | None:
    renamer = Renamer(hint)
    return renamer if renamer.encoded_names else None


def _renamed(value: Any, contents: _Contents, naming: Naming) -> Any:
    """Rename the fields in one plain value, whose declared type `contents` describes."""
    # A container keeps its class, since the key of a dict must stay hashable.
    kind: type[Any] = value.__class__
    if issubclass(kind, list | tuple):
        return value.__class__(_renamed_items(value, contents, naming))
    if not issubclass(kind, dict):
        return value
    if contents.key_and_value:
        return value.__class__(_renamed_items(value.items(), contents, naming))
    # This dict is a record. If the type allows several classes, the dict's tag names its class.
    for name, record in contents.records.items():
        if len(contents.records) == 1 or value.get(TAG) == name:
            return value.__class__(_renamed_fields(value, record, naming))
    return value


def _renamed_items(items: Any, contents: _Contents, naming: Naming) -> Iterable[Any]:
    """Rename within the items of a list or a tuple, or within a dict's (key, value) pairs."""
    is_array = items.__class__ in (list, tuple)
    if is_array and contents.item:
        return [_renamed(item, contents.item, naming) for item in items]
    if is_array and contents.positions:
        items_with_contents = zip(items, contents.positions, strict=False)
        surplus = items[len(contents.positions) :]
        return [*(_renamed(item, inner, naming) for item, inner in items_with_contents), *surplus]
    if contents.key_and_value:  # JSON may have a dict as an array of pairs.
        pair = _Contents(positions=contents.key_and_value)
        return [_renamed(item, pair, naming) for item in items]
    return items


def _renamed_fields(fields: dict[Any, Any], record: _Record, naming: Naming) -> dict[Any, Any]:
    """Copy a record's fields under the names that `naming` chooses. An unknown field is kept as it
    is. A field may arrive under several of its names, but only with equal values."""
    result: dict[Any, Any] = {}
    for written_name, value in fields.items():
        if written_name not in record.fields:
            result[written_name] = value
            continue
        names, contents = record.fields[written_name]
        chosen = [*naming(record.cls, names)]
        for name in chosen:
            inner_naming = _with_choice(naming, record.cls, name) if len(chosen) > 1 else naming
            renamed = _renamed(value, contents, inner_naming)
            if name in result and result[name] != renamed:
                raise msgspec.ValidationError(
                    f"{record.cls.__name__}.{names[0]} has different values under two of its "
                    f"names: give only one of {', '.join(names)}"
                )
            result[name] = renamed
    return result
