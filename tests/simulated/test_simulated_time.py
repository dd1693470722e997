"""In the simulator, distance, bandwidth, syncs and the app's code all take time."""

import asyncio
from itertools import combinations

import pytest
from simulated_cluster import CLIENTS, MS, Cluster, build_of
from simulated_cluster.costs import Costs

APP = build_of("""
from leftfold import Actor, App, command, query
from simulated_cluster.costs import spend

class Clerk(Actor[int]):
    @command
    def file(self, duration_ns: int = 0, papers: bytes = b"") -> None:
        spend(duration_ns)

    @query
    def search(self) -> int:
        while True:
            spend(10_000_000)

app = App(actors=[Clerk])
""")
Clerk = APP.Clerk


def waits_ms(cluster, *commands, apart_s=0):
    """How long each of these commands takes, if they are sent at this interval."""
    client = cluster.open_client()
    cluster.complete(client.ask(0, Clerk.file()))

    async def timed(number, command):
        await asyncio.sleep(number * apart_s)
        began_s = cluster.now_s
        await client.ask(0, command)
        return 1000 * (cluster.now_s - began_s)

    tasks = [cluster.spawn(timed(*numbered)) for numbered in enumerate(commands)]
    return [cluster.complete(task) for task in tasks]


def test_a_command_takes_one_round_trip_between_the_replicas():
    with Cluster(APP) as cluster:
        for pair in combinations(cluster.replicas, 2):
            cluster.network.link(*pair, round_trip_ns=70 * MS)
        cluster.heal()
        assert waits_ms(cluster, Clerk.file()) == pytest.approx([72], abs=2)


def test_a_large_command_takes_as_long_as_the_bandwidth_says():
    with Cluster(APP, size=1) as cluster:
        cluster.network.link(CLIENTS, 1, bytes_per_s=100_000)
        assert waits_ms(cluster, Clerk.file(0, bytes(10_000))) == pytest.approx([102], abs=2)


def test_a_slow_handler_delays_its_own_reply_and_the_next_command():
    with Cluster(APP) as cluster:
        waits = waits_ms(cluster, Clerk.file(50 * MS), Clerk.file(), apart_s=0.01)
        assert waits == pytest.approx([52, 42], abs=2)


def test_a_write_that_arrives_during_a_sync_waits_for_the_next():
    with Cluster(APP) as cluster:
        slow = cluster.followers()[0]
        slow.disk.sync_ns = 100 * MS
        durable = slow.counter("durable_index", "journal")
        waits_ms(cluster, Clerk.file(), Clerk.file(), apart_s=0.01)
        cluster.run_until(lambda: slow.counter("durable_index", "journal") > durable)
        assert slow.counter("durable_index", "journal") < cluster.checks.committed


def test_an_endless_query_is_interrupted():
    with Cluster(APP, size=1, query_budget_ms=200) as cluster:
        cluster.ask(0, Clerk.file())
        with pytest.raises(Exception, match="interrupted after 200 ms"):
            cluster.query(0, Clerk.search())


def test_neighbors_are_slow_together():
    costs = Costs(seed=1, usual_ns=1000, slow_share=0.5, neighbors=10)
    drawn = [costs.of("pay", key) for key in range(200)]
    assert set(drawn) == {min(drawn), 100 * min(drawn)}
    assert all(cost == drawn[key - key % 10] for key, cost in enumerate(drawn))


def test_a_snapshot_may_end_before_logic_has_reported_its_entry():
    """Logic reports at the end of a run, in which a slow command may follow the snapshot."""
    with Cluster(APP) as cluster:
        follower = cluster.followers()[0]
        follower.pause("logic")
        cluster.ask(0, Clerk.file())
        cluster.run(0.1)
        index = cluster.control(follower, "snapshot")["index"]
        cluster.ask(0, Clerk.file(500 * MS))
        follower.resume()

        cluster.run_until(lambda: follower.counter("snapshot_index") == index)

        assert follower.consensus.raft.applied_index < index
        cluster.run(1)
        cluster.converge()
