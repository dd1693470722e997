"""A busy method that becomes a thousand times as expensive delays other clients only briefly."""

import asyncio

import pytest
from simulated_cluster import MS, Cluster
from simulated_cluster.crowd import SALE, SERVED, Crowd, Desk

pytestmark = pytest.mark.campaign
CHEAP_NS, EXPENSIVE_NS = 20_000, 20 * MS


async def longest_wait_s(cluster, client, seconds):
    longest_s, end_s = 0, cluster.now_s + seconds
    while (began_s := cluster.now_s) < end_s:
        await client.ask(0, Desk.greet(), deadline_s=100)
        longest_s = max(longest_s, cluster.now_s - began_s)
        await asyncio.sleep(0.05)
    return longest_s


def wait_after_a_jump_s(rate, query_share=0):
    with Cluster(SALE, size=1) as cluster:
        crowd, other = Crowd(cluster, CHEAP_NS, query_share=query_share), cluster.open_client()
        cluster.spawn(crowd.arrive(rate / crowd.capacity, 0.8))
        assert cluster.complete(longest_wait_s(cluster, other, 0.3)) < 0.1
        crowd.cost_ns = EXPENSIVE_NS
        return cluster.complete(longest_wait_s(cluster, other, 3))


@pytest.mark.long
@pytest.mark.parametrize(("rate", "query_share"), [(4000, 0), (4000, 0.5)])
def test_other_clients_wait_at_most_two_seconds(rate, query_share):
    assert wait_after_a_jump_s(rate, query_share) < 2


def test_a_short_pause_throttles_nobody():
    with Cluster(SALE, size=1) as cluster:
        crowd = Crowd(cluster, CHEAP_NS)
        arriving = cluster.spawn(crowd.arrive(0.04, 0.5))
        cluster.run(0.2)
        cluster.ask(0, Desk.greet(120 * MS))
        cluster.complete(arriving)
        assert set(crowd.outcomes()) == {SERVED}
        assert max(call.ended_s - call.began_s for call in crowd.calls) < 0.14
        assert not any(client.session.throttle.is_active for client in crowd.clients)
