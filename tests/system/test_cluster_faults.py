"""A cluster of three real replicas stays correct under load when its network fails, and when
processes are paused or killed.

Clients record what they see (cluster_load.py). Afterward every history is linearizable, each
command was applied exactly once, the three replicas have the same digest at the same index, and
nothing is left in shared memory. The last tests start replicas that must not be trusted: one whose
directory lost its votes, one with another replica's id, and one with another cluster's journal.
"""

import asyncio
import contextlib
import itertools
import os
import shutil
import signal
import threading
from collections.abc import Callable
from pathlib import Path

import attrs
import pytest
from apps.counting import Add, Read, Total
from campaign_length import SHORT
from faults.network import host_of, network
from processes.cluster import STEADY, Cluster, cluster
from processes.cluster_load import loaded, progress
from processes.replica import DEADLINE_S, wait_until

from leftfold.actors.limits import Limits
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.protocol.slots import CONTROL_STATUS
from leftfold.runtime.replica.identity import member_identity, open_identity
from leftfold.runtime.replica.topology import PROCESSES

pytestmark = pytest.mark.campaign

ALL_PROCESSES = ("supervisor", *PROCESSES)
YEAR_S = 365.0 * 24 * 3600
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


@pytest.mark.parametrize("clients", [False, True], ids=["with its clients", "without clients"])
def test_an_isolated_leader_is_replaced_and_gives_no_stale_answers(
    tmp_path: Path, clients: bool
) -> None:
    """Clients can reach the old leader in one case but not in the other. It steps down, and returns
    no stale answers."""
    with network() as net, loaded(tmp_path) as (running, working):
        leader = running.leader()
        net.isolate(leader, running.replicas, clients=not clients)
        others = set(running.replicas) - {leader}
        wait_until(lambda: running.leader(others) in others, "another leader")
        progress(working)
        wait_until(lambda: running.counters(leader)["role"] != 3, "the old leader to step down")
        net.heal()
        wait_until_following(running, leader)
        progress(working)


def test_an_isolated_follower_delays_no_commands_and_rejoins_without_disruption(
    tmp_path: Path,
) -> None:
    """Pre-vote keeps it from starting a new term alone, so no leader has to step down."""
    with network() as net, loaded(tmp_path, **STEADY) as (running, working):
        leader = running.leader()
        term = running.counters(leader)["term"]
        for isolated in set(running.replicas) - {leader}:
            net.isolate(isolated, running.replicas)
            wait_until(lambda id=isolated: running.counters(id)["role"] == 1, "a pre-vote")
            hold(2 * STEADY["election_ms"] / 1e3)  # Long enough for another one.
            progress(working)
            net.heal()
            wait_until_following(running, isolated)
            assert running.counters(isolated)["term"] == term
            assert running.leader() == leader
            progress(working)


def from_leader(leader: int, followers: list[int]) -> list[tuple[str, str]]:
    """The leader can receive but not send."""
    return [(host_of(leader), host_of(id)) for id in followers]


def to_leader(leader: int, followers: list[int]) -> list[tuple[str, str]]:
    """The leader can send but not receive."""
    return [(host_of(id), host_of(leader)) for id in followers]


def to_one(leader: int, followers: list[int]) -> list[tuple[str, str]]:
    """One follower does not receive the leader's messages."""
    return [(host_of(leader), host_of(followers[0]))]


def from_one(leader: int, followers: list[int]) -> list[tuple[str, str]]:
    """The leader does not receive one follower's messages."""
    return [(host_of(followers[0]), host_of(leader))]


def in_a_ring(leader: int, followers: list[int]) -> list[tuple[str, str]]:
    """Each replica's messages reach only one other, so that no two can exchange messages."""
    a, b, c = (host_of(id) for id in (leader, *followers))
    return [(a, c), (c, b), (b, a)]


Cut = Callable[[int, list[int]], list[tuple[str, str]]]


@pytest.mark.parametrize(
    ("cut", "is_available"),
    [
        (from_leader, True),
        (to_leader, True),
        (to_one, True),
        (from_one, True),
        (in_a_ring, False),
    ],
)
def test_a_network_that_loses_messages_in_one_direction(
    tmp_path: Path, cut: Cut, is_available: bool
) -> None:
    """Clients are served during the fault if any two replicas can exchange messages, and always
    after it."""
    with network() as net, loaded(tmp_path) as (running, working):
        leader = running.leader()
        net.cut(cut(leader, [id for id in running.replicas if id != leader]))
        hold()
        if is_available:
            progress(working)
        net.heal()
        for id in running.replicas:
            wait_until_following(running, id)
        progress(working)


