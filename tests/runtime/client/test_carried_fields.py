"""An older client sends back the fields that its classes lack, and shows them nowhere."""

import copy
import dataclasses
import gc
import struct
from dataclasses import dataclass
from itertools import count
from typing import Annotated

import attrs
import msgspec
import pytest

from leftfold import Actor, App, Command, Folded, Was, command, message, state
from leftfold.actors.codec.integers import decode_any, encode
from leftfold.actors.message import message_id
from leftfold.actors.protocol.rules import CARRIED_FIELDS_IGNORED, NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.client import carried_fields, codec, record_notes
from leftfold.runtime.client.callers import request_for
from leftfold.runtime.client.codec import Codec
from leftfold.runtime.protocol.client_frames import EventFrame

IDS = count(9_300)
SENT = {"street": "Mian", "flat": "4b", "floors": [1, {"lift": 1 << 70}]}
CORRECTED = SENT | {"street": "Main"}
KINDS = {
    "dataclass": dataclass,
    "frozen, with slots": dataclass(frozen=True, slots=True),
    "attrs": attrs.frozen,
    "state": state,
}


def address_class(decorate=dataclass):
    return decorate(type("Address", (), {"__annotations__": {"street": str}}))


class Wire:
    """A reply and a command whose field `value` has one type."""

    def __init__(self, hint):
        fields = {"__annotations__": {"value": hint}}
        self.reply = message(id=next(IDS))(type("Reply", (), {**fields}))
        self.command = message(id=next(IDS))(type("Save", (Command,), {**fields}))
        self.codec = Codec()

    def read(self, plain):
        """C decodes what it can, as it does with a reply."""
        body = encode({"value": plain})
        frame = EventFrame(message_id(self.reply), (1, 0, 0), 1, 0, b"a", body)
        (event,) = codec.EventFilter.of(None, None, self.reply).events([frame])
        return event.message.value

    def send(self, value):
        """The first request of a class is encoded in Python, and the next ones by its route."""
        first, second = (self.codec.request("a", self.command(value), False) for _ in range(2))
        assert first.body == second.body
        return decode_any(second.body)["value"]


@pytest.mark.parametrize("decorate", KINDS.values(), ids=KINDS)
def test_they_return_with_the_record_and_show_nowhere(decorate):
    cls = address_class(decorate)
    wire, own = Wire(cls), cls("Mian")
    assert wire.send(own) == {"street": "Mian"}

    address = wire.read(SENT)

    assert type(address) is cls and address == own and repr(address) == repr(own)
    assert getattr(address, "__dict__", None) == getattr(own, "__dict__", None)
    assert msgspec.json.encode(address) == b'{"street":"Mian"}'
    assert wire.send(address) == SENT
    assert wire.send(own) == {"street": "Mian"}


@pytest.mark.parametrize("decorate", KINDS.values(), ids=KINDS)
def test_they_survive_every_kind_of_copy(decorate):
    cls = address_class(decorate)
    wire = Wire(cls)
    address = wire.read(SENT)
    replace = attrs.evolve if attrs.has(cls) else dataclasses.replace

    for change in replace, copy.replace:
        assert wire.send(change(change(address, street="M"), street="Main")) == CORRECTED
    assert wire.send(copy.copy(address)) == wire.send(copy.deepcopy([address])[0]) == SENT


def test_they_do_not_pass_to_another_class():
    other = address_class()
    address = Wire(address_class()).read(SENT)
    assert Wire(other).send(other(**vars(address))) == {"street": "Mian"}


def test_a_call_for_a_caller_carries_them_too():
    cls = address_class()
    wire = Wire(cls)
    request_for(wire.codec, "ann", "a", wire.command(cls("Main")), False)
    command = wire.command(wire.read(SENT))
    for _ in range(2):
        assert b"flat" in request_for(wire.codec, "ann", "a", command, False).body


@dataclass(frozen=True)
class Line:
    item: Annotated[int, Was("sku")]


