"""A web server that stops answers what it has accepted. Real sockets, with and without TLS."""

import asyncio
import socket
import ssl
from contextlib import AsyncExitStack
from http import HTTPStatus

import pytest
import uvloop
from browsers.raw_http import Connection, request
from services.certificates import Authority

from leftfold.runtime.replica.server_socket import refuse_connections, server_socket
from leftfold.runtime.web.config import MIB, WebConfig, WebLimits
from leftfold.runtime.web.http import http_connection
from leftfold.runtime.web.http.ports import listening
from leftfold.runtime.web.wire.http_messages import Response

LARGE = bytes(12 * MIB)
"""More than the kernel buffers."""
POST = request("POST /", body="{}")


class Site:
    """A server, and its handler."""

    def __init__(self, client_tls, cleanup):
        self.client_tls, self.cleanup = client_tls, cleanup
        self.serving = AsyncExitStack()
        self.requests, self.streams = [], []
        self.go_on = asyncio.Event()

    def early_refusal(self, request):
        return None

    def common_headers(self, request):
        return b""

    async def answer(self, request):
        self.requests.append(request)
        if request.path == "/wait":
            await self.go_on.wait()
        if request.path == "/socket":
            request.connection.switch_to(asyncio.Protocol(), b"")
            return None
        if request.path == "/stream":
            request.connection.start_stream(request, Response(HTTPStatus.OK))
            self.streams.append(asyncio.Event())
            await self.streams[-1].wait()
            return None
        return Response(HTTPStatus.OK, LARGE if request.path == "/large" else b"")

    def end_streams(self):
        for stream in self.streams:
            stream.set()

    def dial(self):
        """A TCP connection, which the server has had no chance to accept."""
        return socket.create_connection(("127.0.0.1", self.port))

    async def connect(self, dialed=None, **options):
        tls = {"ssl": self.client_tls, "server_hostname": "127.0.0.1"} if self.client_tls else {}
        reader, writer = await asyncio.open_connection(sock=dialed or self.dial(), **tls, **options)
        self.cleanup.callback(writer.transport.abort)
        self.cleanup.callback(writer.close)
        return Connection(reader, writer)

    async def begin_stop(self):
        """Returns once the server has closed its port."""
        client = await self.connect()
        await client.status(POST)
        stopping = asyncio.create_task(self.serving.aclose())
        await until(lambda: self.requests[-1].connection._server.is_stopping)
        client.writer.close()
        return stopping


