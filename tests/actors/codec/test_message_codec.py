"""The C codec matches msgspec in bytes and types for plain messages, or falls back to msgspec."""

import gc
import math
import random
import sys
from itertools import pairwise
from typing import Annotated, Any, Literal

import attrs
import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from leftfold import Actor, App, Folded, command, event, timer
from leftfold.actors import Command, _native, message
from leftfold.actors.codec.integers import encode_64_bits
from leftfold.actors.codec.message_codec import codec_for


@message(id=1)
class Everything:
    number: int
    text: str
    yes: bool
    real: float
    data: bytes
    maybe: int | None = None
    some: bytes | int | None = 0


@message(id=2)
class Short(Command[None]):
    a: str
    b: int


@message(id=3)
class Nothing:
    pass


@message(id=4)
class Ranged:
    a: Annotated[int, msgspec.Meta(ge=0)]


@message(id=5)
class Chosen:
    a: Literal["x", "y"]


@message(id=6)
class Listed:
    a: set[int]


@message(id=7)
class Either:
    a: int | float


@message(id=8)
class Validated:
    a: int = attrs.field(validator=attrs.validators.ge(0))


@message(id=9)
class Hooked:
    a: int

    def __attrs_post_init__(self) -> None:
        pass


@message(id=10)
class LongNamed:
    a_name_that_is_longer_than_thirty_one_bytes: int


@message(id=11)
class Rows:
    rows: list[list[bytes]]
    numbers: list[int | None] = attrs.Factory(list)
    real: float = 0.5


@attrs.define(weakref_slot=False)
class Base:
    a: list[int]


@message(id=12)
class Inheriting(Base):
    b: int


def codec(cls: type) -> _native.MessageCodec:
    result = codec_for(cls)
    assert result is not None
    return result


def msgspec_decode(cls: type, body: bytes) -> Any:
    try:
        return msgspec.msgpack.Decoder(cls).decode(body)
    except Exception:  # noqa: BLE001 (any error means an invalid body)
        return None


def identical(left: Any, right: Any) -> bool:
    """Whether all fields have equal values and the same types. NaN equals NaN."""
    for name in (field.name for field in attrs.fields(type(left))):
        a, b = getattr(left, name), getattr(right, name)
        if type(a) is not type(b) or repr(a) != repr(b):
            return False
    return type(left) is type(right)


INTS = st.integers(-(1 << 65), 1 << 65) | st.sampled_from(
    [sign * (1 << bits) + step for sign in (1, -1) for bits in range(65) for step in (-1, 0, 1)]
)
STRINGS = st.text(max_size=40) | st.sampled_from(
    ["x" * 31, "x" * 32, "é" * 128, "x" * 255, "x" * 256]
)
BYTES = st.binary(max_size=40) | st.sampled_from([bytes(255), bytes(256), bytes(600)])
VALUES = st.one_of(
    INTS, STRINGS, BYTES, st.booleans(), st.floats(), st.none(), st.lists(st.integers(), max_size=2)
)


@pytest.mark.long
@settings(max_examples=500, deadline=None)
@given(
    number=INTS,
    text=STRINGS,
    yes=st.booleans(),
    real=st.floats(),
    data=BYTES,
    maybe=st.none() | INTS,
    some=st.none() | INTS | BYTES,
)
def test_every_value_is_encoded_and_decoded_like_msgspec(**values: Any) -> None:
    original = Everything(**values)
    try:
        expected = encode_64_bits(original)
    except OverflowError:
        assert codec(Everything).encode(original) is None
        return
    written = codec(Everything).encode(original)
    assert (
        written == expected
        or (written is None and len(expected) > 100)
        or (written is None and any(type(v) is int and v >= 1 << 63 for v in values.values()))
    )
    decoded = codec(Everything).decode(expected)
    if math.isfinite(original.real):
        assert decoded is not None and identical(decoded, msgspec_decode(Everything, expected))
    else:
        assert decoded is None  # Python decides whether the type allows it.


