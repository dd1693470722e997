"""The real Sentry SDK, set up as usual, reports each failure of three replicas and a worker once."""

import gzip
import re
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product

import pytest
from processes.cluster import STEADY, cluster
from processes.command import leftfold
from processes.replica import replica, wait_until
from sentry_sdk.envelope import Envelope

pytestmark = pytest.mark.campaign

SENTRY = """
import logging, sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
sentry_sdk.init(
    integrations=[LoggingIntegration()],
    auto_enabling_integrations=False,  # Importing every installed framework takes seconds.
    _experiments={"transport_compression_algo": "gzip"},
)
sentry_sdk.set_tag("team", "shop")
"""
HANGING = """
import logging, threading
class Hanging(logging.Handler):
    def emit(self, record):
        print("the tracker hangs", flush=True)
        threading.Event().wait()
logging.getLogger().addHandler(Hanging())
"""
APP = """
from leftfold import Actor, App, Effect, Rejected, Retry, command, effect, query, runs, timer

def fail(why):
    raise LookupError(why)

@effect(retry=Retry(first_s=3600, most_s=3600))
class Mail(Effect[None]):
    is_rejected: bool

@runs(Mail)
def send(mail: Mail, key: str) -> None:
    if mail.is_rejected:
        raise Rejected("no")
    fail("effect")

class User(Actor[str]):
    @command
    def begin(self) -> None:
        for is_rejected in True, False:
            self.context.start(Mail(is_rejected))
            self.context.set_timer(User.remind(is_rejected), after_ns=1)

    @command
    def change(self) -> None:
        fail(self.key)

    @command
    def refuse(self) -> None:
        raise Rejected("no")

    @query
    def look(self) -> int:
        return fail("query")

    @timer
    def remind(self, is_rejected: bool) -> None:
        self.refuse() if is_rejected else fail("timer")

app = App(actors=[User])
"""
REPORTING_APP = """
from leftfold import Actor, App, command, query, timer

def report(key):
    sentry_sdk.set_user({"id": key})
    sentry_sdk.set_tag(key, "yes")
    logging.warning("seen %s", key)
    sentry_sdk.capture_message(key)

class User(Actor[str]):
    @command
    def change(self) -> None:
        report(self.key)
        raise LookupError(self.key)

    @command
    def create(self) -> None: ...

    @query
    def look(self) -> None:
        report(self.key)

    @command
    def begin(self) -> None:
        for number in 5, 6:
            self.context.set_timer(User.remind(f"user-{number}"), after_ns=1)

    @timer
    def remind(self, name: str) -> None:
        report(name)

app = App(actors=[User])
"""


@pytest.fixture
def sentry(monkeypatch):
    class Ingest(BaseHTTPRequestHandler):
        def do_POST(self):
            body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
            if event := Envelope.deserialize(body).get_event():
                error = event.get("exception", {"values": [{}]})["values"][0]
                server.events.append(event | error | event["extra"])
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Ingest) as server:
        server.events = []
        monkeypatch.setenv("SENTRY_DSN", f"http://key@127.0.0.1:{server.server_port}/1")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.shutdown()


def write_app(tmp_path, tracker, app=APP):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/buggy.py").write_text(tracker + app)
    return str(tmp_path / "app")


def call(addresses, key, method):
    done = leftfold("call", "User", key, method, "--connect", addresses)
    return done.stdout + done.stderr


@pytest.mark.long
def test_sentry_gets_each_failure_once_whichever_replica_leads(tmp_path, sentry):
    sources = write_app(tmp_path, SENTRY)
    expected = []

    def reported():
        return sorted(event["value"] for event in sentry.events)

    def expect(*messages):
        expected.extend(messages)
        wait_until(lambda: {*reported()} >= {*expected}, f"{messages}", running.output)

    with cluster(tmp_path, "buggy:app", app_directory=sources, **STEADY) as running:
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        work = sys.executable, "-m", "leftfold.tools", "work", "buggy:app", "--connect", addresses
        with subprocess.Popen(work, cwd=sources) as worker:
            try:
                for method in "begin", "refuse", "look":
                    call(addresses, "ann", method)
                expect("query", "timer", "effect")
            finally:
                worker.kill()
        running.agree()
        replaying = running.leader() % 3 + 1
        running.kill(replaying)
        running.start(replaying)
        running.wait_ready(replaying)
        # Each sends its reports in order, so a wrong one would arrive before this one.
        for id in 1, 2, 3:
            running.agree()
            running.transfer(id)
            error = call(addresses, f"on {id}", "change")
            expect(f"on {id}")

    assert reported() == sorted(expected)
    for event in sentry.events:
        frames = event["stacktrace"]["frames"]
        assert event["type"] == "LookupError" and not any(frame.get("vars") for frame in frames)
        assert frames[-1]["context_line"] == "    raise LookupError(why)"
    assert [frame["function"] for frame in frames] == ["User.change", "fail"]
    assert "index {}, ordinal {}".format(*event["leftfold_position"].split(".")) in error


def test_a_tracker_that_hangs_stops_no_command_snapshot_or_shutdown(tmp_path):
    sources = write_app(tmp_path, HANGING)
    with replica(tmp_path / "data", "buggy:app", app_directory=sources) as running:
        address = f"127.0.0.1:{running.port}"
        call(address, "ann", "change")
        wait_until(lambda: "the tracker hangs" in running.output(), "the record", running.output)

        assert leftfold("snapshot", "--dir", running.directory).returncode == 0
        assert "LookupError: bob" in call(address, "bob", "change")
        assert running.stop() == 0


@pytest.mark.long
def test_what_a_handler_tells_sentry_is_sent_once_and_stays_with_its_command(tmp_path, sentry):
    sources = write_app(tmp_path, SENTRY, REPORTING_APP)
    with cluster(tmp_path, "buggy:app", app_directory=sources, **STEADY) as running:
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        for method, number in product(["change", "create", "look"], [1, 2]):
            call(addresses, f"user-{number}", method)
        call(addresses, "clock", "begin")
        wait_until(lambda: len(sentry.events) >= 8, "the reports", running.output)
        running.agree()
        for tool in ["replay"], ["upgrade", "--check", "buggy:app"]:
            done = leftfold(*tool, "--dir", running.path(1), cwd=sources)
            assert done.returncode == 0, done.stdout + done.stderr

    users = sorted(event["user"]["id"] for event in sentry.events)
    assert users == [f"user-{number}" for number in (1, 1, 1, 2, 2, 2, 5, 6)]
    for event in sentry.events:
        user = event["user"]["id"]
        assert set(re.findall(r"user-\d", str(event))) == {user}
        assert event["tags"] == {"team": "shop", user: "yes"}
        assert f"seen {user}" in str(event["breadcrumbs"])
        assert "leftfold_key" not in str(event) and "duty_cycle" not in str(event)
