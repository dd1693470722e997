"""The READ_TIME slot, by which consensus and logic agree on the log time that reads must see.

*Consensus* is the process that runs Raft. *Logic* is the process that applies committed log entries
to the actors. *Log time* is the leader's clock as the entries record it, and the only time that
handlers see. *Reads* are queries and subscriptions (runtime/consensus/read_times.py). The slot's
meaning depends on the ring that carries it, `apply` to logic or `applied` from it:

apply      the reads that follow need at least this time; with a tag, no entry can bring it
applied    a read waits for this time

After the header, the slot has the log time as an i64. If its tag is not 0, the tag is the reason
for refusing the reads, and the text of that refusal follows.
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
        """Return the padded slot."""
        length = _HEAD.size + len(self.hint)
        head = _HEAD.pack(length, READ_TIME, self.reason, self.time_ns)
        return head + self.hint + bytes(-length % 8)

    @classmethod
    def unpack(cls, slot: memoryview) -> Self:
        """Decode what `pack` has encoded."""
        length, _, reason, time_ns = _HEAD.unpack_from(slot)
        return cls(time_ns, reason, bytes(slot[_HEAD.size : length]))


def pack_refused(request: bytes, reason: int, hint: bytes = b"") -> bytes:
    """Return the padded REFUSED slot for a QUERY or a SUBSCRIBE, which its client will send
    again."""
    _, kind, _ = HEADER.unpack_from(request)
    fields = request[_SESSION_AND_REQUEST] + hint
    length = HEADER.size + len(fields)
    return HEADER.pack(length, REFUSED, kind << 8 | reason) + fields + bytes(-length % 8)
