"""Proposes TIME entries: when logic's deadline arrives, for a batch of jobs, and for the digest of
an idle log.

Logic reports its next deadline with the entries that it has applied. So no entry is proposed for a
deadline until logic has applied the previous one. Logic also says how many timers that entry should
fire (runtime/logic/timer_pacing.py).
"""

from attrs import define, field

from ....actors.protocol.rules import Rules
from ....actors.protocol.slot_layout import EntryKind
from ....actors.protocol.timer_pace import encode_pace, with_wait
from ..admission.admission import Admission
from ..idle_digest import IdleDigest
from ..job_batches import JobBatches
from ..log_clock import LogClock
from ..logic_feed import LogicFeed
from ..network import Network
from .proposer import Proposer

NEVER_NS = 1 << 63


@define(eq=False)
class TimeEntries:
    """Logic's deadline and its offer of jobs, and the entries that were proposed for them."""

    proposer: Proposer
    feed: LogicFeed
    log_clock: LogClock
    network: Network
    idle_digest: IdleDigest
    admission: Admission
    jobs: JobBatches = field(factory=JobBatches, init=False)
    deadline_ns: int | None = field(default=None, init=False)
    """The log time that logic waits for."""
    due_ns: int = field(default=NEVER_NS, init=False)
    """When a leader's log time reaches `deadline_ns`, by the monotonic clock."""
    newest: int = field(default=0, init=False)
    """The entry that logic must apply before the next one for timers: normally the previous one."""
    pace: bytes = field(default=encode_pace({}), init=False)
    """The body of the entries for timers."""

    # Timers

    def set_deadline(self, deadline_ns: int | None) -> None:
        """Take logic's next deadline."""
        self.deadline_ns = deadline_ns
        self.reschedule()

    def reschedule(self) -> None:
        """Compute `due_ns` again, after log time has started, stopped or moved."""
        log_time = self.log_clock.time
        if self.deadline_ns is None or log_time is None:
            self.due_ns = NEVER_NS
        else:
            self.due_ns = log_time.reached_at(self.deadline_ns)

    def term_started(self) -> None:
        """Stop waiting for the entry of an earlier term, which may never be applied."""
        self.newest = 0

    def is_armed(self, now_ns: int) -> bool:
        """Whether an entry would be proposed at `due_ns`, given room for it."""
        return self.newest <= self.feed.applied_index and self._is_open(now_ns)

    def _is_open(self, now_ns: int) -> bool:
        return self.proposer.is_open() and not self.admission.is_clients_turn(now_ns)

    def propose(self, now_ns: int) -> int:
        """Propose an entry for timers, if that is possible. Returns how many were proposed."""
        if not self.is_armed(now_ns):
            return 0
        upgrades = self.proposer.upgrades
        if upgrades.proposed > self.feed.applied_index:
            # The cluster version may be about to fall to one that would take the pace for entropy.
            self.newest = upgrades.proposed
            return 0
        rules = Rules(upgrades.active.rules)
        body = self.pace if rules.timers_paced else b""
        if rules.wills_wait_for_queue:
            body = with_wait(body, self.admission.longest_wait_ns(now_ns))
        if not self.proposer.has_room_for(len(body)):
            return 0
        self.newest = self.proposer.propose(EntryKind.TIME, body, now_ns)
        return 1

    def record_last_digest(self, now_ns: int, covered: int) -> None:
        """Once the log is idle, add an entry that records the digest of the last replies. No replay
        needs the entries up to `covered`."""
        proposer, feed = self.proposer, self.feed
        may_record = self._is_open(now_ns) and proposer.records_outputs and proposer.has_room_for(0)
        if may_record and self.idle_digest.is_due(now_ns, feed.applied_index, feed.digest, covered):
            self.propose(now_ns)

    # Jobs

    def due_job_batch(self, now_ns: int) -> bytes:
        """The batch to propose now, or nothing. Jobs wait while the disk is full, and most of them
        while memory is."""
        proposer = self.proposer
        if not self._is_open(now_ns):
            self.jobs.pause()
            return b""
        term, round_trip_ns = proposer.raft.term, self.network.quorum_round_trip_ns
        build_index = proposer.upgrades.proposed
        return self.jobs.due(term, now_ns, round_trip_ns, proposer.memory, build_index)

    def propose_job_batch(self, body: bytes, now_ns: int) -> int:
        """Propose the batch that was due. Returns how many entries were proposed."""
        proposer = self.proposer
        # What was just taken from `ingress` may have used the room, or begun a drain.
        if not proposer.may_propose(len(body)):
            return 0
        index = proposer.propose(EntryKind.TIME, body, now_ns)
        self.jobs.proposed(index, now_ns, self.network.quorum_round_trip_ns)
        if self.jobs.spend_allowance() or proposer.memory.is_paced:
            proposer.measure_memory(now_ns)  # Jobs may fill it long before the next housekeeping.
        return 1
