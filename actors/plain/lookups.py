"""`all` and `find` of plain actors: which index serves a lookup, and how far it may scan.

The result of `find` is defined without indexes: the actors that meet the conditions, in the order of
(`order_by`, key), after the cursor. An index only affects how many actors are examined.
Quarantined actors are never found, since replicas may disagree about them.
"""

import operator
from collections import deque
from collections.abc import Callable, Iterator
from enum import Enum
from itertools import islice
from typing import Any, NamedTuple

from attrs import define

from .. import _native
from ..errors import ContextMisuse, LimitExceeded
from ..machine_state.state import State
from ..protocol.plain_text import shown
from ..schema.routes import ActorType
from ..schema.text_keys import text_of_key
from ..transaction.shapes import field_names
from .indexes import END, PRESENT, is_nan, sortable_key

SCAN_MAX = 100_000
"""The most actors that one lookup may examine. Changing it needs a new rule."""
FEW = 256
"""Up to this many actors with one value are sorted instead of scanning the `order_by` index."""
OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "": operator.eq,
    "gt": operator.gt,
    "gte": operator.ge,
    "lt": operator.lt,
    "lte": operator.le,
}


class Condition(NamedTuple):
    """`field__operator=value`."""

    field: str
    operator: str
    value: Any

    def holds_for(self, actor: object) -> bool:
        """None never matches a range, and NaN matches nothing."""
        value = _comparable(getattr(actor, self.field))
        if _is_container(value) and not _is_container(self.value) and self.value is not None:
            raise ContextMisuse(
                f"find compares the whole of {self.field}, not its items: to look actors up by an "
                "item such as a tag, keep their keys in an actor for that tag"
            )
        if (value is None and self.operator) or is_nan(value) or is_nan(self.value):
            return False
        if self.operator:
            _check_has_order(self.field, value)
        try:
            return OPERATORS[self.operator](value, _comparable(self.value))
        except TypeError as error:
            raise _incomparable(self.field, self.value, error) from None


def _incomparable(field: str, value: object, error: Exception) -> ContextMisuse:
    return ContextMisuse(f"find: {field} cannot be compared with {shown(value)}: {error}")


def _check_has_order(field: str, value: object) -> None:
    """Python compares NaN and sets without an error, but not in a total order."""
    if is_nan(value) or issubclass(type(value), set | frozenset):
        raise ContextMisuse(
            f"find: {shown(value)} has no place in an order by {field}: use another field, or store "
            "None for an unknown number"
        )


def _is_container(value: object) -> bool:
    return isinstance(value, list | tuple | set | frozenset | dict | deque)


def _is_pair(value: Any) -> bool:
    return type(value) in (tuple, list) and len(value) == 2


def _comparable(value: Any) -> Any:
    return value.value if isinstance(value, Enum) else value


def _sorted(actors: list[Any], field: str, is_backward: bool, after: Any) -> list[Any]:
    def rank(value: Any, key: Any) -> tuple[Any, ...]:
        _check_has_order(field, value)
        return value is not None, _comparable(value), text_of_key(key)

    def rank_of(actor: Any) -> tuple[Any, ...]:
        return rank(getattr(actor, field) if field else None, actor.key)

    try:
        if after is not None:
            cursor = rank(*after) if field else rank(None, after)
            is_next = operator.lt if is_backward else operator.gt
            actors = [actor for actor in actors if is_next(rank_of(actor), cursor)]
        return sorted(actors, key=rank_of, reverse=is_backward)
    except TypeError as error:
        raise ContextMisuse(f"find: cannot order by {field or 'key'}: {error}") from None


