"""FIX on the wire: splits a stream of bytes into the fields of messages, and frames outgoing ones.

Any bytes are safe to feed, and the result does not depend on how they are split into reads. As the
specification asks, a garbled message is skipped: its sender notices the gap and resends it. One whose
length and checksum are right would come back the same, so its malformed field is reported instead.
"""

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from attrs import define, field

from ...actors.clock.instants import datetime_of
from ...actors.fix.records import BODY_BYTES_MAX
from ...actors.fix.values import ENCODING, SOH, Invalid, Reason, is_integer, write_timestamp

VERSION = "FIX.4.4"
DATA_TAGS = {
    **{length: length + 1 for length in (90, 95, 212, 445, 618, 621, *range(348, 366, 2))},
    93: 89,
}
"""For the tag of each length, that of its data, which may contain SOH."""

START = re.compile(r"8=(FIX[^\x01=]{0,12})\x019=([0-9]{1,12})\x01")
START_MAX = 33
TRAILER = re.compile(r"\x0110=[^\x01]{0,3}\x01")
TRAILER_MAX = 8
HEAD_BYTES = 256
"""How much of an oversized message is read, to find its type and number."""
TAGS = {str(tag): tag for tag in range(1, 10_000)}
"""A lookup is faster than checking and converting the digits."""


class Frame(NamedTuple):
    """A received message."""

    version: str
    fields: list[tuple[int, str]]
    """From MsgType up to the checksum, without that."""
    fault: Invalid | None = None
    """If there is one, some fields are missing."""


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
            tag = TAGS.get(name)
            if not equals or (tag is None and not is_integer(name)):
                if not fields:
                    return None
                last = fields[-1][0]
                malformed = (
                    Invalid(Reason.INVALID_TAG) if equals else Invalid(Reason.DELIMITER, last)
                )
                fault = fault or malformed
                continue
            tag = tag or int(name)
            if tag == data_tag:
                while len(value) < length and (more := next(parts, None)) is not None:
                    value += SOH + more
                if len(value) != length:
                    fault = fault or Invalid(Reason.FORMAT, tag)
            data_tag = data_tags.get(tag)
            if data_tag is not None:
                length = int(value) if is_integer(value) else -1
            fields.append((tag, value))
        return Frame(version, fields, fault) if fields[0][0] == 35 else None


def _checksum(text: str) -> str:
    return f"{sum(text.encode(ENCODING)) & 255:03}"


@lru_cache(maxsize=16)
def timestamp(time_ns: int, microseconds: bool = False) -> str:
    """A UTCTimestamp. All messages of one log entry have the same."""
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