@pytest.fixture(scope="module")
def contexts(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("tls"), "authority")
    files, server = authority.issue("web", "127.0.0.1"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(files.certificate, files.key)
    return server, ssl.create_default_context(cafile=authority.certificate)


@pytest.fixture(
    params=[
        (uvloop.run, False),
        (uvloop.run, True),
        pytest.param((asyncio.run, True), marks=pytest.mark.long),
    ],
    ids=["uvloop", "uvloop-tls", "asyncio-tls"],
)
def serve(request, contexts, monkeypatch):
    """No time limit of a stop passes unless a test shortens it."""
    run, has_tls = request.param
    server_tls, client_tls = contexts if has_tls else (None, None)
    for name in ("STOP_S", "STOP_ANSWER_S", "STOP_IDLE_S", "STOP_PROXY_IDLE_S"):
        monkeypatch.setattr(http_connection, name, 600)

    async def main(talk, **options):
        errors = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        async with AsyncExitStack() as cleanup:
            site = Site(client_tls, cleanup)
            await cleanup.enter_async_context(site.serving)
            config = WebConfig(app="none:app", port=0, **options)
            ports = listening(site, config, server_tls, lambda: None, site.end_streams)
            site.port = await site.serving.enter_async_context(ports)
            await asyncio.wait_for(talk(site), 60)
        assert errors == []

    return lambda talk, **options: run(main(talk, **options))


async def until(condition):
    while not condition():
        await asyncio.sleep(0.001)


async def last_status(client, *parts):
    status, headers, _ = await client.response(*parts)
    assert headers["Connection"] == "close"
    return status


def test_each_connection_gets_one_more_answer_and_new_ones_are_refused(serve):
    async def talk(site):
        fresh, used, waiting, uploading = [await site.connect() for _ in range(4)]
        await used.status(POST)
        await waiting.send(request("POST /wait"))
        await uploading.send(POST[:-1])
        stopping = await site.begin_stop()
        with pytest.raises(ConnectionRefusedError):
            site.dial()
        assert [await last_status(each, POST) for each in (fresh, used)] == [200, 200]
        assert await last_status(uploading, POST[-1:]) == 200
        site.go_on.set()
        assert await last_status(waiting) == 200
        await stopping

    serve(talk)


def test_the_backlog_is_served(serve, monkeypatch):
    monkeypatch.setattr("leftfold.runtime.web.http.ports.LAST_ARRIVALS_S", 0)

    async def talk(site):
        backlog = [site.dial() for _ in range(20)]
        stopping = asyncio.create_task(site.serving.aclose())
        for dialed in backlog:
            assert (
                await (await site.connect(dialed)).status(request("POST /", "Connection: close"))
                == 200
            )
        await stopping

    serve(talk)


def test_a_socket_that_refuses_connections_keeps_its_backlog():
    with server_socket("127.0.0.1", 0) as listener:
        address = listener.getsockname()
        with socket.create_connection(address) as early:
            refuse_connections(listener)
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
            with listener.accept()[0] as accepted:
                accepted.sendall(b"served")
            assert early.recv(6) == b"served"


def test_an_inherited_socket_goes_on_listening(serve):
    async def talk(site):
        await site.serving.aclose()
        site.dial().close()

    with server_socket("127.0.0.1", 0) as listener:
        serve(talk, listening_fds=(listener.dup().detach(),))


def test_an_idle_connection_is_closed_but_a_proxy_gets_longer(serve, monkeypatch):
    monkeypatch.setattr(http_connection, "STOP_IDLE_S", 0)

    async def talk(site):
        address = "127.0.0.1", site.port
        proxy = await site.connect(socket.create_connection(address, None, ("127.0.0.2", 0)))
        await proxy.status(POST)
        visitor = await site.connect()
        stopping = await site.begin_stop()
        assert await visitor.reader.read() == b""
        assert await last_status(proxy, POST) == 200
        await stopping

    serve(talk, trusted_proxies=("127.0.0.2",))


def test_at_the_deadline_only_what_is_safe_to_repeat_goes_unanswered(serve, monkeypatch):
    async def talk(site):
        command, query, upload = [await site.connect() for _ in range(3)]
        await command.send(request("POST /wait"))
        await query.send(request("GET /wait"))
        await upload.send(POST[:-1])
        stopping = await site.begin_stop()
        monkeypatch.setattr(http_connection, "STOP_ANSWER_S", 0)
        assert [await last_status(command), await last_status(upload)] == [504, 503]
        assert await query.reader.read() == b""
        upload.writer.close()
        await stopping

    serve(talk)


def test_a_stream_that_begins_during_the_stop_is_ended_too(serve):
    async def talk(site):
        client = await site.connect()
        stopping = await site.begin_stop()
        await client.head(request("GET /stream"))
        assert await client.reader.read() == b"0\r\n\r\n"
        await stopping

    serve(talk)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("headers", [(), ("Connection: close",)])
def test_a_download_is_not_idle(serve, monkeypatch, headers):
    monkeypatch.setattr(http_connection, "STOP_IDLE_S", 0)

    async def talk(site):
        # If a connection ends while its reader is paused, uvloop discards the TLS records that it
        # has received but not decrypted. With this limit, the reader never pauses by itself.
        client = await site.connect(limit=len(LARGE))
        client.writer.transport.pause_reading()
        await client.send(request("GET /large", *headers))
        await until(lambda: site.requests)
        idle = await site.connect()
        stopping = await site.begin_stop()
        assert await idle.reader.read() == b""
        assert not site.requests[0].connection.closed.done()
        client.writer.transport.resume_reading()
        await client.head()
        assert len(await client.reader.read()) == len(LARGE)
        await stopping

    serve(talk)


@pytest.mark.campaign
def test_closing_tls_has_no_time_limit_of_its_own(contexts, monkeypatch):
    monkeypatch.setattr(asyncio.constants, "SSL_SHUTDOWN_TIMEOUT", 0.001)

    async def download():
        async with AsyncExitStack() as cleanup:
            site = Site(contexts[1], cleanup)
            ports = listening(
                site, WebConfig(app="none:app", port=0), contexts[0], lambda: None, site.end_streams
            )
            site.port = await cleanup.enter_async_context(ports)
            client = await site.connect()
            await client.head(request("GET /large", "Connection: close"))
            return await client.reader.read()

    assert len(asyncio.run(download())) == len(LARGE)


@pytest.mark.campaign
@pytest.mark.parametrize("headers", [(), ("Connection: close",)])
def test_a_download_that_stalls_is_dropped(serve, headers):
    async def talk(site):
        client = await site.connect()
        await client.send(request("GET /large", *headers))
        await until(lambda: site.requests)
        await site.requests[0].connection.closed
        assert len(await client.reader.read()) < len(LARGE)

    serve(talk, limits=WebLimits(slow_s_max=0.05))


@pytest.mark.campaign
@pytest.mark.parametrize("path", ["/stream", "/socket"])
def test_a_peer_that_never_finishes_closing_is_dropped(serve, path):
    async def talk(site):
        client = await site.connect()
        client.writer.transport.pause_reading()
        await client.send(request(f"GET {path}"))
        await until(lambda: site.requests)
        site.end_streams()
        await site.requests[0].connection.closed

    serve(talk, limits=WebLimits(slow_s_max=0.05))
