"""The HTTP server on real sockets, with pipelined, chunked, slow, oversized and ambiguous requests."""

import asyncio
import contextvars
import gc
import gzip
import random
import time
import weakref
from compression import zstd
from contextlib import ExitStack, closing
from functools import partial
from http import HTTPStatus

import pytest
import uvloop
from browsers.raw_http import Connection, request

from leftfold.runtime.web.config import KIB, MIB, WebLimits
from leftfold.runtime.web.http import http_connection
from leftfold.runtime.web.http.http_connection import HttpConnection, HttpServer
from leftfold.runtime.web.http.json_requests import body_of
from leftfold.runtime.web.http.proxies import TrustedProxies
from leftfold.runtime.web.wire.http_messages import Problem, Response

CHUNKED = "Transfer-Encoding: chunked"
HTTP2_OFFER = "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"
USER = contextvars.ContextVar("user", default=None)


class Echo:
    """Responds with the path and the body."""

    def __init__(self):
        self.requests, self.tasks = [], []
        self.go_on = asyncio.Event()
        self.cleanup = ExitStack()

    def early_refusal(self, request):
        return None

    def common_headers(self, request):
        return b""

    async def answer(self, request):
        assert USER.get() is None, "an earlier request's context has leaked"
        USER.set("ann")
        self.requests.append(request)
        self.tasks.append(asyncio.current_task())
        if request.path == "/wait":
            await self.go_on.wait()
        if request.path == "/stream":
            request.connection.start_stream(request, Response(HTTPStatus.OK))
            await request.connection.stream(b"event")
            return None
        body = bytes(MIB) if request.path == "/large" else request.path.encode() + request.body
        return Response(HTTPStatus.OK, body)

    async def connect(self):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.cleanup.callback(writer.close)
        return Connection(reader, writer)


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def serve(request):
    async def main(talk, proxies=(), **limits):
        loop, echo, errors = asyncio.get_running_loop(), Echo(), []
        loop.set_exception_handler(lambda _, context: errors.append(context))
        echo.server = HttpServer(echo, WebLimits(**limits), TrustedProxies(proxies))
        listener = await loop.create_server(partial(HttpConnection, echo.server), "127.0.0.1", 0)
        _, echo.port = listener.sockets[0].getsockname()
        with closing(listener), echo.cleanup:
            await asyncio.wait_for(talk(echo, await echo.connect()), 60)
        await echo.server.stop(end_streams=lambda: None)
        assert (errors, echo.server.connections, echo.server.bodies_bytes) == ([], set(), 0)
        assert not echo.server.sockets.idle

    return lambda talk, **options: request.param(main(talk, **options))


async def until(condition):
    while not condition():
        await asyncio.sleep(0.001)


@pytest.mark.parametrize("piece_bytes_max", [1, 40, 100_000])
def test_requests_are_answered_in_order_however_they_are_cut(serve, piece_bytes_max):
    inner = request("GET /inner")
    cases = [
        (request("GET /a?b=c#d", "Empty:"), b"/a"),
        (request("POST /b", body=inner.decode()), b"/b" + inner),
        (request("POST /c", CHUNKED) + b"1;x=y\r\n{\r\n1\r\n}\r\n0\r\nLate: 1\r\n\r\n", b"/c{}"),
        (request("POST /d", *HTTP2_OFFER, body=inner.decode()), b"/d" + inner),
        (request("POST /e", *HTTP2_OFFER, CHUNKED) + b"2\r\n{}\r\n0\r\n\r\n", b"/e{}"),
        (request("GET http://localhost/f"), b"/f"),
        (request("GET /g", "Connection: keep-alive", version="1.0"), b"/g"),
        (request("POST /h", "Connection: upgrade", body="{}"), b"/h{}"),
    ] * min(piece_bytes_max, 100 if piece_bytes_max > 1000 else 3)

    async def talk(echo, client):
        unsent, rng = b"".join(sent for sent, _ in cases), random.Random(0)
        while unsent:
            size = rng.randint(1, piece_bytes_max)
            await client.send(unsent[:size])
            unsent = unsent[size:]
        assert [await client.body() for _ in cases] == [body for _, body in cases]
        assert not any("Late" in each.headers for each in echo.requests)

    serve(talk)


