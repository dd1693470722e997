"""Decides when a replica that has started may serve, and reports its progress until then.

A leader serves once logic has applied the entries that start its term. A follower serves once logic
has applied what the leader has committed.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...raft import Raft, Role
from ..protocol.replay_verdict import Finding
from ..replica.config import NS_PER_MS, ReplicaConfig
from ..replica.identity import Identity
from .logic_feed import LogicFeed
from .peer_messages import PeerMessages

NEVER_NS = 1 << 63
REPORT_NS = 100_000_000
CATCH_UP_SILENT_NS = 1_000_000_000
"""A follower reports its progress on the leader's newer entries only after it has lagged for this
long, since nearly every start has a few to fetch."""
QUIET_HEARTBEATS = 3
BOOTSTRAP_NOTICE_NS = 3_000_000_000
BOOTSTRAP_NOTICE = (
    "This cluster is new, as far as this replica knows: it starts once all of its initial "
    "members ({}) are up. If it is not new, start those that have its log; if too few have it, "
    "`leftfold restore` creates a new cluster from one of them."
)


@define(eq=False)
class Readiness:
    """See the module docstring."""

    config: ReplicaConfig
    identity: Identity
    recovered_last: int
    """The end of the log at the start."""
    raft: Raft
    feed: LogicFeed
    peers: PeerMessages
    report: Callable[[dict[str, Any]], None]
    _log_seen: tuple[int, int] = field(default=(-1, 0), init=False)
    """The last index of a follower that is not serving yet, and when it last changed."""
    _next_report_ns: int = field(default=0, init=False)
    _next_notice_ns: int = field(default=0, init=False)
    _lagging_since_ns: int = field(default=NEVER_NS, init=False)
    """When logic fell behind the commit index."""

    def is_up_to_date(self, now_ns: int, applied: int, serve_from: int | None) -> bool:
        """Whether logic has applied all that it can of the log as it was at the start, and of what
        the leader has committed since. `serve_from` is None unless this replica leads."""
        raft, is_halted = self.raft, self.peers.repair.verdict.finding is Finding.HALTED
        reached = raft.commit if is_halted else applied
        if serve_from is not None:
            return reached >= serve_from
        if not raft.leader_id or raft.role is not Role.FOLLOWER or raft.is_damaged:
            return False
        # A follower's commit index ends at its own log's end, so a new member with an empty log would
        # seem up to date. It is once it has the entry that added it, and all that came before.
        if self.identity.joining and raft.id not in raft.membership.members:
            return False
        knows_commit = self.peers.disk_low or self._knows_commit(now_ns)
        return knows_commit and reached >= max(raft.commit, self.feed.replay_through)

    def _knows_commit(self, now_ns: int) -> bool:
        """Whether this follower's commit index is close to the leader's. A heartbeat does not say
        how many entries are missing, so without new ones it waits for a few."""
        raft = self.raft
        if self._log_seen[0] != raft.log.last:
            self._log_seen = raft.log.last, now_ns
        is_quiet = (
            now_ns - self._log_seen[1] >= QUIET_HEARTBEATS * self.config.heartbeat_ms * NS_PER_MS
        )
        has_newest = raft.log.last != self.recovered_last and not raft.is_catching_up
        return raft.log.term_at(raft.commit) == raft.term and (has_newest or is_quiet)

    # Reports to the supervisor

    def report_ready(self, applied: int, digest: int) -> None:
        """Say that this replica serves."""
        raft = self.raft
        fields = {"index": applied, "term": raft.term, "digest": digest}
        if raft.membership.members != {raft.id}:
            fields |= {"replica": raft.id, "leader": raft.leader_id}
        self.report({"ready": fields})

    def report_progress(self, now_ns: int, applied: int) -> None:
        """Say how far the replay has got, or that a new cluster waits for its members."""
        if now_ns >= self._next_report_ns and (goal := self._replay_goal(now_ns, applied)):
            self._next_report_ns = now_ns + REPORT_NS
            self.report({"replayed": applied, "of": goal})
        elif self.raft.is_founding and now_ns >= self._next_notice_ns:
            if self._next_notice_ns:
                members = ", ".join(map(str, sorted(self.raft.membership.electors)))
                self.report({"notice": BOOTSTRAP_NOTICE.format(members)})
            self._next_notice_ns = (
                NEVER_NS if self._next_notice_ns else now_ns + BOOTSTRAP_NOTICE_NS
            )

    def _replay_goal(self, now_ns: int, applied: int) -> int:
        """The index that logic must reach before this replica serves, or 0 if there is no progress
        to report. A follower's goal grows with the committed entries that it has received."""
        raft, goal = self.raft, self.recovered_last
        if applied >= raft.commit:
            self._lagging_since_ns = NEVER_NS
            return 0
        self._lagging_since_ns = min(self._lagging_since_ns, now_ns)
        if raft.role is Role.FOLLOWER and now_ns - self._lagging_since_ns >= CATCH_UP_SILENT_NS:
            goal = max(goal, raft.commit)
        return goal if applied < goal else 0
