"""Finds and reads the *path* through an index: the ranges that hold every actor which meets some
conditions.

An index serves equality on its first fields, which are then *fixed*, and a range or an order on the
next field. A path may also hold actors that do not meet the conditions, unless it `is_exact`. A
*level* is the set of entries that have the same values in some leading fields.

For an index on (status, price), `status__in=["open", "paid"], price__lt=100` gives two ranges, with
one fixed field:

    from "open" to before "open" + 100
    from "paid" to before "paid" + 100

An entry is the encodings of its fields, followed by that of its actor's key (sortable.py). A *span*
is a pair (start, end) of such bytes, without its end, and adding a prefix to both narrows it to the
entries with that prefix. Within a field, PRESENT is above None and below every other value, and END
is above all values. A *cursor* has the values and the key of the last actor of the previous page.
`descending` has a direction for each field of an order, and a last one for the key.

`path_of` makes a path from the conditions. `Path.walk` reads one of its ranges in pages of growing
size (`_pages`), and `Path._page` reads each page from the index.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, groupby
from operator import attrgetter
from typing import Any, NamedTuple

from attrs import define

from .. import _native
from .criteria import AMONG, STARTS_WITH, Condition, Cursor, Order, incomparable
from .indexed_fields import IndexedField
from .indexes import DeclaredIndex
from .keys import TOP, KeyOrder, Span
from .sortable import END, PRESENT, is_nan

RANGES_MAX = 1_000
"""The most ranges in a path. Several `__in` conditions multiply, and beyond this number a later one
is checked for each actor instead."""
FIRST_BATCH = 256
"""How many actors a walk reads at first, unless it is told. Each further read takes twice as
many."""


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

    keys: KeyOrder
    declared: DeclaredIndex
    index: _native.Index
    ranges: list[Range]
    fixed_count: int
    is_narrowed: bool
    """Whether any condition has narrowed the ranges."""
    is_exact: bool
    """Whether every actor in the ranges meets all conditions."""

    def count(self, enough: int) -> int:
        """Count the path's actors, but stop at `enough`."""
        total = 0
        for _, start, end in self.ranges:
            total += self.index.count(start, end, enough - total)
        return total

    def is_usable(self, order: Order) -> bool:
        """Return whether this path can deliver actors in this order.

        Only an index on a collection may be unable to. It has an entry for each item, so it repeats
        an actor unless the item is fixed. Nor can it order actors by their whole collections.
        """
        at = self.declared.collection_at
        return at is None or (at < self.fixed_count and self.declared.names[at] not in order.fields)

    def sorted_fields(self, order: Order) -> tuple[int, int] | None:
        """Return the positions (first, end) of the index's fields that give this order, or its
        beginning. Returns None if reading in the index's order does not help.

        For an index on (status, price) with a fixed status, an order by (price, age) gives (1, 2).
        """
        names = self.declared.names
        if not order.fields:
            # The order is by key, which the entries have only if all fields are fixed.
            return (len(names), len(names)) if self.fixed_count == len(names) else None
        if not self.declared.is_ordered or order.fields[0] not in names[: self.fixed_count + 1]:
            return None
        first = end = names.index(order.fields[0])
        for name, field, is_descending in zip(
            names[first:], order.fields, order.descending, strict=False
        ):
            if name != field or is_descending != order.descending[0]:
                break
            end += 1
        # A fixed field has one value throughout a range, so it sorts nothing. The index helps only
        # if the match goes beyond the fixed fields, or leaves nothing but the key.
        return (first, end) if end > self.fixed_count or end == len(names) else None

    def has_whole(self, order: Order, *, may_mix: bool) -> bool:
        """Return whether each range can be read in exactly this order, so that no ties are left to
        sort. The order's fields must be the index's last ones, and all before them must be fixed.
        `may_mix` allows an order that has both ascending and descending fields."""
        first = len(self.declared.names) - len(order.fields)
        return (
            0 <= first <= self.fixed_count
            and self.declared.names[first:] == order.fields
            and (self.declared.is_ordered or not order.fields)
            and (may_mix or len({*order.descending}) == 1)
        )

    def walk(
        self,
        within: Range,
        budget: list[int],
        descending: tuple[bool, ...] | None = None,
        after: Cursor | None = None,
        batch: int | None = None,
    ) -> Iterator[Any]:
        """Yield the actors of a range. Each costs one unit of `budget[0]`, and Exhausted is raised
        when that is used up.

        `descending` and the cursor refer to the index's last fields and the key. The fields before
        those are fixed.
        """
        names = self.declared.names
        descending = descending or (False,) * (len(names) + 1)
        if (at := self.declared.collection_at) is not None:
            # A cursor is made from an actor, which does not tell which item of its collection was
            # reached. So keep only the directions of the fields after the collection, and of the
            # key.
            descending = descending[at - len(names) :]
        first = len(names) + 1 - len(descending)  # The field that `descending[0]` refers to.
        # In an index without fields, each entry begins with PRESENT.
        base = b"".join(within.fixed[:first]) if names else PRESENT
        page = partial(self._page, base, (within.start, within.end), descending)
        if batch == 0:
            return iter(page(after, 0))  # This reads nothing, but raises for a wrong cursor.
        return chain.from_iterable(_pages(page, names[first:], after, batch or FIRST_BATCH, budget))

    def from_values(
        self, within: Range, first: int, values: Sequence[Any], is_backward: bool
    ) -> Range:
        """Return the part of a range that begins at the actors with these values, and goes on in
        the direction of reading. The values are those of the fields from position `first` on."""
        low, high = self._level(b"".join(within.fixed[:first]), first, values)
        if is_backward:
            return Range(within.fixed, within.start, min(within.end, high))
        return Range(within.fixed, max(within.start, low), within.end)

    def _page(
        self,
        base: bytes,
        span: Span,
        descending: tuple[bool, ...],
        after: Cursor | None,
        count: int,
    ) -> list[Any]:
        """Return the first `count` actors after the cursor, in a span whose entries all begin with
        `base`.

        An index is read in one direction at a time. Take an order by ascending status and
        descending price: a forward read has the statuses right, but each status's prices reversed.
        The *outer* fields are the leading ones with the first direction, and divide the span into
        levels. The others are the *inner* fields. A page then has up to three pieces:

        1. The rest of the cursor's level, which a recursive call reads in the inner direction.
        2. Some whole levels, which take one read, and are then turned around.
        3. The start of a last level, which takes another recursive call.
        """
        start, end = span
        is_backward = descending[0]
        outer_count = _leading(descending)
        inner_descending = descending[outer_count:]
        is_mixed = outer_count < len(descending)
        first = len(self.declared.names) + 1 - len(descending)  # The first outer field.
        found = list[Any]()
        # Skip what precedes the cursor. With mixed directions, the rest of the cursor's level is a
        # page of its own. Otherwise the cursor's key says where to go on within that level.
        if after is not None:
            low, high = self._level(base, first, after.values[:outer_count])
            if is_mixed and low < high:
                inner_cursor = Cursor(after.values[outer_count:], after.key)
                level_span = max(start, low), min(end, high)
                found = self._page(low, level_span, inner_descending, inner_cursor, count)
            elif low < high:
                key_start, key_end = self.keys.span(after.key)
                low, high = low + key_start, low + key_end
            if is_backward:
                end = min(end, low)
            else:
                start = max(start, high)
        if start >= end or len(found) == count:
            return found
        keys = self.index.keys(start, end, is_backward, count - len(found))
        actors = _native.reach_actors(self.keys.actor.cls, keys)
        if not is_mixed or not actors:
            return found + actors
        names = self.declared.names[first:]
        levels = _levels(actors, names[:outer_count])
        # If the page is full, its last level may have been cut off at the wrong end, so that level
        # is read again below. The whole levels only need their inner fields turned around.
        actor_of_cut_level = None
        if len(found) + len(actors) == count:
            actor_of_cut_level = levels.pop()[0]
        for level in levels:
            level.reverse()
            if len(inner_descending) == 1:  # Only the key has the other direction.
                found += level
            else:
                found += _arranged(level, names[outer_count:], inner_descending)
        if actor_of_cut_level is not None:
            outer_values = [getattr(actor_of_cut_level, name) for name in names[:outer_count]]
            low, high = self._level(base, first, outer_values)
            level_span = max(start, low), min(end, high)
            found += self._page(low, level_span, inner_descending, None, count - len(found))
        return found

    def _level(self, base: bytes, first: int, values: Sequence[Any]) -> Span:
        """Return the span of the entries that begin with `base`, and then have these values in the
        fields from position `first` on."""
        low, high = base, base + TOP
        for field, value in zip(self.declared.fields[first:], values, strict=False):
            start, end = _bounds(field, value)
            low, high = low + start, low + end
            if start == end:  # No entry has the value, as for 2.5 in an integer field.
                break
        return low, high


