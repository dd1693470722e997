"""The slots that the processes of a replica send each other."""

import pytest

from leftfold.actors.protocol import slot_layout
from leftfold.actors.protocol.slot_layout import EntryKind, SlotType
from leftfold.runtime._native import ffi, lib
from leftfold.runtime.logic.process import pieces
from leftfold.runtime.protocol import slots


def _run(*lengths: int) -> bytes:
    run = b""
    for at, length in enumerate(lengths):
        slot = slots.HEADER.pack(length, 17, at) + bytes(length - slots.HEADER_BYTES)
        run += slot + bytes(slots.padded(length) - length)
    return run


def test_a_run_is_walked_slot_by_slot() -> None:
    """Padding between slots is skipped; lengths are the slots' own."""
    walked = [(tag, len(slot)) for _, tag, slot in slots.slots_of(memoryview(_run(8, 13, 40)))]

    assert walked == [(0, 8), (1, 13), (2, 40)]


def test_a_single_slot_and_an_empty_run_are_walked_too() -> None:
    for length in (8, 13, 40):
        walked = [
            (kind, tag, len(slot)) for kind, tag, slot in slots.slots_of(memoryview(_run(length)))
        ]
        assert walked == [(17, 0, length)]
    assert list(slots.slots_of(memoryview(b""))) == []


@pytest.mark.parametrize("length", [0, 7, 17])
def test_an_invalid_slot_length_fails_an_assertion(length: int) -> None:
    slot = memoryview(slots.HEADER.pack(length, 17, 0) + bytes(8 if length > 8 else 0))
    with pytest.raises(AssertionError):
        list(slots.slots_of(slot))


def test_an_entry_header_round_trips() -> None:
    """Index, term, time and kind survive, and the body starts after them."""
    head = slots.pack_entry_header(7, 3, -5, 2, 16, slots.REPLAY)
    entry = slots.unpack_entry(memoryview(head + bytes(16)))

    assert len(head) == slots.ENTRY_HEADER_BYTES
    assert (entry.index, entry.term, entry.time_ns, entry.kind) == (7, 3, -5, 2)


def test_applied_encodes_a_missing_deadline_as_none() -> None:
    """A deadline of zero is still a deadline."""
    assert slots.unpack_applied(memoryview(slots.pack_applied(9, 4, None))) == (9, 4, None)
    assert slots.unpack_applied(memoryview(slots.pack_applied(9, 4, 0))) == (9, 4, 0)


def test_a_run_is_split_only_between_slots() -> None:
    """Each piece is within the limit unless a single slot exceeds it. Together they form the
    run."""
    run = memoryview(_run(16, 24, 8, 100, 8))
    cut = pieces(run, 40)

    assert b"".join(cut) == run
    assert [len(piece) for piece in cut] == [40, 8, 104, 8]


def _read(packed: bytes) -> memoryview:
    """Return the only slot of a run, parsed as a process would parse it."""
    (parsed,) = slots.slots_of(memoryview(packed))
    return parsed[2]


@pytest.mark.parametrize("build", ["", "b", "d41d8cd98f00b204 0.4.0 cpython-3.11"])
@pytest.mark.parametrize("membership", [b"", b"\x01", bytes(range(40))])
def test_recovered_round_trips(build: str, membership: bytes) -> None:
    """This covers tables of any length, and the strings after them."""
    recovered = slots.Recovered(
        *(7, 3, 90, 41, 99, -5, 6),
        boundaries=((41, 4), (60, 6)),
        skips=((50, 0), (51, 2)),
        snapshot_index=44,
        snapshot_term=4,
        snapshot_bytes=1 << 40,
        snapshot_build=build,
        membership=membership,
    )

    assert slots.unpack_recovered(_read(slots.pack_recovered(recovered))) == recovered


def test_recovered_without_a_snapshot_has_zeros() -> None:
    recovered = slots.Recovered(1, 1, 0, 1, 0, 0, 0, (), ())

    decoded = slots.unpack_recovered(_read(slots.pack_recovered(recovered)))

    assert (decoded.snapshot_index, decoded.snapshot_term, decoded.snapshot_build) == (0, 0, "")


def test_a_chunk_carries_its_bytes_and_whether_it_is_the_last() -> None:
    for content in (b"", b"seven b", bytes(1000)):
        for last in (False, True):
            ((kind, tag, slot),) = slots.slots_of(memoryview(slots.pack_chunk(content, last=last)))

            assert (kind, tag) == (slots.SNAPSHOT_CHUNK, slots.LAST_CHUNK if last else 0)
            assert slots.chunk_content(slot) == content