@define
class Lookup:
    """The lookups of one actor type in the running transaction."""

    actor: ActorType
    state: State
    indexes: dict[str, _native.Index]
    scan_max: int

    def all(self) -> list[Any]:
        """All actors, in creation order."""
        instances, quarantined = self.state.actors[self.actor.id], self.state.quarantined
        if len(instances) > self.scan_max:
            raise self._too_many()
        keys = list(instances)
        if quarantined:
            keys = [key for key in keys if (self.actor.id, key) not in quarantined]
        return _native.reach_actors(self.actor.cls, keys)

    def find(
        self, filters: dict[str, Any], order_by: str | None, limit: int | None, after: Any
    ) -> list[Any]:
        """See `Actor.find`."""
        conditions = [self._condition(name, value) for name, value in filters.items()]
        field, is_backward = (order_by or "").removeprefix("-"), (order_by or "").startswith("-")
        if self.actor.has_text_keys and field in ("", "key"):
            after = text_of_key(after)  # A key may be a pair itself.
        if field == "key":  # Ties are ordered by key anyway.
            field, after = "", after[1] if _is_pair(after) else after
        elif order_by is not None:
            self._check_field(field)
        if limit is not None and limit < 0:
            raise ContextMisuse("find: the limit is 0 or more")
        if after is not None and field and not _is_pair(after):
            raise ContextMisuse(
                f"find: `after` is ({field}, key) of the last actor of the page before"
            )
        if after is not None and field:
            _check_has_order(field, after[0])
        if not field and type(after) in (tuple, list):
            raise ContextMisuse("find: without `order_by`, `after` is the last actor's key alone")

        def matches(actor: object) -> bool:
            return all(test.holds_for(actor) for test in conditions)

        equal = [test for test in conditions if not test.operator and test.field in self.indexes]
        best = max(
            equal, key=lambda test: self.actor.indexes[test.field].options.is_unique, default=None
        )
        if best is not None and not field:
            cursor = None if after is None else (best.value, after)
            actors = self._walk(best.field, conditions, is_backward, cursor, limit)
        elif self._is_ordered(field) and not (best and self._are_few(best)):
            actors = self._walk(field, conditions, is_backward, after, limit)
        else:
            narrowing = best or next(
                (test for test in conditions if self._is_ordered(test.field)), None
            )
            candidates = (
                self._walk(narrowing.field, conditions, False, None, None)
                if narrowing
                else self.all()
            )
            # First the conditions, which may exclude values that have no order.
            return _sorted([*filter(matches, candidates)], field, is_backward, after)[:limit]
        return list(islice(filter(matches, actors), limit))

    def _condition(self, name: str, value: Any) -> Condition:
        field, _, suffix = name.rpartition("__")
        if not field or suffix not in OPERATORS:
            field, suffix = name, ""
        self._check_field(field)
        if suffix and value is None:
            raise ContextMisuse(f"find: {name} needs a value other than None")
        return Condition(field, suffix, value)

    def _check_field(self, name: str) -> None:
        if name not in self.indexes and name not in field_names(self.actor.cls):
            raise ContextMisuse(
                f"find: {self.actor.name} has no field {name}; write field=value, or "
                "field__gt, __gte, __lt or __lte"
            )

    def _is_ordered(self, name: str) -> bool:
        return name in self.indexes and self.actor.indexes[name].options.is_ordered

    def _are_few(self, equal: Condition) -> bool:
        start, end = self._range(equal.field, [equal])
        return len(self.indexes[equal.field].keys(start, end, False, FEW + 1)) <= FEW

    def _bounds(self, name: str, value: Any) -> tuple[bytes, bytes]:
        try:
            return self.actor.indexes[name].bounds(value)
        except TypeError as error:
            raise _incomparable(name, value, error) from None

    def _range(self, name: str, conditions: list[Condition]) -> tuple[bytes, bytes]:
        start, end = b"", END
        for condition in (test for test in conditions if test.field == name):
            if is_nan(condition.value):
                return END, END
            first, above = self._bounds(name, condition.value)
            low, high = {
                "": (first, above),
                "gt": (above, END),
                "gte": (first, END),
                "lt": (PRESENT, first),
                "lte": (PRESENT, above),
            }[condition.operator]
            start, end = max(start, low), min(end, high)
        return start, end

    def _walk(
        self,
        name: str,
        conditions: list[Condition],
        is_backward: bool,
        after: Any,
        limit: int | None,
    ) -> Iterator[Any]:
        """The actors that meet the conditions on this field, in index order."""
        start, end = self._range(name, conditions)
        left, batch = self.scan_max, limit or FEW
        while start < end:
            if after is not None:
                key = sortable_key(self.actor.key, self.actor.encode_key(after[1]))
                first, above = self._bounds(name, after[0])
                if is_backward:
                    end = min(end, first + key, above)
                else:
                    start = max(start, min(first + key + b"\0", above))
            keys = self.indexes[name].keys(start, end, is_backward, min(batch, left) or 1)
            if not keys:
                return
            if not left:
                raise self._too_many()
            actors = _native.reach_actors(self.actor.cls, keys)
            after, left, batch = (
                (getattr(actors[-1], name), actors[-1].key),
                left - len(keys),
                2 * batch,
            )
            yield from actors

    def _too_many(self) -> LimitExceeded:
        return LimitExceeded(
            f"this lookup would scan more than {self.scan_max:,} actors of {self.actor.name}: declare an "
            "index() on the field that it filters or sorts by, and page with `limit` and `after`"
        )


@define
class CombinedLookup:
    """The lookups of a base class that the App does not list: those of its subclasses, merged."""

    parts: list[Lookup]

    def all(self) -> list[Any]:
        """Class by class, in the App's order."""
        return [actor for part in self.parts for actor in part.all()]

    def find(
        self, filters: dict[str, Any], order_by: str | None, limit: int | None, after: Any
    ) -> list[Any]:
        """See `Actor.find`."""
        found = [one for part in self.parts for one in part.find(filters, order_by, limit, after)]
        field, is_backward = (order_by or "").removeprefix("-"), (order_by or "").startswith("-")
        return _sorted(found, "" if field == "key" else field, is_backward, None)[:limit]
