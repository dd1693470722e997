"""Plain actors on a real replica, through both clients."""

import asyncio

import pytest
import tally
from plain_bank import Account, Paid, app, richest
from processes.replica import replica

from leftfold import Actor, BlockingClient, Client, Folded, Rejected, UnknownMessage, command


class Stranger(Actor[str]):
    @command
    def greet(self) -> None: ...


@pytest.mark.campaign
def test_the_same_calls_work_in_memory_and_through_both_clients(tmp_path):
    def pay_bob(client):
        alice = client.at(Account, "alice")
        assert alice.deposit(100) == 100
        alice.transfer("bob", 30)
        with pytest.raises(Rejected, match="insufficient funds"):
            alice.transfer("bob", 71)
        assert (alice.balance(), client.at(Account, "bob").balance()) == (70, 30)

    async def deposit(address):
        async with Client.connect(address) as client:
            return await client.ask("alice", Account.deposit(100))

    pay_bob(Folded(app))
    with replica(tmp_path, "plain_bank:app") as running:
        address = f"127.0.0.1:{running.port}"
        with BlockingClient.connect(address) as client:
            pay_bob(client)
        assert asyncio.run(deposit(address)) == 170


@pytest.mark.campaign
def test_the_blocking_client_looks_up_ids_and_survives_a_kill(tmp_path):
    with replica(tmp_path, "plain_bank:app") as running:
        with BlockingClient("127.0.0.1", running.port) as client:
            events = client.events(actor=Account, key="alice", after=None, silence_s=30)
            alice = client.at(Account, "alice")
            assert alice.deposit(100) == 100
            with pytest.raises(UnknownMessage, match=r"has no Stranger\.greet"):
                client.at(Stranger, "x").greet()
            with pytest.raises(UnknownMessage, match="has no Stranger"):
                next(client.events(actor=Stranger, silence_s=30))
            with pytest.raises(UnknownMessage, match="deposit is a command: send it with `ask`"):
                client.query("alice", Account.deposit(1))
            with pytest.raises(Rejected, match="insufficient funds"):
                alice.transfer("bob", 101)
            assert alice.transfer("bob", 30) is None
            event = next(events)
            assert (event.key, event.message) == ("alice", Paid("bob", 30))
        running.kill("logic")
        running.wait_for("ready", generation=2)
        with BlockingClient("127.0.0.1", running.port) as client:
            assert client.query(richest()) == [("alice", 70), ("bob", 30)]
            deposits = client.ask_many(("carol", Account.deposit(1)) for _ in range(5000))
            assert deposits == [*range(1, 5001)]


@pytest.mark.campaign
def test_the_asyncio_client_keeps_call_order_while_it_looks_up_ids(tmp_path):
    async def main(port):
        async with Client("127.0.0.1", port) as client:
            events = client.subscribe(message=Paid, after=None)
            calls = [Account.deposit(10), Account.transfer("bob", 10), Account.deposit(1)]
            replies = await asyncio.gather(*(client.ask("alice", call) for call in calls))
            assert replies == [10, None, 1]
            assert await client.query("bob", Account.balance()) == 10
            assert (await anext(events)).message == Paid("bob", 10)
            await events.aclose()

    with replica(tmp_path, "plain_bank:app") as running:
        asyncio.run(main(running.port))


@pytest.mark.campaign
def test_ask_many_takes_the_commands_of_functions_without_a_key(tmp_path):
    commands = [tally.add(1), tally.add(2), ("sum", tally.Tally.add(3)), tally.Tally.add(4)] * 2

    def summary(replies):
        return [type(reply) if isinstance(reply, Exception) else reply for reply in replies]

    async def main(port):
        async with Client("127.0.0.1", port) as client:
            with pytest.raises(AttributeError, match=r"write `await client\.ask"):
                client.at(tally.Tally, "sum")
            return await client.ask_many(commands)

    with replica(tmp_path, "tally:app") as running:
        with BlockingClient("127.0.0.1", running.port) as client:
            assert summary(client.ask_many(commands)) == [1, 3, 6, TypeError, 7, 9, 12, TypeError]
            assert client.ask_many([tally.add(0)] * 2000) == [12] * 2000
        assert summary(asyncio.run(main(running.port)))[:4] == [13, 15, 18, TypeError]
