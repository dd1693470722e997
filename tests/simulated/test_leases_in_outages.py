"""An outage costs a live worker no effect, and delays a dead worker's only by a few seconds."""

import asyncio
from types import SimpleNamespace

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.services import service

from leftfold.runtime.worker.process import Worker

APP = build_of("""
from datetime import timedelta
from leftfold import Actor, App, Effect, GaveUp, Retry, command, effect, on_result, query, timer
from simulated_cluster.costs import spend

@effect(lease_s=10, retry=Retry(give_up_after_s=12))
class Charge(Effect[None]):
    pass

@effect(lease_s=10)
class Mail(Effect[None]):
    pass

class Order(Actor[int]):
    outcomes: list[str] = []

    @command
    def buy(self, timers: int) -> None:
        self.context.start(Charge())
        self.context.start(Mail())
        for _ in range(timers):
            self.context.set_timer(Order.remind(), after=timedelta(seconds=5))

    @timer
    def remind(self) -> None:
        spend(20_000_000)

    @on_result
    def charged(self, effect: Charge, result: GaveUp | None) -> None:
        self.outcomes.append("given up" if result else "done")

    @on_result
    def mailed(self, effect: Mail, result: GaveUp | None) -> None:
        self.outcomes.append("given up" if result else "done")

    @query
    def ends(self) -> list[str]:
        return self.outcomes

app = App(actors=[Order])
""")
OUTAGE_S = 15


def worker(cluster, calls):
    async def run(effect, key):
        calls.append(cluster.now_s)
        await asyncio.sleep(3)

    functions = {APP.app.id_of(cls): run for cls in (APP.Charge, APP.Mail)}
    return service(
        cluster, lambda client: SimpleNamespace(run=Worker(APP.app, functions, client, 4).run)
    )


def restart_all(cluster):
    for replica in cluster:
        replica.kill()
    cluster.run(OUTAGE_S)
    for replica in cluster:
        replica.start()


def freeze_all(cluster):
    for replica in cluster:
        replica.pause()
    cluster.run(OUTAGE_S)
    for replica in cluster:
        replica.resume()


def lose_the_quorum(cluster):
    followers = cluster.followers()
    for replica in followers:
        replica.kill()
    cluster.run(OUTAGE_S)
    for replica in followers:
        replica.start()


def wait_for_both(cluster):
    cluster.run_until(
        lambda: (leader := cluster.current_leader()) and not leader.machine.state.timers.by_id,
        "both effects end",
        within_s=60,
    )
    return cluster.query(0, APP.Order.ends())


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("timers", [0, 400], ids=["idle", "backlog"])
@pytest.mark.parametrize(
    ("outage", "size"), [(restart_all, 3), (lose_the_quorum, 3), (freeze_all, 1)]
)
def test_an_attempt_that_has_succeeded_in_an_outage_counts(outage, size, timers):
    calls = []
    with Cluster(APP, size=size) as cluster, worker(cluster, calls), worker(cluster, calls):
        cluster.ask(0, APP.Order.buy(timers))
        cluster.run_until(lambda: len(calls) == 2)

        outage(cluster)

        assert wait_for_both(cluster) == ["done", "done"]
        assert len(calls) == 2
        cluster.converge()


@pytest.mark.campaign
def test_a_dead_workers_effect_starts_again_after_a_few_seconds():
    calls = []
    with Cluster(APP) as cluster, worker(cluster, calls) as first:
        cluster.ask(0, APP.Order.buy(0))
        cluster.run_until(lambda: len(calls) == 2)
        first.kill()
        restart_all(cluster)
        cluster.leader()
        resumed_s = cluster.now_s

        with worker(cluster, calls):
            assert wait_for_both(cluster) == ["given up", "done"]

        assert calls[2] - resumed_s == pytest.approx(5 + 1, abs=0.5)
