"""How much of its memory this process has freed, but not returned to the kernel.

Deleted actors leave holes between the others, so the kernel's figures may not fall at all. Python's
allocator and malloc know the holes, and fill them first. Asking them takes time in proportion to the
heap, so the consensus process asks only when memory is short. An allocator that does not tell
counts as 0.
"""

import os
import re
import sys
from functools import cache
from typing import Any
lazy import ctypes

from ...shm import memory_file
from ..replica.reporting import reporting

UNUSED = re.compile(
    rb"^(?:# bytes in available blocks|\d+ unused pools \* \d+ bytes) *= *([\d,]+)$", re.MULTILINE
)
"""Matches the lines of `sys._debugmallocstats` that count free bytes."""
FREE_FIELD, FIELDS = 8, 10
"""The position of `fordblks` in glibc's `struct mallinfo2`, and the number of its fields."""


def reusable_bytes() -> int:
    """Return the free bytes of both allocators."""
    free_bytes = 0
    with reporting("The measurement of freed memory"):
        free_bytes = _free_in_python() + _free_in_malloc()
    return free_bytes


def _free_in_python() -> int:
    """Return the free bytes in Python's allocator.

    Python offers these statistics only by printing them to the C library's stderr, so that is
    redirected for a moment.
    """
    with open(memory_file("allocator statistics"), "rb", buffering=0) as statistics:
        stderr = os.dup(2)
        try:
            os.dup2(statistics.fileno(), 2)
            sys._debugmallocstats()  # pyright: ignore[reportPrivateUsage]
        finally:
            os.dup2(stderr, 2)
            os.close(stderr)
        statistics.seek(0)
        return sum(int(size.replace(b",", b"")) for size in UNUSED.findall(statistics.read()))


def _free_in_malloc() -> int:
    mallinfo = _mallinfo()
    return mallinfo().words[FREE_FIELD] if mallinfo else 0


@cache
def _mallinfo() -> Any:
    """Return the C library's function for malloc's statistics, or None if it has none. The older
    `mallinfo` has the same fields as `mallinfo2`, but narrower ones."""
    library = ctypes.CDLL(None)
    for name, word in (("mallinfo2", ctypes.c_size_t), ("mallinfo", ctypes.c_uint)):
        if (function := getattr(library, name, None)) is not None:
            fields = {"_fields_": [("words", word * FIELDS)]}
            function.restype = type(name, (ctypes.Structure,), fields)
            return function
    return None
