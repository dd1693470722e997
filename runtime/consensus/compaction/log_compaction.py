"""Keeps the log short, and the disk from filling up: requests snapshots, and discards entries.

*Logic* is the process that applies committed log entries to the actors. A *TIME entry* is a log
entry without commands, which advances the time and fires due timers. An *interim* snapshot is taken
between the regular ones, only to shorten the replay after a restart.

When a snapshot is due (snapshot_schedule.py), consensus tells the logic process to write one after
the last entry that logic was given. Once the journal process has verified the file, entries that no
snapshot or reachable replica needs are discarded, in memory and on disk.

While the disk is full, commands are rejected with the journal's message, timers are paused, and
snapshots are taken so that the log can be compacted. Timers pause because an app can cause
thousands of TIME entries a second. Compacting takes two snapshots at different entries, so a single
TIME entry is still written if there is no other entry between them.

A clean stop takes its snapshot last, after the last answer. A second signal to stop skips that
snapshot, which is safe because the log has everything.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, evolve, field

from ....raft import Membership, Raft, Received, Role, Stored
from ....shm import Counters
from ...protocol import slots
from ...protocol.transfer_slots import ReceivedSnapshot
from ...replica.clock import Clock
from ...replica.config import NS_PER_S
from ..admin.admin_replies import AdminReplies
from ..admission.ingress_split import Refusal
from ..journal_writes import JournalWrites
from ..logic_feed import LogicFeed
from ..peer_messages import PeerMessages
from .snapshot_schedule import SnapshotSchedule

MAKE_ROOM_RETRY_NS = 5_000_000_000


@define(eq=False)
class LogCompaction:
    """Decides when to take a snapshot, and which entries to discard."""

    raft: Raft
    snapshots: SnapshotSchedule
    """The schedule of snapshots. `snapshots.taken` is the index of the newest verified snapshot."""
    feed: LogicFeed
    """Gives logic its entries. `fed` is the last entry that logic was given."""
    peers: PeerMessages
    journal: JournalWrites
    admin_replies: AdminReplies
    clock: Clock
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    sizes: dict[int, int] = field(factory=dict[int, int], init=False)
    """The content sizes of received snapshots, by index, until Raft asks to restore them."""
    requester: slots.Control | None = field(default=None, init=False)
    """The operator's request for a snapshot that is not answered yet."""
    refusal: Refusal | None = field(default=None, init=False)
    """The rejection that commands get while the disk is nearly full."""
    make_room_ns: int = field(default=0, init=False)
    """When the next attempt to make room is due."""
    is_log_too_old: bool = field(default=False, init=False)
    """Whether the log must be discarded even if a slow peer still needs it."""

    # Snapshots

    def take_snapshot(self, now_ns: int, *, allows_interim: bool = False) -> int:
        """Tell logic to write a snapshot, if one is due. Return 1 if it was told, or else 0."""
        self.counters.counters["restart_estimate_ms"].set(self.snapshots.restart_ns // 1_000_000)
        reason = self.due()
        if reason is None and allows_interim and self._is_interim_due(now_ns):
            reason = slots.INTERIM
        if reason is None or self.feed.restoring:
            return 0
        fed = self.feed.fed
        term = self.raft.log.term_at(fed)
        assert term is not None
        requested = slots.TakeSnapshot(fed, term, reason, self._membership(fed))
        if not self.feed.ring.write(slots.pack_take_snapshot(requested)):
            return 0
        self.snapshots.begun(requested, now_ns)
        if self.requester is not None:
            self.admin_replies.answer(self.requester, fed, {"index": fed, "new": True})
            self.requester = None
        self.report({"snapshotting": fed})
        return 1

    def due(self) -> int | None:
        """Return the reason for a regular snapshot now, or None."""
        return self.snapshots.due(share=self.share())

    def _is_interim_due(self, now_ns: int) -> bool:
        is_of_use = self.refusal is None and self.feed.fed > self.snapshots.taken
        return is_of_use and self.snapshots.is_interim_due(now_ns, share=self.share())

    def share(self) -> float:
        """Return the factor by which this replica waits longer than the schedule says.

        The factors differ so that the replicas do not all fork at once, and the leader forks last.
        """
        members = sorted(self.raft.membership.members)
        if len(members) < 2:
            return 1.0
        followers = [id for id in members if id != self.raft.leader_id]
        return share_of(self.raft.role is Role.LEADER, self.raft.id, followers)

    def _membership(self, index: int) -> bytes:
        """Return the encoded membership at this index, with all known addresses; empty if the
        replica is alone and never had peers."""
        membership = self.raft.membership_at(index)
        known = self.peers.addresses()
        if not known and membership.members == frozenset({self.raft.id}):
            return b""
        addresses = {id: known[id].encode() for id in membership.members if id in known}
        return evolve(membership, addresses=addresses).encode()

    def snapshot_ended(self, state: slots.SnapshotState) -> None:
        """Handle the outcome of a snapshot that logic was told to write."""
        requested = self.snapshots.ended(state)
        if requested is None:
            return
        if state.tag != slots.VERIFIED:
            self.report(
                {
                    "warning": f"There is no snapshot of entry {state.index}: {state.reason}. The log is kept and service "
                    "continues; it will be tried again."
                }
            )
            return
        self.raft.snapshot_taken(Stored(state.index, requested.term, state.file_bytes))
        self.counters.counters["snapshot_index"].set(state.index)
        seconds = (self.clock.monotonic_ns() - self.snapshots.began_ns) / NS_PER_S
        self.report({"snapshot": state.index, "bytes": state.file_bytes, "seconds": seconds})

    def received(self, snapshot: ReceivedSnapshot) -> None:
        """Handle the outcome of receiving a snapshot from the leader."""
        if snapshot.reason:
            self.report(
                {"warning": f"The leader's snapshot of entry {snapshot.index}: {snapshot.reason}."}
            )
            self.raft.snapshot_refused(snapshot.index)
            return
        # A restored backup begins a new cluster, so its snapshot names no members: the members that
        # this replica knows stay.
        membership = (
            Membership.decode(snapshot.membership) if snapshot.membership else self.raft.membership
        )
        self.sizes[snapshot.index] = snapshot.content_bytes
        installed = self.raft.snapshot_received(
            Received(
                snapshot.index, snapshot.term, snapshot.time_ns, snapshot.file_bytes, membership
            )
        )
        if not installed:
            self.sizes.pop(snapshot.index)
            return
        self.snapshots.restored(snapshot.index, snapshot.file_bytes, snapshot.keep_from)
        self.counters.counters["snapshot_index"].set(snapshot.index)
        self.report(
            {
                "notice": f"The leader's snapshot of entry {snapshot.index} has been received and verified."
            }
        )

    def discard(self) -> int:
        """Discard the entries, in memory and on disk, that neither a snapshot nor a reachable
        replica needs. Return 1 if any were discarded, or else 0."""
        keep_from = min(self.snapshots.keep_from, self.feed.fed + 1)
        # Keep what a slow peer needs, unless the disk is full or the log is too old.
        if self.refusal is None and not self.is_log_too_old:
            keep_from = min(keep_from, self.raft.needed_from())
        if keep_from <= self.raft.log.first or self.journal.room() < 4 * slots.ENTRY_OVERHEAD_BYTES:
            return 0
        self.journal.write(slots.pack_discard(keep_from))
        self.raft.compacted(keep_from)
        self.counters.counters["log_first_index"].set(keep_from)
        return 1

    # Disk space

    def take_room(self, tag: int, message: str, slot_bytes_max: int) -> None:
        """Take the journal's report of whether the disk has room, which its `tag` says."""
        if tag == slots.DISK_LOW:
            if self.refusal is None:
                self.report({"warning": message})
            self.refusal = Refusal.of(slots.REFUSED_DISK_FULL, message, slot_bytes_max)
        elif self.refusal is not None:
            self.refusal = None
            self.report({"warning": "There is room on disk again; commands are accepted."})
        self.peers.disk_low = self.refusal is not None
        self.counters.counters["disk_full"].set(self.peers.disk_low)

    def make_room(self, now_ns: int, propose_time: Callable[[], object] | None) -> int:
        """Take snapshots while the disk is low and nothing is being applied.

        The log is kept from the older of two snapshots on, so it becomes shortest when both
        snapshots are at its very end. If nothing was written since the newest snapshot, a TIME
        entry gives the next one an index of its own. `propose_time` writes that entry, and is None
        if this replica cannot. Return 1 if either step was taken, or else 0.
        """
        snapshots, fed = self.snapshots, self.feed.fed
        if self.refusal is None or snapshots.busy or now_ns < self.make_room_ns:
            return 0
        if fed > snapshots.taken or snapshots.is_interim:
            self.make_room_ns = now_ns + MAKE_ROOM_RETRY_NS
            snapshots.want(slots.BY_SCHEDULE)
        elif self.raft.log.first < snapshots.taken and propose_time is not None:
            propose_time()
            self.make_room_ns = 0
        else:
            return 0
        return 1


def share_of(is_leader: bool, id: int, followers: list[int]) -> float:
    """Return the factor by which a replica lets its log exceed the limit before a snapshot. It
    differs between replicas."""
    if is_leader or id not in followers:
        return 1.5
    return 1.0 + 0.4 * followers.index(id) / len(followers)
