"""Messages of up to 256 KiB in a cluster: in the log, on slow links, and across an upgrade."""

import asyncio

import pytest
from simulated_cluster import Cluster, build_of, tallies
from simulated_cluster.regions import apart, term_of
from simulated_cluster.trials.trial import REAL_LIMITS
from simulated_cluster.workload import Workload

from leftfold.actors.protocol.rules import OLDEST_LIVE
from leftfold.runtime.replica.config import KIB

pytestmark = pytest.mark.campaign

LARGE = bytes(256 * KIB - 16)
APP = """
from leftfold import Actor, App, command, query, timer

class Blob(Actor[int], allow="anyone"):
    size: int = 0

    @command
    def echo(self, data: bytes) -> bytes:
        return data

    @command(web=True)
    def keep(self, data: bytes) -> int:
        self.size += len(data)
        return self.size

    @command
    def keep_later(self, data: bytes) -> None:
        self.context.set_timer(Blob.due(data), after_ns=10**10)

    @timer
    def due(self, data: bytes) -> None:
        self.keep(data)

    @query
    def measure(self, data: bytes) -> int:
        return len(data)

app = App(actors=[Blob], name="blobs")
"""


async def ask_together(client, calls):
    return await asyncio.gather(*(client.ask(*call) for call in calls))


async def ask_many(client, calls):
    return await client.ask_many(calls)


@pytest.mark.long
@pytest.mark.parametrize(
    ("ask", "sizes_kib"), [(ask_together, [48]), (ask_many, [0, 0, 1, 10, 50, 59, 59])]
)
def test_large_replies_do_not_multiply_the_log(ask, sizes_kib):
    with Cluster(build_of(APP), 1, limits=REAL_LIMITS) as cluster:
        client, leader = cluster.open_client(), cluster.leader()
        values = [bytes(cluster.rng.choice(sizes_kib) * KIB) for _ in range(400)]
        calls = [(0, cluster.build.Blob.echo(value)) for value in values]
        # The first flight is sent before any reply has shown its size.
        for logged_max in 550, 400:
            before = leader.counter("commands")
            assert cluster.complete(ask(client, calls)) == values
            assert 400 <= leader.counter("commands") - before <= logged_max


@pytest.mark.long
@pytest.mark.parametrize("round_trip_ms", [1, pytest.param(40, marks=pytest.mark.long)])
def test_a_flood_causes_no_election_at_50_mbit(round_trip_ms):
    link = {"bytes_per_s": 50_000_000 // 8, "limits": REAL_LIMITS}
    with apart(round_trip_ms, build_of(APP), **link) as cluster:
        clients = [cluster.open_client(deadline_s=60) for _ in range(4)]
        term, calls = term_of(cluster), [(0, cluster.build.Blob.keep(LARGE))] * 50
        floods = [cluster.spawn(client.ask_many(calls)) for client in clients]
        cluster.run_until(lambda: all(flood.done() for flood in floods))
        assert cluster.ask(0, cluster.build.Blob.keep(b"")) == 200 * len(LARGE)
        assert term_of(cluster) == term


@pytest.mark.long
def test_large_commands_run_once_through_an_upgrade_and_failovers():
    with Cluster(tallies().with_rules(OLDEST_LIVE), limits=REAL_LIMITS) as cluster:
        workload = Workload(cluster, pause_s=0.1, padding_bytes=1)
        workload.wait_until_served()
        cluster.upgrade(tallies())
        for _ in range(3):
            leader = cluster.leader()
            leader.kill()
            cluster.run(1)
            leader.start()
            workload.wait_until_served()
        workload.finish()
        cluster.converge()
        assert cluster.reached["large message"] >= 3
