"""Effects and exports take effect once while their processes and the leader are killed."""

import asyncio
import json

import pytest
from campaign_length import rounds
from paths import APPS
from simulated_cluster import Cluster, build_of
from simulated_cluster.services import service

from leftfold.actors.ledger import PayIn
from leftfold.actors.system_messages.effect_requests import GiveUpEffects, RetryGivenUp
from leftfold.actors.system_messages.system_requests import NO_KEY, ReadOverview
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.json_lines import JsonLines
from leftfold.runtime.streams.records import EventRecords
from leftfold.runtime.worker.process import Worker


def kill_leader(cluster):
    (leader := cluster.leader()).kill()
    leader.start()
    cluster.wait_until_ready(leader)


def charging_worker(cluster, charges):
    """It adds (order, idempotency key) to `charges`, and takes a millisecond for each cent."""
    shop = cluster.build

    async def charge(effect, key):
        charges.append((effect.order, key))
        await asyncio.sleep(effect.cents / 1000)
        return shop.Charged(key)

    functions = {shop.app.id_of(shop.Charge): charge}
    return service(cluster, lambda client: Worker(shop.app, functions, client, concurrency=16))


def file_exporter(cluster, path):
    def build(client):
        return Exporter(
            client, JsonLines(str(path), ""), EventRecords(cluster.build.app, None), "a"
        )

    return service(cluster, build)


@pytest.mark.campaign
def test_each_effect_has_one_key_and_one_result_while_worker_and_leader_are_killed():
    charges, orders = [], []
    with Cluster("charging:app") as cluster, charging_worker(cluster, charges) as worker:
        shop, client, rng = cluster.build, cluster.open_client(), cluster.rng
        for round in range(rounds(20)):
            orders.extend(f"{round}-{number}" for number in range(20))
            purchases = [(order, shop.Buy(rng.randint(1, 200))) for order in orders[-20:-1]]
            cluster.complete(client.ask_many([*purchases, (orders[-1], shop.Buy(900))]))
            cluster.run_until(lambda: any(order == orders[-1] for order, _ in charges[-20:]))
            for kill in rng.sample([worker.restart, lambda: kill_leader(cluster)], 2):
                kill()
        while cluster.query(NO_KEY, ReadOverview()).effects:
            assert cluster.now_s < 300, "not all have a result"
            cluster.run(0.5)

        distinct = {*charges}
        assert len(charges) > len(distinct), "some were run again"
        assert len(distinct) == len({key for _, key in distinct}) == len(dict(distinct))
        assert dict(distinct).keys() == {*orders}
        for order, key in distinct:
            assert cluster.query(order, shop.ResultsOf()).results == [key]
        cluster.converge()


@pytest.mark.campaign
def test_an_effect_that_differs_between_replicas_quarantines_only_its_actor():
    number = '-sys.modules["simulated_cluster.interpreter"].host["number"]'
    source = (APPS / "charging.py").read_text().replace('"nothing"', number)
    shop = build_of(f"import sys\n{source}")
    with Cluster(shop) as cluster, charging_worker(cluster, []):
        cluster.checks.compares_digests = False
        for replica in cluster:
            replica.host["number"] = replica.id
        cluster.ask("odd", shop.Buy(0))
        cluster.run_until(lambda: all(replica.machine.state.quarantined for replica in cluster))

        cluster.ask("even", shop.Buy(1))
        cluster.run(0.5)
        assert cluster.query("even", shop.ResultsOf()).results
        cluster.converge()


@pytest.mark.campaign
def test_a_file_gets_each_event_once_while_exporter_and_leader_are_killed(tmp_path):
    path, batch, round_count = tmp_path / "events.jsonl", 500, max(6, rounds(50))
    path.touch()

    def cut_file():
        exporter.kill()
        path.write_bytes(path.read_bytes()[: -cluster.rng.randint(1, 5_000)])
        exporter.start()

    def run_until_exported(count):
        while path.read_bytes().count(b"\n") < count:
            assert cluster.now_s < 300, "the export does not resume"
            cluster.run(0.005)

    with Cluster("leftfold.actors.ledger:app") as cluster, file_exporter(cluster, path) as exporter:
        client, kills = (
            cluster.open_client(),
            [exporter.restart, cut_file, lambda: kill_leader(cluster)],
        )
        for round in range(round_count):
            paying = cluster.spawn(client.ask_many([("ann", PayIn(1))] * batch))
            run_until_exported(batch * round + 1)
            kills[round % 3]()
            cluster.complete(paying)
        run_until_exported(batch * round_count)
        cluster.converge()

    amounts = [json.loads(line)["fields"]["cents"] for line in path.read_text().splitlines()]
    assert amounts == list(range(1, batch * round_count + 1))


@pytest.mark.campaign
def test_given_up_effects_survive_a_failover_and_run_with_their_keys():
    sent = []

    async def send(mail, key):
        sent.append(key)

    with Cluster(build_of((APPS / "unheard.py").read_text())) as cluster:
        site = cluster.build
        keys = [cluster.ask(user, site.User.mail()) for user in ("ann", "bob")]
        cluster.ask(NO_KEY, GiveUpEffects(keys))
        cluster.run_until(lambda: all(each.machine.state.timers.given_up for each in cluster))
        kill_leader(cluster)

        assert cluster.ask(NO_KEY, RetryGivenUp(keys)).count == 2
        functions = {site.app.id_of(site.Mail): send}
        with service(cluster, lambda client: Worker(site.app, functions, client, concurrency=2)):
            cluster.run_until(lambda: not any(each.machine.state.timers.by_id for each in cluster))
        assert sent == keys
        cluster.converge()
