"""Drops the results that a cache of `functools` or cachetools holds for a mutable object.

    @cache
    def total(order): ...  # Returns a stale total after the order has changed.

A stale result would outlast a change or a rollback, but not a restart, so replicas would
disagree. Therefore a *sweep* drops these results before a transaction begins, on every replica.
Results for other arguments stay, except in a cache that can evict, which is emptied.

The work has three parts, which are the sections of this module from the bottom up:

1. Finding caches. Both libraries call `update_wrapper` for each cache that they make, and
   `sys.monitoring` reports that call. So a cache is found wherever it is kept, without a search.
2. Watching caches. cache_keys.c notes the new keys of each cache's dict, so that a sweep need
   not look at the old ones.
3. Judging keys. A key is stale if it is or holds something that may be a mutable part of the
   state.

An object has an *owner* if an actor that is a graph holds it (ownership/owners.h). The records of
other actors have none. An App's `Shapes` describe the classes that its state can hold.

Neither a key that raises nor another thread can make a sweep fail.
"""

import gc
import sys
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import is_dataclass
from functools import partial, update_wrapper
from types import BuiltinFunctionType, CodeType, MethodType, MethodWrapperType
from typing import Any, cast
from weakref import WeakSet, ref

from ... import _native
from ...codec.records import is_model, is_record
from ...declared.shapes import Shapes
from ..storable import kinds
from ..storable.leaves import leaf_of

FIXED: tuple[type, ...] = (
    tuple,
    frozenset,
    frozendict,
    MethodType,
    BuiltinFunctionType,
    MethodWrapperType,
)
"""The built-in classes whose instances cannot have their parts replaced."""
TOOL_IDS = (5, 4, 3, 2, 1, 0)
"""The tool ids of `sys.monitoring`, least contested first. Hypothesis needs 3, and profilers,
coverage and debuggers have the lower ones."""

type Entries = dict[object, object]
type Lock = AbstractContextManager[object]

_listeners: dict[CodeType, Callable[[object], None]] = {}
"""The listener for each function that was passed to `call_on_return`."""
_apps = WeakSet[Shapes]()
"""The shapes of every App in the process. A sweep considers them all, since the last transaction
may have been another App's."""
_unwatched: set[ref[Any]] = set()
"""The cached functions that no sweep has seen yet."""
_kept_alive: list[object] = []
"""The cachetools functions that the last transaction has made. They are kept alive until the next
sweep, which can find their mappings only through them."""
_emptied_whole: dict[int, tuple[ref[Any], Lock | None]] = {}
"""The caches that must be emptied whole, since they keep track of their entries, as for eviction.
Maps the `id` of a cache's dict of entries to the cache and its lock."""


def sweep_for(app: Shapes) -> Callable[[], None]:
    """Include this App's state in all later sweeps, and return the function that sweeps."""
    _apps.add(app)
    return sweep


def sweep() -> None:
    """Drop the stale results of all caches. transaction.c calls this before a transaction if there
    is a new cache, or if a cache has a new key that may be mutable."""
    if _unwatched:
        _watch_new_caches()
    for entries, keys in _native.take_new_keys():
        stale = {id(key) for key in keys if _can_change(key)}
        if stale and not _is_stored(entries):
            # Another thread may have emptied the cache, and the `__hash__` of a lasting key may raise.
            with suppress(Exception):
                _drop(entries, stale)


def _is_stored(entries: Entries) -> bool:
    """Return whether a cache's dict is a part of the state, which is replicated and must not be
    swept. A stored dict has an owner, or a subclass that logs its writes and poses as its base."""
    is_tracked = type(entries) is not entries.__class__
    return is_tracked or _native.has_owner(entries)


def _drop(entries: Entries, stale: set[int]) -> None:
    """Remove the entries whose keys have their `id` in `stale`."""
    if id(entries) in _emptied_whole:
        _empty(*_emptied_whole[id(entries)])
        return
    # The stale keys are new, and so lie near the end of the dict. Pop entries until all stale ones
    # are out, and then put the others back in their order.
    lasting: list[tuple[object, object]] = []
    while stale and entries:  # The watch over the modules may have dropped a key already.
        key, result = entries.popitem()  # A key whose hash has changed could not be deleted.
        if id(key) in stale:
            stale.remove(id(key))
        else:
            lasting.append((key, result))
    entries.update(reversed(lasting))


