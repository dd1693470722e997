"""Lets invariants reuse the results of `find` and `count` in a simulation, until an actor of the
searched class changes.

An invariant method runs for each actor after each step, and mostly repeats the lookups that it made
after the previous step. Handlers never see the cache.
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
"""The types whose `repr` identifies a value, so that it can be part of a cache key."""


@define
class CachedLookup(Lookup):
    """The lookups of one actor type. `Trial` (run.py) clears `results` when an actor of that type
    changes."""

    changes_count: Callable[[], int]
    """Returns how many changes the running transaction has made."""
    results: dict[str, Any] = field(factory=dict[str, Any])
    """The cached counts, and the encoded keys that each `find` has found, by cache key."""

    def find(
        self, filters: dict[str, Any], order_by: OrderBy, limit: int | None, after: Any
    ) -> list[Any]:
        cache_key = self._cache_key("find", filters, order_by, limit, after)
        if cache_key and cache_key in self.results:
            return _native.reach_actors(self.actor.cls, self.results[cache_key])
        found = super().find(filters, order_by, limit, after)
        if cache_key:
            self.results[cache_key] = [self.actor.encode_key(instance.key) for instance in found]
        return found

    def count(self, filters: dict[str, Any]) -> int:
        if not (cache_key := self._cache_key("count", filters)):
            return super().count(filters)
        if cache_key not in self.results:
            self.results[cache_key] = super().count(filters)
        return self.results[cache_key]

    def _cache_key(self, method: str, filters: dict[str, Any], *options: Any) -> str | None:
        """Return a lookup's cache key, or None if the lookup must not be cached. That is so if the
        invariant has written to the state, or if `repr` may not identify one of the values."""
        for value in (*filters.values(), *options):
            items = value if type(value) in (list, tuple, set) else (value,)
            for item in items:
                if item.__class__ not in PLAIN_TYPES and not isinstance(item, Enum):
                    return None
        return None if self.changes_count() else f"{method}{filters}{options}"


def cached_lookups(machine: Machine) -> dict[type, Lookup]:
    """Create a caching lookup for each indexed class, for the machine's current context. As in
    `Machine.read`, a lookup may scan any number of actors."""
    state, rules = machine.state, machine.active_rules
    transaction: Any = machine._executor.transaction  # pyright: ignore[reportPrivateUsage]
    lookups: dict[type, Lookup] = {}
    for type_id, indexes in (machine.indexes or {}).items():
        actor = machine.app.actor_types[type_id]
        if indexes:
            lookups[actor.cls] = CachedLookup(
                actor, state, indexes, sys.maxsize, rules, transaction.changes_count
            )
    return lookups
