"""A cluster of three real replicas stays correct under load when its network fails, and when
processes are stopped or killed.

Clients record what they see (cluster_load.py). Afterwards every history is linearizable, each
command was applied exactly once, the three replicas have the same digest at the same index, and
nothing is left in shared memory. The last tests start replicas that must not be trusted: with a
directory that lost its votes, with the id of another replica, or with a journal of another cluster.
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
from cluster import Cluster, cluster
from cluster_load import loaded, progress
from network import host_of, network
from replica import DEADLINE_S, wait_until

from leftfold.actors.limits import Limits
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.protocol.slots import CONTROL_STATUS, CONTROL_TRANSFER
from leftfold.runtime.replica.identity import member_identity, open_identity
from leftfold.runtime.replica.topology import PROCESSES

pytestmark = pytest.mark.campaign

FIVE = ("supervisor", *PROCESSES)
YEAR_S = 365.0 * 24 * 3600
HURT_S = 2.0
"""How long a fault lasts if no condition tells when to end it: several election time-outs."""


def hold(seconds: float = HURT_S) -> None:
    """Let the fault last this long: its duration is the condition."""
    threading.Event().wait(seconds)


def another(running: Cluster, than: int) -> int:
    """A replica other than this one."""
    return next(id for id in running.replicas if id != than)


def follows_still(running: Cluster, id: int) -> int:
    """This replica, as a follower; if it leads by now, it transfers its leadership first."""
    leader = running.leader()
    if leader == id:
        running.control(leader, CONTROL_TRANSFER)
        wait_until(lambda: running.leader() != id, f"another leads: {running.output()}")
    return id


def follows(running: Cluster, id: int) -> None:
    """Wait until this replica follows the current leader."""

    def told() -> bool:
        leader = running.leader()
        facts = running.status(id)
        return id == leader or (facts["role"] == "follower" and facts["leader"] == leader)

    wait_until(told, f"{id} follows: {running.output()}")


# Partitions


@pytest.mark.parametrize("clients", [False, True], ids=["with its clients", "without clients"])
def test_an_isolated_leader_is_replaced_and_gives_no_stale_answers(
    tmp_path: Path, clients: bool
) -> None:
    """Clients can reach the old leader in one case and not in the other. It steps down, and answers
    nothing that is stale."""
    with network() as net, loaded(tmp_path) as (running, working):
        leader = running.leader()
        net.isolate(leader, running.replicas, clients=not clients)
        others = set(running.replicas) - {leader}
        wait_until(lambda: running.leader(others) in others, "another leader")
        progress(working)
        wait_until(lambda: running.counters(leader)["role"] != 3, "it steps down")
        net.heal()
        follows(running, leader)
        progress(working)


def test_an_isolated_follower_delays_no_commands_and_does_not_disturb_when_it_returns(
    tmp_path: Path,
) -> None:
    """Because of pre-votes it never starts a new term alone, so no leader has to step down."""
    with network() as net, loaded(tmp_path) as (running, working):
        leader = running.leader()
        term = running.counters(leader)["term"]
        for away in set(running.replicas) - {leader}:
            net.isolate(away, running.replicas)
            wait_until(
                lambda id=away: running.counters(id)["role"] == 1, "it would like to be elected"
            )
            hold()
            progress(working)
            net.heal()
            follows(running, away)
            assert running.counters(away)["term"] == term
            assert running.leader() == leader
            progress(working)


def from_leader(leader: int, followers: list[int]) -> list[tuple[str, str]]:
    """The leader's messages reach no follower; it receives those of all."""
    return [(host_of(leader), host_of(id)) for id in followers]


def to_leader(leader: int, followers: list[int]) -> list[tuple[str, str]]:
    """The leader receives nothing; its own messages reach all."""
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
    ("cut", "serves"),
    [
        (from_leader, True),
        (to_leader, True),
        (to_one, True),
        (from_one, True),
        (in_a_ring, False),
    ],
)
def test_a_network_that_loses_messages_in_one_direction(
    tmp_path: Path, cut: Cut, serves: bool
) -> None:
    """Where two replicas can exchange messages, clients are served during the fault; in all cases
    they are served after it."""
    with network() as net, loaded(tmp_path) as (running, working):
        leader = running.leader()
        net.cut(cut(leader, [id for id in running.replicas if id != leader]))
        hold()
        if serves:
            progress(working)
        net.heal()
        for id in running.replicas:
            follows(running, id)
        progress(working)


