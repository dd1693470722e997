"""The conditions and the order of a lookup, as they are defined without any index.

A *lookup* is a call of `find` or `count`. The *rank* of a value is a form of it that Python sorts
in the lookup's order.

A `Search` holds the parsed arguments of a lookup. Each `Condition` tests one field of an actor, and
`matcher` combines them into one test that runs in C where it can. An `Order` sorts actors, and
skips those up to a `Cursor`. Throughout, the operator for equality is the empty string.
"""

import operator
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from types import NoneType
from typing import Any, NamedTuple
from uuid import UUID

from .. import _native
from ..codec.datetimes import MOMENTS, at_fixed_offset
from ..errors import ContextMisuse
from ..fields.text_keys import text_of_key
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.plain_text import shown
from ..table import Table
from .sortable import is_nan

IN, AMONG, CONTAINS, STARTS_WITH = "in", "among", "contains", "startswith"
NO_PREFIX = "`__startswith` takes a str for a str, bytes for bytes, or a tuple for a tuple"
ORDERED_AS_THEY_ARE = frozenset({int, str, bytes, bool, date, datetime, timedelta})
"""The types whose values are their own ranks."""
COMPARED_IN_C = ORDERED_AS_THEY_ARE | {float, Decimal, time, UUID, NoneType}
PLAIN_KEYS = frozenset({int, str, bytes})
OPERATIONS = {"lt": 0, "lte": 1, "": 2, "gt": 4, "gte": 5, IN: 6, CONTAINS: 7, STARTS_WITH: 8}
"""The numbers by which conditions.c knows the operators. The comparisons have those of Python's C
API."""
IN_PYTHON = 9
"""The number for a condition that conditions.c leaves to `Condition.holds_for`."""
OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "": operator.eq,
    "gt": operator.gt,
    "gte": operator.ge,
    "lt": operator.lt,
    "lte": operator.le,
}


class Condition(NamedTuple):
    """`field__operator=value`. For IN, the value is a tuple of `comparable` values. Any condition on
    the key has the operator AMONG, and a `KeySet` (keys.py)."""

    field: str
    operator: str
    value: Any

    @property
    def choices(self) -> tuple[Any, ...] | None:
        """The values or items that the condition admits; None for a range or a prefix."""
        if self.operator == IN:
            return self.value
        return (self.value,) if self.operator in ("", CONTAINS) else None

    def holds_for(self, actor: object) -> bool:
        """Return whether the actor meets this condition. None never matches a range, and NaN
        matches nothing."""
        if self.operator == AMONG:
            return self.value.has(getattr(actor, self.field))
        value = comparable(getattr(actor, self.field))
        if self.operator == CONTAINS:
            return self._is_item_of(value)
        if self.operator == STARTS_WITH:
            return value is not None and self._is_prefix_of(value)
        if not self.operator and type(value) in ORDERED_AS_THEY_ARE:
            wanted = comparable(self.value)
            if type(wanted) is type(value):  # The most common case needs no further check.
                return value == wanted
        # Comparing a whole collection with a single value, as in `tags="new"`, would never match,
        # so it is reported as a mistake.
        sample = next(iter(self.value), None) if self.operator == IN else self.value
        if _is_container(value) and not _is_container(sample) and sample is not None:
            if RUNNING_ENTRY.rules.lookups_by_item:
                raise ContextMisuse(
                    f"find compares the whole of {self.field}: to look actors up by one of its "
                    f"items, write {self.field}__contains"
                )
            raise ContextMisuse(
                f"find compares the whole of {self.field}, not its items: to look actors up by an "
                "item such as a tag, keep their keys in an actor for that tag"
            )
        if self.operator == IN:
            return not is_nan(value) and value in self.value
        is_range = self.operator != ""
        if (value is None and is_range) or is_nan(value) or is_nan(self.value):
            return False
        if is_range:
            check_has_order(self.field, value)
        try:
            return OPERATORS[self.operator](value, comparable(self.value))
        except TypeError as error:
            raise incomparable(self.field, self.value, error) from None

    def _is_item_of(self, value: Any) -> bool:
        if not (_is_container(value) or issubclass(value.__class__, Table)) or is_nan(self.value):
            return False
        wanted = comparable(self.value)
        return any(not is_nan(item) and comparable(item) == wanted for item in value)

    def _is_prefix_of(self, value: Any) -> bool:
        prefix = comparable(self.value)
        kinds: tuple[Any, ...] = str, bytes, tuple
        if not any(isinstance(value, kind) and isinstance(prefix, kind) for kind in kinds):
            raise incomparable(self.field, self.value, TypeError(NO_PREFIX))
        return value[: len(prefix)] == prefix


