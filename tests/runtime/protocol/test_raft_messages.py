"""Raft messages as slots: every message round-trips, and invalid bytes only raise Malformed."""

import random
import struct
import typing

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from leftfold.raft import messages
from leftfold.raft.messages import AppendEntries, Entry, Heartbeat, InstallSnapshot
from leftfold.runtime._native import ffi, lib
from leftfold.runtime.protocol import raft_messages, slots
from leftfold.runtime.protocol.raft_messages import Malformed, check, decode, encode

NUMBERS = st.integers(0, raft_messages.NUMBER_MAX)
BODIES = st.binary(max_size=100)
KINDS = typing.get_args(raft_messages.PeerMessage)
LAYOUTS = ffi.new("struct message_layout[]", lib.MESSAGE_TAGS)
raft_messages.set_layouts(LAYOUTS)


@st.composite
def entries_after(draw: st.DrawFn, index: int) -> tuple[Entry, ...]:
    times = st.integers(-(2**63), 2**63 - 1)
    count = draw(st.integers(0, 4))
    return tuple(
        Entry(index + at, draw(NUMBERS), draw(times), draw(st.integers(0, 65535)), draw(BODIES))
        for at in range(1, count + 1)
    )


@st.composite
def any_message(draw: st.DrawFn) -> raft_messages.PeerMessage:
    """Draw a message of any kind. Fields are drawn by annotation, so new ones are covered too."""
    kind = draw(st.sampled_from(KINDS))
    fields: dict[str, object] = {}
    for name, annotation in typing.get_type_hints(kind).items():
        if annotation is int:
            fields[name] = draw(NUMBERS)
        elif annotation is bool:
            fields[name] = draw(st.booleans())
        elif annotation is bytes:
            fields[name] = draw(BODIES)
        else:
            assert annotation == tuple[Entry, ...], f"{kind.__name__}.{name} has no strategy"
            fields[name] = draw(entries_after(int(str(fields["prev_index"]))))
    return kind(**fields)


def unpadded(slot: bytes) -> bytes:
    return slot[: slots.HEADER.unpack_from(slot)[0]]


def c_accepts(slot: bytes) -> bool:
    """Whether C accepts the message for the source and target that it names."""
    target, source = struct.unpack_from("<QQ", slot, 8) if len(slot) >= 24 else (0, 0)
    for wrong in ((source + 1) % 2**64, target), (source, (target + 1) % 2**64):
        assert not lib.raft_message_is_valid(LAYOUTS, slot, len(slot), *wrong)
    return bool(lib.raft_message_is_valid(LAYOUTS, slot, len(slot), source, target))


def test_every_raft_message_has_a_layout() -> None:
    assert {layout.kind for layout in raft_messages.LAYOUTS} == {*KINDS}
    assert {*typing.get_args(messages.Message)} < {*KINDS}
    for layout in raft_messages.LAYOUTS:
        names = {*layout.numbers, layout.tail} - {""}
        assert names == {field.name for field in attrs.fields(layout.kind)}


@given(any_message())
def test_a_message_round_trips(message: raft_messages.PeerMessage) -> None:
    slot = encode(message)
    frame = unpadded(slot)

    assert len(slot) % 8 == 0 and not any(slot[len(frame) :])
    assert decode(frame) == decode(memoryview(frame)) == message
    layout = next(layout for layout in raft_messages.LAYOUTS if layout.kind is type(message))
    expected = raft_messages.Envelope(layout.tag, message.target, message.source)
    assert check(frame) == raft_messages.envelope(slot) == expected
    assert c_accepts(frame)


