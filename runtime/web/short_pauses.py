"""Collects the web server's garbage in small steps, since each collection delays every page.

Python collects once enough more objects have been created than freed. A server frees as many as it
creates, so its young generation grows unnoticed: each page replaces a few objects with every ping.
Collecting that generation by the clock keeps it small. A full collection takes time in proportion to
the pages, so it waits until the memory in use has doubled.
"""

import asyncio
import gc
import sys

INTERVAL_S = 0.05
INTERVALS_PER_CHECK = 100
"""Memory is measured once in this many intervals."""
GROWTH_FACTOR = 2


async def collect_in_steps() -> None:
    """Collect garbage in place of Python's automatic collections, until cancelled."""
    gc.freeze()  # Exempt everything that has been imported, which stays anyway.
    gc.disable()
    blocks_max = GROWTH_FACTOR * sys.getallocatedblocks()
    try:
        while True:
            for _ in range(INTERVALS_PER_CHECK):
                await asyncio.sleep(INTERVAL_S)
                gc.collect(1)
            if sys.getallocatedblocks() > blocks_max:
                gc.collect()
                blocks_max = GROWTH_FACTOR * sys.getallocatedblocks()
    finally:
        gc.enable()
        gc.unfreeze()
