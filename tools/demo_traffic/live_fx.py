"""The venue of `leftfold demo --fx`, with what its page shows and sends.

Everybody who opens the page deals as the one member YOU, which has no FIX connection.
"""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

from ...actors import App, command, query
from ...actors.examples.fx import PAIRS, Credit, Member, Pair, Rfq, Trade, pair_of
from ...actors.examples.fx.messages import Level, NewOrder, Side
from .live_exchange import Cluster, KillLeader, ReplicasOf

YOU = "YOU"
TRADES_SHOWN = 12


@dataclass
class Tile:
    symbol: str
    bids: list[Level]
    offers: list[Level]


@dataclass
class Line:
    members: tuple[str, str]
    used: Decimal
    limit: Decimal


@dataclass
class Link:
    member: str
    since: datetime | None
    received: int
    sent: int


@dataclass
class Screen:
    tiles: list[Tile]
    trades: list[tuple[str, Trade]]
    credit: list[Line]
    sessions: list[Link]


@query(web=True, allow="anyone")
def screen() -> Screen:
    pairs = [Pair.at(symbol) for symbol in PAIRS if Pair.exists(symbol)]
    trades = [(pair.key, trade) for pair in pairs for trade in reversed(pair.trades)]
    trades.sort(key=lambda each: each[1].at, reverse=True)
    return Screen(
        [Tile(pair.key, pair.levels(Side.BUY), pair.levels(Side.SELL)) for pair in pairs],
        trades[:TRADES_SHOWN],
        [Line(credit.key, credit.used(), credit.limit) for credit in Credit.all()],
        [
            Link(member.key, member.since, member.fix.next_in - 1, member.fix.next_out - 1)
            for member in Member.find(order_by="key")
            if member.key != YOU
        ],
    )


@command(web=True, allow="anyone")
def deal(symbol: str, buys: bool, quantity: Decimal, price: Decimal) -> tuple[Decimal, Decimal]:
    """Trade at this price or better, at once. Returns what was traded, in both currencies."""
    you, currencies = Member.at(YOU), pair_of(symbol).key.split("/")
    before = [you.balances.get(currency, Decimal(0)) for currency in currencies]
    order = NewOrder(
        client_id=str(you.reports),
        symbol=symbol,
        side=Side.BUY if buys else Side.SELL,
        quantity=quantity,
        price=price,
        time_in_force="3",
    )
    you.order(order)
    base, terms = (
        abs(you.balances.get(currency, Decimal(0)) - amount)
        for currency, amount in zip(currencies, before, strict=True)
    )
    return base, terms


app = App(
    actors=[Member, Pair, Credit, Rfq, Cluster],
    functions=[screen, deal],
    name="live fx",
    web=[KillLeader, ReplicasOf],
)
