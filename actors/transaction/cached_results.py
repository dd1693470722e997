"""Drops what a `functools.cache` or an `lru_cache` has kept for an object that can change.

Such a result would outlast a change or a rollback, but not a restart. So no transaction begins with one, on
any replica. The results for other arguments stay, except in a cache with a `maxsize`, which is emptied.
"""

import gc
from collections.abc import Iterator
from dataclasses import is_dataclass
from functools import partial
from inspect import CO_VARARGS, CO_VARKEYWORDS
from itertools import islice
from types import BuiltinFunctionType, FunctionType, MethodType, MethodWrapperType, SimpleNamespace
from typing import Any, cast
from weakref import WeakValueDictionary

from .. import _native
from ..codec.records import is_record
from ..graphs import kinds
from ..graphs.leaves import leaf_of
from ..graphs.names import Names

FIXED = (tuple, frozenset, frozendict, MethodType, BuiltinFunctionType, MethodWrapperType)
"""Their parts cannot be replaced."""
HOLDERS = (*FIXED, dict, list, partial, property, staticmethod, classmethod)
"""A cache is looked for in these, and in the instances of the app's classes."""
PARTS_MAX = 500
"""A larger holder is taken for a table of data, which a release should not pause to search."""

_new_key_counts: dict[int, int] = {}
"""See cache_keys.c."""
_watched: WeakValueDictionary[int, WatchedCache] = WeakValueDictionary()
"""By the `id` of their entries. The Apps that use one keep it alive."""


class WatchedCache:
    """One cache, of which C counts the new keys."""

    def __init__(self, cache: Any, names: Names) -> None:
        self._cache, self._names = cache, names
        self._entries = _entries_of(cache)
        _watched[id(self._entries)] = self
        _native.count_new_keys(self._entries, _new_key_counts)

    def sweep(self, count: int) -> None:
        """Look at this many of the newest keys."""
        newest = [*islice(reversed(self._entries), count)]
        are_stale = [*map(self._can_change, newest)]
        if not any(are_stale):
            return
        if self._cache.cache_info().maxsize is not None:
            self._cache.cache_clear()  # It also links its entries where Python cannot reach.
            return
        # A key whose hash has changed could not be deleted.
        items = [self._entries.popitem() for _ in newest]
        lasting = [item for item, is_stale in zip(items, are_stale, strict=True) if not is_stale]
        self._entries.update(reversed(lasting))

    def _can_change(self, key: object) -> bool:
        """Whether a later transaction could find this key, and something in it has changed by then."""
        waiting, seen = [key], {id(key)}
        for value in waiting:  # It grows.
            parts = _fixed_parts_of(value)
            if parts is None and self._may_be_state(value):
                return True
            waiting += (part for part in parts or () if id(part) not in seen)
            seen.update(map(id, parts or ()))
        return False

    def _may_be_state(self, value: object) -> bool:
        cls: Any = type(value)
        if id(value) in self._names.constants:
            return False
        if _native.has_owner(value) or cls.__hash__ is None:
            return True
        if not self._names.is_own(cls) or leaf_of(cls):
            return False
        # A commit copies a new object that a cache holds, and only an `__eq__` could find that again.
        # The records of an actor that is a tree have no owner.
        return cls.__eq__ is not object.__eq__ or is_record(cls)


def _fixed_parts_of(value: Any) -> list[object] | None:
    """None unless it is nothing but parts that cannot be replaced."""
    cls = type(cast(object, value))
    if issubclass(cls, FIXED):
        return gc.get_referents(value)
    # A plain subclass of a frozen dataclass takes other attributes.
    is_plain_heir = is_dataclass(cls) and "__dataclass_fields__" not in vars(cls)
    if is_plain_heir or not kinds.is_changeless(cls):
        return None
    attributes: dict[str, object] = value.__dict__ if cls.__dictoffset__ else {}
    fields = (getattr(value, name, None) for name in kinds.stored_fields(cls))
    return [*fields, *attributes.values()]


def _sweep_all() -> None:
    while _new_key_counts:
        address, count = _new_key_counts.popitem()
        if cache := _watched.get(address):
            cache.sweep(count)


SWEEPER = SimpleNamespace(cache_clear=_sweep_all)
"""It passes for one of the caches that each transaction clears first."""


def watch_caches(names: Names) -> list[WatchedCache]:
    """Those that the app's modules and classes lead to, as through a decorator or a registry."""
    caches = filter(_takes_arguments, _caches_in(names))
    return [_watched.get(id(_entries_of(each))) or WatchedCache(each, names) for each in caches]


def _caches_in(names: Names) -> Iterator[Any]:
    modules = names.modules.values()
    waiting: list[Any] = [member for module in modules for member in vars(module).values()]
    seen: set[int] = set()
    for value in waiting:  # It grows.
        if id(value) in seen:
            continue
        seen.add(id(value))
        cls = type(cast(object, value))
        if cls is kinds.CACHE:
            yield value
        elif cls is FunctionType:
            waiting += gc.get_referents(*value.__closure__ or ())  # A cell may be empty.
        elif issubclass(cls, type):
            waiting += (*value.__bases__, *value.__dict__.values()) if names.is_own(value) else ()
        elif issubclass(cls, HOLDERS) or names.is_own(cls):
            parts = gc.get_referents(value)
            waiting += filter(gc.is_tracked, parts) if len(parts) <= PARTS_MAX else ()


def _takes_arguments(cache: object) -> bool:
    function: object = getattr(cache, "__wrapped__", None)
    if type(function) is not FunctionType:
        return True
    code = function.__code__
    takes_any = code.co_flags & (CO_VARARGS | CO_VARKEYWORDS)
    return bool(code.co_argcount or code.co_kwonlyargcount or takes_any)


def _entries_of(cache: object) -> dict[object, object]:
    """A cache shows them only to the garbage collector: after its results, and before its attributes."""
    attributes = vars(cache)
    referents = reversed(gc.get_referents(cache))
    others = (each for each in referents if each is not attributes)
    return next(filter(_is_dict, others))


def _is_dict(value: object) -> bool:
    return type(value) is dict
