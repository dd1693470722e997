"""Starts each system that the benchmark ../crowd.py overloads, and says how a buyer calls it.

A *venue* is such a system, with default settings. leftfold runs either a ticket sale (sale_app.py)
or a sportsbook (../mixes/sportsbook.py). In the sale, a buyer holds a seat, and each hold starts a
payment in a worker.
"""

import asyncio
import random
import shutil
import sys
import tempfile
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import AsyncExitStack, asynccontextmanager, chdir, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

from attrs import frozen

from ....runtime.client.asyncio_client import Client
from ....runtime.client.errors import ClientError
from ....runtime.errors import OperatorError
from ...replicas.child_process import tied_to_parent
from ...replicas.local_cluster import Layout, Members
from ...replicas.web_sidecar import web_sidecar
from ..mixes import sportsbook
from ..rivals import postgresql_bank
from ..rivals.bank_interface import server
from . import sale_app
from .arrivals import PATIENT_S, Buyer, Call, Outcome
from .web_buyers import http_buyers, page_buyers

SALE: Any = sale_app
BOOK: Any = sportsbook
APP = "venue:app"
POLL_S = 0.1
CUSTOMERS, LISTED_BETS = 20, 50
ODDS = Decimal("1.10")
PICKS = [BOOK.Pick(f"match-{number}", "home", ODDS) for number in range(10)]
SCHEMA = """
CREATE TABLE shows (holds bigint NOT NULL);
INSERT INTO shows VALUES (0);
CREATE TABLE seats (seat bigint PRIMARY KEY);
CREATE FUNCTION hold(wanted bigint, cost_s float) RETURNS void AS $$
    INSERT INTO seats VALUES (wanted) ON CONFLICT DO NOTHING;
    UPDATE shows SET holds = holds + 1;
    SELECT pg_sleep(cost_s);
$$ LANGUAGE sql;
"""
"""The ticket sale in PostgreSQL."""
POOL_SHARE = 0.5
"""The share of its deadline for which a buyer waits for a connection to PostgreSQL."""

ClientCall = Callable[[Client, Buyer, float], Awaitable[object]]


@frozen
class Venue:
    """A running system."""

    call: Call
    office: Client | None = None
    """A client that no buyer uses, if the system takes payments."""

    async def payment_wait_s(self) -> float | None:
        """Wait until the open payments are done, and return the longest time that one has waited to
        begin since this was last called. Returns None without payments, and PATIENT_S on a
        timeout."""
        if self.office is None:
            return None
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENT_S):
                while not await self.office.query(SALE.SHOW, SALE.Show.is_settled()):
                    await asyncio.sleep(POLL_S)
                return await self.office.ask(SALE.SHOW, SALE.Show.take_longest_wait()) or None
        return PATIENT_S


def _hold(client: Client, buyer: Buyer, deadline_s: float) -> Awaitable[object]:
    return client.ask(buyer.seat, SALE.Seat.hold(buyer.cost_us), deadline_s=deadline_s)


def _look(client: Client, buyer: Buyer, deadline_s: float) -> Awaitable[object]:
    return client.query(SALE.SHOW, SALE.Show.seat_map(buyer.cost_us), deadline_s=deadline_s)


def _look_or_hold(client: Client, buyer: Buyer, deadline_s: float) -> Awaitable[object]:
    return (_look if buyer.seat % 2 else _hold)(client, buyer, deadline_s)


def _bet(client: Client, buyer: Buyer, deadline_s: float) -> Awaitable[object]:
    name, bet = str(buyer.seat % CUSTOMERS), BOOK.Customer.bet(uuid4().hex, BOOK.CENT, PICKS)
    return client.ask(name, bet, caller=name, deadline_s=deadline_s)


def _list_bets(client: Client, buyer: Buyer, deadline_s: float) -> Awaitable[object]:
    name = str(buyer.seat % CUSTOMERS)
    return client.query(name, BOOK.Customer.open_bets(), caller=name, deadline_s=deadline_s)


SALE_CALLS = {"commands": _hold, "queries": _look, "both": _look_or_hold}
BOOK_CALLS = {"bets": _bet, "bet-lists": _list_bets}
CLIENT_CALLS = SALE_CALLS | BOOK_CALLS
WEB_BUYERS = {"http": http_buyers, "pages": page_buyers}
"""The keys of these dicts are the values of the option --via."""


