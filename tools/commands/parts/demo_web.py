"""The demo for browsers: an exchange on three replicas, with order flow, and a page to trade on.

The page kills the leader through the exchange itself: a command emits an event (live_exchange.py),
and this process, which subscribes to the events, kills all five processes of the leader with -9.
They are restarted after a few seconds.
"""

import asyncio
import os
import random
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

from ....runtime.client import Client
from ....runtime.client.errors import ClientError
from ....runtime.replica.host_address import address_text, is_loopback
from ...demo_traffic.live_exchange import Cluster, KillRequested, Report
from ...demo_traffic.market_maker import make_market
from ...replicas.local_cluster import Layout, Members, consensus_counters, kill, leader_of, pids_of
from ...replicas.web_sidecar import web_sidecar
from ..up import ClusterRunner

APP = "leftfold.tools.demo_traffic.live_exchange:app"
PAGE = Path(__file__).with_name("demo_web.html")
SHARED_FILES = (
    PAGE.parents[2] / "console" / "page" / "palette.css",
    PAGE.with_name("demo.css"),
    PAGE.with_name("demo.js"),
)
SYMBOL = "BTC"
"""The book that the page shows."""
RESTART_S = 2.0
REPORT_S = 0.1
Work = Callable[[Client], Coroutine[Any, Any, None]]


def demo_web(directory: Path, host: str, port: int) -> int:
    """Run the exchange and its page until Ctrl-C, and return the exit code."""
    layout = Layout.bootstrap(directory / "cluster", APP, 3, 0)
    trade = partial(make_market, symbol=SYMBOL, rng=random.Random())
    return serve_page(layout, PAGE, "An exchange for browsers", host, port, trade)


def write_pages(page: Path, directory: Path) -> None:
    """Create the directory that the web server serves."""
    directory.mkdir()
    (directory / "index.html").write_bytes(page.read_bytes())
    for file in SHARED_FILES:
        (directory / file.name).write_bytes(file.read_bytes())


def serve_page(layout: Layout, page: Path, title: str, host: str, port: int, work: Work) -> int:
    """Run a cluster whose app has the actor `Cluster`, with this page and this client's work."""
    pages = layout.directory.with_name("pages")
    write_pages(page, pages)
    addresses = ",".join(map(address_text, layout.addresses))
    options = ["--static", str(pages), "--host", host, "--config", os.devnull]
    if not is_loopback(host):
        options.append("--insecure-i-know")
    with web_sidecar(layout.app, addresses, port, options=options) as server:
        print(f"{title}: open {server.wait_until_ready()['url']}", flush=True)
        threading.Thread(target=lambda: asyncio.run(_drive_demo(layout, work)), daemon=True).start()
        with (layout.directory / "output.txt").open("ab") as errors:
            return ClusterRunner(Members(layout, errors=errors), RESTART_S, as_json=False).run()


async def _drive_demo(layout: Layout, work: Work) -> None:
    """Trade, report the state of the replicas, and kill the leader on request."""
    while True:
        try:
            async with (
                Client.connect(layout.addresses, connect_s=60.0, deadline_s=60.0) as client,
                asyncio.TaskGroup() as tasks,
            ):
                tasks.create_task(work(client))
                tasks.create_task(_report(client, layout))
                tasks.create_task(_kill_on_request(client, layout))
        except* ClientError:
            await asyncio.sleep(REPORT_S)  # The replicas are still starting, or all were killed.


async def _report(client: Client, layout: Layout) -> None:
    reported: Report | None = None
    while True:
        leader = leader_of(layout)
        if leader:
            running = [id for id, replica in layout.replicas.items() if pids_of(replica)]
            current = Report(
                leader, consensus_counters(layout.replicas[leader]).get("term", 0), running
            )
            if current != reported:
                await client.ask("demo", current)
                reported = current
        await asyncio.sleep(REPORT_S)


async def _kill_on_request(client: Client, layout: Layout) -> None:
    async for event in client.subscribe(actor=Cluster, after=None):
        leader = leader_of(layout)
        if (
            isinstance(event.message, KillRequested)
            and leader
            and consensus_counters(layout.replicas[leader]).get("term") == event.message.term
        ):
            await asyncio.to_thread(kill, layout.replicas[leader])
