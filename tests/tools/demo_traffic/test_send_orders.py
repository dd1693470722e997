"""How a flow is distributed to sessions: in order, completely, and with bounded read-ahead."""

import asyncio
from collections import defaultdict, deque

import pytest

from leftfold.actors.exchange import Cancel
from leftfold.tools.demo_traffic.order_source import Order
from leftfold.tools.demo_traffic.send_orders import READ_AHEAD, READ_BATCH, Flow


@pytest.mark.parametrize("symbols", [1, 3, 50])
def test_each_symbol_gets_its_orders_in_order(symbols: int) -> None:
    """Even if all orders are for one symbol: its session works, and the others wait."""
    count = 4 * READ_AHEAD
    orders: list[Order] = [(f"S{number % symbols}", Cancel(number)) for number in range(count)]
    flow = Flow(iter(orders))
    taken: dict[str, list[int]] = defaultdict(list)
    sessions: dict[str, set[int]] = defaultdict(set)
    most = 0

    async def take(session: int, own: deque[Order]) -> None:
        nonlocal most
        while own or await flow.fill(own):
            most = max(most, sum(map(len, flow.waiting)))
            symbol, command = own.popleft()
            taken[symbol].append(command.order_id)
            sessions[symbol].add(session)
            await asyncio.sleep(0)

    async def take_all() -> None:
        senders = [take(number, own) for number, own in enumerate(flow.waiting) for _ in range(3)]
        await asyncio.wait_for(asyncio.gather(*senders), 60)

    asyncio.run(take_all())

    assert sum(map(len, taken.values())) == count
    assert all(ids == sorted(ids) for ids in taken.values())
    assert all(len(used) == 1 for used in sessions.values())
    assert most < READ_AHEAD + READ_BATCH