def test_snapshot_slots_round_trip() -> None:
    request = slots.TakeSnapshot(9, 4, slots.AT_STOP, b"five!")
    taken = slots.SnapshotState(9, 1 << 33, 5)
    failed = slots.SnapshotState(9, 0, 0, "Nothing in Ämter encodes.", slots.NOT_TAKEN)

    assert slots.unpack_take_snapshot(_read(slots.pack_take_snapshot(request))) == request
    for state in (taken, failed):
        assert slots.unpack_snapshot_state(_read(slots.pack_snapshot_state(state))) == state
    for restore in ((9, 77, ""), (9, 0, "b\u00fcild 1")):
        assert slots.unpack_restore(_read(slots.pack_restore(*restore))) == restore
    assert slots.unpack_discard(_read(slots.pack_discard(9))) == 9
    assert slots.unpack_snapshot_begun(_read(slots.pack_snapshot_begun(9, 4711))) == (9, 4711)
    ended = slots.pack_snapshot_ended(9, slots.ENDED_BY_SIGNAL)
    assert slots.unpack_snapshot_ended(_read(ended)) == (9, 255)


def test_disk_space_and_control_slots_round_trip() -> None:
    control = slots.Control(slots.CONTROL_SNAPSHOT, bytes(range(16)), 3, b'{"wait": true}')

    assert slots.text_of(_read(slots.pack_disk_space(slots.DISK_LOW, "The disk is full."))) == (
        "The disk is full."
    )
    assert slots.text_of(_read(slots.pack_disk_space(slots.DISK_FREE))) == ""
    assert slots.unpack_control(_read(slots.pack_control(control))) == control


def test_peers_and_link_slots_round_trip() -> None:
    for peers in (
        slots.Peers("a build"),
        slots.Peers("ä", True, {1: "127.0.0.1:7801", 2**62: "[::1]:7801"}, 2, True),
        slots.Peers("b", last_id=7, founders="1=bank-1:7800 2=10.0.0.2:7800"),
    ):
        assert slots.unpack_peers(_read(slots.pack_peers(peers))) == peers
    for up, tag in ((True, slots.LINK_UP), (False, slots.LINK_DOWN)):
        slot = slots.pack_link(
            7,
            "127.0.0.3:7700",
            up=up,
            offers="rules 2\nnew\nold",
            address="bank-7:7800",
            release="r",
        )
        assert next(slots.slots_of(memoryview(slot)))[1] == tag
        assert slots.unpack_link(_read(slot)) == (
            *(7, "127.0.0.3:7700", "bank-7:7800"),
            *("rules 2\nnew\nold", "r"),
        )


def _enum(name: str, prefix: str) -> dict[str, int]:
    members = ffi.typeof(f"enum {name}").relements
    return {member.removeprefix(prefix): value for member, value in members.items()}


def test_python_and_c_agree_on_slot_types_and_entry_kinds() -> None:
    """actors/ cannot import runtime/, so it repeats what clients and the machine need."""
    types, kinds = _enum("wire_type", "WIRE_"), _enum("entry_kind", "ENTRY_")
    client_types = {name: value for name, value in types.items() if value < types["ENTRY"]}

    assert {
        member.name: member.value for member in SlotType if member < SlotType.ENTRY
    } == client_types
    assert SlotType.__members__.items() - types.items() == {("ROOM", types["DISK_SPACE"])}
    assert len(set(types.values())) == len(types)
    assert {member.name: member.value for member in EntryKind} == kinds


@pytest.mark.campaign
def test_c_finds_the_fields_of_a_clients_slots_where_python_puts_them() -> None:
    def at(slot: bytes, offset: int, size: int = 2) -> int:
        return int.from_bytes(slot[offset : offset + size], "little")

    command = slot_layout.COMMAND.pack(0, 0, 11, bytes(16), 0, 12, 13, 14)
    reply = slot_layout.REPLY.pack(0, 0, 0, bytes(16), 0, 0, 0, 15, 0)
    subscribe = slot_layout.SUBSCRIBE.pack(0, 0, 0, bytes(16), 0, 0, 0, 0, 0, 16, 17)
    assert [
        at(command, lib.WIRE_TAG_AT),
        at(command, lib.WIRE_UNANSWERED_AT, 4),
        at(command, lib.WIRE_KEY_LENGTH_AT),
        at(command, lib.WIRE_VERSION_AT),
        at(reply, lib.WIRE_STATUS_AT),
        at(subscribe, lib.WIRE_SUBSCRIBE_KEY_LENGTH_AT),
        at(subscribe, lib.WIRE_SUBSCRIBE_FLAGS_AT, 4),
    ] == [11, 12, 13, 14, 15, 16, 17]
    assert lib.WIRE_STATUS_FORBIDDEN == slot_layout.Status.FORBIDDEN
    assert lib.WIRE_STATUS_REPLY_TOO_LARGE == slot_layout.Status.REPLY_TOO_LARGE
    assert lib.WIRE_SUBSCRIBE_FROM_NOW == slot_layout.SUBSCRIBE_FROM_NOW
    assert lib.WIRE_SUBSCRIBE_ALL_PRIVATE == slot_layout.SUBSCRIBE_ALL_PRIVATE
    assert lib.WIRE_CALLER_FOLLOWS == slot_layout.CALLER_FOLLOWS
    assert lib.WIRE_WITHOUT_CALLER == slot_layout.WITHOUT_CALLER
