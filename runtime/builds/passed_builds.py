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

CACHE: Any = type(lru_cache(str))
"""The type of a function that `lru_cache` has wrapped."""


def free_build(classes: Iterable[type]) -> None:
    """Let go of the build that has defined these message classes."""
    for cls in classes:
        _native.forget_message_class(cls)
    for cache in _bounded_caches():
        cache.cache_clear()
    if gc.isenabled():  # Logic turns the collector off, and chooses its own moments to collect.
        gc.collect()


def _bounded_caches() -> Iterator[Any]:
    """Yield the caches that have a size limit. Any of them may hold a class, and all may lose an
    entry at any time. A cache without a limit is left alone, since it makes a step run only once."""
    for name, module in list(sys.modules.items()):
        if name.startswith(f"{_native.__package__}."):
            for value in vars(module).values():
                if type(value) is CACHE and value.cache_info().maxsize is not None:
                    yield value
