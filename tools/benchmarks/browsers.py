"""Many browsers on one web server: memory, the cost of an event for all, and from click to screen.

    python -m leftfold.tools.benchmarks.browsers [--browsers N] [--clicks N] [--events N] [--json]

It runs one replica of the example exchange and one web server, and one Python program plays all
browsers. There are two measurements:

- All browsers watch one order book, so each trade in it goes to all of them. The web server's
  memory and CPU time are counted.
- One browser trades in another book, again and again, and a second browser waits for each trade's
  event. The time between the two is the time from a click to somebody else's screen.
"""

import asyncio
import json
import resource
import secrets
import tempfile
import time
from pathlib import Path
from typing import Any

from attrs import frozen
from picows import (
    WSFrame,
    WSListener,
    WSMsgType,
    WSTransport,
    ws_connect,  # pyright: ignore[reportUnknownVariableType]
)
from rich.console import Console

from ...actors.examples.exchange import ImmediateOrCancel, Limit, Traded
from ...actors.message import Command, message_id
from ...actors.protocol.guest_sessions import PAGE_MARK
from ...runtime.client.codec import call
from ...runtime.protocol import client_frames as frames
from ...runtime.web.config import WebLimits
from ...runtime.web.wire.browser_protocol import EVENTS, PATH, VERSION
from ..metrics.sample import cpu_of
from ..replicas.child_process import Child
from ..replicas.web_sidecar import web_sidecar
from .measure.memory_use import pss_bytes
from .measure.report import machine, program

EXCHANGE = "leftfold.actors.exchange:app"
ALL, TWO = "ALL", "TWO"
"""The keys of the order book that all browsers watch, and of the book that only two use."""
AT_ONCE = 100
"""How many browsers connect at the same time."""
START_S = 60.0


@frozen
class Sizes:
    """The size of a run."""

    browsers: int = 5_000
    clicks: int = 2_000
    events: int = 20


class Page(WSListener):
    """A browser that follows the trades of one book, and may trade in it."""

    def __init__(self, book: str) -> None:
        self.book = book
        self.session = PAGE_MARK + secrets.token_bytes(12)
        self.requests = 0
        self.came = asyncio.Event()
        self.welcome: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.transport: WSTransport | None = None

    def on_ws_connected(self, transport: WSTransport) -> None:
        """Name the session, and subscribe."""
        self.transport = transport
        self._say(type="hello", version=VERSION, session=self.session.hex())
        key, event = self.book.encode().hex(), message_id(Traded)
        self._say(type="subscribe", number=1, actor=1, message=event, key=key)

    def on_ws_frame(self, transport: WSTransport, frame: WSFrame) -> None:
        """Note the arrival of events, or of the server's welcome. Bytes 4 and 5 of a binary frame
        are its type."""
        del transport
        data = frame.get_payload_as_bytes()
        if frame.msg_type == WSMsgType.BINARY and int.from_bytes(data[4:6], "little") == EVENTS:
            self.came.set()
        elif data.startswith(b'{"type":"welcome"') and not self.welcome.done():
            self.welcome.set_result(None)

    def trade(self, id: int) -> None:
        """Send two orders, with the ids `id` and `id + 1`, that trade with each other."""
        assert self.transport is not None
        opening = b"" if self.requests else frames.open_session(self.session)
        orders = (Limit(id, "buy", 100, 1), ImmediateOrCancel(id + 1, "sell", 100, 1))
        sent = opening + b"".join(map(self._command, orders))
        self.transport.send(WSMsgType.BINARY, sent)

    def _command(self, order: Command[Any]) -> bytes:
        self.requests += 1
        request = call(self.book, order)
        return frames.command(
            request.message_id, self.session, self.requests, 1, request.key, request.body
        )

    def _say(self, **message: Any) -> None:
        assert self.transport is not None
        self.transport.send(WSMsgType.TEXT, json.dumps(message).encode())


async def _opened(url: str, book: str) -> Page:
    _, page = await ws_connect(lambda: Page(book), url)
    assert isinstance(page, Page)
    await page.welcome
    return page


async def _measure(url: str, pid: int, sizes: Sizes) -> dict[str, Any]:
    first = await _opened(url, TWO)
    before = pss_bytes(pid)
    pages: list[Page] = []
    while len(pages) < sizes.browsers:
        count = min(AT_ONCE, sizes.browsers - len(pages))
        pages += await asyncio.gather(*(_opened(url, ALL) for _ in range(count)))
    memory = (pss_bytes(pid) - before) / sizes.browsers
    began_ns = cpu_of(pid) or 0
    for number in range(sizes.events):
        pages[0].trade(2 * number + 1)
        for page in pages:
            await page.came.wait()
            page.came.clear()
    spent_ns = (cpu_of(pid) or 0) - began_ns
    second = await _opened(url, TWO)
    times_ms: list[float] = []
    for number in range(sizes.clicks):
        # Stay within a browser's rate limit, or the server's throttling would be measured. A trade
        # is two requests.
        await asyncio.sleep(2 / WebLimits().requests_per_s_max)
        began_s = time.perf_counter()
        first.trade(2 * number + 1)
        await second.came.wait()
        times_ms.append((time.perf_counter() - began_s) * 1e3)
        second.came.clear()
    times_ms.sort()
    for page in (first, second, *pages):
        assert page.transport is not None
        page.transport.disconnect(graceful=False)
    return {
        "browsers": sizes.browsers,
        "bytes_per_browser": memory,
        "cpu_us_per_event_and_browser": spent_ns / 1e3 / sizes.events / sizes.browsers,
        "click_to_screen_p50_ms": times_ms[len(times_ms) // 2],
        "click_to_screen_p99_ms": times_ms[len(times_ms) * 99 // 100],
    }


def run(sizes: Sizes) -> dict[str, Any]:
    """Measure everything."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as directory:
        child = Child(EXCHANGE, Path(directory) / "exchange")
        child.start()
        try:
            with web_sidecar(EXCHANGE, f"127.0.0.1:{child.port}", 0) as server:
                url = server.wait_until_ready(START_S)["url"].replace("http", "ws", 1) + PATH
                return machine() | asyncio.run(_measure(url, server.pid, sizes))
        finally:
            child.kill()


def show(results: dict[str, Any]) -> None:
    """Print the results."""
    console = Console(highlight=False)
    console.print(
        f"{results['browsers']:,} browsers: {results['bytes_per_browser'] / 1024:,.0f} KiB each, and "
        f"{results['cpu_us_per_event_and_browser']:,.1f} µs of CPU time for each event that each gets"
    )
    console.print(
        f"from one's click to the other's screen: p50 {results['click_to_screen_p50_ms']:,.1f} ms, "
        f"p99 {results['click_to_screen_p99_ms']:,.1f} ms"
    )


main = program(run, show)

if __name__ == "__main__":
    main()
