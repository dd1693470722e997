"""Replaces state that failed the replay check with a peer's snapshot, or stops the replica.

The *journal* is the process that writes the log to disk. The *supervisor* starts and monitors the
replica's processes. The *replay check* compares the replies and events of a replay with the
checksums that the log has recorded, and its outcome is the *verdict*.

A repair begins when the logic process reports that replaying the log gives other replies and events
than clients originally received (runtime/logic/replay_digests.py). The log is intact, so the
replica still votes and acknowledges entries, but serves no clients. Once it has caught up, it asks
all peers for a snapshot of its commit index or a later entry. A peer whose own replay is wrong
stays silent. Any other peer answers, takes such a snapshot, and sends it part by part. The journal
checks and stores it, and the supervisor restarts the replica from it.

If no peer answers for PEER_TIMEOUT_NS, or there is none, the replica stops and says what to do. Any
message may be lost: requests are repeated once no part has arrived for a while.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...raft import Raft
from ..errors import OperatorError
from ..protocol import raft_messages, slots
from ..protocol.replay_verdict import AskSnapshot, Finding, ReplayVerdict, SnapshotPart
from ..protocol.transfer_slots import (
    ReadChunk,
    ReceivedSnapshot,
    StoreChunk,
    pack_read_chunk,
    pack_store_chunk,
)
from .compaction.snapshot_schedule import SnapshotSchedule
from .journal_writes import JournalWrites
from .network import Network
from .peer_messages import FOR_REPAIR, PeerMessages
from .windows import BulkWindow

PEER_TIMEOUT_NS = 10_000_000_000
SOURCE_SILENT_NS = 2_000_000_000
"""After this time without a part, the transfer starts again with any peer."""
TRANSFER_RETRY_NS = 1_000_000_000
"""The time between attempts to hand over the leadership. This is Raft's leadership transfer, and
not the transfer of the snapshot."""
PART_LATE_NS = SOURCE_SILENT_NS // 2
READS_MAX = 128
"""The most parts that the journal may be reading for peers. It can queue twice as many requests,
but Raft needs some of that room."""


@define(eq=False)
class StateRepair:
    """The transfer of a repair snapshot, for both the replica that needs it and the one that
    provides it."""

    raft: Raft
    peers: PeerMessages
    network: Network
    journal: JournalWrites
    snapshots: SnapshotSchedule
    report: Callable[[dict[str, Any]], None]
    verdict: ReplayVerdict = field(factory=ReplayVerdict, init=False)
    is_verified: bool = field(default=False, init=False)
    """Whether this replica has caught up without a difference."""
    through: int = field(default=0, init=False)
    """The entry that the snapshot must include; 0 until the repair has begun."""
    _answered_ns: int = field(default=0, init=False)
    """When a peer last answered, or when the repair began."""
    _last_part: SnapshotPart | None = field(default=None, init=False)
    """The last part that was stored."""
    _stored_ns: int = field(default=0, init=False)
    """When that part was stored. After PART_LATE_NS without another, the missing parts are
    requested again. After SOURCE_SILENT_NS, the transfer starts over."""
    _transfer_ns: int = field(default=0, init=False)
    """The earliest time for the next attempt to hand over the leadership."""
    _asked_bytes: int = field(default=0, init=False)
    """The offset up to which parts have been requested."""
    _window: BulkWindow = field(init=False)
    """How many bytes may be requested ahead of those that have arrived."""
    _reads: int = field(default=0, init=False)
    """How many parts the journal is reading for peers."""

    def __attrs_post_init__(self) -> None:
        self._window = BulkWindow(self.raft.config.chunks_undurable_bytes_max)

    @property
    def snapshot_progress(self) -> tuple[int, int] | None:
        """The bytes that have arrived of a peer's snapshot, and its size; None before the first."""
        part = self._last_part
        if part is None:
            return None
        return part.offset + len(part.chunk), part.size

    def take_verdict(self, verdict: ReplayVerdict) -> None:
        """Take logic's new verdict on the replay, and abandon any repair that has begun."""
        self.verdict, self.through, self._last_part = verdict, 0, None
        # The operator has accepted the difference. Take a snapshot, so that the next start need not
        # accept it again.
        if verdict.finding is Finding.ACCEPTED:
            self.snapshots.want(slots.BY_SCHEDULE)

    # The replica whose state is wrong

    def begin(self, now_ns: int) -> None:
        """Begin to ask the peers for a snapshot. Raise OperatorError if there is no peer.

        This is called only once the replica has caught up. Until then, a later entry could still
        clear the verdict: one that quarantines the actor at fault starts the checksums afresh.
        """
        if self.through:
            return
        if self.raft.membership.members <= {self.raft.id}:
            raise OperatorError(self._remedy())
        self.through, self._answered_ns = self.raft.commit, now_ns
        action = "This replica is not serving clients, and is asking its peers for a snapshot."
        self.report({"warning": f"{self.verdict.message} {action}"})

    def poll(self, now_ns: int) -> None:
        """Repeat the request for the snapshot, or for its missing parts. Raise OperatorError if no
        peer has answered for too long."""
        if not self.through or self._is_complete:
            return
        if now_ns - self._answered_ns >= PEER_TIMEOUT_NS:
            raise OperatorError(self._remedy())
        if now_ns - self._stored_ns >= SOURCE_SILENT_NS:
            self._last_part = None  # Start over, with any peer.
        if now_ns - self._stored_ns >= PART_LATE_NS:
            self._asked_bytes = 0  # Ask again for all parts that have not arrived.
        self._ask()

    def stored(self, received: ReceivedSnapshot) -> bool:
        """Take the journal's verdict on a received snapshot, and return whether it belongs to this
        repair."""
        part = self._last_part
        if part is None or part.index != received.index:
            return False
        if received.reason:
            raise OperatorError(
                f"{self.verdict.message} The snapshot of replica {part.source} cannot be stored: "
                f"{received.reason}. Fix that, and start this replica again."
            )
        message = f"Restarting from the snapshot of entry {part.index} of replica {part.source}."
        self.report({"restart": message, "unless_repeated": self._remedy()})
        return True

    @property
    def _is_complete(self) -> bool:
        part = self._last_part
        return part is not None and part.offset + len(part.chunk) >= part.size

    def _ask(self) -> None:
        """Ask every connected peer for the first part, or the sender of that part for the next."""
        raft, part = self.raft, self._last_part
        if self.journal.full:
            return
        if part is not None:
            self._ask_after(part)
            return
        self._asked_bytes = 0
        # `offers` has an entry for each connected peer.
        for peer in self.peers.offers:
            self.peers.send_own(AskSnapshot(raft.id, peer, raft.term, self.through, 0))

    def _ask_after(self, part: SnapshotPart) -> None:
        """Request the parts that follow `part`, up to the window. All parts but the last have the
        same size."""
        raft = self.raft
        part_bytes = len(part.chunk)
        received_bytes = part.offset + part_bytes
        end = min(received_bytes + max(part_bytes, self._window.size_bytes), part.size)
        for offset in range(max(received_bytes, self._asked_bytes), end, part_bytes):
            self.peers.send_own(AskSnapshot(raft.id, part.source, raft.term, self.through, offset))
            self._asked_bytes = offset + part_bytes

    def _take_part(self, part: SnapshotPart, now_ns: int) -> None:
        """Store a part if it is the next one. A part without data only shows that the peer is
        alive."""
        if not self.through or self._is_complete:
            return
        self._answered_ns = now_ns
        # If this replica leads, it cannot serve, so hand over to the peer that has answered. On any
        # other replica, `transfer` does nothing.
        if now_ns >= self._transfer_ns and self.raft.transfer(part.source):
            self._transfer_ns = now_ns + TRANSFER_RETRY_NS
        last = self._last_part
        if last is None:
            is_next = part.offset == 0 and part.index >= self.through
        else:
            expected = last.source, last.index, last.offset + len(last.chunk)
            is_next = (part.source, part.index, part.offset) == expected
        if not is_next or not part.chunk:
            return
        self._last_part, self._stored_ns = part, now_ns
        self._window.delivered(len(part.chunk), now_ns, self.network.round_trip_ns(part.source))
        chunk = StoreChunk(part.index, 0, part.size, part.offset, part.chunk, self._is_complete)
        self.journal.write(pack_store_chunk(chunk))
        if not self._is_complete:
            self._ask()

    def _remedy(self) -> str:
        """Return the error with which the replica stops if it cannot be repaired."""
        verdict = self.verdict
        if verdict.finding is Finding.HALTED:
            return verdict.message
        has_peers = len(self.raft.membership.members) > 1
        unrepaired = ", and no peer could repair it" if has_peers else ""
        which_replica = "one replica" if has_peers else "it"
        other_replicas = ", and the others as usual" if has_peers else ""
        return (
            f"{verdict.message} The replica has stopped rather than serve a different "
            f"state{unrepaired}. Its log still has every "
            f"command. {verdict.advice} To continue with the new results, start "
            f"{which_replica} with --accept-difference "
            f"{verdict.index}{other_replicas}. No command is lost, but "
            "from this entry on each gets the result of this replay. One that now fails has no "
            "effect. `leftfold upgrade --check APP` lists the differences."
        )

    # The replica that provides its snapshot

    def received(self, message: AskSnapshot | SnapshotPart, now_ns: int) -> None:
        """Take a peer's message."""
        if isinstance(message, SnapshotPart):
            self._take_part(message, now_ns)
        elif not self.verdict.is_wrong and self._reads < READS_MAX:
            # Postpone the next interim snapshot (an extra one that shortens a restart), since a
            # newer snapshot would make the peer start over.
            self.snapshots.hold_interim(now_ns)
            self._provide_snapshot(message)

    def _provide_snapshot(self, request: AskSnapshot) -> None:
        """Have the journal read the requested part. Without a suitable snapshot, request one if
        possible, and send an empty part so that the peer keeps waiting."""
        raft, snapshots = self.raft, self.snapshots
        if self.is_verified and snapshots.taken >= request.through:
            self._reads += 1
            size = raft.config.chunk_bytes_max
            # FOR_REPAIR makes the journal's answer come back to `part_read`, and not go to Raft.
            read = ReadChunk(request.source | FOR_REPAIR, snapshots.taken, request.offset, size)
            self.journal.write(pack_read_chunk(read))
            return
        if self.is_verified and raft.applied_index >= request.through and not snapshots.busy:
            if snapshots.last_requested >= request.through:
                # A recent enough snapshot was already requested, and has failed. Stay silent.
                return
            snapshots.want(slots.BY_SCHEDULE)
        self.peers.send_own(SnapshotPart(raft.id, request.source, raft.term))

    def part_read(self, peer: int, index: int, offset: int, chunk: bytes) -> None:
        """Send a peer the part that the journal has read for it."""
        self._reads -= 1
        raft, snapshots = self.raft, self.snapshots
        if index == snapshots.taken:  # Otherwise a newer snapshot has been taken meanwhile.
            size = snapshots.file_bytes
            part = SnapshotPart(raft.id, peer, raft.term, index, size, offset, chunk)
            self.peers.send_bulk(raft_messages.encode(part))
