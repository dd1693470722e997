"""The lookups of a base class: each subclass has indexes of its own, so their results are merged."""

from collections.abc import Iterator
from typing import Any, cast

from attrs import define

from .lookups import Lookup, OrderBy


@define
class CombinedLookup:
    """The lookups of a base class that the App does not list. They merge the results of its
    subclasses."""

    parts: list[Lookup]

    def all(self) -> list[Any]:
        """Return all actors, class by class in the App's order."""
        return [actor for part in self.parts for actor in part.all()]

    def find(
        self, filters: dict[str, Any], order_by: OrderBy, limit: int | None, after: Any
    ) -> list[Any]:
        """See `Actor.find`."""
        filters = _repeatable(filters)
        found = [one for part in self.parts for one in part.find(filters, order_by, limit, after)]
        return self.parts[0].order(order_by).sorted(found)[:limit]

    def count(self, filters: dict[str, Any]) -> int:
        """See `Actor.count`."""
        filters = _repeatable(filters)
        return sum(part.count(filters) for part in self.parts)


def _repeatable(filters: dict[str, Any]) -> dict[str, Any]:
    """Return the filters with each iterator turned into a list, since `__in` may be given a
    generator."""
    return {
        name: [*cast(Iterator[Any], value)] if isinstance(value, Iterator) else value
        for name, value in filters.items()
    }
