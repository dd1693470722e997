"""Effects, exports and posts, with real replicas, real servers and the CLI. The campaigns kill each
process repeatedly, and wait each time until the work resumes."""

import asyncio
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
from paths import APPS
from processes.cluster import cluster
from processes.replica import DEADLINE_S, replica, wait_until
from services.external_services import SERVERS, Nats, app_module, leftfold, page_module

from leftfold import BlockingClient, Client
from leftfold.actors.ledger import PayIn
from leftfold.actors.system_messages.system_requests import NO_KEY, ReadOverview, ReadyEffects
from leftfold.runtime.client.asyncio_client import long_poll
from leftfold.runtime.errors import OperatorError
from leftfold.tools.cli import call
from leftfold.tools.replicas.admin_client import AdminClient
from leftfold.tools.terminal import service

LEDGER = "leftfold.actors.ledger:app"


@pytest.fixture
def cli(capsys):
    def run(*arguments, code=0):
        exit_code, output = call([*map(str, arguments)]), "".join(capsys.readouterr())
        assert exit_code == code, output
        return output

    return run


def status_with(cli, directory, text):
    """Poll `status`, which omits whatever a busy replica does not report within a second."""
    return wait_until(lambda: text in (output := cli("status", directory)) and output, text)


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
    running.start(leader)
    running.wait_ready(leader)


def charging_worker(directory, connect, *options):
    arguments = ["work", "charging:app", "--connect", connect, *options]
    return leftfold(
        directory / "worker.log", *arguments, cwd=APPS, BANK_FILE=str(directory / "bank")
    )


@pytest.mark.long
def test_a_long_poll_outlasts_a_failover_and_is_answered_right_after_its_entry(tmp_path):
    async def main():
        async with Client.connect(running.addresses, connect_s=DEADLINE_S) as client:

            async def wait_for_keys():
                request = ReadyEffects([3], 9, wait_ms=10_000)
                while not (ready := await long_poll(client, request, 10)).keys:
                    pass
                return ready.keys

            waiting = asyncio.create_task(wait_for_keys())
            await asyncio.to_thread(kill_leader, running)
            for _ in range(20):  # Logic stays in its C loop for these.
                await client.ask("a", Buy(1, after_s=3_600))
            assert not waiting.done()
            await client.ask("a", Buy(1))
            for _ in range(2):  # The first gives a poll that has just timed out its turn.
                await client.ask("a", Buy(1, after_s=3_600))
            assert len(waiting.result()) == 1

    with cluster(tmp_path, "charging:app") as running:
        asyncio.run(main())


@pytest.mark.long
def test_an_operator_sees_a_failing_effect_retries_it_and_gives_up_on_it(tmp_path, cli):
    data = tmp_path / "data"
    with replica(data, "charging:app") as running, BlockingClient(port=running.port) as client:
        connect = ("--connect", f"127.0.0.1:{running.port}")
        client.ask("a", Buy(-1))
        status_with(cli, data, "effects: 1 pending")
        assert "attempts: 0, waits for a worker" in cli("effects", *connect)
        with charging_worker(tmp_path, connect[1], "--json") as worker:
            expected = "last error: ConnectionError: the bank \\x1b[31mis closed"
            wait_until(
                lambda: worker.check() and expected in cli("effects", *connect), "it has failed"
            )
            assert worker.stop() == 0
        assert json.loads(worker.log.read_text().splitlines()[-1])["finished"] == 0
        key = json.loads(cli("effects", *connect, "--json"))["effects"][0]["key"]

        assert "next free worker" in cli("effects", *connect, "--retry", key)
        cli("effects", *connect, "--give-up", key)

        (result,) = wait_until(lambda: client.query("a", ResultsOf()).results, "it is given up")
        assert result.startswith("gave up after")
        assert "No effect" in cli("effects", *connect, "--retry", key, code=1)


