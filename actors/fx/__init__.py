"""A spot FX venue that speaks FIX, and an example of how to write a serious app.

    leftfold run leftfold.actors.fx:app
    leftfold fix leftfold.actors.fx:app

Members trade on price-time books, or ask the dealers for quotes. Two members can trade only within
the credit between them. An order, its credit checks, its trades and all their reports are one
transaction. messages.py has the FIX messages.
"""

from bisect import insort
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from itertools import groupby, islice
from typing import NamedTuple

from leftfold import Actor, App, Rejected, command, fix, index, invariant, timer

from .messages import (
    CancelOrder,
    CancelReject,
    ExecutionReport,
    Instrument,
    Level,
    MarketDataRequest,
    NewOrder,
    Quote,
    QuoteRequest,
    Side,
    Snapshot,
    Status,
)


class Terms(NamedTuple):
    opening: Decimal
    tick: Decimal
    dollars: Decimal  # What one unit of the base currency counts for in a credit limit.


PAIRS = {
    "EUR/USD": Terms(Decimal("1.08500"), Decimal("0.00001"), Decimal("1.085")),
    "USD/JPY": Terms(Decimal("151.200"), Decimal("0.001"), Decimal(1)),
    "GBP/USD": Terms(Decimal("1.27100"), Decimal("0.00001"), Decimal("1.271")),
    "AUD/USD": Terms(Decimal("0.65800"), Decimal("0.00001"), Decimal("0.658")),
}
ZERO, QUANTITY_MAX, FIRST_LIMIT = Decimal(0), 50_000_000, Decimal(25_000_000)
PRICE_BAND, LAST_LOOK_TOLERANCE = Decimal("0.05"), Decimal("0.0001")  # Fractions of the price.
LAST_LOOK, QUOTE_LIFE, REQUEST_LIFE = (timedelta(seconds=s) for s in (0.1, 3, 10))
ORDERS_MAX, ID_MAX, DEPTH, TRADES_KEPT = 100, 64, 3, 20


@dataclass
class Order:
    id: str
    member: str
    request: NewOrder
    filled: Decimal = ZERO
    paid: Decimal = ZERO

    @property
    def left(self) -> Decimal:
        return self.request.quantity - self.filled

    @property
    def rank(self) -> Decimal:
        """Lower is better, on both sides."""
        return -self.request.price if self.request.side is Side.BUY else self.request.price


@dataclass
class Trade:
    at: datetime
    taker: str
    maker: str
    side: Side  # The taker's.
    quantity: Decimal
    price: Decimal
    was_quoted: bool


