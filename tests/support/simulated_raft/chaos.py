"""Runs random histories of a simulated cluster: each seed is one history, and safety is checked
after every step.

The faults are lost, duplicated and reordered messages, partitions, clock drift, crashes, disks that
lose or tear unsynced writes, damaged logs and wiped disks. Histories also include snapshots,
compaction, membership changes, leadership transfers and reads. At the end `heal` removes all
faults, and the replicas must agree.
"""

import random
from typing import Any

from attrs import evolve

from leftfold.raft import Change, InstallSnapshot, Message, Refused, Role
from simulated_raft.cluster import SimulatedCluster, SimulatedReplica

REPLICAS_MAX = 9
FLIP_PROBABILITY = 0.01


def is_intact(replica: SimulatedReplica) -> bool:
    disk = replica.disk
    is_repairing = replica.raft is not None and replica.raft.is_damaged
    return not (disk.damage or is_repairing or (disk.has_dropped and disk.doubt))


class Chaos:
    """Chooses which replica acts next, and what the network does to messages."""

    def __init__(self, seed: int) -> None:
        rng = self.random = random.Random(seed)
        # With small limits, windows fill up, bodies are evicted, and proposals are refused.
        tight = rng.random() < 0.5
        limits: dict[str, Any] = (
            {
                "recent_bytes_max": 40,
                "append_bytes_max": 12,
                "appends_in_flight_max": 2,
                "entries_in_flight_bytes_max": 30,
                "unapplied_entries_max": 12,
                "unapplied_bytes_max": 40,
            }
            if tight
            else {}
        )
        limits["chunk_bytes_max"] = rng.choice([40, 200, 1000])
        limits["chunks_in_flight_bytes_max"] = limits["chunk_bytes_max"] * rng.choice([1, 3])
        self.cluster = SimulatedCluster(
            rng.choice([1, 2, 3, 3, 3, 5, 5]),
            seed,
            learners=rng.choice([0, 0, 1]),
            election_ticks=rng.choice([3, 5, 10]),
            **limits,
        )
        self.cut: set[frozenset[int]] = set()
        self.loss = rng.choice([0.0, 0.02, 0.1])
        self.duplication = rng.choice([0.0, 0.1])
        self.crashes = rng.choice([0.0, 0.002, 0.01])
        self.sync_probability = rng.choice([0.3, 1.0])
        self.burst = rng.choice([2, 4, 8])
        self.drift = rng.choice([1, 4, 12])
        self.snapshots = rng.choice([0.0, 0.02, 0.05])
        # A damaged replica does not vote until it is repaired. If the others were removed in the
        # meantime, no replica could lead. So a history has either damaged disks or membership
        # changes, not both.
        self.changes = rng.choice([0.0, 0.005, 0.02])
        self.damages = rng.random() < 0.5 and not self.changes and len(self.cluster.voters) >= 3
        self.proposed = 0

    @property
    def ids(self) -> list[int]:
        return list(self.cluster.replicas)

    def up(self) -> list[int]:
        return [id for id, replica in self.cluster.replicas.items() if replica.raft is not None]

    def run(self, steps: int) -> None:
        for _ in range(steps):
            self.step()
        self.heal()

    def step(self) -> None:
        cluster, rng = self.cluster, self.random
        down = [id for id in self.ids if cluster.replicas[id].raft is None]
        if down and rng.random() < 0.03:
            cluster.restart(rng.choice(down))
        up = self.up()
        if not up:
            return
        if rng.random() < self.crashes:
            self.crash_one()
            return
        id = rng.choice(up)
        if rng.random() < self.snapshots:
            self.snapshot_or_compact(id)
            return
        if rng.random() < self.changes:
            self.change_members(id)
            return
        roll = rng.random()
        if roll < 0.002:
            cluster.raft(id).suspect_leader()
        elif roll < 0.22:
            # Clocks drift: one runs ahead of the others, so its election timeout may expire early.
            for _ in range(rng.choice([1, 1, 1, 2, self.drift])):
                cluster.tick(id)
        elif roll < 0.60:
            for _ in range(self.burst):
                self.deliver_one()
        elif roll < 0.70:
            leader = cluster.leader
            # Usually the newest leader, sometimes one that does not know that it was deposed.
            target = id if leader is None or rng.random() < 0.2 else leader
            for _ in range(rng.choice([1, 1, 4])):
                self.proposed += 1
                cluster.propose(target, b"%d" % self.proposed)
        elif roll < 0.74:
            # Ask every replica that believes that it leads, even if it was deposed.
            for other in self.up():
                if cluster.raft(other).role is Role.LEADER:
                    cluster.read(other)
        elif roll < 0.742:
            cluster.transfer(id if cluster.leader is None else cluster.leader, rng.choice(self.ids))
        elif roll < 0.88:
            pending = len(cluster.replicas[id].disk.pending)
            if pending and rng.random() < self.sync_probability:
                cluster.sync(id, rng.randint(1, pending))
        elif roll < 0.93:
            cluster.apply(id)
        elif roll < 0.95:
            for other in up:
                cluster.check(other, damaged=rng.random() < 0.2)
        elif roll < 0.985:
            cluster.fetch(id)
        else:
            self.repartition()

    def deliver_one(self) -> None:
        wire, rng = self.cluster.wire, self.random
        if not wire:
            return
        # Usually the oldest message, sometimes a random one.
        position = 0 if rng.random() < 0.7 else rng.randrange(len(wire))
        message = wire[position]
        if rng.random() >= self.duplication:
            del wire[position]
        if rng.random() < self.loss or frozenset((message.source, message.target)) in self.cut:
            return
        self.cluster.deliver(self.flip(message))

    def flip(self, message: Message) -> Message:
        """Occasionally flip a bit in a snapshot chunk."""
        if not isinstance(message, InstallSnapshot) or not message.chunk:
            return message
        if self.random.random() >= FLIP_PROBABILITY:
            return message
        at = self.random.randrange(len(message.chunk))
        chunk = bytearray(message.chunk)
        chunk[at] ^= 1 << self.random.randrange(8)
        return evolve(message, chunk=bytes(chunk))

    def crash_one(self) -> None:
        rng, id = self.random, self.random.choice(self.up())
        disk = self.cluster.replicas[id].disk
        whole = rng.randint(0, len(disk.pending))
        torn = None
        if len(disk.pending) > whole and rng.random() < 0.5:
            torn = rng.randint(-1, len(disk.pending[whole].entries))
        self.cluster.crash(id, whole, torn)
        healthy = all(map(is_intact, self.cluster.replicas.values()))
        newest = disk.newest
        first_uncovered = disk.first if newest is None else max(disk.first, newest.index + 1)
        # Damage no disk until something is committed: an operator would just recreate the cluster.
        can_damage = bool(self.cluster.committed) and disk.last >= first_uncovered
        if self.damages and healthy and can_damage and rng.random() < 0.3:
            self.cluster.damage_entry(id, rng.randint(first_uncovered, disk.last))
        elif self.damages and healthy and can_damage and rng.random() < 0.5:
            first = rng.randint(first_uncovered, disk.last)
            disk.drop_last_batch(first, has_header=rng.random() < 0.7)
        elif self.damages and healthy and rng.random() < 0.2:
            self.cluster.wipe(id)

    def snapshot_or_compact(self, id: int) -> None:
        if self.random.random() < 0.5:
            self.cluster.snapshot(id)
        else:
            newest = self.cluster.replicas[id].disk.newest
            if newest is not None:
                keep = self.random.choice([0, 0, 3, 20])
                self.cluster.compact(id, newest.index + 1 - keep)

    def change_members(self, id: int) -> None:
        cluster, rng = self.cluster, self.random
        leader = cluster.leader if cluster.leader is not None and rng.random() < 0.9 else id
        membership = cluster.raft(leader).membership
        voters, learners = sorted(membership.voters), sorted(membership.learners)
        new = membership.last_id + 1
        if not voters:
            return
        kind = rng.random()
        if kind < 0.35 and new <= REPLICAS_MAX and len(membership.members) < 6:
            change = Change(add={new: b""}, promote=[new] if rng.random() < 0.7 else [])
        elif kind < 0.5 and learners:
            change = Change(promote=[rng.choice(learners)])
        elif kind < 0.6 and learners:
            change = Change(remove=[rng.choice(learners)])
        elif kind < 0.7 and len(voters) > 3 and new <= REPLICAS_MAX:
            change = Change(add={new: b""}, promote=[new], remove=rng.sample(voters, 2))
        else:
            change = Change(remove=[rng.choice(voters)])
        result = cluster.change(leader, change)
        if not isinstance(result, Refused):
            for added, _ in change.add:
                if added not in cluster.replicas:
                    cluster.join(added)

    def repartition(self) -> None:
        rng, ids = self.random, self.ids
        side = {id for id in ids if rng.random() < 0.5}
        if self.cluster.leader is not None and rng.random() < 0.5:
            side = {self.cluster.leader, rng.choice(ids)}
        self.cut = (
            set()
            if rng.random() < 0.7
            else {frozenset((a, b)) for a in side for b in ids if b not in side}
        )

    def heal(self) -> None:
        """Remove all faults: the cluster must elect a leader, commit, and agree within a bounded
        number of steps."""
        cluster = self.cluster
        self.cut.clear()
        for id in self.ids:
            if cluster.replicas[id].raft is None:
                cluster.restart(id)
        index = None
        for _ in range(600):
            for id in self.ids:
                cluster.tick(id)
            cluster.settle()
            leader = cluster.leader
            if leader is None:
                continue
            raft = cluster.raft(leader)
            membership = raft.membership
            settled = raft.commit >= raft.membership_index and not membership.outgoing
            if index is None and settled and not membership.joining:
                index = cluster.propose(leader, b"last")
            if index is not None and self.agrees(membership.members, index):
                return
        raise AssertionError("the healed cluster does not commit")

    def agrees(self, members: frozenset[int], index: int) -> bool:
        replicas = [self.cluster.replicas[id] for id in sorted(members)]
        return (
            all(len(replica.applied) >= index for replica in replicas)
            and len({tuple(replica.applied[:index]) for replica in replicas}) == 1
            and all(replica.disk.damage is None for replica in replicas)
        )


class ChaosAtBootstrap(Chaos):
    """A history that ends at the first commit, and crashes mostly between an election and that
    commit. Uniform histories pass through this window once, and rarely crash in it."""

    def run(self, steps: int) -> None:
        self.loss = self.random.choice([0.1, 0.3])
        for _ in range(steps):
            if self.cluster.committed:
                break
            self.crashes = 0.002 if self.cluster.leader is None else 0.1
            self.step()
        self.heal()