AMBIGUOUS = {
    "two lengths": request("POST /", "Content-Length: 0", body="{}"),
    "a space before the colon": request("POST /", "Content-Length : 2"),
    "a signed length": request("POST /", "Content-Length: +2"),
    "an empty length": request("POST /", "Content-Length: "),
    "a folded header": request("POST /", "Content-Length: 2", " 0"),
    "a bare line feed": request("POST /", "Accept: */*\nContent-Length: 2"),
    "a length and chunks": request("POST /", CHUNKED, body="0\r\n\r\n"),
    "another coding": request("POST /", "Transfer-Encoding: gzip, chunked") + b"0\r\n\r\n",
    "chunks in HTTP/1.0": request("POST /", CHUNKED, version="1.0") + b"0\r\n\r\n",
    "a wrong chunk size": request("POST /", CHUNKED) + b"1\r\n{}\r\n0\r\n\r\n",
    "two hosts": request("GET /", "Host: other"),
    "no version": b"GET /\r\n\r\n",
    "a broken URL": request("GET http://[/"),
    "TLS": b"\x16\x03\x01\x02\x00",
    "many headers": request("GET /", *["A: b"] * 200),
    "an endless URL": b"GET /" + b"a" * MIB,
    "an endless header": b"GET / HTTP/1.1\r\nA: " + b"a" * MIB,
    "an endless trailer": request("POST /", CHUNKED) + b"0\r\nA: " + b"a" * MIB,
}


@pytest.mark.parametrize("case", AMBIGUOUS)
def test_a_malformed_request_gets_400_and_nothing_after_it_is_read(serve, case):
    async def talk(echo, client):
        await client.send(request("GET /before") + AMBIGUOUS[case] + request("GET /after"))
        assert [await client.status(), await client.status()] == [200, 400]
        assert await client.reader.read() == b""
        assert [each.path for each in echo.requests] == ["/before"]

    serve(talk)


@pytest.mark.parametrize("header", [f"Content-Length: {8 * MIB}", CHUNKED])
def test_a_client_that_first_sends_all_of_an_oversized_body_sees_its_413(serve, header):
    async def talk(echo, client):
        assert await client.status(request("POST /", body="a" * 100)) == 200
        await client.send(request("POST /", header), b"800000\r\n", bytes(8 * MIB))
        await client.writer.drain()
        assert await client.status() == 413

    serve(talk, body_bytes_max=100)


def test_a_client_is_asked_to_continue_only_if_its_body_fits(serve):
    async def talk(echo, client):
        asking = partial(request, "POST /", "Expect: 100-continue")
        assert await client.status(asking("Content-Length: 2")) == 100
        assert await client.body(b"{", b"}") == b"/{}"
        assert await client.status(asking("Content-Length: 101")) == 413

    serve(talk, body_bytes_max=100)


def test_unfinished_large_bodies_share_a_limit_that_spares_small_ones(serve, monkeypatch):
    monkeypatch.setattr(http_connection, "BODIES_BYTES_MAX", 100 * KIB)
    monkeypatch.setattr(http_connection, "SLOW_UPLOAD_S", 60)
    large, small = (request("POST /", body="a" * size * KIB) for size in (100, 60))

    async def talk(echo, client):
        await client.send(large[:-1])
        await until(lambda: echo.server.bodies_bytes == 100 * KIB - 1)
        other = await echo.connect()
        assert await other.status(small[:-1], b"a") == 200
        assert await other.status(large[:-1]) == 503
        assert await client.status(b"a") == 200

    serve(talk, body_bytes_max=MIB)


