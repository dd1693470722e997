"""Jobs on real replicas: what an operator sees and does, and many bets through many faults.

LEFTFOLD_BETS sets the size of the long test; `-s` shows its progress.
"""

import json
import os
import signal
import sys
import time
from pathlib import Path

import pytest
from apps import betting
from apps.betting import Bet, Market
from processes.cluster import cluster
from processes.command import leftfold
from processes.replica import read_metric, replica, wait_until
from services.external_services import Postgresql, Process

from leftfold import BlockingClient
from leftfold.actors.system_messages.job_requests import ListJobs
from leftfold.actors.system_messages.system_requests import (
    NO_KEY,
    KeepHold,
    ReadOverview,
    ReleaseHold,
)
from leftfold.runtime.protocol.slots import CONTROL_STATUS

BETS = int(os.environ.get("LEFTFOLD_BETS", "100000"))
KILLS = 5
PLACED_AT_ONCE = 5_000


@pytest.mark.campaign
def test_an_operator_follows_retries_cancels_and_discards_jobs(tmp_path):
    with (
        replica(tmp_path / "data", "betting:app") as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):

        def jobs(*options):
            return leftfold("jobs", "--connect", f"127.0.0.1:{running.port}", *options)

        def status():
            return leftfold("status", running.directory).stdout

        assert jobs().stdout == "There are no jobs.\n"
        client.ask("cup", Market.place(0, 3_000))
        client.ask(1, Bet.change("cup", "broken"))
        client.ask(NO_KEY, KeepHold("slow", (1, 0, 0), True, None, 50_000, 10**15))
        id = client.ask("cup", Market.settle("home"))
        wait_until(lambda: "jobs wait until the exporter 'slow'" in status(), "the job waits")
        assert f"job {id}, Bet.pay: " in status()
        assert "is still running" in jobs("--retry", id).stderr

        other = client.ask("cup", Market.settle("away"))
        assert jobs("--cancel", other).returncode == 0
        cancelled = jobs("--wait", other)
        assert cancelled.returncode == 1
        assert (
            f"incomplete\n    it is a debt (it has left work undone): finish it with --resume {other}"
            in cancelled.stdout
        )
        missed = jobs("--missed", other).stdout.splitlines()
        assert missed == [f"Bet {key}: not visited" for key in range(3_000)]
        wait_until(lambda: "1 job has missed actors" in status(), "the debt is reported")
        assert read_metric(running.directory, "logic", "job_debts") == 2
        assert "running since" in jobs("--resume", other).stdout
        assert jobs("--cancel", other).returncode == 0
        assert json.loads(jobs("--wait", other, "--json").stdout)["jobs"][0]["is_debt"]
        assert jobs("--discard", other).returncode == 0

        client.ask(NO_KEY, ReleaseHold("slow"))
        ended = jobs("--wait", id)
        assert ended.returncode == 1
        assert f"{id}  Bet.pay: 2,999 of 3,000 done, 1 failed; ended" in ended.stdout
        assert "    Bet 1: " in ended.stdout and "ZeroDivisionError: a bug" in ended.stdout
        wait_until(lambda: "1 job has failures" in status(), "the failure is reported")
        assert read_metric(running.directory, "logic", "jobs_with_failures") == 1

        client.ask(1, Bet.change("cup", "home"))
        assert jobs("--retry", id).returncode == 0
        (row,) = json.loads(jobs("--wait", id, "--json").stdout)["jobs"]
        assert (row["done"], row["failed"], row["retries"]) == (3_000, 0, 1)
        assert "no actors left" in jobs("--cancel", id).stderr
        assert jobs("--discard", id).stdout == "Discarded.\n"
        assert f"There is no job {id}" in jobs("--wait", id).stderr


@pytest.mark.long
@pytest.mark.timeout(1_800)
def test_each_bet_is_paid_and_exported_once_through_leader_kills_and_an_upgrade(tmp_path):
    """The exporter's small hold paces the job, so the faults are spread over all of it."""
    source = Path(betting.__file__).read_text()
    for version, text in ("old", source), ("new", source.replace("2 * self", "3 * self")):
        (tmp_path / version).mkdir()
        (tmp_path / version / "bets.py").write_text(text)
    old, new = str(tmp_path / "old"), str(tmp_path / "new")
    with (
        Postgresql(tmp_path) as database,
        cluster(tmp_path, "bets:app", app_directory=old) as running,
        BlockingClient.connect(running.addresses, deadline_s=120) as client,
    ):
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        export = ["export", "bets:app", "--connect", addresses, "--to", database.url]
        command = [sys.executable, "-m", "leftfold.tools", *export, "--stream", "paid"]
        with Process([*command, "--hold-mib", 1], tmp_path / "export.log", cwd=old) as exporter:
            for first in range(0, BETS, PLACED_AT_ONCE):
                client.ask("cup", Market.place(first, min(PLACED_AT_ONCE, BETS - first)))
            wait_until(lambda: client.query(NO_KEY, ReadOverview()).holds, "the exporter's hold")
            began_s = time.monotonic()
            client.ask("cup", Market.settle("home"))

            def wait_for(count, read):
                """For as long as it takes, while there is progress."""
                while (before := read()) < count:
                    wait_until(lambda: exporter.check() and read() > before, "progress")
                print(f"{before:,} after {time.monotonic() - began_s:.1f} s")

            def paid():
                return client.query(NO_KEY, ListJobs()).rows[0].progress.done

            def restart(id, **options):
                """The exporter waits meanwhile, or a slow start would let the job finish."""
                running.kill(id)
                exporter.process.send_signal(signal.SIGSTOP)
                running.start(id, **options)
                running.wait_ready(id)
                exporter.process.send_signal(signal.SIGCONT)

            for kill in range(KILLS):
                wait_for(BETS * (kill + 1) // 20, paid)
                restart(running.leader())
            for id in running.replicas:
                restart(id, app_directory=new)

            def is_upgraded():
                status = running.control(running.leader(), CONTROL_STATUS)
                return status["build"] == status["offers"]

            wait_until(is_upgraded, "the new build is active", running.output)
            wait_for(BETS, paid)
            wait_for(BETS, lambda: database.count("paid"))

        assert client.query("cup", Market.ended()) == [(BETS, 0, 0, 0, 0)]
        by_amount = "SELECT fields->>'cents', count(*) FROM paid GROUP BY 1 ORDER BY 1"
        amounts = dict(database.call(by_amount))
        assert amounts.keys() == {"200", "300"}, "the upgrade came too late: use more bets"
        assert database.call("SELECT count(*), count(DISTINCT key) FROM paid") == [(BETS, BETS)]
        for first in range(0, BETS, PLACED_AT_ONCE):
            assert client.query("cup", Market.paid_once(first, PLACED_AT_ONCE))
        running.agree()
