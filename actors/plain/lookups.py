"""`all` and `find` of plain actors: which index serves a lookup, and how far it may scan.

The result of `find` is defined without indexes: the actors that meet the conditions, in the order of
(`order_by`, key), after the cursor. An index only decides how many actors have to be looked at.
Quarantined actors are never found, since replicas may disagree about them.
"""

import operator
from collections.abc import Callable, Iterator
from enum import Enum
from itertools import islice
from typing import Any, NamedTuple

from attrs import define

from .. import _native
from ..errors import ContextMisuse, LimitExceeded
from ..machine_state.state import State
from ..schema.routes import ActorType, encode_key
from ..transaction.shapes import field_names
from .indexes import END, PRESENT, after_all_with, sortable_key

SCAN_MAX = 100_000
"""How many actors one lookup may look at. It is replicated state: a change is a new rule."""
FEW = 256
"""So many actors with one value are sorted, in place of a walk along the index of `order_by`."""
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
        """None is in no range."""
        value = _comparable(getattr(actor, self.field))
        if _is_container(value) and not _is_container(self.value) and self.value is not None:
            raise ContextMisuse(
                f"find compares the whole of {self.field}, not its items: to look actors up by an "
                "item such as a tag, keep their keys in an actor for that tag"
            )
        is_comparable = value is not None or not self.operator
        return is_comparable and OPERATORS[self.operator](value, _comparable(self.value))


def _is_container(value: object) -> bool:
    return isinstance(value, list | tuple | set | frozenset | dict)


def _comparable(value: Any) -> Any:
    return value.value if isinstance(value, Enum) else value


@define
class Lookup:
    """The lookups of one actor type in the running transaction."""

    actor: ActorType
    state: State
    indexes: dict[str, _native.Index]
    scan_max: int

    def all(self) -> list[Any]:
        """In the order of their creation."""
        instances, quarantined = self.state.actors[self.actor.id], self.state.quarantined
        if len(instances) > self.scan_max:
            raise self._too_many()
        keys = list(instances)
        if quarantined:
            keys = [key for key in keys if (self.actor.id, key) not in quarantined]
        return _native.reach_actors(self.actor.cls, keys)

    def find(
        self, given: dict[str, Any], order_by: str | None, limit: int | None, after: Any
    ) -> list[Any]:
        """See `Actor.find`."""
        conditions = [self._condition(name, value) for name, value in given.items()]
        field, is_backward = (order_by or "").removeprefix("-"), (order_by or "").startswith("-")
        if order_by is not None:
            self._check_field(field)
        if limit is not None and limit < 0:
            raise ContextMisuse("find: the limit is 0 or more")
        if after is not None and field and (type(after) not in (tuple, list) or len(after) != 2):
            raise ContextMisuse(
                f"find: `after` is ({field}, key) of the last actor of the page before"
            )
        if not field and type(after) in (tuple, list):
            raise ContextMisuse("find: without `order_by`, `after` is the last actor's key alone")
        equal = [one for one in conditions if not one.operator and one.field in self.indexes]
        best = max(
            equal, key=lambda one: self.actor.indexes[one.field].options.is_unique, default=None
        )
        if best is not None and not field:
            cursor = None if after is None else (best.value, after)
            actors = self._walk(best.field, conditions, False, cursor, limit)
        elif self._is_ordered(field) and not (best and self._are_few(best)):
            actors = self._walk(field, conditions, is_backward, after, limit)
        else:
            narrowing = best or next(
                (one for one in conditions if self._is_ordered(one.field)), None
            )
            some = (
                self._walk(narrowing.field, conditions, False, None, None)
                if narrowing
                else self.all()
            )
            actors = self._sorted([*some], field, is_backward, after)
        found = (one for one in actors if all(each.holds_for(one) for each in conditions))
        return list(islice(found, limit))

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

    def _range(self, name: str, conditions: list[Condition]) -> tuple[bytes, bytes]:
        start, end = b"", END
        for condition in (one for one in conditions if one.field == name):
            value = self.actor.indexes[name].encode(condition.value)
            low, high = {
                "": (value, after_all_with(value)),
                "gt": (after_all_with(value), END),
                "gte": (value, END),
                "lt": (PRESENT, value),
                "lte": (PRESENT, after_all_with(value)),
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
        """The actors within the conditions on this field, in the order of its index."""
        start, end = self._range(name, conditions)
        left, batch = self.scan_max, limit or FEW
        while True:
            if after is not None:
                key = sortable_key(self.actor.key, encode_key(self.actor.key, after[1]))
                entry = self.actor.indexes[name].encode(after[0]) + key
                start, end = (
                    (start, min(end, entry)) if is_backward else (max(start, entry + b"\0"), end)
                )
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

    def _sorted(self, actors: list[Any], field: str, is_backward: bool, after: Any) -> list[Any]:
        def rank(value: Any, key: Any) -> tuple[Any, ...]:
            return value is not None, _comparable(value), key

        def rank_of(actor: Any) -> tuple[Any, ...]:
            return rank(getattr(actor, field) if field else None, actor.key)

        if after is not None:
            cursor = rank(*after) if field else rank(None, after)
            is_next = operator.lt if is_backward else operator.gt
            actors = [one for one in actors if is_next(rank_of(one), cursor)]
        return sorted(actors, key=rank_of, reverse=is_backward)

    def _too_many(self) -> LimitExceeded:
        return LimitExceeded(
            f"this lookup would scan more than {self.scan_max:,} actors of {self.actor.name}: declare an "
            "index() on the field that it filters or sorts by, and page with `limit` and `after`"
        )
