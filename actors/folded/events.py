"""The events that `Folded`, the test harness for apps, collects. They are decoded as a subscriber
would decode them."""

from typing import Any

from attrs import field, frozen

from ...runtime.client.codec import Event as ClientEvent
from ...runtime.client.positions import position_in
from ..access.private_events import decode_audience, is_from_class, sender_in
from ..app import App
from ..fields.text_keys import Key
from ..protocol.slot_layout import parse_event

CLUSTER = b"the tests' own \x02"
"""The id of the cluster in the position of each event."""


@frozen
class Event(ClientEvent[Any]):
    """An event as a subscriber sees it, and also its actor's class and its audience."""

    position: Any
    time_ns: int
    actor: type  # pyright: ignore[reportGeneralTypeIssues]  # attrs uses the order given here.
    key: Key
    message: Any
    to: tuple[str, ...] | None = None
    """The callers who may receive it; None if it is public. With `audience="current"` it is empty."""
    is_from_class: bool = field(default=False, kw_only=True, eq=False, repr=False)
    stored_sender: str | None = field(default=None, kw_only=True, eq=False, repr=False)
    actor_type: int = field(default=0, kw_only=True, eq=False, repr=False)
    message_id: int = field(default=0, kw_only=True, eq=False, repr=False)
    body: bytes = field(default=b"", kw_only=True, eq=False, repr=False)
    version: int = field(default=0, kw_only=True, eq=False, repr=False)


def decode_event(app: App, slot: bytes) -> Event:
    """Decode an event that the machine has written."""
    position, time_ns, actor_type, key, tag, version, body, audience = parse_event(slot)
    return Event(
        position=position_in(CLUSTER, position),
        time_ns=time_ns,
        actor=app.actor_types[actor_type].cls,
        key=app.decode_key(actor_type, key),
        message=app.decode(tag, body, version),
        to=decode_audience(audience),
        is_from_class=is_from_class(audience),
        stored_sender=sender_in(audience),
        actor_type=actor_type,
        message_id=tag,
        body=bytes(body),
        version=version,
    )