@pytest.mark.campaign
def test_a_worker_runs_a_function_from_a_module_of_its_own(tmp_path):
    with (
        app_module("store", tmp_path, "payments") as store,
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
def test_the_webhook_of_the_manual_is_repeated_with_its_key_once_it_is_allowed(tmp_path):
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
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        client.ask("a", alarms.Alarm.ring(f"http://127.0.0.1:{server.server_port}/"))
        log, work = tmp_path / "worker.log", ("work", "alarms:app", "--dir", tmp_path / "data")
        options = {"cwd": tmp_path, "LEFTFOLD_WEBHOOK_SECRET": "secret", "no_proxy": "127.0.0.1"}
        with leftfold(log, *work, **options) as worker:
            remedy = "--webhook-allow 127.0.0.1"
            wait_until(lambda: worker.check() and remedy in log.read_text(), "it is refused")
        assert not keys
        with leftfold(log, *work, LEFTFOLD_WEBHOOK_ALLOW="a.test, 127.0.0.1", **options) as worker:
            wait_until(lambda: worker.check() and not overview(client).effects, "it is answered")
        server.shutdown()

        assert state_of(("127.0.0.1", running.port), "Alarm", "a") == {"status": 204}
        assert keys == [(keys[0][0],) * 2] * 2


@pytest.mark.long
def test_a_dropped_hold_and_a_bad_message_are_still_shown_after_a_restart(tmp_path, cli):
    data, lines = tmp_path / "data", tmp_path / "in.jsonl"
    lines.write_text('nonsense\n{"key": "a", "message": "PayOut", "fields": {"cents": 1}}\n')
    with replica(data, LEDGER) as running, BlockingClient(port=running.port) as client:
        connect = ("--connect", f"127.0.0.1:{running.port}", "--once")
        cli("export", LEDGER, *connect, "--to", tmp_path / "out.jsonl", "--hold-mib", 1)
        cli(
            "import",
            LEDGER,
            *connect,
            "--from",
            lines,
            "--dead-letters",
            tmp_path / "letters",
            code=1,
        )
        client.ask_many([("k" * 1_000, PayIn(1))] * 1_100)
        wait_until(lambda: "is dropped, since more than" in running.output(), "the warning")
        assert '"message":"ImportMessage"' in cli("log", data, "--type", "ImportMessage")
        assert running.stop() == 0
    assert '"fields":{"cents":1},"imported":true' in cli("log", data, "--type", "PayOut")
    with replica(data, LEDGER) as running:
        status = status_with(cli, data, "DROPPED")
        assert (
            "DROPPED, since more than 1048576 bytes of events waited; no event is lost yet"
            in status
        )
        assert "2 dead-lettered, last 2: insufficient funds" in status
        connect = ("--connect", f"127.0.0.1:{running.port}")
        (hold,) = json.loads(cli("streams", *connect, "--json"))["holds"]
        assert "no hold" in cli("streams", *connect, "--release", hold, "--forget", "file in.jsonl")


@pytest.mark.campaign
def test_each_effect_has_one_key_and_one_result_after_a_killed_worker_and_a_restore(tmp_path, cli):
    bank, data, orders = tmp_path / "bank", tmp_path / "data", [*map(str, range(20))]
    bank.touch()

    def final_charges(client, worker):
        wait_until(lambda: worker.check() and not overview(client).effects, "all have a result")
        charges = {tuple(line.split()) for line in bank.read_text().splitlines()}
        assert len(charges) == len({key for _, key in charges}) == len(dict(charges)) == len(orders)
        for order, key in charges:
            assert client.query(order, ResultsOf()).results == [key]
        return charges

    with (
        replica(data, "charging:app") as running,
        BlockingClient(port=running.port) as client,
        charging_worker(tmp_path, f"127.0.0.1:{running.port}") as worker,
    ):
        client.ask_many((order, Buy(random.randint(1, 200))) for order in orders[:-1])
        client.ask(orders[-1], Buy(900))
        wait_until(lambda: worker.check() and orders[-1] in bank.read_text().split(), "a charge")
        worker.restart()
        charges = final_charges(client, worker)
        assert running.stop() == 0
    backup_index = json.loads(cli("log", data, "--type", "Buy").splitlines()[-1])["index"]
    cli("backup", data, tmp_path / "backup", "--from", 1)
    cli(
        "restore",
        tmp_path / "backup",
        tmp_path / "restored",
        "--to",
        backup_index,
        "--as",
        "replacement",
    )
    with (
        replica(tmp_path / "restored", "charging:app") as restored,
        BlockingClient(port=restored.port) as client,
    ):
        assert overview(client).effects
        with charging_worker(tmp_path, f"127.0.0.1:{restored.port}") as worker:
            assert final_charges(client, worker) == charges


@pytest.mark.long
@pytest.mark.timeout(1_200)
@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(kind, marks=[] if kind == "postgresql" else pytest.mark.long)
        for kind in SERVERS
    ],
)
def test_a_sink_gets_each_event_once_while_exporter_sink_and_replica_are_killed(
    kind, tmp_path, cli
):
    with (
        SERVERS[kind](tmp_path) as server,
        replica(tmp_path / "data", LEDGER) as running,
        BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client,
    ):
        destination = server.address("events")
        export = [
            "export",
            LEDGER,
            "--connect",
            f"127.0.0.1:{running.port}",
            "--to",
            destination,
            "--stream",
            "events",
        ]
        cli(*export, "--once")

        def cut_file():
            exporter.kill()
            Path(destination).write_bytes(
                Path(destination).read_bytes()[: -random.randint(1, 5_000)]
            )
            exporter.start()

        def kill_replica():
            generation = running.status()["generation"]
            running.kill("consensus")
            running.wait_for("ready", generation + 1)

        def has(count):
            return lambda: exporter.check() and server.count("events") >= count

        with leftfold(tmp_path / "exporter.log", *export) as exporter:
            kills = [
                exporter.restart,
                cut_file if kind == "file" else server.restart,
                kill_replica,
            ]
            round_count = rounds(50)
            for iteration in range(round_count):
                client.ask_many([("ann", PayIn(1))] * 2_000)
                wait_until(has(2_000 * iteration + 1), "the export to resume")
                kills[iteration % 3]()
            wait_until(has(2_000 * round_count), "all events")

        amounts = [json.loads(payload)["fields"]["cents"] for payload in server.payloads("events")]
        assert amounts == list(range(1, 2_000 * round_count + 1))


