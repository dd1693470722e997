"""A subscriber gets every retained event in order, whether it subscribes late, lags far behind, or
switches to another replica."""

import asyncio
from pathlib import Path

import pytest
from processes.cluster import STEADY, Cluster, cluster
from processes.cluster_load import cells
from processes.replica import DEADLINE_S, read_metric, replica, wait_until

from leftfold.actors.exchange import LevelChanged, Limit, OrderBook
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.blocking_client import BlockingClient

ORDERS = 12_000
UNWATCHED = 200
"""The number of commands sent before anybody subscribes."""


def test_a_late_subscriber_gets_every_retained_event_in_order_and_then_live_ones(
    tmp_path: Path,
) -> None:
    """The events do not fit in one answer, so several answers must follow without a gap. The
    connection must not be closed as too slow."""
    with (
        replica(tmp_path / "r", "leftfold.actors.exchange:app") as running,
        BlockingClient("127.0.0.1", running.port) as trader,
        BlockingClient("127.0.0.1", running.port) as late,
    ):
        orders = [
            ("S", Limit(order_id=n + 1, side="buy", price=1 + n, quantity=1)) for n in range(ORDERS)
        ]
        for reply in trader.ask_many(orders):
            assert not isinstance(reply, Exception), reply
        stream = late.events(actor=OrderBook, after=(0, 0, 0))
        prices = [next(stream).message for _ in range(ORDERS)]
        trader.ask("S", Limit(order_id=ORDERS + 1, side="buy", price=ORDERS + 1, quantity=1))
        live = next(stream).message

    assert all(isinstance(event, LevelChanged) for event in prices)
    assert [event.price for event in prices] == list(range(1, ORDERS + 1))
    assert isinstance(live, LevelChanged) and live.price == ORDERS + 1


@pytest.mark.campaign
def test_a_subscriber_gets_each_event_once_while_its_replicas_are_killed(
    tmp_path: Path,
) -> None:
    """It begins at a follower that has applied all events without a subscriber. Each replica is
    killed once, under load."""
    seen: list[int] = []

    def kill_each(running: Cluster, order: list[int], watching: "asyncio.Task[None]") -> None:
        first, second, third = order

        def wait_for_events_from(id: int) -> None:
            wait_until(
                lambda: (
                    watching.done() or read_metric(running.path(id), "gateway", "subscriptions")
                ),
                f"the subscriber is at replica {id}",
            )
            goal = len(seen) + 2 * UNWATCHED
            wait_until(lambda: watching.done() or len(seen) >= goal, f"events of replica {id}")

        def kill(id: int) -> None:
            running.kill(id)
            running.leader()

        wait_for_events_from(first)
        assert running.leader() == third
        kill(first)
        wait_for_events_from(second)
        running.start(first)
        running.wait_ready(first)
        kill(third)
        wait_for_events_from(second)
        running.start(third)
        running.wait_ready(third)
        kill(second)
        wait_for_events_from(third)
        running.start(second)

    async def run(running: Cluster) -> int:
        first = running.leader()
        order = [first, *(id for id in running.replicas if id != first)]
        addresses = [running.serves[id] for id in order]
        written = 0
        stopping = False

        async def write(client: Client) -> None:
            nonlocal written
            while not stopping:
                await client.ask("a", cells.Write(written + 1))
                written += 1

        async def watch(client: Client) -> None:
            async for event in client.subscribe(actor=cells.Cell):
                seen.append(event.message.value)

        async with (
            Client.connect(addresses, deadline_s=DEADLINE_S) as watcher,
            Client.connect(addresses, deadline_s=DEADLINE_S) as writer,
        ):
            await asyncio.to_thread(running.transfer, order[-1])
            while written < UNWATCHED:
                await writer.ask("a", cells.Write(written + 1))
                written += 1
            writing = asyncio.create_task(write(writer))
            watching = asyncio.create_task(watch(watcher))
            await asyncio.to_thread(kill_each, running, order, watching)
            stopping = True
            await writing
            await asyncio.to_thread(
                wait_until, lambda: watching.done() or len(seen) >= written, "the last event"
            )
            watching.cancel()
            return written

    with cluster(tmp_path, app="cells:app", **STEADY) as running:
        written = asyncio.run(run(running))
        assert seen == list(range(1, written + 1))
