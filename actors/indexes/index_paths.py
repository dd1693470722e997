"""The ranges of one index that hold every actor which meets some conditions.

An index serves equality on its first fields, and then a range or an order on the next. A path may
hold actors that do not meet the conditions, unless it `is_exact`.
"""

from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from typing import Any, NamedTuple

from attrs import define

from .. import _native
from ..schema.routes import ActorType
from .criteria import Condition, Cursor, Order, comparable, incomparable
from .indexes import END, PRESENT, DeclaredIndex, IndexedField, is_nan, sortable_key

RANGES_MAX = 1_000
"""Several `__in` multiply. Beyond this, a later one is checked for each actor instead."""
FIRST_BATCH = 256
NUMBERS: dict[type, tuple[type, ...]] = {int: (bool, float, Decimal), Decimal: (int,)}
"""The other types that an index compares exactly with its own."""


class Range(NamedTuple):
    """The entries from `start` to before `end`."""

    fixed: tuple[bytes, ...]
    """The encodings of the first fields, which all of them share."""
    start: bytes
    end: bytes


class Exhausted(Exception):
    """A walk has used up its budget, and the index has more."""


@define
class Path:
    """Some ranges of an index, in which the same number of fields are fixed."""

    actor: ActorType
    declared: DeclaredIndex
    index: _native.Index
    ranges: list[Range]
    fixed_count: int
    is_narrowed: bool
    """Whether any condition has shaped it."""
    is_exact: bool

    def count(self, enough: int) -> int:
        """The number of its actors, or `enough` if there are more."""
        total = 0
        for _, start, end in self.ranges:
            total += self.index.count(start, end, enough - total)
        return total

    def sorted_fields(self, order: Order) -> tuple[int, int] | None:
        """The index's fields, as a slice, by which each range is in this order: all of the order,
        or its beginning. None if reading in index order does not help."""
        names = self.declared.names
        if not order.fields:
            return (len(names), len(names)) if self.fixed_count == len(names) else None
        if not self.declared.is_ordered or order.fields[0] not in names[: self.fixed_count + 1]:
            return None
        first = last = names.index(order.fields[0])
        for name, field, is_descending in zip(names[first:], *order, strict=False):
            if name != field or is_descending != order.descending[0]:
                break
            last += 1
        return (first, last) if last > self.fixed_count or last == len(names) else None

    def has_whole(self, order: Order) -> bool:
        """Whether each range is in exactly this order, so that no ties are left to sort."""
        first, last = self.sorted_fields(order) or (0, 0)
        return (
            last == len(self.declared.names)
            and last - first == len(order.fields)
            and order.descending[-1] == order.descending[0]
        )

    def walk(
        self,
        within: Range,
        budget: list[int],
        is_backward: bool = False,
        batch: int | None = None,
    ) -> Iterator[Any]:
        """The actors of a range. Each costs one of `budget[0]`; raises Exhausted."""
        batch, fields = batch or FIRST_BATCH, self.declared.names
        while within.start < within.end:
            wanted = min(batch, budget[0]) or 1
            keys = self.index.keys(within.start, within.end, is_backward, wanted)
            if keys and not budget[0]:
                raise Exhausted
            budget[0] -= len(keys)
            actors = _native.reach_actors(self.actor.cls, keys)
            yield from actors
            if len(keys) < wanted:
                return
            last = Cursor([getattr(actors[-1], name) for name in fields], actors[-1].key)
            within, batch = self.beyond(within, 0, last, is_backward), 2 * batch

    def beyond(
        self, within: Range, first: int, cursor: Cursor, is_backward: bool, *, by_key: bool = True
    ) -> Range:
        """What is left of a range after a cursor, whose values are of the fields from `first` on.
        Unless `by_key`, all actors with those values are left."""
        low = high = b"".join(within.fixed[:first])
        for field, value in zip(self.declared.fields[first:], cursor.values, strict=False):
            start, end = _bounds(field, value)
            low, high = low + start, low + end
            if start == end:  # The value lies between two integers.
                break
        else:
            if by_key:
                high = low + sortable_key(self.actor.key, self.actor.encode_key(cursor.key))
                low = high + b"\0"
        if is_backward:
            return Range(within.fixed, within.start, min(within.end, high))
        return Range(within.fixed, max(within.start, low), within.end)


def path_of(
    actor: ActorType, declared: DeclaredIndex, index: _native.Index, conditions: list[Condition]
) -> Path:
    """The narrowest path through this index."""
    prefixes: list[tuple[bytes, ...]] = [()]
    used: list[tuple[IndexedField, Condition]] = []
    ranges: list[Range] = []
    fixed_count = 0
    for field in declared.fields:
        tests = [test for test in conditions if test.field == field.name]
        equal = next((test for test in tests if test.choices is not None), None)
        points = _points(field, equal.choices or ()) if equal else []
        if len(prefixes) > 1 and len(prefixes) * len(points) > RANGES_MAX:
            equal = None
        if equal:
            used.append((field, equal))
            fixed_count += 1
            if field is not declared.fields[-1]:
                prefixes = [(*prefix, start) for prefix in prefixes for start, _ in points]
                continue
        limits = [test for test in tests if test is not equal and test.operator != "in"]
        limits = limits if equal or declared.is_ordered else []
        used += [(field, test) for test in limits]
        low, high = _span(field, limits)
        for prefix in prefixes:
            base = b"".join(prefix)
            for start, end in points if equal else [(b"", END)]:
                fixed = (*prefix, start) if equal else prefix
                if max(start, low) < min(end, high):
                    ranges.append(Range(fixed, base + max(start, low), base + min(end, high)))
        break
    is_exact = len(used) == len(conditions) and all(_is_exact(*pair) for pair in used)
    return Path(actor, declared, index, ranges, fixed_count, bool(used), is_exact)


def exact_prefix(declared: DeclaredIndex, values: Iterable[Any]) -> bytes | None:
    """How the entries with these first values begin; None if that takes a `Path`."""
    prefix = b""
    for field, value in zip(declared.fields, values, strict=False):
        if type(comparable(value)) is not field.kind:
            return None
        try:
            prefix += field.encode(value)
        except TypeError:
            return None
    return prefix


def _points(field: IndexedField, values: Sequence[Any]) -> list[tuple[bytes, bytes]]:
    spans = (_bounds(field, value) for value in values if not is_nan(value))
    return sorted({start: end for start, end in spans if start < end}.items())


def _span(field: IndexedField, conditions: list[Condition]) -> tuple[bytes, bytes]:
    start, end = b"", END
    for condition in conditions:
        if is_nan(condition.value):
            return END, END
        first, above = _bounds(field, condition.value)
        low, high = {
            "": (first, above),
            "gt": (above, END),
            "gte": (first, END),
            "lt": (PRESENT, first),
            "lte": (PRESENT, above),
        }[condition.operator]
        start, end = max(start, low), min(end, high)
    return start, end


def _bounds(field: IndexedField, value: Any) -> tuple[bytes, bytes]:
    try:
        return field.bounds(value)
    except TypeError as error:
        raise incomparable(field.name, value, error) from None


def _is_exact(field: IndexedField, condition: Condition) -> bool:
    """The index converts a value to its own type, which may make unequal values equal."""
    kinds = (field.kind, type(None), *NUMBERS.get(field.kind, ()))
    values = (condition.value,) if condition.choices is None else condition.choices
    return all(type(comparable(value)) in kinds for value in values)
