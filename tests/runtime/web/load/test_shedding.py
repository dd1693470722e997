"""Early refusals, on real sockets. No cluster is there, so a request that is let in gets 401."""

import asyncio
import errno
import socket
import ssl
from contextlib import closing
from functools import partial
from types import SimpleNamespace

import pytest
import uvloop
from browsers import raw_http
from browsers.raw_http import Connection
from multidict import CIMultiDict
from services.certificates import Authority
from whispers import app

from leftfold.runtime.replica.token_file import unnamed
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http import ports
from leftfold.runtime.web.http.open_sockets import OpenSockets
from leftfold.runtime.web.http.ports import Listener, listening
from leftfold.runtime.web.http.routes import Routes
from leftfold.runtime.web.load import overload
from leftfold.runtime.web.load.waiting_room import Ticket, WaitingRoom
from leftfold.runtime.web.process import WebServer
from leftfold.runtime.web.wire.http_messages import Request

ORIGIN = "https://shop.example"
SAY = "POST /ask/Room/hall/Say"


def request(line=SAY, *headers, **options):
    return raw_http.request(line, *headers, **options)


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request):
    return lambda coroutine: request.param(asyncio.wait_for(coroutine, 60))


async def overloaded(talk, *, waiting=100, tls=(None, None), **options):
    config = WebConfig(
        app="whispers:app",
        port=0,
        file_tokens=unnamed(["secret"]),
        origins=(ORIGIN,),
        prefix="/shop",
        **options,
    )
    server = WebServer(config, app)
    server.overload._overloaded_periods = overload.SUSTAINED_PERIODS
    server.overload.http.limit(0)
    for _ in range(waiting):
        server.overload.http.enter(Ticket("127.0.0.1", 0, lambda: None))
    async with listening(
        server.routes, config, tls[0], server.overload.swamped, lambda: None
    ) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls[1])
        with closing(writer):
            await talk(Connection(reader, writer))


def test_only_calls_are_refused_and_the_connection_goes_on(run):
    async def talk(connection):
        for line, status in [
            (SAY, 503),
            ("GET /leftfold.js", 200),
            ("GET /shop/query/Room/hall/CountOf", 503),
            ("GET /events/Room/Said", 401),
            ("GET /query/help/index.html", 401),
            ("GET /ask/Room/hall/Say", 405),
            (SAY, 503),
        ]:
            assert await connection.status(request(line)) == status, line

    run(overloaded(talk))


@pytest.mark.long
def test_an_early_refusal_is_the_same_as_a_late_one(run, monkeypatch):
    async def talk(connection):
        headers = f"Origin: {ORIGIN}", "Authorization: Bearer secret"
        early = await connection.response(request(SAY, *headers, body="{}"))
        monkeypatch.setattr(Routes, "early_refusal", lambda *_: None)
        late = await connection.response(request(SAY, *headers, body="{}"))
        del early[1]["Date"], late[1]["Date"]
        assert early == late
        assert early[1]["Access-Control-Allow-Origin"] == ORIGIN

    run(overloaded(talk))


@pytest.mark.long
@pytest.mark.parametrize(("line", "status"), [(SAY, 503), ("POST /healthz", 405)])
def test_a_body_that_arrives_later_is_not_taken_for_a_request(run, line, status):
    async def talk(connection):
        body = request()
        head = request(line, f"Content-Length: {2 * len(body)}")
        assert await connection.status(head, body, body) == status
        assert await connection.status(request("GET /leftfold.js")) == 200

    run(overloaded(talk))


@pytest.mark.long
def test_pipelined_requests_are_each_answered(run):
    async def talk(connection):
        connection.writer.write(request(body="{}") + request("GET /leftfold.js") + request())
        assert [await connection.status() for _ in range(3)] == [503, 200, 503]

    run(overloaded(talk))


