"""The eager client writes and delivers without turns of the event loop, and loses no event."""

import asyncio
from collections.abc import Iterator

import pytest
from cells import Cell, Write, Written, app
from harnesses.gateway_thread import Fold, RunningGateway

from leftfold.actors.limits import Limits
from leftfold.runtime.client import subscriptions
from leftfold.runtime.client.codec import EventFilter
from leftfold.runtime.client.eager_client import EagerClient
from leftfold.runtime.client.errors import ClientClosed, EventsLost
from leftfold.runtime.client.transport.asyncio_connection import Connection
from leftfold.runtime.client.transport.wakeup import Wakeup
from leftfold.runtime.protocol.client_frames import BEFORE_ALL

EVENTS_KEPT = 50


@pytest.fixture
def cells() -> Iterator[RunningGateway]:
    with RunningGateway(Fold(app, Limits(events_kept_max=EVENTS_KEPT))) as served:
        yield served


def run(cells: RunningGateway, scenario) -> None:
    async def connected() -> None:
        async with asyncio.timeout(60), EagerClient(cells.host, cells.port) as client:
            await scenario(client)

    asyncio.run(connected())


def listening(client: EagerClient, take) -> asyncio.Task[None]:
    """Calls `take` with each value that is written."""

    def handle(events) -> None:
        for event in events:
            take(event.message.value)

    return asyncio.create_task(
        client.listen(EventFilter.of(Cell, None, Written), BEFORE_ALL, handle)
    )


async def in_a_callback(function):
    loop = asyncio.get_running_loop()
    result = loop.create_future()
    loop.call_soon(lambda: result.set_result(function()))
    return await result


def test_only_a_lone_command_is_written_at_once(cells, monkeypatch):
    async def scenario(client):
        async def write_when_notified(wakeup, value):
            await wakeup.wait()
            return await client.ask("a", Write(value))

        def notify_all():
            counts = []
            for wakeup in wakeups:
                client.send_at_once(wakeup.notify_now)
                counts.append(len(writes))
            return counts

        await client.ask("a", Write(0))
        wakeups = [Wakeup() for _ in range(3)]
        replies = asyncio.gather(*map(write_when_notified, wakeups, (1, 2, 3)))
        writes.clear()

        assert await in_a_callback(notify_all) == [1, 1, 1]
        assert [reply.value for reply in await replies] == [1, 2, 3]
        assert len(writes) == 2

    writes, write = [], Connection.write
    monkeypatch.setattr(
        Connection, "write", lambda link, data: (writes.append(data), write(link, data))
    )
    run(cells, scenario)


def test_a_task_that_waits_for_a_wakeup_can_time_out_and_wait_again():
    async def scenario():
        wakeup = Wakeup()
        wakeup.notify()  # Nobody waits, so it is forgotten.
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await wakeup.wait()
        asyncio.get_running_loop().call_soon(wakeup.notify)
        async with asyncio.timeout(60):
            await wakeup.wait()

    asyncio.run(scenario())


def test_an_event_is_handled_within_the_read_that_brings_it(cells, monkeypatch):
    async def scenario(client):
        handled = asyncio.Queue()
        listener = listening(client, lambda value: handled.put_nowait((value, bool(reads))))
        for value in range(3):
            await client.ask("a", Write(value))
            assert await handled.get() == (value, True)
        listener.cancel()

    def noting_read(link, count):
        reads.append(count)
        read(link, count)
        reads.clear()

    reads, read = [], Connection.buffer_updated
    monkeypatch.setattr(Connection, "buffer_updated", noting_read)
    run(cells, scenario)


def test_more_events_than_the_queue_holds_all_arrive_in_order(cells, monkeypatch):
    async def scenario(client):
        handled = asyncio.Queue()
        await client.ask_many(("a", Write(value)) for value in range(20))
        listener = listening(client, handled.put_nowait)
        await client.ask_many(("a", Write(value)) for value in range(20, 40))

        assert [await handled.get() for _ in range(40)] == [*range(40)]
        listener.cancel()

    monkeypatch.setattr(subscriptions, "EVENTS_QUEUED_MAX", 3)
    run(cells, scenario)


def test_a_listener_hears_of_lost_events_and_another_can_follow(cells):
    async def scenario(client):
        await client.ask_many(("a", Write(value)) for value in range(10 * EVENTS_KEPT))
        for _ in range(2):
            with pytest.raises(EventsLost):
                await listening(client, pytest.fail)

    run(cells, scenario)


def test_a_listener_raises_what_its_function_does(cells):
    async def scenario(client):
        listener = listening(client, lambda value: 1 / value)
        await client.ask("a", Write(0))
        with pytest.raises(ZeroDivisionError):
            await listener

    run(cells, scenario)


def test_a_listener_ends_with_its_client(cells):
    async def scenario(client):
        listener = listening(client, pytest.fail)
        await in_a_callback(list)
        await client.aclose()
        with pytest.raises(ClientClosed):
            await listener

    run(cells, scenario)
