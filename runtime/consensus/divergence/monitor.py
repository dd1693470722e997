"""Compares this replica with its peers, and stops it if it diverges from the majority for a reason
other than an actor (settlement.py).

After each entry, followers send the leader their *digest*, a running checksum of their replies and
events (outputs.py). At the first difference the majority decides which replica is wrong, and the
leader asks for that entry's digests command by command (first_difference.py). The wrong replica
stops, and names the command, its position (the entry's index and its *ordinal* within the entry)
and both digests. Before each of its regular snapshots, and whenever check_schedule.py says so, the
leader writes a CHECK entry into the log: there every replica computes a digest of its whole state,
in a forked child process, and the same rule decides (state.py). This also finds a fault that has
affected no output.

A leader that diverges first transfers leadership. If no digest has a majority but all voters are
up, one replica that differs from the leader stops. A leader that must stop does so after the
others, because its notices to them may be lost and have to be repeated.

A `Verdict` (outputs.py) says at which entry which replicas differ. *Logic* is the process that
applies the log.

`compare` is the main routine. Every replica stops there if the leader has told it to, and sends its
new digests. A follower then only passes the leader's question on to logic. The leader goes on:

1. `_settle` returns a verdict only for a difference that no actor has caused.
2. For a difference of outputs, it finds the first command that differs, over several ticks.
3. It tells the divergent followers to stop, and stops itself (`_stop`) if it is divergent.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, evolve, field

from ....raft import Raft, Role
from ....shm import Producer
from ...errors import OperatorError
from ...protocol.digests import (
    UNKNOWN_ORDINAL,
    AskOrdinals,
    Diverged,
    pack_ask_ordinals,
    unpack_ordinals,
    unpack_state_digest,
)
from ...replica.config import NS_PER_S
from ..compaction.snapshot_schedule import SnapshotSchedule
from ..peer_messages import PeerMessages
from .check_schedule import CheckSchedule
from .first_difference import FirstDifference
from .outputs import OutputChecks, Verdict, command_at, divergence_message, may_answer, notice_for
from .settlement import Settlement
from .state import StateChecks

HAND_OVER_NS = NS_PER_S


@define(eq=False)
class DivergenceMonitor:
    """Runs this replica's comparisons with its peers, and acts on their results."""

    raft: Raft
    output_checks: OutputChecks
    state_checks: StateChecks
    first_difference: FirstDifference
    peers: PeerMessages
    snapshots: SnapshotSchedule
    apply: Producer
    report: Callable[[dict[str, Any]], None]
    schedule: CheckSchedule = field(factory=CheckSchedule)
    settlement: Settlement = field(init=False)
    divergent: Verdict | None = field(default=None, init=False)
    """The verdict that this leader differs from the majority. It stops once it has stepped down, or
    after HAND_OVER_NS."""
    hand_over_until_ns: int = field(default=0, init=False)
    suspect: bool = field(default=False, init=False)
    """Whether this leader has diverged. It accepts no client requests while it locates the command
    and transfers leadership."""
    urgent: bool = field(default=False, init=False)
    """Whether the replicas are still searching for the command that diverged. Then the next
    comparison follows at the next tick."""

    def __attrs_post_init__(self) -> None:
        self.settlement = Settlement(
            self.raft,
            self.apply,
            self.output_checks,
            self.state_checks,
            self.first_difference,
            self.report,
            self.schedule,
        )

    def compare(self, now_ns: int) -> None:
        """Compare the replicas, and tell any that differ to stop. Raise OperatorError if this
        replica differs."""
        notice = self.peers.divergence_notice
        if notice is not None:
            raise self._divergence_error(notice)
        self.schedule.poll(now_ns)
        # On a follower, send the leader the new digests. A leader has none to send.
        while (digests := self.output_checks.next_unsent()) is not None:
            self.peers.send_own(digests)
        state = self.state_checks.next_unsent()
        if state is not None:
            self.peers.send_own(state)
        if self.raft.role is not Role.LEADER:
            self._forward_request()
            self.urgent = self.peers.ordinals_wanted != 0
            return
        verdict = self._settle(now_ns)
        self.urgent = verdict is not None or self.settlement.is_busy
        self.suspect = verdict is not None and self.raft.id in verdict.divergent
        # Cancel any handover. A replica that was silent may since have confirmed this leader's
        # digest.
        if not self.suspect:
            self.divergent, self.hand_over_until_ns = None, 0
        if verdict is None:
            return
        if not verdict.of_state:
            verdict = self.first_difference.locate(verdict)
        if verdict is None:
            self._ask_for_ordinals()
            return
        for peer in sorted(verdict.divergent - {self.raft.id}):
            self.peers.send_own(notice_for(self.raft, verdict, peer))
        if self.raft.id in verdict.divergent:
            self._stop(verdict, now_ns)

    def _settle(self, now_ns: int) -> Verdict | None:
        """Resolve the divergences that actors have caused, and return the verdict on any other.

        Such a verdict stops a replica. So if no digest has a majority, a verdict is returned only
        while all voters are up, and it names just one replica, so that the quorum survives.
        """
        verdict = self.settlement.poll(now_ns, has_room=not self.peers.disk_low)
        if self.settlement.asks_ordinals:
            self._ask_for_ordinals()
        # `expected` is the majority's digest, or None if no digest has a majority.
        if verdict is None or verdict.expected is not None:
            return verdict
        raft = self.raft
        own = verdict.digests[raft.id]
        differing = sorted(id for id, digest in verdict.digests.items() if digest != own)
        if not all(id == raft.id or may_answer(raft, id) for id in raft.membership.voters):
            return None
        # This leader's digest counts as right. Stop the differing replica with the highest id.
        return evolve(verdict, expected=own, divergent=frozenset(differing[-1:]))

    def forget(self) -> None:
        """Forget all comparisons, since the role of this replica has changed."""
        self.settlement.forget()
        self.suspect = self.urgent = False
        self.output_checks.forget()
        self.state_checks.forget()
        self.first_difference.forget()
        self.peers.ordinals_wanted = 0

    def take_state_digest(self, slot: memoryview, now_ns: int) -> None:
        """Take the outcome of a CHECK entry from this replica's logic."""
        index, digest = unpack_state_digest(slot)
        if index:
            self.state_checks.digested(index, digest)
            self.schedule.digested(index, now_ns)
        self.settlement.timer.ended(now_ns)

    def take_ordinals(self, slot: memoryview) -> None:
        """Take the digests after each ordinal of an entry from this replica's logic."""
        raft = self.raft
        message = unpack_ordinals(slot, raft.id, raft.leader_id, raft.term)
        if raft.role is Role.LEADER:
            self.first_difference.received(message)
        elif raft.leader_id:
            self.peers.send_own(message)

    def stepped_down(self) -> None:
        """Finish a leader's handover, and raise OperatorError if it had diverged."""
        if self.divergent is not None:
            raise self._divergence_error(notice_for(self.raft, self.divergent, self.raft.id))
        self.hand_over_until_ns = 0

    def checked(self, propose_check: Callable[[], int] | None, fed: int, now_ns: int) -> bool:
        """Return whether a snapshot may be taken now. A leader first has the states compared, if it
        can propose a CHECK entry.

        Each snapshot needs a comparison of its own: the comparison before a failed snapshot proves
        nothing for the next one. `fed` is the last entry that logic was given, and the snapshot
        waits until that includes the CHECK.
        """
        if self.raft.role is not Role.LEADER:
            return True
        # The last CHECK is no newer than the last snapshot, so this snapshot needs a new one.
        if self.state_checks.proposed <= max(self.snapshots.taken, self.snapshots.last_requested):
            if propose_check is None:
                return True
            self.state_checks.proposed = propose_check()
            self.settlement.check_proposed(self.state_checks.proposed, now_ns)
        return fed >= self.state_checks.proposed

    def _stop(self, verdict: Verdict, now_ns: int) -> None:
        """Stop this divergent leader, once it has had HAND_OVER_NS to pass the lead to a replica
        that is right."""
        if not self.hand_over_until_ns:
            self.divergent, self.hand_over_until_ns = verdict, now_ns + HAND_OVER_NS
            if target := self.raft.best_transfer_target(verdict.divergent):
                self.raft.transfer(target)
        elif now_ns >= self.hand_over_until_ns:
            raise self._divergence_error(notice_for(self.raft, verdict, self.raft.id))

    def _forward_request(self) -> None:
        """Pass the leader's request for an entry's digests on to this follower's logic."""
        index = self.peers.ordinals_wanted
        if index and self.apply.write(pack_ask_ordinals(index)):
            self.peers.ordinals_wanted = 0

    def _ask_for_ordinals(self) -> None:
        """Ask for the digests of an entry. If a request is lost or finds no room, it is
        repeated."""
        raft, index = self.raft, self.first_difference.index
        for id in sorted(self.first_difference.to_ask):
            if id == raft.id:
                self.apply.write(pack_ask_ordinals(index))
            else:
                self.peers.send_own(AskOrdinals(raft.id, id, raft.term, index))

    def _divergence_error(self, notice: Diverged) -> OperatorError:
        log = self.raft.log
        in_log = notice.ordinal != UNKNOWN_ORDINAL and log.first <= notice.index <= log.last
        entries = log.entries(notice.index, notice.index) if in_log else None
        command = command_at(entries[0], notice.ordinal) if entries else ""
        return OperatorError(divergence_message(notice, command))
