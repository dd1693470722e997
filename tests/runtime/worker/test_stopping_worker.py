"""A worker that is stopped leaves no lease unused, and says which results are missing."""

import asyncio

import pytest
from apps.charging import Buy, Charged, Order, app
from services.external_services import FoldedCluster, until

from leftfold.actors.system_messages.system_requests import FinishEffect, LeaseEffect
from leftfold.runtime.worker import process


class SlowCluster(FoldedCluster):
    """It applies requests of one class, but holds back their replies."""

    def __init__(self, held):
        super().__init__(app)
        self.held, self.is_holding, self.release = held, False, asyncio.Event()
        for _ in range(5):
            self.fold.ask("a", Buy(1))

    async def _send(self, request, *, is_query):
        reply = await super()._send(request, is_query=is_query)
        # If only the results waited, the worker would take that for a wait for timers, and stay.
        is_down = self.is_holding and self.held is FinishEffect
        if is_down or isinstance(request, self.held):
            self.is_holding = True
            await self.release.wait()
        return reply


def stop_while_held(request, *, replies):
    async def charge(effect, key):
        return Charged(key)

    async def main():
        task = asyncio.create_task(process.Worker(app, {3: charge}, cluster, 3).run())
        await until(lambda: cluster.is_holding, task)
        task.cancel()
        await asyncio.sleep(0)
        if replies:
            cluster.release.set()
        await until(task.cancelled)

    cluster = SlowCluster(request)
    asyncio.run(main())
    return cluster


def test_it_runs_the_effects_whose_leases_are_on_their_way():
    cluster = stop_while_held(LeaseEffect, replies=True)

    assert len(cluster.fold.actor(Order, "a").results) == 3


def test_it_does_not_wait_forever_for_leases(monkeypatch):
    monkeypatch.setattr(process, "LEASING_S", 0.01)
    cluster = stop_while_held(LeaseEffect, replies=False)

    assert cluster.fold.actor(Order, "a").results == []


@pytest.mark.campaign
def test_it_warns_of_results_that_the_cluster_has_not_confirmed():
    cluster = stop_while_held(FinishEffect, replies=False)

    assert cluster.logged[-1].endswith("effects that this worker began: they may run again.")
