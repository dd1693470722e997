"""Decides when a replica that has started may serve, and reports its progress until then.

Ready means that the logic process has applied and checked everything that was committed when the
replica started, so that an operator who restarts the replicas in turn may stop the next replica. A
leader is ready once it has applied the entries that start its term. A follower has to ask the
leader for the commit index (leader_commit.py). The checksums (*digests*) against which the logic
process (*logic*) checks those entries are in later entries, so the follower then also applies what
has been committed in the meantime. It does that only once, because a member with a slower disk
might never draw level while clients write.

A follower that had lost entries also waits until its disk records the end of the repair. Otherwise
a crash would put it under repair again, and so out of the quorum. By then, an operator who is
replacing the disks in turn may already have wiped the next one.

A follower whose disk is full cannot catch up before snapshots have made room, and only a replica that
serves takes them. So it serves what it has, but is not ready until it has caught up.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...raft import Raft, Role
from ..protocol.replay_verdict import Finding
from ..replica.identity import Identity
from ..replica.running_command import INDEX, RunningCommand
from .journal_writes import JournalWrites
from .logic_feed import LogicFeed
from .peer_messages import PeerMessages
from .state_repair import StateRepair

NEVER_NS = 1 << 63
REPORT_NS = 100_000_000
CATCH_UP_SILENT_NS = 1_000_000_000
"""A follower reports its progress on the leader's newer entries only after it has lagged for this
long, since nearly every start has a few to fetch."""
BOOTSTRAP_NOTICE_NS = 3_000_000_000
BOOTSTRAP_NOTICE = (
    "This replica has no log, and starts a new cluster once all initial members ({}) are up, "
    "unless one of them finds backups of it. If the cluster already exists, start the members that "
    "have its log. If too few are left, `leftfold restore` creates a new cluster from one of them."
)
BARRED_NOTICE = "Meanwhile, it waits for members that have the log, to copy theirs."


@define(eq=False)
class Readiness:
    """Follows a replica from its start until it may serve."""

    identity: Identity
    recovered_last: int
    """The end of the log at the start."""
    raft: Raft
    journal: JournalWrites
    feed: LogicFeed
    peers: PeerMessages
    repair: StateRepair
    report: Callable[[dict[str, Any]], None]
    running: RunningCommand | None = None
    """The logic process's status in shared memory, or None if there is no such process, as in
    tests."""
    objection_to_founding: str = ""
    """Why this replica must not start a new cluster; empty if it may."""
    is_ready: bool = field(default=False, init=False)
    _checked_at: int = field(default=0, init=False)
    """The commit index when logic had applied all that preceded the start; 0 until then."""
    _next_report_ns: int = field(default=0, init=False)
    _next_notice_ns: int = field(default=0, init=False)
    _lagging_since_ns: int = field(default=NEVER_NS, init=False)
    """When logic fell behind the commit index."""

    def may_serve(self, now_ns: int, applied: int, serve_from: int | None) -> bool:
        """Return whether logic has applied all that it can. `serve_from` is the entry that a leader
        must apply before it serves, and None on a follower."""
        raft = self.raft
        # If logic has halted its replay, `applied` will not advance, so go by the commit index.
        is_halted = self.repair.verdict.finding is Finding.HALTED
        reached = raft.commit if is_halted else applied
        # A follower whose disk is full takes no further entries, so it only applies those it has.
        if serve_from is None and self.peers.disk_low:
            return self._follows() and reached >= max(raft.commit, self.feed.replay_through)
        return self.has_caught_up(now_ns, reached, serve_from)

    def has_caught_up(self, now_ns: int, applied: int, serve_from: int | None) -> bool:
        """Return whether logic has applied the log as it was at the start, and what was committed
        then."""
        if serve_from is not None:
            return applied >= serve_from
        if not self._follows():
            return False
        # A follower catches up in two steps: to the commit index that the leader has named, and
        # then to `_checked_at`, since those later entries hold the digests.
        committed = self.peers.leader_commit.index(now_ns)
        if committed is None or applied < max(committed, self.feed.replay_through):
            return False
        if not self._checked_at:
            self._checked_at = self.raft.commit
        return applied >= self._checked_at

    def _follows(self) -> bool:
        """Return whether this replica is a member with an intact log, and follows a known
        leader."""
        raft = self.raft
        is_added = not self.identity.joining or raft.id in raft.membership.members
        is_intact = not raft.is_damaged and not self.journal.repair_end_bytes
        return raft.role is Role.FOLLOWER and raft.leader_id != 0 and is_added and is_intact

    # Reports to the supervisor

    def report_ready(self, applied: int, digest: int) -> None:
        """Say that this replica has caught up."""
        raft = self.raft
        self.is_ready = True
        fields = {"index": applied, "term": raft.term, "digest": digest}
        if raft.membership.members != frozenset({raft.id}):
            fields |= {"replica": raft.id, "leader": raft.leader_id}
        self.report({"ready": fields})

    def report_progress(self, now_ns: int, applied: int) -> None:
        """Say how far the replay has got, or that a new cluster waits for its members."""
        goal = self._replay_goal(now_ns, applied) if now_ns >= self._next_report_ns else 0
        if goal:
            self._next_report_ns = now_ns + REPORT_NS
            # Logic's reports can be thousands of entries apart, however long those take. Its status
            # in shared memory is more recent, and names the entry that it is applying.
            if self.running is not None:
                running_index = self.running.words[INDEX]
                if running_index <= goal:
                    applied = max(applied, running_index - 1)
            self.report({"replayed": applied, "of": goal})
        elif self.raft.is_founding:
            self._report_founding(now_ns)

    def _report_founding(self, now_ns: int) -> None:
        """Say once what a replica without a log waits for, if that takes BOOTSTRAP_NOTICE_NS."""
        if now_ns < self._next_notice_ns:
            return
        if not self._next_notice_ns:  # The first call only schedules the notice.
            self._next_notice_ns = now_ns + BOOTSTRAP_NOTICE_NS
            return
        if self.objection_to_founding:
            self.report({"notice": f"{self.objection_to_founding} {BARRED_NOTICE}"})
        else:
            members = ", ".join(map(str, sorted(self.raft.membership.electors)))
            self.report({"notice": BOOTSTRAP_NOTICE.format(members)})
        self._next_notice_ns = NEVER_NS

    def _replay_goal(self, now_ns: int, applied: int) -> int:
        """Return the index that logic must reach before this replica serves, or 0 if there is no
        progress to report. A follower's goal grows with the committed entries that it has
        received."""
        raft, goal = self.raft, self.recovered_last
        if applied >= raft.commit:
            self._lagging_since_ns = NEVER_NS
            return 0
        self._lagging_since_ns = min(self._lagging_since_ns, now_ns)
        if raft.role is Role.FOLLOWER and now_ns - self._lagging_since_ns >= CATCH_UP_SILENT_NS:
            goal = max(goal, raft.commit)
        return goal if applied < goal else 0
