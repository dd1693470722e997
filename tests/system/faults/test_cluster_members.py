"""Members of a real cluster can return at new addresses, and learn when they have been removed."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from apps.counting import Add, Read
from processes.cluster import STEADY, Cluster, cluster
from processes.replica import DEADLINE_S, wait_until

from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.tools.replicas.find_leader import change_members, find_leader


def add(running: Cluster, amount: int) -> int:
    with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client:
        client.ask("a", Add(amount))
        return client.query("a", Read()).value


def agreed_addresses(running: Cluster) -> dict[int, str]:
    """The members' addresses if all replicas agree on them, or else an empty dict."""
    lists = [running.members(id)["members"] for id in running.replicas]
    views = [{member["id"]: member["address"] for member in members} for members in lists]
    return views[0] if all(view == views[0] for view in views) else {}


@pytest.mark.campaign
def test_members_that_are_added_together_take_turns(tmp_path: Path) -> None:
    new = range(4, 8)
    with cluster(tmp_path, **STEADY) as running, ThreadPoolExecutor(len(new)) as threads:
        leader, _ = find_leader(running.addresses)
        for id in new:
            running.assign_ports(id)

        def add_member(id: int) -> int:
            return change_members(leader, operation="add", address=running.peers[id])["id"]

        assert sorted(threads.map(add_member, new)) == list(new)


@pytest.mark.long
def test_members_rejoin_at_new_addresses_and_the_others_learn_them(tmp_path: Path) -> None:
    """First they move one at a time, without the operator's help. Then they all move at once, and
    the operator supplies the addresses. Finally one is removed while it is down."""
    with cluster(tmp_path, **STEADY) as running:
        total = add(running, 1)
        for id in (1, 3):
            running.kill(id)
            running.assign_ports(id)
            running.start(id)
            running.wait_ready(id)
            wait_until(
                lambda: agreed_addresses(running) == running.peers, "all have the new address"
            )
            total += 1
            assert add(running, 1) == total

        for id in running.replicas:
            running.kill(id)
            running.assign_ports(id)
        for id in running.initial_members:
            running.start(id, members=dict(running.peers))
        running.wait_ready()
        wait_until(lambda: agreed_addresses(running) == running.peers, "all have the new addresses")
        assert add(running, 1) == total + 1

        leader = running.leader()
        absent = next(id for id in running.replicas if id != leader)
        running.kill(absent)
        running.members(leader, operation="remove", id=absent)
        wait_until(lambda: running.members(leader)["settled"], "the removal")
        removed = running.start(absent)
        assert removed.process.wait(DEADLINE_S) == 1
        assert (
            f"Replica {absent} was removed from the cluster: remove its directory"
            in removed.output()
        )
