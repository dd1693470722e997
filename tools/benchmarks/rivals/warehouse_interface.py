"""What the `orders` benchmark needs from a system, and the data that all of them share."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from datetime import timedelta
from decimal import Decimal

from attrs import frozen

from ....runtime.errors import OperatorError

PRICE, WEIGHT_KG = Decimal("19.95"), Decimal("1.25")
OPENING_UNITS = 10**6
ADDRESS = "A. Customer", "1 Main Street", "53111"
HOLD = timedelta(minutes=15)
WAIT_S_MAX = 60


@frozen
class Purchase:
    """What a customer orders, and how it is sent."""

    order: str
    customer: str
    site: str
    cart: dict[str, int]
    carrier: str


@frozen
class System:
    """A running warehouse, with its staff, its stock and its worker."""

    deliver: Callable[[Purchase], Awaitable[None]]
    """Takes an order from its placing to its last scan."""
    delivered: Callable[[], Awaitable[int]]
    """Counts the orders that it has stored as delivered."""


class Results:
    """Wakes the task of an order when a notification says that its effect has a result."""

    def __init__(self) -> None:
        self._arrived = defaultdict[str, asyncio.Event](asyncio.Event)

    def announce(self, order: str) -> None:
        """Announce an order's result, which may come before the reply to the command that started
        the effect."""
        self._arrived[order].set()

    async def wait_for(self, order: str) -> None:
        """Return once the order's next result has been announced."""
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                await self._arrived[order].wait()
        except TimeoutError:
            raise OperatorError(f"No worker has served {order} in {WAIT_S_MAX} s.") from None
        del self._arrived[order]
