"""Keeps the bytes of a webhook's response, so that its status counts even if the HTTP library refuses
the rest. No I/O.

Some receivers send malformed responses by accident, and both httpx and aiohttp then drop the status
along with the response. So each client copies what it reads into a *transcript*, which belongs to
the task that has sent the request (plain_http.py, fast_http.py). A proxy's answer to CONNECT is
never copied: it says nothing of the webhook.
"""

import re
from contextlib import suppress
from contextvars import ContextVar
from http.client import HTTPException, HTTPResponse, IncompleteRead
from io import BytesIO
from typing import Any, cast

import httpx
from attrs import define, field, frozen

BYTES_MAX = 256 << 10
"""The size limit of a transcript. It easily holds the longest head that the libraries accept, and
as much of the body as a result can carry."""
FINAL_STATUS = re.compile(rb"HTTP/\d(?:\.\d)?[ \t]+([2-9]\d\d)\s", re.IGNORECASE)
"""Matches a final status line, which may follow interim responses, or the surplus of the
connection's previous response."""
RETRY_AFTER = re.compile(rb"\nRetry-After[ \t]*:[ \t]*([ -~]*?)[ \t]*\r?\n", re.IGNORECASE)
END_OF_HEAD = re.compile(rb"\n\r?\n")


@define(eq=False)
class Transcript:
    """The first bytes that have arrived since a request was sent."""

    _received: bytes = field(default=b"", init=False)

    def add(self, data: bytes) -> None:
        """Append bytes that have arrived, up to the limit."""
        self._received += data[: BYTES_MAX - len(self._received)]

    @property
    def has_status(self) -> bool:
        """Whether the receiver has answered."""
        return FINAL_STATUS.search(self._received) is not None

    @property
    def body_bytes(self) -> int:
        """How much has arrived after the head."""
        status = FINAL_STATUS.search(self._received)
        end = status and END_OF_HEAD.search(self._received, status.start())
        return len(self._received) - end.end() if end else 0

    def response(self, request: httpx.Request) -> httpx.Response:
        """What can be read of the response, which must have a status. Of its headers, only
        `Retry-After` is kept."""
        status = FINAL_STATUS.search(self._received)
        assert status is not None
        rest = self._received[status.end(1) :]
        head = self._received[status.end(1) : len(self._received) - self.body_bytes]
        headers = [(b"Retry-After", value) for value in RETRY_AFTER.findall(head)[:1]]
        body = httpx.ByteStream(_body_in(b"HTTP/1.1 " + status[1] + rest, request.method))
        return httpx.Response(int(status[1]), headers=headers, stream=body, request=request)


current_transcript = ContextVar[Transcript | None]("current_transcript", default=None)


@frozen
class _Replay:
    """A stand-in for a socket, from which `http.client` reads the received bytes."""

    received: bytes

    def makefile(self, _mode: str) -> BytesIO:
        return BytesIO(self.received)


def _body_in(received: bytes, method: str) -> bytes:
    """Return the body of a response, or nothing if it cannot be parsed. This uses the standard
    library's parser, which forgives more than the other two."""
    response = HTTPResponse(cast(Any, _Replay(received)), method=method)
    with suppress(HTTPException, ValueError, OverflowError):
        response.begin()
        try:
            return response.read(BYTES_MAX)
        except IncompleteRead as cut:
            return cut.partial
    return b""
