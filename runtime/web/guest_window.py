"""Bounds the commands of guests' pages that the last report of usage may not include.

Otherwise a burst from many pages would be admitted as a whole, and use up the reserve
(user_reserve.py). HTTP needs no window, since a connection has one request at a time.
"""

import asyncio
from collections import deque
from typing import NamedTuple

from attrs import define, field

PLACES_MAX = 1_000
PLACE_BYTES = 16 * 1024
"""A command takes one more place for each multiple of this size."""
LOST_AFTER_S = 2.0
"""A page that has left gets no replies, so places also expire."""


class Unanswered(NamedTuple):
    """A command that has been passed on."""

    places: int
    sent_s: float


@define(eq=False)
class GuestWindow:
    """A command keeps its places until the first report after its reply."""

    _taken: int = field(default=0, init=False)
    _by_session: dict[bytes, deque[Unanswered]] = field(factory=dict, init=False)
    _turn: asyncio.Lock = field(factory=asyncio.Lock, init=False)
    _has_report: asyncio.Event = field(factory=asyncio.Event, init=False)

    async def enter(self, session: bytes, sizes: list[int]) -> None:
        """Wait in line until a place is free, and then take places for commands of these sizes."""
        async with self._turn:
            while self._taken >= PLACES_MAX:
                self._has_report.clear()
                await self._has_report.wait()
            now_s = asyncio.get_running_loop().time()
            commands = [Unanswered(1 + size // PLACE_BYTES, now_s) for size in sizes]
            self._by_session.setdefault(session, deque()).extend(commands)
            self._taken += sum(command.places for command in commands)

    def answered(self, session: bytes) -> None:
        """The session's oldest command has a reply."""
        if commands := self._by_session.get(session):
            commands.popleft()

    def reported(self, now_s: float) -> None:
        """A report has arrived, which includes every command that was answered before it."""
        self._taken = 0
        for session, commands in [*self._by_session.items()]:
            while commands and commands[0].sent_s < now_s - LOST_AFTER_S:
                commands.popleft()
            self._taken += sum(command.places for command in commands)
            if not commands:
                del self._by_session[session]
        self._has_report.set()