def matcher(conditions: list[Condition]) -> Callable[[object], bool]:
    """A function that tells whether an actor meets all conditions, which it tests in this order."""
    tests = list[tuple[str, int, Any, Condition]]()
    for condition in conditions:
        field, suffix, wanted = condition
        if suffix == IN:
            operation = OPERATIONS[IN]
        else:
            wanted = comparable(wanted)
            # C gets a test only if it can compare the wanted value, and None only for equality.
            is_decided_in_c = (
                type(wanted) in COMPARED_IN_C
                and (wanted is not None or suffix == "")
                and not is_nan(wanted)
            )
            operation = OPERATIONS[suffix] if is_decided_in_c else IN_PYTHON
        tests.append((field, operation, wanted, condition))
    return partial(_native.meets_all, *compared_types(), tuple(tests))


def compared_types() -> tuple[type, type, frozenset[type]]:
    """What conditions.c has to know of Python's types."""
    return Enum, Decimal, COMPARED_IN_C


class Cursor(NamedTuple):
    """The last actor of the page before."""

    values: Sequence[Any]
    """A value for each field of the order."""
    key: Any


class Order(NamedTuple):
    """An order of actors: by these fields, and then by key."""

    fields: tuple[str, ...]
    descending: tuple[bool, ...]
    """Whether the order is descending, for each field and then for the key."""
    rank_key: Callable[[Any], Any] = text_of_key
    """Returns the rank of an actor's key."""

    def sorted(self, actors: list[Any], after: Cursor | None = None) -> list[Any]:
        """Return the actors that follow the cursor, in order."""
        # There is one column of values for each field of the order, and a last one for the keys.
        columns = [[*map(operator.attrgetter(field), actors)] for field in self.fields]
        if _have_uuid_keys(actors) and (after is None or type(after.key) is UUID):
            # Making and comparing UUIDs runs Python code, which is slow. The stored bytes of the
            # keys have the same order, so sort by those.
            columns.append([*map(_native.stored_key, actors)])
            if after is not None:
                after = Cursor(after.values, after.key.bytes)
        else:
            columns.append([*map(operator.attrgetter("key"), actors)])
        # In the fast case, the values are sorted as they are. If they cannot be compared, the
        # general code below words the error.
        if after is None and self._are_plain(columns):
            ranks = [*zip(*columns, strict=True)] if self.fields else columns[0]
            with suppress(TypeError):
                positions = sorted(
                    range(len(ranks)), key=ranks.__getitem__, reverse=self.descending[0]
                )
                return [*map(actors.__getitem__, positions)]
        if after is not None:
            # Rank the cursor along with the actors, as one more row. Its rank is then `ranks[-1]`.
            for column, value in zip(columns, (*after.values, after.key), strict=True):
                column.append(value)
        *field_columns, keys = columns
        field_ranks = map(_ranks, self.fields, field_columns)
        # Turn the columns into rows. An actor's rank is a tuple: its fields' ranks, and its key's.
        ranks = [*zip(*field_ranks, map(self.rank_key, keys), strict=True)]
        try:
            ranked = [*zip(ranks, actors, strict=False)]  # This leaves out the cursor's row.
            if after is not None:
                ranked = [pair for pair in ranked if self._follows(pair[0], ranks[-1])]
            if len(set(self.descending)) == 1:
                ranked.sort(key=operator.itemgetter(0), reverse=self.descending[0])
            else:
                # The directions differ. Sorting is stable, so sort by one field at a time, the last
                # first.
                for at, is_descending in reversed([*enumerate(self.descending)]):
                    ranked.sort(key=lambda pair, at=at: pair[0][at], reverse=is_descending)
        except TypeError as error:
            field = ", ".join(self.fields)
            raise ContextMisuse(f"find: cannot order by {field or 'key'}: {error}") from None
        return [actor for _, actor in ranked]

    def _are_plain(self, columns: list[list[Any]]) -> bool:
        """Whether the values and the keys are their own ranks, and all have one direction."""
        *values, keys = columns
        for column in values:
            if not ORDERED_AS_THEY_ARE.issuperset(map(type, column)):
                return False
        opposite_direction = not self.descending[0]
        is_uniform = opposite_direction not in self.descending
        return (
            is_uniform and self.rank_key is text_of_key and PLAIN_KEYS.issuperset(map(type, keys))
        )

    def is_after(self, actor: object, cursor: Cursor) -> bool:
        """Whether the actor belongs to a later page."""
        return bool(self.sorted([actor], cursor))

    def _follows(self, rank: tuple[Any, ...], last: tuple[Any, ...]) -> bool:
        """Return whether `rank` comes after `last` in this order."""
        for ours, theirs, is_descending in zip(rank, last, self.descending, strict=True):
            if ours != theirs:
                return ours < theirs if is_descending else ours > theirs
        return False


