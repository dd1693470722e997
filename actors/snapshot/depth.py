"""Raises the recursion limit for states that are nested more deeply than Python allows.

A handler can add one level with each command, so a tree or a linked list gets deeper than any single
command could make it. Snapshots must be able to hold it.
"""

import sys
from collections.abc import Generator
from contextlib import contextmanager

from .. import _native

CALLS_MAX = _native.DEPTH_MAX * 5 // 2
"""The recursion limit for a state. msgspec needs two calls for each level, and the stack has room
for twice as many calls."""


@contextmanager
def more_depth() -> Generator[None]:
    """Allow deeper calls than handlers may make."""
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(max(before, CALLS_MAX))
    try:
        yield
    finally:
        sys.setrecursionlimit(before)
