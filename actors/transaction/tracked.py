"""The methods of tracked lists, dicts and sets that are not performance-critical, built from those
that C logs. Also replaces the standard library functions that would bypass the undo log."""

import decimal
import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from functools import cache
from itertools import chain
from types import BuiltinFunctionType
from typing import Any, Self, cast

from .. import _native
from ..codec import set_order
from . import set_pop
from .tracked_collections import Counts, DefaultDict, Deque, reduced

_in_any_order = set[Any].__iter__
HEAP_FUNCTIONS = ("heappush", "heappop", "heapreplace", "heappushpop", "heapify")


class _Any:
    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        plain: Any = self.__class__
        return plain, (plain(self),)

    def __init__(self, *arguments: Any, **named: Any) -> None:
        raise TypeError("a container in the state cannot be initialized again")


class _List(list[Any]):
    def clear(self) -> None:
        del self[:]

    def remove(self, value: Any, /) -> None:
        del self[self.index(value)]

    def reverse(self) -> None:
        self[:] = self[::-1]

    def sort(self, **options: Any) -> None:
        self[:] = sorted(self, **options)

    def __imul__(self, times: Any, /) -> Self:
        self[:] = self * times
        return self


class _Dict(dict[Any, Any]):
    def update(self, items: Any = (), /, **named: Any) -> None:
        for key, value in dict[Any, Any](items, **named).items():
            self[key] = value

    def __ior__(self, items: Any, /) -> Self:  # type: ignore[override]
        self.update(items)
        return self


class _Set(set[Any]):
    __iter__ = set_order.iterate

    def remove(self, member: Any, /) -> None:
        if member not in self:
            raise KeyError(member)
        self.discard(member)

    def pop(self) -> Any:
        if not self:
            raise KeyError("pop from an empty set")
        order = _native.known_order(self)
        member = order.popitem()[0] if isinstance(order, dict) else set_pop.least(self)
        self.discard(member)
        return member

    def clear(self) -> None:
        self.difference_update(self)

    def update(self, *others: Iterable[Any]) -> None:
        for member in _members_of(others):
            self.add(member)

    def difference_update(self, *others: Iterable[Any]) -> None:
        for member in _in_any_order(set[Any]().union(*others)):
            self.discard(member)

    def intersection_update(self, *others: Iterable[Any]) -> None:
        self.difference_update(self - self.intersection(*others))

    def symmetric_difference_update(self, other: Iterable[Any], /) -> None:
        for member in _members_of([other]):
            (self.discard if member in self else self.add)(member)

    def __repr__(self) -> str:
        return f"{{{', '.join(map(repr, self))}}}" if self else "set()"


def _members_of(others: Iterable[Iterable[Any]]) -> Iterable[Any]:
    """Each once. A set in an open place keeps the order in which they come."""
    return dict.fromkeys(chain(*others)) if _native.runs_open_app() else set[Any]().union(*others)


def _in_place(method: Callable[[Any, Any], None]) -> Callable[[Any, Any], Any]:
    def operator(self: Any, other: Any) -> Any:
        if not isinstance(other, set | frozenset):
            return NotImplemented
        method(self, other)
        return self

    return operator


_COLLECTION = {**vars(_Any), "__reduce_ex__": reduced}
METHODS: dict[type, dict[str, Any]] = {
    deque: {**_COLLECTION, **vars(Deque)},
    defaultdict: {**vars(_Dict), **_COLLECTION, **vars(DefaultDict)},
    Counter: {**_COLLECTION, **vars(Counts)},
    list: {**vars(_Any), **vars(_List)},
    dict: {**vars(_Any), **vars(_Dict)},
    set: {
        **vars(_Any),
        **vars(_Set),
        "__ior__": _in_place(_Set.update),
        "__iand__": _in_place(_Set.intersection_update),
        "__isub__": _in_place(_Set.difference_update),
        "__ixor__": _in_place(_Set.symmetric_difference_update),
    },
}


def complete(tracked: type, plain: type) -> None:
    """Give a class created in C its remaining methods, and the name of its base."""
    tracked.__name__ = tracked.__qualname__ = plain.__name__
    for name, method in METHODS[plain].items():
        if callable(method) and not name.startswith("__annotate"):
            setattr(tracked, name, method)


@cache
def intercept_libraries() -> None:
    """Outside transactions, these functions behave as before."""
    for name in HEAP_FUNCTIONS:
        for variant in (name, f"{name}_max", f"_{name}_max"):
            _intercept(getattr(heapq, variant, None), _native.call_heapq)
    _intercept(decimal.setcontext, _set_decimal_context)


def _intercept(function: object, substitute: Callable[..., Any]) -> None:
    if isinstance(function, BuiltinFunctionType):
        _native.intercept(function, _native.TRACKED_WRITES, substitute)


def _set_decimal_context(original: Callable[[Any], None], context: object) -> None:
    _native.on_rollback(original, cast(object, decimal.getcontext()), True)
    original(context)