def test_a_network_that_loses_one_packet_in_five(tmp_path: Path) -> None:
    """Packets between all replicas are lost at random: the cluster is slow and holds elections, but
    its answers are correct."""
    with network() as net, loaded(tmp_path) as (_, working):
        net.lose(20)
        progress(working, 200)
        hold(2 * FAULT_S)
        net.heal()
        progress(working)


def test_a_flapping_network(tmp_path: Path) -> None:
    """First the connection between the leader and a follower fails, then all connections of the
    current leader."""
    with network() as net, loaded(tmp_path) as (running, working):
        for round in range(8):
            leader = running.leader()
            if round < 4:
                net.isolate(leader, [other_than(running, leader)])
            else:
                net.isolate(leader, running.replicas)
            hold(0.1 * (1 + round % 4))
            net.heal()
            hold(0.3)
        progress(working)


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


@pytest.mark.parametrize(
    "target", ["leader", "first follower", *(() if SHORT else ["second follower"])]
)
def test_each_process_of_each_replica_may_be_paused(tmp_path: Path, target: str) -> None:
    """Clients are served in the meantime, except that they wait while the leader's logic is paused.
    If the leader's journal is paused, the leader transfers its leadership."""
    leads = target == "leader"
    with loaded(tmp_path) as (running, working):
        followers = [id for id in running.replicas if id != running.leader()]
        follower = followers[target == "second follower"]
        for process in ALL_PROCESSES:
            id = running.leader() if leads else ensure_follower(running, follower)
            pid = running.replicas[id].pid(process)
            os.kill(pid, signal.SIGSTOP)
            try:
                hold()
                if not leads or process != "logic":
                    progress(working)
                if leads and process == "journal":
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


def test_killing_all_processes_of_all_replicas_at_once_loses_nothing(tmp_path: Path) -> None:
    """They are killed twice, so that at the second kill the log has entries from before the
    first."""
    with loaded(tmp_path) as (running, working):
        for _ in range(2):
            progress(working)
            pids = [
                pid
                for member in running.replicas.values()
                for pid in member.status()["pids"].values()
            ]
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            for id in list(running.replicas):
                running.kill(id)
                running.start(id)
            running.wait_ready()
        progress(working)


# Clocks that jump


def test_a_leader_with_a_wrong_clock_is_reported_and_uses_the_other_clocks(
    tmp_path: Path,
) -> None:
    """With one clock a year ahead or a year behind, log time follows the two clocks that agree."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        skewed = other_than(running, running.leader())
        for count, (offset_s, direction) in enumerate(((YEAR_S, "ahead"), (-YEAR_S, "behind")), 1):
            running.stop(skewed)
            running.start(skewed, wall_offset_s=offset_s)
            running.wait_ready(skewed)
            warning = f"that of replica {skewed} is 365 days {direction}"
            wait_until(lambda warning=warning: warning in running.output(), "the clock warning")
            running.transfer(skewed)
            assert add(running, 1).commands == count + 1
            ahead_s = running.control(skewed, CONTROL_STATUS)["clock"]["log_ahead_s"]
            assert abs(ahead_s) < 10
        running.agree()


# Lost, copied and foreign directories


def add(running: Cluster, amount: int, but: int = 0) -> Total:
    """Send one command to the current leader, optionally omitting the address of replica `but`."""
    addresses = [address for id, address in running.serves.items() if id != but]

    async def inner() -> Total:
        async with Client.connect(addresses, deadline_s=DEADLINE_S) as client:
            return await client.ask("a", Add(amount=amount))

    return asyncio.run(inner())


def total(running: Cluster) -> Total:
    """The counter's value."""

    async def inner() -> Total:
        async with Client.connect(running.addresses, deadline_s=DEADLINE_S) as client:
            return await client.query("a", Read())

    return asyncio.run(inner())


def kill_all(running: Cluster) -> None:
    for id in running.replicas:
        running.kill(id)


def start_refused(running: Cluster, id: int) -> str:
    """Start a replica that must refuse to run, and return its error message."""
    member = running.start(id)
    assert member.process.wait(DEADLINE_S) == 1, member.output()
    message = member.output().splitlines()[-1]
    assert not message.startswith(("[", " ")), member.output()
    return message


