"""`ask_many` of the asyncio client: waits for a batch (batch.py), and defines the object that is
awaited for a list of replies or iterated for a stream of them.

`send_all` does the work. It is an async generator that yields no values: it only pauses whenever
the batch may have new *outcomes*, which are the commands' replies or exceptions. `_collect` runs it
to its end for `await`, and `_stream` hands out the new outcomes at each pause for `async for`. If
either is cut short by an exception, it attaches the outcomes that the caller has not seen to that
exception.
"""

import asyncio
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    Callable,
    Coroutine,
    Generator,
    Iterable,
    Iterator,
)
from contextlib import aclosing
from typing import Any, Protocol, TypeVar

from ..batch import CHUNK, Batch, Item
from ..outcomes import attach, outcomes_of
from ..request import Request

Reply = TypeVar("Reply")
Start = Callable[[bool], AsyncGenerator[None]]
"""A function that begins `send_all`. Its argument says whether the deadline applies to each
command, as for a stream, or to the whole call."""


class Outcomes(Protocol):
    """What `Replies` needs of a `Batch`, so that folded_client.py can do without a session."""

    outcomes: list[Any]
    is_stopped: bool

    def close(self) -> list[Any]: ...


class Replies(Coroutine[Any, Any, list[Reply | Exception]]):
    """The replies of `Client.ask_many`, in order. Nothing is sent until it is awaited or iterated.

    It is a coroutine, so that it can also be passed to `create_task`.
    """

    def __init__(self, batch: Outcomes, start: Start) -> None:
        self._batch, self._start = batch, start
        # The coroutine also warns if the replies are never awaited.
        self._list = _collect(batch, start)
        self._stream: AsyncGenerator[Reply | Exception] | None = None

    def __aiter__(self) -> AsyncGenerator[Reply | Exception]:
        # The coroutine `_list` has no frame once it has finished or was closed, and is suspended
        # while it is being awaited.
        if self._list.cr_frame is None or self._list.cr_suspended:  # pyright: ignore
            raise RuntimeError("the replies of ask_many can be read only once")
        self._list.close()
        self._stream = _stream(self._batch, self._start)
        return self._stream

    async def stop(self) -> list[Reply | Exception]:
        """Stop reading the input after `async for` was left early, and return the outcomes of the
        commands that were sent but not yielded."""
        if self._stream is None:
            raise RuntimeError("`stop` ends a stream: iterate over the replies first")
        self._batch.is_stopped = True
        outcomes: list[Reply | Exception] = []
        try:
            async for outcome in self._stream:
                outcomes.append(outcome)
        except BaseException as error:
            attach(error, outcomes + outcomes_of(error))
            raise
        return outcomes

    def __await__(self) -> Generator[Any, None, list[Reply | Exception]]:
        return self._list.__await__()

    def send(self, value: Any, /) -> Any:
        return self._list.send(value)

    def throw(self, *error: Any) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        return self._list.throw(*error)

    def close(self) -> None:
        self._list.close()


async def _collect(batch: Outcomes, start: Start) -> list[Any]:
    try:
        async with aclosing(start(False)) as steps:
            async for _ in steps:
                pass
    except BaseException as error:
        attach(error, batch.close())
        raise
    return batch.outcomes


async def _stream(batch: Outcomes, start: Start) -> AsyncGenerator[Any]:
    unread: Iterator[Any] = iter(())
    try:
        async with aclosing(start(True)) as steps:
            async for _ in steps:
                unread, batch.outcomes = iter(batch.outcomes), []
                for outcome in unread:
                    yield outcome
    except BaseException as error:
        attach(error, [*unread, *batch.close()])
        raise


async def send_all(
    batch: Batch,
    pairs: Iterable[Item[Any]] | AsyncIterable[Item[Any]],
    watch: Callable[[list[Request]], None],
) -> AsyncGenerator[None]:
    """Send the commands, and yield whenever `batch.outcomes` may have grown. `watch` gets each new
    request."""
    if isinstance(pairs, AsyncIterable):
        steps = _from_async(batch, pairs, watch)
    else:
        steps = _from_iterable(batch, pairs, watch)
    with batch.traced():
        async with aclosing(steps):
            async for _ in steps:
                yield
        while batch.requests:
            await _oldest(batch)
            yield batch.take()
        if batch.input_error is not None and not batch.is_stopped:
            raise batch.input_error


def _oldest(batch: Batch) -> Request:
    """Return the oldest request, ready to be awaited."""
    request = batch.requests[0]
    request.loop = asyncio.get_running_loop()
    return request


async def _from_iterable(
    batch: Batch, pairs: Iterable[Item[Any]], watch: Callable[[list[Request]], None]
) -> AsyncGenerator[None]:
    """Feed the batch from an ordinary iterable, reading only as many commands at a time as the
    session has room for."""
    unread, count = iter(pairs), batch.room
    while not batch.is_stopped:
        added = batch.add(unread, count)
        watch(added)
        if len(added) < count:  # The input has ended.
            return
        if not batch.room:
            await _oldest(batch)
        if added:
            await asyncio.sleep(0)  # Let the new commands be sent now, and other tasks run.
        # Once one command has timed out, read the rest of the input in large chunks instead of one
        # by one.
        is_late = batch.requests[0].overdue
        yield batch.take()
        count = CHUNK if is_late and not batch.requests else batch.room


async def _from_async(
    batch: Batch, pairs: AsyncIterable[Item[Any]], watch: Callable[[list[Request]], None]
) -> AsyncGenerator[None]:
    """Feed the batch from an async iterable. A separate task reads it, so that replies are not held
    up while the input is idle."""
    # One event serves both directions. The reader sets it when it has added a request or has ended,
    # and the loop below when it has made room.
    changed = asyncio.Event()

    async def read() -> None:
        room = 0
        async for pair in pairs:
            if not room:
                await asyncio.sleep(0)
                while not (room := batch.room):
                    changed.clear()
                    await changed.wait()
            if batch.is_stopped:
                return
            watch(batch.add((pair,), 1))
            room -= 1
            changed.set()

    reader = asyncio.create_task(read())
    reader.add_done_callback(lambda _: changed.set())
    try:
        while not (reader.done() or batch.is_stopped):
            if batch.requests:
                await _oldest(batch)
                yield batch.take()
                changed.set()
            else:
                changed.clear()
                await changed.wait()
        if reader.done():
            try:
                reader.result()
            except Exception as error:  # noqa: BLE001 - It is raised after the last outcome.
                batch.input_error = error
    finally:
        reader.cancel()
