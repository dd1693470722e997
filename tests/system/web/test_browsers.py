"""End-to-end tests in a real browser: /leftfold.js, a web server and replicas."""

import json
import os
import signal
import statistics
from collections.abc import Iterator
from pathlib import Path

import pytest
from browsers.chromium import Browser, Page, browser
from campaign_length import rounds
from echoing import Count
from processes.cluster import cluster
from processes.pauses import pause
from processes.replica import RunningReplica, replica
from processes.web_server import RunningWebServer, web_server

from leftfold import BlockingClient

ECHOING = "echoing:app"

PAGE = """<!doctype html><title>clicks</title><script type="module">
import { connect } from "/leftfold.js";
window.errors = [];
addEventListener("error", event => errors.push(String(event.error)));
window.states = [];
window.resumed = [];
const app = window.app = connect({ token: sessionStorage.token,
  resumed: (name, reply, error) => resumed.push([name, error && error.name]) });
const echo = window.echo = app.Echo(1);
window.seen = [];
echo.on("Counted", ({ click }, at) => seen.push(click), { last: 100000 });
echo.live("ClicksOf", {}, reply => { window.clicks = reply ? reply.clicks : []; });
window.answered = 0;
window.longest_ms = 0;
window.click = (number, began_ms = performance.now()) => echo.ask("Count", { click: number }).then(() => {
  answered++;
  longest_ms = Math.max(longest_ms, performance.now() - began_ms);
});
app.status((state, reason) => states.push([state, reason]));
</script>"""

CLICKING = """(async () => { while (!window.enough) {
  const number = Number(localStorage.clicked ?? 0);
  localStorage.clicked = number + 1;
  click(number);
  await new Promise(done => setTimeout(done, 5));
} })(); null"""
"""A script that clicks 200 times a second, and continues its numbering after a reload."""

VALUES = """{ number: -9007199254740991, ratio: 0.1, yes: true, text: "Grüße \\u{1F30D}", raw: new Uint8Array([0, 255]),
  day: "2026-12-24", pause: "PT1.5S", id: "7d444840-9dc0-11d1-b245-5ffdce74fad2", price: "1.10",
  by_number: new Map([[7, [{ x: 1 }, { x: 2, label: "two" }]], [-70000, []]]), by_name: { __proto__x: 1, b: 300 },
  pair: [5, "five"], maybe: null, side: "sell", colour: "blue", either: "text" }"""


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as running:
        yield running


@pytest.fixture(scope="module")
def pages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("pages")
    (directory / "index.html").write_text(PAGE)
    return directory


@pytest.fixture(scope="module")
def echo(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningReplica]:
    with replica(tmp_path_factory.mktemp("echo") / "echo", ECHOING) as running:
        yield running


@pytest.fixture(scope="module")
def server(pages: Path, echo: RunningReplica) -> Iterator[RunningWebServer]:
    options = ("--static", str(pages))
    with web_server(pages, f"127.0.0.1:{echo.port}", *options, app=ECHOING) as web:
        yield web


def open_page(chromium: Browser, server: RunningWebServer) -> Page:
    """Open a page and wait until it is connected."""
    page = chromium.open(server.url)
    page.wait("states.at(-1)[0] === 'live'")
    return page


@pytest.mark.long
def test_values_round_trip_exactly_or_throw(chromium: Browser, server: RunningWebServer) -> None:
    page = open_page(chromium, server)
    echoed = json.loads(
        page.run(
            f"echo.ask('Say', {VALUES}).then(reply => JSON.stringify(reply, "
            "(name, value) => value instanceof Map ? [...value] : value))"
        )
    )

    def error_for(change: str) -> str:
        call = f"echo.ask('Say', {{ ...{VALUES}, {change} }})"
        message: str = page.run(f"{call}.then(() => 'taken', error => error.message)")
        return message

    assert echoed["number"] == -9007199254740991
    assert echoed["by_number"] == [
        [7, [{"x": 1, "label": ""}, {"x": 2, "label": "two"}]],
        [-70000, []],
    ]
    assert echoed["by_name"] == [["__proto__x", 1], ["b", 300]]
    assert echoed["raw"] == {"0": 0, "1": 255}
    assert [echoed[name] for name in ("day", "pause", "price", "text")] == [
        *("2026-12-24", "PT1.5S", "1.10", "Grüße 🌍")
    ]
    assert [echoed[name] for name in ("ratio", "maybe", "side", "colour", "either", "pair")] == [
        *(0.1, None, "sell", "blue", "text", [5, "five"])
    ]
    assert error_for("number: 2n ** 53n") == (
        "9007199254740992 is too large for a number: use connect({ bigint: true })"
    )
    assert error_for("number: 2 ** 53") == "Say.number is int, and not 9007199254740992"
    assert error_for("price: 1.1") == "Say.price is Decimal, as text, and not 1.1"
    assert error_for("by_number: {}") == "Say.by_number is dict, and not [object Object]"
    assert error_for("more: 1").startswith("Say has no field more, but number, ratio")
    chromium.close(page)


