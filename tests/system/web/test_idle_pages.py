"""A page outlives its sessions: its calls succeed, and its user neither leaves nor notices."""

import json

import pytest
from attrs import evolve
from browsers.node import run_in_node
from processes.replica import LIMITS, replica
from processes.web_server import web_server

pytestmark = pytest.mark.campaign

APP = "lighthouse:app"
GRACE_S = 4

PAGE = """
    const app = connect(token), [client] = app[Symbol.for("leftfold.address")];
    const book = app.Logbook(token || "guest"), write = line => book.ask("write", { line });
    book.presence("write", "leave", { enterFields: { line: "entered" } });
    await until(async () => (await outcome(book.query("read"))).includes("entered"));
    await book.onLeave("write", { line: "gone" });
    const states = [], sessions = new Set([client.session.id]);
    app.status(state => states.push(state));

    // It waits for the reply to CLOSE, since the gateway drops those to requests that follow too soon.
    const CLOSE = 4, forgetSession = () => new Promise(done => {
      client.requests.opened = () => done(delete client.requests.opened);
      client.send(client.request(CLOSE, 0, 0));
    });

    // The cluster forgets the session, as it does while the page's machine is paused.
    await forgetSession();
    await Promise.all([write("one"), write("two"), book.query("read")]);
    sessions.add(client.session.id);

    // The page wakes up, and its connection is dead.
    const { now } = Date, quiet = [...states];
    await forgetSession();
    Date.now = () => now() + 3_600_000;
    const { socket } = client;
    socket.send = () => {};
    const written = write("three");
    await null;
    client.reconnect("the web server is silent");
    await written;
    sessions.add(client.session.id);

    // A page that goes now leaves later than any former self of this one could.
    const other = connect(), witness = `witness ${token}`;
    await other.Logbook(witness).onLeave("leave");
    other.close();
    await until(async () => (await outcome(app.Logbook(witness).query("read"))).includes("left"));
    const lines = await book.query("read");
    app.close();
    const reader = connect().Logbook(token || "guest");
    for (const line of ["left", "gone"]) await until(async () => (await reader.query("read")).includes(line));
    return { quiet, sessions: sessions.size, lines };"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("idle")
    options = "--grace-s", str(GRACE_S), "--caller", "lighthouse:who"
    with (
        replica(directory / "data", APP) as running,
        web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as web,
    ):
        yield web


@pytest.mark.long
@pytest.mark.parametrize("token", ["", "ann"])
def test_a_page_goes_on_in_a_new_session_and_leaves_only_when_it_is_closed(server, token):
    seen = run_in_node(server, f"const token = {token!r}; {PAGE}")

    # A presence enters again on each connection.
    lines = ["entered", "one", "two", "three", "entered"]
    assert seen == {"quiet": ["live"], "sessions": 3, "lines": lines}


CROWD = """
    const early = connect(), reader = connect(), write = (app, line) => app.Logbook("all").ask("write", { line });
    const clientOf = app => app[Symbol.for("leftfold.address")][0];
    await write(early, "first");
    await reader.Logbook("all").query("read");
    const { id } = clientOf(early).session, states = [];
    early.status(state => states.push(state));
    for (let count = 0; count < 40; count++) {
      const visitor = connect();
      await write(visitor, "click");
      clientOf(visitor).giveUp("it leaves without closing its session");
    }
    await write(early, "evicted");
    await write(reader, "late");
    return { states, isEvicted: clientOf(early).session.id !== id, lines: await early.Logbook("all").query("read") };"""


@pytest.mark.long
def test_visitors_who_have_left_use_up_neither_sessions_nor_routes(tmp_path):
    with replica(tmp_path / "data", APP):
        path = tmp_path / "data/identity.json"
    identity = json.loads(path.read_text())
    identity["limits"]["sessions_max"] = 5
    path.write_text(json.dumps(identity))
    with (
        replica(tmp_path / "data", APP, limits=evolve(LIMITS, sessions_routed_max=25)) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app=APP) as web,
    ):
        seen = run_in_node(web, CROWD)

    lines = ["first", *["click"] * 40, "evicted", "late"]
    assert seen == {"states": ["live"], "isEvicted": True, "lines": lines}
