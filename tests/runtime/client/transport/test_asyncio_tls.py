"""The asyncio client's own TLS carries any amount of data, and paces its handshakes."""

import asyncio
from itertools import groupby

import pytest
import uvloop
from harnesses.gateway_thread import Fold, RunningGateway
from services.certificates import Authority

from leftfold import Client
from leftfold.actors.ledger import Deposit, app
from leftfold.runtime.client.reconnecting.asyncio_lookout import HANDSHAKES_PER_TURN_MAX, Watcher
from leftfold.runtime.gateway.tls import client_context


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"), "ours").issue("gateway", "127.0.0.1")


@pytest.fixture
def connect(files):
    with RunningGateway(Fold(app), tls=client_context(files)) as served:
        yield lambda: Client(served.host, served.port, authority=files.authority, connect_s=60)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_many_records_in_both_directions_survive_a_lost_connection(connect, run):
    async def deposit_all():
        balances = []
        async with connect() as client:
            async for reply in client.ask_many(("bank", Deposit("alice", 1)) for _ in range(5000)):
                balances.append(reply.cents)
                if len(balances) == 100:
                    client._link.transport.abort()
        return balances

    assert run(deposit_all()) == list(range(1, 5001))


def test_the_clients_of_one_loop_begin_a_few_handshakes_in_each_turn(connect, monkeypatch):
    turn, turns_of_attempts, attempt = 0, [], Watcher._connect

    def counted(*arguments):
        turns_of_attempts.append(turn)
        return attempt(*arguments)

    async def open_and_close():
        async with connect():
            pass

    async def open_all():
        nonlocal turn
        opening = asyncio.gather(*(open_and_close() for _ in range(3 * HANDSHAKES_PER_TURN_MAX)))
        while len(turns_of_attempts) < 3 * HANDSHAKES_PER_TURN_MAX:
            turn += 1
            await asyncio.sleep(0)
        await opening

    monkeypatch.setattr(Watcher, "_connect", counted)
    asyncio.run(open_all())

    assert max(len([*same]) for _, same in groupby(turns_of_attempts)) == HANDSHAKES_PER_TURN_MAX
