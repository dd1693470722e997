"""A spot FX venue that speaks FIX, and an example of how to write a serious app.

    leftfold run leftfold.actors.fx:app
    leftfold fix leftfold.actors.fx:app

Members trade on price-time books, or ask the dealers for quotes. Two members can trade only within
the credit between them. An order, its credit checks, its trades and all their reports are one
transaction. The trading day ends at 17:00 in New York.

messages.py  the FIX messages
terms.py     the pairs, the hours, and which terms of a deal are accepted
credit.py    the limit between two members
"""

from bisect import insort
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from itertools import groupby, islice, takewhile
from typing import Any

from attrs import asdict, evolve

from leftfold import Actor, App, Rejected, Table, command, fix, index, invariant, timer

from .credit import FIRST_LIMIT as FIRST_LIMIT
from .credit import Credit, credit_between
from .messages import (
    CancelOrder,
    CancelReject,
    ExecutionReport,
    Instrument,
    Level,
    MarketDataRequest,
    NewOrder,
    Party,
    Quote,
    QuoteRequest,
    ReplaceOrder,
    Side,
    Snapshot,
    Status,
    StatusRequest,
)
from .terms import (
    DAY,
    FILL_OR_KILL,
    HOURS,
    ID_MAX,
    PAIRS,
    ZERO,
    Order,
    Trade,
    check_id,
    check_order,
    check_quantity,
    check_spot,
    value_date,
)
from .terms import QUANTITY_MAX as QUANTITY_MAX
from .terms import Terms as Terms

PRICE_BAND, LAST_LOOK_TOLERANCE = Decimal("0.05"), Decimal("0.0001")  # Fractions of the price.
LAST_LOOK, QUOTE_LIFE, REQUEST_LIFE = (timedelta(seconds=s) for s in (0.1, 3, 10))
LAST_LOOK_DELAY_MAX = timedelta(seconds=1)  # Enough for a failover.
ORDERS_MAX, DAILY_ORDERS_MAX, DEPTH, TRADES_KEPT = 100, 1_000_000, 3, 20
LIVE = (Status.NEW, Status.PARTLY_FILLED)


