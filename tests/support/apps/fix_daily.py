"""The desk of fix_desk.py, with trading days. A copy with DAY_S has days of that many seconds."""

from datetime import UTC, datetime, time, timedelta

import fix_desk
from fix_desk import NewOrder, Report

from leftfold import App, command, fix, query
from leftfold.actors.fix.hours import TradingDay

DAY_S = 0


class ShortHours(fix.Hours):
    def day(self, now: datetime) -> TradingDay:
        start = datetime.fromtimestamp(now.timestamp() // DAY_S * DAY_S, UTC)
        return TradingDay(start.date(), start + self.margin, start + timedelta(seconds=DAY_S))


class Member(fix.Session):
    hours = (
        ShortHours(time(0), time(0), margin=timedelta(seconds=6))
        if DAY_S
        else fix.Hours(time(17), time(17), zone="America/New_York")
    )

    taken: list[str] = []  # noqa: RUF012
    days: int = 0

    @fix.on(NewOrder)
    def order(self, order: NewOrder) -> None:
        self.taken.append(order.client_id)
        self.fill(order.client_id)

    @command
    def fill(self, id: str) -> None:
        ids = {"order_id": id, "client_id": id, "execution_id": f"1-{len(self.taken)}"}
        one = NewOrder(client_id=id).quantity
        self.send(Report(**ids, symbol="EUR/USD", side=fix_desk.Side.BUY, filled=one, price=one))

    @command
    def operate(self, action: str, numbers: tuple[int, ...] = ()) -> int | None:
        """Calls an internal command, as an operator does."""
        return getattr(self, action)(*numbers)

    def day_ended(self) -> None:
        self.days += 1

    @query
    def summary(self) -> tuple[list[str], int]:
        return self.taken, self.days


app = App(actors=[Member])
