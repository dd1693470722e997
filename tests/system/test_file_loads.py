"""Files are loaded into real replicas, also while the importer and the leader are killed."""

import random
from decimal import Decimal
from pathlib import Path

import pytest
from campaign_length import rounds
from processes.cluster import cluster
from processes.replica import DEADLINE_S, replica, wait_until
from services.external_services import leftfold

from leftfold import BlockingClient
from leftfold.actors.ledger import PayIn
from leftfold.actors.system_messages.system_requests import NO_KEY, ReadOverview
from leftfold.tools.benchmarks.load.file_loads import APP as BANK
from leftfold.tools.benchmarks.load.statement_app import Customer
from leftfold.tools.cli import call

LEDGER = "leftfold.actors.ledger:app"
ROWS = 10_000
KEYS = 5


def rows_of(cents):
    return "".join(f"k{number % KEYS},{cents + number}\n" for number in range(ROWS))


@pytest.mark.long
@pytest.mark.parametrize("seed", [0])
def test_each_row_is_applied_once_or_refused(tmp_path, capsys, seed):
    rng, path = random.Random(seed), tmp_path / "rows.csv"
    path.write_text("key,cents\n")
    (tmp_path / "cluster").mkdir()
    with (
        cluster(tmp_path / "cluster", LEDGER) as running,
        BlockingClient.connect(
            running.addresses, deadline_s=DEADLINE_S, connect_s=DEADLINE_S
        ) as client,
    ):
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        command = "import", LEDGER, "--connect", addresses, "--command", "PayIn"

        def load(*options):
            code = call([*command, "--from", str(path), *options])
            return code, "".join(capsys.readouterr())

        def taken():
            return sum(
                source.taken for source in client.query(NO_KEY, ReadOverview()).sources.values()
            )

        changes = [*rng.sample(["copy", "rename", "edit"], 3)] * rounds(3)
        for number, change in enumerate(changes):
            path.write_text(path.read_text() + rows_of(1 + number * ROWS))
            goal = number * ROWS + rng.randrange(1, ROWS // 2)
            with leftfold(tmp_path / "import.log", *command, "--from", path) as importer:
                wait_until(lambda goal=goal: taken() >= goal, "some rows")
                if number == 0 or rng.random() < 0.3:
                    running.kill(leader := running.leader())
                    running.start(leader)
                    running.wait_ready(leader)
                importer.process.kill()
            content = path.read_text()
            if change == "edit":
                path.write_text(content.replace("k0,1\n", "k0,2\n"))
            else:
                if change == "rename":
                    path.unlink()
                (path := tmp_path / f"{number}.csv").write_text(content)
            code, output = load()
            assert code == 1 and "Nothing was applied" in output
            path.write_text(content)
            assert load("--resume")[0] == 0

        count = len(changes) * ROWS
        balances = [client.ask(f"k{number}", PayIn(1)).cents - 1 for number in range(KEYS)]
        assert (taken(), sum(balances)) == (count, count * (count + 1) // 2)


@pytest.mark.campaign
def test_a_table_is_previewed_refused_as_a_whole_or_loaded(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    with (
        replica(tmp_path / "replica", BANK) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):

        def load(rows, *options):
            Path("rows.csv").write_text(f"Name;Amount\n{rows}")
            table = "--from", "rows.csv", "--command", "Customer.credit", "--key", "name"
            code = call(["import", BANK, f"--connect=127.0.0.1:{running.port}", *table, *options])
            return code, "".join(capsys.readouterr())

        code, output = load("ann;1,50\n", "--dry-run")
        assert code == 0 and "decimal comma" in output and "Name: the key" in output
        code, output = load("ann;1\n" * 5_000 + "bob;much\n")
        assert code == 1 and "line 5002" in output
        assert not client.query(NO_KEY, ReadOverview()).sources

        code, output = load("ann;1,50\nbob;-1\n")
        assert code == 1 and "Not applied: 1 dead letter" in output
        assert client.ask("ann", Customer.credit(Decimal(1))) == Decimal("2.50")
