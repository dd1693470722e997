"""`Table`: a dict for the large state of an actor, whose keys are `str`, `bytes` or `int`.

    balances: Table[str, int] = Table()

Keys of up to 23 bytes and integers of 63 bits are stored inline rather than as objects; longer keys
and all other values work as well. A large Table also keeps records of plain fields in its own
memory. While a handler runs, the machine has already prefetched the keys in the next commands
(machine/prefetch.c). In schemas and snapshots a Table is the dict with the same items, byte for
byte, so a field may change between the two without a new version.

hash_table.c  the records and their index        table.c     the mapping
rows.c        instances of a @state class        encoding.c  its items for a snapshot
"""
# The views belong to the table, and call its private methods:
# pyright: reportPrivateUsage=false

from collections.abc import (
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    MutableMapping,
    ValuesView,
)
from reprlib import recursive_repr
from typing import TYPE_CHECKING, Annotated, Any, Generic, Self, TypeVar, cast, get_args, get_origin

import msgspec.inspect

from .. import _native

K = TypeVar("K", bound=str | bytes | int)
V = TypeVar("V")

KEYS, VALUES, ITEMS, POSITIONS = range(4)


class _View:
    _mapping: Table[Any, Any]
    _part = KEYS

    def __iter__(self) -> Iterator[Any]:
        return self._mapping._walk(self._part, False)

    def __reversed__(self) -> Iterator[Any]:
        return self._mapping._walk(self._part, True)


class TableKeys(_View, KeysView[K]):
    """A view of a Table's keys, which behaves like a dict's."""


class TableValues(_View, ValuesView[V]):
    """A view of a Table's values, which behaves like a dict's."""

    _part = VALUES


class TableItems(_View, ItemsView[K, V]):
    """A view of a Table's items, which behaves like a dict's."""

    _part = ITEMS


class Table(_native.Table, Generic[K, V], MutableMapping[K, V]):  # noqa: PYI059 (Generic has to answer [])
    """A compact, insertion-ordered mapping for large state, with the methods of a dict.

        class Ledger(Actor[str]):
            balances: Table[str, int] = Table()

    Keys are str, bytes or int. Prefer a `Table` to a dict for about ten thousand keys or more.
    """

    __slots__ = ()

    if TYPE_CHECKING:

        def __getitem__(self, key: K, /) -> V: ...
        def __setitem__(self, key: K, value: V, /) -> None: ...
        def __delitem__(self, key: K, /) -> None: ...
        def __iter__(self) -> Iterator[K]: ...
        def __len__(self) -> int: ...

    else:
        _pop_by_names = MutableMapping.pop

        def __class_getitem__(cls, parameters):
            # msgspec describes a class that it does not know without its parameters, but with a note.
            note = msgspec.Meta(extra={"table": dict[parameters]})
            alias = super().__class_getitem__(parameters)
            # Libraries such as pandera take the origin of every alias that is called for a class.
            alias.__bases__ = cls.__bases__
            return Annotated[alias, note]

    def __init__(self, items: Mapping[K, V] | Iterable[tuple[K, V]] = (), /) -> None:
        if items:
            initial = dict[K, V](items)
            self.extend(initial, initial.values())

    def extend(self, keys: Iterable[K], values: Iterable[V]) -> None:
        """A faster `update(zip(keys, values))`."""
        self._extend(tuple(keys), tuple(values))

    def keys(self) -> TableKeys[K]:
        return TableKeys(self)

    def values(self) -> TableValues[V]:
        return TableValues(self)

    def items(self) -> TableItems[K, V]:
        return TableItems(self)

    def popitem(self) -> tuple[K, V]:
        """Remove the newest item, and return it."""
        for key, value in self._walk(ITEMS, True):
            del self[key]
            return key, value
        raise KeyError("popitem(): the table is empty")

    def __reversed__(self) -> Iterator[K]:
        return self._walk(KEYS, True)

    def __or__(self, other: Mapping[K, V]) -> Self:
        return self.copy().__ior__(other)

    def __ror__(self, other: Mapping[K, V]) -> Self:
        return type(self)(other).__ior__(self)

    def __ior__(self, other: Mapping[K, V]) -> Self:
        self.update(other)
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (), None, None, iter(self.items())

    @recursive_repr("{...}")
    def __repr__(self) -> str:
        # The same as a dict's: it may appear in a failure message, which is replicated.
        return repr(dict(self.items()))


def dict_hint(hint: Any) -> Any:
    """`dict[K, V]` for `Table[K, V]`; None for any other type."""
    if get_origin(hint) is Annotated:
        hint = get_args(hint)[0]
    if hint is Table:
        return dict
    return dict[get_args(hint)] if get_origin(hint) is Table else None  # type: ignore[misc]


def table_hint(info: msgspec.inspect.Type) -> Any:
    """`dict[K, V]` if msgspec describes a `Table[K, V]`; None for any other type."""
    if isinstance(info, msgspec.inspect.Metadata):
        return dict[str, Any](cast(Any, info).extra or ()).get("table")
    return dict_hint(info.cls) if isinstance(info, msgspec.inspect.CustomType) else None


def equals_base(instance: Any, other: object) -> Any:
    """`__eq__` for a state class that has Tables where its base class has dicts. attrs would not
    compare instances of the two."""
    if type(other) not in (instance.__class__, instance.__class__.__base__):
        return NotImplemented
    return all(getattr(instance, name) == getattr(other, name) for name in instance.__match_args__)
