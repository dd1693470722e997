"""An app with logins, in a real browser and over HTTP: private events, tokens, limits, presence."""

import gzip
import http.client
import json
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from browsers.chromium import Browser, Page, browser
from paths import APPS
from processes.command import leftfold
from processes.pauses import pause
from processes.replica import DEADLINE_S, RunningReplica, replica, wait_until
from processes.web_server import RunningWebServer, plain_browser, web_server
from whispers import CountOf, Say

from leftfold import BlockingClient

TOO_DEEP = "missing required field"
"""The error for 5,000 levels of JSON. C code may recurse that deep."""
APP, ORIGIN = "whispers:app", "capacitor://localhost"
PAGE = """<!doctype html><title>whispers</title><script type="module">
import { connect } from "./leftfold.js";
window.connect = connect;
window.until = async condition => { while (!condition()) await new Promise(done => setTimeout(done, 5)); };
window.reaches = (app, wanted) => new Promise(done => app.status((state, reason) => state === wanted && done(reason)));
window.failure = promise => promise.then(() => null, error => `${error.name}: ${error.message}`);
</script>"""
OPTIONS = (
    *("--caller", "whispers:who", "--recheck-s", "0.2", "--grace-s", "6", "--origin", ORIGIN),
    *("--caller-keys", "3", "--caller-actors", "5", "--caller-live-queries", "3"),
    *("--caller-connections", "4", "--prefix", "/chat", "--single-page"),
)


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("logins")
    (path / "pages/shop").mkdir(parents=True)
    (path / "pages/index.html").write_text(PAGE)
    (path / "pages/shop/index.html").write_text("shop")
    return path


@pytest.fixture(scope="module")
def running(directory: Path) -> Iterator[RunningReplica]:
    with replica(directory / "data", APP) as started:
        yield started


@pytest.fixture(scope="module")
def server(directory: Path, running: RunningReplica) -> Iterator[RunningWebServer]:
    options = (*OPTIONS, "--static", str(directory / "pages"))
    with web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as web:
        yield web


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as started:
        yield started


@pytest.fixture
def page(chromium: Browser, server: RunningWebServer) -> Iterator[Page]:
    opened = chromium.open(server.url)
    yield opened
    assert opened.errors == []
    chromium.close(opened)


def run(page: Page, body: str) -> Any:
    return page.run(f"(async () => {{ {body} }})()")


def request(
    server: RunningWebServer, path: str, body: object = None, method: str = "", **headers: str
) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=DEADLINE_S)
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    payload = body if isinstance(body, str | None) else json.dumps(body)
    connection.request(
        method or ("GET" if body is None else "POST"), path, payload, sent | {"Connection": "close"}
    )
    return connection.getresponse()


def call(
    server: RunningWebServer, user: str, path: str, body: object = None, **headers: str
) -> tuple[int, Any]:
    with request(server, path, body, Authorization=f"bearer {user}", **headers) as response:
        return response.status, json.loads(response.read())


# Private data


@pytest.mark.campaign
def test_a_private_event_reaches_its_audience_only(page: Page, server: RunningWebServer) -> None:
    call(server, "ann", "/ask/Room/secrets/Say", {"text": "earlier", "to": ["ann"]})
    stream = request(server, "/events/Room/Said", Authorization="Bearer eve")
    seen = run(
        page,
        """const seen = {};
        for (const user of ["ann", "eve"]) {
          const app = connect({ token: user }), take = kind => ({ text }) => (seen[`${user} ${kind}`] ??= []).push(text);
          app.Room("secrets").on("Said", take("by key"));
          app.Room("secrets").on("Said", take("history"), { last: 9 });
          app.Room.on("Said", take("all keys"));
          await app.synced();
        }
        const room = connect({ token: "bob" }).Room("secrets");
        await room.ask("Say", { text: "now", to: ["ann", "bob"] });
        await room.ask("Say", { text: "public" });
        await until(() => Object.values(seen).filter(texts => texts.at(-1) === "public").length === 6);
        return seen""",
    )
    with stream:
        first = next(line for line in stream if line.startswith(b"data: "))

    assert seen == {
        **{f"eve {kind}": ["public"] for kind in ("by key", "history", "all keys")},
        **{f"ann {kind}": ["now", "public"] for kind in ("by key", "all keys")},
        "ann history": ["earlier", "now", "public"],
    }
    assert b'"public"' in first


