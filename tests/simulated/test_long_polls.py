"""Workers and exporters are woken: they neither poll nor wait, whatever happens to the cluster."""

import asyncio
import contextlib

import pytest
from paths import APPS
from simulated_cluster import Cluster, build_of
from simulated_cluster.services import service

from leftfold.actors.ledger import PayIn
from leftfold.actors.system_messages.system_requests import NO_KEY, LeaseEffect, ReadyEffects
from leftfold.runtime.client.service_client import ServiceClient
from leftfold.runtime.logic import long_polls
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.json_lines import JsonLines
from leftfold.runtime.streams.records import EventRecords
from leftfold.runtime.worker.process import Worker

AT_ONCE_S = 0.01
SOURCE = (APPS / "charging.py").read_text()


class Shop:
    """A cluster with workers, whose function takes a millisecond for each cent."""

    def __init__(self, cluster, stack):
        self.cluster, self._stack = cluster, stack
        self.starts, self.failures = [], 0
        """(time, worker) of each call; how many more calls fail."""
        self.client = cluster.open_client()

    def add_worker(self, concurrency=4):
        build, name = self.cluster.build, object()

        async def charge(effect, key):
            self.starts.append((self.cluster.now_s, name))
            if self.failures:
                self.failures -= 1
                raise ConnectionError("the bank is closed")
            await asyncio.sleep(effect.cents / 1000)
            return build.Charged(key)

        async def ship(effect, key):
            pass

        def worker(client):
            functions = {build.app.id_of(build.Charge): charge, build.app.id_of(build.Ship): ship}
            return Worker(build.app, functions, client, concurrency)

        running = self._stack.enter_context(service(self.cluster, worker))
        self.cluster.run(0.2)
        return running

    def buy(self, cents=1):
        self.cluster.complete(self.client.ask("ann", self.cluster.build.Buy(cents)))
        return self.cluster.now_s

    def start_of(self, number):
        self.cluster.run_until(lambda: len(self.starts) > number, "the effect starts")
        return self.starts[number][0]

    def delay_s(self):
        """From a command's reply to the start of its effect."""
        number, replied_s = len(self.starts), self.buy()
        delay_s = self.start_of(number) - replied_s
        self.cluster.run(0.1)
        return delay_s


@pytest.fixture
def shop():
    with Cluster(build_of(SOURCE)) as cluster, contextlib.ExitStack() as stack:
        yield Shop(cluster, stack)


@pytest.fixture
def requests(monkeypatch):
    """The classes of the requests that services have sent, except those in batches."""
    sent, send = [], ServiceClient._send

    def spy(self, request, **options):
        sent.append(type(request))
        return send(self, request, **options)

    monkeypatch.setattr(ServiceClient, "_send", spy)
    return sent


@pytest.mark.long
def test_an_idle_worker_rarely_asks_keeps_its_connection_and_starts_at_once(shop, requests):
    worker = shop.add_worker()
    client = worker._client._client
    connection, applied = client._link, shop.cluster.leader().applied
    requests.clear()
    shop.cluster.run(11)

    assert requests == [ReadyEffects] * 2 and shop.cluster.leader().applied == applied
    assert client._link is connection and not client._lookout._scouts
    assert max(shop.delay_s() for _ in range(5)) < AT_ONCE_S


@pytest.mark.campaign
def test_a_retry_starts_when_it_is_due(shop):
    shop.add_worker()
    shop.failures = 1
    shop.buy()

    assert 0.075 < shop.start_of(1) - shop.start_of(0) < 0.1 + 2 * AT_ONCE_S


@pytest.mark.long
def test_another_worker_takes_over_when_a_lease_has_expired(shop):
    first, _ = shop.add_worker(), shop.add_worker()
    shop.buy(cents=900)
    began_s = shop.start_of(0)
    first.kill()

    assert shop.start_of(1) - began_s == pytest.approx(1.1, abs=2 * AT_ONCE_S)


@pytest.mark.long
def test_workers_take_turns_and_do_not_race(shop, requests):
    for _ in range(3):
        shop.add_worker()

    assert max(shop.delay_s() for _ in range(6)) < AT_ONCE_S
    names = [name for _, name in shop.starts]
    assert len({*names}) == 3 and names[:3] == names[3:]
    assert requests.count(LeaseEffect) == 6


