"""No acknowledged command is lost where only Raft's rule for wiped disks protects it.
support/processes/cluster_rounds.py does the same to real replicas."""

import contextlib
from unittest import mock

import pytest
from counting import Add, Read
from simulated_cluster import Cluster, Refused

from leftfold import Unknown


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("removed", [None, "emptied", "witness"])
@pytest.mark.parametrize("emptied_role", ["leader", "follower"])
def test_a_deposed_leader_commits_nothing_with_a_member_that_lost_its_disk(emptied_role, removed):
    """The two are a majority, and the only member that knows of the newer term is paused."""
    with (
        Cluster("counting:app", election_ms=2000, heartbeat_ms=100) as cluster,
        # The command itself must reach the deposed leader, rather than a probe of its session.
        mock.patch("leftfold.runtime.client.session_renewal.QUIET_S", 300),
    ):
        deposed, others = cluster.leader(), cluster.followers()
        misled = cluster.open_client(deposed)
        deposed.pause()
        cluster.partition(deposed)  # Or it would find the newer term in its sockets.
        cluster.leader(other_than=deposed)
        cluster.complete(cluster.open_client(*others).ask("a", Add(1)))
        emptied, witness = sorted(others, key=lambda r: r.is_leader != (emptied_role == "leader"))
        witness.pause()
        emptied.empty_disk()
        emptied.start()
        cluster.network.cuts.clear()
        cluster.partition(witness, clients=True)
        deposed.resume()
        cluster.run_until(lambda: emptied.counter("leader") == deposed.id, "it follows")
        if removed:
            with contextlib.suppress(Refused):
                id = {"emptied": emptied.id, "witness": witness.id}[removed]
                cluster.control(deposed, "members", operation="remove", id=id)
        with pytest.raises(Unknown) as unknown:
            cluster.complete(misled.ask("a", Add(10), deadline_s=5))

        witness.resume()
        cluster.heal()
        assert cluster.complete(misled.resolve(unknown.value)).value == 11
        cluster.converge()
        assert cluster.query("a", Read()).value == 11
