"""FIX on the wire: splits a stream of bytes into the fields of messages, and frames outgoing ones.

Any bytes are safe to feed, and the result does not depend on how they are split into reads. As the
specification asks, a garbled message is skipped: its sender notices the gap and resends it. But a
message whose length and checksum are right would be resent with the same malformed field, so that
field is reported instead.

splitting.c, reading.c and framing.c do the work.
"""

from typing import Any, NamedTuple

from attrs import define, field

from ...actors._native import check_fix_order, read_fix_message, split_fix
from ...actors._native import frame_fix as frame
from ...actors._native import read_fix_value as read_value
from ...actors.fix.messages import HEADER_TAGS, Fields, Layout
from ...actors.fix.records import BODY_BYTES_MAX
from ...actors.fix.values import Invalid, Reason

__all__ = [
    "DATA_TAGS",
    "VERSION",
    "Frame",
    "Parser",
    "check_order",
    "frame",
    "read_message",
    "read_value",
]

VERSION = "FIX.4.4"
DATA_TAGS = {
    **{length: length + 1 for length in (90, 95, 212, 445, 618, 621, *range(348, 366, 2))},
    93: 89,
}
"""Maps the tag of each length field to the tag of its data field, which may contain SOH."""


class Frame(NamedTuple):
    """A received message."""

    version: str
    fields: list[tuple[int, str]]
    """The fields from MsgType up to, but not including, the checksum."""
    values: dict[int, str]
    """The first value of each tag."""
    fault: Invalid | None
    """The malformed field, if there is one. Some fields are then missing."""


@define(eq=False)
class Parser:
    """Reads one connection. Between reads it keeps at most one message's bytes."""

    data_tags: dict[int, int] = DATA_TAGS
    _unread: bytes = field(default=b"", init=False)

    def feed(self, data: bytes) -> list[Frame | None]:
        """Return the messages that these bytes complete, with None for each garbled one."""
        data = self._unread + data
        frames, self._unread = split_fix(data, self.data_tags, BODY_BYTES_MAX, Frame, _invalid)
        return frames


def check_order(fields: Fields) -> None:
    """Raise Invalid unless each field has a positive tag and a value, and the header comes
    first."""
    check_fix_order(fields, HEADER_TAGS, _invalid)


def read_message(layout: Layout, fields: Fields) -> Any:
    """Build the message that these fields hold. Raises Invalid, or whatever the message's class
    raises."""
    return read_fix_message(layout, fields, _invalid)


def _invalid(reason: int, tag: int | None) -> Invalid:
    return Invalid(Reason(reason), tag)
