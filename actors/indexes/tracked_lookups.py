"""Lookups that record what their results depend on, for live queries.

Guarantees: a lookup's result stays the same until an entry is added to or removed from one of the
recorded ranges, or one of the actors that it has reached changes. A lookup that no index serves is
recorded as a read of the whole class. Recording changes no result.
"""

from collections.abc import Callable, Mapping
from typing import Any, cast

from attrs import define, field, frozen

from .. import _native
from ..errors import LimitExceeded
from .index_paths import Path
from .indexes import DeclaredIndex
from .lookups import Lookup, Search


@frozen
class ReadRange:
    """The entries of an index from `start` to before `end`."""

    actor_type: int
    index_name: str
    start: bytes
    end: bytes


@define
class TrackedIndex:
    """Has the methods by which lookups read an index, and reports the range that each has covered."""

    index: _native.Index
    declared: DeclaredIndex
    instances: Mapping[bytes, Any]
    note: Callable[[bytes, bytes], None]

    def keys(self, start: bytes, end: bytes, is_backward: bool, count: int) -> list[bytes]:
        """Return the first keys of a range. Nothing beyond a full page can change them."""
        keys = self.index.keys(start, end, is_backward, count)
        if keys and len(keys) == count:
            last = self.index.entry(keys[-1], self.instances[keys[-1]])
            if is_backward:
                start = last
            else:
                end = last + b"\0"  # No byte string lies between the two.
        self.note(start, end)
        return keys

    def keys_of(self, value: object, count: int) -> list[bytes] | None:
        """Return the first keys with a value, or None if the index cannot encode it by itself."""
        if self.index.keys_of(value, 0) is None:
            return None
        start, end = self.declared.fields[0].bounds(value)
        return self.keys(start, end, False, count)

    def count(self, start: bytes, end: bytes, enough: int) -> int:
        """Return the number of entries in a range, up to `enough`."""
        self.note(start, end)
        return self.index.count(start, end, enough)


@define
class TrackedLookup(Lookup):
    """The lookups of one actor type in a live query."""

    reads: set[Any] = field(kw_only=True)
    """It gets (actor type id, key) for a key that was looked for, and (id, None) for a scan."""
    ranges: list[ReadRange] = field(kw_only=True)

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self.indexes = {name: self._tracked(name) for name in self.indexes}

    def _tracked(self, name: str) -> _native.Index:
        id = self.actor.id
        ranges = self.ranges

        def note(start: bytes, end: bytes) -> None:
            ranges.append(ReadRange(id, name, start, end))

        index = TrackedIndex(self.indexes[name], self._declared[name], self.state.actors[id], note)
        return cast(_native.Index, index)

    def _note_whole_class(self) -> None:
        self.reads.add((self.actor.id, None))

    def count(self, filters: dict[str, Any]) -> int:
        if not filters:
            self._note_whole_class()
        return super().count(filters)

    def _all(self, search: Search) -> list[Any]:
        self._note_whole_class()
        return super()._all(search)

    def _by_listed_keys(self, keys: list[bytes], search: Search) -> list[Any]:
        self.reads.update((self.actor.id, key) for key in keys)
        return super()._by_listed_keys(keys, search)

    def _smallest(self, paths: list[Path]) -> tuple[int, Path | None]:
        # These counts only choose the plan, and every plan has the same result.
        noted = len(self.ranges)
        smallest = super()._smallest(paths)
        del self.ranges[noted:]
        return smallest

    def _too_many(self, search: Search) -> LimitExceeded:
        self._note_whole_class()  # Any change may make another plan small enough.
        return super()._too_many(search)