class Member(fix.Session):
    hours = HOURS

    is_dealer: bool = index(False)
    balances: dict[str, Decimal] = {}
    reports: int = 0
    since: datetime | None = None
    today: Table[str, ExecutionReport] = Table()  # By ClOrdID, the last report of each order.
    yesterday: Table[str, ExecutionReport] = Table()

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

    def day_ended(self) -> None:
        for pair in Pair.all():
            for order in pair.orders_of(self.key):
                if order.request.time_in_force == DAY:
                    pair.cancel(order, Status.EXPIRED)
        self.today, self.yesterday = Table(), self.today

    @fix.on(NewOrder)
    def order(self, request: NewOrder) -> None:
        check_id(self.key, request.client_id)  # Its counterparties will see its key.
        check_quantity(request.quantity)
        if request.is_resend and self.last_report(request.client_id):
            return self.status(
                StatusRequest(client_id=request.client_id, symbol=request.symbol, side=request.side)
            )
        id, pair = "{}.{}".format(*self.context.position), pair_of(request.symbol)
        try:  # Both are commands, so a rejection undoes whatever they have done.
            self.check_new(order := Order(id, self.key, request))
            if request.quote_id:
                rfq_of(request.quote_id.rpartition(":")[0]).accept(order)
            else:
                pair.place(order)
        except Rejected as rejected:
            report = self.describe(Order(id, self.key, request), Status.REJECTED, rejected.reason)
            self.send(report)
            if len(self.today) < DAILY_ORDERS_MAX:
                self.today.setdefault(request.client_id, report)

    @fix.on(CancelOrder)
    def cancel(self, request: CancelOrder) -> None:
        check_id(request.client_id, request.original_id)
        pair = pair_of(request.symbol)
        if order := pair.find_order(self.key, request.original_id):
            pair.cancel(order, cancel_id=request.client_id)
        else:
            self.refuse_change(request)

    @fix.on(ReplaceOrder)
    def replace(self, request: ReplaceOrder) -> None:
        check_id(request.client_id, request.original_id)
        pair, terms = pair_of(request.symbol), asdict(request, recurse=False)
        if not (old := pair.find_order(self.key, terms.pop("original_id"))):
            return self.refuse_change(request)
        try:
            check_quantity(request.quantity)
            self.check_new(new := Order(old.id, self.key, NewOrder(**terms), old.filled, old.paid))
            pair.replace(request.original_id, new)
        except Rejected as rejected:
            self.refuse_change(request, rejected.reason)

    @fix.on(StatusRequest)
    def status(self, request: StatusRequest) -> None:
        check_id(request.client_id, request.request_id or "none")
        unknown = NewOrder(
            client_id=request.client_id,
            symbol=pair_of(request.symbol).key,
            side=request.side,
            quantity=ZERO,
            price=ZERO,
        )
        report = self.last_report(request.client_id) or self.describe(
            Order("NONE", self.key, unknown), Status.REJECTED, "unknown order"
        )
        self.send(evolve(report, kind="I", execution_id="0", request_id=request.request_id))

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

    def check_new(self, order: Order) -> None:
        id, pair = order.request.client_id, Pair.at(order.request.symbol)
        if id in self.today or pair.find_order(self.key, id):
            raise Rejected("a duplicate ClOrdID")
        if len(self.today) >= DAILY_ORDERS_MAX:
            raise Rejected("too many orders for one day")
        check_order(order, self.context.now)

    def last_report(self, client_id: str) -> ExecutionReport | None:
        return self.today.get(client_id) or self.yesterday.get(client_id)

    def refuse_change(self, request: CancelOrder | ReplaceOrder, text: str = "") -> None:
        last = self.last_report(request.original_id)
        reject = CancelReject(
            order_id=last.order_id if last else "NONE",
            client_id=request.client_id,
            original_id=request.original_id,
            status=last.status if last else Status.REJECTED,
            response_to="1" if isinstance(request, CancelOrder) else "2",
            reason="99" if text else "0" if last else "1",
            text=text,
        )
        self.send(reject)

    def fill(self, order: Order, quantity: Decimal, price: Decimal, **more: Any) -> None:
        amount = quantity * price
        order.filled, order.paid = order.filled + quantity, order.paid + amount
        base, counter = order.request.symbol.split("/")
        sign = 1 if order.request.side is Side.BUY else -1
        for currency, change in ((base, sign * quantity), (counter, -sign * amount)):
            self.balances[currency] = self.balances.get(currency, ZERO) + change
        more |= {"counter_amount": amount, "counter_currency": counter}
        self.report(order, fill=(quantity, price), **more)

    def report(
        self,
        order: Order,
        status: Status | None = None,
        fill: tuple[Decimal, Decimal] | None = None,
        *,
        text: str = "",
        cancel_id: str = "",
        **more: Any,
    ) -> None:
        """By default, the status follows from what is filled. `more`: other fields of this event."""
        working = Status.PARTLY_FILLED if order.filled else Status.NEW
        report = self.describe(order, status or (working if order.left else Status.FILLED), text)
        if fill:
            more |= {"kind": "F", "last_quantity": fill[0], "last_price": fill[1]}
        if cancel_id:
            more |= {"client_id": cancel_id, "original_id": order.request.client_id}
        self.send(evolve(report, **more))
        if not order.is_quote:
            self.today[order.request.client_id] = report

    def describe(self, order: Order, status: Status, text: str) -> ExecutionReport:
        self.reports += 1
        return ExecutionReport(
            order_id=order.id,
            client_id=order.request.client_id,
            execution_id=str(self.reports),
            kind=status.value,
            status=status,
            symbol=order.request.symbol,
            side=order.request.side,
            left=order.left if status in LIVE else ZERO,
            filled=order.filled,
            average_price=round(order.paid / order.filled, 8) if order.filled else ZERO,
            text=text.encode("ascii", "replace").decode(),
            currency=order.request.symbol[:3],
            time=self.context.now,
        )


