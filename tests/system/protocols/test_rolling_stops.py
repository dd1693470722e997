"""Three replicas stop in turn under load. Clients that reconnect run each command exactly once."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from orders import NewOrder
from processes.cluster import STEADY, Cluster
from processes.replica import DEADLINE_S, wait_until
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

from leftfold import BlockingClient
from leftfold.tools.replicas.local_cluster import free_ports


@pytest.mark.long
def test_python_and_redis_clients_lose_no_command(tmp_path):
    members, is_done = Cluster(tmp_path, "orders:app", **STEADY), threading.Event()
    resp_ports = dict(enumerate(free_ports("127.0.0.1", 3), 1))
    counts = [0] * 4

    def count(number, add):
        for expected in itertools.takewhile(lambda _: not is_done.is_set(), itertools.count(1)):
            assert add() == expected
            counts[number] = expected
            is_done.wait(0.002)

    def count_in_python(number):
        with BlockingClient.connect(members.addresses, deadline_s=DEADLINE_S) as client:
            count(number, lambda: client.ask(str(number), NewOrder("buy", 1.0, 1)).orders)

    def count_in_redis(number):
        addresses = [("127.0.0.1", port) for port in resp_ports.values()]
        sentinel = Sentinel(addresses, sentinel_kwargs={"retry": None})
        # A client's own retries would not ask Sentinel again.
        retry = Retry(ConstantBackoff(0.1), 300)
        with sentinel.master_for("mymaster", retry=None) as client:
            add = partial(client.incr, str(number))
            count(number, lambda: retry.call_with_retry(add, lambda _: None))
        for each in sentinel.sentinels:
            each.close()

    def wait_for_progress():
        before = [*counts]

        def has_progressed():
            for client in clients:
                assert not client.done(), client.result()
            return all(now > then for now, then in zip(counts, before, strict=True))

        wait_until(has_progressed, "all clients go on", members.output)

    with ThreadPoolExecutor(len(counts)) as threads:
        try:
            for id, port in resp_ports.items():
                members.start(id, resp_port=port)
            members.wait_ready()
            kinds = [count_in_python, count_in_redis] * 2
            clients = [threads.submit(kind, number) for number, kind in enumerate(kinds)]
            for is_leader in (True, False, True, True):
                wait_for_progress()
                id = members.leader() if is_leader else members.leader() % 3 + 1
                assert members.stop(id) == 0
                wait_for_progress()
                members.start(id, resp_port=resp_ports[id])
                members.wait_ready(id)
            is_done.set()
            for client in clients:
                client.result()
        finally:
            is_done.set()
            members.end()
