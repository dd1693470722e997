"""When a session is open, and when its trading day ends. Times are local, so they follow clock changes."""

from collections.abc import Collection
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

from leftfold import DefinitionError

DAY, MARGIN = timedelta(days=1), timedelta(seconds=10)


class TradingDay(NamedTuple):
    """Its local date is that of its end. The times are in UTC."""

    date: date
    first_logon: datetime
    end: datetime


@dataclass(frozen=True)
class Hours:
    """A session's trading day. At its end the member is logged out, and both sequences restart at 1.

        from datetime import time

        class Member(fix.Session):
            hours = fix.Hours(time(8), time(17, 30), zone="Europe/London", weekdays=range(5))

    Unless `opens` is before `closes`, a day opens on the previous date. `weekdays` are those on which
    a day ends, with 0 for Monday. Nobody can log on within `margin` of the end, so a member's own
    reset may come that much earlier or later.
    """

    opens: time
    closes: time
    _: KW_ONLY
    zone: str = "UTC"
    weekdays: Collection[int] = range(7)
    margin: timedelta = MARGIN

    def __post_init__(self) -> None:
        if not all(type(each) is time and not each.tzinfo for each in (self.opens, self.closes)):
            raise DefinitionError('write hours as fix.Hours(time(8), time(17), zone="Asia/Tokyo")')
        if not self.weekdays or not all(each in range(7) for each in self.weekdays):
            raise DefinitionError("`weekdays` are numbers from 0 for Monday to 6 for Sunday")
        if not timedelta(0) <= self.margin <= timedelta(hours=1):
            raise DefinitionError("`margin` is between zero and an hour")
        try:
            ZoneInfo(self.zone)
        except (KeyError, ValueError, OSError):
            raise DefinitionError(f'{self.zone!r} is not a zone, such as "Asia/Tokyo"') from None

    def day(self, now: datetime) -> TradingDay:
        """The next trading day to end, which may not have begun."""
        last = now.astimezone(ZoneInfo(self.zone)).date()
        while last.weekday() not in self.weekdays or self._at(last, self.closes) <= now:
            last += DAY
        opening = self._at(last if self.opens < self.closes else last - DAY, self.opens)
        first_logon = max(opening, self._at(last - DAY, self.closes) + self.margin)
        return TradingDay(last, first_logon, self._at(last, self.closes))

    def _at(self, day: date, local: time) -> datetime:
        return datetime.combine(day, local, ZoneInfo(self.zone)).astimezone(UTC)
