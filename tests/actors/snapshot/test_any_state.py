"""Anything that a handler may store survives a snapshot: random values of every type, at any
depth."""

from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal
from uuid import UUID

import attrs
import pytest
from campaign_length import seeds
from hypothesis import given, settings
from hypothesis import strategies as st

from leftfold.actors import App, Command, Context, _native, actor, handler, message, state
from leftfold.actors.errors import SnapshotRefused
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.snapshot import format as records
from leftfold.actors.testing import Folded


class Color(Enum):
    RED = "red"
    BLUE = "blue"


@state
class Part:
    number: int = 0
    text: str = ""
    more: dict[int, "Part"] = attrs.field(factory=dict)


@attrs.frozen
class Seat:
    row: int
    name: bytes


@message(id=1)
class Everything(Command[None]):
    number: int
    real: float
    yes: bool
    text: str
    data: bytes
    day: date
    span: timedelta
    token: UUID
    price: Decimal
    color: Color
    size: Literal["s", "m", 3]
    maybe: int | None
    either: str | int | list[int]
    pair: tuple[int, str]
    many: tuple[bytes, ...]
    seats: dict[tuple[int, str], Seat]
    by_number: dict[int, list[float]]
    by_day: dict[date, Decimal]
    part: Part
    parts: list[Part | None]


@message(id=2)
class Deeper(Command[None]):
    times: int


@actor(id=1, key=int)
class Holder:
    held: Everything | None = None
    part: Part = attrs.field(factory=Part)

    @handler
    def hold(self, command: Everything, context: Context) -> None:
        self.held = command

    @handler
    def nest(self, command: Deeper, context: Context) -> None:
        for _ in range(command.times):
            self.part = Part(1, "", {0: self.part})


app = App(actors=[Holder], name="holders")

INTS = st.integers() | st.integers(-(2**65), 2**65)
STRINGS = st.text(max_size=5)
FLOATS = st.floats(allow_nan=False, allow_infinity=False)
BYTES = st.binary(max_size=5)
DECIMALS = st.decimals(allow_nan=False, allow_infinity=False)
PARTS: Any = st.recursive(
    st.builds(Part, INTS, STRINGS),
    lambda inner: st.builds(Part, INTS, STRINGS, st.dictionaries(INTS, inner, max_size=2)),
    max_leaves=5,
)
VALUES = st.builds(
    Everything,
    number=INTS,
    real=FLOATS,
    yes=st.booleans(),
    text=STRINGS,
    data=BYTES,
    day=st.dates(),
    span=st.timedeltas(timedelta(days=-9999), timedelta(days=9999)),
    token=st.uuids(),
    price=DECIMALS,
    color=st.sampled_from(Color),
    size=st.sampled_from(["s", "m", 3]),
    maybe=st.none() | INTS,
    either=STRINGS | INTS | st.lists(INTS, max_size=3),
    pair=st.tuples(INTS, STRINGS),
    many=st.lists(BYTES, max_size=3).map(tuple),
    seats=st.dictionaries(st.tuples(INTS, STRINGS), st.builds(Seat, INTS, BYTES), max_size=3),
    by_number=st.dictionaries(INTS, st.lists(FLOATS, max_size=2), max_size=3),
    by_day=st.dictionaries(st.dates(), DECIMALS, max_size=2),
    part=PARTS,
    parts=st.lists(st.none() | PARTS, max_size=2),
)


@pytest.mark.long
@pytest.mark.parametrize("run", seeds(1, 5))
@settings(max_examples=50, deadline=None)
@given(values=st.lists(st.tuples(st.integers(-3, 3), VALUES), max_size=4))
def test_random_values_of_every_type_survive_a_snapshot(
    run: int, values: list[tuple[int, Everything]]
) -> None:
    fold = Folded(app)
    for key, value in values:
        fold.ask(key, value)
    restored = Machine.restore(app, None, 1, list(fold.machine.snapshot()))

    for key, _ in values:
        assert restored.instance(Holder, key) == fold.actor(Holder, key)
    assert restored.state_digest() == fold.machine.state_digest()
    fold.check_replay()


def test_state_nested_deeper_than_any_command_survives_a_snapshot() -> None:
    fold = Folded(app, strict=False)
    commands = _native.DEPTH_MAX * 3 // 800
    for _ in range(commands):
        fold.ask(1, Deeper(100))
    chunks = list(fold.machine.snapshot())
    restored = Machine.restore(app, None, 1, chunks)
    part, depth = restored.instance(Holder, 1).part, 0
    while part.more:
        part, depth = part.more[0], depth + 1

    assert depth == commands * 100
    assert list(restored.snapshot()) == chunks


@pytest.mark.parametrize("garbage", [b"", b"\xc1", b"\x93\x01\x02\x03", b"\x91\xc4"])
def test_a_snapshot_with_a_corrupt_build_record_is_refused(garbage: bytes) -> None:
    fold = Folded(app)
    fold.apply(EntryKind.UPGRADE, BuildRecord("a", 3).encode())
    rest = [
        bytes(record)
        for kind, record, _ in records.split(fold.machine.snapshot())
        if kind not in (records.Kind.BUILD, records.Kind.END)
    ]
    content = b"".join([records.record(records.Kind.BUILD, garbage), *rest])
    with pytest.raises(SnapshotRefused, match="BUILD"):
        Machine.restore(app, None, 1, [content])