def smallest_of(paths: Sequence[Path], enough: int) -> tuple[int, Path | None]:
    """Return the size of the path with the fewest actors, and that path. The first one wins a tie.
    Counting stops at `enough`, which is also the size if there are no paths."""
    size, smallest = enough, None
    for path in paths:
        if (count := path.count(size)) < size or smallest is None:
            size, smallest = count, path
    return size, smallest


def _pages(
    page: Callable[[Cursor | None, int], list[Any]],
    names: tuple[str, ...],
    after: Cursor | None,
    batch: int,
    budget: list[int],
) -> Iterator[list[Any]]:
    """Yield a range's actors in growing pages, and charge them to `budget[0]`. `names` are the
    fields from which the cursor for the next page is made."""
    while True:
        # Once the budget is used up, read one actor only to learn whether the range has more.
        wanted = min(batch, budget[0]) or 1
        actors = page(after, wanted)
        if actors and not budget[0]:
            raise Exhausted
        budget[0] -= len(actors)
        yield actors
        if len(actors) < wanted:
            return
        after = Cursor([getattr(actors[-1], name) for name in names], actors[-1].key)
        batch *= 2


def _leading(descending: tuple[bool, ...]) -> int:
    """Return how many leading fields have the same direction as the first."""
    opposite = not descending[0]
    return descending.index(opposite) if opposite in descending else len(descending)