async def _call_through(
    clients: list[Client], call: ClientCall, buyer: Buyer, deadline_s: float
) -> Outcome:
    """Make a buyer's call through a random client, as in a web service whose processes have one
    client each."""
    try:
        await call(random.choice(clients), buyer, deadline_s)
    except ClientError as error:
        return Outcome.REFUSED if error.may_retry else Outcome.UNKNOWN
    return Outcome.SERVED


async def _open_book(client: Client) -> None:
    """Open the markets, and give each customer money and a full list of bets."""
    for role in BOOK.Role:
        await client.ask(role.value, BOOK.Staff.appoint(role), caller="admin")
    starts, plenty = datetime.now(UTC) + timedelta(days=1), Decimal(1_000_000)
    for pick in PICKS:
        await client.ask(pick.market, BOOK.Event.announce(pick.market, starts), caller="trader")
        opening = BOOK.Market.open(pick.market, {pick.selection: ODDS}, plenty)
        await client.ask(pick.market, opening, caller="trader")
    for name in map(str, range(CUSTOMERS)):
        await client.ask(name, BOOK.Customer.register(name, f"{name}@example.com"), caller=name)
        await client.ask(name, BOOK.Customer.adjust(plenty, "welcome"), caller="finance")
    buyers = (Buyer(seat, 0) for seat in range(CUSTOMERS * LISTED_BETS))
    await asyncio.gather(*(_bet(client, buyer, PATIENT_S) for buyer in buyers))


@contextmanager
def _cluster(source: str, replicas: int, directory: Path | None) -> Generator[str]:
    """Run a cluster, and yield its addresses. It runs a copy of the app outside of leftfold's
    package, so that the app is treated as a user's code."""
    with (
        tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch,
        chdir(scratch),
    ):
        shutil.copy(source, "venue.py")
        members = Members(Layout.bootstrap(Path.cwd() / "cluster", APP, replicas, 0))
        try:
            for id in members.layout.replicas:
                members.start(id)
            members.wait_ready()
            yield ",".join(f"{host}:{port}" for host, port in members.layout.addresses)
        finally:
            members.kill()


@asynccontextmanager
async def leftfold(
    via: str, replicas: int, clients: int, directory: Path | None
) -> AsyncGenerator[Venue]:
    """Run a cluster with the sportsbook, or with the sale and its worker, as `via` requires."""
    async with AsyncExitStack() as stack:
        module = BOOK if via in BOOK_CALLS else SALE
        addresses = stack.enter_context(_cluster(module.__file__, replicas, directory))
        # The office is a client for setting up and for watching the payments. No buyer uses it.
        office, *buyers_clients = [
            await stack.enter_async_context(Client.connect(addresses)) for _ in range(1 + clients)
        ]
        if via in WEB_BUYERS:
            web = stack.enter_context(web_sidecar(APP, addresses, 0))
            _, port = web.wait_until_ready()["address"]
            call = await stack.enter_async_context(WEB_BUYERS[via](port))
        else:
            call = partial(_call_through, buyers_clients, CLIENT_CALLS[via])
        if via in BOOK_CALLS:
            await _open_book(office)
            yield Venue(call)
        else:
            work = [sys.executable, "-m", "leftfold.tools", "work", APP, "--connect", addresses]
            worker = stack.enter_context(server(tied_to_parent(work), Path.cwd() / "worker.log"))
            venue = Venue(call, office)
            # Make one hold and wait for its payment, to be sure that the worker is running.
            await office.ask(0, SALE.Seat.hold(0))
            if await venue.payment_wait_s() == PATIENT_S:
                raise OperatorError(f"The worker has run no payment.\n{worker.log.read_text()}")
            yield venue


@asynccontextmanager
async def postgresql(directory: Path | None) -> AsyncGenerator[Venue]:
    """Run PostgreSQL with the sale's holds, behind a pool with a timeout. As on leftfold, the holds
    run one at a time: each spends its cost while it has the lock on the show's row."""
    async with (
        postgresql_bank.empty_database(directory) as (url, connection),
        postgresql_bank.pool(url) as execute,
    ):
        await connection.execute(SCHEMA)
        free = asyncio.Semaphore(postgresql_bank.CONNECTIONS)

        async def call(buyer: Buyer, deadline_s: float) -> Outcome:
            try:
                async with asyncio.timeout(POOL_SHARE * deadline_s):
                    await free.acquire()
            except TimeoutError:
                return Outcome.REFUSED
            try:
                await execute("SELECT hold(%s, %s)", (buyer.seat, buyer.cost_us / 1e6))
            finally:
                free.release()
            return Outcome.SERVED

        yield Venue(call)
