"""`ask_many` of the asyncio client: waits for a batch (batch.py), and defines the object that is
awaited for a list of replies or iterated for a stream of them."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Coroutine, Generator, Iterable
from contextlib import aclosing
from typing import Any, TypeVar

from .batch import CHUNK, Batch, Item
from .request import Request

Reply = TypeVar("Reply")


class Replies(Coroutine[Any, Any, list[Reply | Exception]]):
    """The replies of `Client.ask_many`, in order. Nothing is sent until it is awaited or iterated.

    It is a coroutine, so that it can also be passed to `create_task`.
    """

    def __init__(self, start: Callable[[bool], AsyncGenerator[list[Any], None]]) -> None:
        self._start = start
        self._list = self._collect()  # It also warns if the replies are never awaited.

    async def _collect(self) -> list[Reply | Exception]:
        async with aclosing(self._start(False)) as chunks:
            return [outcome async for chunk in chunks for outcome in chunk]

    async def _stream(self) -> AsyncGenerator[Reply | Exception, None]:
        async with aclosing(self._start(True)) as chunks:
            async for chunk in chunks:
                for outcome in chunk:
                    yield outcome

    def __aiter__(self) -> AsyncGenerator[Reply | Exception, None]:
        if self._list.cr_frame is None or self._list.cr_suspended:  # pyright: ignore
            raise RuntimeError("the replies of ask_many can be read only once")
        self._list.close()
        return self._stream()

    def __await__(self) -> Generator[Any, None, list[Reply | Exception]]:
        return self._list.__await__()

    def send(self, value: Any, /) -> Any:
        return self._list.send(value)

    def throw(self, *error: Any) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        return self._list.throw(*error)

    def close(self) -> None:
        self._list.close()


async def outcomes_of(
    batch: Batch,
    pairs: Iterable[Item[Any]] | AsyncIterable[Item[Any]],
    watch: Callable[[list[Request]], None],
) -> AsyncGenerator[list[Any], None]:
    """Send the commands, and yield their outcomes in chunks. `watch` gets each new request."""
    if isinstance(pairs, AsyncIterable):
        chunks = _from_async(batch, pairs, watch)
    else:
        chunks = _from_iterable(batch, pairs, watch)
    try:
        async with aclosing(chunks):
            async for chunk in chunks:
                yield chunk
        while batch.requests:
            await _oldest(batch)
            yield batch.take()
    finally:
        batch.close()


def _oldest(batch: Batch) -> Request:
    """The oldest request, ready to be awaited."""
    request = batch.requests[0]
    request.loop = asyncio.get_running_loop()
    return request


async def _from_iterable(
    batch: Batch, pairs: Iterable[Item[Any]], watch: Callable[[list[Request]], None]
) -> AsyncGenerator[list[Any], None]:
    unread, count = iter(pairs), batch.room
    while True:
        added = batch.add(unread, count)
        watch(added)
        if len(added) < count:
            return
        if not batch.room:
            await _oldest(batch)
        if added:
            await asyncio.sleep(0)  # They are sent now, and other tasks can run.
        # Once one has timed out, the rest of the input is not made to wait one by one.
        is_late = batch.requests[0].overdue
        yield batch.take()
        count = CHUNK if is_late and not batch.requests else batch.room


async def _from_async(
    batch: Batch, pairs: AsyncIterable[Item[Any]], watch: Callable[[list[Request]], None]
) -> AsyncGenerator[list[Any], None]:
    """A task of its own reads the input, so that replies are not held up while that is idle."""
    changed = asyncio.Event()

    async def read() -> None:
        room = 0
        async for pair in pairs:
            if not room:
                await asyncio.sleep(0)
                while not (room := batch.room):
                    changed.clear()
                    await changed.wait()
            watch(batch.add((pair,), 1))
            room -= 1
            changed.set()

    reader = asyncio.create_task(read())
    reader.add_done_callback(lambda _: changed.set())
    try:
        while not reader.done():
            if batch.requests:
                await _oldest(batch)
                yield batch.take()
                changed.set()
            else:
                changed.clear()
                await changed.wait()
        reader.result()
    finally:
        reader.cancel()
