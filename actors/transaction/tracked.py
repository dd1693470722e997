"""The methods of tracked lists, dicts and sets that are not performance-critical.

A *tracked* container is a subclass of the built-in one that notes each change in the undo log. C
implements its basic operations, such as `append` and `del`. Every other method that changes it
has to be replaced too, since the inherited one would bypass the log. They are written here in
terms of the basic operations: `clear` is `del self[:]`.

The classes below are never instantiated. C creates a tracked class for each *shape*, which is a
type such as `list[Order]`, and `complete` copies the methods of these classes into it. A tracked
container's `__class__` gives the built-in class.

Each method reads its arguments when the built-in one does, and if it fails halfway, leaves the
same partial result. tests/actors/transaction/test_builtin_methods.py compares them. Before the
rule `builtins_followed`, the methods were simpler, and those branches remain for the replay of
old logs.

This module also replaces the standard library functions that would bypass the undo log.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownVariableType=false

import decimal
import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from functools import cache, partial
from itertools import chain
from types import BuiltinFunctionType
from typing import Any, Self, cast

from .. import _native
from ..codec import local_sets, set_order
from ..protocol.entry_rules import RUNNING_ENTRY
from . import set_pop
from .tracked_collections import Counts, DefaultDict, Deque, reduced

_SET: Any = set
HEAP_FUNCTIONS = ("heappush", "heappop", "heapreplace", "heappushpop", "heapify")


class _Any:
    """The methods that all tracked containers share. A copy of one is a plain container."""

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        plain: Any = self.__class__
        if not RUNNING_ENTRY.rules.builtins_followed:
            return plain, (plain(self),)
        items: Any = self
        if plain is set:
            return set, ([*items],)
        # The tuples are pickle's: (class, arguments, state, items of a list, entries of a dict).
        # The copy has to exist before its items, which may lead back to it.
        if plain is list:
            return list, (), None, iter(items)
        return dict, (), None, None, iter(items.items())

    def __copy__(self: Any) -> Any:
        return self.copy()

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
        if not RUNNING_ENTRY.rules.builtins_followed:
            self[:] = sorted(self, **options)
            return
        items = self[:]
        del self[:]  # A list is empty while it is sorted.
        try:
            items.sort(**options)
        finally:
            was_changed = bool(self)
            self[:] = items
        if was_changed:
            raise ValueError("list modified during sort")

    def __imul__(self, times: Any, /) -> Self:
        self[:] = self * times
        return self


class _Dict(dict[Any, Any]):
    def update(self, items: Any = (), /, **named: Any) -> None:
        if not RUNNING_ENTRY.rules.builtins_followed:
            _move_entries(dict[Any, Any](items, **named), self)
            return
        # A plain dict reads the argument, and so raises Python's own errors.
        staged: dict[Any, Any] = {}
        # Reading a plain container runs no code that could look at this dict. Any other argument,
        # such as a generator, has to see the entries that it has already given.
        is_inert = isinstance(items, dict) or items.__class__ in (list, tuple)
        try:
            staged.update(items if is_inert else _each_entry(items, staged, self))
            staged.update(named)
        finally:
            _move_entries(staged, self)

    def __ior__(self, items: Any, /) -> Self:  # type: ignore[override]
        self.update(items)
        return self


def _move_entries(staged: dict[Any, Any], target: dict[Any, Any]) -> None:
    for key, value in staged.items():
        target[key] = value
    staged.clear()


def _each_entry(items: Any, staged: dict[Any, Any], target: dict[Any, Any]) -> Iterator[Any]:
    """Yield the entries for `staged`, and move each to the target before the next is read."""
    is_mapping = hasattr(items, "keys")
    for entry in [*items.keys()] if is_mapping else items:
        yield (entry, items[entry]) if is_mapping else entry
        _move_entries(staged, target)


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
        # An undeclared set keeps the order of insertion in a dict, and gives up its newest member.
        # A declared set gives up its least member (tracked_set.c).
        member = order.popitem()[0] if isinstance(order, dict) else set_pop.least(self)
        self.discard(member)
        return member

    def clear(self) -> None:
        self.difference_update(self)

    def update(self, *others: Iterable[Any]) -> None:
        if RUNNING_ENTRY.rules.builtins_followed:
            # Like the built-in method, add each member before reading the next.
            members = chain.from_iterable(map(_to_add, others))
        else:
            members = _members_of(others)
        for member in members:
            self.add(member)

    def difference_update(self, *others: Iterable[Any]) -> None:
        if not RUNNING_ENTRY.rules.builtins_followed:
            others = (set[Any]().union(*others),)
        for other in others:
            is_set = isinstance(other, set | frozenset)
            for member in _native.unsorted_members(other) if is_set else other:
                if isinstance(member, set):
                    # Raise as the built-in does. Only `discard` itself takes a set for a frozenset.
                    hash(member)
                self.discard(member)

    def intersection_update(self, *others: Iterable[Any]) -> None:
        self.difference_update(_SET.difference(self, _SET.intersection(self, *others)))

    def symmetric_difference_update(self, other: Iterable[Any], /) -> None:
        for member in _members_of([other]):
            if member in self:
                self.discard(member)
            else:
                self.add(member)

    def __repr__(self) -> str:
        return f"{{{', '.join(map(repr, self))}}}" if self else "set()"


def _to_add(other: Iterable[Any]) -> Iterable[Any]:
    """Return the members to add to a set.

    A handler's loop over a set sorts it first. That effort is needed here only if the receiver may
    keep the order of insertion, which only the sets of an app with undeclared values do.
    """
    is_set = isinstance(other, set | frozenset)
    if is_set and not _native.runs_app_with_undeclared():
        return _native.unsorted_members(other)
    return other


def _members_of(others: Iterable[Iterable[Any]]) -> Iterable[Any]:
    """Return the members of all iterables, each once. An app with undeclared values gets them in
    their order, which its sets may keep."""
    if _native.runs_app_with_undeclared():
        return dict.fromkeys(chain(*others))
    return set[Any]().union(*others)


def _in_place(method: Callable[[Any, Any], None]) -> Callable[[Any, Any], Any]:
    """Make an operator such as `|=` from the method that does its work."""

    def operator(self: Any, other: Any) -> Any:
        if not isinstance(other, set | frozenset):
            return NotImplemented
        method(self, other)
        return self

    return operator


def _keeping_order(name: str) -> Callable[..., Any]:
    """Wrap a method that makes a new set, so that the result inherits the order of a stored set.

    The result is a plain set outside of the state, for which the transaction keeps a *local order*
    (codec/local_sets.py). The stored set's members come first, and then those of each argument
    that has an order of its own.
    """
    method = getattr(set, name)
    is_intersection = name in ("__and__", "intersection")

    def make(self: set[Any], /, *others: Any, **named: Any) -> Any:
        result = method(self, *others, **named)  # It raises the built-in error for a keyword.
        order = _native.known_order(self)
        if type(result) is not set or order is None or not _native.keeps_local_orders():
            return result
        if is_intersection:  # The result may be far smaller than the stored set.
            members = _native.unsorted_members(result)
            members.sort(key=partial(_native.position_in_order, order))
            return local_sets.inherit(result, members)
        adds_members = name not in ("__sub__", "difference")
        ordered_others = (other for other in others if adds_members and _has_order(other))
        return local_sets.inherit(result, [*chain(order, *ordered_others)])

    return make


def _has_order(items: object) -> bool:
    return items.__class__ in (list, tuple) or isinstance(_native.known_order(items), dict)


def _deep_copy(self: set[Any], memo: dict[int, Any]) -> set[Any]:
    members = deepcopy([*self], memo)
    return local_sets.inherit({*members}, members) if _native.keeps_local_orders() else {*members}


def keep_order_in_copies(tracked: type) -> None:
    """Complete the class of undeclared sets, so that their copies keep the order of insertion
    too."""
    operators = "__or__", "__and__", "__sub__", "__xor__"
    for name in "copy", "union", "intersection", "difference", "symmetric_difference", *operators:
        setattr(tracked, name, _keeping_order(name))
    setattr(tracked, "__deepcopy__", _deep_copy)  # noqa: B010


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
"""The methods that `complete` adds, by the built-in class."""


def complete(tracked: type, plain: type) -> None:
    """Give a class created in C its remaining methods, and the name of its base."""
    tracked.__name__ = tracked.__qualname__ = plain.__name__
    for name, method in METHODS[plain].items():
        if callable(method) and not name.startswith("__annotate"):
            setattr(tracked, name, method)


@cache
def intercept_libraries() -> None:
    """Replace the functions of heapq and `decimal` that would bypass the undo log. Outside of
    transactions, they behave as before."""
    for name in HEAP_FUNCTIONS:
        for variant in (name, f"{name}_max", f"_{name}_max"):
            _intercept(getattr(heapq, variant, None), _native.call_heapq)
    _intercept(decimal.setcontext, _set_decimal_context)


def _intercept(function: object, substitute: Callable[..., Any]) -> None:
    if isinstance(function, BuiltinFunctionType):
        _native.intercept(function, _native.TRACKED_WRITES, substitute)


def _set_decimal_context(original: Callable[[Any], None], context: object) -> None:
    """Do what `decimal.setcontext` does, but only until the transaction ends: the log restores the
    present context at a rollback, and at the commit too."""
    _native.on_rollback(original, cast(object, decimal.getcontext()), True)
    original(context)
