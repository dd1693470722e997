"""The venue's FIX messages, with only the fields that it uses."""

from datetime import datetime
from decimal import Decimal
from enum import Enum
from typing import Literal

from leftfold import fix


class Side(Enum):
    BUY = "1"
    SELL = "2"


class Status(Enum):
    NEW = "0"
    PARTLY_FILLED = "1"
    FILLED = "2"
    CANCELED = "4"
    REJECTED = "8"


@fix.message("D")
class NewOrder:
    """A limit order. With a QuoteID it accepts that quote, whose price and quantity it repeats."""

    client_id: str = fix.tag(11)
    symbol: str = fix.tag(55)
    side: Side = fix.tag(54)
    quantity: Decimal = fix.tag(38)
    kind: Literal["2", "D"] = fix.tag(40, default="2")
    price: Decimal = fix.tag(44)
    time_in_force: Literal["0", "1", "3"] = fix.tag(59, default="1")  # 3: immediate or cancel
    quote_id: str = fix.tag(117, default="")


@fix.message("F")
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
    response_to: str = fix.tag(434, default="1")
    reason: str = fix.tag(102, default="1")  # Unknown order.


@fix.message("8")
class ExecutionReport:
    order_id: str = fix.tag(37)
    client_id: str = fix.tag(11)
    original_id: str = fix.tag(41, default="")
    execution_id: str = fix.tag(17)
    kind: str = fix.tag(150)  # "F" for a trade, and otherwise the same as the status.
    status: Status = fix.tag(39)
    symbol: str = fix.tag(55)
    side: Side = fix.tag(54)
    last_quantity: Decimal | None = fix.tag(32, default=None)
    last_price: Decimal | None = fix.tag(31, default=None)
    left: Decimal = fix.tag(151)
    filled: Decimal = fix.tag(14)
    average_price: Decimal = fix.tag(6)
    text: str = fix.tag(58, default="")


@fix.group
class Instrument:
    symbol: str = fix.tag(55)
    quantity: Decimal | None = fix.tag(38, default=None)


@fix.message("V")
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


@fix.message("R", resend=False)
class QuoteRequest:
    request_id: str = fix.tag(131)
    instruments: list[Instrument] = fix.tag(146)


@fix.message("S", resend=False)
class Quote:
    request_id: str = fix.tag(131)
    quote_id: str = fix.tag(117)
    symbol: str = fix.tag(55)
    bid: Decimal = fix.tag(132)
    offer: Decimal = fix.tag(133)
    valid_until: datetime | None = fix.tag(62, default=None)