@settings(max_examples=500, deadline=None)
@given(values=st.lists(VALUES, min_size=7, max_size=7))
@example(values=["\ud800", True, 1, 1, "", 2.0, 1])
def test_wrong_types_encode_like_msgspec_or_fall_back(values: list[Any]) -> None:
    original = Everything(*values)
    try:
        expected = encode_64_bits(original)
    except Exception:  # noqa: BLE001 (surrogates, or numbers beyond 64 bits)
        assert codec(Everything).encode(original) is None
        return
    assert codec(Everything).encode(original) in (expected, None)


def test_integer_width_boundaries_match_msgspec() -> None:
    for bits in range(64):
        for number in (s * (1 << bits) + d for s in (1, -1) for d in (-1, 0, 1)):
            original = Short("x", number)
            expected = encode_64_bits(original) if -(1 << 63) <= number < 1 << 63 else None
            assert codec(Short).encode(original) == expected
            assert expected is None or codec(Short).decode(expected).b == number


NAMES = ["number", "text", "yes", "real", "data", "maybe", "some"]


@pytest.mark.long
@settings(max_examples=500, deadline=None)
@given(
    fields=st.dictionaries(st.sampled_from([*NAMES, "other"]), VALUES, min_size=5)
    | st.lists(VALUES, max_size=3)
    | VALUES,
    trailing=st.sampled_from([b"", b"", b"\0"]),
)
def test_arbitrary_bodies_decode_like_msgspec_or_fall_back(fields: Any, trailing: bytes) -> None:
    try:
        body = msgspec.msgpack.encode(fields) + trailing
    except Exception:  # noqa: BLE001 (as above)
        return
    decoded = codec(Everything).decode(body)
    expected = msgspec_decode(Everything, body)
    assert decoded is None or (expected is not None and identical(decoded, expected))


@pytest.mark.parametrize("count", [0, 15, 16, 70_000])
def test_lists_reordered_fields_and_omitted_defaults_decode_like_msgspec(count: int) -> None:
    body = msgspec.msgpack.encode({"numbers": [7] * count, "rows": [[b"a"] * count, []]})
    assert identical(codec(Rows).decode(body), msgspec_decode(Rows, body))


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(b"\x81\xa4rows\x90", id="a default from a factory"),
        pytest.param(b"\x83\xa4rows\x90\xa7numbers\x90\xa4rows\x90", id="repeated"),
        pytest.param(b"\x83\xa4rows\x90\xa7numbers\x90\xa1x\x90", id="unknown"),
        pytest.param(b"\x81\xa4rows\xdd\xff\xff\xff\xff", id="longer than the body"),
    ],
)
def test_unusual_fields_are_left_to_msgspec(body: bytes) -> None:
    assert codec(Rows).decode(body) is None


def test_inherited_fields_are_left_to_msgspec() -> None:
    assert codec_for(Inheriting) is None


@pytest.mark.parametrize("cls", [Everything, Short, Rows])
def test_damaged_bodies_decode_like_msgspec_or_fall_back(cls: type) -> None:
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    values: dict[type, list[Any]] = {
        Everything: [-5, "text", True, 0.5, b"data", 70_000, b"some"],
        Short: ["é" * 20, 1 << 40],
        Rows: [[[b"SET", b"k", b""], []], [None, *range(20)], 0.5],
    }
    encoded = encode_64_bits(cls(*values[cls]))
    read = 0
    for _ in range(20_000):
        body = bytearray(encoded)
        for _ in range(rng.randrange(1, 4)):
            body[rng.randrange(len(body))] = rng.randrange(256)
        damaged = bytes(body[: rng.randrange(len(body) + 1)] if rng.random() < 0.2 else body)
        decoded = codec(cls).decode(damaged)
        expected = msgspec_decode(cls, damaged)
        read += decoded is not None
        assert decoded is None or (expected is not None and identical(decoded, expected)), damaged
    assert read > 100


