"""Workers and replicas of the latest release work with the current ones."""

import json
import os
import re
import sys
from contextlib import ExitStack
from functools import partial

import pytest
from processes.command import leftfold
from processes.replica import wait_until
from services.external_services import Process, free_ports
from stored_cases import LATEST
from stores import unpack_code
from test_mixed import Mixed

APP = """
import time
from leftfold import Actor, App, Effect, Retry, RetryAfter, command, effect, effect_attempt, runs

@effect(retry=Retry(first_s=0.01), group="team", per_second=10)
class Mail(Effect[None]):
    team: str

@effect(lease_s=60, heartbeat_timeout_s=3)
class Export(Effect[None]):
    pass

@effect
class Ping(Effect[None]):
    url: str

class Team(Actor[str]):
    @command
    def mail(self, count: int) -> None:
        for _ in range(count):
            self.context.start(Mail(self.key))

    @command
    def export(self) -> None:
        self.context.start(Export())

    @command
    def ping(self) -> None:
        for number in range(300):
            self.context.start(Ping(f"https://host-{number % 2}.test/{number % 150}"))

@runs(Ping)
def ping(ping, key):
    print("pinged;")

@runs(Mail)
def send(mail, key):
    if mail.team == "refused" and effect_attempt() == 1:
        raise RetryAfter(0.01, pause="class")
    print(f"sent {mail.team} {time.monotonic()};")  # In one piece, since threads print at once.

@runs(Export)
def export(export, key):
    print(f"export {effect_attempt()};")
    time.sleep(4.5)

app = App(actors=[Team], strict_releases=True)
"""


@pytest.mark.long
def test_workers_of_either_release_serve_through_an_upgrade(tmp_path):
    def program(is_old, *arguments):
        folder, name = tmp_path / ("old" if is_old else "new"), arguments[0]
        folder.mkdir(exist_ok=True)
        (folder / "teams.py").write_text(APP)
        command = [sys.executable, "-m", "leftfold.tools", name, "teams:app", *arguments[1:]]
        variables = os.environ | ({"PYTHONPATH": str(release)} if is_old else {})
        return Process(command, folder / f"{name}.log", cwd=folder, env=variables)

    def wait_for(process, text, times=1):
        wait_until(lambda: process.check() and process.log.read_text().count(text) >= times, text)

    def call(team, *arguments):
        assert leftfold("call", "Team", team, *arguments, *connect).returncode == 0

    def pending():
        return json.loads(leftfold("effects", "--json", *connect).stdout)["effects"]

    release = unpack_code(LATEST, tmp_path / "release")
    [port] = free_ports("127.0.0.1", 1)
    connect, run = (
        ("--connect", f"127.0.0.1:{port}"),
        ("run", "--dir", tmp_path / "data", "--port", port),
    )
    with program(True, *run) as replica:
        wait_for(replica, "Ready on")
        with program(False, "work", *connect, "--grace-s", 1) as worker:
            call("refused", "mail", "count=2")
            call("acme", "export")
            call("acme", "ping")
            wait_for(worker, "pinged;", 300)
            wait_for(worker, "sent refused", 2)
            wait_for(worker, "export 1")
            assert worker.stop() == 0
        assert "its worker was stopped" in pending()[0]["last_error"]
        call("acme", "mail", "count=20")
        call("other", "mail", "count=1")
        call("acme", "ping")
        assert replica.stop() == 0

    with program(False, *run) as replica:
        wait_for(replica, "Ready on")
        with program(True, "work", *connect) as worker:
            wait_for(worker, "sent ", 21)
            wait_until(lambda: worker.check() and not pending(), "all effects have ended")

    output = worker.log.read_text()
    sent = re.findall(r"sent (acme|other) ([\d.]+)", output)
    assert [team for team, _ in sent].index("other") < 8, "it takes its turn"
    assert float(sent[-1][1]) - float(sent[0][1]) > 1, "the rate holds"
    assert output.count("pinged;") == 300
    assert len(sent) == 21 and output.count("export ") == 1, "the lease is renewed"


BACKLOG_APP = """
from datetime import timedelta
from select import select
from leftfold import Actor, App, Effect, GaveUp, Retry, command, effect, on_result, runs, timer

@effect(lease_s=2, retry=Retry(first_s=0.01))
class Charge(Effect[None]):
    number: int

class Shop(Actor[str]):
    charged: int = 0

    @command
    def sell(self, count: int) -> None:
        for number in range(count):
            self.context.set_timer(Shop.bill(number), after=timedelta(seconds=0.1))

    @timer
    def bill(self, number: int) -> None:
        select([], [], [], 0.1)  # Handlers may not call `time.sleep`.
        self.context.start(Charge(number))

    @on_result
    def paid(self, charge: Charge, result: GaveUp | None) -> None:
        self.charged += 1

@runs(Charge)
def charge(charge, key):
    print(f"charged {charge.number};")

app = App(actors=[Shop])
"""
BILLS = 500


@pytest.mark.long
@pytest.mark.timeout(300)
def test_an_upgrade_amid_a_backlog_makes_no_old_worker_repeat_an_effect(tmp_path):
    """Those workers have one session, in which their results begin to wait for the timers."""
    release = unpack_code(LATEST, tmp_path / "release")
    (tmp_path / "shop.py").write_text(BACKLOG_APP)
    cluster = Mixed(tmp_path, "shop:app")
    cluster.folder = tmp_path

    def charges():
        logs = "".join(worker.log.read_text() for worker in workers if worker.check())
        return sorted(map(int, re.findall(r"charged (\d+);", logs)))

    def has_said(text):
        return any(text in replica.output() for replica in cluster.replicas.values())

    with ExitStack() as cleanup:
        cleanup.callback(cluster.end)
        for id in cluster.initial_members:
            cluster.start(id, release)
        cluster.wait_ready()
        connect = "--connect=" + ",".join(f"{host}:{port}" for host, port in cluster.addresses)
        work = [sys.executable, "-m", "leftfold.tools", "work", "shop:app", connect]
        options = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": str(release)}}
        workers = [
            cleanup.enter_context(Process(work, tmp_path / f"worker-{number}.log", **options))
            for number in range(2)
        ]
        assert leftfold("call", "Shop", "a", "sell", f"count={BILLS}", connect).returncode == 0
        wait_until(charges, "the workers have begun")

        for id in cluster.initial_members:
            assert cluster.stop(id) == 0
            cluster.start(id)
            cluster.wait_ready(id)
        wait_until(lambda: has_said("falling further behind"), "the backlog lasts")
        wait_until(lambda: has_said("Requests wait for timers"), "the results wait")
        wait_until(lambda: len(charges()) >= BILLS // 2, "half of the bills are charged")
        wait_until(lambda: len(charges()) >= BILLS, "all bills are charged")

        pending = partial(leftfold, "effects", "--json", connect)
        wait_until(lambda: not json.loads(pending().stdout)["effects"], "all results are taken")
        assert charges() == [*range(BILLS)]