def test_the_oldest_slow_upload_gives_way_once_there_is_no_room(serve, monkeypatch):
    monkeypatch.setattr(http_connection, "BODIES_BYTES_MAX", 250 * KIB)
    monkeypatch.setattr(http_connection, "SLOW_UPLOAD_S", 0)
    large = request("POST /", body="a" * 100 * KIB)

    async def talk(echo, oldest):
        small, second, third = [await echo.connect() for _ in range(3)]
        await small.send(request("POST /", body="a" * 60 * KIB)[:-1])
        await oldest.send(large[:-1])
        await until(lambda: echo.server.uploads)
        await second.send(large[:-1])
        await until(lambda: echo.server.bodies_bytes == 200 * KIB - 2)
        assert await third.status(large) == 200
        assert await oldest.status() == 503
        assert [await second.status(b"a"), await small.status(b"a")] == [200, 200]
        assert not echo.server.uploads

    serve(talk)


def test_a_large_body_counts_until_its_request_is_answered(serve, monkeypatch):
    monkeypatch.setattr(http_connection, "SLOW_UPLOAD_S", 0)
    monkeypatch.setattr(http_connection, "BODIES_BYTES_MAX", 150 * KIB)
    body = "a" * 100 * KIB

    async def talk(echo, client):
        await client.send(request("POST /wait", body=body))
        await until(lambda: echo.requests)
        assert await (await echo.connect()).status(request("POST /", body=body)) == 503
        echo.go_on.set()
        assert await client.status() == 200
        assert await (await echo.connect()).status(request("POST /", body=body)) == 200

    serve(talk)


@pytest.mark.parametrize(("coding", "module"), [("gzip", gzip), ("zstd", zstd)])
def test_a_compressed_body_counts_with_its_full_size(serve, monkeypatch, coding, module):
    monkeypatch.setattr(http_connection, "BODIES_BYTES_MAX", 150 * KIB)
    body = module.compress(bytes(100 * KIB))
    head = request("POST /wait", f"Content-Encoding: {coding}", f"Content-Length: {len(body)}")

    async def talk(echo, client):
        for each in (client, await echo.connect()):
            await each.send(head + body)
        await until(lambda: len(echo.requests) == 2)
        first, second = echo.requests
        assert body_of(first, MIB) == bytes(100 * KIB)
        with pytest.raises(Problem, match="Too many large requests"):
            body_of(second, MIB)

    serve(talk)


def test_a_request_that_may_become_a_stream_keeps_no_body(serve):
    async def talk(echo, client):
        await client.send(request("GET /wait", body="a" * MIB))
        await until(lambda: echo.requests)
        assert (len(echo.requests[0].body), echo.server.bodies_bytes) == (0, 0)

    serve(talk)


def test_too_many_headers_are_refused_before_the_head_is_complete(serve):
    async def talk(echo, client):
        assert await client.status(b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * 200) == 400

    serve(talk, slow_s_max=2)


@pytest.mark.parametrize("start", [b"GET /", request("POST /", "Content-Length: 60000")])
def test_a_request_that_trickles_in_gets_408(serve, start):
    async def talk(echo, client):
        await client.send(start)
        status = asyncio.create_task(client.status())
        while not status.done():
            await client.send(b"a")
            await asyncio.wait([status], timeout=0.005)
        assert (status.result(), echo.requests) == (408, [])

    serve(talk, slow_s_max=0.02)


def test_an_idle_connection_is_closed(serve, monkeypatch):
    monkeypatch.setattr(http_connection, "IDLE_S_MAX", 0.03)

    async def talk(echo, client):
        assert await client.reader.read() == b""

    serve(talk, slow_s_max=0.01)


def test_a_client_that_does_not_read_is_not_served_and_then_dropped(serve):
    async def talk(echo, client):
        await client.send(request("GET /large") * 1000)
        await until(lambda: echo.requests and not echo.server.connections)
        assert len(echo.requests) < 50

    serve(talk, slow_s_max=0.02)


