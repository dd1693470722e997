"""Send order flow to a replica as clients do: in sessions and pipelines, waiting for each reply.

All orders of a symbol go through one session, so that they reach its book in the order of the flow.
Orders are read as they are sent, and none is kept.
Latencies are those that the clients in this process see, from the call to the reply, excluding the
wait for a free slot in the pipeline.
"""

import asyncio
import hashlib
import time
import zlib
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from attrs import define, field

from ...actors.examples.exchange import Depth, DepthOf, Placed
from ...runtime.client.asyncio_client import Client
from ...runtime.client.errors import ClientError, Rejected
from ...runtime.errors import OperatorError
from .order_source import Order

SESSIONS = 4
PIPELINE = 32
DEPTH_LEVELS = 500
READ_BATCH, READ_AHEAD = 64, 1000
"""How many orders are read from the flow at a time, and how many may be queued. If all of them are
for one session, the other sessions wait.
"""

Address = tuple[str, int]


@define
class SendResult:
    """The replies to a flow, and how long they took."""

    latencies_us: Counter[int] = field(factory=Counter[int])
    """A histogram: the number of orders by latency in microseconds."""
    orders: int = 0
    """How many orders were answered."""
    seconds: float = 0.0
    rejected: int = 0
    traded: int = 0
    gap_ns: int = 0
    """The longest time in which no order was answered."""
    last_ns: int = 0

    def answered(self, begin_ns: int, now_ns: int) -> None:
        """Note that an order was answered."""
        self.orders += 1
        self.latencies_us[(now_ns - begin_ns) // 1000] += 1
        if self.last_ns:
            self.gap_ns = max(self.gap_ns, now_ns - self.last_ns)
        self.last_ns = now_ns

    def percentile_ns(self, percent: float) -> int:
        """Return the latency that this share of the orders did not exceed."""
        remaining = min(self.orders - 1, int(self.orders * percent / 100))
        for latency_us, count in sorted(self.latencies_us.items()):
            remaining -= count
            if remaining < 0:
                return latency_us * 1000
        return 0


async def send(
    host: str,
    port: int,
    orders: Iterable[Order],
    progress: Callable[[int], None],
    others: tuple[Address, ...] = (),
) -> SendResult:
    """Send all orders, and wait for all replies. `others`: more addresses of the same cluster."""
    sent = SendResult()
    flow = Flow(iter(orders))
    clients = [Client(host, port, others) for _ in flow.waiting]
    try:
        for client in clients:
            await client.__aenter__()
        ticker = asyncio.create_task(_tick(sent, progress))
        begin_s = time.perf_counter()
        await asyncio.gather(
            *(
                _drive(client, flow, queue, sent)
                for client, queue in zip(clients, flow.waiting, strict=True)
                for _ in range(PIPELINE)
            )
        )
        sent.seconds = time.perf_counter() - begin_s
        ticker.cancel()
    except ClientError as error:
        raise OperatorError(f"An order was not answered: {error}.") from None
    finally:
        for client in clients:
            await client.aclose()
    progress(sent.orders)
    return sent


async def _tick(sent: SendResult, progress: Callable[[int], None]) -> None:
    while True:
        progress(sent.orders)
        await asyncio.sleep(0.1)


@define
class Flow:
    """Gives each session the orders of its symbols, in the order of the flow."""

    orders: Iterator[Order]
    waiting: list[deque[Order]] = field(
        factory=lambda: [deque[Order]() for _ in range(SESSIONS)], init=False
    )
    has_ended: bool = field(default=False, init=False)
    _read: asyncio.Event = field(factory=asyncio.Event, init=False)
    """Set, and then replaced, whenever more orders have been read from the flow."""

    async def fill(self, queue: deque[Order]) -> bool:
        """Wait until a session has an order; False if none is left for it."""
        while not queue:
            if self.has_ended:
                return False
            if sum(map(len, self.waiting)) >= READ_AHEAD:
                # Enough orders are queued for other sessions. Wait until one of them reads more.
                await self._read.wait()
                continue
            batch = list(islice(self.orders, READ_BATCH))
            for order in batch:
                self.waiting[zlib.crc32(order[0].encode()) % SESSIONS].append(order)
            self.has_ended = not batch
            self._read.set()
            self._read = asyncio.Event()
        return True


async def _drive(client: Client, flow: Flow, queue: deque[Order], sent: SendResult) -> None:
    """One slot of a session's pipeline: send the next order once the last is answered."""
    clock = time.perf_counter_ns
    while queue or await flow.fill(queue):
        symbol, command = queue.popleft()
        begin_ns = clock()
        try:
            reply = await client.ask(symbol, command)
        except Rejected:
            sent.rejected += 1
        else:
            if type(reply) is Placed and reply.traded:
                sent.traded += 1
        sent.answered(begin_ns, clock())


async def query_books(
    host: str, port: int, symbols: Sequence[str], others: tuple[Address, ...] = ()
) -> dict[str, Depth]:
    """Query the order book of each symbol."""
    books: dict[str, Depth] = {}
    async with Client(host, port, others) as client:
        for symbol in symbols:
            books[symbol] = await client.query(symbol, DepthOf(DEPTH_LEVELS))
    return books


def books_digest(books: dict[str, Depth]) -> str:
    """Return a digest of all order books."""
    content = "\n".join(f"{symbol} {depth!r}" for symbol, depth in sorted(books.items()))
    return hashlib.blake2b(content.encode(), digest_size=16).hexdigest()