def test_a_recipient_does_not_learn_the_other_recipients(server: RunningWebServer) -> None:
    call(server, "ann", "/ask/Room/blind/Say", {"text": "hello", "to": ["ann", "somebody"]})
    with plain_browser(server) as connection:
        assert connection.hello("ann")["caller"] == "ann"
        connection.send_json(
            type="subscribe", number=1, actor=1, message=1, key=b"blind".hex(), last=1
        )

        assert connection.bytes().endswith(b"hello")


@pytest.mark.campaign
def test_the_operator_is_warned_of_exceptions(
    page: Page, server: RunningWebServer, directory: Path
) -> None:
    error = run(page, "return failure(connect({ token: 'tom' }).Room('crash').ask('Crash'))")
    status, problem = call(server, "tom", "/ask/Room/crash2/Crash", {})
    log = "".join(file.read_text() for file in directory.glob("web-*.log"))

    assert error == "ActorFailed: the application failed; the server's log has the details"
    assert (status, "password" in str(problem)) == (500, False)
    assert "Room.crash" in log


# Tokens


@pytest.mark.long
def test_a_token_is_renewed_on_the_open_connection_or_the_connection_closes(page: Page) -> None:
    states, reason = run(
        page,
        """let tokens = 0;
        const token = () => `ada until ${Date.now() / 1000 + 8}`, states = [];
        const fixed = connect({ token: token() });
        const renewing = connect({ token: async () => (tokens++, token()) });
        await reaches(renewing, "live");
        renewing.status(state => states.push(state));
        const reason = await reaches(fixed, "lost");
        await until(() => tokens >= 3);
        await renewing.Room("hall").ask("Say", { text: "still here" });
        return [states, reason]""",
    )

    assert (states, reason) == (["live"], "The token is not accepted.")


@pytest.mark.campaign
def test_a_revoked_token_disconnects_pages_and_event_streams(
    page: Page, server: RunningWebServer, tmp_path: Path
) -> None:
    (permit := tmp_path / "permit").touch()
    token = f"rob while {permit}"
    run(page, f"await reaches(window.app = connect({{ token: {token!r} }}), 'live')")
    with request(server, "/events/Room/silent/Said", Authorization=f"Bearer {token}") as stream:
        permit.unlink()

        assert stream.read().startswith(b": connected\nid: ")
    assert run(page, "return reaches(app, 'lost')") == "The token is not accepted."


@pytest.mark.campaign
def test_a_slow_or_failing_caller_function_delays_only_its_own_page(
    page: Page, tmp_path: Path
) -> None:
    file = tmp_path / "database"
    run(
        page,
        f"""window.slow = connect({{ token: "sam after {file}" }});
        window.failing = connect({{ token: "fay reading {file}" }});
        await new Promise(done => failing.status((state, reason) => reason.includes("could not be checked") && done()));
        document.cookie = "user=cookie-monster";
        await reaches(window.other = connect(), "live");
        document.cookie = "user=; max-age=0";""",
    )
    file.write_text("back")
    run(page, "await reaches(slow, 'live'); await reaches(failing, 'live')")

    assert page.run("[slow.caller, failing.caller, other.caller]") == [
        "sam",
        "fay",
        "cookie-monster",
    ]
    page.run("[slow, failing, other].forEach(app => app.close())")  # Their file will be removed.


