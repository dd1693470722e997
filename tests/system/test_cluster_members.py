"""Members of a real cluster come back at other addresses, and are told when they were removed."""

from pathlib import Path

from apps.counting import Add, Read
from cluster import Cluster, cluster
from replica import DEADLINE_S, wait_until

from leftfold.runtime.client.blocking_client import BlockingClient


def add(running: Cluster, amount: int) -> int:
    with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client:
        client.ask("a", Add(amount))
        return client.query("a", Read()).value


def listed(running: Cluster) -> dict[int, str]:
    """The addresses of the members, as each replica has them."""
    lists = [running.members(id)["members"] for id in running.replicas]
    found = [{one["id"]: one["address"] for one in members} for members in lists]
    return found[0] if all(each == found[0] for each in found) else {}


def test_members_with_new_addresses_are_taken_back_and_told_to_the_others(tmp_path: Path) -> None:
    """First one after the other, without a word of the operator; then all at once, who says where the
    others are. In the end one is removed while it is away."""
    with cluster(tmp_path) as running:
        total = add(running, 1)
        for id in (1, 3):
            running.kill(id)
            running.place(id)
            running.start(id)
            running.wait_ready(id)
            wait_until(lambda: listed(running) == running.peers, "all have the new address")
            total += 1
            assert add(running, 1) == total

        for id in running.replicas:
            running.kill(id)
            running.place(id)
        for id in running.founders:
            running.start(id, members=dict(running.peers))
        running.wait_ready()
        wait_until(lambda: listed(running) == running.peers, "all have the new addresses")
        assert add(running, 1) == total + 1

        leader = running.leader()
        away = next(id for id in running.replicas if id != leader)
        running.kill(away)
        running.members(leader, operation="remove", id=away)
        wait_until(lambda: running.members(leader)["settled"], "the removal")
        removed = running.start(away)
        assert removed.process.wait(DEADLINE_S) == 1
        assert (
            f"Replica {away} was removed from the cluster: remove its directory" in removed.output()
        )


def test_a_joining_member_is_ready_only_when_it_has_caught_up(tmp_path: Path) -> None:
    with cluster(tmp_path) as running:
        with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client:
            client.ask_many([("k" * 1_000, Add(1))] * 5_000)
        leader = running.leader()
        committed = running.members(leader)["commit"]

        new = running.replicas[running.join(leader)]

        assert new.wait_for("ready")["index"] > committed
