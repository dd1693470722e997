"""An httpx client that sends plain requests with aiohttp, whose cost does not grow with concurrency.

httpx still reads the environment, chooses the proxy for each URL, and builds the request. Each
transport that it creates, direct or for one proxy, gets an aiohttp counterpart that takes the same
route. Whatever is unusual stays with httpx's own: a proxy that speaks TLS or SOCKS, and a request
that the two might frame or judge differently. Both are needed: httpx takes over ten times the CPU
time at 100 requests at once, and aiohttp has no SOCKS.

The bytes of each response are copied into a *transcript*, so that its status counts even if the
rest cannot be parsed (transcripts.py). No error quotes a URL or a header.
"""

import asyncio
import re
import ssl
import time
from collections.abc import AsyncIterator, Sequence
from functools import cached_property, partial
from typing import Any

import aiohttp
import httpx
from aiohttp.abc import ResolveResult
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection
from aiohttp.http import HttpProcessingError
from attrs import define, field
from yarl import URL

from .destinations import Destinations
from .plain_http import PlainClient, require_private_name
from .transcripts import Transcript, current_transcript

KEEP_ALIVE_S = 5.0
KEPT_HOSTS_MAX = 100
"""Connections to further hosts within KEEP_ALIVE_S are closed after use, since each is an open file."""
HEADER_BYTES_MAX = 100 << 10
"""The size limit of a response's headers, which is the same as in httpx."""
HEADERS_MAX = 256
METHODS = frozenset(("POST", "PATCH"))
"""The methods that are sent with aiohttp. It would repeat a request of any other method by itself,
if its connection is lost."""
PLAIN_NAME = re.compile(rb"[\w-]+")
PLAIN_VALUE = re.compile(rb"(?:[!-~]+(?: +[!-~]+)*)?")
FRAMING_HEADERS = frozenset(
    (b"connection", b"content-encoding", b"expect", b"transfer-encoding", b"upgrade")
)
AUTOMATIC_HEADERS = ("Accept", "Accept-Encoding", "Content-Type", "User-Agent")


class _NoCookies(httpx.Cookies):
    """A cookie jar that ignores responses. Looking for cookies takes a seventh of a request's time,
    even if there are none."""

    def extract_cookies(self, response: httpx.Response) -> None:
        pass


class FastClient(PlainClient):
    """An httpx client that sends through aiohttp. It must be used by one event loop, and keeps no
    cookies."""

    def __init__(self, destinations: Destinations, **options: Any) -> None:
        require_private_name("aiohttp", aiohttp.TCPConnector, "_resolve_host")
        super().__init__(destinations, **options)
        self._cookies = _NoCookies()

    def _init_transport(self, *arguments: Any, **options: Any) -> httpx.AsyncBaseTransport:
        httpx_transport = super()._init_transport(*arguments, **options)
        return _Transport(httpx_transport, self._tls, destinations=self._destinations)

    def _route_through(
        self, proxy: httpx.Proxy, *arguments: Any, **options: Any
    ) -> httpx.AsyncBaseTransport:
        httpx_transport = super()._route_through(proxy, *arguments, **options)
        # Leave the proxy to httpx unless it speaks plain HTTP and has simple credentials.
        if proxy.url.scheme != "http" or not "".join(proxy.auth or ()).isascii():
            return httpx_transport
        url = _without_credentials(proxy.url)
        if proxy.auth is not None:
            user, password = proxy.auth
            if not user or ":" in user:
                return httpx_transport
            url = url.with_user(user).with_password(password)
        return _Transport(httpx_transport, self._tls, url)

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return httpx.create_ssl_context()


@define(eq=False)
class _Transport(httpx.AsyncBaseTransport):
    """One route: through this proxy, or direct to these destinations."""

    httpx_transport: httpx.AsyncBaseTransport
    """Takes the same route, for the requests that are not plain."""
    tls: ssl.SSLContext
    proxy: URL | None = None
    destinations: Destinations | None = None
    _session: aiohttp.ClientSession | None = field(default=None, init=False)
    _kept_hosts: set[bytes] = field(factory=set[bytes], init=False)
    """The hosts whose connections are kept alive. The set is emptied every KEEP_ALIVE_S."""
    _kept_since_s: float = field(default=0.0, init=False)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        if not _is_plain(request):
            return await self.httpx_transport.handle_async_request(request)
        headers = [(name.decode(), value.decode()) for name, value in request.headers.raw]
        if not self._keeps_connection(request.url.netloc):
            headers.append(("Connection", "close"))
        self._session = self._session or self._new_session()
        try:
            response = await self._session.request(
                request.method,
                _without_credentials(request.url),
                headers=headers,
                data=request.content or None,
                proxy=self.proxy,
                allow_redirects=False,
            )
        except (aiohttp.ClientError, OSError) as error:
            raise _translated(error) from None
        status, stream = response.status, _Body(response)
        return httpx.Response(status, headers=response.raw_headers, stream=stream)

    async def aclose(self) -> None:
        if self._session is not None:
            await self._session.close()
        await self.httpx_transport.aclose()

    def _new_session(self) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            connector=_Connector(self.tls, self.destinations),
            request_class=_Request,
            timeout=aiohttp.ClientTimeout(),
            cookie_jar=aiohttp.DummyCookieJar(),
            auto_decompress=False,
            skip_auto_headers=AUTOMATIC_HEADERS,
            max_line_size=HEADER_BYTES_MAX,
            max_field_size=HEADER_BYTES_MAX,
            max_headers=HEADERS_MAX,
        )

    def _keeps_connection(self, host: bytes) -> bool:
        """Return whether the connection to this host may stay open after the request, and count the
        host if so."""
        if (now_s := time.monotonic()) > self._kept_since_s + KEEP_ALIVE_S:
            self._kept_hosts, self._kept_since_s = set(), now_s
        if len(self._kept_hosts) < KEPT_HOSTS_MAX:
            self._kept_hosts.add(host)
        return host in self._kept_hosts