class Member(fix.Session):
    is_dealer: bool = index(False)
    balances: dict[str, Decimal] = {}
    reports: int = 0
    since: datetime | None = None

    @command
    def make_dealer(self, is_dealer: bool = True) -> None:
        """Dealers get the others' requests for quotes."""
        self.is_dealer = is_dealer

    def connected(self) -> None:
        self.since = self.context.now

    def disconnected(self) -> None:
        self.since = None
        for pair in Pair.all():
            pair.forget(self.key)

    @fix.on(NewOrder)
    def order(self, request: NewOrder) -> None:
        check_id(request.client_id)
        check_quantity(request.quantity)
        order = Order("{}.{}".format(*self.context.position), self.key, request)
        pair = pair_of(request.symbol)
        try:  # Both are commands, so a rejection undoes whatever they have done.
            if request.quote_id:
                rfq_of(request.quote_id.rpartition(":")[0]).accept(order)
            else:
                pair.place(order)
        except Rejected as rejected:
            self.report(order, Status.REJECTED, text=rejected.reason)

    @fix.on(CancelOrder)
    def cancel(self, request: CancelOrder) -> None:
        check_id(request.client_id, request.original_id)
        if order := pair_of(request.symbol).remove(self.key, request.original_id):
            self.report(order, Status.CANCELED, cancel_id=request.client_id)
        else:
            self.send(CancelReject(client_id=request.client_id, original_id=request.original_id))

    @fix.on(MarketDataRequest)
    def subscribe(self, request: MarketDataRequest) -> None:
        check_id(request.request_id)
        for symbol in dict.fromkeys(instrument.symbol for instrument in request.instruments):
            pair_of(symbol).subscribe(self.key, request.request_id if request.action == "1" else "")

    @fix.on(QuoteRequest)
    def request_quotes(self, request: QuoteRequest) -> None:
        check_id(request.request_id)
        if len(request.instruments) != 1:
            raise Rejected("ask for one pair at a time")
        taker = self.key.replace("%", "%25").replace(":", "%3A")  # The first colon ends it.
        Rfq.at(f"{taker}:{request.request_id}").open(self.key, request)

    @fix.on(Quote)
    def quote(self, quote: Quote) -> None:
        check_id(quote.quote_id)
        rfq_of(quote.request_id).add_quote(self.key, quote)

    def fill(self, order: Order, quantity: Decimal, price: Decimal) -> None:
        order.filled, order.paid = order.filled + quantity, order.paid + quantity * price
        base, terms = order.request.symbol.split("/")
        bought = quantity if order.request.side is Side.BUY else -quantity
        for currency, amount in ((base, bought), (terms, -bought * price)):
            self.balances[currency] = self.balances.get(currency, ZERO) + amount
        self.report(order, Status.PARTLY_FILLED if order.left else Status.FILLED, (quantity, price))

    def report(
        self,
        order: Order,
        status: Status,
        fill: tuple[Decimal, Decimal] | None = None,
        *,
        text: str = "",
        cancel_id: str = "",
    ) -> None:
        self.reports += 1
        request, is_over = order.request, status in (Status.CANCELED, Status.REJECTED)
        report = ExecutionReport(
            order_id=order.id,
            client_id=cancel_id or request.client_id,
            original_id=request.client_id if cancel_id else "",
            execution_id=str(self.reports),
            kind="F" if fill else status.value,
            status=status,
            symbol=request.symbol,
            side=request.side,
            last_quantity=fill[0] if fill else None,
            last_price=fill[1] if fill else None,
            left=ZERO if is_over else order.left,
            filled=order.filled,
            average_price=round(order.paid / order.filled, 8) if order.filled else ZERO,
            text=text.encode("ascii", "replace").decode(),
        )
        self.send(report)


class Credit(Actor[tuple[str, str]]):
    """The limit between two members, in dollars. Their net position in each pair counts against it."""

    limit: Decimal = FIRST_LIMIT
    positions: dict[str, Decimal] = {}  # What the first member has bought from the second.
    reserved: Decimal = ZERO  # For orders in last look.

    @command
    def set_limit(self, limit: Decimal) -> None:
        if self.key[0] >= self.key[1]:
            raise Rejected("name two members, in alphabetical order")
        if not (limit.is_finite() and limit >= self.used()):
            raise Rejected(f"{self.used():,.0f} is in use")
        self.limit = limit

    @invariant
    def is_within_its_limit(self) -> bool:
        return self.used() <= self.limit and self.reserved >= 0

    def used(self) -> Decimal:
        amounts = (abs(net) * PAIRS[symbol].dollars for symbol, net in self.positions.items())
        return sum(amounts, self.reserved)

    def room(self, order: Order) -> Decimal:
        """How much of this order the two may trade. What reduces their position frees credit."""
        symbol = order.request.symbol
        net = self.positions.get(symbol, ZERO) * self._direction(order)
        return (self.limit - self.used()) // PAIRS[symbol].dollars + abs(net) - net

    def add(self, order: Order, quantity: Decimal) -> None:
        net = self.positions.get(order.request.symbol, ZERO)
        self.positions[order.request.symbol] = net + quantity * self._direction(order)

    def _direction(self, order: Order) -> int:
        return 1 if (order.member == self.key[0]) == (order.request.side is Side.BUY) else -1


