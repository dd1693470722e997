"""Effects, exports and posts with real replicas, real servers and the commands that people type. The
campaigns kill each of them again and again, and each time wait until the work goes on."""

import contextlib
import http.server
import json
import os
import random
import socket
import threading
from pathlib import Path

import pytest
from apps.charging import Buy, ResultsOf
from campaign_length import rounds
from cluster import cluster
from outside import SERVERS, Nats, leftfold, page_module
from paths import APPS
from replica import DEADLINE_S, replica, wait_until

from leftfold import BlockingClient
from leftfold.actors.ledger import PayIn
from leftfold.actors.protocol.system_requests import NO_KEY, ReadOverview
from leftfold.runtime.errors import OperatorError
from leftfold.tools.cli import call
from leftfold.tools.replicas.admin_client import AdminClient
from leftfold.tools.terminal import service

LEDGER = "leftfold.actors.ledger:app"


@pytest.fixture
def typed(capsys):
    def run(*words, code=0):
        found, said = call([*map(str, words)]), "".join(capsys.readouterr())
        assert found == code, said
        return said

    return run


def status_with(typed, directory, text):
    """`status` leaves out what a busy replica does not answer within a second."""
    return wait_until(lambda: text in (said := typed("status", directory)) and said, text)


def overview(client):
    return client.query(NO_KEY, ReadOverview())


def state_of(address, actor, key):
    with AdminClient(address) as client:
        return json.loads(client.inspect(actor, key.encode()).body)["state"]


def addresses(running):
    return ",".join(f"{host}:{port}" for host, port in running.addresses)


def client_of(running):
    return BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S, connect_s=DEADLINE_S)


def kill_leader(running):
    leader = running.leader()
    running.kill(leader)
    running.start(leader).wait_for("ready")


def charging_worker(directory, connect, *options):
    words = ["work", "charging:app", "--connect", connect, *options]
    return leftfold(directory / "worker.log", *words, cwd=APPS, BANK_FILE=str(directory / "bank"))


def test_an_operator_sees_a_failing_effect_retries_it_and_gives_it_up(tmp_path, typed):
    data = tmp_path / "data"
    with replica(data, "charging:app") as running, BlockingClient(port=running.port) as client:
        at = ("--connect", f"127.0.0.1:{running.port}")
        client.ask("a", Buy(-1))
        status_with(typed, data, "effects: 1 pending")
        assert "attempts: 0, waits for a worker" in typed("effects", *at)
        with charging_worker(tmp_path, at[1], "--json") as worker:
            shown = "last error: ConnectionError: the bank \\x1b[31mis closed"
            wait_until(lambda: worker.check() and shown in typed("effects", *at), "it has failed")
            assert worker.stop() == 0
        assert json.loads(worker.log.read_text().splitlines()[-1])["finished"] == 0
        key = json.loads(typed("effects", *at, "--json"))["effects"][0]["key"]

        assert "next worker" in typed("effects", *at, "--retry", key)
        typed("effects", *at, "--give-up", key)

        (result,) = wait_until(lambda: client.query("a", ResultsOf()).results, "it is given up")
        assert result.startswith("gave up after")
        assert "No effect" in typed("effects", *at, "--retry", key, code=1)


@pytest.mark.campaign
def test_the_worker_of_the_manual(tmp_path):
    with (
        page_module("message-classes", "store", tmp_path) as store,
        replica(tmp_path / "data", "store:app", app_directory=str(tmp_path)) as running,
        BlockingClient(port=running.port) as client,
        leftfold(
            tmp_path / "worker.log",
            "work",
            "store:app",
            "payments",
            "--connect",
            f"127.0.0.1:{running.port}",
            cwd=tmp_path,
        ) as worker,
    ):
        client.ask("a", store.Buy("4242", 5))
        wait_until(lambda: worker.check() and not overview(client).effects, "it is charged")
        assert state_of(("127.0.0.1", running.port), "Order", "a") == {"state": "paid"}


