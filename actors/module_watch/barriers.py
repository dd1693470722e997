"""Prepares a process for barriers.c, which sees the writes to an app's modules. This file makes the
subclasses of containers that announce their writes, and lists the code whose writes do not count.

A *barrier* is a hook that reports a write to the *watch* before it happens, so that a handler's
changes to the modules can be undone (see __init__.py). A list, a deque or a set gets its barrier by
having its class replaced with one of those subclasses.

The lists of code decide whether a command fails, so changing one requires a new cluster version
(protocol/rules.py).
"""

import sys
from collections import deque
from collections.abc import Callable, Sequence
from functools import cache, cached_property, partial
from importlib import _bootstrap  # pyright: ignore[reportAttributeAccessIssue]
from types import LazyImportType
from typing import Any

from .. import _native
from ..declared.shapes import prepare_process
from ..determinism.caching import FUNCTOOLS_CACHE, run_property
from ..determinism.stack_frames import EXEMPT

LISTED, CACHED, NAMESPACE, CACHE, IGNORED = 1, 2, 4, 8, 16
ORIGIN_SHIFT = 8
"""These six constants repeat `watch_flags` in module_watch.h."""

OWN = __name__.partition(".")[0]
"""The name of leftfold's own top-level package."""
OBSERVERS = EXEMPT - {"weakref"}
"""The packages, such as loggers, that each replica may configure in its own way. The writes that
they cause are not undone, and do not fail a handler."""
BOOKKEEPERS = frozenset({"enum", "importlib", "_frozen_importlib", "copyreg", "annotationlib"})
"""The packages whose own writes to a module or a class change nothing that a program sees."""
MACHINE = tuple(
    f"{OWN}.actors.{part}."
    for part in (
        "machine",
        "releases",
        "undeclared.serializing",
        "undeclared.converting",
        "snapshot",
    )
)
"""The packages that run the app's code on a replica."""
READERS = frozenset({
    "__get__", "__getattr__", "__getattribute__", "__getitem__", "__contains__", "__iter__", "__len__",
    "__bool__", "__hash__", "__eq__", "__ne__", "__lt__", "__le__", "__gt__", "__ge__", "__str__",
    "__repr__", "__format__",
})  # fmt: skip
"""The methods with which Python reads an object. A library's write in one of them does not fail a
handler."""

_OF_SEQUENCES = "__iadd__ __imul__ __setitem__ __delitem__ append clear extend insert pop remove"
MUTATORS: dict[type, Sequence[str]] = {
    list: f"{_OF_SEQUENCES} reverse sort".split(),
    deque: f"{_OF_SEQUENCES} reverse appendleft extendleft popleft rotate".split(),
    set: [
        *("__ior__", "__iand__", "__isub__", "__ixor__", "add", "clear", "discard", "pop", "remove"),
        *("update", "difference_update", "intersection_update", "symmetric_difference_update"),
    ],
}  # fmt: skip
"""The methods that change each kind of container."""


@cache
def prepare_barriers() -> None:
    """Install the barriers. This runs once, for the first watch of a process."""
    prepare_process()
    standard = frozenset(sys.stdlib_module_names)
    _native.prepare_barriers(
        OBSERVERS, BOOKKEEPERS, standard, MACHINE, OWN, READERS, LazyImportType
    )
    _native.intercept_caches(FUNCTOOLS_CACHE, cached_property, run_property)
    # Wrap two of importlib's functions, so that the watch can follow a handler's imports
    # (imports.py). The first runs a module, and the second waits for one that is still running.
    importer: Any = vars(_bootstrap)
    importer["_load_unlocked"] = partial(_native.load_module, importer["_load_unlocked"])
    importer["_lock_unlock_module"] = partial(_await_module, importer["_lock_unlock_module"])
    for base in MUTATORS:
        _complete_subclass(_native.new_watched_class(base), base)


def _await_module(wait: Callable[[str], None], name: str) -> None:
    """Tell the watch about a circular import. Python calls the wrapped function whenever it is asked
    for a module whose import has not ended."""
    watch = _native.current_watch()
    if watch is not None and watch.is_open:  # The machine is running the app's code.
        watch.call_quietly("note_cycle", name)
    wait(name)


def _complete_subclass(watched: Any, base: Any) -> None:
    """Give a subclass its barriers, and make it print and pickle as its base does."""

    def show(container: object) -> str:
        return base.__repr__(container) if base is list else repr(base.copy(container))  # pyright: ignore

    def reduce(container: object, protocol: int) -> object:
        return base.copy(container).__reduce_ex__(max(protocol, 2))

    for name in MUTATORS[base]:
        setattr(watched, name, _announced(getattr(base, name)))
    watched.__name__ = watched.__qualname__ = base.__name__
    # With this attribute, code that handles the state's containers treats the class as its base.
    watched.__shape__ = None
    watched.__repr__ = show
    watched.__reduce_ex__ = reduce


def _announced(method: Callable[..., object]) -> Callable[..., object]:
    """Wrap a container's method, so that it tells the watch before it writes."""
    announce = _native.announce_write

    def mutate(container: object, /, *arguments: object, **named: object) -> object:
        announce(container)
        return method(container, *arguments, **named)

    return mutate
