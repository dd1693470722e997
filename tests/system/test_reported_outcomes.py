"""Dropped results and migrations on a real replica, as its operator sees them."""

import json

import pytest
from dropping import Order, Wallet, app
from paths import APPS
from processes.command import leftfold
from processes.console_server import console
from processes.replica import replica, wait_until
from test_failures import metric

from leftfold import BlockingClient
from leftfold.actors.system_messages.system_requests import NO_KEY, FinishEffect, ListEffects

pytestmark = pytest.mark.campaign

MIGRATION = """
from leftfold import migration

@migration
def close_orders() -> None:
    for order in Order.all():
        order.state = "closed"
    {ending}

app = App(actors=[Order, Wallet])
"""


def succeed(*arguments, cwd=None):
    result = leftfold(*arguments, cwd=cwd)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def test_a_dropped_result_is_shown_everywhere_and_retried(tmp_path):
    directory = tmp_path / "data"
    with replica(directory, "dropping:app") as running:
        address = f"127.0.0.1:{running.port}"
        with BlockingClient.connect(address) as client:
            client.at(Order, "o").pay()
            (row,) = client.query(NO_KEY, ListEffects()).rows
            outcome = app.encode_result(app.messages[app.ids["Charge"]](500), "receipt")
            client.ask(NO_KEY, FinishEffect(row.key, outcome))

            wait_until(lambda: "Order.charged was rejected" in running.output(), "the report")
            wait_until(lambda: running.status()["failures"], "the status")
            assert "1 dropped result can be retried" in succeed("status", directory)
            assert metric(directory, "leftfold_handler_drops_total")["Order.charged"] == 1
            assert metric(directory, "leftfold_dropped") == {None: 1}
            assert "result Charge of Order 'o'" in succeed("parked", "--connect", address)

            client.at(Wallet, "w").open()
            assert succeed("parked", "--connect", address, "--retry", "all") == "Retried 0.\n"
            (dropped,) = json.loads(succeed("parked", "--connect", address, "--json"))["dropped"]
            succeed("parked", "--connect", address, "--retry", dropped["id"])
            wait_until(lambda: client.at(Order, "o").status() == "paid", "the retry")
    with console(directory) as page:
        rows = page.api("steps", at=page.indexed()["steps"])["rows"]
        assert "dropped: there is no Wallet 'w'" in [row["outcome"] for row in rows]


@pytest.mark.long
def test_a_migration_is_checked_refused_fixed_run_and_replayed(tmp_path):
    directory, module = tmp_path / "data", tmp_path / "dropping.py"
    source = (APPS / "dropping.py").read_text()
    check = "upgrade", "--check", "dropping:app", "--dir", directory

    def state_after_a_start(expected_output=""):
        with (
            replica(directory, "dropping:app", app_directory=str(tmp_path)) as running,
            BlockingClient.connect(f"127.0.0.1:{running.port}") as client,
        ):
            if not expected_output:
                client.at(Order, "o").pay()
            wait_until(lambda: expected_output in running.output(), "the report", running.output)
            return client.at(Order, "o").status()

    module.write_text(source)
    assert state_after_a_start() == "charging"

    module.write_text(source + MIGRATION.format(ending="raise KeyError('oops')"))
    failure = "the migration close_orders failed: KeyError: 'oops' (at dropping.py:"
    refused = leftfold(*check, cwd=tmp_path)
    assert refused.returncode == 1 and failure in " ".join(refused.stdout.split())
    assert state_after_a_start(failure) == "charging"

    module.write_text(source + MIGRATION.format(ending=""))
    assert "runs close_orders, which changes 1 actor" in leftfold(*check, cwd=tmp_path).stdout
    assert state_after_a_start("The migration close_orders has run.") == "closed"
    assert state_after_a_start("ready") == "closed"
    assert json.loads(leftfold(*check, "--json", cwd=tmp_path).stdout)["migrations"] == []
    statement = "select message from commands where via = 'migration'"
    assert "close_orders" in succeed("sql", statement, "--dir", directory, cwd=tmp_path)
    with console(directory, tmp_path) as page:
        rows = page.api("steps", at=page.indexed()["steps"])["rows"]
        assert "ran close_orders" in [row["outcome"] for row in rows]