@pytest.mark.campaign
def test_a_burst_wakes_as_many_workers_as_it_needs(shop):
    for _ in range(3):
        shop.add_worker(concurrency=1)
    shop.cluster.complete(shop.client.ask_many([("ann", shop.cluster.build.Buy(500))] * 3))
    replied_s = shop.cluster.now_s

    assert shop.start_of(2) - replied_s < 1.5 * AT_ONCE_S


def test_workers_that_died_while_waiting_cost_one_turn(shop):
    *dead, _ = (shop.add_worker() for _ in range(4))
    for worker in dead:
        worker.kill()

    assert shop.delay_s() < long_polls.TURN_NS / 1e9 + AT_ONCE_S
    assert shop.delay_s() < AT_ONCE_S


def test_a_slot_that_becomes_free_ends_the_wait_for_other_classes(shop):
    shop.add_worker()  # One of its four slots is reserved for Ship.
    for _ in range(4):
        shop.buy(cents=300)

    assert shop.start_of(3) - shop.start_of(0) == pytest.approx(0.3, abs=AT_ONCE_S)


def hand_over(cluster, leader):
    cluster.transfer(cluster.followers()[0])


FAULTS = {
    "kill": (lambda _, leader: leader.kill(), 0.3),
    "stop": (lambda _, leader: leader.stop(), 0.3),
    "transfer": (hand_over, 0.05),
    "freeze": (lambda _, leader: leader.pause(), 1.0),
    "partition": (lambda cluster, leader: cluster.partition(leader), 1.0),
    "unplug": (lambda cluster, leader: cluster.partition(leader, clients=True), 1.0),
}


@pytest.mark.parametrize(("fault", "within_s"), FAULTS.values(), ids=FAULTS)
def test_a_waiting_worker_follows_the_leader_before_there_is_work(shop, fault, within_s):
    shop.add_worker()
    cluster, former = shop.cluster, shop.cluster.leader()
    fault(cluster, former)
    leader = cluster.leader(other_than=former)

    cluster.run_until(lambda: leader.logic.long_polls.count, "the worker waits there", within_s)
    assert shop.delay_s() < AT_ONCE_S


@pytest.mark.long
def test_a_worker_is_woken_after_a_release_and_after_its_rollback(shop):
    shop.add_worker()
    first = shop.cluster.build
    for build in (build_of(SOURCE.replace("a bug", "another bug")), first):
        shop.cluster.upgrade(build)
        shop.cluster.run(0.5)
        assert shop.delay_s() < AT_ONCE_S


@pytest.mark.campaign
def test_a_worker_whose_session_has_expired_starts_at_once():
    cluster = Cluster(build_of(SOURCE), replicated={"session_timeout_ns": 2 * 10**9})
    with cluster, contextlib.ExitStack() as stack:
        shop = Shop(cluster, stack)
        shop.add_worker()
        sessions = cluster.leader().machine.state.sessions
        cluster.run_until(lambda: not len(sessions))

        assert shop.delay_s() < 2 * AT_ONCE_S and shop.delay_s() < AT_ONCE_S


@pytest.mark.campaign
def test_a_worker_polls_a_replica_that_holds_no_more(shop, requests, monkeypatch):
    """So does one of an older release."""
    monkeypatch.setattr(long_polls, "POLLS_MAX", 0)
    shop.add_worker()
    requests.clear()
    shop.cluster.run(1)

    assert 15 <= len(requests) <= 21 and shop.delay_s() < 0.05 + AT_ONCE_S


def test_a_query_that_does_not_ask_to_wait_is_answered_at_once(shop):
    shop.add_worker()
    asked_s = shop.cluster.now_s

    assert shop.cluster.complete(shop.client.query(NO_KEY, ReadyEffects([3, 4], 9))).keys == []
    assert shop.cluster.now_s - asked_s < AT_ONCE_S


@pytest.mark.long
def test_an_idle_exporter_rarely_asks_and_writes_at_once(tmp_path, requests):
    path = tmp_path / "events.jsonl"

    def build(client):
        records = EventRecords(cluster.build.app, None)
        return Exporter(client, JsonLines(str(path), ""), records, "a")

    with Cluster("leftfold.actors.ledger:app") as cluster, service(cluster, build):
        for count in range(1, 4):
            cluster.run(1.2)
            requests.clear()
            cluster.run(2.1)
            assert len(requests) <= 3
            cluster.ask("ann", PayIn(1))
            cluster.run(AT_ONCE_S)
            assert path.read_text().count("\n") == count
            cluster.transfer(cluster.followers()[0])