def _levels(actors: list[Any], names: tuple[str, ...]) -> list[list[Any]]:
    """Group adjacent actors that have the same values in these fields."""
    return [[*level] for _, level in groupby(actors, attrgetter(*names))]


def _arranged(actors: list[Any], names: tuple[str, ...], descending: tuple[bool, ...]) -> list[Any]:
    """Put actors into an order with mixed directions. They arrive sorted by all fields in the first
    direction, so each level of the leading fields is reversed, and then arranged in turn."""
    leading = _leading(descending)
    if leading == len(descending):
        return actors
    rest = names[leading:], descending[leading:]
    levels = _levels(actors, names[:leading])
    return [actor for level in levels for actor in _arranged(level[::-1], *rest)]


def path_of(
    keys: KeyOrder, declared: DeclaredIndex, index: _native.Index, conditions: list[Condition]
) -> Path:
    """Return the narrowest path through this index."""
    # Go through the fields in order. Each equality extends the prefixes, one for each of its
    # values. The first field without one, or else the last field, turns the prefixes into ranges.
    prefixes: list[tuple[bytes, ...]] = [()]
    used: list[tuple[IndexedField, Condition]] = []  # The conditions that shape the ranges.
    ranges = [] if declared.fields else [Range((), PRESENT, END)]
    fixed_count = 0
    for field in declared.fields:
        tests = [test for test in conditions if field.serves(test.field, test.operator)]
        # An equality is a condition that lists its values: `=`, `__in` or `__contains`.
        equality = next((test for test in tests if test.choices is not None), None)
        value_spans = _value_spans(field, equality.choices or ()) if equality else []
        if len(prefixes) > 1 and len(prefixes) * len(value_spans) > RANGES_MAX:
            equality = None
        if equality:
            used.append((field, equality))
            fixed_count += 1
            if field is not declared.fields[-1]:
                prefixes = [(*prefix, start) for prefix in prefixes for start, _ in value_spans]
                continue
        # The other conditions on this field bound each range. An index that is not ordered can
        # apply them only to the values of an equality.
        limits: list[Condition] = []
        if equality or declared.is_ordered:
            limits = [test for test in tests if test is not equality and test.operator != "in"]
        used += [(field, test) for test in limits]
        low, high = _span(field, limits)
        if not equality:
            value_spans = [(b"", END)]  # This one span covers all values of the field.
        for prefix in prefixes:
            base = b"".join(prefix)
            for start, end in value_spans:
                fixed = (*prefix, start) if equality else prefix
                if max(start, low) < min(end, high):
                    ranges.append(Range(fixed, base + max(start, low), base + min(end, high)))
        break
    # If all fields are fixed, the entries are sorted by key, so conditions on the key narrow them
    # too. Such a condition has the operator AMONG, and its value is a `KeySet` (keys.py).
    used_count = len(used)
    if fixed_count == len(declared.fields):
        for test in conditions:
            if test.operator != AMONG:
                continue
            key_spans = test.value.spans
            if len(ranges) == 1 or len(ranges) * len(key_spans) <= RANGES_MAX:
                ranges = [part for within in ranges for part in _cut(within, key_spans)]
                used_count += 1
    is_narrowed = used_count > 0
    is_exact = used_count == len(conditions) and all(_is_exact(*pair) for pair in used)
    return Path(keys, declared, index, ranges, fixed_count, is_narrowed, is_exact)


