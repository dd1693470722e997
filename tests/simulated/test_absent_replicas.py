"""Replicas that were paused, stopped or killed come back with all that was acknowledged."""

import pytest
from counting import Add, Total
from processes.replica import refusal
from simulated_cluster import Cluster, loaded

from leftfold.runtime.replica.identity import IDENTITY_NAME


@pytest.mark.campaign
def test_a_paused_leader_is_replaced_and_follows_when_it_resumes():
    """It does not know that it was deposed, and cannot commit anything."""
    with loaded() as (cluster, load):
        (old := cluster.leader()).pause()
        new = cluster.leader(other_than=old)
        load.wait_until_served()
        old.resume()
        cluster.run_until(lambda: not old.is_leader, "it steps down")
        load.wait_until_served()
        status = cluster.control(old, "status")
        assert (status["role"], status["leader"]) == ("follower", new.id)


@pytest.mark.long
def test_a_cluster_keeps_its_state_when_all_replicas_stop():
    """First they are stopped cleanly one at a time, then they are all killed at once."""
    with Cluster("counting:app") as cluster:
        assert cluster.ask("a", Add(7)) == Total(value=7, commands=1)
        for replica in cluster:
            cluster.stop(replica)
        assert cluster.reached["graceful stop"] == 3
        for commands in (2, 3):
            for replica in cluster:
                replica.start()
            assert cluster.ask("a", Add(7)) == Total(value=7 * commands, commands=commands)
            cluster.converge()
            for replica in cluster:
                replica.kill()


@pytest.mark.campaign
def test_a_replica_that_was_down_is_sent_a_snapshot_and_the_log_after_it():
    """The others have two snapshots by then, and have deleted the entries that it lacks."""
    with loaded() as (cluster, load):
        leader, absent = cluster.leader(), cluster.followers()[0]
        absent.kill()
        cluster.compact_past(absent)
        first_index = leader.counter("log_first_index")
        for _ in range(2):  # The received snapshot is durable, and the next start uses it.
            absent.start()
            cluster.wait_until_ready(absent)
            assert absent.counter("snapshot_index") >= first_index - 1
            assert len(absent.said("has been received and verified")) == 1
            load.wait_until_served()
            cluster.converge()
            absent.kill()


@pytest.mark.long
def test_a_replica_that_lost_its_identity_file_gets_no_new_identity():
    """Otherwise the votes in its journal would belong to a new id. A real supervisor opens it."""
    with Cluster("counting:app") as cluster:
        assert cluster.ask("a", Add(1)) == Total(value=1, commands=1)
        (gone := cluster.followers()[0]).kill()
        identity = gone.directory / IDENTITY_NAME
        saved = identity.read_bytes()
        identity.unlink()
        assert "has lost its identity" in refusal(gone.directory)
        assert cluster.ask("a", Add(2)) == Total(value=3, commands=2)
        identity.write_bytes(saved)
        gone.start()
        cluster.converge()
