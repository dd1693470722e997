"""A cluster of three real replicas serves clients, and loses no acknowledged command when its leader
is killed.

The load updates many counters at once, each with one command in flight. The answer to the n-th
command contains n and the sum of all n amounts, so a lost or repeated command shows in the next
answer.
"""

import asyncio
import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from apps.counting import Add, Read, Total
from processes.cluster import STEADY, Cluster, cluster
from processes.replica import DEADLINE_S, RunningReplica, replica, wait_until

from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.tools.cli import call

KEYS = 12


class Load:
    """Adds to counters from a background thread, through one client that knows all addresses."""

    def __init__(self, running: Cluster, keys: int = KEYS) -> None:
        self.running = running
        self.keys = [f"key {number}" for number in range(keys)]
        self.answered = dict.fromkeys(self.keys, 0)
        self.stopping = threading.Event()
        self.failure: BaseException | None = None
        self.thread = threading.Thread(target=self._run)
        self.thread.start()

    @property
    def total(self) -> int:
        return sum(self.answered.values())

    def wait_for(self, more: int) -> None:
        """Wait until this many more commands have been answered."""
        goal = self.total + more

        def reached() -> bool:
            assert self.failure is None, self.failure
            return self.total >= goal

        wait_until(reached, f"{more} more answers")

    def finish(self) -> None:
        self.stopping.set()
        self.thread.join()
        if self.failure is not None:
            raise self.failure

    def _run(self) -> None:
        try:
            asyncio.run(self._load())
        except BaseException as failure:  # noqa: BLE001 - reported to the waiting thread
            self.failure = failure

    async def _load(self) -> None:
        async with Client.connect(self.running.addresses, deadline_s=DEADLINE_S) as client:
            await asyncio.gather(*(self._count(client, key) for key in self.keys))

    async def _count(self, client: Client, key: str) -> None:
        total = 0
        while not self.stopping.is_set():
            number = self.answered[key] + 1
            total += number
            reply = await client.ask(key, Add(amount=number))
            assert reply == Total(value=total, commands=number), (key, number, reply)
            self.answered[key] = number


@contextmanager
def load(running: Cluster) -> Generator[Load]:
    """Run the load. `finish()` raises if a command was answered incorrectly."""
    working = Load(running)
    try:
        yield working
    finally:
        working.stopping.set()
        working.thread.join()


def ask(running: Cluster, act: Callable[[Client], Any], **options: Any) -> Any:
    """Call a function with a client of the cluster."""

    async def inner() -> Any:
        async with Client.connect(running.addresses, deadline_s=DEADLINE_S, **options) as client:
            return await act(client)

    return asyncio.run(inner())


def check(running: Cluster, work: Load) -> None:
    """Assert that every counter has its acknowledged value, and that all replicas agree."""
    work.finish()
    expected = {
        key: Total(value=count * (count + 1) // 2, commands=count)
        for key, count in work.answered.items()
    }

    async def read(client: Client) -> dict[str, Total]:
        return {key: await client.query(key, Read()) for key in expected}

    assert ask(running, read) == expected
    running.agree()


@pytest.mark.long
def test_three_replicas_elect_a_leader_and_serve_clients_at_any_address(tmp_path: Path) -> None:
    """A client that knows only a follower is redirected to the leader."""
    with cluster(tmp_path, **STEADY) as running:
        leader = running.leader()
        follower = next(id for id in running.replicas if id != leader)

        async def add(client: Client) -> Total:
            await client.ask("a", Add(amount=2))
            return await client.ask("a", Add(amount=3))

        async def read_via_follower() -> Total:
            async with Client.connect([running.serves[follower]]) as client:
                return await client.query("a", Read())

        assert ask(running, add) == Total(value=5, commands=2)
        assert asyncio.run(read_via_follower()) == Total(value=5, commands=2)
        assert {running.status(id)["role"] for id in running.replicas} == {"leader", "follower"}
        running.agree()


@pytest.mark.campaign
def test_kill_9_of_the_leader_under_load_loses_and_repeats_no_command(tmp_path: Path) -> None:
    """The leader is killed twice, so that each log has entries from another leader. The killed
    replica restarts and catches up."""
    with cluster(tmp_path, **STEADY) as running, load(running) as work:
        for _ in range(2):
            work.wait_for(300)
            leader = running.leader()
            running.kill(leader)
            work.wait_for(300)
            assert running.leader(set(running.replicas) - {leader}) != leader
            running.start(leader)
            running.wait_ready(leader)
        work.wait_for(100)
        check(running, work)


@pytest.mark.long
def test_a_backup_of_one_replica_can_start_a_new_cluster(tmp_path: Path) -> None:
    """This is for when all other replicas are lost: the new cluster needs no vote but its own.
    While the others are still running, it refuses to start at the missing replica's address."""
    with cluster(tmp_path) as running:
        with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client:
            client.ask("a", Add(5))
        follower = next(id for id in running.replicas if id != running.leader())
        running.agree()
        assert call(["backup", str(running.path(follower)), str(tmp_path / "copy")]) == 0
        assert call(["restore", str(tmp_path / "copy"), str(tmp_path / "again")]) == 0
        running.kill(follower)
        host, port = running.serves[follower]
        restored = RunningReplica(
            tmp_path / "again",
            running.app,
            host=host,
            port=port,
            peer_address=running.peers[follower],
        )
        assert restored.process.wait(DEADLINE_S) == 1
        assert f"This is the address of its replica {follower}" in restored.output()

    with (
        replica(tmp_path / "again") as alone,
        BlockingClient.connect([("127.0.0.1", alone.port)], deadline_s=DEADLINE_S) as client,
    ):
        assert client.query("a", Read()).value == 5
