"""No acknowledged command is lost with a disk that is full, damaged or emptied, and a replica that has
lost its promises is not trusted."""

import shutil
from unittest import mock

import pytest
from attrs import evolve
from counting import Add, Read, Total
from simulated_cluster import MS, Cluster, loaded

from leftfold.raft import Role
from leftfold.runtime.journal.salvage import NOTE_NAME

APP = "counting:app"


def add_many(cluster, count):
    """Add 1 this many times, in one entry each, and return the number of all commands so far."""
    return [cluster.ask("a", Add(1)) for _ in range(count)][-1].commands


def refusal_of(cluster, replica):
    replica.start()
    cluster.run_until(lambda: replica.state == "failed", "it refuses to start")
    return replica.failure


@pytest.mark.campaign
def test_a_follower_with_a_full_disk_delays_no_commands_and_catches_up_later():
    with loaded() as (cluster, load):
        leader, full = cluster.leader(), cluster.followers()[0]
        full.disk.is_nearly_full = True
        cluster.run_until(lambda: full.said("The disk is nearly full"))
        cluster.run(1)
        assert full.is_up and full.applied < leader.applied and cluster.leader() is leader
        assert full.counter("disk_full") and not leader.counter("disk_full")
        full.disk.is_nearly_full = False
        cluster.run_until(lambda: full.said("There is room on disk again"))
        assert load.longest_wait_s() < 0.1 and not full.counter("disk_full")


@pytest.mark.long
def test_a_follower_whose_disk_hangs_says_so_unless_it_has_nothing_to_store():
    with Cluster(APP) as cluster:
        add_many(cluster, 1)
        cluster.converge()
        hung = cluster.followers()[0]
        cluster.run(11)
        assert not any(replica.counter("disk_stalled") for replica in cluster)
        hung.pause("journal")
        add_many(cluster, 1)
        cluster.run(5)
        assert not hung.counter("disk_stalled")
        cluster.run(6)
        assert [replica for replica in cluster if replica.counter("disk_stalled")] == [hung]
        hung.resume()
        cluster.run_until(lambda: not hung.counter("disk_stalled"))


@pytest.mark.campaign
@pytest.mark.parametrize("trouble", ["is_nearly_full", "sync_ns"])
def test_a_leader_with_a_full_or_slow_disk_hands_over(trouble):
    with loaded(pause_s=0.3) as (cluster, load):
        old = cluster.leader()
        usual = getattr(old.disk, trouble)
        setattr(old.disk, trouble, 100 * MS if trouble == "sync_ns" else True)
        cluster.leader(other_than=old)
        assert old.said("This replica's disk")
        load.wait_until_served()
        setattr(old.disk, trouble, usual)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(3))
def test_a_damaged_journal_is_repaired_and_does_not_vote_until_then(seed):
    with Cluster(APP, seed=seed) as cluster:
        counted = add_many(cluster, 40)
        cluster.converge()
        damaged, intact, third = cluster
        for replica in cluster:
            replica.kill()
        path, _ = damaged.damage_journal()
        damaged.start()
        intact.start()
        cluster.run(2)
        assert damaged.said(f"The journal was damaged at {path}")
        assert damaged.consensus.raft.role is Role.FOLLOWER and not intact.counter("leader")

        third.start()
        cluster.converge()
        assert add_many(cluster, 10) == counted + 10
        assert not (path.parent / NOTE_NAME).exists()


@pytest.mark.campaign
@pytest.mark.parametrize("seed", range(3))
def test_a_follower_with_a_damaged_journal_catches_up_while_the_others_continue(seed):
    with Cluster(APP, seed=seed) as cluster:
        follower = cluster.followers()[0]
        for round in (1, 2):
            add_many(cluster, 30)
            assert follower.damage_journal()
            assert add_many(cluster, 5) == 35 * round
            follower.start()
            cluster.converge()


def test_a_lone_replica_with_a_damaged_journal_reports_file_and_offset():
    with Cluster(APP, size=1) as cluster:
        add_many(cluster, 40)
        path, offset = cluster[1].damage_journal()
        message = refusal_of(cluster, cluster[1])
        assert message.startswith(f"The journal is damaged: {path} at offset "), message
        assert int(message.split(" at offset ")[1].split(":")[0]) <= offset


