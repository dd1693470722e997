"""Messages of up to 256 KiB in a cluster: in the log, on slow links, and across an upgrade."""

import asyncio

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.trials.trial import REAL_LIMITS

from leftfold.runtime.replica.config import KIB

pytestmark = pytest.mark.campaign

APP = """
from leftfold import Actor, App, command, query

class Blob(Actor[int]):
    size: int = 0

    @command
    def echo(self, data: bytes) -> bytes:
        return data

    @command
    def keep(self, data: bytes) -> int:
        self.size += len(data)
        return self.size

    @query
    def measure(self, data: bytes) -> int:
        return len(data)

app = App(actors=[Blob], name="blobs")
"""


async def ask_together(client, calls):
    return await asyncio.gather(*(client.ask(*call) for call in calls))


async def ask_many(client, calls):
    return await client.ask_many(calls)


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
