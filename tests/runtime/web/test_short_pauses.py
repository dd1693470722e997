"""The web server frees young garbage by the clock, and old garbage once the memory has grown."""

import asyncio
import gc
import weakref

import pytest
from processes.replica import DEADLINE_S

from leftfold.runtime.web import short_pauses


class Cycle:
    def __init__(self):
        self.itself = self


@pytest.mark.campaign
def test_old_garbage_waits_until_the_memory_has_grown(monkeypatch):
    blocks = [100]
    monkeypatch.setattr(short_pauses, "INTERVAL_S", 0)
    monkeypatch.setattr(short_pauses, "INTERVALS_PER_CHECK", 1)
    monkeypatch.setattr(short_pauses.sys, "getallocatedblocks", lambda: blocks[0])

    async def freed(reference):
        async with asyncio.timeout(DEADLINE_S):
            while reference() is not None:
                await asyncio.sleep(0)

    async def main():
        task = asyncio.create_task(short_pauses.collect_in_steps())
        await asyncio.sleep(0)
        assert not gc.isenabled()
        survivor = Cycle()
        old = weakref.ref(survivor)
        await freed(weakref.ref(Cycle()))
        del survivor
        blocks[0] = 201
        await freed(old)
        task.cancel()

    asyncio.run(main())
    assert gc.isenabled()
