"""Frames above 64 KiB: how much memory they may take."""

from mmap import PAGESIZE
from pathlib import Path

import pytest
from harnesses.socketless_connections import (
    CLOSING,
    OPEN,
    SocketlessConnections,
    reply,
    request,
    session_id,
)

from leftfold.actors.protocol.slot_layout import FRAME_BYTES_MAX, SlotType
from leftfold.runtime._native import lib

MIB = 1 << 20
READ_BYTES = 128 << 10
LARGEST = request(SlotType.COMMAND, session_id(1), 1, body=bytes(FRAME_BYTES_MAX - 40))
SMALL = request(SlotType.COMMAND, session_id(2), 1, body=bytes(60_000))
PLACES = 128 * MIB // FRAME_BYTES_MAX


@pytest.fixture
def gateway():
    return SocketlessConnections(frame_bytes_max=FRAME_BYTES_MAX, connections_max=10_240)


def feed(gateway, client, data):
    starts = range(0, len(data), READ_BYTES)
    return b"".join(gateway.feed(client, data[at : at + READ_BYTES]) for at in starts)


def begin_frames(gateway, count, sent_bytes=100):
    clients = [gateway.open() for _ in range(count)]
    for client in clients:
        feed(gateway, client, LARGEST[:sent_bytes])
    return clients


def resident_bytes():
    return int(Path("/proc/self/statm").read_text().split()[1]) * PAGESIZE


def test_a_large_frame_is_accepted(gateway):
    assert feed(gateway, gateway.open(), (LARGEST + SMALL) * 3) == (LARGEST + SMALL) * 3


@pytest.mark.long
def test_10_000_unfinished_frames_stay_within_their_budget(gateway):
    before = resident_bytes()
    clients = begin_frames(gateway, 10_000, FRAME_BYTES_MAX - 1)
    assert [gateway.state(each) for each in clients].count(OPEN) == PLACES
    assert gateway.error(clients[-1]) == lib.WIRE_TOO_MANY_LARGE_FRAMES
    assert resident_bytes() - before < 200 * MIB  # With the queued errors.

    other = gateway.open()
    assert feed(gateway, other, SMALL[:100]) + feed(gateway, other, SMALL[100:]) == SMALL
    assert feed(gateway, clients[0], LARGEST[-1:]) == LARGEST
    assert feed(gateway, other, LARGEST) == LARGEST


def test_stalled_frames_make_way_only_while_room_is_scarce(gateway):
    clients = begin_frames(gateway, PLACES)
    gateway.expire()
    assert gateway.report.connections == PLACES
    gateway.now_ns += 11 * 10**9
    gateway.expire()
    assert gateway.report.connections == PLACES // 2
    assert feed(gateway, gateway.open(), LARGEST) == LARGEST
    assert feed(gateway, clients[-1], LARGEST[100:]) == LARGEST


def test_a_burst_of_large_replies_makes_no_slow_reader_until_all_share_too_much(gateway):
    clients = [gateway.open() for _ in range(10)]
    for client in clients:
        gateway.feed(client, request(SlotType.COMMAND, session_id(client), 1))
        gateway.deliver(*[reply(session_id(client), 1, bytes(256 << 10))] * 60)
    assert [gateway.state(each) for each in clients] == [OPEN] * 8 + [CLOSING] * 2
    assert gateway.report.output_bytes < 130 * MIB