@pytest.mark.long
def test_a_command_that_is_too_large_fails_alone(
    chromium: Browser, server: RunningWebServer
) -> None:
    page = open_page(chromium, server)
    page.run(f"window.say = size => echo.ask('Say', {{ ...{VALUES}, text: 'x'.repeat(size) }})")

    error = page.run("say(270000).catch(String)")
    assert error.startswith("RangeError: Say has 270") and "send it in parts" in error
    # Together these exceed the size limit of a WebSocket message.
    assert page.run("Promise.all(Array(30).fill(40000).map(say)).then(all => all.length)") == 30
    assert page.run("states.map(([state]) => state)") == ["reconnecting", "live"]
    chromium.close(page)


@pytest.mark.long
def test_a_reload_resumes_the_session_and_a_duplicated_tab_does_not(
    chromium: Browser, server: RunningWebServer, echo: RunningReplica
) -> None:
    page = open_page(chromium, server)
    page.run("click(1)")
    session = page.run("JSON.parse(Object.values(sessionStorage)[0]).id")
    pause(echo.pid("gateway"))
    page.run("click(2); click(3); new Promise(done => setTimeout(done))")
    page.reload()
    os.kill(echo.pid("gateway"), signal.SIGCONT)

    page.wait("window.resumed?.length === 2 && clicks?.length === 3 && seen.length === 3")
    copy = chromium.opened_by(page, "window.open(location.href)")
    copy.wait("states.at(-1)[0] === 'live'")
    copy.run("click(4)")
    page.run("click(5)")
    page.wait("clicks.length === 5")

    assert page.run("resumed") == [["Count", None], ["Count", None]]
    assert page.run("clicks") == [1, 2, 3, 4, 5]
    assert page.run("JSON.parse(Object.values(sessionStorage)[0]).id") == session
    assert copy.run("JSON.parse(Object.values(sessionStorage)[0]).id") != session
    copy.wait("seen.length === 5")
    assert [tab.run("errors") for tab in (page, copy)] == [[], []]
    chromium.close(copy)
    chromium.close(page)


@pytest.mark.campaign
@pytest.mark.campaign
def test_no_click_is_lost_or_doubled_while_leaders_are_killed(
    chromium: Browser, pages: Path, tmp_path: Path
) -> None:
    with cluster(tmp_path / "cluster", ECHOING) as replicas:
        addresses = ",".join(f"{host}:{port}" for host, port in replicas.addresses)
        options = ("--static", str(pages))
        with web_server(tmp_path, addresses, *options, app=ECHOING) as server:
            page, watcher = open_page(chromium, server), open_page(chromium, server)
            page.run(CLICKING)
            waits_ms: list[int] = []
            for round in range(max(4, rounds(20))):
                leader = replicas.leader()
                page.run("longest_ms = 0")
                replicas.kill(leader)
                page.wait(f"answered > {page.run('answered')} + 100")
                waits_ms.append(page.run("Math.round(longest_ms)"))
                replicas.start(leader)
                replicas.wait_ready(leader)
                if round % 4 == 3:
                    page.reload()
                    page.wait("states.at(-1)[0] === 'live'")
                    page.run(CLICKING)
            page.run("window.enough = true")
            clicked = [*range(int(page.run("localStorage.clicked")))]
            watcher.wait(f"seen.length >= {len(clicked)} && clicks.length >= {len(clicked)}")
            page.wait(f"seen.length >= {len(clicked)}")

            assert watcher.run("clicks") == clicked
            assert watcher.run("seen") == clicked
            assert page.run("seen") == clicked
            assert [tab.run("errors") for tab in (page, watcher)] == [[], []]
            print(f"longest click latency after each kill: {waits_ms} ms")
            assert statistics.median(waits_ms) < 1000


