"""What the recorder does with the apps that speak FIX, and how it reads them (see stores.py)."""

import contextlib
import tempfile
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import harbor
from fix_engines.acceptors import acceptor
from fix_engines.peers import SocketPeer

from leftfold import BlockingClient

HARBOR, VENUE = "harbor:app", "leftfold.actors.fx:app"
PORTS = ("Turku", "Kiel")
BOOKINGS = ("first", "second", "third")
ORDER = "11={id}|55=EUR/USD|54={side}|38=1000|40=2|44=1.1|"


@contextlib.contextmanager
def accepting(app: str, client: BlockingClient) -> Iterator[int]:
    """The port of an acceptor for the client's replica."""
    connect = f"{client.host}:{client.port}"
    with (
        tempfile.TemporaryDirectory() as logs,
        acceptor(Path(logs), connect, app=app, cwd=Path(__file__).parent) as running,
    ):
        yield running.port


def run_harbor(client: BlockingClient) -> None:
    """Unload ships at twelve berths of each port. Then a line logs on, and books three more."""
    for step in range(60):
        berth = client.at(harbor.Berth, (PORTS[step % 2], step // 2 % 12))
        berth.unload(f"ship {step % 7}", Decimal(step) / 4)
    with accepting(HARBOR, client) as port, SocketPeer(port, name="LINE") as line:
        assert line.log_on()
        for id in BOOKINGS:
            line.send("D", f"11={id}|38=100.50|")
            assert line.next(35, 11) == ("8", id)
        line.leave()


def read_harbor(client: BlockingClient) -> dict[str, Any]:
    """Every berth's fields, in the order of the index."""
    return {port: client.query(harbor.busiest(port)) for port in PORTS}


def trade_currencies(client: BlockingClient) -> None:
    """Two members log on and trade. Each has then sent two messages, and been sent three."""
    with (
        accepting(VENUE, client) as port,
        SocketPeer(port, name="ANN") as ann,
        SocketPeer(port, name="BOB") as bob,
    ):
        for side, member in enumerate((ann, bob), 1):
            assert member.log_on()
            member.send("D", ORDER.format(id="first", side=side))
            assert member.next(35, 39) == ("8", "0")
        for member in (ann, bob):
            assert member.next(35, 39) == ("8", "2")
            member.leave()
