"""The real Sentry SDK, set up as usual, reports each failure of three replicas and a worker once."""

import gzip
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from processes.cluster import STEADY, cluster
from processes.command import leftfold
from processes.replica import replica, wait_until
from sentry_sdk.envelope import Envelope

pytestmark = pytest.mark.campaign

SENTRY = """
import sentry_sdk
sentry_sdk.init(
    "http://key@127.0.0.1:{port}/1",
    http_proxy="",
    auto_enabling_integrations=False,  # Importing every installed framework takes seconds.
    _experiments={{"transport_compression_algo": "gzip"}},
)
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


@pytest.fixture
def sentry():
    class Ingest(BaseHTTPRequestHandler):
        def do_POST(self):
            body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
            if event := Envelope.deserialize(body).get_event():
                server.events.append(event["exception"]["values"][0] | event["extra"])
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Ingest) as server:
        server.events = []
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.shutdown()


def write_app(tmp_path, tracker):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/buggy.py").write_text(tracker + APP)
    return str(tmp_path / "app")


def call(addresses, key, method):
    done = leftfold("call", "User", key, method, "--connect", addresses)
    return done.stdout + done.stderr


def test_sentry_gets_each_failure_once_whichever_replica_leads(tmp_path, sentry):
    sources = write_app(tmp_path, SENTRY.format(port=sentry.server_port))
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
