"""An httpx client that copies each response into the current transcript (transcripts.py).

httpx has no option for this, so its pools get another network backend. A connection is not used again
after a response with surplus bytes, which httpx would take for the start of the next one.
"""

import ssl
from typing import Any, cast

import httpcore
import httpx
from attrs import define, field, frozen

from .transcripts import current_transcript

WITHOUT_BODY = frozenset((httpx.codes.NO_CONTENT, httpx.codes.NOT_MODIFIED))


class PlainClient(httpx.AsyncClient):
    """It sends every request by itself."""

    def _init_transport(self, *arguments: Any, **options: Any) -> httpx.AsyncBaseTransport:
        return _transcribing(super()._init_transport(*arguments, **options))

    def _init_proxy_transport(
        self, proxy: httpx.Proxy, *arguments: Any, **options: Any
    ) -> httpx.AsyncBaseTransport:
        return _transcribing(super()._init_proxy_transport(proxy, *arguments, **options))


def _transcribing(transport: httpx.AsyncBaseTransport) -> httpx.AsyncBaseTransport:
    cast(Any, transport)._pool._network_backend = _Backend()
    return _Transport(transport)


@frozen
class _Transport(httpx.AsyncBaseTransport):
    """Closes a connection that has brought more than its response."""

    usual: httpx.AsyncBaseTransport

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        response = await self.usual.handle_async_request(request)
        transcript, length = current_transcript.get(), _length_of(response)
        if transcript and length is not None and transcript.body_bytes > length:
            await response.extensions["network_stream"].aclose()  # httpx has all of the body.
        return response

    async def aclose(self) -> None:
        await self.usual.aclose()


def _length_of(response: httpx.Response) -> int | None:
    """The size of the body, if the head gives it."""
    if response.status_code in WITHOUT_BODY:
        return 0
    length = response.headers.get("Content-Length", "")
    if "Transfer-Encoding" in response.headers or not length.isdecimal():
        return None
    return int(length)


class _Backend(httpcore.AsyncNetworkBackend):
    async def connect_tcp(self, *arguments: Any, **options: Any) -> httpcore.AsyncNetworkStream:
        usual = cast(httpcore.AsyncNetworkBackend, httpcore.AnyIOBackend())
        return _Stream(await usual.connect_tcp(*arguments, **options))


@define(eq=False)
class _Stream(httpcore.AsyncNetworkStream):
    """A connection, which the task that has sent a request reads."""

    usual: httpcore.AsyncNetworkStream
    _is_tunnel: bool | None = field(default=None, init=False)
    """Known after the first write. What passes through a tunnel has a stream of its own."""

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        data = await self.usual.read(max_bytes, timeout)
        if not self._is_tunnel and (transcript := current_transcript.get()):
            transcript.add(data)
        return data

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        if self._is_tunnel is None:
            self._is_tunnel = buffer.startswith(b"CONNECT ")
        await self.usual.write(buffer, timeout)

    async def aclose(self) -> None:
        await self.usual.aclose()

    async def start_tls(
        self,
        ssl_context: ssl.SSLContext,
        server_hostname: str | None = None,
        timeout: float | None = None,
    ) -> httpcore.AsyncNetworkStream:
        return _Stream(await self.usual.start_tls(ssl_context, server_hostname, timeout))

    def get_extra_info(self, info: str) -> Any:
        return self.usual.get_extra_info(info)