@pytest.mark.long
@pytest.mark.timeout(1_200)
def test_two_clusters_keep_the_sum_while_everything_is_killed(tmp_path):
    other = {"east": "west", "west": "east"}
    cents = {f"{name}/{number}": 10**6 for name in other for number in range(5)}
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        bank, server = (
            enter(app_module("branches", tmp_path)),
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
                arguments = [
                    command,
                    "branches:app",
                    "--connect",
                    addresses(clusters[name]),
                    *options,
                ]
                processes.append(
                    enter(leftfold(tmp_path / f"{name}-{command}.log", *arguments, cwd=tmp_path))
                )
        for account, amount in cents.items():
            clients[bank.cluster_of(account)].ask(account, bank.Open(amount))

        def has_taken(count):
            def condition():
                assert all(process.check() for process in processes)
                sources = [
                    source
                    for client in clients.values()
                    for source in overview(client).sources.values()
                ]
                return sum(source.taken for source in sources) >= count

            return condition

        kills = [process.restart for process in processes]
        kills += [lambda running=running: kill_leader(running) for running in clusters.values()]
        messages = 0
        for iteration in range(rounds(100)):
            wait_until(has_taken(messages - 100), "the transfers to resume")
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
                    messages += 1 if wire.to in cents else 2  # Wires to account 5 bounce.
                    cents[account] -= wire.cents
                    cents[wire.to if wire.to in cents else account] += wire.cents
            kills[iteration % len(kills)]()
        wait_until(has_taken(messages), "all transfers have arrived")

        balances = {}

        def read_balances():
            with contextlib.suppress(OperatorError):  # The leader has changed.
                for account in cents:
                    running = clusters[bank.cluster_of(account)]
                    balances[account] = state_of(
                        running.serves[running.leader()], "Account", account
                    )["cents"]
                return True

        wait_until(read_balances, "the leaders answer")
        assert balances == cents and sum(balances.values()) == 10**7


@pytest.mark.long
def test_an_operator_lists_corrects_retries_and_discards_dead_letters(tmp_path, cli, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pay_out = '{"key": "a", "message": "PayOut", "fields": {"cents": 1}}\n'
    Path("in.jsonl").write_text(f"{pay_out * 150}{pay_out.replace('cents', 'sent')}nonsense\n")
    with replica(tmp_path / "data", LEDGER) as running, BlockingClient(port=running.port) as client:
        connect = ("--connect", f"127.0.0.1:{running.port}")
        assert "No dead letters are pending" in cli("dead-letters", *connect)
        assert (
            cli("import", LEDGER, *connect, "--from", "in.jsonl", "--once", code=1).count(
                "is dead-lettered"
            )
            == 152
        )
        assert "152 dead letters are pending" in cli("streams", *connect)
        assert "151: message 151: ValueError: PayOut has no field sent" in cli(
            "dead-letters", *connect
        )
        assert "not in other" in cli("dead-letters", *connect, "--file", "other", code=1)
        file = Path("dead-letters.jsonl")
        file.write_text(file.read_text().replace('sent\\"', 'cents\\"'))
        client.ask("a", PayIn(1_000))

        assert "152 retried, 1 of them failed" in cli(
            "dead-letters", *connect, "--retry", LEDGER, code=1
        )

        assert client.ask("a", PayIn(1)).cents == 1_001 - 151
        (left,) = map(json.loads, cli("dead-letters", *connect, "--json").splitlines())
        assert (left["number"], left["position"], left["data"]) == (153, "152", "nonsense")
        assert "1 discarded, 0 pending" in cli("dead-letters", *connect, "--discard", 153)
        assert "No dead letters are pending" in cli("dead-letters", *connect, "--retry", LEDGER)


@pytest.mark.campaign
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
def test_no_output_shows_a_password(url, tmp_path, cli, monkeypatch):
    """Nothing listens on the port, so each library's error is printed."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(service, "ONCE_TIMEOUT_S", 0)
    monkeypatch.setenv("PASSWORD", password := "hush1/hush2@hush3#hush4")
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
        address = url.format(password).replace("PORT", str(port))
        for command, flag in (("export", "--to"), ("import", "--from")):
            arguments = (flag, address, "--stream", "s", "--connect", f"127.0.0.1:{port}", "--once")
            assert "hush" not in cli(command, LEDGER, *arguments, code=1)

    assert os.listdir() == []
