"""The scalar types: their edge values, how they are sent, and how to read what is shown.

A reader is lenient about spelling, such as `inf` or `Infinity`, and strict about the value.
"""

import base64
import json
import math
import re
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

from attrs import frozen

from .values import Url


@frozen
class ScalarKind:
    annotation: str
    cls: type
    family: str
    """A union takes one type of each family, since their encodings could not be told apart."""
    edges: tuple
    """The plainest value comes first."""
    random: Callable
    is_shown: Callable
    """Takes a value, what is shown and its format. It may raise ValueError or TypeError."""
    to_json: Callable = lambda value: value
    to_javascript: Callable | None = None
    """By default the same as the JSON."""
    is_ordered: bool = True
    """Whether it may be in a set."""


def _is_number(shown):
    return type(shown) in (int, float, Decimal)


def _int_is_shown(value, shown, format):
    return (type(shown) is int or (format.is_sql and _is_number(shown))) and shown == value


def _float_is_shown(value, shown, format):
    if not math.isfinite(value):
        return isinstance(shown, str | float) and repr(float(shown)) == repr(value)
    if not _is_number(shown):
        return False
    return float(shown) == value if format.is_jsonb else repr(float(shown)) == repr(value)


def _str_is_shown(value, shown, format):
    escapes_nul = format.is_jsonb and not format.has_nul
    return shown == (value.replace("\0", "\ufffd0000") if escapes_nul else value)


def _escaped(data):
    """As DuckDB writes bytes inside a list or a struct."""
    is_plain = lambda byte: 32 <= byte < 127 and byte not in b"\\'\""
    return "".join(chr(byte) if is_plain(byte) else f"\\x{byte:02X}" for byte in data)


def _base64(data):
    return base64.b64encode(data).decode()


def _bytes_are_shown(value, shown, format):
    if isinstance(shown, bytes):
        return shown == value
    spellings = {"hex": bytes.hex, "base64": _base64, "escaped": _escaped}
    return any(shown == spellings[name](value) for name in format.bytes_as)


def _decimal_is_shown(value, shown, format):
    if format.is_sql and _is_number(shown):
        return value.is_finite() and shown == value
    return shown == str(value)


ISO_DURATION = re.compile(r"(-)?P(?:(\d+)D)?(?:T([\d.]+)S)?")
SQL_INTERVAL = re.compile(r"(?:(-?\d+) days?)? ?(?:(-)?(\d+):(\d\d):([\d.]+))?")


def _duration(text):
    if match := ISO_DURATION.fullmatch(text):
        sign, days, seconds = match.groups()
        length = timedelta(int(days or 0), microseconds=int(Decimal(seconds or 0) * 10**6))
        return -length if sign else length
    if text and (match := SQL_INTERVAL.fullmatch(text)):
        days, sign, hours, minutes, seconds = (part or 0 for part in match.groups())
        micros = int(Decimal(seconds) * 10**6)
        clock = timedelta(hours=int(hours), minutes=int(minutes), microseconds=micros)
        return timedelta(int(days)) + (-clock if sign else clock)
    raise ValueError(text)


def _duration_text(value):
    length = abs(value)
    seconds = f"{length.seconds}.{length.microseconds:06}"
    return f"{'-' * (value < timedelta())}P{length.days}DT{seconds}S"


def _parsed_by(parse):
    """For a type that is shown as a string, or as itself in Parquet."""
    return lambda value, shown, format: value == (parse(shown) if type(shown) is str else shown)


def _duration_is_shown(value, shown, format):
    if format.is_sql and isinstance(shown, Decimal):  # In Parquet, if one exceeds 64 bits.
        return shown == value // timedelta.resolution
    return _parsed_by(_duration)(value, shown, format)


def instant(value):
    """By which lookups and the mirror compare datetimes."""
    return value if value.tzinfo else value.replace(tzinfo=UTC)


def _datetime_is_shown(value, shown, format):
    """Only a column of instants may lose the offset."""
    shown = datetime.fromisoformat(shown) if type(shown) is str else shown
    if not isinstance(shown, datetime):
        return False
    if format.is_sql:
        return instant(shown) == instant(value)
    return shown == value and shown.utcoffset() == value.utcoffset()


def _random_datetime(rng):
    zone = rng.choice([UTC, UTC, None, timezone(timedelta(minutes=rng.randrange(-720, 840, 15)))])
    return datetime.fromtimestamp(rng.uniform(0, 2**34), UTC).replace(tzinfo=zone)


def _is_same(value, shown, format):
    return shown is value


def _float_text(value):
    return repr(value).replace("inf", "Infinity").replace("nan", "NaN")