def _empty(weak_cache: ref[Any], lock: Lock | None) -> None:
    cache: Any = weak_cache()
    if type(cache) is kinds.CACHE:
        kinds.CACHE.cache_clear(cache)  # An attribute may hide the method.
        return
    with nullcontext() if lock is None else lock:
        cache.clear()


# Judging keys


def _can_change(key: object) -> bool:
    """Return whether a later transaction could find this key after something in it has changed."""
    waiting, seen = [key], {id(key)}
    for value in waiting:  # The list grows during the loop.
        try:
            parts = _fixed_parts_of(value)
            if parts is None:
                if _may_be_state(value):
                    return True
                parts = _compared_parts_of(value)
        except Exception:  # noqa: BLE001 - A field may be a property. To drop a result is safe.
            return True
        waiting += (part for part in parts if id(part) not in seen)
        seen.update(map(id, parts))
    return False


def _may_be_state(value: object) -> bool:
    """Return whether a mutable value is a part of the state, or could equal one."""
    cls: Any = type(value)
    if cls.__hash__ is None:
        # An unhashable value, such as a list in a frozen record, is safe only as a module's
        # constant.
        return not any(id(value) in app.names.constants for app in _apps)
    if not is_record(cls) and not _has_own_equality(cls):
        # No other object can equal this one, so it matters only whether an actor holds it.
        _list_class(cls, _native.owned_state_classes)
        return _native.has_owner(value)
    # A missing owner proves nothing here. A stored record may have none. And if a cache holds a new
    # object, the commit stores a copy, which equals the cached key. So any object that an App could
    # store counts. The class is not listed for C, since the answer changes with the Apps.
    return _native.has_owner(value) or any(_can_store(app, value) for app in _apps)


def _has_own_equality(cls: Any) -> bool:
    return not (kinds.is_compiled(cls) or cls.__eq__ is object.__eq__ or leaf_of(cls))


def _can_store(app: Shapes, value: object) -> bool:
    cls = type(value)
    is_storable = cls in app.classes or (app.has_undeclared_locations and app.names.is_own(cls))
    return is_storable and id(value) not in app.names.constants


def _compared_parts_of(value: object) -> list[object]:
    """Return the attributes of a key whose class is the app's and defines `__eq__`. Although such a
    key is not stored, it may wrap a stored object, and an equal wrapper would then find a stale
    result."""
    cls = type(value)
    if not _has_own_equality(cls) or not any(app.names.is_own(cls) for app in _apps):
        return []
    slots = (getattr(value, name, None) for name in kinds.slot_owners(cls))
    return [*slots, *_native.attributes_of(value).values()]


def _fixed_parts_of(value: Any) -> list[object] | None:
    """Return the parts of a value, or None if any of them could be replaced."""
    cls: Any = type(cast(object, value))
    # A cache for methods may take a weak reference, so as not to keep `self` alive.
    if issubclass(cls, ref):
        return [value()]
    is_built_in = issubclass(cls, FIXED)
    if not is_built_in and not _is_frozen_value(cls):
        return None
    _list_class(cls, _native.fixed_classes)
    if is_built_in:
        return gc.get_referents(value)
    attributes: dict[str, object] = value.__dict__ if cls.__dictoffset__ else {}
    fields = (getattr(value, name, None) for name in kinds.stored_fields(cls))
    private = value.__pydantic_private__ if is_model(cls) else None  # These are never frozen.
    return [*fields, *attributes.values(), private]


def _is_frozen_value(cls: Any) -> bool:
    """Return whether a class is frozen, and its instances are compared by their values."""
    if cls.__eq__ is object.__eq__:
        return False  # Its key would still be found after a write through `object.__setattr__`.
    if is_dataclass(cls) and "__dataclass_fields__" not in vars(cls):
        return False  # A plain subclass of a frozen dataclass takes other attributes.
    return kinds.is_changeless(cls)


def _list_class(cls: type, classes: dict[int, object]) -> None:
    """Add a class to a table of cache_keys.c, which then judges its instances many times faster."""
    # The callback gets the dead reference, which `pop` takes as its default. So the entry goes when
    # the class does, before another class can get its `id`.
    forget = partial(classes.pop, id(cls))
    classes[id(cls)] = ref(cls, forget)