class Pair(Actor[str]):
    mark: Decimal | None = None
    bids: list[Order] = []  # Best first, and then oldest first.
    offers: list[Order] = []
    subscribers: dict[str, str] = {}  # By member, the id of its request.
    trades: list[Trade] = []
    count: int = 0  # Of trades.

    @command
    def set_mark(self, price: Decimal) -> None:
        """The reference price, from a feed that no member controls."""
        pair_of(self.key).check_price(price)
        self.mark = price

    @invariant
    def is_not_crossed(self) -> bool:
        return not (self.bids and self.offers and self.bids[0].crosses(self.offers[0]))

    @invariant
    def nobody_trades_with_itself(self) -> bool:
        return all(trade.taker != trade.maker for trade in self.trades)

    @command(internal=True)
    def place(self, order: Order) -> None:
        if len(self.orders_of(order.member)) >= ORDERS_MAX:
            raise Rejected("too many orders")
        Member.at(order.member).report(order)
        self.match(order)

    @command(internal=True)
    def replace(self, original_id: str, new: Order) -> None:
        """An order keeps its place in the queue if it only gets smaller."""
        old, request = self.find_order(new.member, original_id), new.request
        member = Member.at(new.member)
        if not old or request.side is not old.request.side or request.quote_id or new.left <= 0:
            raise Rejected("a replacement has the same side, and more than the quantity filled")
        self.check_price(request.price)
        member.today[original_id] = member.describe(old, Status.CANCELED, "replaced")
        member.report(new, kind="5", original_id=original_id)
        if new.may_rest and new.rank == old.rank and new.left <= old.left:
            old.request = request
            self.publish()
        else:
            self.side_of(old).remove(old)
            self.match(new)

    def match(self, order: Order) -> None:
        request, member, before = order.request, Member.at(order.member), order.filled
        self.check_price(request.price)
        theirs = self.offers if request.side is Side.BUY else self.bids
        for other in list(takewhile(order.crosses, theirs)):
            if self.has_expired(other):
                self.cancel(other, Status.EXPIRED)
        crossed = list(takewhile(order.crosses, theirs))
        if crossed and request.instructions:
            raise Rejected("a post-only order would trade")
        for other in crossed:
            if order.left and other.member == order.member:
                theirs.remove(other)
                member.report(other, Status.CANCELED, text="it would trade with your own order")
            elif order.left:  # Orders without credit are passed over.
                room = credit_between(order.member, other.member).room(order)
                if quantity := min(order.left, other.left, room):
                    self.trade(order, other, quantity)
        theirs[:] = [other for other in theirs if other.left]
        is_killed = order.left and request.time_in_force == FILL_OR_KILL
        if is_killed or order.filled - before < (request.minimum or 0):
            raise Rejected("too little is available")
        if order.left and not order.may_rest:
            member.report(order, Status.CANCELED)
        elif order.left and theirs and order.crosses(theirs[0]):
            member.report(order, Status.CANCELED, text="no credit for the orders that it crosses")
        elif order.left:
            insort(self.side_of(order), order, key=lambda each: each.rank)
        self.publish()

    def has_expired(self, order: Order) -> bool:
        """After an outage, a day order may still rest, since its member's `day_ended` comes late."""
        if order.request.time_in_force != DAY:
            return False
        last = Member.at(order.member).last_report(order.request.client_id)
        if last is None or last.time is None:
            return False
        return HOURS.day(last.time).end <= self.context.now

    def trade(self, taker: Order, maker: Order, quantity: Decimal) -> None:
        self.count += 1
        parties, id = (taker.member, maker.member), f"{self.key.replace('/', '')}-{self.count}"
        side, price = taker.request.side, maker.request.price
        trade = Trade(self.context.now, *parties, side, quantity, price, maker.is_quote, id)
        credit_between(*parties).add(taker, quantity)
        dates = {"trade_date": HOURS.day(trade.at).date, "value_date": value_date(trade.at)}
        for order, other in ((taker, maker), (maker, taker)):
            member, party = Member.at(order.member), Party(id=other.member)
            member.fill(order, quantity, price, trade_id=id, parties=[party], **dates)
        self.trades.append(trade)
        del self.trades[:-TRADES_KEPT]

    def side_of(self, order: Order) -> list[Order]:
        return self.bids if order.request.side is Side.BUY else self.offers

    def orders_of(self, member: str) -> list[Order]:
        return [order for order in (*self.bids, *self.offers) if order.member == member]

    def find_order(self, member: str, client_id: str) -> Order | None:
        orders = self.orders_of(member)
        return next((order for order in orders if order.request.client_id == client_id), None)

    def cancel(self, order: Order, end: Status = Status.CANCELED, **more: Any) -> None:
        Member.at(order.member).report(order, end, **more)
        self.remove(order.member, order.request.client_id)

    def remove(self, member: str, client_id: str) -> Order | None:
        if order := self.find_order(member, client_id):
            self.side_of(order).remove(order)
            self.publish()
        return order

    def forget(self, member: str) -> None:
        """Cancel on disconnect. The member gets the reports when it is back."""
        self.subscribers.pop(member, None)
        for order in self.orders_of(member):
            self.cancel(order, text="disconnected")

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
    ends: datetime | None = None

    @command(creates=True, internal=True)
    def open(self, taker: str, request: QuoteRequest) -> None:
        (instrument,) = request.instruments
        self.taker, self.request_id = taker, request.request_id
        self.symbol, self.quantity = pair_of(instrument.symbol).key, instrument.quantity or ZERO
        check_quantity(self.quantity)
        check_spot(instrument, self.context.now)
        wanted = Instrument(symbol=self.symbol, quantity=self.quantity)
        for dealer in Member.find(is_dealer=True):
            if dealer.key != taker:
                dealer.send(QuoteRequest(request_id=self.key, instruments=[wanted]))
        self.ends = self.context.now + REQUEST_LIFE
        self.context.set_timer(Rfq.expire(), at=self.ends)

    @command(internal=True)
    def add_quote(self, dealer: str, quote: Quote) -> None:
        """It replaces the dealer's previous one."""
        if dealer == self.taker or not Member.at(dealer).is_dealer or quote.symbol != self.symbol:
            raise Rejected("you were not asked for this quote")
        pair, valid_until = Pair.at(self.symbol), self.context.now + QUOTE_LIFE
        for price in (quote.bid, quote.offer):
            pair.check_price(price)
        if quote.bid > quote.offer:
            raise Rejected("the bid is above the offer")
        check_spot(quote, self.context.now)
        valid_until = min(filter(None, (valid_until, quote.valid_until, self.ends)))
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
            bid_size=self.size_of(quote, Side.SELL),
            offer_size=self.size_of(quote, Side.BUY),
        )
        Member.at(self.taker).send(shown)

    def size_of(self, quote: Quote, side: Side) -> Decimal:
        """What the taker deals on this side: all that it asked for, unless the quote is for less."""
        size = quote.offer_size if side is Side.BUY else quote.bid_size
        size = next(each for each in (size, quote.quantity, self.quantity) if each is not None)
        check_quantity(size)
        return min(size, self.quantity)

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
        size = self.size_of(quoted.quote, request.side)
        if (request.symbol, request.quantity, request.price) != (self.symbol, size, price):
            raise Rejected("the order differs from the quote")
        self.held = Held(order, quoted, credit_between(self.taker, quoted.dealer).reserve(order))
        Member.at(self.taker).report(order)
        self.context.set_timer(Rfq.last_look(), after=LAST_LOOK)

    @timer
    def last_look(self) -> None:
        """Trade unless the market has moved, in either party's favor. After an outage it may have,
        although the mark is still the same."""
        assert self.held is not None
        pair, order, quoted = Pair.at(self.symbol), self.held.order, self.held.quoted
        credit = credit_between(self.taker, quoted.dealer)
        credit.reserved -= self.held.dollars
        if self.context.now - self.context.due > LAST_LOOK_DELAY_MAX:
            Member.at(self.taker).report(order, Status.REJECTED, text="the quote has expired")
        elif abs(pair.reference() - quoted.reference) > quoted.reference * LAST_LOOK_TOLERANCE:
            Member.at(self.taker).report(order, Status.REJECTED, text="the market has moved")
        elif credit.room(order) < order.left:  # The limit was cut, or the position has changed.
            Member.at(self.taker).report(order, Status.REJECTED, text="not enough credit")
        else:
            counter = NewOrder(
                client_id=quoted.quote.quote_id,
                symbol=self.symbol,
                side=Side.SELL if order.request.side is Side.BUY else Side.BUY,
                quantity=order.left,
                price=order.request.price,
            )
            pair.trade(order, Order(order.id, quoted.dealer, counter, is_quote=True), order.left)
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


@invariant
def each_currency_sums_to_zero() -> bool:
    totals: dict[str, Decimal] = {}
    for member in Member.all():
        for currency, amount in member.balances.items():
            totals[currency] = totals.get(currency, ZERO) + amount
    return not any(totals.values())


app = App(actors=[Member, Pair, Credit, Rfq], name="fx", datetimes="utc")
