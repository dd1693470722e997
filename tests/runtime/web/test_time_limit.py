"""A TimeLimit acts like `asyncio.timeout`."""

import asyncio

from leftfold.runtime.web.time_limit import TimeLimit


def test_each_block_has_its_own_deadline():
    async def seconds_until_timeout(limit, delay_s):
        with limit:
            pass
        await asyncio.sleep(delay_s)
        began_s = asyncio.get_running_loop().time()
        try:
            with limit:
                await asyncio.Future()
        except TimeoutError:
            assert not asyncio.current_task().cancelling()
            return asyncio.get_running_loop().time() - began_s

    async def main():
        limit = TimeLimit(0.02)
        return await asyncio.gather(*(seconds_until_timeout(limit, s) for s in (0, 0.01, 0.05)))

    assert min(asyncio.run(main())) >= 0.02


def test_a_task_that_is_also_cancelled_from_outside_stays_cancelled():
    async def wait():
        with TimeLimit(0):
            try:
                await asyncio.Future()
            finally:
                asyncio.current_task().cancel()

    async def main():
        task = asyncio.create_task(wait())
        await asyncio.wait([task])
        return task.cancelled()

    assert asyncio.run(main())
