"""Lets invariants reuse the results of `find` and `count` until an actor of that class changes.

An invariant method runs for each actor after each step, and mostly asks what it has asked before.
Handlers never see the cache.
"""

import sys
from collections.abc import Callable
from enum import Enum
from typing import Any

from attrs import define, field

from .. import _native
from ..indexes.lookups import Lookup, OrderBy
from ..machine.machine import Machine

PLAIN_TYPES = frozenset((str, int, bool, bytes, type(None)))


@define
class CachedLookup(Lookup):
    """The lookups of one actor type. Its owner clears `results` when such an actor changes."""

    changes_count: Callable[[], int]
    """Returns how many changes the running transaction has made."""
    results: dict[str, Any] = field(factory=dict[str, Any])

    def find(
        self, filters: dict[str, Any], order_by: OrderBy, limit: int | None, after: Any
    ) -> list[Any]:
        question = self._question("find", filters, order_by, limit, after)
        if question and question in self.results:
            return _native.reach_actors(self.actor.cls, self.results[question])
        found = super().find(filters, order_by, limit, after)
        if question:
            self.results[question] = [self.actor.encode_key(each.key) for each in found]
        return found

    def count(self, filters: dict[str, Any]) -> int:
        if not (question := self._question("count", filters)):
            return super().count(filters)
        if question not in self.results:
            self.results[question] = super().count(filters)
        return self.results[question]

    def _question(self, method: str, filters: dict[str, Any], *others: Any) -> str | None:
        """Return a lookup's cache key, or None if the invariant has written to the state, or `repr`
        may not identify a value."""
        for value in (*filters.values(), *others):
            for item in value if type(value) in (list, tuple, set) else (value,):
                if item.__class__ not in PLAIN_TYPES and not isinstance(item, Enum):
                    return None
        return None if self.changes_count() else f"{method}{filters}{others}"


def cached_lookups(machine: Machine) -> dict[type, Lookup]:
    """The lookups of the indexed classes, for the machine's current context. A scan has no limit,
    as in `Machine.read`."""
    state, rules = machine.state, machine.active_rules
    transaction: Any = machine._executor.transaction  # pyright: ignore[reportPrivateUsage]
    actors = ((machine.app.actor_types[id], of) for id, of in (machine.indexes or {}).items())
    return {
        actor.cls: CachedLookup(
            actor, state, indexes, sys.maxsize, rules, transaction.changes_count
        )
        for actor, indexes in actors
        if indexes
    }