@pytest.mark.campaign
def test_a_connection_with_tls_is_refused_and_then_becomes_a_websocket(run, tmp_path):
    authority = Authority(tmp_path, "authority")
    files, server = authority.issue("web", "127.0.0.1"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(files.certificate, files.key)
    client = ssl.create_default_context(cafile=authority.certificate)
    upgrade = "Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13"
    key = f"Sec-WebSocket-Key: {'A' * 22}=="
    ping, pong = b"\x89\x80mask", b"\x8a\x00"

    async def talk(connection):
        assert await connection.status(request(body=" " * 20_000)) == 503
        assert await connection.status(request("GET /leftfold.js")) == 200
        assert await connection.status(request()) == 503
        await connection.send(request("GET /leftfold", f"Origin: {ORIGIN}", *upgrade, key))
        assert b" 101 " in await connection.reader.readuntil(b"\r\n\r\n")
        await connection.send(ping)
        assert await connection.reader.readexactly(2) == pong

    run(overloaded(talk, tls=(server, client)))


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("caller_of", [None, lambda token: None])
@pytest.mark.parametrize("header", ["Authorization: Bearer Expired", "Cookie: user=Zoë"])
def test_failed_logins_take_no_room(run, caller_of, header):
    async def talk(connection):
        assert {await connection.status(request(SAY, header)) for _ in range(20)} == {401}

    run(overloaded(talk, waiting=0, caller_of=caller_of))


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("header", ["Authorization: Bearer ", "Cookie: user="])
def test_one_users_flood_does_not_shut_out_the_others_behind_its_proxy(header):
    server = WebServer(WebConfig(app="whispers:app", caller_of=lambda token: token), app)
    server.overload._overloaded_periods = overload.SUSTAINED_PERIODS
    server.overload.http.limit(0)
    routes = server.routes

    def is_refused(user):
        headers = CIMultiDict([(header + user).split(": ")])
        return routes.early_refusal(Request(None, *SAY.split(), "", headers, "proxy")) is not None

    assert any(is_refused("flood") for _ in range(100))
    assert not is_refused("ann")


@pytest.mark.long
def test_a_refusal_does_not_overtake_a_slow_response(run):
    is_sent = asyncio.Event()

    async def who(token):
        await is_sent.wait()

    async def talk(connection):
        slow = request("GET /events/Room/Said", "Authorization: Bearer secret")
        await connection.status(request())
        await connection.send(slow, request())
        is_sent.set()
        assert await connection.status() == 401

    run(overloaded(talk, caller_of=who))


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("sent", [request(version="1.0"), request(SAY, "Connection: Close")])
def test_a_connection_for_one_request_ends_after_its_refusal(run, sent):
    async def talk(connection):
        status, headers, _ = await connection.response(sent)
        assert (status, headers["Connection"]) == (503, "close")
        assert await connection.reader.read() == b""

    run(overloaded(talk))


def test_requests_that_are_still_being_logged_in_count_against_their_own_address():
    room = WaitingRoom()
    is_crowded = partial(room.will_be_crowded_for, is_hurried=False)
    for _ in range(20):
        room.expect("flood")
    assert is_crowded("flood") and not is_crowded("ann")
    for _ in range(30):
        room.arrive("flood")
    assert not is_crowded("flood")
    for address in range(20):
        room.expect(address)
    assert is_crowded("ann")
    room.forget_expected()
    assert not is_crowded("ann")


def test_a_backlog_is_accepted_in_batches_even_after_a_failure(run, monkeypatch):
    monkeypatch.setattr(ports, "SLOW_ITERATION_S", 60)
    failures = [OSError(errno.EMFILE, "Too many open files")]
    accepted, lengths = [], []

    class Failing(socket.socket):
        def accept(self):
            if failures:
                raise failures.pop()
            return super().accept()

    class Counted(asyncio.Protocol):
        def connection_made(self, transport):
            accepted.append(transport)
            transport.close()

    async def counts_by_iteration():
        bound, counts = Failing(), set()
        bound.bind(("127.0.0.1", 0))
        watch = SimpleNamespace(observe=lambda length, now_s: lengths.append(length))
        with closing(Listener(bound, Counted, None, watch, OpenSockets())) as listener:
            listener.start()
            for _ in range(40):
                socket.create_connection(bound.getsockname()).close()
            while len(accepted) < 40:
                counts.add(len(accepted))
                await asyncio.sleep(0)
        return counts

    assert len(run(counts_by_iteration())) < 10
    assert lengths[0] > 0 == lengths[-1]


@pytest.mark.parametrize(
    ("lengths", "is_swamped"),
    [
        (range(100, 2000, 100), True),
        ([30] * 20, False),
        ([4000] * 20, True),
        (range(4000, 0, -100), False),
        ([100, 200, 300, 400, 500, 0] * 5, False),
    ],
)
def test_only_a_backlog_that_does_not_shrink_swamps_the_server(lengths, is_swamped):
    reports = []
    watch = overload.BacklogWatch(lambda: reports.append(True))
    for step, length in enumerate(lengths):
        watch.observe(length, 0.1 * step)
    assert bool(reports) == is_swamped


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("lag_s", [0.06, overload.LAG_S_MAX])
def test_a_swamped_server_keeps_enough_in_flight_for_the_rate_that_it_had(lag_s):
    rate_per_s = 3_000

    async def main():
        control = WebServer(WebConfig(app="whispers:app"), app).overload
        control._clock = lambda: -3.0
        for _ in range(rate_per_s):
            await control.wait_for_turn("crowd")
            control.end_turn(is_answered=True)
        control._clock = lambda: 0.0
        control.swamped()
        control._tick(due_s=-lag_s)
        assert control.http.in_flight_max >= overload.CEILING_S * rate_per_s
        assert overload.LAGS_PER_TRIP * lag_s < control.http.ceiling / rate_per_s < 1

    asyncio.run(main())
