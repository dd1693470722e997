"""Large answers reach a client in parts, behind other replies, and within a bound on memory."""

import random
import struct

import pytest
from harnesses.socketless_connections import (
    CLOSING,
    SocketlessConnections,
    pad,
    reply,
    request,
    session_id,
)

from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.runtime._native import lib
from leftfold.runtime.client.refusals import ANSWERS_UNREAD
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.answer_parts import FIRST_PART, split

MIB = 1 << 20
SESSION = session_id(1)


def parts_of(number, body, part_bytes=64 * 1024):
    run = split(pad(reply(SESSION, number, body, SlotType.ANSWER)), part_bytes)
    return [bytes(slot) for _, _, slot in slots.slots_of(memoryview(run))]


def client_of(connections):
    number = connections.open()
    connections.feed(number, request(SlotType.QUERY, SESSION, 1))
    connections.take(number)
    return number


def read_all(connections, number):
    decoder, received = frames.Decoder(), []
    while data := connections.take(number):
        received += decoder.receive(data)
        connections.flush()
    return received


def test_parts_are_joined_wherever_the_stream_is_cut():
    rng = random.Random(1)
    for size in (0, 208, 209, 447, 448, 449, 5_000):
        body = rng.randbytes(size)
        stream, decoder, received = b"".join(parts_of(3, body, 256)), frames.Decoder(), []
        while stream:
            cut = rng.randrange(1, 300)
            received += decoder.receive(stream[:cut])
            stream = stream[cut:]
        assert [(frame.request, frame.body) for frame in received] == [(3, body)]


def test_parts_that_do_not_form_an_answer_are_a_protocol_error():
    first, second, third = parts_of(1, bytes(500), 256)
    too_long = first[:8] + struct.pack("<I", 1 << 30) + first[12:]
    for stream in (second, first + second + second, too_long, first + second + third + third):
        with pytest.raises(frames.ProtocolError):
            frames.Decoder().receive(stream)


def test_a_reply_overtakes_a_large_answer():
    connections, body = SocketlessConnections(), random.Random(2).randbytes(8 * MIB)
    number = client_of(connections)

    connections.deliver(*parts_of(1, body), reply(SESSION, 2, b"small"))

    assert [frame.body for frame in read_all(connections, number)] == [b"small", body]
    assert connections.report.output_bytes == 0


def test_answers_beyond_the_bound_are_refused_after_the_earlier_ones_are_read():
    connections = SocketlessConnections(output_bytes_max=MIB)
    number = client_of(connections)

    for query in range(1, 6):
        connections.deliver(*parts_of(query, bytes(3 * MIB // 2)))

    assert connections.report.output_bytes < 4 * MIB
    received = read_all(connections, number)
    assert [type(frame) for frame in received] == [frames.Answer] * 2 + [frames.Refused] * 3
    assert received[2] == frames.Refused(ANSWERS_UNREAD, SlotType.QUERY, SESSION, 3, "")


def test_a_client_that_only_asks_and_never_reads_is_closed():
    connections = SocketlessConnections(output_bytes_max=MIB)
    number = client_of(connections)
    connections.deliver(*parts_of(1, bytes(8 * MIB)))

    connections.deliver(*parts_of(2, bytes(100), 64)[:1] * 120_000)

    assert connections.state(number) == CLOSING
    connections.now_ns += 10**6
    connections.expire()
    connections.flush()
    assert connections.report.output_bytes == 0


def test_a_session_that_moves_gets_no_remainder_of_an_answer():
    connections, parts = SocketlessConnections(), parts_of(1, bytes(MIB))
    former = client_of(connections)
    connections.deliver(*parts[:3])
    latter = client_of(connections)

    connections.deliver(*parts[3:])

    assert connections.take(latter) == b""
    assert [len(frame.body) for frame in read_all(connections, former)] == [MIB]


def test_python_and_c_agree_on_the_constants():
    assert lib.WIRE_FIRST_PART == FIRST_PART
    assert lib.REFUSED_ANSWERS_UNREAD == ANSWERS_UNREAD
