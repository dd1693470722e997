"""The web server, between a replica and a client that acts as a browser."""

import contextlib
import json
import resource
import shutil
import ssl
import struct
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from guestbook import Names, NamesOf, Sign
from processes.replica import replica, wait_until
from processes.web_server import EXCHANGE, PlainBrowser, RunningWebServer, plain_browser, web_server
from services.certificates import Authority
from websockets.exceptions import ConnectionClosed

from leftfold.actors.exchange import Cancel, DepthOf, Limit, app
from leftfold.actors.protocol.slot_layout import HEADER, REPLY, SlotType
from leftfold.runtime.client import BlockingClient
from leftfold.runtime.client.codec import call
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.wire.browser_protocol import EVENTS, EVENTS_HEAD, LIVE

TOKEN = "a token of the web server's"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningWebServer]:
    directory = tmp_path_factory.mktemp("web")
    pages = directory / "pages"
    pages.mkdir()
    (pages / "index.html").write_text("home")
    with replica(directory / "exchange", EXCHANGE) as running:
        (tokens := directory / "tokens").write_text(TOKEN)
        options = ("--static", str(pages), "--token-file", str(tokens), "--rate", "50")
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        with contextlib.ExitStack() as stack:
            resource.setrlimit(resource.RLIMIT_NOFILE, (1024, limits[1]))  # As in a login shell.
            try:
                web = stack.enter_context(
                    web_server(directory, f"127.0.0.1:{running.port}", *options)
                )
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, limits)
            wait_until(lambda: get(web, "/healthz")[0] == 200, "the cluster is connected")
            yield web


def get(server: RunningWebServer, path: str) -> tuple[int, str]:
    """The status and body of a page."""
    try:
        with urllib.request.urlopen(server.url + path) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def refusal(browser: PlainBrowser) -> str:
    """The reason that the web server gives when it closes the connection."""
    message = browser.text()
    assert (message["type"], message["again"]) == ("refused", "never")
    with pytest.raises(ConnectionClosed) as closed:
        browser.bytes()
    assert closed.value.rcvd is not None
    assert message["why"].startswith(closed.value.rcvd.reason)
    return message["why"]


def command(browser: PlainBrowser, number: int, message: object, key: str = "BTC") -> bytes:
    """The frame of a command."""
    encoded = call(key, message)
    return frames.command(encoded.message_id, browser.session, number, 1, encoded.key, encoded.body)


def query(browser: PlainBrowser, number: int, message: object, key: str = "BTC") -> bytes:
    """The frame of a query."""
    encoded = call(key, message)
    return frames.query(encoded.message_id, browser.session, number, encoded.key, encoded.body)


@pytest.mark.long
def test_pages_the_script_and_the_health_check_are_served(server: RunningWebServer) -> None:
    assert get(server, "/") == (200, "home")
    assert get(server, "/healthz") == (200, "The cluster is connected.\n")
    assert get(server, "/leftfold.js?x=1")[1].startswith("/** The client of leftfold")
    assert get(server, "/none") == (404, "There is no such page.")


def test_a_browser_sends_commands_follows_events_and_runs_a_live_query(
    server: RunningWebServer,
) -> None:
    with plain_browser(server) as browser:
        welcome = browser.hello(TOKEN)
        assert welcome["schema"]["messages"]["100"]["name"] == "Limit"
        browser.send_json(type="subscribe", number=1, actor=1, message=120, key=b"ONE".hex())
        assert browser.text()["type"] == "subscribed"

        live = bytearray(query(browser, 2, DepthOf(3), "ONE"))
        live[4] = LIVE
        orders = [Limit(1, "buy", 100, 5), Limit(2, "sell", 100, 3)]
        sent = [command(browser, number, order, "ONE") for number, order in enumerate(orders, 1)]
        browser.connection.send(b"".join((frames.open_session(browser.session), *sent)))
        browser.connection.send(bytes(live))

        replies: dict[int, object] = {}
        trades: list[object] = []
        depths: list[object] = []
        while len(replies) < 3 or not trades or not depths:
            message = browser.bytes()
            while message:
                length, kind, id = struct.unpack_from("<IHH", message)
                frame, message = message[:length], message[length:]
                if kind == SlotType.REPLY:
                    replies[REPLY.unpack_from(frame)[4]] = app.decode(id, frame[REPLY.size :])
                elif kind == LIVE:
                    depths.append(app.decode(id, frame[REPLY.size :]))
                elif kind == EVENTS:
                    (event,) = frames.Decoder().receive(frame[EVENTS_HEAD.size :])
                    assert isinstance(event, frames.EventFrame)
                    trades.append(app.decode(event.message_id, event.body))

        assert str(replies[2]) == "Placed(traded=3, resting=0, cancelled=0)"
        assert str(trades) == "[Traded(maker=1, taker=2, side='sell', price=100, quantity=3)]"
        assert str(depths[-1]) == "Depth(buys=[(100, 2, 1)], sells=[])"


