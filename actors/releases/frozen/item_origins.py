"""Finds the stored item from which an upcaster has made each item of a collection.

An upcaster may edit, copy, sort, filter and add items, all at once, so neither position nor identity
tells. The origin of an item is the stored one with which it shares the most values. That is a guess,
but a value that was handed on is itself such a clue. So the guess errs towards a refusal, which
`reinterprets` or `drops` lifts.

The result depends only on the two collections, and takes time in proportion to their size.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from enum import Enum
from itertools import chain, islice
from typing import Any, NamedTuple

from ... import _native
from ...codec.integers import decode_any, encode
from ...codec.records import field_names, is_record
from ...codec.unions import TAG
from ...table import Table

CANDIDATES_MAX = 16
"""How many stored items are compared with one result. Those that share its rarest values come first."""
Match = tuple[list[Any], Any]
"""The stored items that are equally likely to be the origin of a result, and that result."""


class _Leaf(NamedTuple):
    """A scalar inside an item."""

    path: tuple[object, ...]
    encoded: bytes


def as_plain(value: Any) -> Any:
    """An upcaster may return real objects. With `types`, it gets them from the new build's decoder,
    and may hand them on without knowing that they were misread."""
    if isinstance(value, Enum):
        return value.value
    if issubclass(value.__class__, (set, frozenset, deque, Table)):
        return decode_any(_encoded(value))
    if is_record(value.__class__):
        fields = {name: getattr(value, name) for name in field_names(value.__class__)}
        return fields | {TAG: value.__class__.__name__}
    return value


def matches(stored: Any, upcast: Any) -> Iterator[Match]:
    """Pair the items of an upcaster's array or dict with the stored ones. A dict's items are pairs."""
    if issubclass(stored.__class__, dict):
        stored = [*stored.items()]
        upcast = [*upcast.items()]
    if stored == upcast or len(stored) == len(upcast) == 1:
        return (([item], result) for item, result in zip(stored, upcast, strict=True))
    if len(stored) == len(upcast):
        return _matches_of_all(stored, upcast)
    return _matches_of_some(stored, upcast)


def _matches_of_all(stored: list[Any], upcast: list[Any]) -> Iterator[Match]:
    """The number of items is the same, so each has kept its position unless its values say no."""
    before = [[*_leaves(item)] for item in stored]
    after = [[*_leaves(item)] for item in upcast]
    # Where 2 and 3 have become 3 and 4, the 3 that both sides have is no clue.
    converted = {leaf.path for leaf in Counter(chain(*after)) - Counter(chain(*before))}
    index = _Index(before)
    for position, result in enumerate(upcast):
        clues = [leaf for leaf in after[position] if leaf.path not in converted]
        origins = [position]
        if not index.has_all(position, clues):
            origins = index.most_similar(clues)
        yield [stored[origin] for origin in origins], result


def _matches_of_some(stored: list[Any], upcast: list[Any]) -> Iterator[Match]:
    """Items were added or removed, so positions say nothing."""
    before = {_encoded(item): item for item in stored}
    after = {_encoded(item): item for item in upcast}
    yield from (([item], item) for encoded, item in before.items() if encoded in after)
    missing = [item for encoded, item in before.items() if encoded not in after]
    results = [item for encoded, item in after.items() if encoded not in before]
    if not missing or not results:
        return
    index = _Index([[*_leaves(item)] for item in missing])
    matched = [(index.most_similar([*_leaves(result)]), result) for result in results]
    for origins, result in matched:
        if origins:
            yield [missing[origin] for origin in origins], result
    if not any(origins for origins, _ in matched):
        # No value was handed on in its place, but one result shows which fields are left out.
        yield from (([item], results[0]) for item in missing)


class _Index:
    """The positions of the stored items, by their leaves."""

    def __init__(self, items: list[list[_Leaf]]) -> None:
        self._items = [set(leaves) for leaves in items]
        self._holders = defaultdict[_Leaf, list[int]](list)
        for position, leaves in enumerate(self._items):
            for leaf in leaves:
                self._holders[leaf].append(position)

    def has_all(self, position: int, clues: list[_Leaf]) -> bool:
        return self._items[position].issuperset(clues)

    def most_similar(self, clues: list[_Leaf]) -> list[int]:
        """The items that have the most of these leaves; empty if none has any."""
        rarest_first = sorted((self._holders[leaf] for leaf in clues), key=len)
        candidates = islice(chain(*rarest_first), CANDIDATES_MAX)
        shared = {each: len(self._items[each].intersection(clues)) for each in candidates}
        most = max(shared.values(), default=0)
        return [position for position, count in shared.items() if count == most]


def _leaves(value: Any, path: tuple[object, ...] = ()) -> Iterator[_Leaf]:
    value = as_plain(value)
    if issubclass(value.__class__, dict):
        for key, item in value.items():
            yield from _leaves(item, (*path, key))
    elif issubclass(value.__class__, list | tuple):
        for position, item in enumerate(map(as_plain, value)):
            # A position tells the parts of a tuple apart, but inner records may have moved too.
            step = None if issubclass(item.__class__, dict) else position
            yield from _leaves(item, (*path, step))
    else:
        yield _Leaf(path, encode(value))


def _encoded(value: object) -> bytes:
    """An upcaster may return a set, whose own order differs between replicas."""
    return _native.with_sorted_sets(encode, value)
