"""A build whose sources take several entries is rolled out, rolled back and replayed like any other."""

from random import Random
from types import SimpleNamespace

import pytest
from simulated_cluster import Cluster, build_of

from leftfold import Folded
from leftfold.actors.protocol.build_parts import split_build
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.tools.history import builds
from leftfold.tools.history.log_reader import open_history

SOURCE = """
from leftfold import Actor, App, command

class Meter(Actor[str]):
    total: int = 0

    @command
    def add(self) -> int:
        self.total += {step}
        return self.total

app = App(actors=[Meter])
# {padding}
"""
LARGE_BYTES = 300_000
"""More than a simulated replica's rings hold."""


def meter(step, size=LARGE_BYTES):
    return build_of(SOURCE.format(step=step, padding=Random(step).randbytes(size).hex()))


def add(cluster):
    return cluster.ask("a", cluster.build.Meter.add())


def wait_until_active(cluster):
    offered = cluster[1].logic.builds.offered
    cluster.run_until(lambda: all(replica.machine.build == offered for replica in cluster))
    assert len(offered.sources) > LARGE_BYTES


@pytest.mark.long
def test_a_large_build_is_rolled_out_and_back():
    with Cluster(meter(1)) as cluster:
        wait_until_active(cluster)
        assert add(cluster) == 1
        for replica in cluster:
            cluster.restart(replica, meter(10))
        wait_until_active(cluster)
        assert add(cluster) == 11

        cluster.control(cluster.leader(), "upgrade", operation="back")
        assert add(cluster) == 12
        index = cluster.control(cluster.leader(), "upgrade", operation="now")["index"]
        assert add(cluster) == 22
        assert cluster.leader().logic.builds.since == index


@pytest.mark.campaign
def test_a_lone_replica_and_the_tools_replay_with_the_sources_in_the_log():
    with Cluster(meter(1), size=1, peer_address="") as cluster:
        assert add(cluster) == 1
        first = cluster[1].machine.build
        cluster[1].kill()
        history = open_history(cluster.directory / "1")
        assert builds.named_builds(history)[-1][1] == first

        cluster.restart(cluster[1], meter(10))
        assert add(cluster) == 11


@pytest.mark.long
def test_a_leader_may_fail_between_two_parts():
    with Cluster(meter(1, size=0)) as cluster:
        for replica in cluster:
            cluster.restart(replica, meter(10))
        wait_until_active(cluster)
        leader = cluster.leader()
        cluster.control(leader, "upgrade", operation="back")
        assert add(cluster) == 1
        for follower in cluster.followers():
            cluster.network.bytes_per_s[leader.id, follower.id] = 1_000_000
        cluster.control(leader, "upgrade", operation="now")
        cluster.run_until(lambda: leader.machine.state.build_parts)
        leader.kill()

        assert add(cluster) == 2
        assert not cluster.leader().machine.state.build_parts
        cluster.restart(leader)
        cluster.control(cluster.leader(), "upgrade", operation="now")
        wait_until_active(cluster)
        assert add(cluster) == 12


@pytest.mark.parametrize("retained", range(4))
def test_a_snapshot_may_fall_between_two_parts(retained, monkeypatch):
    record = BuildRecord("large", NEWEST, b"first second third")
    parts, last = split_build(record.encode(), 6)
    fold = Folded(meter(1, size=0).app)
    snapshots = {len(fold.log): list(fold.machine.snapshot())}
    for part in parts:
        fold.apply(EntryKind.BUILD_PART, part)
        snapshots[len(fold.log)] = list(fold.machine.snapshot())
    fold.apply(EntryKind.UPGRADE, last)

    assert fold.machine.build == record
    fold.check_replay()

    first = len(fold.log) - retained
    log = {at: [(entry, entry.body)] for at, entry in enumerate(fold.log, 1) if at >= first}
    history = SimpleNamespace(
        first=first, identity=None, snapshots={}, entries=lambda at, _: iter(log.get(at, ()))
    )
    monkeypatch.setattr(builds, "snapshot_content", lambda chunks, *_: chunks)
    assert builds._parts_before(history, len(fold.log)) is None
    history.snapshots[first - 1] = snapshots[first - 1]
    assert builds._parts_before(history, len(fold.log)) == record.sources
