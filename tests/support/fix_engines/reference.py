"""FIX's rules for bytes, fields and values in plain Python, which the C in runtime/fix/ must match.

Each public name stands for its namesake in runtime/fix/wire.py. comparison.py runs both.
"""

import re
from collections.abc import Iterator, Mapping
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any

from attrs import define, field

from leftfold.actors.clock.instants import datetime_of
from leftfold.actors.fix.messages import HEADER_TAGS, Fields
from leftfold.actors.fix.records import BODY_BYTES_MAX
from leftfold.actors.fix.values import DIGITS_MAX, ENCODING, SOH, Invalid, Reason, write_timestamp
from leftfold.runtime.fix.wire import DATA_TAGS, VERSION, Frame

is_integer = re.compile(r"-?[0-9]{1,18}").fullmatch
is_decimal = re.compile(r"-?([0-9]+\.?[0-9]*|\.[0-9]+)").fullmatch
is_date = re.compile(r"[0-9]{8}").fullmatch
is_timestamp = re.compile(r"[0-9]{8}-[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,12})?").fullmatch

START = re.compile(r"8=(FIX[^\x01=]{0,12})\x019=([0-9]{1,12})\x01")
START_MAX = 33
TRAILER = re.compile(r"\x0110=[^\x01]{0,3}\x01")
TRAILER_MAX = 8
HEAD_BYTES = 256
"""How much of an oversized message is read, to find its type and number."""


@define(eq=False)
class Parser:
    """Reads one connection. Between reads it keeps at most one message's bytes."""

    data_tags: Mapping[int, int] = DATA_TAGS
    _unread: str = field(default="", init=False)

    def feed(self, data: bytes) -> Iterator[Frame | None]:
        """The messages that are now complete, with None for each garbled one."""
        text, at = self._unread + data.decode(ENCODING), 0
        while start := START.search(text, at):
            at, body = start.span()
            end = body + int(start[2])
            if end - body > BODY_BYTES_MAX:
                if len(text) < body + HEAD_BYTES:
                    break
                head = text[body : body + HEAD_BYTES].rpartition(SOH)[0]
                yield self._frame(start[1], head, Invalid(Reason.TOO_LARGE))
                at = body
            elif trailer := TRAILER.search(text, end - 1, body + BODY_BYTES_MAX + TRAILER_MAX):
                is_whole = trailer[0] == f"{SOH}10={_checksum(text[at:end])}{SOH}"
                is_whole &= trailer.start() == end - 1
                yield self._frame(start[1], text[body : end - 1]) if is_whole else None
                at = trailer.end()
            elif len(text) >= body + BODY_BYTES_MAX + TRAILER_MAX:
                yield None
                at = body + BODY_BYTES_MAX
            else:
                break
        else:
            at = max(at, len(text) - START_MAX)
        self._unread = text[at:]

    def _frame(self, version: str, body: str, fault: Invalid | None = None) -> Frame | None:
        fields: list[tuple[int, str]] = []
        parts, data_tags = iter(body.split(SOH)), self.data_tags
        data_tag, length = None, 0
        for part in parts:
            name, equals, value = part.partition("=")
            if not equals or not is_integer(name):
                if not fields:
                    return None
                last = fields[-1][0]
                malformed = (
                    Invalid(Reason.INVALID_TAG) if equals else Invalid(Reason.DELIMITER, last)
                )
                fault = fault or malformed
                continue
            tag = int(name)
            if tag == data_tag:
                while len(value) < length and (more := next(parts, None)) is not None:
                    value += SOH + more
                if len(value) != length:
                    fault = fault or Invalid(Reason.FORMAT, tag)
            data_tag = data_tags.get(tag)
            if data_tag is not None:
                length = int(value) if is_integer(value) else -1
            fields.append((tag, value))
        return Frame(version, fields, dict(reversed(fields)), fault) if fields[0][0] == 35 else None


def _checksum(text: str) -> str:
    return f"{sum(text.encode(ENCODING)) & 255:03}"


def timestamp(time_ns: int, microseconds: bool = False) -> str:
    return write_timestamp(datetime_of(time_ns), microseconds)


