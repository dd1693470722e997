"""Compares the whole state of the replicas, at CHECK entries that the leader puts into the log.

A *digest* is a checksum, and *outputs* are replies and events. A `Verdict` (outputs.py) says at
which entry which replicas differ.

Corrupt state goes unnoticed until an output depends on it. So the leader proposes a CHECK
from time to time (monitor.py). Every replica that applies it forks a child that computes a digest of
the state after that entry (runtime/logic/digest_child.py). Followers send the digest to the leader,
and the majority decides as it does over outputs (outputs.py). A replica has no digest if it was
still computing an earlier one, if its fork failed, or if it replayed the entry or received a
snapshot that covers it. It then sends nothing, and takes part in the next CHECK, which the leader
may propose early (settlement.py).
"""

from collections.abc import Set as AbstractSet

from attrs import define, field

from ....raft import Raft, Role
from ...protocol.digests import StateDigest
from .outputs import Verdict, concerns, judge, may_answer

CHECKS_KEPT = 16


@define(eq=False)
class StateChecks:
    """The digests of the last CHECKS_KEPT checks."""

    raft: Raft
    proposed: int = field(default=0, init=False)
    """The index of this leader's newest CHECK."""
    own: dict[int, int] = field(factory=dict[int, int], init=False)
    """The digests of this replica's state, by the index of the CHECK entry."""
    peers: dict[int, dict[int, int]] = field(factory=dict[int, dict[int, int]], init=False)
    """The digests of peers, by entry and peer."""
    unsent: list[int] = field(factory=list[int], init=False)
    """The entries whose digests were not sent to the leader yet."""
    _settled: int = field(default=0, init=False)
    """Digests of entries before this one no longer matter, even if they arrive only now."""

    def digested(self, index: int, digest: int) -> None:
        """Add a digest of this replica's own state."""
        if index < self._settled:
            return
        self.own[index] = digest
        self.unsent.append(index)
        _trim(self.own)

    def next_unsent(self) -> StateDigest | None:
        """Return the next digest for the leader, or None."""
        raft = self.raft
        if not self.unsent or raft.role is not Role.FOLLOWER or not raft.leader_id:
            return None
        index = self.unsent.pop(0)
        return StateDigest(raft.id, raft.leader_id, raft.term, index, self.own.get(index, 0))

    def received(self, message: StateDigest) -> None:
        """Take a peer's digest. Only a leader compares, and only at entries that its log has."""
        if self.raft.role is not Role.LEADER or message.index > self.raft.log.last:
            return
        self.peers.setdefault(message.index, {})[message.source] = message.digest
        _trim(self.peers)

    def poll(self, *, newest: bool = False) -> Verdict | None:
        """Return the verdict on the first entry where two replicas' states differ, or on the
        newest, if there are enough digests for one."""
        for index in sorted(self.own.keys() & self.peers.keys(), reverse=newest):
            digests = {self.raft.id: self.own[index]} | self.peers[index]
            if len(set(digests.values())) > 1:
                verdict = judge(self.raft, index, digests, of_state=True)
                # Without a verdict, or if the replica that differs has stopped, look at later
                # entries: a missing digest may never arrive.
                if verdict is not None and concerns(self.raft, verdict):
                    return verdict
        return None

    def is_outdated(self, verdict: Verdict) -> bool:
        """Return whether a later CHECK found equal digests on all of the verdict's replicas that
        still answer."""
        peers = [id for id in verdict.digests if id != self.raft.id and may_answer(self.raft, id)]
        return bool(peers) and any(
            all(self.peers.get(index, {}).get(peer) == digest for peer in peers)
            for index, digest in self.own.items()
            if index > verdict.index
        )

    def has_digests_since(self, first: int, peers: AbstractSet[int]) -> bool:
        """Return whether this replica and all `peers` have a digest of the same CHECK, at entry
        `first` or later."""
        return any(
            index >= first and peers <= self.peers.get(index, {}).keys() for index in self.own
        )

    def settle(self, index: int) -> None:
        """Forget the comparisons before this entry."""
        self._settled = index
        for digests in (self.own, self.peers):
            for older in [at for at in digests if at < index]:
                del digests[older]
        self.unsent = [at for at in self.unsent if at >= index]

    def forget(self) -> None:
        """Forget the peers' digests, since the role of this replica has changed. Its own are sent
        again, to the new leader."""
        self.peers.clear()
        self.proposed = 0  # The CHECK may never be committed.
        self.unsent = sorted(self.own)


def _trim(checks: dict[int, int] | dict[int, dict[int, int]]) -> None:
    for index in sorted(checks)[:-CHECKS_KEPT]:
        del checks[index]
