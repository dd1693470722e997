"""The FX demo: a venue on three replicas, members that trade over FIX, and a dealing page.

The page kills the leader as that of demo_web.py does. The acceptor is a client, so the members keep
their connections.
"""

import asyncio
import os
import threading
from pathlib import Path
from random import Random

from ....runtime.replica.host_address import address_text
from ...demo_traffic.fx_flow import BANKS, FUNDS, VENUE, Market, trade
from ...replicas.local_cluster import Layout
from ...replicas.sidecar import Sidecar
from .demo_web import serve_page

APP = "leftfold.tools.demo_traffic.live_fx:app"
PAGE = Path(__file__).with_name("demo_fx.html")


def demo_fx(directory: Path, host: str, port: int) -> int:
    """Run the venue, its members and its page until Ctrl-C, and return the exit code."""
    layout, market = Layout.bootstrap(directory / "cluster", APP, 3, 0), Market(Random())
    addresses = ",".join(map(address_text, layout.addresses))
    options = ("--connect", addresses, "--comp-id", VENUE, "--port", "0", "--config", os.devnull)
    with Sidecar(["fix", APP, *options]) as acceptor:
        fix_host, fix_port = acceptor.wait_until_ready()["address"]
        address = fix_host, fix_port

        async def run_members() -> None:
            await asyncio.gather(*(trade(name, market, address) for name in (*BANKS, *FUNDS)))

        threading.Thread(target=lambda: asyncio.run(run_members()), daemon=True).start()
        title = f"An FX venue, which takes FIX on {address_text(address)} as {VENUE}"
        return serve_page(layout, PAGE, title, host, port, market.feed)