@pytest.mark.long
def test_a_new_web_server_repeats_no_event(chromium: Browser, pages: Path, tmp_path: Path) -> None:
    """The page reconnects before the web server has received the events that the page already
    saw."""
    with (
        replica(tmp_path / "echo", ECHOING) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        client.ask_many((2, Count(number)) for number in range(50_000))
        options = (tmp_path, f"127.0.0.1:{running.port}", "--static", str(pages))
        with web_server(*options, app=ECHOING) as server:
            page = open_page(chromium, server)
            page.run("click(1)")
            page.wait("seen.length === 1")
            server.kill()
        pause(running.pid("gateway"))
        with web_server(*options, app=ECHOING, port=server.port):
            page.wait("states.at(-1)[1].includes('no connection to the cluster')")
            page.run("window.news = []; echo.on('Counted', ({ click }) => news.push(click)); null")
            os.kill(running.pid("gateway"), signal.SIGCONT)
            page.run("click(2)")
            page.wait("seen.includes(2) && news.includes(2)")

            assert page.run("[seen, news, errors]") == [[1, 2], [2], []]
            chromium.close(page)


@pytest.mark.long
def test_a_page_is_told_when_the_cluster_has_no_room(
    chromium: Browser, pages: Path, tmp_path: Path
) -> None:
    """Full memory fails a command. On a full disk it waits, and the status says why."""
    with replica(tmp_path / "echo", ECHOING, memory_bytes_max=1) as running:
        port = running.port
        options = (tmp_path, f"127.0.0.1:{port}", "--static", str(pages))
        with web_server(*options, app=ECHOING) as server:
            page = open_page(chromium, server)
            assert page.run("click(1).catch(error => error.name)") == "MemoryFull"
            running.end()
            with replica(tmp_path / "echo", ECHOING, port=port, disk_reserve_bytes=1 << 60):
                page.run("click(2); null")
                page.wait("states.at(-1)[1].includes('disk is full')")
            with replica(tmp_path / "echo", ECHOING, port=port):
                page.wait("seen.includes(2) && states.at(-1)[0] === 'live'")
                assert page.run("seen") == [2]
            chromium.close(page)


@pytest.mark.long
def test_a_subscription_made_while_the_cluster_is_down_starts_when_it_returns(
    chromium: Browser, pages: Path, tmp_path: Path
) -> None:
    with replica(tmp_path / "echo", ECHOING) as running:
        port = running.port
        options = (tmp_path, f"127.0.0.1:{port}", "--static", str(pages))
        with web_server(*options, app=ECHOING) as server:
            page = open_page(chromium, server)
            running.end()
            page.wait("states.at(-1)[0] === 'reconnecting'")
            page.run("echo.on('Counted', ({ click }) => { window.heard = click; }); null")
            page.run("echo.live('ClicksOf', {}, reply => { window.drawn = reply?.clicks; }); null")
            with replica(tmp_path / "echo", ECHOING, port=port):
                page.run("click(7)")
                page.wait("window.heard && window.drawn")

                assert page.run("[heard, drawn, errors]") == [7, [7], []]
                chromium.close(page)


@pytest.mark.long
def test_a_sleeping_tab_catches_up(
    chromium: Browser, server: RunningWebServer, echo: RunningReplica
) -> None:
    page = open_page(chromium, server)
    page.run("window.news = []; app.Echo(3).on('Counted', ({ click }) => news.push(click)); null")
    page.run("app.Echo(3).ask('Count', { click: 0 })")
    page.call("Page.setWebLifecycleState", state="frozen")
    with BlockingClient("127.0.0.1", echo.port) as client:
        client.ask_many((3, Count(number)) for number in range(1, 20_000))
    assert page.run("news.length") <= 1
    page.call("Page.setWebLifecycleState", state="active")
    page.wait("news.length >= 20000 && states.at(-1)[0] === 'live'")

    assert page.run("[news, errors]") == [[*range(20_000)], []]
    chromium.close(page)


@pytest.mark.campaign
def test_two_players_keep_playing_snakes_when_the_replica_is_killed(
    chromium: Browser, tmp_path: Path
) -> None:
    game = "leftfold.actors.game:app"
    with replica(tmp_path / "game", game) as running:
        port = running.port
        with web_server(tmp_path, f"127.0.0.1:{port}", app=game) as server:
            players = [chromium.open(server.url) for _ in range(2)]
            for number, page in enumerate(players):
                page.wait("document.querySelector('#banner').hidden")
                page.run(f"document.querySelector('#name').value = 'player {number}'")
                page.run("document.querySelector('#join button').click()")
                page.wait(
                    f"document.querySelector('#players').textContent.includes('player {number}')"
                )
            running.end()
            players[0].wait("!document.querySelector('#banner').hidden")
            with replica(tmp_path / "game", game, port=port):
                for page in players:
                    page.wait("document.querySelector('#banner').hidden")
                    page.wait("document.querySelector('#players').textContent.includes('player')")
                assert [page.errors for page in players] == [[], []]
                page.wait("document.querySelector('#players li').textContent")


@pytest.mark.long
def test_a_page_notices_a_lost_network_and_catches_up(
    chromium: Browser, server: RunningWebServer
) -> None:
    page = open_page(chromium, server)
    before = page.run("echo.query('ClicksOf').then(({ clicks }) => clicks.length, () => 0)")
    page.run("click(1)")
    pause(server.process.pid)  # The connection goes silent but stays open.
    page.run("click(2); click(3); new Promise(done => setTimeout(done))")
    page.wait("states.at(-1)[0] === 'reconnecting'")
    os.kill(server.process.pid, signal.SIGCONT)

    page.wait(f"answered === 3 && seen.length === {before} + 3")
    assert page.run("states.at(-1)[0]") == "live"
    assert page.run("seen.slice(-3)") == [1, 2, 3]
    assert page.run("errors") == []


@pytest.mark.long
def test_a_page_continues_with_a_new_cluster_and_reports_unknown_outcomes(
    chromium: Browser, pages: Path, tmp_path: Path
) -> None:
    with replica(tmp_path / "one", ECHOING) as running:
        port = running.port
        with web_server(
            *(tmp_path, f"127.0.0.1:{port}", "--static", str(pages)), app=ECHOING
        ) as server:
            page = open_page(chromium, server)
            page.run(
                "window.told = []; echo.on('Counted', ({ click }) => told.push(click), "
                "{ last: 9, reset: () => told.push('reset'), gap: () => told.push('gap') }); null"
            )
            page.run("click(1)")
            page.wait("told.length")
            pause(running.pid("gateway"))
            page.run("window.last = click(2).catch(error => error.name); null")
            running.end()
            page.wait("states.at(-1)[0] !== 'live'")
            page.run("window.unsent = click(4).catch(error => error.name); null")
            with replica(tmp_path / "two", ECHOING, port=port):
                assert page.run("last") == "Unknown"
                assert page.run("unsent") == "Disconnected"
                page.wait("states.at(-1)[0] === 'live'")
                page.run("click(3)")
                page.wait("clicks.join() === '3' && seen.join() === '1,3'")
                page.wait("told.join() === '1,reset,gap,3'")
                # The page's own subscription has neither `reset` nor `gap`.
                assert page.run("errors") == ["EventsLost: Counted: the cluster was replaced"]


@pytest.mark.long
def test_a_refused_page_gets_the_reason_and_no_call_hangs(
    chromium: Browser, pages: Path, echo: RunningReplica
) -> None:
    (tokens := pages.with_name("tokens")).write_text("right")
    options = ("--static", str(pages), "--token-file", str(tokens))
    with web_server(pages, f"127.0.0.1:{echo.port}", *options, app=ECHOING) as server:
        page = chromium.open(server.url)
        page.wait("states.at(-1)[0] === 'lost'")
        assert page.run("states.at(-1)[1]") == "A token is needed."
        assert page.run("click(1).catch(error => error.name)") == "Disconnected"

        page.run("sessionStorage.token = 'right'")
        page.reload()
        page.wait("states.at(-1)[0] === 'live'")
        page.run("click(9)")
        assert page.run("resumed") == []
        elsewhere = chromium.open("about:blank")
        assert elsewhere.run(
            f"new Promise(resolve => {{ const socket = new WebSocket({server.socket_url!r});"
            " socket.onmessage = ({ data }) => resolve(JSON.parse(data).why); })"
        ).startswith("Pages of null may not connect")


@pytest.mark.long
def test_strings_and_integers_survive_at_the_edges_of_their_encodings(
    chromium: Browser, server: RunningWebServer
) -> None:
    strings = ["", "\x7f", "\x80", "a" * 31, "a" * 32, "a" * 29 + "é", "\ufeffa"]
    numbers = [-33, -32, -1, 0, 127, 128, 2**32]
    cases = [
        {"text": text, "number": number} for text, number in zip(strings, numbers, strict=True)
    ]
    page = open_page(chromium, server)
    echoed = page.run(
        f"Promise.all({json.dumps(cases)}.map(fields => echo.ask('Say', {{ ...{VALUES}, ...fields }})"
        ".then(({ text, number }) => ({ text, number }))))"
    )
    chromium.close(page)

    assert echoed == cases