def _cut(within: Range, spans: list[Span]) -> Iterator[Range]:
    """Yield the parts of a range whose keys are in these spans. All of its fields are fixed."""
    base = b"".join(within.fixed) or PRESENT
    for low, high in spans:
        start, end = max(within.start, base + low), min(within.end, base + high)
        if start < end:
            yield Range(within.fixed, start, end)


def _value_spans(field: IndexedField, values: Sequence[Any]) -> list[tuple[bytes, bytes]]:
    """Return the span of each of these values within a field, sorted and without duplicates."""
    spans = (_bounds(field, value) for value in values if not is_nan(value))
    return sorted({start: end for start, end in spans if start < end}.items())


def _span(field: IndexedField, conditions: list[Condition]) -> tuple[bytes, bytes]:
    """Return the span of a field's encodings that meets all of these conditions."""
    start, end = b"", END
    for condition in conditions:
        if is_nan(condition.value):
            return END, END
        # The entries with the condition's value lie from `first` to before `above`. A range with an
        # upper limit starts at PRESENT, which leaves out None.
        first, above = _bounds(field, condition.value, is_prefix=condition.operator == STARTS_WITH)
        low, high = {
            "": (first, above),
            STARTS_WITH: (first, above),
            "gt": (above, END),
            "gte": (first, END),
            "lt": (PRESENT, first),
            "lte": (PRESENT, above),
        }[condition.operator]
        start, end = max(start, low), min(end, high)
    return start, end


def _bounds(field: IndexedField, value: Any, *, is_prefix: bool = False) -> tuple[bytes, bytes]:
    try:
        return field.prefix_bounds(value) if is_prefix else field.bounds(value)
    except TypeError as error:
        raise incomparable(field.name, value, error) from None


def _is_exact(field: IndexedField, condition: Condition) -> bool:
    """Return whether the index decides this condition as Python's comparison would."""
    values = (condition.value,) if condition.choices is None else condition.choices
    return all(map(field.compares_exactly, values))
