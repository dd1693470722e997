"""Large answers arrive whole and current while leaders fail, and tuple keys change order everywhere at
one entry."""

import asyncio

import pytest
from attrs import evolve
from boards import Board, cards
from campaign_length import seeds
from simulated_cluster import Cluster, build_of
from simulated_cluster.cluster import LIMITS
from simulated_cluster.trials.tallies import TINY_LIMITS

LIMITS_TRIED = {"tiny": TINY_LIMITS, "usual": evolve(LIMITS, connection_output_bytes_max=256 << 10)}
INVOICES = """
from leftfold import Actor, App, command, index

class Invoice(Actor[tuple[str, int]]):
    customer: str = index("")

    @command
    def issue(self) -> int:
        self.customer = self.key[0]
        return Invoice.find(customer=self.customer, order_by="-key", limit=1)[0].key[1]

app = App(actors=[Invoice])
"""


@pytest.mark.long
@pytest.mark.parametrize("limits", LIMITS_TRIED)
@pytest.mark.parametrize("seed", seeds(1, 5))
def test_large_answers_survive_failovers(seed, limits):
    with Cluster("boards:app", seed=seed, limits=LIMITS_TRIED[limits]) as cluster:
        rounds, is_over = [], False

        async def grow_and_read():
            async with cluster.client(connect_s=60, deadline_s=60) as client:
                while not is_over:
                    size = 150 + len(rounds)
                    await client.ask("launch", Board.resize(size))
                    queries = [client.query("launch", Board.show()) for _ in range(6)]
                    assert await asyncio.gather(*queries) == [cards(size)] * 6
                    rounds.append(size)

        def complete_a_round():
            count = len(rounds)
            cluster.run_until(lambda: reader.done() or len(rounds) > count, "a round is complete")

        reader = cluster.spawn(grow_and_read())
        for fault in ("kill", "partition", "kill"):
            complete_a_round()
            cluster.run(cluster.rng.random() / 200)
            leader = cluster.leader()
            leader.kill() if fault == "kill" else cluster.partition(leader)
            cluster.leader(other_than=leader)
            leader.start() if fault == "kill" else cluster.heal()
        complete_a_round()
        is_over = True
        cluster.run_until(reader.done, "the last round is complete")
        reader.result()
        assert len(rounds) >= 4


@pytest.mark.campaign
def test_tuple_keys_are_reordered_when_the_cluster_version_rises():
    build = build_of(INVOICES)
    with Cluster(build.with_rules(7)) as cluster:
        assert [cluster.ask(("ann", n), build.Invoice.issue()) for n in (9, 10)] == [9, 9]

        cluster.upgrade(build)

        assert cluster.ask(("ann", 2), build.Invoice.issue()) == 10
        cluster[1].cut_power()
        cluster[1].start()
        cluster.converge()
