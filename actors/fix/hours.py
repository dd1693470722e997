"""The hours of a FIX session: when it is open, and when its trading day ends. Times are local, so
they follow clock changes."""

from collections.abc import Collection
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, date, datetime, time, timedelta
from itertools import product
from typing import NamedTuple
from zoneinfo import ZoneInfo

from leftfold import DefinitionError

DAY, MARGIN = timedelta(days=1), timedelta(seconds=10)


class TradingDay(NamedTuple):
    """One trading day. `date` is the local date on which it ends, and the two times are in UTC."""

    date: date
    first_logon: datetime
    end: datetime


@dataclass(frozen=True)
class Hours:
    """A session's trading day. When it ends, the member is logged out, and the incoming and
    outgoing sequence numbers restart at 1.

        from datetime import time

        class Member(fix.Session):
            hours = fix.Hours(time(8), time(17, 30), zone="Europe/London", weekdays=range(5))

    If `opens` is at or after `closes`, the trading day runs overnight. `weekdays` lists the trading
    days, with 0 for Monday. An overnight session counts as the day on which it ends. Members'
    clocks may differ from yours, so logons are refused within `margin` of closing time, on either
    side.

    For a week-long session, use `week` instead of `weekdays`, and give the opening and closing
    days. With `week=(6, 4)`, a trading day lasts from `opens` on Sunday to `closes` on Friday.
    """

    opens: time
    closes: time
    _: KW_ONLY
    zone: str = "UTC"
    weekdays: Collection[int] = range(7)
    week: tuple[int, int] | None = None
    margin: timedelta = MARGIN

    def __post_init__(self) -> None:
        if not all(type(each) is time and not each.tzinfo for each in (self.opens, self.closes)):
            raise DefinitionError('write hours as fix.Hours(time(8), time(17), zone="Asia/Tokyo")')
        if not self.weekdays or not all(each in range(7) for each in self.weekdays):
            raise DefinitionError("`weekdays` are numbers from 0 for Monday to 6 for Sunday")
        if self.week is not None:
            if self.week not in product(range(7), repeat=2):
                raise DefinitionError("`week` is two weekdays, as in (6, 4) for Sunday to Friday")
            if self.weekdays != range(7):
                raise DefinitionError("give either `week` or `weekdays`")
        if not timedelta(0) <= self.margin <= timedelta(hours=1):
            raise DefinitionError("`margin` is between zero and an hour")
        try:
            ZoneInfo(self.zone)
        except KeyError, ValueError, OSError:
            raise DefinitionError(f'{self.zone!r} is not a zone, such as "Asia/Tokyo"') from None

    def day(self, now: datetime) -> TradingDay:
        """The current trading day, or the next if none is open."""
        last = now.astimezone(ZoneInfo(self.zone)).date()
        closing_days = self.weekdays if self.week is None else self.week[1:]
        while last.weekday() not in closing_days or self._at(last, self.closes) <= now:
            last += DAY
        period = DAY if self.week is None else 7 * DAY
        first = last
        if self.week is not None:
            first -= (self.week[1] - self.week[0]) % 7 * DAY
        if first == last and self.opens >= self.closes:
            first -= period
        previous_end = self._at(last - period, self.closes)
        first_logon = max(self._at(first, self.opens), previous_end + self.margin)
        return TradingDay(last, first_logon, self._at(last, self.closes))

    def _at(self, day: date, local: time) -> datetime:
        return datetime.combine(day, local, ZoneInfo(self.zone)).astimezone(UTC)
