"""Log records and spans lead to a position, and neither followers nor replays repeat them.

The app sets the tracer provider, which a process can do only once. So its clients run apart too.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.error import HTTPError, URLError
from urllib.request import ProxyHandler, Request, build_opener

import pytest
from campaign_length import in_long
from documentation.manual import PAGE, steps_of
from msgspec.msgpack import encode
from paths import APPS
from processes.cluster import STEADY, cluster
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import plain_browser, web_server

from leftfold.runtime.protocol import client_frames as frames
from leftfold.tools.replicas.local_cluster import free_ports

pytestmark = pytest.mark.campaign

APP = "traced:app"
LEFTFOLD = sys.executable, "-m", "leftfold.tools"
CLIENT = """
import asyncio, contextlib, sys
from leftfold import BlockingClient, Client
from traced import Till

async def with_asyncio():
    async with Client.connect(sys.argv[1], caller="bob") as client:
        print(await client.ask("ann", Till.sell(2)))
        print((await client.ask_many([("ann", Till.sell(3))] * 2))[0])

with BlockingClient.connect(sys.argv[1], caller="bob", deadline_s=60) as client:
    print(client.ask("ann", Till.sell(1)))
    print(client.ask_many([("ann", Till.sell(3))] * 2)[0])
    for failing in (Till.sell(-1), Till.sell(0), Till.mislog()):
        with contextlib.suppress(Exception):
            client.ask("ann", failing)
    client.query("ann", Till.total())
asyncio.run(with_asyncio())
"""
SALES = 6


@pytest.fixture
def sources(tmp_path: Path) -> Path:
    (tmp_path / "app").mkdir()
    return Path(shutil.copy(APPS / "traced.py", tmp_path / "app")).parent


def run(sources: Path, *command: object) -> str:
    done = subprocess.run(
        [*map(str, command)],
        cwd=sources,
        capture_output=True,
        text=True,
        check=False,
        timeout=DEADLINE_S,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def spans(sources: Path, name: str) -> list[dict]:
    path = sources / "spans.jsonl"
    lines = path.read_text().splitlines() if path.exists() else []
    return [span for span in map(json.loads, lines) if span["name"] == name]


def records(running) -> list[dict]:
    return [event for event in running.events("output") if "position" in event]


@pytest.mark.long
def test_they_lead_to_a_position_and_no_replay_repeats_them(tmp_path, sources) -> None:
    with replica(tmp_path / "replica", APP, app_directory=str(sources)) as running:
        positions = run(sources, sys.executable, "-c", CLIENT, f"127.0.0.1:{running.port}").split()
        wait_until(lambda: len(records(running)) == SALES + 1, "the records", running.output)
        running.kill("logic")  # The replay must fail `mislog` again, or the replica would stop.
        running.wait_for("ready", 2)
        assert "sold" not in run(
            sources, *LEFTFOLD, "replay", "-d", running.directory, "--to", positions[0]
        )
        assert len(records(running)) == SALES + 1 and len(spans(sources, "selling")) == SALES + 1
        assert "sold" in run(
            sources, *LEFTFOLD, "replay", "-d", running.directory, "--to", positions[0], "--logs"
        )

    assert records(running)[0] == {
        "process": "logic",
        "line": "sold for 1",
        "level": "WARNING",
        "logger": "till",
        "position": positions[0],
        "actor": "Till",
        "key": "ann",
        "handler": "Till.sell",
        "caller": "bob",
        "fields": {"cents": 1, "actor": "a user's own"},
    }
    (counted,) = (record for record in records(running) if record["line"] == "counted")
    assert (counted["level"], counted["key"], counted["caller"]) == ("ERROR", "ann", "bob")
    first, rejected, failed, last = spans(sources, "Till.sell")
    batches = spans(sources, "ask_many")
    assert [
        span["leftfold.position"] for span in (first, batches[0], last, batches[1])
    ] == positions
    assert (rejected["status"], rejected["leftfold.rejected"]) == ("UNSET", True)
    assert failed["status"] == "ERROR" and "leftfold.position" in failed
    assert spans(sources, "Till.total")[0]["leftfold.position"] == counted["position"]


LONG_LIVED_CLIENTS = """
import asyncio, sys
from leftfold import BlockingClient, Client

blocking, with_asyncio = BlockingClient.connect(sys.argv[1]), Client.connect(sys.argv[1])
from traced import Till  # Only this sets the tracer provider.

async def sell():
    print(*await with_asyncio.ask_many([("ann", Till.sell(1))]))

