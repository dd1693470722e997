"""Limits how many commands of guests may be under way between two reports of the cluster's usage.

The web server refuses guests once the cluster reports that a shared limit is nearly reached, which
keeps a reserve for users (user_reserve.py). But each report lags behind the commands. Without this
limit, a burst from many pages would be admitted as a whole, and use up the reserve.
"""

import asyncio
from collections import deque
from typing import NamedTuple

from attrs import define, field

from .client import Client

PLACES_MAX = 1_000
PLACE_BYTES = 16 * 1024
"""The size of a place in the window. A command takes one place, and one more for each multiple of
this size."""
LOST_AFTER_S = 2.0
"""How long an unanswered command keeps its places. They must expire, since a page that has left
gets no replies."""


class Unanswered(NamedTuple):
    """A command that has been passed on."""

    places: int
    sent_s: float


@define(eq=False)
class GuestWindow:
    """A fixed number of *places* for guests' commands. A command keeps its places until the first
    report after its reply."""

    _taken: int = field(default=0, init=False)
    _by_page: dict[Client, deque[Unanswered]] = field(factory=dict, init=False)
    _turn: asyncio.Lock = field(factory=asyncio.Lock, init=False)
    _has_report: asyncio.Event = field(factory=asyncio.Event, init=False)

    async def wait_for_place(self) -> None:
        """Wait in line until a place is free. `enter` must follow without another wait."""
        async with self._turn:
            while self._taken >= PLACES_MAX:
                self._has_report.clear()
                await self._has_report.wait()

    def enter(self, page: Client, sizes: list[int]) -> None:
        """Take places for commands of these sizes."""
        now_s = asyncio.get_running_loop().time()
        commands = [Unanswered(1 + size // PLACE_BYTES, now_s) for size in sizes]
        self._by_page.setdefault(page, deque()).extend(commands)
        self._taken += sum(command.places for command in commands)

    def answered(self, page: Client) -> None:
        """Record that the page's oldest command has a reply."""
        if commands := self._by_page.get(page):
            commands.popleft()

    def reported(self, now_s: float) -> None:
        """Free the places of the answered commands, now that a report has arrived which includes
        them."""
        self._taken = 0
        for page, commands in [*self._by_page.items()]:
            while commands and commands[0].sent_s < now_s - LOST_AFTER_S:
                commands.popleft()
            self._taken += sum(command.places for command in commands)
            if not commands:
                del self._by_page[page]
        self._has_report.set()
