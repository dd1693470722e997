"""Keeps a book active for people to watch and trade with: a price on a random walk, and orders
around it, some of which trade while the rest are eventually canceled.

order_flow.py generates realistic flows; this one runs forever.
"""

import asyncio
import random
from collections import deque

from ...actors.errors import Rejected
from ...actors.examples.exchange import Cancel, Limit
from ...actors.examples.exchange.order_book import Side
from ...runtime.client import Client

PRICE = 10_000
"""The initial price, and the mean that it reverts to."""
ORDERS_PER_S = 40.0
RESTING_MAX = 500
DISTANCE = 28.0
"""An order's mean distance from the price."""


async def make_market(client: Client, symbol: str, rng: random.Random) -> None:
    """Send orders until cancelled."""
    price = float(PRICE)
    resting: deque[int] = deque()
    while True:
        await asyncio.sleep(rng.expovariate(ORDERS_PER_S))
        price += rng.gauss(0, 2.0) + (PRICE - price) / 2_000
        side: Side = rng.choice(("buy", "sell"))
        # Some are a little better than the price, so that they trade.
        distance = rng.expovariate(1 / DISTANCE) - 5
        limit = round(price - distance if side == "buy" else price + distance)
        order = Limit(rng.randrange(1, 2**52), side, max(1, limit), 1 + int(rng.expovariate(0.1)))
        placed = await client.ask(symbol, order)
        if placed.resting:
            resting.append(order.order_id)
        if len(resting) > RESTING_MAX:
            try:
                await client.ask(symbol, Cancel(resting.popleft()))
            except Rejected:
                pass  # The order has already traded.
