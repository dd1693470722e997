"""Three replicas under load go from one real release of tzdata to the next, by a rolling restart.

Release 2024.1 moved Asia/Almaty from UTC+6 to UTC+5. The test needs a package index.
"""

import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path

import pytest
from imported_modules import imports_undone
from processes.cluster import STEADY, cluster
from processes.replica import DEADLINE_S, wait_until
from samples.app_sources import write

from leftfold import BlockingClient
from leftfold.actors.clock.instants import datetime_of
from leftfold.runtime.builds.load_app import load_module
from leftfold.tools.history.builds import builds_of
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history

APP = "interest:app"
SOURCE = """
import os, sys
sys.path.insert(0, os.path.join(os.path.dirname(__file__), "site-packages"))
from datetime import datetime
from leftfold import Actor, App, command, event, query, timer

@event
class Paid:
    due: datetime

class Savings(Actor[str]):
    cents: int = 0
    paid: list[datetime] = []

    @command
    def open(self, cron: str) -> None:
        self.context.schedule(Savings.pay(), cron, zone="Asia/Almaty")

    @command
    def deposit(self) -> int:
        self.cents += 1
        return self.cents

    @timer
    def pay(self) -> None:
        self.paid.append(self.context.due)
        self.context.emit(Paid(self.context.due))

    @query
    def payments(self) -> list[datetime]:
        return self.paid

app = App(actors=[Savings])
"""


def with_tzdata(directory: Path, release: str) -> str:
    install = "install", "--no-deps", "--no-compile", "--target", directory / "site-packages"
    subprocess.run([sys.executable, "-m", "pip", *install, f"tzdata=={release}"], check=True)
    return str(write(directory, {"interest.py": SOURCE}))


@pytest.fixture
def savings(tmp_path: Path):
    with imports_undone():
        yield load_module("interest", write(tmp_path / "client", {"interest.py": SOURCE})).Savings


@pytest.mark.campaign
@pytest.mark.long
def test_a_rolling_update_of_tzdata_stops_nobody_and_repeats_no_run(tmp_path, savings) -> None:
    old, new = (with_tzdata(tmp_path / release, release) for release in ("2023.4", "2024.1"))
    balances, is_over = [], threading.Event()

    def deposit() -> None:
        with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as depositor:
            while not is_over.is_set():
                balances.extend(depositor.ask_many([("busy", savings.deposit())] * 20))

    def await_more_ticks() -> None:
        count = len(ticks.payments())
        wait_until(lambda: len(ticks.payments()) > count + 1, "more runs", running.output)

    def restart(id: int) -> None:
        assert running.stop(id) == 0
        running.start(id, app_directory=new)
        running.wait_ready(id)
        await_more_ticks()

    with (
        cluster(tmp_path, APP, app_directory=old, **STEADY) as running,
        BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client,
    ):
        load = threading.Thread(target=deposit)
        load.start()
        try:
            ticks, daily = client.at(savings, "ticks"), client.at(savings, "daily")
            ticks.open("* * * * * *")
            first, *others = sorted(running.replicas, key=running.leader().__eq__)
            restart(first)
            due = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=10)
            daily.open(f"{due + timedelta(hours=6):%S %M %H} * * *")
            wait_until(daily.payments, "a daily run by the old rules", running.output)
            for id in others:
                restart(id)
            wait_until(lambda: "of the app is active" in running.output(), "the new build")
            await_more_ticks()
        finally:
            is_over.set()
            load.join()
        assert client.at(savings, "busy").deposit() == len(balances) + 1
        assert daily.payments() == [due]
        assert {b - a for a, b in pairwise(ticks.payments())} == {timedelta(seconds=1)}
        for id, member in running.replicas.items():
            assert running.alive(id) and not member.events("quarantined")
            assert "different results" not in member.output()
            member.end()

    history = open_history(running.path(first))  # This process has yet another tzdata.
    with imports_undone():
        builds = builds_of(history, None)
        machine = fold(history, builds.app, history.last, None, builds.load)
        assert not machine.difference()
    (pending,) = (timer for timer in machine.state.timers.by_id.values() if timer.key == b"daily")
    assert datetime_of(pending.deadline_ns) == due + timedelta(days=1, hours=1)
