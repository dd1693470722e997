"""Lookups that are one read of an index, and so need no plan.

They give a value for each of an index's first fields, and sort by its other fields in one direction.
Whether a lookup is such a one depends on its names alone, so lookups.py asks once for each form.
A shortcut finds what the plan would find, and leaves every unusual value to it.
"""

from collections.abc import Collection, Iterable
from typing import Any

from attrs import frozen

from .. import _native
from .criteria import Order, comparable
from .indexes import DeclaredIndex
from .keys import Span
from .sortable import prefix_end


@frozen
class Shortcut:
    """How the lookups of one form read their index."""

    declared: DeclaredIndex
    entries: _native.Index
    fixed: tuple[str, ...]
    """The fields whose values are given, in the index's order."""
    is_backward: bool

    def span(self, filters: dict[str, Any]) -> Span | None:
        """Return where the entries with these values start and end, or None if that takes a plan."""
        if span := self.entries.span(self.fixed, filters):
            return span
        start = exact_prefix(self.declared, [filters[name] for name in self.fixed])
        return None if start is None else (start, prefix_end(start))


def exact_prefix(declared: DeclaredIndex, values: Iterable[Any]) -> bytes | None:
    """Return how the entries with these first values begin, or None if that takes a plan."""
    prefix = b""
    for field, value in zip(declared.fields, values, strict=False):
        if type(comparable(value)) is not field.kind:
            return None
        try:
            prefix += field.encode(value)
        except TypeError:
            return None
    return prefix


def shortcut_for(
    declared: dict[str, DeclaredIndex],
    indexes: dict[str, _native.Index],
    filtered: Collection[str],
    order: Order | None,
) -> Shortcut | None:
    """Choose the index for a `find`, or without an order for a `count`.

    Like the plan, it prefers the last one declared. That can matter: an actor that is being created
    is missing from the indexes whose fields it has not set yet.
    """
    for name, index in reversed(declared.items()):
        fixed, others = index.names[: len(filtered)], index.names[len(filtered) :]
        if not index.names or set(fixed) != set(filtered):
            continue
        if order is None:
            return Shortcut(index, indexes[name], fixed, is_backward=False)
        has_order = others == order.fields and (index.is_ordered or not others)
        if has_order and len(set(order.descending)) == 1:
            return Shortcut(index, indexes[name], fixed, order.descending[0])
    return None
