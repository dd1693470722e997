"""Puts a leader's entries into the log, and says whether there is room for one.

Each entry gets a timestamp (its *log time*) that never goes back, and room is reserved for it in
the ring to the logic process (*logic*), which applies it. The callers decide what to propose, and
check first that they may.
"""

from attrs import define, field

from ....actors.protocol.slot_layout import EntryKind
from ....raft import Raft
from ....shm import Counters
from ...protocol import slots
from ..admission.memory_room import MemoryRoom
from ..compaction.log_compaction import LogCompaction
from ..journal_writes import JournalWrites
from ..lifecycle import Lifecycle
from ..log_clock import LogClock
from ..logic_feed import LogicFeed
from ..proposals import Proposals
from ..upgrades import Upgrades
from ..version_floor import VersionFloor


@define(eq=False)
class Proposer:
    """The end of a leader's log."""

    raft: Raft
    lifecycle: Lifecycle
    log_clock: LogClock
    journal: JournalWrites
    feed: LogicFeed
    compaction: LogCompaction
    memory: MemoryRoom
    upgrades: Upgrades
    floor: VersionFloor
    counters: Counters
    proposals: Proposals = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.proposals = Proposals(self.counters)

    # Whether to propose

    def is_open(self) -> bool:
        """Return whether the leader may propose entries of its own, such as those for timers. It
        may not while it is stopping, or while the disk is full."""
        lifecycle = self.lifecycle
        paused = lifecycle.draining or self.compaction.refusal is not None
        return lifecycle.leader and lifecycle.serving and not paused

    def has_room_for(self, body_bytes: int) -> bool:
        """Return whether the journal and Raft would take such an entry now."""
        has_room = self.journal.room() >= body_bytes + 4 * slots.ENTRY_OVERHEAD_BYTES
        return has_room and self.raft.refusal(body_bytes) is None

    def may_propose(self, body_bytes: int) -> bool:
        """Return whether this replica may propose now, and has room for an entry of this size."""
        return self.is_open() and self.has_room_for(body_bytes)

    def measure_memory(self, now_ns: int) -> None:
        """Have memory measured, along with how many commands it took to use that much."""
        applied_commands = self.counters.counters["commands"].value - self.proposals.commands
        # The counter has only the commands that this replica has proposed itself.
        is_known = self.lifecycle.leader and self.lifecycle.serving
        commands = applied_commands if is_known else None
        self.memory.poll(now_ns, self.feed.applied_index, commands, self.raft.log.last)

    # Proposing

    @property
    def records_outputs(self) -> bool:
        """Whether new entries record the digest (the checksum) of earlier outputs. They do so only
        once this replica serves, since its digest has been verified by then."""
        return self.lifecycle.serving

    def time_ns(self, now_ns: int) -> int:
        """Return the log time of an entry that a leader proposes now."""
        log_time = self.log_clock.time
        assert log_time is not None
        # `now_ns` may be older than a term that this iteration has started.
        return max(log_time.at(now_ns), self.raft.log.last_time_ns)

    def propose(self, kind: int, body: bytes, now_ns: int, *, has_no_limit: bool = False) -> int:
        """Put an entry into the log, and return its index. The caller has checked that this replica
        leads and may propose."""
        log, feed = self.raft.log, self.feed
        note = 0
        if self.records_outputs:
            # The note has the digest, and says how many entries back that was taken.
            distance = log.last + 1 - feed.applied_index
            note = slots.outputs_note(distance, feed.digest)
        append = self.raft.follow_up if has_no_limit else self.raft.propose
        index = append(kind, body, self.time_ns(now_ns), note)
        assert index is not None, "the caller has checked for a refusal"
        feed.proposed(len(body))
        self.counters.counters["entries"].add()
        return index

    def follow_up(self, kind: int, body: bytes, now_ns: int) -> int:
        """Append an entry that no other may overtake, and return its index. No limit applies."""
        self.feed.proposed(len(body))
        return self.raft.follow_up(kind, body, self.time_ns(now_ns))

    def propose_commands(
        self, body: bytes, count: int, now_ns: int, *, follows_timers: bool
    ) -> None:
        """Propose clients' commands as one entry, and keep them until logic has applied it.

        `follows_timers` means that an entry for timers was proposed after the caller found room for
        these commands. Raft's limits are then waived, so that this extra entry cannot cause a
        refusal.
        """
        index = self.propose(EntryKind.COMMANDS, body, now_ns, has_no_limit=follows_timers)
        self.proposals.add(index, now_ns, body, count)
        self.counters.counters["commands"].add(count)
        self.counters.histograms["entry_bytes"].record(len(body))