class _Connector(aiohttp.TCPConnector):
    """An aiohttp connector whose connections keep transcripts. For a proxy, `destinations` is
    None."""

    def __init__(self, tls: ssl.SSLContext, destinations: Destinations | None) -> None:
        super().__init__(limit=0, ssl=tls, keepalive_timeout=KEEP_ALIVE_S)  # pyright: ignore[reportUnknownMemberType]
        self._factory = partial(_Protocol, loop=asyncio.get_running_loop())
        self._destinations = destinations

    async def _resolve_host(
        self, host: str, port: int, traces: Sequence[Any] | None = None
    ) -> list[ResolveResult]:
        """Resolve a host, and keep only the addresses that are allowed. A custom resolver could not
        do this, since aiohttp does not call the resolver if the host is an IP address."""
        found = await super()._resolve_host(host, port, traces)
        if self._destinations is None:
            return found
        usable = self._destinations.among(host, [result["host"] for result in found])
        return [result for result in found if result["host"] in usable]

    def _update_proxy_auth_header_and_build_proxy_req(
        self, req: aiohttp.ClientRequest
    ) -> aiohttp.ClientRequest:
        """Build the CONNECT request for a proxy. Its `Host` header must have the port, which
        aiohttp leaves out if it is 443."""
        connect = super()._update_proxy_auth_header_and_build_proxy_req(req)
        connect.headers["Host"] = f"{req.url.host_subcomponent}:{req.url.port}"
        return connect


class _Protocol(ResponseHandler):
    """A connection that copies what it reads into a transcript. The event loop reads it outside of
    any task, so it cannot use `current_transcript`."""

    transcript: Transcript | None = None
    """The transcript of the connection's last request."""

    def data_received(self, data: bytes) -> None:
        if self.transcript is not None:
            self.transcript.add(data)
        super().data_received(data)
        body = self._payload
        if self.exception() is not None and body is not None and not body.is_eof():
            body.feed_eof()  # After a broken chunk, aiohttp would leave its reader waiting.


class _Request(aiohttp.ClientRequest):
    """A request that attaches the current transcript to its connection. aiohttp does not use this
    class for a CONNECT, so a proxy's answer stays out of the transcript."""

    async def send(self, conn: Connection) -> aiohttp.ClientResponse:
        if isinstance(conn.protocol, _Protocol):
            conn.protocol.transcript = current_transcript.get()
        return await super().send(conn)


@define(eq=False)
class _Body(httpx.AsyncByteStream):
    """The body of a response, as it arrives."""

    response: aiohttp.ClientResponse

    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            while part := await self.response.content.readany():
                yield part
        except (aiohttp.ClientError, HttpProcessingError, OSError) as error:
            raise _translated(error) from None

    async def aclose(self) -> None:
        self.response.release()


def _is_plain(request: httpx.Request) -> bool:
    """Return whether aiohttp would send this request just as httpx does. For example, aiohttp would
    drop an empty query, and one of two headers whose names differ only in case."""
    if request.method not in METHODS or request.url.raw_path.endswith(b"?"):
        return False
    headers = request.headers.raw
    names = {name.lower() for name, _ in headers}
    if len(names) < len(headers) or names & FRAMING_HEADERS:
        return False
    return all(
        PLAIN_NAME.fullmatch(name) and PLAIN_VALUE.fullmatch(value) for name, value in headers
    )


def _without_credentials(url: httpx.URL) -> URL:
    """The URL exactly as httpx has encoded it. httpx puts its credentials into a header."""
    return URL(f"{url.scheme}://{url.netloc.decode()}{url.raw_path.decode()}", encoded=True)


def _translated(error: Exception) -> httpx.TransportError:
    """Return the httpx error that corresponds to one of aiohttp, without any text that could quote
    a URL or a header."""
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return httpx.ProxyError(f"the proxy answered {error.status}")
    if isinstance(error, aiohttp.ClientConnectorError):
        # The error's text names only the host, the port and the cause.
        return httpx.ConnectError(str(error))
    if isinstance(error, aiohttp.ClientConnectionError | OSError):
        return httpx.ReadError("the connection was lost")
    return httpx.RemoteProtocolError(f"the exchange is not valid HTTP ({type(error).__name__})")