class Pair(Actor[str]):
    mark: Decimal | None = None
    bids: list[Order] = []  # Best first, and then oldest first.
    offers: list[Order] = []
    subscribers: dict[str, str] = {}  # By member, the id of its request.
    trades: list[Trade] = []

    @command
    def set_mark(self, price: Decimal) -> None:
        """The reference price, from a feed that no member controls."""
        pair_of(self.key).check_price(price)
        self.mark = price

    @command(internal=True)
    def place(self, order: Order) -> None:
        request, member = order.request, Member.at(order.member)
        self.check_price(request.price)
        resting = [each.request.client_id for each in self.orders_of(order.member)]
        if request.client_id in resting or len(resting) >= ORDERS_MAX:
            raise Rejected("a duplicate ClOrdID, or too many orders")
        member.report(order, Status.NEW)
        ours, theirs = (self.bids, self.offers)[:: 1 if request.side is Side.BUY else -1]
        for other in theirs:
            if not order.left or other.rank > -order.rank:
                break
            if other.member != order.member:  # Orders without credit are passed over.
                room = credit_between(order.member, other.member).room(order)
                if quantity := min(order.left, other.left, room):
                    self.trade(order, other, quantity)
        theirs[:] = [other for other in theirs if other.left]
        if order.left and request.time_in_force == "3":
            member.report(order, Status.CANCELED)
        elif order.left:
            insort(ours, order, key=lambda each: each.rank)
        self.publish()

    def trade(self, taker: Order, maker: Order, quantity: Decimal) -> None:
        request, price = taker.request, maker.request.price
        credit_between(taker.member, maker.member).add(taker, quantity)
        for order in (taker, maker):
            Member.at(order.member).fill(order, quantity, price)
        parties, was_quoted = (taker.member, maker.member), bool(request.quote_id)
        self.trades.append(
            Trade(self.context.now, *parties, request.side, quantity, price, was_quoted)
        )
        del self.trades[:-TRADES_KEPT]

    def orders_of(self, member: str) -> list[Order]:
        return [order for order in (*self.bids, *self.offers) if order.member == member]

    def remove(self, member: str, client_id: str) -> Order | None:
        for order in self.orders_of(member):
            if order.request.client_id == client_id:
                (self.bids if order.request.side is Side.BUY else self.offers).remove(order)
                self.publish()
                return order
        return None

    def forget(self, member: str) -> None:
        """Cancel on disconnect. The member gets the reports when it is back."""
        self.subscribers.pop(member, None)
        for order in self.orders_of(member):
            self.remove(member, order.request.client_id)
            Member.at(member).report(order, Status.CANCELED, text="disconnected")

    def subscribe(self, member: str, request_id: str) -> None:
        self.subscribers.pop(member, None)
        if request_id:
            self.subscribers[member] = request_id
            self.publish()

    def publish(self) -> None:
        levels = [*self.levels(Side.BUY), *self.levels(Side.SELL)] if self.subscribers else []
        for member, request_id in self.subscribers.items():
            snapshot = Snapshot(request_id=request_id, symbol=self.key, levels=levels)
            Member.at(member).publish(self.key, snapshot)

    def levels(self, side: Side) -> list[Level]:
        orders = self.bids if side is Side.BUY else self.offers
        return [
            Level(
                kind="0" if side is Side.BUY else "1",
                price=price,
                quantity=sum((order.left for order in level), ZERO),
            )
            for price, level in islice(groupby(orders, lambda order: order.request.price), DEPTH)
        ]

    def reference(self) -> Decimal:
        return self.mark or PAIRS[self.key].opening

    def check_price(self, price: Decimal) -> None:
        low, high = (self.reference() * (1 + band) for band in (-PRICE_BAND, PRICE_BAND))
        if not (price.is_finite() and low <= price <= high) or price % PAIRS[self.key].tick:
            raise Rejected("the price is off the tick, or too far from the market")


@dataclass
class DealerQuote:
    dealer: str
    quote: Quote
    reference: Decimal
    valid_until: datetime


@dataclass
class Held:
    order: Order
    quoted: DealerQuote
    dollars: Decimal


