"""Snapshot transfer from a leader to one peer, in acknowledged chunks, resumable at any byte.

    leader                                    follower
    PROBE      (no bytes) ────────────────►   "durable here: up to byte n"
    n known   ◄────────────────────────────
    chunks from n on, a window of them ───►   writes them in order, answers when they are durable
               ◄──── up to byte m ─────────
    a chunk is missing or corrupt             "refused": back to PROBE
    no progress for a while: back to PROBE

A probe asks where to resume, so a lost message costs one probe, and a broken connection picks up
where it left off.

On a slow link, the leader may time out and probe although its chunks are only late. Their
acknowledgements then arrive before the probe's answer, and the leader carries on without sending
any chunk twice.

The window limits the bytes in flight. Each chunk's checksum is seeded with its position, which
catches both flipped bits and chunks of another snapshot.

core.py chooses the snapshot and sends the messages. The program around this package reads and
writes the files, and verifies a received file as a whole.
"""

from struct import Struct
from zlib import crc32

from attrs import define, frozen

QUIET_HEARTBEATS_MAX = 2
"""A transfer has stalled once the peer has answered this many heartbeats without acknowledging a
chunk."""

_POSITION = Struct("<QQQQ")


def checksum(index: int, term: int, size: int, offset: int, chunk: bytes) -> int:
    """The checksum of the chunk at `offset` of the snapshot (index, term) of `size` bytes."""
    return crc32(chunk, crc32(_POSITION.pack(index, term, size, offset)))


@frozen
class Stored:
    """A complete, verified snapshot on the local disk: its last index and term, and its size."""

    index: int
    term: int
    size: int


@define
class Outgoing:
    """The leader's side of a transfer to one peer. Invariant: acknowledged <= next <= size."""

    snapshot: Stored
    acknowledged: int = 0
    next: int = 0
    probing: bool = True
    probe_sent: bool = False
    # The offset of the chunk that is being read (Ready.fetch_chunks); one at a time.
    fetching: int | None = None
    quiet_heartbeats: int = 0
    # Whether the leader probes only because no acknowledgement has come in time.
    overdue: bool = False

    def may_fetch(self, in_flight_bytes_max: int) -> bool:
        """Is there something to send, and room for it?"""
        in_flight = self.next - self.acknowledged
        is_idle = not self.probing and self.fetching is None
        return is_idle and self.next < self.snapshot.size and in_flight < in_flight_bytes_max

    def answered(self, offset: int) -> None:
        """Record that everything up to `offset` is durable at the peer.

        The answer to a probe says where to resume, so sending goes back to `offset`. There is one
        exception. If the probe was sent only because of a timeout, and `offset` shows progress, the
        chunks in flight were merely late, and `next` does not go back.
        """
        offset = min(offset, self.snapshot.size)
        has_advanced = offset > self.acknowledged
        were_chunks_late = self.overdue and has_advanced
        if self.probing and not were_chunks_late:
            self.acknowledged = self.next = offset
        elif has_advanced:
            self.acknowledged = offset
            self.next = max(self.next, offset)
        else:
            return
        self.probing = self.overdue = False
        self.quiet_heartbeats = 0

    def refused(self) -> None:
        """Probe again, because the peer has rejected a chunk.

        The peer will also reject the later chunks that are in flight. Those refusals find `probing`
        already set, and cause no further probe.
        """
        self.overdue = False
        if not self.probing:
            self.probing, self.probe_sent = True, False

    def heard(self, grace_heartbeats: int = 0) -> None:
        """Count the peer's answer to a heartbeat, and probe again if the transfer has stalled.

        `answered` resets the count whenever the transfer advances. A high count therefore means
        that the peer is reachable, but that a chunk or its acknowledgement was lost.
        """
        self.quiet_heartbeats += 1
        is_late = self.quiet_heartbeats >= QUIET_HEARTBEATS_MAX + grace_heartbeats
        if self.probing:
            self.probe_sent = False
        elif is_late and self.fetching is None:
            self.quiet_heartbeats = 0
            self.probing, self.probe_sent, self.overdue = True, False, True


@define
class Incoming:
    """The follower's side: how much of which snapshot it has received, in order."""

    source: int
    snapshot: Stored
    # The leader's term when it last sent a chunk; chunks from older leaders are ignored.
    leader_term: int
    received: int = 0
