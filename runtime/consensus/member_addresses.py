"""Keeps the membership's addresses current when members return at new ones, and tells clients.

The *gateway* is the process that owns the replica's sockets. A peer is *linked* while this replica
has a connection to it.

Each replica tells its linked peers where it listens (runtime/gateway/peers/handshake.py). If that
differs from the membership in the log, the leader proposes the new address, so that everyone learns
it.

A replica that starts at a new address and finds no leader reports that once: all the members may
have moved, and be unable to find each other.

Clients get the roster: the leader, and where the members serve them. The gateway passes on each
change (runtime/client/reconnecting/lookout.py). Each poll sends the roster again, so that the
gateway notices from its absence if consensus hangs.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...raft import Change, Raft, Refused, Role
from .._native import lib
from ..protocol.client_frames import Roster
from .leadership.election_timeout import ElectionTimeout
from .peer_messages import PeerMessages

LOST_NS = 3_000_000_000
"""How long a replica with a new address waits for a leader before it advises the operator."""


@define(eq=False)
class MemberAddresses:
    """Updates the members' addresses. `poll` is called several times a second."""

    raft: Raft
    peers: PeerMessages
    own: str
    """Where this replica listens for others."""
    report: Callable[[dict[str, Any]], None]
    election_timeout: ElectionTimeout
    _lost_since_ns: int | None = field(default=None, init=False)
    _is_reported: bool = field(default=False, init=False)

    def poll(self, now_ns: int) -> None:
        """On the leader, update the addresses. Elsewhere, report when the peers are unreachable."""
        raft = self.raft
        self.publish_roster()
        if raft.role is Role.LEADER:
            self._update_addresses()
        if raft.leader_id or not raft.is_member:
            self._lost_since_ns = None
        elif self._lost_since_ns is None:
            self._lost_since_ns = now_ns
        elif not self._is_reported and now_ns - self._lost_since_ns >= LOST_NS:
            self._is_reported = True
            listed = self.peers.addresses().get(raft.id, self.own)
            if listed != self.own:
                self.report({"notice": _advice(raft.id, listed, self.own)})

    def publish_roster(self) -> None:
        """Give the gateway the roster. If the ring is full, the next poll tries again."""
        raft, serves, send = self.raft, self.peers.serves, self.peers.send
        members = {id: serves.get(id, "") for id in sorted(raft.membership.members)}
        election_ms = self.election_timeout.current_ms
        roster = Roster(raft.term, self._leader(), election_ms, members)
        frame = roster.encode(min(lib.WIRE_ROSTER_BYTES_MAX, send.slot_bytes_max))
        send.write(frame + bytes(-len(frame) % 8))

    def _leader(self) -> int:
        """Return the leader's id for the roster, or 0 if clients should not rely on any."""
        raft, config = self.raft, self.raft.config
        if raft.role is not Role.LEADER:
            # Name the leader only while there is a link to it. A learner that is cut off never
            # campaigns, so it would otherwise name the old leader forever.
            return raft.leader_id if raft.leader_id in self.peers.serves else 0
        # A leader that is cut off steps down long after its successor is elected. So it stops
        # naming itself as soon as it misses a majority, and its subscribers can look for the new
        # leader.
        ticks = max(config.election_ticks // 2, 2 * config.heartbeat_ticks)
        silent = {id for id, progress in raft.progress.items() if progress.is_silent(ticks)}
        voters = raft.membership.voters
        return raft.id if 2 * len(voters - silent) > len(voters) else 0

    def _update_addresses(self) -> None:
        """Propose a change of the membership, if a member reports another address than is known."""
        raft, known = self.raft, self.peers.addresses()
        reported = {**self.peers.listens, raft.id: self.own}
        moved = {
            id: reported[id]
            for id in raft.membership.members & reported.keys()
            if reported[id] and reported[id] != known.get(id)
        }
        if not moved:
            return
        # Name every member's address, and not only the new ones. The initial members' addresses are
        # not in the log until the first such change records them.
        addresses = {id: address.encode() for id, address in (known | moved).items()}
        change = Change(
            move={id: addresses[id] for id in raft.membership.members & addresses.keys()}
        )
        if isinstance(raft.change(change), Refused):
            return  # Another change is in progress; retry at the next poll.
        for id, address in moved.items():
            before = f", and no longer at {known[id]}" if id in known else ""
            self.report({"notice": f"Replica {id} is at {address}{before}."})


def _advice(id: int, listed: str, own: str) -> str:
    return (
        f"Replica {id} was at {listed} and is now at {own}, and has found no leader yet. It "
        "rejoins as soon as it reaches one of the others. If their addresses have changed too, "
        "start each with --member ID=HOST:PORT for every member, as at the cluster's first start."
    )