def test_a_protocol_violation_is_refused_with_a_reason(server: RunningWebServer) -> None:
    def refusal_after(*messages: "str | bytes", token: str = TOKEN) -> str:
        with plain_browser(server) as browser:
            assert browser.hello(token)["type"] == "welcome"
            for message in messages:
                browser.connection.send(message)
            return refusal(browser)

    stranger = PlainBrowser(None)  # type: ignore[arg-type]
    control = HEADER.pack(40, SlotType.CONTROL, 0) + bytes([1] * 28) + bytes(4)

    with plain_browser(server) as browser:
        browser.send_json(type="hello", version=1, session=browser.session.hex(), token="wrong")
        assert refusal(browser) == "The token is not accepted."
    with plain_browser(server) as browser:
        browser.send_json(type="hello", version=1, session=browser.session.hex())
        assert refusal(browser) == "A token is needed."
    with plain_browser(server) as browser:
        browser.connection.send(command(browser, 1, Cancel(1)))
        assert "first message must name the session" in refusal(browser)
    with plain_browser(server, origin="https://other.example") as browser:
        assert "--origin https://other.example" in refusal(browser)

    assert "may use only its own session" in refusal_after(command(stranger, 1, Cancel(1)))
    assert "not a leftfold frame" in refusal_after(b"garbage that is long enough for a head")
    assert "not a leftfold frame" in refusal_after(bytes(100))
    assert "not a /leftfold.js message" in refusal_after("{")
    assert "not a /leftfold.js message" in refusal_after(
        json.dumps({"type": "drop", "table": "users"})
    )
    assert "do not send such frames" in refusal_after(control)
    assert "Only the first message may name the session" in refusal_after(
        json.dumps({"type": "hello", "version": 1, "session": "1" * 32})
    )


def test_a_request_that_the_app_does_not_list_fails_alone(server: RunningWebServer) -> None:
    with plain_browser(server) as browser:
        browser.hello(TOKEN)
        browser.send_json(type="subscribe", number=1, actor=1, message=999)
        assert "not expose the event 999:" in browser.text()["why"]
        browser.connection.send(frames.open_session(browser.session))
        browser.bytes()
        browser.connection.send(frames.command(999, browser.session, 1, 1, b"", b""))
        assert browser.bytes().endswith(
            b"not expose the command 999: give it web=True, or list it in App(web=[...])."
        )
        browser.connection.send(command(browser, 2, Limit(1, "buy", 1, 1), "TWO"))
        assert REPLY.unpack_from(browser.bytes())[7] == 0


@pytest.mark.long
def test_a_browser_over_the_rate_limit_is_delayed_and_loses_nothing(
    server: RunningWebServer,
) -> None:
    with plain_browser(server) as browser:
        browser.hello(TOKEN)
        for number in range(1, 201):
            browser.connection.send(query(browser, number, DepthOf(), "none"))
        answers: list[int] = []
        while len(answers) < 200:
            for frame in frames.Decoder().receive(browser.bytes()):
                assert isinstance(frame, frames.Answer)
                answers.append(frame.request)

    assert answers == list(range(1, 201))


def test_a_session_belongs_to_its_newest_connection(server: RunningWebServer) -> None:
    with plain_browser(server) as old, plain_browser(server) as new:
        old.hello(TOKEN)
        new.session = old.session
        assert new.hello(TOKEN)["type"] == "welcome"
        assert refusal(old) == "A newer connection has taken over this session."


@pytest.mark.campaign
def test_the_web_server_and_not_the_browser_decides_who_the_caller_is(tmp_path: Path) -> None:
    with (
        replica(tmp_path / "books", "guestbook:app") as running,
        BlockingClient("127.0.0.1", running.port, caller="Ann") as client,
        web_server(
            *(tmp_path, f"127.0.0.1:{running.port}", "--caller", "guestbook:who"),
            app="guestbook:app",
        ) as server,
    ):
        client.ask("one", Sign())
        wait_until(lambda: get(server, "/healthz")[0] == 200, "the cluster is connected")
        with plain_browser(server) as browser:
            browser.hello("I am Bob")
            browser.connection.send(frames.open_session(browser.session, b"Ann"))
            browser.bytes()
            browser.connection.send(command(browser, 1, Sign(), "one"))
            assert b"this is the book of Ann" in browser.bytes()
            browser.connection.send(query(browser, 1, NamesOf(), "one"))
            assert b"\xa3Bob" in browser.bytes()
            forged = bytearray(query(browser, 2, NamesOf(), "one") + b"Ann")
            forged[0], forged[32], forged[35] = len(forged), 3, 0x80  # Fake a trailing caller.
            browser.connection.send(bytes(forged))
            assert b"\xa3Ann\xa3Ann" not in browser.bytes()
        with plain_browser(server) as browser:
            browser.send_json(type="hello", version=1, session=browser.session.hex(), token="Ann")
            assert refusal(browser) == "The token is not accepted."

        assert client.query("one", NamesOf()) == Names(["Ann", "Ann"])


@pytest.mark.long
def test_a_renewed_certificate_is_served_without_a_restart(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "authority")
    used, new = (authority.issue(name, "127.0.0.1") for name in ("used", "new"))
    before, refusal_after = used.certificate.read_text(), new.certificate.read_text()
    options = ("--tls-certificate", str(used.certificate), "--tls-key", str(used.key))
    with (
        replica(tmp_path / "exchange", EXCHANGE) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *options, "--http", "0") as server,
    ):

        def served() -> set[str]:
            ports = (server.port, server.http_port)
            return {ssl.get_server_certificate(("127.0.0.1", port)) for port in ports}

        shutil.copy(new.key, used.key)
        (log,) = tmp_path.glob("web-*.log")
        wait_until(lambda: "stays in use" in log.read_text(), "the mismatch warning")
        assert served() == {before}
        shutil.copy(new.certificate, used.certificate)
        wait_until(lambda: "was renewed" in log.read_text(), "the renewal")
        assert served() == {refusal_after}


@pytest.mark.campaign
def test_the_soft_limit_of_open_files_does_not_limit_browsers(server: RunningWebServer) -> None:
    soft, hard = resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE)

    assert soft == hard
