"""Subscribers to something rare outlast restarts, however many other events have passed. One that was
away meanwhile is told of the gap."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.request import Request, urlopen

import pytest
from browsers.node import run_in_node
from lighthouse import Horn, Lamp, Logbook
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import web_server

from leftfold import BlockingClient, Client, EventsLost
from leftfold.actors.limits import Limits

pytestmark = pytest.mark.campaign

APP = "lighthouse:app"


def flood(client):
    """Emit more events than the cluster retains. Returns the position of a later one."""
    for _ in range(Limits().events_kept_max // 1000 + 1):
        client.ask("tower", Lamp.flash(1000))
    latest = client.events(actor=Lamp, after=None)
    client.ask("tower", Lamp.flash(1))
    return next(latest).position


def test_python_subscribers_miss_nothing_and_are_told_of_no_gap(tmp_path):
    def listen_blocking():
        with BlockingClient.connect(address) as client:
            events = client.events(actor=Horn, silence_s=DEADLINE_S)
            for _ in range(2):
                heard.append(next(events))

    async def listen():
        async with asyncio.timeout(2 * DEADLINE_S), Client.connect(address) as client:
            events = client.subscribe(actor=Horn, key="north")
            for _ in range(2):
                heard.append(await anext(events))

    heard = []
    with ThreadPoolExecutor() as pool:
        with replica(tmp_path / "data", APP) as running:
            port = running.port
            address = f"127.0.0.1:{port}"
            listeners = [pool.submit(listen_blocking), pool.submit(asyncio.run, listen())]
            with BlockingClient.connect(address) as client:
                client.ask("north", Horn.sound("fog"))
                wait_until(lambda: len(heard) == 2, "both have the first event")
                flood(client)
            assert running.stop() == 0
        with replica(tmp_path / "data", APP, port=port), BlockingClient.connect(address) as client:
            client.ask("north", Horn.sound("storm"))
            for listener in listeners:
                listener.result()
            with pytest.raises(EventsLost):
                next(client.events(actor=Horn, after=heard[0].position))

    assert [event.message.why for event in heard] == ["fog", "fog", "storm", "storm"]


def server_sent(server, last_id=""):
    request = Request(f"{server.url}/events/Horn/Sounded", headers={"Last-Event-ID": last_id})
    return urlopen(request, timeout=DEADLINE_S)


def lines_until(stream, is_last):
    lines = [stream.readline().decode()]
    while not is_last(lines[-1]):
        assert lines[-1], lines
        lines.append(stream.readline().decode())
    return lines


def index_in(line):
    return int(line.split(":")[2].split(".")[0]) if line.startswith("id: ") else 0


PAGE = """
    const app = connect(), heard = [], [client] = app[Symbol.for("leftfold.address")];
    app.Horn("north").on("Sounded", ({ why }) => heard.push(why), { gap: () => heard.push("gap") });
    const [subscription] = client.subscriptions.all();
    await until(() => subscription.after);
    await app.Horn("north").ask("sound", { why: "fog" });
    const flooded = await new Promise(done => app.Logbook("book").live("read", {}, ([, index]) => index && done(index)));
    await until(() => subscription.after[0] >= Number(flooded));
    await app.Logbook("book").ask("write", { line: "advanced" });
    await until(() => heard.length > 1);
    return heard;"""


@pytest.mark.long
def test_pages_and_server_sent_events_resume_at_another_web_server_without_a_gap(tmp_path):
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        address = f"127.0.0.1:{stack.enter_context(replica(tmp_path / 'data', APP)).port}"
        client = stack.enter_context(BlockingClient.connect(address))
        client.ask("book", Logbook.write("begun"))
        with web_server(tmp_path, address, app=APP) as first, server_sent(first) as stream:
            page = pool.submit(run_in_node, first, PAGE)
            stale_id = lines_until(stream, lambda line: "fog" in line)[-2]
            flooded, _, _ = flood(client)
            client.ask("book", Logbook.write(str(flooded)))
            recent_id = lines_until(stream, lambda line: index_in(line) >= flooded)[-1]
            wait_until(
                lambda: "advanced" in client.query("book", Logbook.read()), "the page is told"
            )
            first.kill()
        client.ask("north", Horn.sound("storm"))
        second = stack.enter_context(web_server(tmp_path, address, app=APP, port=first.port))

        assert page.result() == ["fog", "storm"]
        for line, has_gap in ((recent_id, False), (stale_id, True)):
            with server_sent(second, line.removeprefix("id: ").strip()) as stream:
                lines = lines_until(stream, lambda line: "storm" in line)
            assert ("event: gap\n" in lines) == has_gap
