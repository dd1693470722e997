"""What the venue deals: spot in four pairs, in amounts of the base currency. It rejects other terms."""

from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import NamedTuple

from leftfold import Rejected, fix

from .messages import Instrument, NewOrder, Quote, Side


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
HOURS = fix.Hours(time(17), time(17), zone="America/New_York")
ZERO, QUANTITY_MAX, ID_MAX = Decimal(0), 50_000_000, 64
DAY, IMMEDIATE_OR_CANCEL, FILL_OR_KILL = "0", "3", "4"  # Values of TimeInForce.
POST_ONLY = "6"  # Of ExecInst.
SPOT = ("", "0", "3")  # Of SettlType: none, regular, and T+2.


@dataclass
class Order:
    id: str
    member: str
    request: NewOrder
    filled: Decimal = ZERO
    paid: Decimal = ZERO
    is_quote: bool = False  # The dealer's side of a deal on its quote.

    @property
    def left(self) -> Decimal:
        return self.request.quantity - self.filled

    @property
    def rank(self) -> Decimal:
        """Lower is better, on both sides."""
        return -self.request.price if self.request.side is Side.BUY else self.request.price

    @property
    def may_rest(self) -> bool:
        return self.request.time_in_force not in (IMMEDIATE_OR_CANCEL, FILL_OR_KILL)

    def crosses(self, other: "Order") -> bool:
        return other.rank <= -self.rank


@dataclass
class Trade:
    at: datetime
    taker: str
    maker: str
    side: Side  # The taker's.
    quantity: Decimal
    price: Decimal
    was_quoted: bool
    id: str = ""


def value_date(now: datetime) -> date:
    """Two weekdays after the trade date. A real venue also skips each currency's holidays."""
    later = (HOURS.day(now).date + timedelta(days) for days in range(1, 5))
    return [day for day in later if day.weekday() < 5][1]


def check_spot(deal: NewOrder | Instrument | Quote, now: datetime) -> None:
    if deal.currency not in ("", base := deal.symbol[:3]):
        raise Rejected(f"quantities of {deal.symbol} are in {base}")
    if deal.tenor not in SPOT or (deal.value_date and deal.value_date != value_date(now)):
        raise Rejected(f"only spot is dealt, for value {value_date(now):%Y%m%d}")


def check_order(order: Order, now: datetime) -> None:
    request = order.request
    check_spot(request, now)
    if request.instructions not in ("", POST_ONLY):
        raise Rejected("the only ExecInst is 6, post only")
    if request.instructions and (request.quote_id or not order.may_rest):
        raise Rejected("a post-only order must be able to rest")
    if request.kind == "D" and not request.quote_id:
        raise Rejected("a previously quoted order needs a QuoteID")
    if request.minimum is not None:
        check_quantity(request.minimum)
        if request.minimum > request.quantity or (order.may_rest and not request.quote_id):
            raise Rejected("MinQty is for immediate orders, and at most their quantity")


def check_id(*ids: str) -> None:
    if not all(0 < len(id) <= ID_MAX and id.isascii() and id.isprintable() for id in ids):
        raise Rejected(f"an id has 1 to {ID_MAX} ASCII characters")


def check_quantity(quantity: Decimal) -> None:
    if not (quantity.is_finite() and 1 <= quantity <= QUANTITY_MAX) or quantity % 1:
        raise Rejected(f"a quantity is a whole number from 1 to {QUANTITY_MAX:,}")
