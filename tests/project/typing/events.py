"""Clients as a program uses them; both type checkers must know what they return."""

from typing import Any, assert_type

from leftfold import BlockingClient, Client, ClusterPosition, Event, Unknown
from leftfold.actors.examples.ledger import Account, Balance, Changed, Held, PayIn


def follow(client: BlockingClient) -> None:
    """`event.message` has the class that was asked for."""
    for event in client.events(message=Changed, actor=Account, key="a"):
        assert_type(event, Event[Changed])
        cents: str = event.message.cents  # type: ignore[assignment]  # pyright: ignore[reportAssignmentType]
        print(cents)
    for any_event in client.events(actor=Account):
        assert_type(any_event.message, Any)
        note(any_event)


def note(event: Event) -> None:
    """Without a class, an event may have any message."""
    assert_type(event.message, Any)


async def ask(client: Client) -> None:
    """The state, and then its changes."""
    try:
        assert_type(await client.ask("a", PayIn(5)), Balance)
    except Unknown as unknown:
        await client.resolve(unknown)
    balance, position = await client.query_with_position("a", Held())
    assert_type(balance, Balance)
    assert_type(position, ClusterPosition)
    async for event in client.subscribe(message=Changed, actor=Account, after=position):
        assert_type(event.message, Changed)
    message = (await anext(client.subscribe(message=(Changed, Balance)))).message
    if isinstance(message, Changed):
        assert_type(message, Changed)
