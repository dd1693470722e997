"""One page's subscriptions to events.

Each gets its events once and in order, or is told of the gap. While it is quiet, it is told how far
the stream has got, so that the page can resume at any web server without a false gap. Nothing is
queued for a page: each subscription is a cursor in a shared stream (event_stream.py).
"""

import asyncio
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from aiohttp import WSMsgType
from attrs import define, field

from ...protocol.client_frames import Position
from ..events.event_stream import Cursor, EventStream
from ..events.reader_checks import Question, ReaderChecks, Verdicts
from ..wire.browser_protocol import EVENTS, EVENTS_HEAD, Subscribe, Subscribed
from .websocket import WebSocket, encoded

RUN_BYTES_MAX = 64 * 1024
"""How many bytes of events are sent at once. More follow when the browser has room."""
MESSAGES_KEPT = 256
"""How many encoded messages are cached. Pages number their subscriptions themselves, so a broadcast
takes one message for each number."""


@lru_cache(MESSAGES_KEPT)
def _events_message(number: int, count: int, events: bytes) -> bytes:
    head = EVENTS_HEAD.pack(EVENTS_HEAD.size + len(events), EVENTS, 0, number, count)
    return encoded(WSMsgType.BINARY, head + events)


@define(eq=False)
class PageEvents:
    """The subscriptions of one WebSocket."""

    socket: WebSocket
    send_text: Callable[[Any], None]
    flush_soon: Callable[[], None]
    """Schedules a call of `send`."""
    checks: ReaderChecks
    cursors: dict[int, Cursor] = field(factory=dict[int, Cursor], init=False)
    """The cursor of each subscription, by the number that the page gave it."""
    _is_progress_due: bool = field(default=False, init=False)

    @property
    def has_more(self) -> bool:
        """Whether any subscription has events to scan."""
        return any(cursor.has_more for cursor in self.cursors.values())

    async def first_event(
        self, message: Subscribe, stream: EventStream, key: bytes | None, caller: bytes
    ) -> Position | None:
        """Find where the events of the key's current actor begin, if `subscribe` needs that.

        With `audience="current"`, an event stores no audience: the actor decides who may read it
        now. The stream may still hold events of a deleted actor with the same key, and a page that
        asks for the last few events must not get those. So the cluster is asked for the position
        of the present actor's first event.
        """
        wants_last = message.after is None and message.last > 0
        if not (wants_last and stream.has_current_audience and caller and key is not None):
            return None
        answers = asyncio.Queue[Verdicts](1)
        guard, origin = stream.guard_of(message.message), (key, None)
        question = Question(caller.decode(), guard, {origin}, answers.put_nowait)
        self.checks.ask(self, question)
        try:
            verdicts = await answers.get()
            return verdicts.admitting.get(origin)
        finally:
            self.checks.withdraw(self)

    def subscribe(
        self,
        message: Subscribe,
        stream: EventStream,
        key: bytes | None,
        caller: bytes,
        first_event: Position | None,
    ) -> int:
        """Start a subscription that is permitted. Returns how many retained events it has to scan."""
        # A topic is the id of an event class with a key, and a serial numbers the stream's events.
        topic, after = (message.message, key), message.after
        if after is None:
            serial = stream.serial_of_last(max(0, message.last), topic, caller, first_event)
            cursor = Cursor(stream, topic, serial, caller=caller, checks=self.checks)
        else:
            cursor = Cursor.after(stream, topic, after, caller, self.checks)
        gap = cursor.skip_gap()
        self.cursors[message.number] = cursor
        cursor.watch(self.flush_soon)
        if after is None or gap:
            after = cursor.position
        self.send_text(Subscribed(message.number, after, gap))
        self.flush_soon()
        return stream.end - cursor.serial

    def stop(self, number: int) -> None:
        """End a subscription."""
        self.cursors.pop(number).close()

    def report_progress(self) -> None:
        """Send the positions that have advanced, after the next events."""
        self._is_progress_due = True
        self.flush_soon()

    def send(self) -> None:
        """Send events as far as the browser has room for them."""
        for number, cursor in self.cursors.items():
            if cursor.has_more and self.socket.draining is None:
                self._send_events(number, cursor)
            if self._is_progress_due and (position := cursor.new_position()):
                self.send_text(Subscribed(number, position))
        self._is_progress_due = False

    def _send_events(self, number: int, cursor: Cursor) -> None:
        if cursor.skip_gap():
            self.send_text(Subscribed(number, cursor.position, gap=True))
        events, count = cursor.read(RUN_BYTES_MAX)
        if count:
            self.socket.send_encoded(_events_message(number, count, events))
        if cursor.has_more:
            self.flush_soon()