@pytest.mark.campaign
def test_a_caller_function_that_hangs_does_not_keep_the_server_from_stopping(running, tmp_path):
    addresses, called = f"127.0.0.1:{running.port}", tmp_path / "called"
    with web_server(tmp_path, addresses, "--caller", "whispers:who", app=APP) as web:
        connection = http.client.HTTPConnection("127.0.0.1", web.port, timeout=DEADLINE_S)
        headers = {"Authorization": f"Bearer sam hangs {called}"}
        connection.request("POST", "/ask/Room/hall/Say", "{}", headers)
        wait_until(called.exists, "the function is called")
        connection.close()
        web.process.send_signal(signal.SIGTERM)

        assert web.process.wait(DEADLINE_S) == 0


@pytest.mark.campaign
def test_a_waiting_command_never_runs_as_the_next_user(
    page: Page, server: RunningWebServer, running: RunningReplica
) -> None:
    run(
        page,
        "window.user = 'first'; await reaches(window.app = connect({ token: () => user }), 'live')",
    )
    pause(running.pid("gateway"))
    try:
        page.run("app.Room('left over').ask('Leave'); new Promise(done => setTimeout(done))")
        page.reload()
    finally:
        os.kill(running.pid("gateway"), signal.SIGCONT)
    messages, failure = run(
        page,
        """let user = "second";
        const app = connect({ token: () => user }), room = app.Room("left over"), messages = [];
        room.on("Said", ({ text }) => messages.push(text), { last: 9 });
        await room.ask("Say", { text: "ready" });
        user = "third";
        const waiting = failure(room.ask("Leave"));
        app.renew();
        await room.ask("Leave");
        await until(() => messages.includes("third left"));
        return [messages, await waiting]""",
    )

    assert messages == ["ready", "third left"]
    assert failure.startswith("CallerChanged")


# Limits


@pytest.mark.campaign
def test_a_page_survives_every_limit(page: Page, server: RunningWebServer) -> None:
    created, errors, states = run(
        page,
        """const app = connect({ token: "greedy" }), errors = [], states = [];
        await reaches(app, "live");
        app.status(state => states.push(state));
        const say = room => failure(app.Room(`greedy ${room}`).ask("Say", { text: "." }));
        const created = [];
        for (const room of [1, 2, 3, 4, 5, 6, 1]) created.push(await say(room));
        const error = ({ name }) => errors.push(name);
        app.Room("greedy 1").live("Sum", { numbers: [] }, () => {}, { error });
        for (const room of [1, 2, 3]) app.Room(`greedy ${room}`).live("CountOf", {}, () => {}, { error });
        app.Room(undefined).on("Said", () => {}, { error });
        await until(() => errors.length === 3);
        return [created, errors.sort(), states]""",
    )
    streams = [
        request(server, "/events/Room/Said", Authorization="Bearer greedy") for _ in range(4)
    ]
    statuses = [stream.status for stream in streams]
    for stream in streams:
        stream.close()

    assert [bool(failure) for failure in created] == [False] * 5 + [True, False]
    assert created[5].startswith("TooManyRequests: this user has created too many actors")
    assert (errors, states) == (["Rejected", "TooManyRequests", "TypeError"], ["live"])
    assert statuses == [200, 200, 200, 429]
    assert call(server, "greedy", "/ask/Room/another/Say", {"text": "."})[0] == 429
    assert call(server, "modest", "/ask/Room/another/Say", {"text": "."})[0] == 200


def test_idempotency_keys_belong_to_one_request_and_one_caller(server: RunningWebServer) -> None:
    def say(user: str, key: str, text: str = ".", room: str = "keys") -> int:
        return call(server, user, f"/ask/Room/{room}/Say", {"text": text}, Idempotency_Key=key)[0]

    assert [say("kim", "1"), say("kim", "1")] == [200, 200]
    assert [say("kim", "1", "other text"), say("kim", "1", room="other")] == [422, 422]
    assert [say("kim", key) for key in "2341"] == [200, 200, 429, 200]
    assert say("lee", "1") == 200
    assert call(server, "kim", "/query/Room/keys/CountOf") == (200, {"said": 4, "asker": "kim"})


