"""A client that has only the message classes asks the replica to check a key's type."""

import asyncio
from collections.abc import Iterator

import pytest
from harnesses.gateway_thread import Fold, RunningGateway

from leftfold import BlockingClient, Client, Command, message
from leftfold.actors import ledger
from leftfold.actors.limits import Limits
from leftfold.actors.machine.requests import system
from leftfold.actors.message import message_id
from leftfold.actors.protocol.slot_layout import SlotType, Status
from leftfold.actors.system_messages.system_requests import CheckKey
from leftfold.runtime.client.errors import BadRequest
from leftfold.runtime.client.refusals import NOT_READY
from leftfold.runtime.client.session import Session
from leftfold.runtime.protocol import client_frames as frames


@message(id=message_id(ledger.Deposit) or 0)
class Deposit(Command[ledger.Balance]):
    account: str
    cents: int


@message(id=message_id(ledger.BalanceOf) or 0)
class BalanceOf(Command[ledger.Balance]):
    account: str


@pytest.fixture
def served() -> Iterator[RunningGateway]:
    with RunningGateway(
        Fold(ledger.app, Limits(session_window=4)), window=4, linger_ns=10**8
    ) as served:
        yield served


def test_a_key_of_the_wrong_type_is_refused_and_the_client_continues(
    served: RunningGateway,
) -> None:
    with BlockingClient(served.host, served.port) as client:
        for cents in range(1, 7):
            with pytest.raises(BadRequest, match="Ledger, whose keys are str, not int"):
                client.ask(5, Deposit("ann", 1))
            client.ask("bank", Deposit("ann", 1))
            with pytest.raises(BadRequest, match="not bytes"):
                client.query(b"bank", BalanceOf("ann"))
            assert client.query("bank", BalanceOf("ann")).cents == cents


def test_commands_keep_their_order(served: RunningGateway) -> None:
    async def run() -> None:
        async with Client(served.host, served.port) as client:
            asked = [client.ask(key, Deposit("ann", 1)) for key in ("bank", 5) * 9]
            outcomes = await asyncio.gather(*asked, return_exceptions=True)
        assert [getattr(outcome, "cents", 0) for outcome in outcomes[::2]] == list(range(1, 10))
        assert all(isinstance(outcome, BadRequest) for outcome in outcomes[1::2])

    asyncio.run(run())


def test_an_older_replica_gets_the_command_unchecked(
    served: RunningGateway, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(system.QUERIES, CheckKey)
    with BlockingClient(served.host, served.port) as client:
        assert client.ask("bank", Deposit("ann", 1)).cents == 1


def test_the_key_check_is_repeated_until_the_command_is_sent() -> None:
    session, welcome = Session(), frames.Welcome(1, b"c" * 16, 4096, 4, 1)
    session.connected(welcome)
    session.outgoing()
    session.receive(frames.Reply(0, session.id, 0, 1, 0, Status.OK, b""))
    session.command(1, b"a", b"", lambda *_: None, 0, "str")
    assert session.outgoing()[4] == SlotType.QUERY and not session.outgoing()
    session.receive(frames.Refused(NOT_READY, SlotType.QUERY, session.id, 1, ""))
    session.retry()
    assert session.outgoing()[4] == SlotType.QUERY
    for first in (SlotType.QUERY, SlotType.COMMAND):
        session.disconnected()
        session.connected(welcome)
        assert session.outgoing()[4] == first
        session.receive(frames.Answer(0, session.id, 3, 1, 0, Status.OK, b""))
        session.outgoing()