def test_a_network_that_loses_one_packet_in_five(tmp_path: Path) -> None:
    """Packets between all replicas are lost at random: the cluster is slow and holds elections, but
    its answers are correct."""
    with network() as net, loaded(tmp_path) as (_, working):
        net.lose(20)
        progress(working, 200)
        hold(2 * HURT_S)
        net.heal()
        progress(working)


def test_a_network_that_fails_again_and_again(tmp_path: Path) -> None:
    """First the connection between the leader and a follower fails, then all connections of the
    current leader."""
    with network() as net, loaded(tmp_path) as (running, working):
        for round in range(8):
            leader = running.leader()
            if round < 4:
                net.isolate(leader, [another(running, leader)])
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
        with net.delayed(0.02, jitter_s=0.02) as line:
            progress(working)
            hold()
            assert line.carried > 100
        with net.delayed(0.2, jitter_s=0.4) as line:
            hold(2 * HURT_S)
            assert line.carried
        for id in running.replicas:
            follows(running, id)
        progress(working)


# Stopped processes


@pytest.mark.parametrize(
    "who", ["leader", "first follower", *(() if SHORT else ["second follower"])]
)
def test_each_process_of_each_replica_may_be_paused(tmp_path: Path, who: str) -> None:
    """Clients are served meanwhile, unless the leader's logic is paused: then they wait that long.
    If the leader's journal is paused, the leader transfers its leadership."""
    leads = who == "leader"
    with loaded(tmp_path) as (running, working):
        followers = [id for id in running.replicas if id != running.leader()]
        follower = followers[who == "second follower"]
        for process in FIVE:
            id = running.leader() if leads else follows_still(running, follower)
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
            follows(running, id)
            progress(working)
        assert [running.replicas[id].events("died") for id in running.replicas] == [[], [], []]


# Killed processes


@pytest.mark.long
def test_kill_9_of_each_process_of_each_replica_in_turn(tmp_path: Path) -> None:
    """Fifteen kills; before each one, the replica has caught up since the last."""
    with loaded(tmp_path) as (running, working):
        for process, id in itertools.product(FIVE, list(running.replicas)):
            found = running.replicas[id].wait_for("ready")
            if process == "supervisor":
                running.kill(id)
                running.start(id)
                running.wait_ready(id)
            else:
                running.replicas[id].kill(process)
                running.replicas[id].wait_for("ready", found["generation"] + 1)
            follows(running, id)
            progress(working, 20)


