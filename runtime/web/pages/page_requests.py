"""One page's commands and queries on their way to the cluster.

They pass straight through, unless the leader is overloaded. Then they take turns with other users'
requests (waiting_room.py). They keep their order and are never turned away, since a page has no
deadline. The page is still read meanwhile, so that its pings are answered.

A request that is held back has not been judged yet. That happens when it leaves the queue.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Hashable
from typing import NamedTuple

from attrs import define, field

from ..load.waiting_room import Ticket, WaitingRoom

HELD_BYTES_MAX = 512 * 1024
"""A page is not read while this much of it waits. That is more than a full window of small commands."""


class Held(NamedTuple):
    """A request that waits for its turn."""

    ticket: Ticket
    size_bytes: int
    judge: Callable[[], bytes]
    """Returns the frame for the cluster, which may be empty."""


@define(eq=False)
class PageRequests:
    """One page's frames that are held back, and the count of its sent requests that are
    unanswered."""

    room: WaitingRoom
    send: Callable[[bytes], None]
    _held: deque[Held] | None = field(default=None, init=False)
    """The frames that are held back. It is None until it is needed, since most pages never wait."""
    _held_bytes: int = field(default=0, init=False)
    _in_flight: int = field(default=0, init=False)
    """How many requests were sent in their turn, and have no answer yet. Each occupies a place in
    the waiting room."""
    _unanswered_since_s: float = field(default=0.0, init=False)
    _shrunk: asyncio.Event | None = field(default=None, init=False)
    """Set when a frame stops being held back, to wake `wait_for_room`."""

    @property
    def are_held(self) -> bool:
        """Whether any frame waits for its turn."""
        return bool(self._held)

    def are_late(self, before_s: float) -> bool:
        """Whether a frame has been held back since before this time, or is in for a long wait."""
        if not self._held:
            return False
        oldest = self._held[0].ticket
        return oldest.since_s < before_s or self.room.is_crowded_for(oldest.user)

    def hold(self, judge: Callable[[], bytes], size_bytes: int, user: Hashable) -> None:
        """Judge and send a request in its turn, which may be now."""
        ticket = Ticket(user, asyncio.get_running_loop().time(), self._send_oldest)
        self._held = self._held or deque()
        self._held.append(Held(ticket, size_bytes, judge))
        self._held_bytes += size_bytes
        self.room.enter(ticket)

    async def wait_for_room(self) -> None:
        """Wait until more may be held back."""
        while self._held_bytes > HELD_BYTES_MAX:
            self._shrunk = asyncio.Event()
            await self._shrunk.wait()

    def answered(self) -> None:
        """Record that the cluster has answered or refused one of the page's requests."""
        if self._in_flight:
            self._in_flight -= 1
            now_s = self._unanswered_since_s = asyncio.get_running_loop().time()
            self.room.finish(now_s)

    def write_off(self, before_s: float) -> None:
        """Free the page's places in the waiting room if it has had no answer since before this
        time. Some requests never get one, such as a request right behind a CLOSE, and they must not
        block the other pages."""
        if self._unanswered_since_s < before_s:
            self._free_places()

    def withdraw(self) -> None:
        """Drop the requests that are held back."""
        while self._held:
            self.room.withdraw(self._take_oldest().ticket)

    def leave(self) -> None:
        """Leave the waiting room, since no more answers will come. What is held back is sent, as it
        would have been without an overload: a user may click, and then close the tab."""
        while self._held:
            ticket, _, judge = self._take_oldest()
            self.room.withdraw(ticket)
            if frame := judge():
                self.send(frame)
        self._free_places()

    def _free_places(self) -> None:
        places, self._in_flight = self._in_flight, 0
        for _ in range(places):
            self.room.finish(None)

    def _send_oldest(self) -> None:
        frame = self._take_oldest().judge()
        if not frame:
            self.room.pass_turn()
            return
        if not self._in_flight:
            self._unanswered_since_s = asyncio.get_running_loop().time()
        self._in_flight += 1
        self.send(frame)

    def _take_oldest(self) -> Held:
        assert self._held
        held = self._held.popleft()
        self._held_bytes -= held.size_bytes
        if self._shrunk is not None:
            self._shrunk.set()
        return held
