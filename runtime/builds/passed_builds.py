"""Frees a build that a replay has passed, so that a history of many releases fits in memory.

Results are cached by class, in Python and in C, and any one class keeps its whole build alive. Whoever
still holds the build's App can go on using it, only more slowly.
"""

import gc
import sys
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any

from ...actors import _native
from ...actors.codec.records import CLASSES_MAX

CACHE: Any = type(lru_cache(str))


def free_build(classes: Iterable[type]) -> None:
    """Let go of the build that has defined these message classes."""
    for cls in classes:
        _native.forget_message_class(cls)
    for cache in _caches_by_class():
        cache.cache_clear()
    if gc.isenabled():  # Logic turns the collector off, and chooses its own moments to collect.
        gc.collect()


def _caches_by_class() -> Iterator[Any]:
    """Yield the caches that are keyed by class. They are recognized by their size limit,
    CLASSES_MAX, so that a new one need not be added to any list."""
    for name, module in list(sys.modules.items()):
        if name.startswith(f"{_native.__package__}."):
            for value in vars(module).values():
                if type(value) is CACHE and value.cache_info().maxsize == CLASSES_MAX:
                    yield value
