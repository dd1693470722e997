"""Keeps the garbage collector from slowing a command that passes rows on in batches."""

import gc

ALLOCATIONS_PER_COLLECTION = 100_000


def collect_rarely() -> None:
    """Make garbage collections rare. Rows hold no cycles, and each collection would visit a whole
    batch of them.
    """
    gc.set_threshold(ALLOCATIONS_PER_COLLECTION)
