"""Converts between log time, in nanoseconds since 1970, and `datetime` and `timedelta`.

Only integers are used, so the results are exact and deterministic.
"""

from datetime import UTC, datetime, timedelta

from ..errors import ContextMisuse

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)


def datetime_of(time_ns: int) -> datetime:
    """Convert log time to a datetime in UTC, rounded down to a microsecond."""
    return EPOCH + time_ns // 1_000 * MICROSECOND


def instant_ns(moment: object, name: str) -> int:
    """Convert an aware datetime to log time. `name` names the argument in errors."""
    if not isinstance(moment, datetime):
        raise ContextMisuse(f"`{name}` takes a datetime, not {type(moment).__name__}")
    if moment.utcoffset() is None:
        raise ContextMisuse(f"`{name}` has no time zone: start from context.now, or add tzinfo")
    return (moment - EPOCH) // MICROSECOND * 1_000


def duration_ns(duration: object, name: str) -> int:
    """Convert a timedelta to nanoseconds. `name` names the argument in errors."""
    if not isinstance(duration, timedelta):
        raise ContextMisuse(f"`{name}` takes a timedelta, not {type(duration).__name__}")
    return duration // MICROSECOND * 1_000