@pytest.mark.long
def test_a_caller_out_of_keys_is_refused_without_a_log_entry_and_can_still_retry(
    directory: Path, running: RunningReplica, server: RunningWebServer
) -> None:
    def say(web: RunningWebServer, key: object, text: str = ".") -> int:
        path, body = "/ask/Room/flood/Say", {"text": text}
        return call(web, "max", path, body, Idempotency_Key=str(key))[0]

    def log_index() -> int:
        with BlockingClient("127.0.0.1", running.port) as client:
            return client.query_with_position("flood", CountOf())[1][0]

    assert [say(server, key) for key in (1, 2, 3, 4)] == [200, 200, 200, 429]
    options = ("--caller", "whispers:who")  # It allows more keys, as if some had expired.
    with web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as other:
        assert say(other, "elsewhere") == 200
    first, began_s = log_index(), time.monotonic()
    assert {say(server, key) for key in range(5, 105)} == {429}
    entries, elapsed_s = log_index() - first, time.monotonic() - began_s

    assert entries < 20 + 10 * elapsed_s
    assert [say(server, 1), say(server, "elsewhere"), say(server, 1, "other")] == [200, 200, 422]
    assert call(server, "max", "/query/Room/flood/CountOf")[1]["said"] == 4


@pytest.mark.long
def test_actors_that_handlers_create_count_against_the_caller(
    chromium: Browser, directory: Path, tmp_path: Path
) -> None:
    options = ("--static", str(directory / "pages"), "--caller", "whispers:who")
    with (
        replica(tmp_path / "data", "tips:app") as started,
        web_server(
            tmp_path, f"127.0.0.1:{started.port}", *options, "--caller-actors", "5", app="tips:app"
        ) as web,
    ):

        def share(user: str, *jars: str, **headers: str) -> int:
            return call(web, user, "/ask/Jar/hub/share", {"jars": jars}, **headers)[0]

        assert share("eve", *"abcdefghij", Idempotency_Key="1") == 200
        wait_until(lambda: share("eve") == 429, "the handler's actors are charged")
        page = chromium.open(web.url)
        refused, total = run(
            page,
            """const jar = connect({ token: "eve" }).Jar("a");
            return [await failure(jar.ask("share", { jars: ["k"] })), await jar.ask("tip")]""",
        )
        chromium.close(page)

        assert refused.startswith("TooManyRequests: this user has created too many actors")
        assert total == 2
        assert share("eve", *"abcdefghij", Idempotency_Key="1") == 200
        assert share("eve", "k", Idempotency_Key="2") == 429
        assert call(web, "eve", "/query/Jar/k/total")[0] == 404
        assert share("ann", "k") == 200


@pytest.mark.campaign
def test_a_caller_over_the_rate_limit_gets_429(directory: Path, running: RunningReplica) -> None:
    options = ("--caller", "whispers:who", "--rate", "1")
    with web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as web:
        wait_until(lambda: call(web, "ann", "/query/Room/none/CountOf")[0] == 429, "the limit")

        assert call(web, "bob", "/query/Room/none/CountOf")[0] == 404


@pytest.mark.campaign
def test_a_large_request_counts_as_several(directory: Path, running: RunningReplica) -> None:
    options = ("--caller", "whispers:who", "--rate", "1")
    with web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as web:
        assert call(web, "ann", "/ask/Room/long/Say", '{"text": "."}' + " " * 2**20)[0] == 200
        assert call(web, "ann", "/query/Room/long/CountOf")[0] == 429


