"""Warns the operator when the cluster can commit nothing or elect no leader, and says which
replicas are missing and what to do.

Raft waits silently for as long as a majority of the voters are unreachable or have lost their
disks. After STANDSTILL_NS, each replica that notices reports the standstill, once. readiness.py
reports what a new cluster is waiting for.

The *electors* are the voters, including the outgoing ones during a change of membership. A peer is
*linked* while this replica has a connection to it.
"""

from collections.abc import Callable, Collection
from typing import Any

from attrs import define, field

from ...raft import Raft, Role
from ...raft.doubt import LogEnd

STANDSTILL_NS = 10_000_000_000
"""How long a standstill lasts before it is reported. This is far longer than an election, or a
restart of all replicas, takes."""
REMEDY = (
    "A majority of the voters ({}) must be up with their logs: start those that have theirs. "
    'If too few do, follow "Quorum loss" in the manual, which begins with `leftfold survivors`.'
)
DOUBT = (
    "No leader can be elected. The last batch in the journal of replica {} was unreadable, and may have "
    "held acknowledged commands. The only intact copy may be on replica {}, which cannot be reached: "
    'start it. If it is lost for good, follow "Quorum loss" in the manual, which begins with '
    "`leftfold survivors`."
)
UNKNOWN_VOTERS = (
    "This replica's journal is damaged, and it waits for a leader to send it the lost entries. A "
    "majority of the voters must be up without it: start the other members. If too few are left, "
    'follow "Quorum loss" in the manual, which begins with `leftfold survivors`.'
)
BEST_SURVIVOR = (
    " Of the replicas {}, the one to restore from is replica {}, whose log ends at entry {}."
)


def wait_for_batch(raft: Raft, linked: Collection[int]) -> str:
    """Return a message that names the absent members, if no leader can be elected without them
    because this replica has dropped an unreadable last batch of its journal (raft/doubt.py).
    Otherwise return ""."""
    absent = [id for id in sorted(raft.membership.electors) if id != raft.id and id not in linked]
    if not raft.is_in_doubt or not absent or raft.leader_id:
        return ""
    return DOUBT.format(raft.id, " or ".join(map(str, absent))) + _best_survivor(raft, linked)


def _best_survivor(raft: Raft, linked: Collection[int]) -> str:
    """Say which replica has the most up-to-date log, among this one and its linked peers that have
    no leader either.

    A peer that may not campaign reports an empty log, whatever it really has, so such peers are
    left out.
    """
    ends = {id: end for id, end in raft.log_ends.items() if id in linked and end.index}
    if raft.leader_id or not ends:
        return ""
    ends[raft.id] = LogEnd(raft.log.last_term, raft.log.last)
    ids = sorted(ends)
    best = max(ids, key=ends.__getitem__)
    return BEST_SURVIVOR.format(" and ".join(map(str, ids)), best, ends[best].index)


@define(eq=False)
class Standstill:
    """Notices a cluster that makes no progress. `poll` is called several times a second."""

    raft: Raft
    report: Callable[[dict[str, Any]], None]
    linked: Collection[int] = ()
    """The replicas to which this one has a link."""
    _seen: tuple[int, int] | None = field(default=None, init=False)
    """The commit index and the leader, unchanged since `_since_ns`."""
    _since_ns: int = field(default=0, init=False)
    _is_reported: bool = field(default=False, init=False)

    def poll(self, now_ns: int) -> None:
        """Warn once if there has been no progress for STANDSTILL_NS, though there should be."""
        raft = self.raft
        seen = raft.commit, raft.leader_id
        cause = self._cause()
        if seen != self._seen or not cause:
            self._seen, self._since_ns, self._is_reported = seen, now_ns, False
        elif not self._is_reported and now_ns - self._since_ns >= STANDSTILL_NS:
            self._is_reported = True
            self.report({"warning": self._warning(cause)})

    def _warning(self, cause: str) -> str:
        raft = self.raft
        if waiting := wait_for_batch(raft, self.linked):
            return waiting
        # A replica with a damaged journal may not know the other voters, and so cannot list them.
        if raft.is_damaged and raft.membership.electors == frozenset({raft.id}):
            return UNKNOWN_VOTERS
        voters = ", ".join(map(str, sorted(raft.membership.electors)))
        return f"{cause} {REMEDY.format(voters)}{_best_survivor(raft, self.linked)}"

    def _cause(self) -> str:
        """Return why progress is blocked, as far as this replica knows; empty if it is not."""
        raft = self.raft
        if raft.role is Role.LEADER:
            unavailable = self._unavailable_voters() if raft.commit < raft.log.last else []
            return f"Nothing can be committed: {', '.join(unavailable)}." if unavailable else ""
        if raft.waits_to_count:
            return (
                "This replica started with an empty disk, and does not count toward the quorum "
                f"until the leader, replica {raft.leader_id}, has reached a majority of the other "
                "voters."
            )
        leaderless = not raft.leader_id and raft.membership.electors and not raft.is_founding
        return "No leader is known here." if leaderless else ""

    def _unavailable_voters(self) -> list[str]:
        """Return the voters that cannot help the leader to commit, each with the reason."""
        raft = self.raft
        voters: list[str] = []
        for id in sorted(raft.membership.electors - {raft.id}):
            progress = raft.progress[id]
            if not progress.is_heard(raft.config.election_ticks):
                voters.append(f"replica {id} is not responding")
            elif progress.repairing:
                voters.append(f"replica {id} has lost its data")
        return voters
