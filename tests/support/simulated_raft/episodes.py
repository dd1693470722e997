"""Runs random histories of a simulated cluster, made of episodes that could lose an acknowledged
entry.

    write       the leader acknowledges entries with some of the members
    depose      the leader is paused, and the others elect a new one
    wake        a deposed leader resumes, and only some members receive its messages
    empty       a disk that has the last acknowledged entry is wiped, or part of its log is damaged
    change      members are removed, added or replaced while others are disconnected
    stumble     some messages arrive, some writes reach the disk, and a replica crashes
    late        messages that were sent long ago arrive
    late_votes  a candidate has one vote and its other requests are delayed; meanwhile that voter's
                disk is wiped, and then that of another member, which crashes before it catches up
    compact     logs are compacted up to a snapshot

At any moment one group of replicas is running and connected; all others are paused. cluster.py
checks safety after each step: an acknowledged entry is never lost, and each index has only one
entry. Liveness is checked separately at the end, with all replicas running: if a majority has lost
nothing, the members must agree.

A few episodes in a small cluster find in seconds what uniformly random steps (chaos.py) miss
in thousands of histories.
"""

import random
from collections.abc import Iterable
from typing import Any

from leftfold.raft import Change, Membership, Refused, Role, TimeoutNow
from leftfold.raft.quorum import won
from simulated_raft.cluster import SimulatedCluster

ELECTION_TICKS = 5
EPISODES = 14
REPLICAS_MAX = 9
WEIGHTS = {
    "write": 4,
    "depose": 4,
    "wake": 5,
    "empty": 4,
    "change": 2,
    "stumble": 2,
    "late": 2,
    "compact": 1,
    "late_votes": 2,
}
OFTEN_NEXT = {"write": ["depose"], "depose": ["depose", "empty"], "empty": ["wake"]}
"""The most dangerous successors of an episode; half the time, the next episode is one of these."""