# Watching caches


def _watch_new_caches() -> None:
    for noted in _unwatched.copy():
        function = noted()
        try:
            if type(function) is kinds.CACHE:
                _watch_functools(function)
            elif function is not None:
                _watch_cachetools(function.cache, function.cache_lock)
        except Exception:  # noqa: BLE001 - Its cache may not have been assigned yet.
            _native.ask_for_sweep()
        else:
            _unwatched.discard(noted)
    _kept_alive.clear()


def _watch_functools(function: Any) -> None:
    """Watch the keys of a `functools` cache. Only the garbage collector exposes its dict of
    entries, which is the last dict that it refers to, apart from its `__dict__`."""
    referents = reversed(gc.get_referents(function))
    entries = next(each for each in _dicts_among(referents) if each is not vars(function))
    if kinds.CACHE.cache_info(function).maxsize is not None:  # An attribute may hide the method.
        _note_emptied_whole(entries, function, None)
    _native.watch_keys(entries)


def _watch_cachetools(mapping: Any, lock: Lock | None) -> None:
    """Watch the keys of a cachetools cache, which may be any mapping. A mapping that is not a dict
    keeps its keys in a dict among its attributes."""
    if isinstance(mapping, dict):
        _native.watch_keys(cast(Entries, mapping))
        return
    for entries in _dicts_among(getattr(mapping, "__dict__", {}).values()):
        _note_emptied_whole(entries, mapping, lock)
        _native.watch_keys(entries)


def _dicts_among(values: Iterable[Any]) -> list[Entries]:
    return [each for each in values if issubclass(type(each), dict)]


def _note_emptied_whole(entries: Entries, cache: object, lock: Lock | None) -> None:
    forget = partial(_emptied_whole.pop, id(entries))
    _emptied_whole[id(entries)] = ref(cache, forget), lock


# Finding caches


def _is_of_cachetools(cls: type) -> bool:
    module = str(getattr(cls, "__module__", ""))  # A compiled class may lack it.
    return module.startswith("cachetools.") and hasattr(cls, "cache_clear")


def _note_if_cached(function: object) -> None:
    if type(function) is not kinds.CACHE and not _is_of_cachetools(type(function)):
        return
    if str(function.__module__).startswith("leftfold."):
        return  # No stored object reaches these caches, so their keys should start no sweep.
    _unwatched.add(ref(function, _unwatched.discard))
    is_in_transaction = _native.ask_for_sweep()
    if is_in_transaction and type(function) is not kinds.CACHE:
        _kept_alive.append(function)


def call_on_return(code: CodeType, listener: Callable[[object], None]) -> None:
    """From now on, pass each result of a function to the listener. leftfold takes one tool id for that."""
    monitoring = sys.monitoring
    if not _listeners:
        free_id = next(each for each in TOOL_IDS if monitoring.get_tool(each) is None)
        monitoring.use_tool_id(free_id, "leftfold")
        monitoring.register_callback(free_id, monitoring.events.PY_RETURN, _on_return)
    _listeners[code] = listener
    tool_id = next(each for each in TOOL_IDS if monitoring.get_tool(each) == "leftfold")
    monitoring.set_local_events(tool_id, code, monitoring.events.PY_RETURN)


def _on_return(code: CodeType, _offset: int, result: object) -> None:
    _listeners[code](result)


def _find_caches() -> None:
    """Note the caches that exist, and arrange to note all later ones.

    The search misses what `gc.freeze` has frozen. So a process that runs transactions must not freeze
    after it has imported the app, and before it has imported this module.
    """
    call_on_return(update_wrapper.__code__, _note_if_cached)
    # `gc.get_objects` would write to every object, and so copy the pages that a fork shares.
    for each in cast(list[object], gc.get_referrers(kinds.CACHE, *_classes_of_cachetools())):
        _note_if_cached(each)


def _classes_of_cachetools() -> list[type]:
    modules = [each for name, each in sys.modules.copy().items() if name.startswith("cachetools.")]
    members = (member for module in modules for member in vars(module).values())
    return [each for each in members if isinstance(each, type) and _is_of_cachetools(each)]


_find_caches()