@pytest.mark.campaign
@given(any_message(), st.data())
def test_a_corrupted_message_is_malformed_or_another_valid_message(
    message: raft_messages.PeerMessage, data: st.DataObject
) -> None:
    """Messages are truncated, extended and changed. Any that are still accepted encode to exactly
    the same bytes."""
    slot = bytearray(unpadded(encode(message)))
    for _ in range(data.draw(st.integers(1, 3))):
        match data.draw(st.integers(0, 3)):
            case 0:
                del slot[data.draw(st.integers(0, len(slot))) :]
            case 1:
                slot += data.draw(st.binary(max_size=9))
            case _ if slot:
                slot[data.draw(st.integers(0, len(slot) - 1))] = data.draw(st.integers(0, 255))
            case _:
                pass
    try:
        decoded = decode(bytes(slot))
    except Malformed:
        with pytest.raises(Malformed):
            check(bytes(slot))
        assert not c_accepts(bytes(slot))
    else:
        assert c_accepts(bytes(slot))
        assert unpadded(encode(decoded)) == slot
        assert check(bytes(slot)).source == decoded.source


@pytest.mark.campaign
def test_random_bytes_after_a_valid_header_are_malformed_or_a_message() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for _ in range(20_000):
        length = 8 + 8 * rng.randrange(20)
        head = slots.HEADER.pack(length, slots.RAFT_MESSAGE, rng.randrange(16))
        small = rng.random() < 0.5
        rest = b"".join(
            rng.randbytes(1) + bytes(7) if small else rng.randbytes(8)
            for _ in range(length // 8 - 1)
        )
        try:
            decoded = decode(head + rest)
        except Malformed:
            assert not c_accepts(head + rest)
            continue
        assert c_accepts(head + rest)
        assert unpadded(encode(decoded)) == head + rest


def test_entries_are_sent_in_the_journals_slot_format() -> None:
    entries = tuple(Entry(n, 3, n * 1000, 0, b"x" * n) for n in range(8, 30))
    run = b"".join(map(raft_messages.entry_slot, entries))
    message = AppendEntries(1, 2, 3, 7, 3, entries, 7)

    slot = encode(message)
    assert slot[len(encode(attrs.evolve(message, entries=()))) :] == run
    assert slot == raft_messages.encode_entries(attrs.evolve(message, entries=()), run)
    for entry, (kind, tag, piece) in zip(entries, slots.slots_of(memoryview(run)), strict=True):
        assert (kind, tag) == (slots.ENTRY, 0)
        assert slots.unpack_entry(piece).index == entry.index
        assert piece[slots.ENTRY_HEADER_BYTES :] == entry.body


def broken(slot: bytes, at: int, value: int) -> bytes:
    changed = bytearray(slot)
    changed[at] = value
    return bytes(changed)


BEAT = encode(Heartbeat(1, 2, 3, 4, 5))
APPEND = encode(AppendEntries(1, 2, 3, 4, 3, (Entry(5, 3, 6, 0, b"body"),), 4))
CHUNK = encode(InstallSnapshot(1, 2, 3, 4, 3, 0, 0, 0, b"", True))


@pytest.mark.parametrize(
    ("slot", "reason"),
    [
        (b"", "a message of 0 bytes"),
        (BEAT[:-8], "Heartbeat of 48 bytes, of which 40 arrived"),
        (BEAT + bytes(8), "Heartbeat of 48 bytes, of which 56 arrived"),
        (broken(BEAT, 6, 99), "tag 99"),
        (broken(BEAT, 4, 3), "type 3"),
        (broken(BEAT, 39, 0x40), "Heartbeat with commit 4611686018427387908"),
        (broken(CHUNK, 72, 2), "InstallSnapshot with done 2"),
        (APPEND[:88], "AppendEntries of 112 bytes, of which 88 arrived"),
        (broken(APPEND, 72, 6), "entry 6 of term 3 where entry 5 was expected"),
        (broken(APPEND, 68, 33), "type 33"),
        (broken(APPEND, 64, 43), "entry 5 with nonzero reserved bytes"),
        (broken(APPEND, 70, 1), "nonzero reserved bytes"),
        (broken(APPEND, 109, 1), "nonzero reserved bytes"),
    ],
)
def test_the_error_names_the_defect(slot: bytes, reason: str) -> None:
    with pytest.raises(Malformed, match=reason):
        decode(slot)
