"""A restored cluster runs no effect until it knows its purpose, and a copy never acts as production."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from uuid import UUID

import pytest
from processes.command import leftfold, start
from processes.replica import replica, wait_until

from leftfold.tools.metrics.prometheus import Collector

SOURCE = """
from pathlib import Path
from leftfold import Actor, App, Effect, command, effect, runs
from leftfold.webhook import Webhook

@effect
class Charge(Effect[None]):
    pass

@runs(Charge)
def charge(effect: Charge, key: str) -> None:
    with Path("charges").open("a") as file:
        print(key, file=file)

class Plan(Actor[str]):
    @command
    def bill(self, url: str) -> list[str]:
        return [self.context.start(Charge(), key="bill"), self.context.start(Webhook(url, "1"))]

app = App(actors=[Plan])
"""


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.keys.append(self.headers["Idempotency-Key"])
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


def run(*arguments, code=0):
    result = leftfold(*arguments, cwd=Path.cwd())
    assert result.returncode == code, result.stdout + result.stderr
    return result.stderr if code else result.stdout


def serving(name):
    return replica(Path(name).absolute(), "plans:app", app_directory=str(Path.cwd()))


@contextmanager
def working(name, *options):
    """Yields a function that returns the worker's output."""
    words = "work", "plans:app", "--dir", name, "--webhook-allow", "127.0.0.1", *options
    with Path("worker.txt").open("w+") as file:
        worker = start(words, (file, file, file), Path.cwd())
    try:
        yield Path("worker.txt").read_text
    finally:
        worker.terminate()
        worker.wait()


def charges():
    return Path("charges").read_text().split()


def pending(name):
    return [row["key"] for row in json.loads(run("effects", "--json", "--dir", name))["effects"]]


def is_alerting(name):
    samples = (each for family in Collector(Path(name)).collect() for each in family.samples)
    return any(each.value for each in samples if each.name == "leftfold_restore_unanswered")


@pytest.fixture
def receiver():
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        server.keys = []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def keys(tmp_path, monkeypatch, receiver):
    """Production's keys of a charge and a webhook, which are pending in production.tar."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("no_proxy", "*")
    Path("plans.py").write_text(SOURCE)
    Path("charges").touch()
    url = f"url=http://127.0.0.1:{receiver.server_port}/"
    with serving("production"):
        keys = json.loads(run("call", "Plan", "ann", "bill", url, "--dir", "production"))
        assert "was not restored" in run("restored", "copy", "--dir", "production", code=1)
        run("backup", "production", "production.tar")
    return keys


@pytest.mark.campaign
def test_effects_wait_for_the_answer_and_then_keep_their_keys(keys, receiver):
    assert "leftfold restored replacement" in run("restore", "production.tar", "new")
    with serving("new"), working("new") as output:
        wait_until(lambda: "leftfold restored copy" in output(), "the worker says why", output)
        wait_until(lambda: is_alerting("new"), "the metric shows it")
        assert "leftfold restored replacement" in run("status", "new")
        assert "leftfold restored replacement" in run("effects", "--dir", "new")
        assert (pending("new"), charges(), receiver.keys) == (keys, [], [])

        run("restored", "replacement", "--dir", "new")

        wait_until(lambda: [*charges(), *receiver.keys] == keys, "both have run", output)
        wait_until(lambda: not is_alerting("new"), "the alert ends")


@pytest.mark.long
def test_a_copy_has_other_keys_and_sends_webhooks_only_on_request(keys, receiver):
    run("restore", "production.tar", "staging", "--as", "copy")
    with serving("staging"):
        assert pending("staging") == keys
        with working("staging") as output:
            wait_until(lambda: pending("staging") == keys[1:], "the charge has run", output)
            assert "--send-webhooks" in output()
        assert receiver.keys == []
        with working("staging", "--send-webhooks") as output:
            wait_until(lambda: receiver.keys, "the webhook is sent", output)
        assert "--promote" in run("restored", "replacement", "--dir", "staging", code=1)

    used = {str(UUID(key)) for key in [*charges(), *receiver.keys]}
    assert len(used) == 2 and used.isdisjoint(keys)
