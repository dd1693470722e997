"""An httpx client that copies each response into the current transcript (transcripts.py), and
reaches only its destinations (destinations.py), directly or through a proxy.

httpx has no option for either, so its pools get another network backend. A connection is not used again
after a response with surplus bytes, which httpx would take for the start of the next one.
"""

import asyncio
import socket
import ssl
import time
from contextlib import suppress
from typing import Any, cast
from urllib.parse import unquote

import httpcore
import httpx
from attrs import define, field, frozen

from ..errors import OperatorError
from .destinations import Destinations, evident_address
from .transcripts import current_transcript

WITHOUT_BODY = frozenset((httpx.codes.NO_CONTENT, httpx.codes.NOT_MODIFIED))
NEXT_ADDRESS_S = 2.0
"""How long a silent address is tried before it is passed over, if its host has further
addresses."""
LOOKUP_S = 5.0
"""Behind a proxy, a lookup that takes longer counts as failed."""
CHECKED_S, CHECKED_MAX = 10.0, 1_000
"""How long a host that has passed the check is not looked up again, and how many such hosts are
remembered."""


class PlainClient(httpx.AsyncClient):
    """An httpx client that sends every request itself, without aiohttp."""

    def __init__(self, destinations: Destinations, **options: Any) -> None:
        require_private_name("httpx", httpx.AsyncClient, "_init_transport")
        self._destinations = destinations
        super().__init__(**options)

    def _init_transport(self, *arguments: Any, **options: Any) -> httpx.AsyncBaseTransport:
        inner = super()._init_transport(*arguments, **options)
        return _with_backend(inner, _DirectBackend(self._destinations))

    def _init_proxy_transport(
        self, proxy: httpx.Proxy, *arguments: Any, **options: Any
    ) -> httpx.AsyncBaseTransport:
        return _ProxyCheck(self._route_through(proxy, *arguments, **options), self._destinations)

    def _route_through(
        self, proxy: httpx.Proxy, *arguments: Any, **options: Any
    ) -> httpx.AsyncBaseTransport:
        return _with_backend(
            super()._init_proxy_transport(proxy, *arguments, **options), _Backend()
        )


def require_private_name(library: str, owner: object, name: str) -> None:
    """Raise OperatorError if a library has renamed a private attribute that leftfold replaces. The
    replacement would have no effect, so no address would be checked."""
    if not hasattr(owner, name):
        raise OperatorError(
            f"This release of {library} lacks `{name}`, with which leftfold keeps webhooks away from "
            f"private addresses: install an earlier {library}, or a later leftfold."
        )


def _with_backend(
    transport: httpx.AsyncBaseTransport, backend: httpcore.AsyncNetworkBackend
) -> httpx.AsyncBaseTransport:
    pool = getattr(transport, "_pool", None)
    require_private_name("httpcore", pool, "_network_backend")
    cast(Any, pool)._network_backend = backend
    return _Transport(transport)


@frozen
class _Transport(httpx.AsyncBaseTransport):
    """Closes a connection on which more bytes have arrived than its response has."""

    inner: httpx.AsyncBaseTransport

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        response = await self.inner.handle_async_request(request)
        transcript, length = current_transcript.get(), _length_of(response)
        if transcript and length is not None and transcript.body_bytes > length:
            # Closing loses nothing, since httpx has all of the body.
            await response.extensions["network_stream"].aclose()
        return response

    async def aclose(self) -> None:
        await self.inner.aclose()


@define(eq=False)
class _ProxyCheck(httpx.AsyncBaseTransport):
    """Checks that a request's host is allowed before the request goes to the proxy."""

    inner: httpx.AsyncBaseTransport
    destinations: Destinations
    _checked_until_s: dict[str, float] = field(factory=dict[str, float], init=False)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        host = unquote(request.url.raw_host.decode())  # A proxy may undo the escapes.
        is_checked = time.monotonic() < self._checked_until_s.get(host, 0)
        if not is_checked and not self.destinations.allows_name(host):
            self.destinations.check_for_proxy(host, await _addresses_of(host))
            if len(self._checked_until_s) >= CHECKED_MAX:
                self._checked_until_s.clear()
            self._checked_until_s[host] = time.monotonic() + CHECKED_S
        return await self.inner.handle_async_request(request)

    async def aclose(self) -> None:
        await self.inner.aclose()


async def _addresses_of(host: str) -> list[str]:
    """Return a host's IP addresses, as far as this machine can look them up."""
    if address := evident_address(host):
        return [address]
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(LOOKUP_S):
            found = await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError:  # That includes TimeoutError.
        return []
    return [str(address[0]) for *_, address in found]


def _length_of(response: httpx.Response) -> int | None:
    """The size of the body, if the head gives it."""
    if response.status_code in WITHOUT_BODY:
        return 0
    length = response.headers.get("Content-Length", "")
    if "Transfer-Encoding" in response.headers or not length.isdecimal():
        return None
    return int(length)


class _Backend(httpcore.AsyncNetworkBackend):
    """Opens connections that copy what they read into the current transcript."""

    async def connect_tcp(self, *arguments: Any, **options: Any) -> httpcore.AsyncNetworkStream:
        inner = cast(httpcore.AsyncNetworkBackend, httpcore.AnyIOBackend())
        return _Stream(await inner.connect_tcp(*arguments, **options))


@frozen
class _DirectBackend(_Backend):
    """Looks up the host itself, so that the address that is judged is the one that is used."""

    destinations: Destinations

    async def connect_tcp(
        self, host: str, port: int, *_: Any, **__: Any
    ) -> httpcore.AsyncNetworkStream:
        loop = asyncio.get_running_loop()
        try:
            found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except OSError as error:
            raise httpcore.ConnectError(error) from None
        *earlier, last = self.destinations.among(host, [str(address[0]) for *_, address in found])
        for address in earlier:
            with suppress(httpcore.ConnectError, httpcore.ConnectTimeout):
                return await super().connect_tcp(address, port, timeout=NEXT_ADDRESS_S)
        return await super().connect_tcp(last, port)


@define(eq=False)
class _Stream(httpcore.AsyncNetworkStream):
    """A connection, which the task that has sent a request reads."""

    inner: httpcore.AsyncNetworkStream
    _is_tunnel: bool | None = field(default=None, init=False)
    """Whether this connection is a tunnel through a proxy, which is known after the first write.
    The data that passes through a tunnel has a stream of its own."""

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        data = await self.inner.read(max_bytes, timeout)
        if not self._is_tunnel and (transcript := current_transcript.get()):
            transcript.add(data)
        return data

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        if self._is_tunnel is None:
            self._is_tunnel = buffer.startswith(b"CONNECT ")
        await self.inner.write(buffer, timeout)

    async def aclose(self) -> None:
        await self.inner.aclose()

    async def start_tls(
        self,
        ssl_context: ssl.SSLContext,
        server_hostname: str | None = None,
        timeout: float | None = None,
    ) -> httpcore.AsyncNetworkStream:
        return _Stream(await self.inner.start_tls(ssl_context, server_hostname, timeout))

    def get_extra_info(self, info: str) -> Any:
        return self.inner.get_extra_info(info)
