"""`Folded`, `FoldedClient` and the two Python clients: queries, events and pending effects."""

import asyncio
from itertools import islice

from leftfold.testing import FoldedClient

from ..findings import expect
from ..programs import DEADLINE_S
from ..routes import later_type
from ..values import source
from .registry import expected_events, reader


@reader("Folded", in_process=1)
def _folded(world):
    model, scenario = world.model, world.scenario
    world.check_queries(world.python_query(scenario.query))
    expect(
        "events",
        [(e.actor.__name__, e.key, source(e.message), e.to and [*e.to]) for e in scenario.events],
        [
            (event.actor.name, event.key, source(event.message), event.audience)
            for event in expected_events(world, as_emitted=True)
        ],
    )
    pending = []
    for call in model.waiting:
        actor = model.actors[call.actor]
        type_ = later_type(actor, actor.fields[call.field], call.route)
        pending.append(source(type_.of(call.value, call.ending)))
    expect("effects", sorted(map(source, scenario.effects)), sorted(pending))
    if world.case.seed % 3 == 2:
        with world.checking("FoldedClient"):
            _check_folded_client(world)


@reader("check_replay", in_process=0.5)
def _check_replay(world):
    world.scenario.check_replay(every=3)


def _check_subscriptions(world, caller, take):
    """`take` returns so many events of an actor class."""
    for actor in world.model.actors:
        events = [e for e in expected_events(world, caller=caller) if e.actor is actor]
        shown = take(world.evaluate(actor.name), len(events))
        expect(
            "events",
            [(event.key, source(event.message)) for event in shown],
            [(event.key, source(event.message)) for event in events],
        )


@reader("blocking client", replicas=1)
def _blocking(world):
    """Its queries have been checked after every step."""
    events = lambda cls: world.blocking.events(actor=cls, silence_s=DEADLINE_S)
    _check_subscriptions(world, world.blocking.caller, lambda cls, n: [*islice(events(cls), n)])


def _check_asyncio(world, run):
    """`run` awaits a function of the client."""
    query = lambda *request: run(lambda client: client.query(*request))
    world.check_queries(world.python_query(query))

    async def take(client, cls, count):
        async with asyncio.timeout(DEADLINE_S):
            events = aiter(client.subscribe(actor=cls))
            return [await anext(events) for _ in range(count)]

    _check_subscriptions(world, None, lambda cls, n: run(lambda client: take(client, cls, n)))


@reader("asyncio client", replicas=1)
def _asyncio(world):
    _check_asyncio(world, world.in_asyncio)


def _check_folded_client(world):
    client = FoldedClient(world.scenario)
    with asyncio.Runner() as runner:
        _check_asyncio(world, lambda use: runner.run(use(client)))