@pytest.mark.campaign
def test_the_webhook_of_the_manual_is_repeated_with_its_key(tmp_path):
    keys = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            keys.append((self.headers["Idempotency-Key"], self.headers["webhook-id"]))
            self.send_response(503 if len(keys) == 1 else 204)
            self.end_headers()

    with (
        page_module("effects", "alarms", tmp_path) as alarms,
        http.server.HTTPServer(("127.0.0.1", 0), Receiver) as server,
        replica(tmp_path / "data", "alarms:app", app_directory=str(tmp_path)) as running,
        BlockingClient(port=running.port) as client,
        leftfold(
            tmp_path / "worker.log",
            "work",
            "alarms:app",
            "--connect",
            f"127.0.0.1:{running.port}",
            cwd=tmp_path,
            LEFTFOLD_WEBHOOK_SECRET="secret",
            no_proxy="127.0.0.1",
        ) as worker,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        client.ask("a", alarms.Alarm.ring(f"http://127.0.0.1:{server.server_port}/"))
        wait_until(lambda: worker.check() and not overview(client).effects, "it is answered")
        server.shutdown()

        assert state_of(("127.0.0.1", running.port), "Alarm", "a") == {"status": 204}
        assert keys == [(keys[0][0],) * 2] * 2


def test_a_dropped_hold_and_a_bad_message_are_shown_also_after_a_restart(tmp_path, typed):
    data, lines = tmp_path / "data", tmp_path / "in.jsonl"
    lines.write_text('nonsense\n{"key": "a", "message": "PayOut", "fields": {"cents": 1}}\n')
    with replica(data, LEDGER) as running, BlockingClient(port=running.port) as client:
        at = ("--connect", f"127.0.0.1:{running.port}", "--once")
        typed("export", LEDGER, *at, "--to", tmp_path / "out.jsonl", "--hold-mib", 1)
        typed("import", LEDGER, *at, "--from", lines, "--dead-letters", tmp_path / "letters")
        client.ask_many([("k" * 1_000, PayIn(1))] * 1_100)
        wait_until(lambda: "is dropped, since more than" in running.output(), "the replica says so")
        assert '"message":"ImportMessage"' in typed("log", data, "--type", "ImportMessage")
        assert running.stop() == 0
    assert '"fields":{"cents":1},"imported":true' in typed("log", data, "--type", "PayOut")
    with replica(data, LEDGER) as running:
        status = status_with(typed, data, "DROPPED")
        assert (
            "DROPPED, since more than 1048576 bytes of events waited; no event is lost yet"
            in status
        )
        assert "2 dead-lettered, last 2: insufficient funds" in status
        at = ("--connect", f"127.0.0.1:{running.port}")
        (hold,) = json.loads(typed("streams", *at, "--json"))["holds"]
        assert "no hold" in typed("streams", *at, "--release", hold, "--forget", "file in.jsonl")


@pytest.mark.campaign
@pytest.mark.timeout(1_200)
def test_each_effect_has_one_key_and_one_result_while_worker_and_leader_are_killed(tmp_path, typed):
    bank, orders = tmp_path / "bank", []
    bank.touch()

    def keys_after_all(client, worker):
        wait_until(lambda: worker.check() and not overview(client).effects, "all have a result")
        charges = {tuple(line.split()) for line in bank.read_text().splitlines()}
        assert len(charges) == len({key for _, key in charges}) == len(dict(charges)) == len(orders)
        for order, key in charges:
            assert client.query(order, ResultsOf()).results == [key]
        return charges

    with (
        cluster(tmp_path, "charging:app") as running,
        client_of(running) as client,
        charging_worker(tmp_path, addresses(running)) as worker,
    ):
        for turn in range(rounds(50)):
            orders.extend(f"{turn}-{number}" for number in range(20))
            client.ask_many((order, Buy(random.randint(1, 200))) for order in orders[-20:-1])
            client.ask(orders[-1], Buy(900))
            wait_until(
                lambda: worker.check() and orders[-1] in bank.read_text().split(), "a charge"
            )
            for kill in random.sample([worker.restart, lambda: kill_leader(running)], 2):
                kill()
        charges = keys_after_all(client, worker)
        running.agree()
        print(len(orders), "effects,", bank.read_text().count("\n"), "calls")
        assert running.stop(1) == 0
    backup_index = json.loads(typed("log", running.path(1), "--type", "Buy").splitlines()[-1])[
        "index"
    ]
    typed("backup", running.path(1), tmp_path / "backup", "--from", 1)
    typed("restore", tmp_path / "backup", tmp_path / "restored", "--to", backup_index)
    with (
        replica(tmp_path / "restored", "charging:app") as restored,
        BlockingClient(port=restored.port) as client,
    ):
        assert overview(client).effects
        with charging_worker(tmp_path, f"127.0.0.1:{restored.port}") as worker:
            assert keys_after_all(client, worker) == charges


@pytest.mark.campaign
@pytest.mark.timeout(1_200)
@pytest.mark.parametrize("kind", SERVERS)
def test_a_sink_gets_each_event_once_while_exporter_sink_and_leader_are_killed(
    kind, tmp_path, typed
):
    with (
        SERVERS[kind](tmp_path) as server,
        cluster(tmp_path, LEDGER) as running,
        client_of(running) as client,
    ):
        to = server.address("events")
        export = [
            "export",
            LEDGER,
            "--connect",
            addresses(running),
            "--to",
            to,
            "--stream",
            "events",
        ]
        typed(*export, "--once")

        def cut_file():
            exporter.kill()
            Path(to).write_bytes(Path(to).read_bytes()[: -random.randint(1, 5_000)])
            exporter.start()

        def has(count):
            return lambda: exporter.check() and server.count("events") >= count

        with leftfold(tmp_path / "exporter.log", *export) as exporter:
            kills = [
                exporter.restart,
                cut_file if kind == "file" else server.restart,
                lambda: kill_leader(running),
            ]
            turns = rounds(50)
            for turn in range(turns):
                client.ask_many([("ann", PayIn(1))] * 2_000)
                wait_until(has(2_000 * turn + 1), "the export goes on")
                kills[turn % 3]()
            wait_until(has(2_000 * turns), "all events are there")

        found = [json.loads(payload)["fields"]["cents"] for payload in server.payloads("events")]
        assert found == list(range(1, 2_000 * turns + 1))
        running.agree()


@pytest.mark.campaign
@pytest.mark.timeout(1_200)
def test_two_clusters_keep_the_sum_while_everything_is_killed(tmp_path):
    other = {"east": "west", "west": "east"}
    cents = {f"{name}/{number}": 10**6 for name in other for number in range(5)}
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        bank, server = (
            enter(page_module("message-classes", "branches", tmp_path)),
            enter(Nats(tmp_path)),
        )
        clusters, clients, processes = {}, {}, [server]
        for name, peer in other.items():
            (tmp_path / name).mkdir()
            clusters[name] = enter(
                cluster(tmp_path / name, "branches:app", app_directory=str(tmp_path))
            )
            clients[name] = enter(client_of(clusters[name]))
            for command, *options in (
                ["export", "--to", server.url, "--as", name, "--posts-to", peer],
                ["import", "--from", server.url, "--stream", f"{peer}_to_{name}"],
            ):
                words = [command, "branches:app", "--connect", addresses(clusters[name]), *options]
                processes.append(
                    enter(leftfold(tmp_path / f"{name}-{command}.log", *words, cwd=tmp_path))
                )
        for account, amount in cents.items():
            clients[bank.cluster_of(account)].ask(account, bank.Open(amount))

        def has_taken(count):
            def condition():
                assert all(process.check() for process in processes)
                sources = [
                    one for client in clients.values() for one in overview(client).sources.values()
                ]
                return sum(source.taken for source in sources) >= count

            return condition

        kills = [process.restart for process in processes]
        kills += [lambda one=one: kill_leader(one) for one in clusters.values()]
        messages = 0
        for turn in range(rounds(100)):
            wait_until(has_taken(messages - 100), "the transfers go on")
            for name, client in clients.items():
                wires = [
                    (
                        f"{name}/{random.randrange(5)}",
                        bank.Wire(f"{other[name]}/{random.randrange(6)}", random.randint(1, 99)),
                    )
                    for _ in range(100)
                ]
                assert client.ask_many(wires) == [None] * 100
                for account, wire in wires:
                    messages += (
                        1 if wire.to in cents else 2
                    )  # There is no account 5: it comes back.
                    cents[account] -= wire.cents
                    cents[wire.to if wire.to in cents else account] += wire.cents
            kills[turn % len(kills)]()
        wait_until(has_taken(messages), "all transfers have arrived")

        found = {}

        def read_balances():
            with contextlib.suppress(OperatorError):  # The leader has changed.
                for account in cents:
                    running = clusters[bank.cluster_of(account)]
                    found[account] = state_of(running.serves[running.leader()], "Account", account)[
                        "cents"
                    ]
                return True

        wait_until(read_balances, "the leaders answer")
        assert found == cents and sum(found.values()) == 10**7


@pytest.mark.campaign
def test_an_effect_that_differs_between_the_replicas_costs_its_actor_alone(tmp_path):
    (tmp_path / "library.py").write_text("import os\nPID = os.getpid()\nnumber = lambda: PID\n")
    source = (APPS / "charging.py").read_text().replace('"nothing"', "-library.number()")
    (tmp_path / "differing.py").write_text(f"import library\n{source}")
    with (
        cluster(tmp_path, "differing:app", app_directory=str(tmp_path)) as running,
        client_of(running) as client,
        charging_worker(tmp_path, addresses(running)),
    ):
        client.ask("odd", Buy(0))
        for one in running.replicas.values():
            wait_until(lambda one=one: one.status().get("quarantined"), "it is quarantined")
        client.ask("even", Buy(1))

        wait_until(lambda: client.query("even", ResultsOf()).results, "the others go on")
        running.agree()


def test_an_operator_lists_corrects_retries_and_discards_dead_letters(tmp_path, typed, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pay_out = '{"key": "a", "message": "PayOut", "fields": {"cents": 1}}\n'
    Path("in.jsonl").write_text(f"{pay_out * 150}{pay_out.replace('cents', 'sent')}nonsense\n")
    with replica(tmp_path / "data", LEDGER) as running, BlockingClient(port=running.port) as client:
        at = ("--connect", f"127.0.0.1:{running.port}")
        assert "No dead letters are pending" in typed("dead-letters", *at)
        assert (
            typed("import", LEDGER, *at, "--from", "in.jsonl", "--once").count("is dead-lettered")
            == 152
        )
        assert "152 dead letters are pending" in typed("streams", *at)
        assert "151: message 151: ValueError: PayOut has no field sent" in typed(
            "dead-letters", *at
        )
        assert "not in other" in typed("dead-letters", *at, "--file", "other", code=1)
        file = Path("dead-letters.jsonl")
        file.write_text(file.read_text().replace('sent\\"', 'cents\\"'))
        client.ask("a", PayIn(1_000))

        assert "152 retried, 1 of them failed" in typed(
            "dead-letters", *at, "--retry", LEDGER, code=1
        )

        assert client.ask("a", PayIn(1)).cents == 1_001 - 151
        (left,) = map(json.loads, typed("dead-letters", *at, "--json").splitlines())
        assert (left["number"], left["position"], left["data"]) == (153, "152", "nonsense")
        assert "1 discarded, 0 pending" in typed("dead-letters", *at, "--discard", 153)
        assert "No dead letters are pending" in typed("dead-letters", *at, "--retry", LEDGER)


@pytest.mark.parametrize(
    "url",
    [
        "nats://ann:{}@127.0.0.1:PORT",
        "nats://{}@127.0.0.1:PORT",
        "redis://:{}@127.0.0.1:PORT/0",
        "postgresql://ann:{}@127.0.0.1:PORT/reports",
        "postgresql://127.0.0.1:PORT/reports?user=ann@corp.example&password=$PASSWORD",
        "postgresql://127.0.0.1:PORT?user=ann@corp.example&password=$PASSWORD",
        "amqp://ann:{}@127.0.0.1:PORT",
        "ann:{}@127.0.0.1:PORT",
        "host=127.0.0.1 password={}",
    ],
)
def test_no_output_shows_a_password(url, tmp_path, typed, monkeypatch):
    """Nothing listens at the port, so the errors of each library are printed."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(service, "ONCE_TIMEOUT_S", 0)
    monkeypatch.setenv("PASSWORD", password := "hush1/hush2@hush3#hush4")
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
        address = url.format(password).replace("PORT", str(port))
        for command, flag in (("export", "--to"), ("import", "--from")):
            words = (flag, address, "--stream", "s", "--connect", f"127.0.0.1:{port}", "--once")
            assert "hush" not in typed(command, LEDGER, *words, code=1)

    assert os.listdir() == []
