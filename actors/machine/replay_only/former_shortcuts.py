"""Replays the lookups of cluster versions 7 to 9 on a field with a name like `x__gt`.

Those versions served a lookup in one of two ways. The general one made a *plan*, which mistook such
a name for a condition on `x`, and so usually failed. A *shortcut* served simple lookups with one
read of an index, and took the name for the field. So the outcome depended on which lookups had a
shortcut, and this file must keep deciding that as those versions did.

Each method returns the keys that the shortcut found, or None if the lookup had no shortcut and so
needs a plan. The conditions look arbitrary because they copy the old code, and must not change.
"""

from collections.abc import Callable, Container, Iterable, Sequence
from typing import Any

from attrs import frozen

from ... import _native
from ...indexes.criteria import comparable
from ...indexes.indexes import DeclaredIndex
from ...indexes.sortable import END, prefix_end


@frozen
class FormerShortcuts:
    """The former shortcuts of one actor type."""

    declared: dict[str, DeclaredIndex]
    indexes: dict[str, _native.Index]
    with_domains: Container[str]
    """The fields that have a *domain*, which describes the values that they may hold."""
    parse: Callable[[dict[str, Any]], object]
    """Reads conditions as a plan does, and raises if it cannot."""

    def keys(
        self, filters: dict[str, Any], order_by: str | Sequence[str] | None, limit: int
    ) -> list[bytes] | None:
        """Return the keys of a `find`, or None if it took a plan."""
        if order_by is None and len(filters) == 1:
            ((name, value),) = filters.items()
            if name not in self.indexes or type(value) not in (int, str):
                return None
            index = self.indexes[name]
            start = index.encoding(0, value)
            return None if start is None else index.keys(start, prefix_end(start), False, limit)
        if isinstance(order_by, str):
            return self._by_one(filters, order_by, limit)
        return self._by_several(filters, order_by or (), limit)

    def _by_one(self, filters: dict[str, Any], order_by: str, limit: int) -> list[bytes] | None:
        """Try the shortcut for an `order_by` that is one name. An empty result took a plan too."""
        name = self._index_of(filters, [order_by])
        if name is None:
            return None
        start = _exact_prefix(self.declared[name], filters.values())
        if start is None:
            return None
        is_descending = order_by.startswith("-")
        return self.indexes[name].keys(start, start + END, is_descending, limit) or None

    def _by_several(
        self, filters: dict[str, Any], order_by: Sequence[str], limit: int
    ) -> list[bytes] | None:
        """Try the shortcut for two or more fields, which needs all of `order_by` in one
        direction."""
        name = self._index_of(filters, order_by)
        directions = {term.startswith("-") for term in order_by}
        if name is None or len(filters) + len(order_by) < 2 or len(directions) > 1:
            return None
        if any(field in self.with_domains for field in filters):
            self.parse(filters)
        start = _exact_prefix(self.declared[name], filters.values())
        if start is None:
            return None
        is_descending = True in directions
        return self.indexes[name].keys(start, prefix_end(start), is_descending, limit)

    def _index_of(self, filters: dict[str, Any], order_by: Sequence[str]) -> str | None:
        """The name of the index that has exactly these fields, in this order."""
        names = (*filters, *(term.removeprefix("-") for term in order_by))
        name = ", ".join(names)
        return name if name in self.declared and self.declared[name].names == names else None


def _exact_prefix(declared: DeclaredIndex, values: Iterable[Any]) -> bytes | None:
    """Return how the entries with these first values begin, or None if that took a plan."""
    prefix = b""
    for field, value in zip(declared.fields, values, strict=False):
        if type(comparable(value)) is not field.kind:
            return None
        try:
            prefix += field.encode(value)
        except TypeError:
            return None
    return prefix