def test_killing_all_processes_of_all_replicas_at_once_loses_nothing(tmp_path: Path) -> None:
    """It happens twice, so that the second time the log has entries from before the first."""
    with loaded(tmp_path) as (running, working):
        for _ in range(2):
            progress(working)
            pids = [
                pid for one in running.replicas.values() for pid in one.status()["pids"].values()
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


def test_a_leader_with_a_wrong_clock_is_named_and_goes_by_those_of_the_others(
    tmp_path: Path,
) -> None:
    """A year ahead, and a year behind: log time stays with the two clocks that agree."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        off = another(running, running.leader())
        for count, (offset_s, way) in enumerate(((YEAR_S, "ahead"), (-YEAR_S, "behind")), 1):
            running.stop(off)
            running.start(off, wall_offset_s=offset_s)
            running.wait_ready(off)
            named = f"that of replica {off} is 365 days {way}"
            wait_until(lambda named=named: named in running.output(), "the clock is named")
            running.control(running.leader(), CONTROL_TRANSFER, to=off)
            wait_until(lambda: running.leader() == off, "the one with the wrong clock leads")
            assert add(running, 1).commands == count + 1
            ahead_s = running.control(off, CONTROL_STATUS)["clock"]["log_ahead_s"]
            assert abs(ahead_s) < 10
        running.agree()


# Lost, copied and foreign directories


def add(running: Cluster, amount: int, but: int = 0) -> Total:
    """Send one command to the current leader; the address of one replica may be left out."""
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


def refused(running: Cluster, id: int) -> str:
    """Start a replica that must refuse to run; returns what it printed."""
    one = running.start(id)
    assert one.process.wait(DEADLINE_S) == 1, one.output()
    said = one.output().splitlines()[-1]
    assert not said.startswith(("[", " ")), one.output()
    return said


@pytest.mark.parametrize("left", ["its identity", "nothing"])
def test_a_command_that_is_left_on_one_disk_only_is_not_lost(tmp_path: Path, left: str) -> None:
    """The command is committed on A and B. A's disk is emptied, B is down, and C lacks the command:
    so no replica can lead, and nothing is lost when B is back. In one case A keeps its identity
    file, and refuses to start; in the other it has nothing, and starts as a founder again."""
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
            running.found(a)
            running.start(a)
        else:
            assert "term and vote are lost" in refused(running, a)
        running.start(c)
        wait_until(lambda: running.counters(c)["role"] == 1, "it would like to be elected")
        hold(2 * HURT_S)
        assert running.replicas[c].events("ready") == running.replicas[c].events("ready")[:1]
        assert running.counters(c)["role"] == 1
        running.start(b)
        wait_until(lambda: running.leader({b, c}) == b, "the one that has it leads")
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
        gone = another(running, running.leader())
        running.kill(gone)
        journal = running.path(gone) / "journal"
        shutil.rmtree(journal)
        if lost != "journal":
            journal.mkdir()
        said = refused(running, gone)
        assert "no longer has a journal" in said and "vote" in said, said
        assert add(running, 2) == Total(value=3, commands=2)


def test_a_replica_that_lost_its_identity_file_gets_no_new_identity(tmp_path: Path) -> None:
    """Otherwise the votes in its journal would belong to a new id."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        gone = another(running, running.leader())
        running.kill(gone)
        identity = running.path(gone) / "identity.json"
        kept = identity.read_bytes()
        identity.unlink()
        said = refused(running, gone)
        assert "has lost its identity" in said, said
        assert add(running, 2) == Total(value=3, commands=2)
        identity.write_bytes(kept)
        running.start(gone)
        running.wait_ready(gone)
        running.agree()


def test_two_replicas_with_the_same_id_are_reported(tmp_path: Path) -> None:
    """A copy of a follower's directory is started elsewhere: no replica is linked with it, and both
    sides report the reason."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        # The replica with the highest id connects to the others.
        leader, twin = running.leader(), max(running.replicas)
        if leader == twin:
            running.control(leader, CONTROL_TRANSFER, to=1)
            leader = wait_until(lambda: running.leader() == 1, "another one leads")
        running.stop(twin)
        shutil.copytree(running.path(twin), running.path(9))
        running.start(twin)
        running.wait_ready(twin)
        running.place(9)
        second = running.start(9)
        words = f"Two replicas have the id {twin}"
        wait_until(
            lambda: words in running.replicas[leader].output() and words in second.output(),
            "it is named on both sides",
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
        gone = another(running, running.leader())
        running.kill(gone)
        for source in (other.path(gone), running.path(running.leader())):
            for name in ("journal", "snapshots"):
                shutil.rmtree(running.path(gone) / name, ignore_errors=True)
                if (source / name).exists():
                    shutil.copytree(source / name, running.path(gone) / name)
            said = refused(running, gone)
            assert "belongs to replica" in said and "not to replica" in said, said
        assert add(running, 2) == Total(value=3, commands=2)


def test_a_replica_of_another_cluster_cannot_join(tmp_path: Path) -> None:
    """All members refuse a replica whose directory was made for another cluster."""
    with cluster(tmp_path) as running:
        assert add(running, 1) == Total(value=1, commands=1)
        leader = running.leader()
        gone = another(running, leader)
        running.kill(gone)
        shutil.rmtree(running.path(gone))
        stranger = member_identity(
            running.app,
            gone,
            os.urandom(16),
            running.founders,
            limits=attrs.asdict(Limits()),
        )
        open_identity(running.path(gone), running.app, stranger)
        ready = running.replicas[gone].events("ready")
        there = running.start(gone)
        wait_until(
            lambda: "belongs to another cluster" in running.replicas[leader].output(),
            "it is named",
        )
        assert add(running, 2, but=gone) == Total(value=3, commands=2)
        assert there.events("ready") == ready
