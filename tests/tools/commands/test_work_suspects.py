"""`leftfold work` tries a suspect in a second process, and other effects neither wait nor die for it."""

import os
import re

import pytest
from processes import command
from processes.replica import replica, wait_until
from services.external_services import leftfold

from leftfold import BlockingClient
from leftfold.actors.system_messages.system_requests import NO_KEY, LeaseEffect, ListEffects

pytestmark = pytest.mark.campaign

APP = """
import os, signal, time
from leftfold import Actor, App, Effect, Retry, command, effect, runs

@effect(lease_s=600, heartbeat_timeout_s=3, retry=Retry(first_s=0.01))
class Call(Effect[None]):
    name: str

class Caller(Actor[str]):
    @command
    def call(self, name: str) -> str:
        return self.context.start(Call(name))

app = App(actors=[Caller])

@runs(Call)
def run(call, key):
    print(f"{call.name} in {os.getpid()};")
    while call.name == "killer":
        if os.path.exists("released"):
            os.kill(os.getpid(), signal.SIGKILL)
        time.sleep(0.01)
"""


def test_a_suspect_kills_only_its_own_process_and_an_innocent_one_is_finished(tmp_path):
    def call(name):
        arguments = "call", "Caller", "a", "call", f"name={name}", *connect
        assert command.leftfold(*arguments, cwd=tmp_path).returncode == 0

    def pid_of(name):
        def find():
            return worker.check() and re.search(rf"{name} in (\d+);", log.read_text())

        wait_until(find, f"{name} has begun")
        return int(find()[1])

    def rows():
        return client.query(NO_KEY, ListEffects()).rows

    (tmp_path / "callers.py").write_text(APP)
    log = tmp_path / "worker.log"
    with (
        replica(tmp_path / "data", "callers:app", app_directory=str(tmp_path)) as running,
        BlockingClient.connect(f"127.0.0.1:{running.port}") as client,
    ):
        connect = "--connect", f"127.0.0.1:{running.port}"
        call("innocent"), call("killer")
        for _ in range(2):
            for row in rows():
                client.ask(NO_KEY, LeaseEffect(row.key, renews=True))
            wait_until(lambda: {row.phase for row in rows()} == {"ready"}, "the leases end")

        with leftfold(log, "work", "callers:app", *connect, cwd=tmp_path) as worker:
            assert pid_of("innocent") == pid_of("killer") != worker.process.pid
            call("healthy")
            assert pid_of("healthy") == worker.process.pid
            wait_until(lambda: len(rows()) == 1, "only the killer is left")
            (tmp_path / "released").touch()
            wait_until(lambda: "ran only this effect (Killed)" in log.read_text(), "it is named")
            assert not os.path.exists(f"/proc/{pid_of('killer')}")
            assert worker.stop() == 0

    assert "Effects finished: 2." in log.read_text()
