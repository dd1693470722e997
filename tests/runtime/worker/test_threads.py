"""The pool of threads in which a worker calls `def` functions."""

import asyncio
import decimal
import threading

import pytest

from leftfold.runtime.worker import threads
from leftfold.runtime.worker.threads import Threads


@pytest.fixture
def pool(monkeypatch):
    monkeypatch.setattr(threads, "IDLE_MAX_S", float("inf"))
    pool = Threads()
    yield pool
    pool.retire()


async def threads_of(pool, count):
    """The threads of so many calls, none of which ends before all have begun."""
    barrier = threading.Barrier(count, timeout=30)

    def meet():
        barrier.wait()
        return threading.current_thread()

    return set(await asyncio.gather(*(pool.call(meet) for _ in range(count))))


def test_threads_are_used_again_and_no_call_waits_for_one(pool):
    async def run():
        first = await threads_of(pool, 4)
        for _ in range(20):
            assert await threads_of(pool, 4) == first
        assert await threads_of(pool, 5) > first

    asyncio.run(run())


@pytest.mark.parametrize("cause", ["error", "pause"])
def test_threads_whose_connections_may_be_broken_are_replaced(pool, monkeypatch, cause):
    async def run():
        first = await threads_of(pool, 3)
        if cause == "error":
            with pytest.raises(ZeroDivisionError):
                await pool.call(divmod, 1, 0)
        else:
            monkeypatch.setattr(threads, "IDLE_MAX_S", -1)
        assert first.isdisjoint(await threads_of(pool, 3))
        for thread in first:
            thread.join(30)
            assert not thread.is_alive()

    asyncio.run(run())


def test_a_call_leaves_no_context_variable_to_the_next(pool):
    async def run():
        await pool.call(decimal.setcontext, decimal.Context(prec=3))
        assert (await pool.call(decimal.getcontext)).prec != 3

    asyncio.run(run())
