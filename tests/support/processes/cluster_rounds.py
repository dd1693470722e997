"""Wipes the disks of real replicas, in situations where only Raft's rule for wiped disks protects
acknowledged commands.

    PYTHONPATH=tests/support python -m processes.cluster_rounds [--seconds S] [--seed N]

In each round the leader is paused (SIGSTOP), the others elect a new one, and clients get answers.
Then an initial member that acknowledged those commands loses its disk and restarts. The deposed
leader resumes (SIGCONT), usually while no replica that knows the newer term is running, and a
client that knows only this leader sends it commands. Between rounds, a paused member is removed and
another one joins; the removed member then resumes, unaware of its removal. Other clients keep
working throughout (cluster_load.py).

Each history uses a new cluster, which runs for HISTORY_S or until no initial member is left to
wipe. At the end, every acknowledged command must have been applied exactly once, the clients'
histories must be linearizable, and all replicas must have the same digest. The seed is printed; it
determines what happens, but not the exact timing.
"""

import argparse
import asyncio
import contextlib
import random
import shutil
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "apps"))

from counting import Add, Read, Total

from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.errors import LeftfoldError
from processes.cluster import Cluster
from processes.cluster_load import Load, load, progress
from processes.replica import DEADLINE_S, wait_until

HISTORY_S = 90.0
ELECTION_MS = 2000
"""A resumed deposed leader believes that it leads for at least this long, so that the wiped replica
receives its messages."""
ASK_DEADLINE_S = 5.0
"""How long a client sends commands to a deposed leader."""
MEMBERS_MAX = 8
"""The most members that a cluster can have over its lifetime; clients know all their addresses."""


class Rounds:
    """One cluster, and the faults injected into it."""

    def __init__(self, running: Cluster, workload: Load, rng: random.Random) -> None:
        self.running, self.workload, self.random = running, workload, rng
        self.members = set(running.initial_members)
        self.removed = 0
        """The most recently removed replica, which is unaware of its removal; 0 if there is
        none."""
        self.asked = self.acknowledged = 0
        """The sums of the amounts sent to one total, and of those acknowledged. Each amount is a
        different power of two, so a sum identifies the amounts in it."""
        self.counts: Counter[str] = Counter()

    @property
    def initial_members(self) -> set[int]:
        """The members that can be restarted with an empty directory."""
        return self.members & self.running.initial_members.keys()

    def round(self) -> None:
        """Run one round, as described in the module docstring."""
        running, rng = self.running, self.random
        deposed = running.leader(self.members)
        running.pause(deposed)
        others = self.members - {deposed}
        running.leader(others)
        self.counts["deposed leaders"] += 1
        progress(self.workload, rng.choice([1, 30]))
        self.add(*others)
        emptied = rng.choice(sorted(self.initial_members & others or {0}))
        if emptied:
            self.empty(emptied)
        for id in sorted(others - {emptied}):
            if rng.random() < 0.8:
                running.pause(id)
        if emptied:  # The deposed leader soon steps down if it receives no messages.
            wait_until(lambda: self.responds(emptied), "the wiped replica responds", running.output)
        running.resume(deposed)
        if rng.random() < 0.3:  # This is refused, or starts and never completes.
            with contextlib.suppress(LeftfoldError, OSError):
                running.members(deposed, operation="remove", id=emptied or min(others))
        self.counts["answers of a deposed leader"] += self.add(deposed)
        for id in sorted(running.paused):
            running.resume(id)
        self.settle()

    def responds(self, id: int) -> bool:
        """Whether this replica's consensus process responds."""
        with contextlib.suppress(LeftfoldError, OSError):
            return bool(self.running.status(id))
        return False

    def empty(self, id: int) -> None:
        """Delete the replica's directory, and restart it as on its first start."""
        running = self.running
        running.kill(id)
        shutil.rmtree(running.path(id))
        running.bootstrap(id)
        running.start(id)
        self.counts["emptied disks"] += 1

    def replace(self) -> None:
        """Remove a paused follower, and let another replica join in its place."""
        running = self.running
        leader = running.leader(self.members)
        follower = self.random.choice(sorted(self.members - {leader}))
        running.pause(follower)
        running.members(leader, operation="remove", id=follower)
        self.members.discard(follower)
        self.settle()
        self.members.add(running.join(running.leader(self.members)))
        self.settle()
        self.forget_removed()
        self.removed = follower
        running.resume(follower)
        self.counts["replaced members"] += 1

    def forget_removed(self) -> None:
        """Kill the replica that an earlier round removed."""
        if self.removed:
            self.running.replicas.pop(self.removed).end()
        self.removed = 0

    def settle(self) -> None:
        """Wait until the membership is as expected, and every member runs and votes."""
        running = self.running

        def is_settled() -> bool:
            with contextlib.suppress(LeftfoldError, OSError):
                membership = running.members(running.leader(self.members))
                kinds = {member["id"]: member["kind"] for member in membership["members"]}
                if membership["settled"]:
                    self.members = set(kinds)
                    return set(kinds.values()) == {"voter"}
            return False

        wait_until(is_settled, "the members are settled", running.output)
        for id in self.members - running.paused:  # A removed replica may run, but has no links.
            running.replicas[id].wait_for("ready")
        progress(self.workload, 10)

    def add(self, *ids: int) -> bool:
        """Send one more command to these replicas, as a client that knows no others; returns
        whether it was acknowledged."""
        amount = self.asked + 1
        self.asked += amount
        to = [self.running.serves[id] for id in ids]

        async def ask() -> None:
            async with Client.connect(to, connect_s=ASK_DEADLINE_S) as client:
                await client.ask("rounds", Add(amount), deadline_s=ASK_DEADLINE_S)

        try:
            asyncio.run(ask())
        except LeftfoldError:
            return False
        self.acknowledged += amount
        return True

    def check(self) -> None:
        """Assert that every acknowledged command was applied, and none that no client sent."""

        async def read() -> int:
            async with Client.connect(self.running.addresses, connect_s=DEADLINE_S) as client:
                total: Total = await client.query("rounds", Read(), deadline_s=DEADLINE_S)
                return total.value

        value = asyncio.run(read())
        assert value & self.acknowledged == self.acknowledged, "an acknowledged command is lost"
        assert value | self.asked == self.asked, "a command was applied twice"


