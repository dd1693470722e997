"""A cluster of three real replicas stays correct under load when its network fails, and when
processes are paused or killed.

Clients record what they see (cluster_load.py). Afterward every history is linearizable, each
command was applied exactly once, the three replicas have the same digest at the same index, and
nothing is left in shared memory. The last test starts a replica with another replica's id.

There is one test for each kind of fault; tests/simulated has the variations.
"""

import asyncio
import itertools
import os
import shutil
import signal
import threading
from pathlib import Path

import pytest
from apps.counting import Add, Total
from faults.network import host_of, network
from processes.cluster import Cluster, cluster
from processes.cluster_load import loaded, progress
from processes.replica import DEADLINE_S, wait_until

from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.replica.topology import PROCESSES

pytestmark = pytest.mark.campaign

ALL_PROCESSES = ("supervisor", *PROCESSES)
FAULT_S = 2.0
"""How long a fault lasts when there is no condition to wait for: several election timeouts."""


def hold(seconds: float = FAULT_S) -> None:
    """Let the fault last this long. There is nothing to wait for but the time itself."""
    threading.Event().wait(seconds)


def other_than(running: Cluster, excluded: int) -> int:
    """A replica other than this one."""
    return next(id for id in running.replicas if id != excluded)


def ensure_follower(running: Cluster, id: int) -> int:
    """Return this replica's id. If it has become the leader, first transfer its leadership away."""
    if running.leader() == id:
        running.transfer(other_than(running, id))
    return id


def wait_until_following(running: Cluster, id: int) -> None:
    """Wait until this replica follows the current leader."""

    def is_following() -> bool:
        leader = running.leader()
        status = running.status(id)
        return id == leader or (status["role"] == "follower" and status["leader"] == leader)

    wait_until(is_following, f"{id} follows", running.output)


# Partitions


def test_an_isolated_leader_is_replaced_and_gives_no_stale_answers(tmp_path: Path) -> None:
    """Clients can still reach the old leader."""
    with network() as net, loaded(tmp_path) as (running, working):
        leader = running.leader()
        net.isolate(leader, running.replicas, clients=False)
        others = set(running.replicas) - {leader}
        wait_until(lambda: running.leader(others) in others, "another leader")
        progress(working)
        wait_until(lambda: running.counters(leader)["role"] != 3, "the old leader to step down")
        net.heal()
        wait_until_following(running, leader)
        progress(working)


@pytest.mark.long
def test_a_leader_that_can_receive_but_not_send_is_replaced(tmp_path: Path) -> None:
    with network() as net, loaded(tmp_path) as (running, working):
        leader = running.leader()
        net.cut([(host_of(leader), host_of(id)) for id in running.replicas if id != leader])
        hold()
        progress(working)
        net.heal()
        for id in running.replicas:
            wait_until_following(running, id)
        progress(working)


@pytest.mark.long
def test_a_network_that_loses_one_packet_in_five(tmp_path: Path) -> None:
    """Packets between all replicas are lost at random: the cluster is slow and holds elections, but
    its answers are correct."""
    with network() as net, loaded(tmp_path) as (_, working):
        net.lose(20)
        progress(working, 200)
        hold(2 * FAULT_S)
        net.heal()
        progress(working)


@pytest.mark.long
def test_a_network_with_long_and_varying_delays(tmp_path: Path) -> None:
    """The first delay only makes the cluster slow. The second is longer than an election takes, and
    varies."""
    with network() as net, loaded(tmp_path) as (running, working):
        with net.delayed(0.02, jitter_s=0.02) as link:
            progress(working)
            hold()
            assert link.carried > 100
        with net.delayed(0.2, jitter_s=0.4) as link:
            hold(2 * FAULT_S)
            assert link.carried
        for id in running.replicas:
            wait_until_following(running, id)
        progress(working)


# Stopped processes


@pytest.mark.long
def test_each_process_of_the_leader_may_be_paused(tmp_path: Path) -> None:
    """Clients are served in the meantime, except that they wait while its logic is paused. If its
    journal is paused, it transfers its leadership."""
    with loaded(tmp_path) as (running, working):
        for process in ALL_PROCESSES:
            id = running.leader()
            pid = running.replicas[id].pid(process)
            os.kill(pid, signal.SIGSTOP)
            try:
                hold()
                if process != "logic":
                    progress(working)
                if process == "journal":
                    assert running.leader() != id
            except AssertionError as failed:
                raise AssertionError(f"{process} of {id}: {running.output()}") from failed
            finally:
                os.kill(pid, signal.SIGCONT)
            wait_until_following(running, id)
            progress(working)
        assert [running.replicas[id].events("died") for id in running.replicas] == [[], [], []]


# Killed processes


@pytest.mark.long
def test_kill_9_of_each_process_of_each_replica_in_turn(tmp_path: Path) -> None:
    """Fifteen kills. The replica catches up after each one."""
    with loaded(tmp_path) as (running, working):
        for process, id in itertools.product(ALL_PROCESSES, list(running.replicas)):
            ready = running.replicas[id].wait_for("ready")
            if process == "supervisor":
                running.kill(id)
                running.start(id)
                running.wait_ready(id)
            else:
                running.replicas[id].kill(process)
                running.replicas[id].wait_for("ready", ready["generation"] + 1)
            wait_until_following(running, id)
            progress(working, 20)


# Copied directories


def add(running: Cluster, amount: int, but: int = 0) -> Total:
    """Send one command to the current leader, optionally omitting the address of replica `but`."""
    addresses = [address for id, address in running.serves.items() if id != but]

    async def inner() -> Total:
        async with Client.connect(addresses, deadline_s=DEADLINE_S) as client:
            return await client.ask("a", Add(amount=amount))

    return asyncio.run(inner())


@pytest.mark.long
def test_two_replicas_with_the_same_id_are_reported(tmp_path: Path) -> None:
    """A copy of a follower's directory is started elsewhere. No replica links to it, and both sides
    report the reason."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        # The replica with the highest id connects to the others.
        twin = ensure_follower(running, max(running.replicas))
        leader = running.leader()
        running.stop(twin)
        shutil.copytree(running.path(twin), running.path(9))
        running.start(twin)
        running.wait_ready(twin)
        running.assign_ports(9)
        second = running.start(9)
        warning = f"Two replicas have the id {twin}"
        wait_until(
            lambda: warning in running.replicas[leader].output() and warning in second.output(),
            "the warning on both sides",
        )
        assert add(running, 2, but=9) == Total(value=3, commands=2)
        assert second.events("ready") == [], second.output()
        running.kill(9)
        del running.replicas[9]
        running.agree()
