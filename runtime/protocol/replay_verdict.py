"""The messages by which a replica learns that its replay is wrong, and gets a peer's state instead.

*Logic* is the process that applies committed log entries to the actors. *Consensus* is the process
that runs Raft. After a start, logic *replays* the log, and checks that it gets the same replies and
events (*outputs*) as originally. The first column says what carries a message: a ring in shared
memory, or the connections between replicas.

    applied  REPLAY_VERDICT  logic → consensus   the tag is a `Finding`; u64 index, message, 0, advice
    links    AskSnapshot     each → each         send a part of a snapshot that includes this entry
    links    SnapshotPart    each → each         the part, or notice that a snapshot will follow

Replicas that do not know cluster version 6 close a connection that carries one of the last two.
"""

import struct
from enum import IntEnum

from attrs import frozen

from . import slots

_INDEX = struct.Struct("<Q")


class Finding(IntEnum):
    """What the replay has shown so far."""

    MATCHES = 0
    DIFFERS = 1
    """The outputs differ from those that clients were sent originally. A later entry may still
    explain that."""
    HALTED = 2
    """The build of an entry cannot be imported, so logic applies nothing more."""
    ACCEPTED = 3
    """The outputs differ, and the operator has accepted that."""


@frozen
class ReplayVerdict:
    """Logic's report on its replay, which it sends whenever the finding changes."""

    finding: Finding = Finding.MATCHES
    index: int = 0
    """The first entry after which the state is known to be wrong."""
    message: str = ""
    advice: str = ""
    """What the operator can do about the cause of a difference."""

    @property
    def is_wrong(self) -> bool:
        """Whether the state must not be served."""
        return self.finding in (Finding.DIFFERS, Finding.HALTED)

    def pack(self, bytes_max: int) -> bytes:
        """Return the slot, with as much of the message as fits."""
        # A zero byte separates the message from the advice.
        message = self.message.replace("\0", " ")
        if self.advice:
            message += f"\0{self.advice}"
        text = message.encode(errors="replace")[: bytes_max - slots.HEADER_BYTES - _INDEX.size]
        return slots.pack_text(slots.REPLAY_VERDICT, self.finding, _INDEX.pack(self.index) + text)

    @classmethod
    def unpack(cls, tag: int, slot: memoryview) -> ReplayVerdict:
        """Read the slot."""
        (index,) = _INDEX.unpack_from(slot, slots.HEADER_BYTES)
        text = bytes(slot[slots.HEADER_BYTES + _INDEX.size :])
        message, _, advice = text.decode(errors="ignore").partition("\0")
        return cls(Finding(tag), index, message, advice)


@frozen
class AskSnapshot:
    """Requests the bytes, starting at `offset`, of a snapshot that includes entry `through`."""

    source: int
    target: int
    term: int
    through: int
    offset: int


@frozen
class SnapshotPart:
    """Bytes of the snapshot of entry `index`, whose file has `size` bytes. An empty chunk means
    that the source has found nothing wrong with its own state, but has no such snapshot yet."""

    source: int
    target: int
    term: int
    index: int = 0
    size: int = 0
    offset: int = 0
    chunk: bytes = b""
