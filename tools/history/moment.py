"""A moment in the log as operators write it: the index of an entry, or a time.

A time means the last entry written by then. It is in the time zone of this machine, unless the text
names another. A time of day without a date means its most recent occurrence.
"""

import re
from bisect import bisect_right
from datetime import UTC, datetime, time, timedelta

from ...runtime.errors import OperatorError
from ...runtime.protocol.snapshot_file import read_header
from ...runtime.replica.config import NS_PER_S
from .log_position import POSITION, parse_position
from .log_reader import TOO_OLD, History


def parse_moment(text: str) -> int | datetime:
    """Return the index or the time that the text names. Raises OperatorError."""
    if not POSITION.fullmatch(text):
        try:
            if re.match(r"\d\d?:", text):
                return _last_time_of_day(text)
            return _date_and_time(text)
        except ValueError, OverflowError:
            raise OperatorError(
                f"{text!r} is neither a position in the log nor a time: write an index such as "
                "1042, or a time such as '2026-12-23 14:00'."
            ) from None
    index, ordinal = parse_position(text)
    if ordinal is not None:
        raise OperatorError(
            f"{text!r} names one command: a log is copied and restored to a whole entry, such as "
            f"{index}."
        )
    return index


def _date_and_time(text: str) -> datetime:
    """Parse a date and a time. The text may end with UTC or this machine's zone, as the times that
    the tools print do."""
    match = re.fullmatch(r"(.*:[\d.]+) ([A-Z]{3,5})", text)
    if match is None:
        return datetime.fromisoformat(text).astimezone()
    bare = datetime.fromisoformat(match[1])
    if bare.tzinfo is None:
        if match[2] == "UTC":
            return bare.replace(tzinfo=UTC).astimezone()
        # When summer time ends, one hour occurs twice, and only the zone's name tells which is
        # meant.
        for fold in (0, 1):
            if (local := bare.replace(fold=fold).astimezone()).tzname() == match[2]:
                return local
    raise ValueError(text)


def _last_time_of_day(text: str) -> datetime:
    of_day = time.fromisoformat(f"0{text}" if text[1] == ":" else text)
    now = datetime.now(of_day.tzinfo)
    today = datetime.combine(now.date(), of_day)
    return (today if today <= now else today - timedelta(days=1)).astimezone()


def reach_of(text: str | None) -> int | datetime | None:
    """Return the entry or the time that a position or a moment names, as the `reach` of
    `open_history`."""
    if text is None:
        return None
    return parse_position(text)[0] if POSITION.fullmatch(text) else parse_moment(text)


def position_at(history: History, at: str | None) -> tuple[int, int | None]:
    """Return the index and the ordinal that --at names. The default is the end of the log."""
    if at is None:
        return history.last, None
    if POSITION.fullmatch(at):
        return parse_position(at)
    return index_at(history, parse_moment(at)), None


def index_at(history: History, moment: int | datetime) -> int:
    """Return the index that a moment stands for. Raises OperatorError if the log begins later."""
    if isinstance(moment, int):
        return moment
    first = max(1, history.earliest or 0)
    indexes, until_ns = range(first, history.last + 1), int(moment.timestamp() * NS_PER_S)
    count = bisect_right(indexes, until_ns, key=lambda index: time_ns_of(history, index))
    if not count:
        begins = time_text(time_ns_of(history, first))
        raise OperatorError(
            f"{history.directory} begins later than {moment:%Y-%m-%d %H:%M:%S}, at {begins}. "
            f"{TOO_OLD}"
        )
    return indexes[count - 1]


def time_ns_of(history: History, index: int) -> int:
    """Return the log time of an entry, or 0 for the index 0. If the entry itself is gone, the time
    is read from its snapshot."""
    if index == 0:
        return 0
    for entry, _ in history.entries(index, index):
        return entry.time_ns
    return read_header(history.snapshots[index].stable_path).time_ns


def time_text(time_ns: int) -> str:
    """Format a log time as this machine's clock shows it."""
    return f"{datetime.fromtimestamp(time_ns / NS_PER_S).astimezone():%Y-%m-%d %H:%M:%S %Z}"
