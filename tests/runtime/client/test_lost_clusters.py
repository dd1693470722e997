"""Clients that have learned the members still give up a dead connection, and a cluster that is gone."""

import asyncio
import time

import pytest
from harnesses.either_client import EitherClient
from harnesses.scripted_replicas import ScriptedCluster

from leftfold import Client, Disconnected
from leftfold.actors.ledger import BalanceOf, Deposit, app
from leftfold.actors.system_messages.system_requests import ReadIds, ReadOverview
from leftfold.runtime.client import service_client
from leftfold.runtime.client.codec import DEADLINE_S
from leftfold.runtime.client.errors import overloaded
from leftfold.runtime.client.reconnecting.liveness import PING_S, SILENCE_S, Liveness
from leftfold.runtime.client.refusals import DISK_FULL
from leftfold.runtime.client.service_client import ServiceClient
from leftfold.runtime.errors import OperatorError


def test_a_worker_stops_with_the_reason_when_another_cluster_has_taken_the_addresses():
    async def run(cluster):
        async with ServiceClient(cluster.text, lambda *_: None, patience_s=2) as worker:
            await worker._connect()
            for replica in cluster.replicas:
                replica.cluster_id = bytes(reversed(replica.cluster_id))  # As after a restore.
            cluster.leader.hang_up()
            with pytest.raises(OperatorError, match=r"^No replica to talk to.*another cluster"):
                await worker.query(ReadIds([]))

    with ScriptedCluster(app, 2) as cluster:
        asyncio.run(run(cluster))


def test_a_worker_that_was_paused_during_a_request_does_not_blame_the_cluster(monkeypatch):
    async def run(cluster):
        async with ServiceClient(cluster.text, lambda *line: reported.append(line)) as worker:
            await worker._connect()
            cluster.leader.handles_requests = False
            asked = len(cluster.leader.asked)
            query = asyncio.create_task(worker.query(ReadOverview()))
            while len(cluster.leader.asked) == asked and not query.done():
                await asyncio.sleep(0.001)
            cluster.do(lambda: setattr(cluster.leader, "handles_requests", True))
            monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 2 * DEADLINE_S)
            await query

    reported, monotonic = [], time.monotonic
    with ScriptedCluster(app, 1) as cluster:
        asyncio.run(run(cluster))

    assert reported == []


@pytest.fixture
def asking_the_bank(monkeypatch):
    """Scripted replicas run no commands of workers."""
    monkeypatch.setattr(service_client, "NO_KEY", "bank")


@pytest.mark.usefixtures("asking_the_bank")
def test_a_worker_waits_for_a_full_disk_on_one_connection_and_says_so_once():
    async def run(cluster):
        async with ServiceClient(cluster.text, lambda *line: reported.append(line)) as worker:
            await worker._connect()
            leader.refuses = (DISK_FULL, "no room")
            asks = [asyncio.create_task(worker.ask(Deposit(name, 1))) for name in "abc"]
            while len(leader.asked) < 10 and not asks[0].done():
                await asyncio.sleep(0.01)
            leader.refuses = None
            await asyncio.gather(*asks)

    reported = []
    with ScriptedCluster(app, 1) as cluster:
        leader = cluster.leader
        asyncio.run(run(cluster))

    assert leader.accepted == 1
    assert [level for level, _ in reported] == ["warning", "info"]


@pytest.mark.usefixtures("asking_the_bank")
def test_a_query_that_a_full_disk_answers_does_not_end_the_wait_for_space():
    async def run(cluster):
        async with ServiceClient(cluster.text, lambda *line: reported.append(line)) as worker:
            await worker.ask(Deposit("a", 1))
            cluster.leader.refuses = (DISK_FULL, "no room")
            ask = asyncio.create_task(worker.ask(Deposit("a", 1)))
            while not reported and not ask.done():
                await asyncio.sleep(0.01)
            ask.cancel()
            cluster.leader.refuses = None
            await worker.query(BalanceOf("a"))
            assert [level for level, _ in reported] == ["warning"]
            await worker.ask(Deposit("a", 1))
            assert [level for level, _ in reported] == ["warning", "info"]

    reported = []
    with ScriptedCluster(app, 1) as cluster:
        asyncio.run(run(cluster))


@pytest.mark.usefixtures("asking_the_bank")
@pytest.mark.parametrize("method", ["ask", "query"])
def test_a_worker_takes_an_overload_for_no_outage_and_tries_again(monkeypatch, method):
    async def fail_at_first(client, *arguments):
        if failures:
            raise failures.pop()
        return await send(client, *arguments)

    async def run(cluster):
        async with ServiceClient(cluster.text, lambda *line: reported.append(line)) as worker:
            return [await worker.ask(Deposit("a", 1)), await worker.query(BalanceOf("a"))]

    send, reported = getattr(Client, method), []
    failures = [overloaded(is_query=method == "query") for _ in range(2)]
    monkeypatch.setattr(Client, method, fail_at_first)
    monkeypatch.setattr(service_client, "RETRY_S", 0)
    with ScriptedCluster(app, 1) as cluster:
        assert [balance.cents for balance in asyncio.run(run(cluster))] == [1, 1]

    assert (failures, reported, cluster.leader.accepted) == ([], [], 1)


@pytest.mark.parametrize("kind", ["asyncio", "blocking"])
@pytest.mark.parametrize("first", [0, 1], ids=["directly", "redirected"])
def test_a_leader_that_greets_but_opens_no_session_is_not_called_absent(kind, first):
    with ScriptedCluster(app, 2) as cluster:
        cluster.leader.handles_requests, connect_s = False, 0.1
        while not cluster.leader.asked:  # A busy machine may need longer to get this far.
            with pytest.raises(Disconnected) as raised:
                EitherClient(kind, cluster.replicas[first].text, connect_s=connect_s, patience_s=60)
            connect_s *= 2

    assert f"{cluster.leader.text}: the replica is reachable" in str(raised.value)


def gives_up(liveness, began_s, deadline_s):
    """A call of the blocking client on a dead connection, while others vouch for the replica."""
    liveness.began(began_s)
    for step in range(deadline_s * 10):
        now_s = liveness.vouched_s = began_s + step / 10
        if liveness.check(now_s, waiting=True)[0]:
            return True
    return False


@pytest.mark.parametrize("several", [False, True])
def test_calls_with_short_deadlines_give_up_a_connection_that_was_dropped_silently(several):
    """A NAT does that to an idle connection. Each call begins its own wait."""
    liveness = Liveness(several=several)
    liveness.heard(0.0)
    assert not gives_up(liveness, 1.0, 5), "it may only be busy"
    assert gives_up(liveness, PING_S + SILENCE_S, 5)