@pytest.mark.campaign
@pytest.mark.parametrize("left", ["its identity", "nothing"])
def test_a_command_that_survives_on_only_one_disk_is_not_lost(left):
    """The command is committed on A and B. A's disk is wiped, B is down and C lacks the command, so no
    replica can lead, and nothing is lost when B returns. With its identity file, A refuses to start;
    with nothing, it starts again as an initial member."""
    with Cluster(APP) as cluster:
        a, (b, c) = cluster.leader(), cluster.followers()
        cluster.ask("a", Add(1))
        cluster.converge()
        c.kill()
        assert cluster.ask("a", Add(10)) == Total(value=11, commands=2)
        b.kill()
        a.empty_disk()
        if left == "nothing":
            a.start()
        else:
            a.directory.mkdir()
            (a.directory / "identity.json").write_bytes(a.identity.to_json())
            assert "term and vote are lost" in refusal_of(cluster, a)
        c.start()
        cluster.run(4)
        assert not c.is_ready and c.consensus.raft.role is Role.PRE_CANDIDATE
        b.start()
        assert cluster.leader() is b
        assert cluster.query("a", Read()) == Total(value=11, commands=2)
        assert cluster.ask("a", Add(100)) == Total(value=111, commands=3)
        cluster.converge()


@pytest.mark.long
def test_after_the_loss_of_two_of_three_disks_the_operator_is_told_what_to_do():
    """No replica can lead then: one has the log, and the other two may not vote."""
    with Cluster(APP) as cluster:
        kept, other = cluster.followers()
        lost = cluster.leader(), other
        for replica in lost:
            replica.empty_disk()
        for replica in lost:
            replica.start()
        advice = "No leader is known here. A majority of the voters (1, 2, 3) must be up with their"
        cluster.run_until(lambda: kept.said(advice), "advice from the survivor")
        cluster.run_until(lambda: all(replica.said("`leftfold restore`") for replica in lost))


@pytest.mark.campaign
@pytest.mark.parametrize("lost", ["journal", "journal's files"])
def test_a_replica_that_lost_its_journal_cannot_start_again_with_its_id(lost):
    """Term and vote are in the journal. The others continue without it."""
    with Cluster(APP) as cluster:
        cluster.ask("a", Add(1))
        (gone := cluster.followers()[0]).kill()
        shutil.rmtree(gone.directory / "journal")
        if lost != "journal":
            (gone.directory / "journal").mkdir()
        message = refusal_of(cluster, gone)
        assert "no longer has a journal" in message and "vote" in message, message
        assert cluster.ask("a", Add(2)) == Total(value=3, commands=2)


@pytest.mark.campaign
def test_a_journal_of_another_cluster_or_replica_is_not_opened(tmp_path):
    with Cluster(APP, seed=1) as other:
        other.ask("a", Add(5))
        for replica in other:
            shutil.copytree(replica.directory, tmp_path / str(replica.id))
    with Cluster(APP, seed=2) as cluster:
        cluster.ask("a", Add(1))
        (gone := cluster.followers()[0]).kill()
        for source in (tmp_path / str(gone.id), cluster.leader().directory):
            shutil.rmtree(gone.directory / "journal")
            shutil.copytree(source / "journal", gone.directory / "journal")
            message = refusal_of(cluster, gone)
            assert "belongs to replica" in message and "not to replica" in message, message
        assert cluster.ask("a", Add(2)) == Total(value=3, commands=2)


@pytest.mark.campaign
def test_a_replica_of_another_cluster_cannot_join():
    with Cluster(APP) as cluster:
        cluster.ask("a", Add(1))
        leader, foreign = cluster.leader(), cluster.followers()[0]
        foreign.empty_disk()
        foreign.identity = evolve(foreign.identity, cluster_id=bytes(range(16)))
        foreign.start()
        cluster.run_until(lambda: leader.said("belongs to another cluster"))
        assert cluster.ask("a", Add(2)) == Total(value=3, commands=2)
        cluster.run(1)
        assert not foreign.is_ready


@pytest.mark.campaign
def test_a_follower_with_a_full_disk_is_not_flooded_with_the_entries_that_it_lacks():
    with loaded() as (cluster, _):
        full = cluster.followers()[0]
        full.disk.is_nearly_full = True
        cluster.run_until(lambda: full.said("disk is nearly full"))
        cluster.partition(full)
        cluster.run(0.2)
        cluster.heal()
        checks = cluster.checks
        with mock.patch.object(checks, "message_sent", wraps=checks.message_sent) as sent:
            cluster.run(0.5)
        assert sent.call_count < 1000
        full.disk.is_nearly_full = False