STRINGS = (
    *("", "a", "A", "7", "-5", "null", "None", "=1+1", "'", 'say "hi", \\n', "two\nlines\r\n"),
    *("\0", "\ufeffé€😀", "\u2028", "\x1b[31m", "[/b]", "$type", "__proto__", "a/b", "%41 +?#"),
    *(" ", "..", "long " * 20),
)
DECIMALS = (
    *("0", "1.10", "-0.01", "-0", "9", "250000000", "0.003333333333333333333333333333"),
    *("1E+30", "1E-30", "1E+100", "NaN", "Infinity", "-Infinity"),
)
SCALARS = {
    "None": ScalarKind("None", type(None), "None", (None,), lambda rng: None, _is_same),
    "bool": ScalarKind("bool", bool, "bool", (False, True), lambda rng: True, _is_same),
    "int": ScalarKind(
        "int",
        int,
        "int",
        (0, 1, -1, 2**31, 2**53 + 1, 2**62, 2**63 - 1, -(2**63), 2**63, 2**64, -(10**30), 10**40),
        lambda rng: rng.randint(-1_000, 1_000),
        _int_is_shown,
        to_javascript=lambda value: f"{value}n",
    ),
    "float": ScalarKind(
        "float",
        float,
        "float",
        (0.0, -0.0, 1.0, 0.1, -2.5, 1e16, 5e-324, 1.7e308, math.inf, -math.inf, math.nan),
        lambda rng: rng.uniform(-1e6, 1e6),
        _float_is_shown,
        to_json=lambda value: value if math.isfinite(value) else repr(value),
        to_javascript=_float_text,
        is_ordered=False,
    ),
    "str": ScalarKind(
        "str", str, "text", STRINGS, lambda rng: f"word{rng.randrange(99)}", _str_is_shown
    ),
    "bytes": ScalarKind(
        "bytes",
        bytes,
        "text",
        (b"", b"abc", b"\0", b"\xff\xfe\x80", b"\\x41'\"", bytes(range(40))),
        lambda rng: rng.randbytes(3),
        _bytes_are_shown,
        to_json=_base64,
        to_javascript=lambda value: f"new Uint8Array({json.dumps(list(value))})",
    ),
    "date": ScalarKind(
        "datetime.date",
        date,
        "text",
        (date(2024, 2, 29), date(1969, 12, 31), date.min, date.max),
        lambda rng: date.fromordinal(rng.randint(1, date.max.toordinal())),
        _parsed_by(date.fromisoformat),
        to_json=date.isoformat,
    ),
    "datetime": ScalarKind(
        "datetime.datetime",
        datetime,
        "text",
        (
            datetime(2024, 2, 29, 12, tzinfo=UTC),
            datetime(1969, 12, 31, 23, 59, 59, 500_000, UTC),
            datetime.min.replace(tzinfo=UTC),
            datetime.max.replace(tzinfo=UTC),
            datetime(2027, 1, 31, 23, 30, tzinfo=timezone(timedelta(hours=-8))),
            datetime(2027, 2, 1, 0, 15, tzinfo=timezone(timedelta(hours=5, minutes=45))),
            datetime.fromisoformat("2027-02-01T00:00"),
        ),
        _random_datetime,
        _datetime_is_shown,
        to_json=datetime.isoformat,
    ),
    "time": ScalarKind(
        "datetime.time",
        time,
        "text",
        (time(9, 30), time.min, time.max),
        lambda rng: time(rng.randrange(24), rng.randrange(60), 1, rng.randrange(10**6)),
        _parsed_by(time.fromisoformat),
        to_json=time.isoformat,
    ),
    "timedelta": ScalarKind(
        "datetime.timedelta",
        timedelta,
        "text",
        (
            *(timedelta(), timedelta(minutes=3), timedelta(microseconds=-1), timedelta(400, 5, 6)),
            *(timedelta(-2, 7), timedelta.min, timedelta.max),
        ),
        lambda rng: timedelta(seconds=rng.uniform(-1e6, 1e6)),
        _duration_is_shown,
        to_json=_duration_text,
    ),
    "ZoneInfo": ScalarKind(
        "zoneinfo.ZoneInfo",
        ZoneInfo,
        "text",
        tuple(map(ZoneInfo, ("Europe/Oslo", "UTC", "America/Argentina/Buenos_Aires"))),
        lambda rng: ZoneInfo(f"Etc/GMT+{rng.randint(1, 12)}"),
        lambda value, shown, format: shown == value.key,
        to_json=str,
        is_ordered=False,
    ),
    "URL": ScalarKind(
        "HttpUrl",
        Url,
        "text",
        (Url("https://shop.example/"), Url("http://shop.example:8080/a%20b?c=d#e")),
        lambda rng: Url(f"https://shop.example/{rng.randrange(99)}"),
        lambda value, shown, format: shown == value.text,
        to_json=lambda value: value.text,
        is_ordered=False,
    ),
    "UUID": ScalarKind(
        "UUID",
        UUID,
        "text",
        (UUID(int=7), UUID(int=0), UUID(int=2**128 - 1)),
        lambda rng: UUID(int=rng.getrandbits(128)),
        lambda value, shown, format: shown in (value, str(value)),
        to_json=str,
    ),
    "Decimal": ScalarKind(
        "Decimal",
        Decimal,
        "text",
        tuple(map(Decimal, DECIMALS)),
        lambda rng: Decimal(rng.randint(-(10**6), 10**6)).scaleb(-2),
        _decimal_is_shown,
        to_json=str,
        is_ordered=False,
    ),
}
