"""The latest release and the current code write the same bytes for the same messages."""

import sys

import pytest
from test_mixed import environment, release  # noqa: F401 (a fixture)
from test_older_readers import printed

PROGRAM = """
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from pydantic import BaseModel, Field

from leftfold import Actor, App, Folded, command, event
from leftfold.actors.protocol import slot_layout as slots
from leftfold.actors.testing import SESSION
from leftfold.runtime.client.codec import call

@dataclass
class Line:
    price: Decimal
    at: datetime

class Item(BaseModel):
    sku: str = Field(alias="SKU")
    price: Decimal = Decimal(0)
    data: Any = None

class Order(BaseModel):
    at: datetime
    items: list[Item]
    note: str | None = None

NOON = datetime(2026, 12, 24, 12, 0, 0, 5)
ZONES = None, UTC, timezone(timedelta(hours=-3)), ZoneInfo("Europe/Oslo"), ZoneInfo("Europe/London")
TIMES = [NOON.replace(tzinfo=zone) for zone in ZONES]
PRICES = [*map(Decimal, ["0", "-1.10", "1E+3", "1E-30", "123456789012345678901234567890.5"])]
UNTYPED = [None, True, -1, 2**70, 0.5, "é", b"a", (1, 2), {3}, {1: [{}]}, date.min, UUID(int=1)]
UNTYPED += [timedelta(1), *TIMES, *PRICES, PRICES * 40]
ITEMS = [Item(SKU="a"), *(Item(SKU="b", price=price, data=price) for price in PRICES)]
VALUES = {
    "records": [[Line(price, at) for price in PRICES] for at in TIMES],
    "model": [Order(at=at, items=ITEMS) for at in TIMES] + [Order(at=NOON, items=[], note=None)],
    "untyped": UNTYPED,
}

@event
class Seen:
    value: list[Line] | None = None
    order: Order | None = None
    data: Any = None

class Desk(Actor[str], emits=[Seen]):
    @command
    def records(self, value: list[Line]) -> list[Line]:
        self.context.emit(Seen(value=value))
        return value

    @command
    def model(self, value: Order) -> Order:
        self.context.emit(Seen(order=value))
        return value

    @command
    def untyped(self, value: Any) -> Any:
        self.context.emit(Seen(data=value))
        return value

fold = Folded(App(actors=[Desk], datetimes="as_sent"), strict=False)
fold.ask("a", Desk.untyped(None))
messages = [getattr(Desk, name)(value) for name in VALUES for value in VALUES[name]]
for number, message in enumerate(messages, 2):
    id, body = fold.app.encode(message)
    slot = slots.padded(slots.pack_command(id, SESSION, number, 1, b"a", body))
    entry = fold.machine.state.index + 1, fold.time_ns, slots.EntryKind.COMMANDS, slot
    with fold.machine.turn():
        *events, reply = slots.slots_of(fold.machine.apply_entry(*entry))
    length, *_, status, _ = slots.REPLY.unpack_from(reply)
    assert status == slots.Status.OK, reply
    (emitted,) = events
    print("request", call("a", message).body.hex())
    print("event", emitted[slots.EVENT.size : slots.EVENT.unpack_from(emitted)[0]].hex())
    print("reply", reply[slots.REPLY.size : length].hex())
"""


@pytest.mark.long
def test_requests_events_and_replies_keep_their_bytes(release, tmp_path):  # noqa: F811
    (tmp_path / "desk.py").write_text(PROGRAM)
    old, new = (
        printed(sys.executable, "-c", "import desk", cwd=tmp_path, env=environment(code))
        for code in (release, None)
    )
    assert len(old.splitlines()) > 100
    assert new.splitlines() == old.splitlines()