print(blocking.ask("ann", Till.sell(1)))
print(*BlockingClient.connect(sys.argv[1]).ask_many([("ann", Till.sell(1))]))
asyncio.run(sell())
"""


@pytest.mark.long
def test_the_first_call_of_a_client_without_with_makes_a_span(tmp_path, sources) -> None:
    with replica(tmp_path / "replica", APP, app_directory=str(sources)) as running:
        address = f"127.0.0.1:{running.port}"
        positions = run(sources, sys.executable, "-c", LONG_LIVED_CLIENTS, address).split()

    made = spans(sources, "Till.sell") + spans(sources, "ask_many")
    assert [span["leftfold.position"] for span in made] == positions


@pytest.mark.long
@pytest.mark.parametrize(("follower_logs", "copies"), [(False, 1), *in_long((True, 3))])
def test_followers_are_silent_by_default(tmp_path, sources, follower_logs, copies) -> None:
    options = {"app_directory": str(sources), "follower_logs": follower_logs, **STEADY}
    with cluster(tmp_path, APP, **options) as running:
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)

        def sold() -> int:
            return sum(bool(r["fields"]) for one in running.replicas.values() for r in records(one))

        for count in (SALES * copies, 2 * SALES * copies):
            run(sources, sys.executable, "-c", CLIENT, addresses)
            running.agree()
            # The kill would lose a record that the supervisor has yet to print.
            wait_until(lambda count=count: sold() >= count, "the records", running.output)
            leader = running.leader()
            running.kill(leader)
            running.leader()
            running.start(leader)
            running.wait_ready(leader)
    assert sold() == 2 * SALES * copies
    assert len(spans(sources, "selling")) == 2 * (SALES + 1) * copies


@pytest.mark.long
def test_the_web_server_and_a_worker_make_spans(tmp_path, sources) -> None:
    trace = "ab" * 16
    with replica(tmp_path / "replica", APP, app_directory=str(sources)) as running:
        address, (port,) = f"127.0.0.1:{running.port}", free_ports("127.0.0.1", 1)
        services = [
            subprocess.Popen([*LEFTFOLD, *command, "--connect", address], cwd=sources)
            for command in (("web", APP, "--port", str(port)), ("work", APP))
        ]
        headers = {"traceparent": f"00-{trace}-{'cd' * 8}-01", "Content-Type": "application/json"}
        request = Request(f"http://127.0.0.1:{port}/ask/Till/ann/sell", b'{"cents":1}', headers)

        def sell() -> str:
            try:
                return json.load(build_opener(ProxyHandler({})).open(request))
            except URLError as error:
                assert not isinstance(error, HTTPError), error.read()
                return ""

        try:
            position = wait_until(sell, "the web server")
            closing = "client.ask('ann', Till.close())"
            run(
                sources,
                sys.executable,
                "-c",
                f"{CLIENT.partition('async def')[0]}\nwith BlockingClient.connect({address!r}) as client: {closing}",
            )
            (attempt,) = wait_until(lambda: spans(sources, "Receipt"), "the attempt")
            for name in ("Till.sell", "FinishEffect"):
                wait_until(lambda name=name: spans(sources, name), f"the span {name}")
        finally:
            for service in services:
                service.kill()
                service.wait()
    (sale,) = spans(sources, "Till.sell")
    assert (sale["trace"], sale["leftfold.position"]) == (trace, position)
    (finish,) = spans(sources, "FinishEffect")
    assert attempt["leftfold.attempt"] == 1 and attempt["leftfold.effect_key"]
    assert finish["trace"] == attempt["trace"] and "leftfold.position" in finish
    assert not spans(sources, "ReadyEffects") and not spans(sources, "LeaseEffect")


@pytest.mark.long
def test_the_requests_of_a_page_make_spans(tmp_path, sources) -> None:
    lookup = "from traced import *\nfor m in Till.sell(1), Till.total(): print(app.encode(m)[0])"
    sell, total = map(int, run(sources, sys.executable, "-c", lookup).split())
    with (
        replica(tmp_path / "replica", APP, app_directory=str(sources)) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app=APP, cwd=sources) as server,
        plain_browser(server) as page,
    ):

        def reply_to(frame: bytes):
            page.connection.send(frame)
            return frames.Decoder().receive(page.bytes())[0]

        page.hello()
        reply_to(frames.open_session(page.session))
        replies = [
            reply_to(
                frames.command(sell, page.session, number, 1, b"ann", encode({"cents": cents}))
            )
            for number, cents in enumerate((1, -1, 0), 1)
        ]
        answer = reply_to(frames.query(total, page.session, 1, b"ann", encode({})))

    sales = spans(sources, "Till.sell")
    assert [span["leftfold.position"] for span in sales] == [
        f"{reply.index}.{reply.ordinal}" for reply in replies
    ]
    assert [(s["status"], s.get("leftfold.rejected"), s.get("error.type")) for s in sales] == [
        ("UNSET", None, None),
        ("UNSET", True, None),
        ("ERROR", None, "FAILED"),
    ]
    assert len({span["trace"] for span in sales}) == 3
    (query,) = spans(sources, "Till.total")
    assert (query["status"], query["leftfold.position"]) == ("UNSET", str(answer.index))


SIGN_UP = """
import sys, signups, traced
with traced.tracer.start_as_current_span("request"):
    signups.sign_up(signups.BlockingClient.connect(sys.argv[1]), "ann")
"""


def test_the_manual_follows_a_request_into_its_effect(tmp_path, sources) -> None:
    (step,) = (step for step in steps_of(PAGE["monitoring"]) if "# signups.py" in step.text)
    (sources / "signups.py").write_text(f"{step.text}from traced import provider\n")
    with replica(tmp_path / "replica", "signups:app", app_directory=str(sources)) as running:
        address = f"127.0.0.1:{running.port}"
        run(sources, sys.executable, "-c", SIGN_UP, address)
        work = *LEFTFOLD, "work", "signups:app", "--connect", address
        with subprocess.Popen(work, cwd=sources) as worker:
            try:
                (welcome,) = wait_until(lambda: spans(sources, "welcome"), "the effect's span")
            finally:
                worker.kill()

    assert [span["trace"] for span in spans(sources, "request")] == [welcome["trace"]]
