"""The venue's FIX messages, with the fields that it uses. An order or a quote with others is rejected."""

from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from typing import Literal

from leftfold import fix

HARMLESS = (1, 21, 58, 60, 354, 355, 447, 448, 452, 453, 460, 523, 526, 528, 529, 581, 802, 803)
"""Tags that do not change a deal: accounts, parties, capacities, times and free text."""


class Side(Enum):
    BUY = "1"
    SELL = "2"


class Status(Enum):
    NEW = "0"
    PARTLY_FILLED = "1"
    FILLED = "2"
    CANCELED = "4"
    REJECTED = "8"
    EXPIRED = "C"


@fix.message("D", ignores=HARMLESS)
class NewOrder:
    """A limit order. With a QuoteID it accepts that quote, whose price and quantity it repeats."""

    client_id: str = fix.tag(11)
    symbol: str = fix.tag(55)
    side: Side = fix.tag(54)
    quantity: Decimal = fix.tag(38)
    kind: Literal["2", "D"] = fix.tag(40, default="2")
    price: Decimal = fix.tag(44)
    time_in_force: Literal["0", "1", "3", "4"] = fix.tag(59, default="1")
    quote_id: str = fix.tag(117, default="")
    currency: str = fix.tag(15, default="")
    tenor: str = fix.tag(63, default="")
    value_date: date | None = fix.tag(64, default=None)
    product: Literal["FOR", "FXSPOT"] | None = fix.tag(167, default=None)
    minimum: Decimal | None = fix.tag(110, default=None)
    instructions: str = fix.tag(18, default="")
    is_resend: bool | None = fix.tag(97, default=None)


@fix.message("G", ignores=(37, *HARMLESS))
class ReplaceOrder(NewOrder):
    """Its quantity includes what has been filled."""

    original_id: str = fix.tag(41)


@fix.message("H", ignores=None)
class StatusRequest:
    client_id: str = fix.tag(11)
    request_id: str = fix.tag(790, default="")
    symbol: str = fix.tag(55)
    side: Side = fix.tag(54)


@fix.message("F", ignores=None)
class CancelOrder:
    original_id: str = fix.tag(41)
    client_id: str = fix.tag(11)
    symbol: str = fix.tag(55)


@fix.message("9")
class CancelReject:
    order_id: str = fix.tag(37, default="NONE")
    client_id: str = fix.tag(11)
    original_id: str = fix.tag(41)
    status: Status = fix.tag(39, default=Status.REJECTED)
    response_to: str = fix.tag(434, default="1")  # A cancel, or with 2 a replace.
    reason: str = fix.tag(102, default="1")  # An unknown order; 0 is too late, and 99 has a text.
    text: str = fix.tag(58, default="")


@fix.group
class Party:
    id: str = fix.tag(448)
    source: str = fix.tag(447, default="D")  # Our own code for it.
    role: int = fix.tag(452, default=17)  # The counterparty.


@fix.message("8")
class ExecutionReport:
    order_id: str = fix.tag(37)
    client_id: str = fix.tag(11)
    original_id: str = fix.tag(41, default="")
    execution_id: str = fix.tag(17)
    kind: str = fix.tag(150)  # F: a trade, 5: replaced, I: as requested; else the status.
    status: Status = fix.tag(39)
    symbol: str = fix.tag(55)
    side: Side = fix.tag(54)
    last_quantity: Decimal | None = fix.tag(32, default=None)
    last_price: Decimal | None = fix.tag(31, default=None)
    left: Decimal = fix.tag(151)
    filled: Decimal = fix.tag(14)
    average_price: Decimal = fix.tag(6)
    text: str = fix.tag(58, default="")
    request_id: str = fix.tag(790, default="")
    currency: str = fix.tag(15, default="")
    time: datetime | None = fix.tag(60, default=None)
    # The rest is only in fills.
    trade_id: str = fix.tag(527, default="")  # The same for both parties.
    trade_date: date | None = fix.tag(75, default=None)
    value_date: date | None = fix.tag(64, default=None)
    counter_amount: Decimal | None = fix.tag(119, default=None)
    counter_currency: str = fix.tag(120, default="")
    parties: list[Party] = fix.tag(453, default=[])


@fix.group
class Instrument:
    symbol: str = fix.tag(55)
    quantity: Decimal | None = fix.tag(38, default=None)
    currency: str = fix.tag(15, default="")
    tenor: str = fix.tag(63, default="")
    value_date: date | None = fix.tag(64, default=None)


@fix.message("V", ignores=None)
class MarketDataRequest:
    request_id: str = fix.tag(262)
    action: Literal["1", "2"] = fix.tag(263, default="1")  # Subscribe, or unsubscribe.
    instruments: list[Instrument] = fix.tag(146)


@fix.group
class Level:
    kind: Literal["0", "1"] = fix.tag(269)  # A bid, or an offer.
    price: Decimal = fix.tag(270)
    quantity: Decimal = fix.tag(271)


@fix.message("W", resend=False)
class Snapshot:
    request_id: str = fix.tag(262)
    symbol: str = fix.tag(55)
    levels: list[Level] = fix.tag(268)


@fix.message("R", resend=False, ignores=(40, 54, 303, 537, *HARMLESS))
class QuoteRequest:
    request_id: str = fix.tag(131)
    instruments: list[Instrument] = fix.tag(146)


@fix.message("S", resend=False, ignores=HARMLESS)
class Quote:
    request_id: str = fix.tag(131)
    quote_id: str = fix.tag(117)
    symbol: str = fix.tag(55)
    bid: Decimal = fix.tag(132)
    offer: Decimal = fix.tag(133)
    valid_until: datetime | None = fix.tag(62, default=None)
    bid_size: Decimal | None = fix.tag(134, default=None)
    offer_size: Decimal | None = fix.tag(135, default=None)
    quantity: Decimal | None = fix.tag(38, default=None)  # For a side without a size.
    kind: Literal["1"] | None = fix.tag(537, default=None)  # Tradeable.
    currency: str = fix.tag(15, default="")
    tenor: str = fix.tag(63, default="")
    value_date: date | None = fix.tag(64, default=None)
