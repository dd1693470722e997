"""A FIX app for tests: it fills each order at once, and counts what it has taken. Some symbols make
its handlers misbehave."""

from datetime import datetime
from decimal import Decimal
from enum import Enum

from leftfold import Actor, App, Rejected, Table, command, fix, query

RELEASE = 1


class Side(Enum):
    BUY = "1"
    SELL = "2"


@fix.group
class Party:
    id: str = fix.tag(448)
    source: str = fix.tag(447, default="")
    role: int | None = fix.tag(452, default=None)
    qualifier: str = fix.tag(2376, default="a default that makes an order larger than its FIX text")


@fix.message("D", ignores=None)
class NewOrder:
    client_id: str = fix.tag(11)
    symbol: str = fix.tag(55, default="EUR/USD")
    side: Side = fix.tag(54, default=Side.BUY)
    quantity: Decimal = fix.tag(38, default=Decimal(1))
    price: Decimal | None = fix.tag(44, default=None)
    parties: list[Party] = fix.tag(453, default=[])


@fix.message("8")
class Report:
    order_id: str = fix.tag(37)
    client_id: str = fix.tag(11)
    execution_id: str = fix.tag(17)
    kind: str = fix.tag(150, default="F")
    status: str = fix.tag(39, default="2")
    symbol: str = fix.tag(55)
    side: Side = fix.tag(54)
    left: Decimal = fix.tag(151, default=Decimal(0))
    filled: Decimal = fix.tag(14)
    price: Decimal = fix.tag(6)


@fix.message("B", resend=False)
class News:
    headline: str = fix.tag(148)


@fix.message("U1", ignores=None)
class Ping:
    sent: datetime = fix.tag(52)
    first_sent: datetime | None = fix.tag(122, default=None)
    is_duplicate: bool = fix.tag(43, default=False)
    is_resend: bool = fix.tag(97, default=False)


class Book(Actor[str]):
    trades: int = 0

    @command(internal=True)
    def take(self, member: str, order: NewOrder) -> None:
        self.trades += 1
        report = Report(
            order_id=str(self.trades),
            client_id=order.client_id,
            execution_id=f"{RELEASE}-{self.trades}",
            symbol=order.symbol,
            side=order.side,
            filled=order.quantity,
            price=order.price or Decimal(1),
        )
        Member.at(member).send(report)
        if order.symbol == "CLOSED":
            raise Rejected("the market is closed")
        if order.symbol == "LIMIT" and order.price is None:
            raise fix.BusinessReject("it needs a price", code=5)
        if order.symbol == "BUG":
            raise KeyError("a secret")
        if order.symbol == "WRONG":
            self.trades = "many"


class Member(fix.Session):
    taken: Table[str, int] = Table()
    logons: int = 0
    departures: int = 0

    def connected(self) -> None:
        self.logons += 1
        if self.key == "BARRED":
            raise Rejected("suspended")

    def disconnected(self) -> None:
        self.departures += 1
        if self.key == "CLUMSY":
            raise KeyError(self.key)

    @fix.on(NewOrder)
    def order(self, order: NewOrder) -> None:
        self.taken[order.client_id] = self.taken.get(order.client_id, 0) + 1
        Book.at("main").take(self.key, order)

    @fix.on(Ping)
    def ping(self, ping: Ping) -> None:
        age_s = (ping.sent - (ping.first_sent or ping.sent)).total_seconds()
        self.send(News(headline=f"{ping.is_duplicate} {ping.is_resend} {age_s}"))

    @command
    def announce(self, headlines: list[str], topic: str = "", repeat: int = 1) -> None:
        for headline in headlines * repeat:
            news = News(headline=headline)
            self.publish(topic, news) if topic else self.send(news)

    @command
    def dismiss(self, reason: str = "") -> None:
        self.fix_log_out(reason)

    @command
    def end_day(self) -> None:
        self.reset_numbers()

    @query
    def counts(self) -> tuple[int, int, int, int]:
        """Distinct orders, all orders, logons and departures."""
        return len(self.taken), sum(self.taken.values()), self.logons, self.departures


app = App(actors=[Member, Book])