class Search(NamedTuple):
    """The arguments of `find`."""

    conditions: list[Condition]
    order: Order
    limit: int | None
    after: Cursor | None


def _have_uuid_keys(actors: list[Any]) -> bool:
    """Whether each actor's `key` is its stored UUID. A lookup on a base class mixes classes, and a
    mixin may have hidden `key`."""
    if not actors or actors[0].__key_type__ is not UUID:
        return False
    classes: set[Any] = {*map(type, actors)}
    own_key = vars(_native.ActorBase)["key"]
    return all(cls.__key_type__ is UUID and cls.key is own_key for cls in classes)


def _ranks(field: str, values: list[Any]) -> list[Any]:
    """Return the ranks of a field's values. Unless the values are their own ranks, each rank is a
    pair that begins with False for None, so that None sorts first."""
    if {*map(type, values)} <= ORDERED_AS_THEY_ARE and not _native.may_hold_local_time(values):
        return values
    for value in values:
        check_has_order(field, value)
    return [(value is not None, comparable(value)) for value in values]


def incomparable(field: str, value: object, error: Exception) -> ContextMisuse:
    """The error for a value of the wrong type."""
    return ContextMisuse(f"find: {field} cannot be compared with {shown(value)}: {error}")


def check_has_order(field: str, value: object) -> None:
    """Refuse a NaN or a set. Python compares them without an error, but not in a total order."""
    if is_nan(value) or issubclass(type(value), set | frozenset):
        raise ContextMisuse(
            wordings.NO_ORDER.text(RUNNING_ENTRY.rules, field=field, value=shown(value))
        )


def comparable(value: Any) -> Any:
    """Return the form in which a value is compared. An enum compares as its value does, and a
    datetime as its instant, also inside a tuple."""
    if value.__class__ in MOMENTS and value.tzinfo is not UTC and RUNNING_ENTRY.keeps_zones:
        return at_fixed_offset(value)
    if issubclass(value.__class__, tuple) and RUNNING_ENTRY.rules.lookups_by_item:
        return tuple(map(comparable, value))
    return value.value if isinstance(value, Enum) else value


def _is_container(value: object) -> bool:
    return isinstance(value, list | tuple | set | frozenset | dict | deque)