@dataclass(frozen=True)
class Gift:
    item: int


@dataclass
class Order:
    lines: list[Line]
    by_name: dict[str, tuple[int, Line | None]]
    extras: frozenset[Line]
    either: list[Line | Gift]


@dataclass
class SortedOrder:
    lines: list[Line]

    def __post_init__(self):
        self.lines.sort(key=lambda line: line.item)


def lines(*items):
    return [{"sku": item, "size": -item} for item in items]


def untagged(value):
    """A member of any union is written with its tag, wherever it is."""
    if isinstance(value, dict):
        return {name: untagged(item) for name, item in value.items() if name != "$type"}
    return [*map(untagged, value)] if isinstance(value, list) else value


def test_each_record_keeps_its_own_at_any_depth():
    wire = Wire(Order)
    either = [{"$type": "Gift", "item": 1, "wrap": True}, {"$type": "Line"} | lines(1)[0]]
    sent = {
        "lines": lines(1, 2, 3),
        "by_name": {"a": [1, None], "b": [2, lines(7)[0]]},
        "extras": lines(*range(20)),
        "either": either,
        "note": "new",
    }
    order = wire.read(sent)
    order.lines = [order.lines[2], Line(4), order.lines[0]]

    returned = untagged(wire.send(order))

    returned["extras"].sort(key=lambda line: line["sku"])
    assert returned == untagged(sent) | {"lines": [*lines(3), {"sku": 4}, *lines(1)]}


def test_a_hook_that_reorders_records_mixes_nothing_up():
    wire = Wire(SortedOrder)
    order = wire.read({"lines": lines(3, 1, 2)})
    assert untagged(wire.send(SortedOrder(order.lines)))["lines"] == lines(1, 2, 3)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("decorate", KINDS.values(), ids=KINDS)
def test_a_note_ends_with_its_record(decorate):
    cls = address_class(decorate)
    wire = Wire(cls)
    kept = wire.read(SENT)
    gc.collect()
    before = len(carried_fields._notes._notes)

    for _ in range(3 * record_notes.HELD_MIN):
        wire.read({"street": "Other", "flat": "1"})
        assert wire.send(cls("New")) == {"street": "New"}

    assert len(carried_fields._notes._notes) <= before + record_notes.HELD_MIN + 1
    assert wire.send(kept) == SENT


@dataclass
class Narrow:
    street: str


@dataclass
class Renamed:
    street: str
    unit: Annotated[str, Was("flat")] = ""


def reply_to(body, stored, rules=NEWEST):
    """What a cluster whose command takes the class `stored` answers to this body."""

    class Customer(Actor[str]):
        @command
        def save(self, value: stored) -> str:
            return repr(value)

    fold, usual = Folded(App(actors=[Customer]), rules=rules), Customer.save(stored(""))
    fold.ask("a", usual)
    slot = fold.slot("a", usual)
    slot = slot[: slot.index(b"\x81\xa5value")] + body
    slot = struct.pack("<I", len(slot)) + slot[4:]
    return bytes(fold.apply(EntryKind.COMMANDS, slot + bytes(-len(slot) % 8)))


def test_a_build_takes_those_that_it_has_and_ignores_the_others():
    wire = Wire(address_class())
    body = wire.codec.request("a", wire.command(wire.read(SENT)), False).body

    assert b"Renamed(street='Mian', unit='4b')" in reply_to(body, Renamed)
    assert b"Narrow(street='Mian')" in reply_to(body, Narrow)
    assert b"no field value.flat" in reply_to(body, Narrow, CARRIED_FIELDS_IGNORED - 1)


def test_a_field_that_its_sender_knows_is_still_refused_beside_them():
    @dataclass
    class Newer:
        street: str
        flat: str

    wire = Wire(Newer)
    body = wire.codec.request("a", wire.command(wire.read(SENT)), False).body

    assert b"no field value.flat" in reply_to(body, Narrow)