@pytest.mark.parametrize(
    ("path", "body", "status", "detail"),
    [
        (f"/ask/Room/{'k' * 1100}/Say", {"text": "."}, 400, "The key has 1100 bytes"),
        ("/ask/Room/%FF/Say", {"text": "."}, 400, "is not a valid key"),
        ("/ask/Room/hall/Say", {"text": "x" * 262_144}, 413, "262144 are allowed"),
        ("/ask/Room/hall/Say", {"text": "x" * 2**21}, 413, "at most 2097152 bytes"),
        ("/ask/Room/hall/Say", {"text": ".", "too": []}, 400, "no field `too`"),
        ("/ask/Room/hall/Say", '{"x":' + "[" * 5000 + "]" * 5000 + "}", 400, TOO_DEEP),
        ("/ask/Room/hall/Say", None, 405, "Use POST"),
        ("/ask/Room/hall/CountOf", {}, 404, "has no command"),
        ("/query/Room/hall/CountOf?page=2", None, 400, "no field `page`"),
        ("/query/Room/hall/Sum?numbers=x", None, 400, "Expected `int`"),
    ],
    ids=lambda value: str(value)[:24],
)
def test_a_bad_request_is_refused_immediately(
    server: RunningWebServer, path: str, body: object, status: int, detail: str
) -> None:
    actual_status, problem = call(server, "bad", path, body)

    assert actual_status == status
    assert detail in problem["detail"]


# Live queries and presence


@pytest.mark.campaign
def test_after_synced_live_queries_show_the_pages_own_commands(page: Page) -> None:
    counts = run(
        page,
        """const app = connect({ token: "syd" }), room = app.Room("synced"), counts = [];
        let said;
        room.live("CountOf", {}, count => { said = count?.said; });
        app.Room("untouched").live("CountOf", {}, () => {});
        for (let round = 0; round < 5; round++) {
          await room.ask("Say", { text: "." });
          await app.synced();
          counts.push(said);
        }
        return counts""",
    )

    assert counts == [1, 2, 3, 4, 5]


@pytest.mark.long
def test_a_user_leaves_once_when_the_last_page_closes_and_not_on_a_reload(
    chromium: Browser, page: Page, server: RunningWebServer
) -> None:
    run(
        page,
        "window.said = []; connect({ token: 'host' }).Room('party').on('Said', event => said.push(event.text))",
    )
    guest, tab = chromium.open(server.url), chromium.open(server.url)
    run(guest, "await connect({ token: 'guest' }).Room('party').onLeave('Leave')")
    run(tab, "await reaches(connect({ token: 'guest' }), 'live')")
    run(tab, "await (await connect({ token: 'shy' }).Room('party').onLeave('Leave'))()")
    run(guest, "await connect({ token: 'brief' }).Room('party').onLeave('Leave')")
    chromium.close(guest)
    tab.reload()
    run(tab, "await reaches(connect({ token: 'guest' }), 'live')")
    page.wait("said.length > 0")
    assert page.run("said") == ["brief left"]

    closed_s = time.monotonic()
    chromium.close(tab)
    page.wait("said.length > 1")

    assert time.monotonic() - closed_s > 5
    assert page.run("said") == ["brief left", "guest left"]


# One port


def test_the_api_follows_http_standards(server: RunningWebServer) -> None:
    def head(path: str, method: str = "", **headers: str) -> tuple[int, Any]:
        with request(server, path, method=method, **headers) as response:
            return response.status, response.headers

    handshake = {
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": "A" * 22 + "==",
    }
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=DEADLINE_S)
    connection.request(
        "GET", "/leftfold", headers=handshake | {"Connection": "keep-alive, Upgrade"}
    )
    assert connection.getresponse().status == 101
    connection.close()
    preflight = {
        "Access_Control_Request_Method": "POST",
        "Access_Control_Request_Headers": "authorization",
    }
    status, allowed = head("/ask/Room/hall/Say", "OPTIONS", Origin=ORIGIN, **preflight)
    document = call(server, "", "/openapi.json")[1]

    assert (status, allowed["Access-Control-Allow-Origin"]) == (204, ORIGIN)
    assert allowed["Access-Control-Allow-Headers"] == "authorization"
    status, refused = head(
        "/ask/Room/hall/Say", "OPTIONS", Origin="https://other.example", **preflight
    )
    assert (status, refused["Access-Control-Allow-Origin"]) == (403, None)
    assert head("/query/Room/hall/CountOf")[1]["WWW-Authenticate"] == "Bearer"
    assert head("/ask/Room/hall/Say")[1]["Allow"] == "POST"
    assert head("/", "HEAD")[0] == 200
    assert call(server, "ann", "/ask/Room/%7Buser%7D%2F/Say", {"text": "."})[0] == 200
    assert (
        call(server, "ann", "/chat/query/Room/%7Buser%7D%2F/Sum?numbers=1&numbers=2")[1]["said"]
        == 3
    )
    assert document["security"] == [{"token": []}]
    assert "/events/Diary/{key}/Said" in document["paths"]


