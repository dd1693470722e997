"""Lookups that record what their results depend on, for live queries.

Guarantees: a lookup's result stays the same until an entry is added to or removed from one of the
recorded ranges, or one of the actors that it has reached changes. A lookup that no index serves is
recorded as a read of the whole class. Recording changes no result.
"""

from collections.abc import Sequence
from typing import Any, cast

from attrs import define, field

from .. import _native
from ..errors import LimitExceeded
from .criteria import Search
from .index_paths import Path
from .lookups import Lookup

ReadRange = tuple[int, str, bytes, bytes]
"""An actor type, the name of an index, and its entries from the first bound to before the second."""


@define
class Reads:
    """What the running live query has read. Each query of a machine empties and reuses it."""

    actors: set[tuple[int, bytes | None]] = field(factory=set[tuple[int, bytes | None]])
    """The type and the key of each actor that was looked for. The key None stands for all."""
    ranges: list[ReadRange] = field(factory=list[ReadRange])


@define
class TrackedIndex:
    """Has the methods by which lookups read an index, and reports the range that each has covered."""

    index: _native.Index
    actor_type: int
    name: str
    ranges: list[ReadRange]

    def keys(self, start: bytes, end: bytes, is_backward: bool, count: int) -> list[bytes]:
        """Return the first keys of a range. Nothing beyond a full page can change them."""
        keys, last = self.index.page(start, end, is_backward, count)
        if last is not None:
            if is_backward:
                start = last
            else:
                end = last + b"\0"  # No byte string lies between the two.
        self.ranges.append((self.actor_type, self.name, start, end))
        return keys

    def encoding(self, field: int, value: object) -> bytes | None:
        """Return the bytes of a value, which reads nothing."""
        return self.index.encoding(field, value)

    def count(self, start: bytes, end: bytes, enough: int) -> int:
        """Return the number of entries in a range, up to `enough`."""
        self.ranges.append((self.actor_type, self.name, start, end))
        return self.index.count(start, end, enough)


@define
class TrackedLookup(Lookup):
    """The lookups of one actor type in live queries."""

    reads: Reads = field(kw_only=True)

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self._read_ranges = self.reads.ranges
        self.indexes = {name: self._tracked(name) for name in self.indexes}

    def _tracked(self, name: str) -> _native.Index:
        index = TrackedIndex(self.indexes[name], self.actor.id, name, self.reads.ranges)
        return cast(_native.Index, index)

    def _note_whole_class(self) -> None:
        self.reads.actors.add((self.actor.id, None))

    def count(self, filters: dict[str, Any]) -> int:
        if not filters:
            self._note_whole_class()
        return super().count(filters)

    def _all(self, search: Search) -> list[Any]:
        self._note_whole_class()
        return super()._all(search)

    def _by_listed_keys(self, keys: list[bytes], search: Search) -> list[Any]:
        self.reads.actors.update((self.actor.id, key) for key in keys)
        return super()._by_listed_keys(keys, search)

    def _smallest(self, paths: Sequence[Path]) -> tuple[int, Path | None]:
        # These counts only choose the plan, and every plan has the same result.
        noted = len(self.reads.ranges)
        smallest = super()._smallest(paths)
        del self.reads.ranges[noted:]
        return smallest

    def _too_many(self, search: Search) -> LimitExceeded:
        self._note_whole_class()  # Any change may make another plan small enough.
        return super()._too_many(search)
