"""Order flow for `leftfold demo --fx`: a price feed, and banks and funds that trade over FIX.

Banks quote prices on both sides, and funds trade against them. Each is a *member* of the venue.
They are not full FIX engines: a member that loses its connection logs on again, and resets its
sequence numbers.
"""

import asyncio
import contextlib
import time
from decimal import Decimal
from itertools import count
from random import Random
from typing import Any

from attrs import define, field

from ...actors.examples.fx import PAIRS, Member, Pair
from ...actors.examples.fx.messages import (
    CancelOrder,
    Instrument,
    MarketDataRequest,
    NewOrder,
    Quote,
    QuoteRequest,
    Side,
    Snapshot,
)
from ...actors.fix.messages import layout_of
from ...runtime.client import Client
from ...runtime.fix.wire import Parser, frame, read_message

VENUE = "VENUE"
BANKS, FUNDS = ("BANK-A", "BANK-B", "BANK-C"), ("FUND-X", "FUND-Y", "FUND-Z")
FEED_S, QUOTE_S, DEAL_S, RETRY_S = 0.4, 0.25, 1.5, 0.5
"""The pauses between two prices of the feed, a bank's quotes, a fund's deals, and attempts to
connect."""
MILLION = Decimal(1_000_000)
READ = {layout.type: layout for layout in map(layout_of, (Snapshot, QuoteRequest, Quote))}
"""The layouts of the messages that a member reacts to, by their FIX message type."""


@define(eq=False)
class Market:
    """A random walk for each pair, which is drawn back to its opening price."""

    rng: Random
    _ticks: dict[str, int] = field(factory=lambda: dict.fromkeys(PAIRS, 0), init=False)

    def price(self, symbol: str, ticks: int = 0) -> Decimal:
        """The price that is this many ticks from the middle."""
        terms = PAIRS[symbol]
        return terms.opening + (self._ticks[symbol] + ticks) * terms.tick

    async def feed(self, client: Client) -> None:
        """Make the banks dealers, and move the prices until cancelled."""
        await client.ask_many((bank, Member.make_dealer()) for bank in BANKS)
        while True:
            for symbol, ticks in self._ticks.items():
                self._ticks[symbol] += round(self.rng.gauss(-ticks / 500, 2))
            await client.ask_many((symbol, Pair.set_mark(self.price(symbol))) for symbol in PAIRS)
            await asyncio.sleep(FEED_S)


@define(eq=False)
class Trader:
    """One connection of a member."""

    name: str
    market: Market
    writer: asyncio.StreamWriter
    _numbers: count[int] = field(factory=lambda: count(1), init=False)
    _ids: count[int] = field(factory=lambda: count(time.time_ns() // 1_000_000), init=False)
    _resting: dict[tuple[str, Side], str] = field(factory=dict[tuple[str, Side], str], init=False)
    """The id of a bank's order in the book, for each symbol and side."""
    _books: dict[str, Snapshot] = field(factory=dict[str, Snapshot], init=False)
    _asked: str = field(default="", init=False)
    """The id of a fund's open request for quotes, or "". The fund accepts the first quote."""

    def _write(self, type: str, body: str) -> None:
        self.writer.write(frame(type, next(self._numbers), self.name, VENUE, time.time_ns(), body))

    def _send(self, message: object) -> None:
        layout = layout_of(type(message))
        self._write(layout.type, layout.write(message))

    def _order(self, symbol: str, side: Side, millions: int, price: Decimal, **more: Any) -> str:
        id, quantity = str(next(self._ids)), millions * MILLION
        self._send(
            NewOrder(client_id=id, symbol=symbol, side=side, quantity=quantity, price=price, **more)
        )
        return id

    async def act(self) -> None:
        """Log on, and trade until the connection ends."""
        rng, is_bank = self.market.rng, self.name in BANKS
        # A Logon without encryption, with heartbeats of 30 s, which resets the sequence numbers.
        self._write("A", "98=0\x01108=30\x01141=Y\x01")
        if is_bank:
            for symbol in PAIRS:
                self._make_market(symbol)
        else:
            instruments = [Instrument(symbol=symbol) for symbol in PAIRS]
            self._send(MarketDataRequest(request_id="prices", instruments=instruments))
        while True:
            await self.writer.drain()
            await asyncio.sleep(rng.uniform(0.5, 1.5) * (QUOTE_S if is_bank else DEAL_S))
            symbol = rng.choice([*PAIRS])
            if is_bank:
                self._make_market(symbol)
            else:
                self._take(symbol)

    def _make_market(self, symbol: str) -> None:
        """Replace a bank's two resting orders in this symbol."""
        rng = self.market.rng
        for side in Side:
            if old := self._resting.get((symbol, side)):
                self._send(CancelOrder(original_id=old, client_id=f"c{old}", symbol=symbol))
        for side, sign in ((Side.BUY, -1), (Side.SELL, 1)):
            price = self.market.price(symbol, sign * rng.randint(5, 12))
            self._resting[symbol, side] = self._order(symbol, side, rng.randint(2, 8), price)

    def _take(self, symbol: str) -> None:
        """Trade as a fund: mostly against the book, and otherwise by asking for quotes."""
        rng, book = self.market.rng, self._books.get(symbol)
        # A level of kind "1" is an offer, and "0" a bid. Time in force "3" is immediate or cancel.
        side, kind = rng.choice([(Side.BUY, "1"), (Side.SELL, "0")])
        prices = [level.price for level in (book.levels if book else ()) if level.kind == kind]
        if prices and rng.random() < 0.8:
            self._order(symbol, side, rng.randint(1, 2), prices[-1], time_in_force="3")
        else:
            self._asked = str(next(self._ids))
            wanted = Instrument(symbol=symbol, quantity=3 * MILLION)
            self._send(QuoteRequest(request_id=self._asked, instruments=[wanted]))

    async def listen(self, reader: asyncio.StreamReader) -> None:
        """React to the venue's messages. Raises ConnectionError at their end."""
        parser = Parser()
        while data := await reader.read(1 << 16):
            for received in filter(None, parser.feed(data)):
                _, message_type = received.fields[0]
                if layout := READ.get(message_type):
                    self._react(read_message(layout, received.fields))
                elif message_type == "1":
                    # Answer a TestRequest with a Heartbeat that repeats its id.
                    self._write("0", f"112={dict(received.fields)[112]}\x01")
        raise ConnectionError

    def _react(self, message: Snapshot | QuoteRequest | Quote) -> None:
        if isinstance(message, Snapshot):
            self._books[message.symbol] = message
        elif isinstance(message, QuoteRequest):
            symbol, id = message.instruments[0].symbol, str(next(self._ids))
            bid, offer = (self.market.price(symbol, ticks) for ticks in (-6, 6))
            self._send(
                Quote(
                    request_id=message.request_id, quote_id=id, symbol=symbol, bid=bid, offer=offer
                )
            )
        elif message.request_id == self._asked:
            choices = [(Side.BUY, message.offer), (Side.SELL, message.bid)]
            side, price = self.market.rng.choice(choices)
            self._asked = ""
            # The order type "D" means "previously quoted".
            self._order(message.symbol, side, 3, price, kind="D", quote_id=message.quote_id)


async def trade(name: str, market: Market, address: tuple[str, int]) -> None:
    """Be this member of the venue at this address, until cancelled."""
    while True:
        try:
            reader, writer = await asyncio.open_connection(*address)
            with contextlib.closing(writer):
                trader = Trader(name, market, writer)
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(trader.act())
                    tasks.create_task(trader.listen(reader))
        except* OSError:
            await asyncio.sleep(RETRY_S)
