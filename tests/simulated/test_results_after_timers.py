"""An effect's result waits for a backlog if the app says so, and the wait costs no effect anything."""

import asyncio
from collections import Counter
from contextlib import suppress
from functools import partial
from types import SimpleNamespace

import pytest
from simulated_cluster import MS, SECOND, Cluster, build_of
from simulated_cluster.services import service

from leftfold import Folded
from leftfold.actors.machine.requests.lease_grace import GRACE_NS
from leftfold.runtime.worker import process, results
from leftfold.runtime.worker.process import Worker

SOURCE = """
from datetime import timedelta
from leftfold import Actor, App, Effect, GaveUp, Retry, command, effect, on_result, query, timer
from simulated_cluster.costs import spend

@effect(lease_s=2, retry=Retry(first_s=0.2, give_up_after_s=4))
class Charge(Effect[int]):
    cost_ns: int

class Account(Actor[int]):
    timers_left: int = 0
    outcomes: list[str] = []

    @command
    def charge(self, count: int, timers: int = 0, cost_ns: int = 0) -> None:
        self.timers_left = timers
        for _ in range(count):
            self.context.start(Charge(cost_ns))
        for _ in range(timers):
            self.context.set_timer(Account.accrue(), after=timedelta(seconds=0.1))

    @timer
    def accrue(self) -> None:
        spend(10_000_000)
        self.timers_left -= 1

    @on_result
    def charged(self, effect: Charge, result: GaveUp | int) -> None:
        spend(effect.cost_ns)
        is_done = not isinstance(result, GaveUp)
        self.outcomes.append("early" if self.timers_left else "done" if is_done else "given up")

    @query
    def ends(self) -> list[str]:
        return self.outcomes

app = App(actors=[Account], wait_for_timers_s=WAIT)
"""
IMPATIENT, WAITING = (build_of(SOURCE.replace("WAIT", wait)) for wait in ("0", "None"))


def worker(cluster, build, calls, failures=0, call_s=0.2):
    async def charge(effect, key):
        calls[key] += 1
        with suppress(asyncio.CancelledError):  # As in a thread, a late result counts.
            await asyncio.sleep(call_s)
        await asyncio.sleep(0.05)
        if calls[key] <= failures:
            raise ConnectionError
        return 1

    functions = {build.app.id_of(build.Charge): charge}
    return service(cluster, lambda client: Worker(build.app, functions, client, 4))


def outcomes(cluster, build):
    cluster.run_until(
        lambda: (leader := cluster.current_leader()) and not leader.machine.state.timers.by_id,
        "all effects end",
        within_s=60,
    )
    return Counter(cluster.query(0, build.Account.ends()))


@pytest.mark.later_cases_long
@pytest.mark.parametrize(("build", "outcome"), [(IMPATIENT, "early"), (WAITING, "done")])
@pytest.mark.parametrize("failures", [0, 1])
def test_a_backlog_that_outlasts_leases_and_retry_periods_costs_no_effect(build, outcome, failures):
    calls = Counter()
    with Cluster(build) as cluster, worker(cluster, build, calls, failures):
        cluster.ask(0, build.Account.charge(12, timers=600))

        assert outcomes(cluster, build) == {outcome: 12}
        assert list(calls.values()) == [1 + failures] * 12


@pytest.mark.later_cases_long
@pytest.mark.parametrize("call_s", [1.7, 1.85, 1.94, 2.5])
def test_a_result_at_or_after_the_end_of_its_lease_counts_too(call_s):
    calls = Counter()
    with Cluster(WAITING, size=1) as cluster, worker(cluster, WAITING, calls, call_s=call_s):
        cluster.run(GRACE_NS / SECOND)
        cluster.ask(0, WAITING.Account.charge(4, timers=1400))

        assert outcomes(cluster, WAITING) == {"done": 4}
        assert list(calls.values()) == [1] * 4
        assert sum("has taken no result for 10 s" in line for line in cluster.timeline) == 1


def test_folded_keeps_a_result_whose_retry_period_ends_in_the_outage():
    fold = Folded(WAITING.app)
    fold.at(WAITING.Account, 0).charge(1)
    fold.outage(seconds=10, backlog=True)

    fold.finish(WAITING.Charge(0), 1)

    assert fold.at(WAITING.Account, 0).ends() == ["done"]


@pytest.mark.long
def test_results_keep_their_leases_when_the_leader_changes_during_the_wait():
    calls = Counter()
    with Cluster(WAITING) as cluster, worker(cluster, WAITING, calls):
        cluster.ask(0, WAITING.Account.charge(8, timers=1200))
        cluster.run(2)

        cluster.leader().kill()

        assert outcomes(cluster, WAITING) == {"done": 8}
        assert list(calls.values()) == [1] * 8


@pytest.mark.long
def test_results_that_block_their_workers_only_session_cost_no_repetition(monkeypatch):
    monkeypatch.setattr(process, "Results", lambda *given, may_wait: results.Results(*given, False))
    calls = Counter()
    with Cluster(WAITING, size=1) as cluster:
        cluster.run(GRACE_NS / SECOND)
        with worker(cluster, WAITING, calls):
            cluster.ask(0, WAITING.Account.charge(4, timers=1400))
            cluster.run(1)
            with worker(cluster, WAITING, calls):
                assert outcomes(cluster, WAITING) == {"done": 4}
        assert list(calls.values()) == [1] * 4


def test_a_worker_stops_leasing_once_too_many_results_wait(monkeypatch):
    monkeypatch.setattr(results, "WAITING_MAX", 10)
    calls = Counter()
    with Cluster(WAITING, size=1) as cluster, worker(cluster, WAITING, calls):
        cluster.ask(0, WAITING.Account.charge(40, timers=400))

        cluster.run(3)

        assert 10 < len(calls) <= 10 + 2 * 4


def test_results_do_not_pile_up_behind_slow_handlers():
    calls = Counter()
    with Cluster(WAITING, size=1) as cluster, worker(cluster, WAITING, calls):
        cluster.ask(0, WAITING.Account.charge(40, cost_ns=100 * MS))

        cluster.run(3)

        handled = len(cluster.leader().machine.instance(WAITING.Account, 0).outcomes)
        assert 15 < handled <= len(calls) <= handled + 3 * 4


def test_a_worker_that_is_stopping_stays_for_the_results_that_wait():
    async def charge(effect, key):
        await asyncio.sleep(0.2)
        return 1

    async def work_briefly(stopped):
        running = asyncio.create_task(stopped.run())
        await asyncio.sleep(1.5)
        running.cancel()
        await asyncio.wait([running])
        ends.append(stopped.finished)

    def stopping_worker(client):
        stopped = Worker(WAITING.app, {WAITING.app.id_of(WAITING.Charge): charge}, client, 4)
        return SimpleNamespace(run=partial(work_briefly, stopped))

    ends = []
    with Cluster(WAITING, size=1) as cluster, service(cluster, stopping_worker):
        cluster.ask(0, WAITING.Account.charge(4, timers=800))

        cluster.run_until(lambda: ends, "the worker has stopped", within_s=20)

        assert ends[0] == 4