@pytest.mark.parametrize(
    "body",
    [
        b"\x82\xa1a\xd9\x01x\xa1b\x05",
        b"\x82\xa1a\xda\x00\x01x\xa1b\xcc\x05",
        b"\x82\xa1a\xdb\x00\x00\x00\x01x\xa1b\xcf" + (5).to_bytes(8, "big"),
        b"\x82\xa1a\xa1x\xa1b\xd0\x85",
        b"\x82\xa1a\xa1x\xa1b\xd3" + (-5).to_bytes(8, "big", signed=True),
        b"\x82\xa1a\xa1x\xa1b\xff",
    ],
)
def test_non_minimal_encodings_of_numbers_and_lengths_are_accepted(body: bytes) -> None:
    decoded = codec(Short).decode(body)
    assert decoded is not None and identical(decoded, msgspec_decode(Short, body))


@pytest.mark.parametrize("body", [b"\x81\xa1a\xa1x", b"\x82\xa1a\xa1\xff\xa1b\x05"])
def test_missing_fields_and_invalid_utf8_are_left_to_msgspec(body: bytes) -> None:
    assert codec(Short).decode(body) is None


@pytest.mark.parametrize("cls", [Ranged, Listed, Either, Validated, Hooked, LongNamed, type(None)])
def test_classes_that_need_more_than_their_fields_are_left_to_msgspec(cls: type) -> None:
    assert codec_for(cls) is None


def test_a_message_without_fields_is_read() -> None:
    assert codec(Nothing).decode(b"\x80") == Nothing()


def test_encoding_and_decoding_leak_nothing() -> None:
    text, number = "a text of its own", 1 << 50
    encoded = encode_64_bits(Short("é" * 3, 1 << 40))
    original = Short(text, number)
    short = codec(Short)

    def use() -> list[int]:
        for _ in range(500):
            short.encode(original)
            short.decode(encoded)
            short.decode(encoded[:-1])
            short.decode(encoded[:5] + b"\xff" + encoded[6:])
            with pytest.raises(TypeError):
                short.encode(text)
            with pytest.raises(TypeError):
                short.decode(text)  # type: ignore[arg-type]
        gc.collect()
        return [
            *map(sys.getrefcount, (text, number, original, Short, short)),
            sys.getallocatedblocks(),
        ]

    use()
    rounds = [use() for _ in range(4)]
    # A leak would add 500 in every round; other threads and other tests' garbage would not.
    for counts in zip(*rounds, strict=True):
        assert min(now - then for then, now in pairwise(counts)) < 100


def test_a_failed_constructor_leaks_no_reference() -> None:
    gc.collect()
    before = sys.getrefcount(Short)
    many = tuple((name, 4) for name in "abcdefghijklmnop")
    for fields in (many, (("c", 4),), (("a", 16), "b"), (("a" * 32, 4),), (("a", "x"),)):
        for _ in range(10):
            with pytest.raises((TypeError, ValueError)):
                _native.MessageCodec(Short, fields)  # type: ignore[arg-type]
    gc.collect()

    assert sys.getrefcount(Short) <= before


Distance = Annotated[int, {"unit": "km"}]


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    ("hint", "value"), [(Distance, 7), (list[Distance], [7]), (dict[str, Distance], {"a": 7})]
)
def test_a_message_may_have_metadata_that_cannot_be_hashed(hint, value, strict):
    @event
    class Driven:
        distance: hint

    class Car(Actor[str], emits=[Driven]):
        @command
        def drive(self, distance: hint) -> hint:
            self.context.set_timer(Car.arrive(distance), after_ns=0)
            return distance

        @timer
        def arrive(self, distance: hint) -> None:
            self.context.emit(Driven(distance))

    fold = Folded(App(actors=[Car]), strict=strict)
    assert fold.at(Car, "a").drive(value) == value
    fold.advance()
    assert [each.message for each in fold.events] == [Driven(value)]
