"""`subscribe` of the asyncio client: a subscription (subscriptions.py) as an async generator.

The subscription ends when its generator is closed or collected, even if it was never read.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from typing import Any, cast

from ...protocol.client_frames import Position
from ..codec import Event, EventFilter
from ..session import Session


def stream_events(
    session: Session,
    wanted: EventFilter,
    after: Position | None,
    flush_soon: Callable[[], None],
    *,
    all_private: bool,
) -> AsyncGenerator[Event[Any]]:
    """Subscribe at once. `flush_soon` has the client send the session's output."""
    subscriptions, arrived = session.subscriptions, asyncio.Event()
    subscription = session.subscribe(
        wanted.actor_type, wanted.key, after, arrived.set, all_private=all_private, named=wanted
    )
    flush_soon()

    async def read() -> AsyncGenerator[Event[Any]]:
        try:
            # This value is consumed below, since only a generator that has started runs its
            # `finally`.
            yield cast(Any, None)
            while True:
                received = subscriptions.next_events(subscription)
                if subscriptions.out:  # The subscription has asked for more events.
                    flush_soon()
                    if received:
                        await asyncio.sleep(0)
                if received:
                    for event in wanted.events(received, subscriptions.cluster_id):
                        yield event
                else:
                    arrived.clear()
                    await arrived.wait()
        finally:
            subscriptions.unsubscribe(subscription)
            flush_soon()

    events = read()
    with suppress(StopIteration):
        events.__anext__().__await__().send(None)
    return events
