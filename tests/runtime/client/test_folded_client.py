"""`FoldedClient` takes the calls of `Client`, and gives the results that a replica does."""

import asyncio
import inspect
from contextlib import aclosing

import pytest
from chat_rooms import Room, Said, announce, app
from processes.replica import DEADLINE_S, replica

from leftfold import Client, Folded, outcomes_of
from leftfold.testing import FoldedClient


@pytest.mark.parametrize("name", [name for name in vars(FoldedClient) if name[0] != "_"])
def test_a_method_has_the_parameters_of_the_clients(name):
    def parameters(cls):
        signature = inspect.signature(getattr(cls, name))
        return [(each.name, each.kind, each.default) for each in signature.parameters.values()]

    assert parameters(FoldedClient) == parameters(Client)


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
        await note(client.query("a", Room.length()))
        await note(client.ask("a", Room.say("one")))
        await note(client.ask("a", Room.say("anonymous"), caller=""))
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


@pytest.mark.campaign
def test_it_agrees_with_a_client_of_a_replica(tmp_path):
    with replica(tmp_path, "chat_rooms:app") as running:
        real = asyncio.run(transcript(Client.connect(f"127.0.0.1:{running.port}", caller="ann")))

    assert real[:3] == ["NoSuchActor", 1, "Forbidden"]
    assert asyncio.run(transcript(FoldedClient(Folded(app), caller="ann"))) == real