class Episodes:
    """One history, determined by its seed."""

    def __init__(self, seed: int) -> None:
        rng = self.random = random.Random(seed)
        limits: dict[str, Any] = {"append_bytes_max": 1} if rng.random() < 0.5 else {}
        size = rng.choice([3, 3, 3, 4, 5, 5, 5])
        self.cluster = SimulatedCluster(size, seed, election_ticks=ELECTION_TICKS, **limits)
        self.group = frozenset(self.cluster.replicas)
        self.written = 0

    def run(self, episodes: int = EPISODES) -> None:
        """Start the cluster, run this many episodes, and end with all replicas running."""
        self.elect(self.group)
        self.write()
        name = "write"
        for _ in range(episodes):
            [drawn] = self.random.choices(list(WEIGHTS), list(WEIGHTS.values()))
            often = self.random.choice(OFTEN_NEXT.get(name, [drawn]))
            name = often if self.random.random() < 0.5 else drawn
            self.cluster.trace(f"-- {name}")
            getattr(self, name)()
        self.cluster.trace("-- all replicas are running")
        self.heal()

    # The episodes

    def write(self) -> None:
        leader = self.leader()
        if leader is not None:
            for _ in range(self.random.choice([1, 1, 2])):
                self.written += 1
                self.cluster.propose(leader, b"%d" % self.written)
            self.run_for(self.group, self.random.choice([0, 1, 1, 2]))

    def depose(self) -> None:
        cluster, rng = self.cluster, self.random
        newest = cluster.leader
        if newest is None:
            return
        deposed = self.deposed()
        others = sorted(self.up() - {newest})
        self.elect(frozenset(id for id in others if rng.random() < (0.2 if id in deposed else 0.9)))
        self.write()

    def wake(self) -> None:
        """Resume a deposed leader. Its messages reach wiped members, and mostly those others that
        do not know the newer term. Several deposed leaders resume in the order of their terms."""
        cluster, rng = self.cluster, self.random
        for leader in self.deposed():
            receivers = {leader}
            for id in sorted(self.up()):
                raft = cluster.raft(id)
                has_newer_term = raft.term > cluster.raft(leader).term
                if raft.is_damaged or rng.random() < (0.1 if has_newer_term else 0.8):
                    receivers.add(id)
            cluster.counts["resumed deposed leaders"] += 1
            self.run_for(receivers, rng.choice([1, 2, 2, 4]))
            if rng.random() < 0.5 and cluster.raft(leader).role is Role.LEADER:
                cluster.read(leader)
                self.run_for(self.group, 1)
            self.write()
            if rng.random() < 0.5:
                self.write()

    def empty(self) -> None:
        """Wipe the disks of at most a minority of the members, or one of two; otherwise the entry
        might be lost from every disk."""
        cluster, rng = self.cluster, self.random
        last = max(cluster.committed)
        term = cluster.committed[last].term
        replicas = cluster.replicas.values()
        lost = sum(replica.disk.damage is not None for replica in replicas)
        members = len(self.membership().voters)
        holders = [
            replica.id
            for replica in replicas
            if replica.raft is not None and not replica.joining and replica.disk.holds(last, term)
        ]
        if not holders or lost >= max((members - 1) // 2, members == 2):
            return
        self.lose(rng.choice(holders))

    def lose(self, id: int) -> None:
        """Wipe a replica's disk, or damage part of its log."""
        cluster, rng = self.cluster, self.random
        disk = cluster.replicas[id].disk
        first_uncovered = (
            disk.first if disk.newest is None else max(disk.first, disk.newest.index + 1)
        )
        if rng.random() < 0.3 and first_uncovered <= disk.last:
            cluster.crash(id)
            cluster.damage_entry(id, rng.randint(first_uncovered, disk.last))
            cluster.restart(id)
        else:
            cluster.empty(id)

    def change(self) -> None:
        cluster, rng, leader = self.cluster, self.random, self.leader()
        if leader is None:
            return
        membership = cluster.raft(leader).membership
        voters, new = sorted(membership.voters), membership.last_id + 1
        disconnected = [id for id in voters if id not in self.group] or voters
        add = {new: b""} if new <= REPLICAS_MAX and rng.random() < 0.6 else {}
        remove = [rng.choice(disconnected)] if rng.random() < 0.6 else []
        result = cluster.change(leader, Change(add=add, promote=add, remove=remove))
        if not isinstance(result, Refused):
            for id in (
                add.keys() - cluster.replicas.keys()
            ):  # A deposed leader may have used the same id.
                cluster.join(id)
            self.run_for(self.group | add.keys(), rng.choice([0, 1, 3, 6]))

    def stumble(self) -> None:
        cluster, rng, ids = self.cluster, self.random, sorted(self.group & self.up())
        if not ids:
            return
        leader = self.leader()
        if leader is not None and rng.random() < 0.5:
            cluster.transfer(leader, rng.choice(ids))
        for _ in range(rng.randrange(20)):
            id = rng.choice(ids)
            roll = rng.random()
            if roll < 0.2:
                cluster.tick(id)
            elif roll < 0.5:
                cluster.sync(id, min(1, len(cluster.replicas[id].disk.pending)))
            elif cluster.wire:
                message = cluster.wire.pop(rng.randrange(len(cluster.wire)))
                if message.target in ids:
                    cluster.deliver(message)
                else:
                    cluster.undelivered.append(message)
        if rng.random() < 0.5:
            cluster.crash(id := rng.choice(ids))
            cluster.restart(id)

    def late(self) -> None:
        cluster, rng = self.cluster, self.random
        for _ in range(rng.choice([1, 3, 6])):
            waiting = cluster.from_wiped if rng.random() < 0.5 else cluster.undelivered
            if waiting:
                cluster.deliver(waiting.pop(-1 - rng.randrange(min(len(waiting), 30))))
        self.run_for(self.group, 0)

    def late_votes(self) -> None:
        cluster, rng, leader = self.cluster, self.random, self.leader()
        lost = [id for id in sorted(self.up()) if cluster.raft(id).is_damaged]
        founders = [id for id in sorted(self.up() & cluster.voters) if id != leader]
        if leader is None or lost or len(founders) < 4:
            return
        candidate, voter, second = rng.sample(founders, 3)
        self.run_for(self.up(), 1)
        cluster.transfer(leader, candidate)
        timeouts = [message for message in cluster.wire if isinstance(message, TimeoutNow)]
        cluster.wire.clear()
        for message in timeouts:
            cluster.deliver(message)
        cluster.sync(candidate)
        requests, cluster.wire = cluster.wire, []

        def deliver(target: int) -> None:
            for message in requests:
                if message.target == target:
                    cluster.deliver(message)
            cluster.settle(frozenset({candidate, target}))

        deliver(voter)
        self.lose(voter)
        self.run_for(self.up() - {candidate}, ELECTION_TICKS + 1)
        if rng.random() < 0.3:
            self.write()
        if any(cluster.raft(id).is_damaged for id in self.up()):
            return
        self.lose(second)
        for _ in range(20):  # Until its durable log is as long as the candidate's.
            if cluster.raft(second).durable >= cluster.raft(candidate).log.last:
                break
            cluster.run_for(self.group, 1, hung=second)
            cluster.sync(second, min(1, len(cluster.replicas[second].disk.pending)))
        for _ in range(3):
            cluster.propose(leader, b"more")
            cluster.run_for(self.group, 1, hung=second)
        cluster.crash(second)
        cluster.restart(second)
        deliver(second)

    def compact(self) -> None:
        for id in sorted(self.group & self.up()):
            if self.random.random() < 0.7:
                self.cluster.snapshot(id)
                self.cluster.compact(id)

    # Building blocks of episodes

    def up(self) -> frozenset[int]:
        replicas = self.cluster.replicas.values()
        return frozenset(replica.id for replica in replicas if replica.raft is not None)

    def deposed(self) -> list[int]:
        """The replicas that still consider themselves leaders of an earlier term, the oldest
        first."""
        cluster = self.cluster
        leading = [id for id in sorted(self.up()) if cluster.raft(id).role is Role.LEADER]
        return sorted(leading, key=lambda id: cluster.raft(id).term)[:-1]

    def leader(self) -> int | None:
        """The leader of the highest term among the running replicas."""
        cluster = self.cluster
        leading = [id for id in self.group & self.up() if cluster.raft(id).role is Role.LEADER]
        return max(leading, key=lambda id: cluster.raft(id).term) if leading else None

    def membership(self) -> Membership:
        """The membership in the most advanced log."""
        rafts = [self.cluster.raft(id) for id in sorted(self.up())]
        return max(rafts, key=lambda raft: (raft.log.last_term, raft.log.last)).membership

    def run_for(self, ids: Iterable[int], ticks: int) -> None:
        """Run only these replicas from now on, and advance their clocks."""
        self.group = frozenset(ids) & self.up()
        if self.group:
            self.cluster.settle(self.group)
            self.cluster.run_for(self.group, ticks)

    def elect(self, ids: frozenset[int]) -> None:
        """Advance the clocks of these replicas until one of them leads, if they can elect one."""
        for _ in range(8 * ELECTION_TICKS):
            self.run_for(ids, 1)
            if self.leader() is not None:
                return

    def heal(self) -> None:
        """Run all replicas, checking safety throughout. If a majority has lost nothing, the members
        must agree."""
        cluster = self.cluster
        all_ids = frozenset(cluster.replicas)
        index = None
        for _ in range(25 * ELECTION_TICKS):
            self.run_for(all_ids, 1)
            leader = cluster.leader
            if leader is None:
                continue
            raft = cluster.raft(leader)
            if index is None and raft.commit == raft.log.last:
                index = cluster.propose(leader, b"last")
            members = [cluster.replicas[id] for id in sorted(raft.membership.members)]
            if (
                index is not None
                and all(len(replica.applied) >= index for replica in members)
                and not any(replica.disk.damage for replica in members)
            ):
                assert all(
                    replica.applied[:index] == members[0].applied[:index] for replica in members
                )
                cluster.counts["healed"] += 1
                return
        intact = {id for id in all_ids if not cluster.raft(id).is_damaged}
        assert not won(self.membership().quorum, intact), (
            "a majority is intact, but the cluster is stuck"
        )
        cluster.counts["not healed, no intact majority"] += 1
