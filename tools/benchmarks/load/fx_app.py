"""A currency market: a book with price-time priority, and traders with credit limits."""

from bisect import insort
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from enum import Enum

from leftfold import Actor, App, Rejected, command, event

CREDIT = Decimal(10**12)


class Side(Enum):
    BID = "bid"
    ASK = "ask"


@dataclass
class Resting:
    trader: str
    amount: Decimal
    since: datetime


@event
class Dealt:
    maker: str
    taker: str
    rate: Decimal
    amount: Decimal


class Trader(Actor[str]):
    committed: Decimal = Decimal(0)
    base: Decimal = Decimal(0)
    quote: Decimal = Decimal(0)

    @command(internal=True)
    def commit(self, amount: Decimal) -> None:
        if self.committed + abs(self.base) + amount > CREDIT:
            raise Rejected("the credit limit is reached")
        self.committed += amount

    @command(internal=True)
    def exchange(self, bought: Decimal, rate: Decimal) -> None:
        self.committed -= abs(bought)
        self.base += bought
        self.quote -= bought * rate


class Market(Actor[str]):
    ranks: dict[Side, list[Decimal]] = {Side.BID: [], Side.ASK: []}
    """The best comes last: a bid's rank is its rate, and an ask's the negative of its rate."""
    queues: dict[Decimal, list[Resting]] = {}

    @command
    def order(self, trader: str, side: Side, rate: Decimal, amount: Decimal) -> Decimal:
        """Returns the amount that stays in the book."""
        Trader.at(trader).commit(amount)
        sign, opposite = (1, Side.ASK) if side is Side.BID else (-1, Side.BID)
        rank, offers = sign * rate, self.ranks[opposite]
        while amount and offers and rank + offers[-1] >= 0:
            queue, best = self.queues[offers[-1]], abs(offers[-1])
            maker = queue[0]
            dealt = min(amount, maker.amount)
            amount, maker.amount = amount - dealt, maker.amount - dealt
            Trader.at(trader).exchange(sign * dealt, best)
            Trader.at(maker.trader).exchange(-sign * dealt, best)
            self.context.emit(Dealt(maker.trader, trader, best, dealt))
            if not maker.amount:
                del queue[0]
            if not queue:
                del self.queues[offers.pop()]
        if amount:
            if rank not in self.queues:
                insort(self.ranks[side], rank)
                self.queues[rank] = []
            self.queues[rank].append(Resting(trader, amount, self.context.now))
        return amount


app = App(actors=[Market, Trader])
