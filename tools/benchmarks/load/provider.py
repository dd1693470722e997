"""A fake provider of mails and texts on loopback, for the benchmark `neighbors`.

It notes each request. POST /mail/TENANT waits until the benchmark sets `opened`, and then takes
50 ms. POST /text has a rate limit, and answers 429 beyond it. Any other path is answered at once.
"""

import asyncio
import re
import time
from contextlib import closing, suppress
from typing import NamedTuple

from attrs import define, field

MAIL_S = 0.05
TEXTS_PER_S = 20
"""The provider's rate limit for texts. A burst of the same size is allowed too."""
CONTENT_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)
ACCEPTED = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
REFUSED = b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n"
CLIENT = """
from contextlib import closing
from http.client import HTTPConnection


def is_accepted(path):
    with closing(HTTPConnection("127.0.0.1", {port})) as connection:
        connection.request("POST", path)
        return connection.getresponse().status == 200
"""
"""The source of the function with which tasks call the provider."""


class Call(NamedTuple):
    """A request that was accepted."""

    path: str
    at_s: float


@define(eq=False)
class Provider:
    """The provider's state. To run it, pass `serve` to `asyncio.start_server`."""

    calls: list[Call] = field(factory=list[Call], init=False)
    refusals: int = field(default=0, init=False)
    opened: asyncio.Event = field(factory=asyncio.Event, init=False)
    _tokens: float = field(default=TEXTS_PER_S, init=False)
    _filled_s: float = field(factory=time.monotonic, init=False)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer the requests of one connection."""
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                if length := CONTENT_LENGTH.search(head):
                    await reader.readexactly(int(length[1]))
                writer.write(await self._answer(head.split(maxsplit=2)[1].decode()))

    async def _answer(self, path: str) -> bytes:
        if path == "/text" and not self._take_token():
            self.refusals += 1
            return REFUSED
        self.calls.append(Call(path, time.monotonic()))
        if path.startswith("/mail/"):
            await self.opened.wait()
            await asyncio.sleep(MAIL_S)
        return ACCEPTED

    def _take_token(self) -> bool:
        now_s = time.monotonic()
        self._tokens = min(TEXTS_PER_S, self._tokens + (now_s - self._filled_s) * TEXTS_PER_S)
        self._filled_s = now_s
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True
