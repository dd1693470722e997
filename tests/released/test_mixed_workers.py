"""Workers and replicas of the latest release work with the current ones."""

import json
import os
import re
import sys

import pytest
from processes.command import leftfold
from processes.replica import wait_until
from services.external_services import Process, free_ports
from stored_cases import LATEST
from stores import unpack_code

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
