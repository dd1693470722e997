"""The asyncio client of a server that works in its sockets' callbacks, as the FIX acceptor does.

A lone command leaves within the callback that read its request, and events are handled within the
callback that read them, so neither waits for a turn of the event loop. While an answer is due, the
commands of one turn are still written together, so that they cost the leader only one entry and one
sync.

The process must not fork: this client does not look for that.
"""

import asyncio
from collections.abc import Callable, Iterator
from typing import Any

from attrs import define, field

from ..protocol.client_frames import Position
from .asyncio_client import Client
from .codec import Event, EventFilter


@define(eq=False)
class EagerClient(Client):
    """A client that sends and delivers inside socket callbacks. It has at most one listener."""

    _deliver: Callable[[], None] | None = field(default=None, init=False)
    """Passes the queued events to the listener."""

    def send_at_once(self, ask: Callable[[], None]) -> None:
        """Call a function that may submit commands, and write them now unless an answer is due.
        Only a callback of the event loop may call this."""
        if self._flushing or self.session.is_waiting:
            ask()
            return
        self._flushing = True
        try:
            ask()
            self._flush()
        finally:
            self._flush_again()

    async def listen(
        self, wanted: EventFilter, after: Position, handle: Callable[[Iterator[Event[Any]]], None]
    ) -> None:
        """Call `handle` with the events of each socket read, including private ones.

        It gets them before any task gets a reply from the same read. This method never returns. It
        ends by raising what `subscribe` would raise, or what `handle` raises.
        """
        assert self._deliver is None
        loop, subscriptions = self._running_loop(), self.session.subscriptions
        failure: asyncio.Future[None] = loop.create_future()

        def deliver() -> None:
            if failure.done():
                return
            try:
                while received := subscriptions.next_events(subscription):
                    handle(wanted.events(received, subscriptions.cluster_id))
            except Exception as error:  # noqa: BLE001 (the listener's task raises it)
                failure.set_exception(error)

        def wake() -> None:
            # Events come only with a read, but the subscription can end at any time.
            if not subscription.events:
                loop.call_soon(deliver)
                loop.call_soon(self._flush_soon)

        subscription = self.session.subscribe(
            wanted.actor_type, wanted.key, after, wake, all_private=True, named=wanted
        )
        self._deliver = deliver
        wake()  # The session may have ended already.
        try:
            await failure
        finally:
            self._deliver = None
            failure.cancel()
            subscriptions.unsubscribe(subscription)
            self._flush_soon()

    def _pass_on(self) -> None:
        if self._deliver is not None:
            self._deliver()
        super()._pass_on()

    def _check_process(self) -> None:
        """Skip the check for a fork, whose system call a command would otherwise make three
        times."""