def frame(
    type: str,
    number: int,
    sender: str,
    target: str,
    time_ns: int,
    body: str,
    first_sent_ns: int | None = None,
    microseconds: bool = False,
) -> bytes:
    """A whole message. With `first_sent_ns`, it is marked as a possible duplicate."""
    again = original = ""
    if first_sent_ns is not None:
        again, original = "43=Y\x01", f"122={timestamp(first_sent_ns, microseconds)}\x01"
    text = (
        f"35={type}\x0134={number}\x01{again}49={sender}\x01"
        f"52={timestamp(time_ns, microseconds)}\x0156={target}\x01{original}{body}"
    )
    text = f"8={VERSION}\x019={len(text)}\x01{text}"
    return f"{text}10={_checksum(text)}\x01".encode(ENCODING, "replace")


def check_order(fields: list[tuple[int, str]]) -> None:
    """The header comes before the body."""
    is_in_body = False
    for tag, value in fields:
        if tag <= 0:
            raise Invalid(Reason.INVALID_TAG, tag)
        if not value:
            raise Invalid(Reason.NO_VALUE, tag)
        if tag not in HEADER_TAGS:
            is_in_body = True
        elif is_in_body:
            raise Invalid(Reason.OUT_OF_ORDER, tag)


def read_message(layout, fields: Fields) -> Any:
    """The message that these fields hold. Raises Invalid."""
    if (allowed := layout.allowed) is not None:
        for tag, _ in fields:
            if tag not in allowed:
                raise Invalid(Reason.NOT_IN_MESSAGE, tag)
    return _read(layout, fields, 0, frozenset())[0]


def _read(layout, fields: Fields, start: int, outer: frozenset[int]) -> tuple[Any, int]:
    """A message or one entry of a group, and where it ends. `outer`: the tags that end a group."""
    tagged, values, at = layout.tagged, dict[str, Any](), start
    delimiter = None if layout.type else layout.first_tag
    while at < len(fields):
        tag, text = fields[at]
        if tag in outer or (tag == delimiter and at > start):
            break
        at += 1
        if (each := tagged.get(tag)) is None:
            continue
        if each.name in values:
            raise Invalid(Reason.REPEATED, tag)
        try:
            value = read_value(each.format.kind, text)
        except ValueError:
            raise Invalid(Reason.FORMAT, tag) from None
        except KeyError:
            raise Invalid(Reason.OUT_OF_RANGE, tag) from None
        if (group := each.group) is not None:
            count, (value, at) = value, _entries(group, fields, at, outer | layout.tags)
            if count != len(value):
                raise Invalid(Reason.GROUP_COUNT, tag)
        values[each.name] = value
    for each in tagged.values():
        if each.is_required and each.name not in values:
            raise Invalid(Reason.MISSING, each.tag)
    return layout.cls(**values), at


def _entries(layout, fields: Fields, at: int, outer: frozenset[int]) -> tuple[list[Any], int]:
    entries: list[Any] = []
    while at < len(fields) and fields[at][0] == layout.first_tag:
        entry, at = _read(layout, fields, at, outer - layout.tags)
        entries.append(entry)
    if at < len(fields) and fields[at][0] in layout.tags:
        raise Invalid(Reason.GROUP_ORDER, fields[at][0])
    return entries, at


def read_value(kind: type | dict[str, Any], text: str) -> Any:
    return kind[text] if isinstance(kind, dict) else READERS[kind](text)


def _read_integer(text: str) -> int:
    if not is_integer(text):
        raise ValueError(text)
    return int(text)


def _read_decimal(text: str) -> Decimal:
    if len(text) > DIGITS_MAX or not is_decimal(text):
        raise ValueError(text)
    return Decimal(text)


def _read_flag(text: str) -> bool:
    if text not in ("Y", "N"):
        raise ValueError(text)
    return text == "Y"


def _read_date(text: str) -> date:
    if not is_date(text):
        raise ValueError(text)
    return date.fromisoformat(text)


def _read_timestamp(text: str) -> datetime:
    """Digits beyond microseconds are dropped, and a leap second becomes the second after it."""
    if not is_timestamp(text) or text[9:11] == "24":
        raise ValueError(text)
    if text[9:17] == "23:59:60" and not text.startswith("99991231"):
        return _read_timestamp(f"{text[:15]}59{text[17:]}") + timedelta(seconds=1)
    return datetime.fromisoformat(f"{text[:4]}-{text[4:6]}-{text[6:8]}T{text[9:24]}Z")


READERS = {
    str: str,
    bytes: lambda text: text.encode(ENCODING),
    int: _read_integer,
    bool: _read_flag,
    Decimal: _read_decimal,
    date: _read_date,
    datetime: _read_timestamp,
}
