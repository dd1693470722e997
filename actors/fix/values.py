"""Writes each type of value as the text of a FIX field. A byte on the wire is one character, as in
ISO 8859-1.

The writers never produce text that would end a field early. Only the acceptor process reads FIX, so
the readers are in runtime/fix/reading.c.
"""

from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum, EnumType, IntEnum
from functools import partial
from typing import Any, Literal, NamedTuple, cast, get_args, get_origin

SOH = "\x01"
ENCODING = "latin-1"
DIGITS_MAX = 40


class Reason(IntEnum):
    """SessionRejectReason (373)."""

    INVALID_TAG = 0
    MISSING = 1
    NOT_IN_MESSAGE = 2
    NO_VALUE = 4
    OUT_OF_RANGE = 5
    FORMAT = 6
    COMP_ID = 9
    SENDING_TIME = 10
    INVALID_TYPE = 11
    REPEATED = 13
    OUT_OF_ORDER = 14
    GROUP_ORDER = 15
    GROUP_COUNT = 16
    DELIMITER = 17
    TOO_LARGE = 99


REASON_TEXTS: dict[int, str] = {
    Reason.INVALID_TAG: "Invalid tag number",
    Reason.MISSING: "Required tag missing",
    Reason.NOT_IN_MESSAGE: "Tag not defined for this message type",
    Reason.NO_VALUE: "Tag specified without a value",
    Reason.OUT_OF_RANGE: "Value is incorrect (out of range) for this tag",
    Reason.FORMAT: "Incorrect data format for value",
    Reason.COMP_ID: "CompID problem",
    Reason.SENDING_TIME: "SendingTime accuracy problem",
    Reason.INVALID_TYPE: "Invalid MsgType",
    Reason.REPEATED: "Tag appears more than once",
    Reason.OUT_OF_ORDER: "Tag specified out of required order",
    Reason.GROUP_ORDER: "Repeating group fields out of order",
    Reason.GROUP_COUNT: "Incorrect NumInGroup count for repeating group",
    Reason.DELIMITER: "Non-data value includes field delimiter",
    Reason.TOO_LARGE: "Message too large",
}


class Invalid(Exception):
    """A received message breaks a rule, and gets a Reject."""

    def __init__(self, reason: Reason, tag: int | None = None) -> None:
        super().__init__(REASON_TEXTS[reason] + ("" if tag is None else f": tag {tag}"))
        self.reason, self.tag = reason, tag


class Format(NamedTuple):
    """How the values of one type travel."""

    kind: type | dict[str, Any]
    """The class of the values. For an enum or a Literal, it is a dict of the allowed values by
    their text."""
    write: Callable[[Any], str]
    """The function that writes a value. It raises ValueError or TypeError for a wrong one."""


def write_timestamp(value: datetime, microseconds: bool = False) -> str:
    """Write a UTCTimestamp. FIX 4.4 has at most milliseconds, so `microseconds` needs the other
    side's agreement."""
    if _checked(value, datetime).tzinfo is None:
        raise ValueError("a datetime needs a time zone")
    text = value.astimezone(UTC).isoformat("-", "microseconds")
    return f"{text[:4]}{text[5:7]}{text[8 : 26 if microseconds else 23]}"


def printable(text: str) -> str:
    """Make any text fit to be the value of a field, with "?" for what FIX cannot carry."""
    return text.replace(SOH, "?").encode(ENCODING, "replace").decode(ENCODING)


def _checked(value: Any, kind: type) -> Any:
    if type(value) is not kind:
        raise TypeError(f"expected {kind.__name__}, got {type(value).__name__}")
    return value


def _write_text(value: str) -> str:
    if SOH in _checked(value, str) or not (value.isascii() or max(value) <= "\xff"):
        raise ValueError("text must be ISO 8859-1, without SOH: use a bytes field for other data")
    return value


def _write_decimal(value: Any) -> str:
    if type(value) is int:
        return str(value)
    if not _checked(value, Decimal).is_finite() or abs(value.adjusted()) > DIGITS_MAX:
        raise ValueError(f"FIX cannot carry the number {value}")
    return format(value, "f")


def _write_integer(value: int) -> str:
    return str(_checked(value, int))


def _write_flag(value: bool) -> str:
    return "Y" if _checked(value, bool) else "N"


def _write_date(value: date) -> str:
    return _checked(value, date).isoformat().replace("-", "")


def _write_data(value: bytes) -> str:
    return _checked(value, bytes).decode(ENCODING)


FORMATS: dict[object, Format] = {
    str: Format(str, _write_text),
    int: Format(int, _write_integer),
    bool: Format(bool, _write_flag),
    Decimal: Format(Decimal, _write_decimal),
    datetime: Format(datetime, write_timestamp),
    date: Format(date, _write_date),
    bytes: Format(bytes, _write_data),
}
MICROSECONDS = Format(datetime, partial(write_timestamp, microseconds=True))


def format_of(hint: Any) -> Format | None:
    """Return the format of a type, or None if FIX has no text for it."""
    if get_origin(hint) is Literal:
        return _choice({value: value for value in get_args(hint)})
    if isinstance(hint, EnumType):
        return _choice({member: member.value for member in cast(type[Enum], hint)})
    return FORMATS.get(hint)


def _choice(codes: dict[Any, Any]) -> Format | None:
    if not all(type(code) in (str, int) for code in codes.values()):
        return None
    texts = {value: _write_text(str(code)) for value, code in codes.items()}
    values = {text: value for value, text in texts.items()}

    def write(value: object) -> str:
        if value not in texts:
            raise ValueError(f"{value!r} is not one of {', '.join(map(str, texts))}")
        return texts[value]

    return Format(values, write)