def test_files_are_cached_compressed_and_routed(server: RunningWebServer) -> None:
    with request(server, "/leftfold.js", Accept_Encoding="br, gzip") as script:
        assert gzip.decompress(script.read()).startswith(b"/** The client")
    with request(server, "/leftfold.js", If_None_Match=script.headers["ETag"]) as again:
        assert again.status == 304
    with request(server, "/shop?page=2") as directory:
        assert (directory.status, directory.headers["Location"]) == (308, "./shop/?page=2")
    with request(server, "/rooms/7", Accept="text/html") as routed:
        assert routed.read().decode() == PAGE
    with request(server, "/missing.js") as missing:
        assert missing.status == 404


@pytest.mark.campaign
def test_a_page_under_a_prefix_connects_under_that_prefix(
    chromium: Browser, server: RunningWebServer
) -> None:
    page = chromium.open(f"{server.url}/chat/")
    url = run(
        page,
        """let opened;
        window.WebSocket = class extends WebSocket { constructor(url) { super(opened = url); } };
        await reaches(connect({ token: "pat" }), "live");
        return opened""",
    )
    chromium.close(page)

    assert url == f"ws://127.0.0.1:{server.port}/chat/leftfold"


@pytest.mark.long
def test_a_web_server_and_its_pages_follow_an_upgrade(
    chromium: Browser, directory: Path, tmp_path: Path
) -> None:
    source = (APPS / "whispers.py").read_text()
    (tmp_path / "rumors.py").write_text(source)
    upgraded = source.replace("@event(id=1,", "@event(id=1, version=1,").replace(
        "class Said:\n    text: str\n",
        "class Said:\n    words: str\n    likes: int = 0\n\n    @upcast(from_version=0, drops=['text'])\n"
        "    @staticmethod\n    def renamed(fields):\n        return {'words': fields['text']}\n",
    )
    options = ("--static", str(directory / "pages"))
    start = {"directory": tmp_path / "data", "app": "rumors:app", "app_directory": str(tmp_path)}
    with replica(**start) as first:
        port = first.port
        with web_server(
            tmp_path, f"127.0.0.1:{port}", *options, app="rumors:app", cwd=tmp_path
        ) as web:
            page = chromium.open(web.url)
            page.run("window.seen = []; window.room = connect().Room('hall'); null")
            run(
                page,
                "room.on('Said', event => seen.push(event)); await room.ask('Say', { text: 'old' })",
            )
            page.wait("seen.length === 1")
            first.end()
            (tmp_path / "rumors.py").write_text(
                upgraded.replace("from leftfold import (", "from leftfold import (upcast,")
            )
            with replica(**start, port=port), BlockingClient("127.0.0.1", port) as client:
                wait_until(lambda: "likes" in str(call(web, "", "/openapi.json")), "the new build")
                client.ask("hall", Say("new"))
                page.wait("seen.length === 2")
                run(page, "window.all = []; room.on('Said', event => all.push(event), { last: 9 })")
                page.wait("all.length === 2")
                run(page, "await room.ask('Say', { text: 'more' })")

                assert client.query("hall", CountOf()).said == 3
                assert page.run("seen.slice(0, 2)") == [
                    {"text": "old"},
                    {"words": "new", "likes": 0},
                ]
                assert page.run("all[0]") == {"words": "old", "likes": 0}
                assert page.errors == []
            chromium.close(page)


