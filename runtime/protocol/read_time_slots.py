"""The READ_TIME slot, by which consensus and logic agree on the log time that reads must see.

apply      the reads that follow need at least this time; with a tag, no entry can bring it
applied    a read waits for this time

i64 log time, then the hint of the refusal whose reason is the tag
"""

from struct import Struct
from typing import NamedTuple, Self

from .slots import HEADER, READ_TIME, REFUSED

UNREACHABLE_NS = (1 << 63) - 1
_HEAD = Struct("<IHHq")
_SESSION_AND_REQUEST = slice(HEADER.size, HEADER.size + 24)


class NeededTime(NamedTuple):
    """The oldest log time that a read may see."""

    time_ns: int = 0
    reason: int = 0
    """Why this replica can write no entry, as in a REFUSED slot; 0 if it can."""
    hint: bytes = b""

    def pack(self) -> bytes:
        """The padded slot."""
        length = _HEAD.size + len(self.hint)
        head = _HEAD.pack(length, READ_TIME, self.reason, self.time_ns)
        return head + self.hint + bytes(-length % 8)

    @classmethod
    def unpack(cls, slot: memoryview) -> Self:
        """The inverse of `pack`."""
        length, _, reason, time_ns = _HEAD.unpack_from(slot)
        return cls(time_ns, reason, bytes(slot[_HEAD.size : length]))


def pack_refused(request: bytes, reason: int, hint: bytes = b"") -> bytes:
    """The padded REFUSED slot for a QUERY or a SUBSCRIBE, which its client will send again."""
    _, kind, _ = HEADER.unpack_from(request)
    fields = request[_SESSION_AND_REQUEST] + hint
    length = HEADER.size + len(fields)
    return HEADER.pack(length, REFUSED, kind << 8 | reason) + fields + bytes(-length % 8)