class Rfq(Actor[str]):
    """A request for quotes. Its key is the taker's CompID and its id for the request."""

    taker: str = ""
    request_id: str = ""
    symbol: str = ""
    quantity: Decimal = ZERO
    quotes: dict[str, DealerQuote] = {}  # By the id that the taker sees.
    count: int = 0
    held: Held | None = None

    @command(creates=True, internal=True)
    def open(self, taker: str, request: QuoteRequest) -> None:
        (instrument,) = request.instruments
        self.taker, self.request_id = taker, request.request_id
        self.symbol, self.quantity = pair_of(instrument.symbol).key, instrument.quantity or ZERO
        check_quantity(self.quantity)
        wanted = Instrument(symbol=self.symbol, quantity=self.quantity)
        for dealer in Member.find(is_dealer=True):
            if dealer.key != taker:
                dealer.send(QuoteRequest(request_id=self.key, instruments=[wanted]))
        self.context.set_timer(Rfq.expire(), after=REQUEST_LIFE)

    @command(internal=True)
    def add_quote(self, dealer: str, quote: Quote) -> None:
        """It replaces the dealer's previous one."""
        if dealer == self.taker or not Member.at(dealer).is_dealer or quote.symbol != self.symbol:
            raise Rejected("you were not asked for this quote")
        pair, valid_until = Pair.at(self.symbol), self.context.now + QUOTE_LIFE
        for price in (quote.bid, quote.offer):
            pair.check_price(price)
        valid_until = min(valid_until, quote.valid_until or valid_until)
        self.count += 1
        quote_id = f"{self.key}:{self.count}"
        self.quotes = {id: other for id, other in self.quotes.items() if other.dealer != dealer}
        self.quotes[quote_id] = DealerQuote(dealer, quote, pair.reference(), valid_until)
        shown = Quote(
            request_id=self.request_id,
            quote_id=quote_id,
            symbol=self.symbol,
            bid=quote.bid,
            offer=quote.offer,
            valid_until=valid_until,
        )
        Member.at(self.taker).send(shown)

    @command(internal=True)
    def accept(self, order: Order) -> None:
        """Hold the order for last look. The dealer is not told, so nobody can trade on it."""
        request, quoted = order.request, self.quotes.pop(order.request.quote_id, None)
        if self.held or not quoted or order.member != self.taker:
            raise Rejected("unknown quote")
        if self.context.now >= quoted.valid_until or not Member.at(quoted.dealer).is_logged_on:
            raise Rejected("the quote has expired")
        price = quoted.quote.offer if request.side is Side.BUY else quoted.quote.bid
        Pair.at(self.symbol).check_price(request.price)
        if (request.symbol, request.quantity, request.price) != (self.symbol, self.quantity, price):
            raise Rejected("the order differs from the quote")
        credit = credit_between(self.taker, quoted.dealer)
        dollars = self.quantity * PAIRS[self.symbol].dollars
        if credit.used() + dollars > credit.limit:
            raise Rejected("not enough credit")
        credit.reserved += dollars
        self.held = Held(order, quoted, dollars)
        Member.at(self.taker).report(order, Status.NEW)
        self.context.set_timer(Rfq.last_look(), after=LAST_LOOK)

    @timer
    def last_look(self) -> None:
        """Trade unless the market has moved, in either party's favor."""
        assert self.held is not None
        pair, order, quoted = Pair.at(self.symbol), self.held.order, self.held.quoted
        credit_between(self.taker, quoted.dealer).reserved -= self.held.dollars
        if abs(pair.reference() - quoted.reference) > quoted.reference * LAST_LOOK_TOLERANCE:
            Member.at(self.taker).report(order, Status.REJECTED, text="the market has moved")
        else:
            counter = NewOrder(
                client_id=quoted.quote.quote_id,
                symbol=self.symbol,
                side=Side.SELL if order.request.side is Side.BUY else Side.BUY,
                quantity=self.quantity,
                price=order.request.price,
            )
            pair.trade(order, Order(order.id, quoted.dealer, counter), self.quantity)
        self.context.delete()

    @timer
    def expire(self) -> None:
        if not self.held:
            self.context.delete()


def pair_of(symbol: str) -> Pair:
    if symbol not in PAIRS:
        raise Rejected(f"the pairs are {', '.join(PAIRS)}")
    return Pair.at(symbol)


def rfq_of(key: str) -> Rfq:
    if len(key) > 4 * ID_MAX:  # It would be too long for a key.
        raise Rejected("unknown request for quotes")
    return Rfq.at(key)


def credit_between(one: str, other: str) -> Credit:
    return Credit.at((min(one, other), max(one, other)))


def check_id(*ids: str) -> None:
    if not all(0 < len(id) <= ID_MAX and id.isascii() and id.isprintable() for id in ids):
        raise Rejected(f"an id has 1 to {ID_MAX} ASCII characters")


def check_quantity(quantity: Decimal) -> None:
    if not (quantity.is_finite() and 1 <= quantity <= QUANTITY_MAX) or quantity % 1:
        raise Rejected(f"a quantity is a whole number from 1 to {QUANTITY_MAX:,}")


@invariant
def each_currency_sums_to_zero() -> bool:
    totals: dict[str, Decimal] = {}
    for member in Member.all():
        for currency, amount in member.balances.items():
            totals[currency] = totals.get(currency, ZERO) + amount
    return not any(totals.values())


app = App(actors=[Member, Pair, Credit, Rfq], name="fx")
