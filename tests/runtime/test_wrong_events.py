"""Each reader can get past an event with a wrong value, which an older cluster version has committed."""

from types import SimpleNamespace

import pytest

from leftfold import Actor, App, Folded, Unreadable, command, event
from leftfold.actors.protocol.slot_layout import HEADER, SlotType, events_of
from leftfold.actors.testing import slots_of
from leftfold.runtime.client.codec import EventFilter
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.streams.records import EventRecords
from leftfold.runtime.web.http.server_sent_events import GAP, ServerSentEvents
from leftfold.runtime.web.messages.exposure import Exposure


@event(id=1, web=True, needs_key=False)
class Paid:
    customer: str


class Till(Actor[str], id=1, allow="anyone"):
    @command(id=2)
    def pay(self, customer: str | None) -> None:
        self.context.emit(Paid(customer))


app = App(actors=[Till])


@pytest.fixture
def run() -> bytes:
    """The slots of a wrong event at 3.0.1, and of a right one."""
    fold = Folded(app, rules=10, strict=False)
    fold.at(Till, "a").pay(None)
    fold.at(Till, "a").pay("ann")
    slots = (slot for entry in fold.log for slot in slots_of(entry.egress))
    return b"".join(slot for slot in slots if slot[4] == SlotType.EVENT)


def as_frames(run: bytes) -> bytes:
    return b"".join(slot[: HEADER.unpack_from(slot)[0]] for slot in slots_of(run))


def test_a_subscriber_is_told_how(run):
    events = EventFilter.of(Till, None, Paid).events(frames.Decoder().receive(as_frames(run)))

    with pytest.raises(Unreadable, match=r"wrong value.*`after=error\.position`") as raised:
        next(events)
    assert raised.value.position == (3, 0, 1)


def test_server_sent_events_have_a_gap(run):
    warnings = []
    gate, link = SimpleNamespace(exposure=Exposure(app)), SimpleNamespace(cluster="0" * 32)
    api = ServerSentEvents(gate, link, feed=None, reader_checks=None, warn=warnings.append)

    gap, later = api._texts(as_frames(run)).split(GAP)

    assert gap == b"id: 00000000:3.0.1\n" and b'"customer":"ann"' in later
    assert "Paid of entry 3" in warnings[0] and "$.customer" in warnings[0]


def test_an_exporter_writes_it_as_stored_or_is_told_how(run):
    wrong, _ = events_of(run)

    assert EventRecords(app)(wrong).value == b'{"customer":null}'
    with pytest.raises(OperatorError, match=r"Paid holds a wrong value.*--after 3\.0\.1"):
        EventRecords(app, str)(wrong)