@pytest.mark.long
def test_an_open_page_follows_a_restore(chromium: Browser, directory: Path, tmp_path: Path) -> None:
    backup = tmp_path / "backup.tar"
    options = ("--static", str(directory / "pages"), "--caller", "whispers:who")
    with replica(tmp_path / "data", "tips:app") as first:
        port, connect = first.port, f"127.0.0.1:{first.port}"
        with web_server(tmp_path, connect, *options, app="tips:app") as web:
            page = chromium.open(web.url)
            run(
                page,
                """window.app = connect({ token: "bob" }), window.jar = app.Jar("bob"), window.heard = [];
                jar.live("total", {}, cents => { window.total = cents; });
                jar.on("Tipped", ({ cents }) => heard.push(cents), { gap: () => heard.push("gap") });
                jar.on("Tipped", () => {}, { error: error => heard.push(error.name) });
                await app.synced();
                await jar.ask("tip", { cents: 1 })""",
            )
            assert leftfold("backup", first.directory, backup).returncode == 0
            run(page, "await jar.ask('tip', { cents: 20 })")
            page.wait("total === 21 && heard.length === 2")
            first.end()
            run(
                page,
                """await reaches(app, "reconnecting");
                const optimistic = update => update(jar, "total", cents => cents + 300);
                window.unsent = failure(jar.ask("tip", { cents: 300 }, { optimistic }))""",
            )
            page.wait("total === 321")

            assert leftfold("restore", backup, tmp_path / "restored").returncode == 0
            with replica(tmp_path / "restored", "tips:app", port=port):
                page.wait("total === 1")
                assert run(page, "return await unsent") == (
                    "Disconnected: the cluster was replaced before this command was sent"
                )
                run(page, "await jar.ask('tip', { cents: 4000 })")
                page.wait("total === 4001 && heard.includes(4000)")

                assert page.run("heard") == [1, 20, "gap", "EventsLost", 4000]
                assert page.errors == []
            chromium.close(page)


@pytest.mark.long
def test_pages_use_the_marked_methods_of_plain_actors_by_name(
    chromium: Browser, directory: Path, tmp_path: Path
) -> None:
    options = ("--static", str(directory / "pages"), "--caller", "whispers:who")
    with (
        replica(tmp_path / "data", "tips:app") as started,
        web_server(tmp_path, f"127.0.0.1:{started.port}", *options, app="tips:app") as web,
    ):
        page = chromium.open(web.url)
        steps, tips, unmarked, asked, queried = run(
            page,
            """const app = connect({ token: "ann" }), steps = [], tips = [];
            let fullest, total;
            app.live("fullest", {}, jars => { fullest = jars.join(" "); });
            app.Jar("bob").live("total", {}, cents => { total = cents; });
            app.Jar.on("Tipped", ({ cents }) => tips.push(cents));
            for (const [jar, method, fields] of [["bob", "tip", { cents: 5 }], ["ann", "tip"], ["bob", "delete"]]) {
              const reply = await app.Jar(jar).ask(method, fields);
              await app.synced();
              steps.push([reply, total, fullest]);
            }
            return [steps, tips, await failure(app.Jar("ann").ask("empty")),
              await failure(app.ask("fullest")), await failure(app.Jar("ann").query("tip"))]""",
        )
        chromium.close(page)
        paths = call(web, "ann", "/openapi.json")[1]["paths"]
        reply = paths["/ask/Jar/{key}/tip"]["post"]["responses"]["200"]["content"]

        assert steps == [[5, 5, "bob,5"], [1, 5, "bob,5 ann,1"], [None, None, "ann,1"]]
        assert tips == [1]
        assert unmarked.startswith("TypeError: Jar has no command empty")
        assert asked.endswith("it is a query, so use .query()")
        assert queried.endswith("it is a command, so use .ask()")
        assert call(web, "ann", "/ask/Jar/ann/tip", {"cents": 2}, Idempotency_Key="1") == (200, 3)
        assert call(web, "ann", "/ask/Jar/ann/empty", {})[0] == 404
        assert call(web, "ann", "/query/App/fullest") == (200, [["ann", 3]])
        assert reply["application/json"]["schema"] == {"type": "integer"}
        assert "/query/App/fullest" in paths