def history(directory: Path, seed: int, seconds: float) -> Counter[str]:
    """Run one cluster for `seconds`, and for at least one round; returns its event counts."""
    running = Cluster(directory, "cells:app", election_ms=ELECTION_MS, heartbeat_ms=100)
    for id in range(len(running.initial_members) + 1, MEMBERS_MAX + 1):
        running.assign_ports(id)
    try:
        running.start_all()
        to = ",".join(f"{host}:{port}" for host, port in running.addresses)
        with load(to, directory / "history.jsonl", clients=4, seed=seed) as workload:
            progress(workload)
            rounds = Rounds(running, workload, random.Random(seed))
            until_s = time.monotonic() + seconds
            while rounds.initial_members:
                rounds.round()
                if time.monotonic() >= until_s:
                    break
                if rounds.random.random() < 0.4 and max(running.replicas) < MEMBERS_MAX:
                    rounds.replace()
            rounds.forget_removed()
            report = workload.finish()
        report.check()
        rounds.check()
        for id in running.replicas.keys() - rounds.members:
            running.replicas.pop(id).end()
        running.agree()
        rounds.counts["answered commands and queries"] = report.answered
        return rounds.counts
    finally:
        running.end()


def campaign(seconds: float, seed: int) -> Counter[str]:
    """Run histories with consecutive seeds; returns their combined event counts."""
    counts: Counter[str] = Counter()
    until_s = time.monotonic() + seconds
    while (left_s := until_s - time.monotonic()) > 0:
        print(f"history of seed {seed}, {left_s:.0f} s left", flush=True)
        with tempfile.TemporaryDirectory(prefix="leftfold-rounds-") as name:
            counts += history(Path(name), seed, min(left_s, HISTORY_S))
        counts["histories"] += 1
        seed += 1
    return counts


def main() -> int:
    parser = argparse.ArgumentParser(description="Real replicas whose disks are wiped.")
    parser.add_argument("--seconds", type=float, default=1800.0)
    parser.add_argument("--seed", type=int, default=random.randrange(2**32))
    arguments = parser.parse_args()
    for name, count in sorted(campaign(arguments.seconds, arguments.seed).items()):
        print(f"  {count:9,}  {name}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
