"""`FoldedClient` takes the calls of `Client`, and gives the results that a replica does."""

import asyncio
import inspect
from contextlib import aclosing

import pytest
from chat_rooms import Room, Said, announce, app
from processes.replica import DEADLINE_S, replica

from leftfold import Client, Folded, Rejected, Unknown, outcomes_of
from leftfold.testing import FoldedClient

METHODS = [
    name for name, value in vars(Client).items() if name[0] != "_" and inspect.isfunction(value)
]


@pytest.mark.parametrize("name", METHODS)
def test_a_method_has_the_parameters_of_the_clients(name):
    def parameters(cls):
        signature = inspect.signature(getattr(cls, name))
        return [(each.name, each.kind, each.default) for each in signature.parameters.values()]

    assert parameters(FoldedClient) == parameters(Client)


def test_a_command_whose_reply_is_lost_runs_once_and_can_be_resolved():
    async def lost(client, text):
        client.lose_next_reply()
        with pytest.raises(Unknown) as raised:
            await client.ask("a", Room.say(text))
        return raised.value

    async def main(client):
        accepted, rejected = await lost(client, "one"), await lost(client, "")
        assert await client.ask("a", Room.say("two")) == 2
        assert await client.resolve(accepted) == 1
        with pytest.raises(Rejected):
            await client.resolve(rejected.request)
        with pytest.raises(ValueError, match="already resolved"):
            await client.resolve(accepted)

    asyncio.run(main(FoldedClient(Folded(app), caller="ann")))


def test_a_stopped_stream_reads_no_more_of_its_input():
    async def main(client):
        replies = client.ask_many([("a", Room.say("again"))] * 3)
        assert await anext(aiter(replies)) == 1
        assert await replies.stop() == []
        assert await client.query("a", Room.length()) == 1

    asyncio.run(main(FoldedClient(Folded(app), caller="ann")))


async def transcript(client):
    seen = []

    async def note(call):
        seen.extend(await asyncio.gather(call, return_exceptions=True))

    async def read(events, count):
        async with aclosing(events):
            for _ in range(count):
                event = await anext(events)
                seen.append((event.key, event.message))

    async with asyncio.timeout(DEADLINE_S), client:
        with pytest.raises(TypeError, match=r"pass ClusterPosition\.parse"):
            client.subscribe(after=f"{'0' * 32}:7.0.1")
        await note(client.query("a", Room.length()))
        await note(client.ask("a", Room.say("one")))
        await note(client.ask("a", Room.say("anonymous"), caller=""))
        with pytest.raises(TypeError, match="caller=None would run as"):
            await client.ask("a", Room.say("nobody"), caller=None)
        with pytest.raises(TypeError, match="caller=None would run as"):
            await client.ask_many([("a", Room.say("nobody"))], caller=None)
        await note(client.ask("a" * 5000, Room.say("long")))
        await note(client.ask("a", Room.length()))
        await note(client.query("a", Room.say("read")))
        _, position = await client.query_with_position("a", Room.length())
        from_now = client.subscribe(actor=Room, after=None)
        batch = [("a", Room.say(text)) for text in ("", "bug", "two")]
        batch += [("b", Room.say(f"for {name}", [name])) for name in ("bob", "ann")]
        batch += [announce("all"), (7, Room.say("wrong key")), ("a", Room.say(7))]
        batch += [("a", Room.say("\ud83d")), ("\ud83d", Room.say("half an emoji"))]
        seen += await asyncio.create_task(client.ask_many(batch))
        seen += [reply async for reply in client.ask_many(batch)]
        with pytest.raises(ZeroDivisionError) as raised:
            await client.ask_many(("a", Room.say(str(1 // count))) for count in (1, 0))
        seen += outcomes_of(raised.value)

        await read(from_now, 3)
        await read(client.subscribe(actor=Room, key="b", all_private=True), 3)
        await read(client.subscribe(message=Said, after=position), 2)
        await read(client.subscribe(), 1)
    await note(client.ask("a", Room.say("late")))
    return [type(each).__name__ if isinstance(each, Exception) else each for each in seen]


@pytest.mark.long
def test_it_agrees_with_a_client_of_a_replica(tmp_path):
    with replica(tmp_path, "chat_rooms:app") as running:
        real = asyncio.run(transcript(Client.connect(f"127.0.0.1:{running.port}", caller="ann")))

    assert real[:3] == ["NoSuchActor", 1, "Forbidden"]
    assert asyncio.run(transcript(FoldedClient(Folded(app), caller="ann"))) == real