@pytest.mark.parametrize("left", ["its identity", "nothing"])
def test_a_command_that_survives_on_only_one_disk_is_not_lost(tmp_path: Path, left: str) -> None:
    """The command is committed on A and B. A's disk is wiped, B is down and C lacks the command, so
    no replica can lead, and nothing is lost when B returns. In one case A keeps its identity file
    and refuses to start. In the other it has nothing, and starts again as an initial member."""
    with cluster(tmp_path) as running:
        a = running.leader()
        b, c = (id for id in running.replicas if id != a)
        assert add(running, 1) == Total(value=1, commands=1)
        running.agree()
        running.kill(c)
        assert add(running, 10) == Total(value=11, commands=2)
        running.kill(b)
        running.kill(a)
        for path in running.path(a).iterdir():  # An operator empties the directory.
            if left == "nothing" or path.name != "identity.json":
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        if left == "nothing":
            running.bootstrap(a)
            running.start(a)
        else:
            assert "term and vote are lost" in start_refused(running, a)
        running.start(c)
        wait_until(lambda: running.counters(c)["role"] == 1, "a pre-vote")
        hold(2 * FAULT_S)
        assert running.replicas[c].events("ready") == running.replicas[c].events("ready")[:1]
        assert running.counters(c)["role"] == 1
        running.start(b)
        wait_until(lambda: running.leader({b, c}) == b, "the replica with the command to lead")
        assert total(running) == Total(value=11, commands=2)
        assert add(running, 100) == Total(value=111, commands=3)
        if left == "nothing":
            running.wait_ready(a)
            running.agree()


@pytest.mark.parametrize("lost", ["journal", "journal's files"])
def test_a_replica_that_lost_its_journal_cannot_start_again_with_its_id(
    tmp_path: Path, lost: str
) -> None:
    """Term and vote are in the journal. The others continue without it."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        gone = other_than(running, running.leader())
        running.kill(gone)
        journal = running.path(gone) / "journal"
        shutil.rmtree(journal)
        if lost != "journal":
            journal.mkdir()
        message = start_refused(running, gone)
        assert "no longer has a journal" in message and "vote" in message, message
        assert add(running, 2) == Total(value=3, commands=2)


def test_a_replica_that_lost_its_identity_file_gets_no_new_identity(tmp_path: Path) -> None:
    """Otherwise the votes in its journal would belong to a new id."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        gone = other_than(running, running.leader())
        running.kill(gone)
        identity = running.path(gone) / "identity.json"
        saved = identity.read_bytes()
        identity.unlink()
        message = start_refused(running, gone)
        assert "has lost its identity" in message, message
        assert add(running, 2) == Total(value=3, commands=2)
        identity.write_bytes(saved)
        running.start(gone)
        running.wait_ready(gone)
        running.agree()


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


def test_a_journal_from_another_cluster_is_not_opened(tmp_path: Path) -> None:
    """A journal of another replica of the same cluster is not opened either."""
    with cluster(tmp_path / "here") as running, cluster(tmp_path / "there") as other:
        assert add(running, 1) == Total(value=1, commands=1)
        assert add(other, 5) == Total(value=5, commands=1)
        gone = other_than(running, running.leader())
        running.kill(gone)
        for source in (other.path(gone), running.path(running.leader())):
            for name in ("journal", "snapshots"):
                shutil.rmtree(running.path(gone) / name, ignore_errors=True)
                if (source / name).exists():
                    shutil.copytree(source / name, running.path(gone) / name)
            message = start_refused(running, gone)
            assert "belongs to replica" in message and "not to replica" in message, message
        assert add(running, 2) == Total(value=3, commands=2)


def test_a_replica_of_another_cluster_cannot_join(tmp_path: Path) -> None:
    """All members refuse a replica whose directory was made for another cluster."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        leader = running.leader()
        gone = other_than(running, leader)
        running.kill(gone)
        shutil.rmtree(running.path(gone))
        identity = member_identity(
            running.app,
            gone,
            os.urandom(16),
            running.initial_members,
            limits=attrs.asdict(Limits()),
        )
        open_identity(running.path(gone), running.app, identity)
        ready = running.replicas[gone].events("ready")
        foreign = running.start(gone)
        wait_until(
            lambda: "belongs to another cluster" in running.replicas[leader].output(),
            "the warning",
        )
        assert add(running, 2, but=gone) == Total(value=3, commands=2)
        assert foreign.events("ready") == ready