def test_a_client_that_reads_late_gets_everything(serve):
    async def talk(echo, client):
        await client.send(request("GET /large", "Padding: " + "a" * KIB) * 30)
        await until(
            lambda: any(c.transport.get_write_buffer_size() for c in echo.server.connections)
        )
        assert [len(await client.body()) for _ in range(30)] == [MIB] * 30
        assert await client.status(request("GET /")) == 200

    serve(talk)


def test_hanging_up_cancels_the_request_and_drops_those_behind_it(serve):
    async def talk(echo, client):
        await client.send(request("GET /wait") + request("GET /next"))
        await until(lambda: echo.tasks)
        client.writer.close()
        await asyncio.wait(echo.tasks)
        assert [task.cancelled() for task in echo.tasks] == [True]

    serve(talk)


def test_a_closed_connection_is_freed_without_the_garbage_collector(serve):
    async def talk(echo, client):
        await client.status(request("GET /"))
        connection = weakref.ref(echo.requests.pop().connection)
        client.writer.close()
        await until(lambda: connection() is None)

    gc.disable()
    try:
        serve(talk)
    finally:
        gc.enable()


def test_a_response_to_head_has_a_length_and_no_body(serve):
    async def talk(echo, client):
        _, headers = await client.head(request("HEAD /abc", "Connection: close") + request("GET /"))
        assert (headers["Content-Length"], await client.reader.read()) == ("4", b"")

    serve(talk)


@pytest.mark.parametrize(
    ("version", "body"), [("1.1", b"5\r\nevent\r\n0\r\n\r\n"), ("1.0", b"event")]
)
def test_a_stream_is_chunked_if_the_client_knows_chunks(serve, version, body):
    async def talk(echo, client):
        await client.head(request("GET /stream", version=version))
        assert await client.reader.read() == body

    serve(talk)


@pytest.mark.parametrize(
    ("proxies", "address"),
    [([], "127.0.0.1"), (["127.0.0.2"], "127.0.0.1"), (["127.0.0.1"], "192.0.2.1")],
)
def test_a_forwarded_address_counts_only_from_a_trusted_proxy(serve, proxies, address):
    async def talk(echo, client):
        await client.status(request("GET /", "X-Forwarded-For: 192.0.2.66, 192.0.2.1"))
        await client.status(request("GET /"))
        assert [each.remote for each in echo.requests] == [address, "127.0.0.1"]

    serve(talk, proxies=proxies)


def test_an_odd_cookie_does_not_hide_the_others(serve):
    async def talk(echo, client):
        await client.status(
            request("GET /", 'Cookie: a={"b": 1}; path=x; q="1\\0542"; session=Zoë==')
        )
        assert echo.requests[0].cookies == {
            "a": '{"b": 1}',
            "path": "x",
            "q": "1,2",
            "session": "Zoë==",
        }

    serve(talk)


def test_a_cookie_full_of_escapes_does_not_stall_the_server(serve):
    async def talk(echo, client):
        await client.status(request("GET /", 'Cookie: a="' + r"\"" * 25_000 + '"'))
        began_s = time.thread_time()
        assert echo.requests[0].cookies == {"a": '"' * 25_000}
        assert time.thread_time() - began_s < 1

    serve(talk)


def test_a_session_may_be_in_any_cookie_header(serve):
    async def talk(echo, client):
        await client.status(request("GET /", "Cookie: theme=dark", "Cookie: a=1; session=ann"))
        assert echo.requests[0].cookies == {"theme": "dark", "a": "1", "session": "ann"}

    serve(talk)


@pytest.mark.parametrize("body", ["", "{}"])
def test_an_expectation_is_met_once_even_if_nothing_is_missing(serve, body):
    async def talk(echo, client):
        assert await client.status(request("POST /", "Expect: 100-continue", body=body)) == 100
        assert await client.status() == 200
        assert await client.status(request("POST /", "Expect:", body=body)) == 200

    serve(talk)
