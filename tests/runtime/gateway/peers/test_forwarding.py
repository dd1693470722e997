"""C code forwards valid Raft messages between replicas in order, and leaves every other frame to
Python."""

import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from harnesses.encryption import plain_and_tls, secured
from harnesses.gateway_thread import until
from harnesses.peer_gateways import CAPACITY, PeerGateway, replicas
from harnesses.peer_nodes import hello

from leftfold.raft.messages import AppendEntries, Entry, Heartbeat
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.peers.handshake import ALIVE_FRAME, REFUSED, read_hello
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.raft_messages import encode

pytestmark = plain_and_tls


def test_gateways_exchange_raft_messages_without_python(has_tls: bool) -> None:
    with replicas(1, 2, has_tls=has_tls) as (one, two):
        for term in range(1, 100):
            for source, target in ((one, two), (two, one)):
                beat = encode(Heartbeat(source.replica, target.replica, term, 0))
                assert source.send.write(beat)
                assert until(lambda at=target: at.received(at.receive), "the heartbeat") == [beat]
        for replica in (one, two):
            assert replica.peers.forwarding is not None
            counts = replica.peers.forwarding.counts
            until(lambda counts=counts: counts() == (99, 99), "the last message is counted as sent")
            assert replica.counts()["peer_messages_in"] == 99
            assert replica.counts()["peer_messages_out"] == 99


@contextmanager
def linked_caller(has_tls: bool) -> Iterator[tuple[PeerGateway, socket.socket]]:
    """Yield replica 1 and a socket that is linked with it as replica 2."""
    listener = listen("127.0.0.2", 0)
    address = "{}:{}".format(*listener.getsockname()[:2])
    one = PeerGateway(1, listener, has_tls)
    caller = socket.socket()
    try:
        other = "127.0.0.3:9"
        assert one.send.write(slots.pack_peers(slots.Peers("b", False, {1: address, 2: other})))
        caller.settimeout(30)
        caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        caller.bind(("127.0.0.3", 0))
        caller.connect(listener.getsockname())
        caller.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        caller = secured(caller, has_tls)
        caller.sendall(hello(2, other, target=1, build="b").encode())
        until(lambda: one.received(one.receive), "consensus is notified of the link")
        greeting = b""
        while read_hello(greeting) is None:
            greeting += receive(caller, 8)
        yield one, caller
    finally:
        caller.close()
        one.stop()


def receive(caller: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        more = caller.recv(size - len(data))
        assert more, "the link was closed"
        data += more
    return data


def beat(term: int) -> bytes:
    """Encode a heartbeat from the caller."""
    return encode(Heartbeat(2, 1, term, 0))


def test_fragmented_messages_between_keepalives_are_forwarded(has_tls: bool) -> None:
    with linked_caller(has_tls) as (one, caller):
        for byte in beat(1) + ALIVE_FRAME + beat(2):
            caller.send(bytes([byte]))
        caller.sendall(ALIVE_FRAME + beat(3) + beat(4) + ALIVE_FRAME + beat(5)[:20])
        caller.sendall(beat(5)[20:])
        received: list[bytes] = []
        until(
            lambda: received.extend(one.received(one.receive)) or len(received) >= 5, "all messages"
        )
        assert received == [beat(term) for term in range(1, 6)]
        assert one.logged == []


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (encode(Heartbeat(3, 1, 9, 0)), "it sent a message of replica 3 to replica 1"),
        (encode(Heartbeat(2, 3, 9, 0)), "it sent a message of replica 2 to replica 3"),
        (struct.pack("<IHHQQ", 24, 41, 77, 1, 2), "a slot of type 41 and tag 77"),
        (struct.pack("<IHH", 1 << 30, 41, 5), f"it sent a frame of {1 << 30} bytes"),
        (struct.pack("<IHH", 8, 3, 0), "it sent a slot of type 3"),
    ],
)
def test_an_invalid_message_is_refused_by_python_and_earlier_ones_are_forwarded(
    data: bytes, reason: str, has_tls: bool
) -> None:
    with linked_caller(has_tls) as (one, caller):
        caller.sendall(beat(1) + data)
        assert until(lambda: raft_messages(one), "the earlier message") == [beat(1)]
        answer = b""
        while more := caller.recv(65536):
            answer += more
        assert struct.unpack_from("<HH", answer, 4) == (slots.PEER, REFUSED)
        assert reason in answer.decode(errors="replace")
        assert reason in until(lambda: one.logged, "the error is reported")[0]


def raft_messages(one: PeerGateway) -> list[bytes]:
    """The Raft messages in `receive`, without the slots about links."""
    return [
        slot
        for slot in one.received(one.receive)
        if slot[4:6] == struct.pack("<H", slots.RAFT_MESSAGE)
    ]


def test_a_connection_that_closes_mid_frame_is_reported_and_removed(has_tls: bool) -> None:
    with linked_caller(has_tls) as (one, caller):
        caller.sendall(beat(1) + beat(2)[:20])
        assert until(lambda: raft_messages(one), "the earlier message") == [beat(1)]
        caller.close()
        message = until(lambda: one.logged, "the error is reported")[0]
        assert "it closed the connection in the middle of a frame" in message
        until(lambda: not one.counts()["peers_linked"], "the link is gone")
        assert one.counts()["peer_messages_in"] == 1


def test_messages_that_do_not_fit_the_ring_are_dropped_and_later_ones_forwarded(
    has_tls: bool,
) -> None:
    with linked_caller(has_tls) as (one, caller):
        count = 2 * CAPACITY // len(beat(1))
        for term in range(1, count + 1):
            caller.sendall(beat(term))
        until(lambda: arrived_count(one) == count, "each message is forwarded or dropped")
        assert one.counts()["peer_dropped_in"]
        received = raft_messages(one)
        caller.sendall(beat(count + 1))
        until(
            lambda: received.extend(raft_messages(one)) or received[-1] == beat(count + 1),
            "the last",
        )
        terms = [struct.unpack_from("<Q", slot, 24)[0] for slot in received]
        assert terms == sorted(set(terms))
        until(lambda: arrived_count(one) == count + 1, "the last is counted")
        assert len(received) == one.counts()["peer_messages_in"]
        assert one.logged == []


def arrived_count(one: PeerGateway) -> int:
    """The number of messages that have arrived, forwarded or dropped."""
    counts = one.counts()
    return counts["peer_messages_in"] + counts["peer_dropped_in"]


@pytest.mark.long
def test_a_peer_that_does_not_read_gets_the_queued_messages_in_order(has_tls: bool) -> None:
    """Messages that overflow its queue are dropped. Once it reads again, C resumes forwarding."""
    with linked_caller(has_tls) as (one, caller):
        assert one.peers.forwarding is not None
        term = 0
        while not one.counts()["peer_dropped_out"]:
            term += 1
            until(lambda term=term: one.send.write(large(term)), "send has room")
        until(lambda: not one.send.used(), "the send ring is empty")
        received: list[int] = []
        while len(received) < one.counts()["peer_messages_out"]:
            received += terms(caller)
        assert received == sorted(set(received))
        assert len(received) + one.counts()["peer_dropped_out"] == term

        forwarded = one.peers.forwarding.counts()[1]
        while one.peers.forwarding.counts()[1] == forwarded:
            term += 1
            assert one.send.write(large(term))
            while term not in terms(caller):
                pass


def large(term: int) -> bytes:
    """Encode a large message to the caller."""
    return encode(AppendEntries(1, 2, term, 0, 0, (Entry(1, term, 0, 0, bytes(7000)),), 0))


def terms(caller: socket.socket) -> list[int]:
    """Read one frame. Return its term in a list, or an empty list if it is not a Raft message."""
    head = receive(caller, slots.HEADER_BYTES)
    length, kind, _ = slots.HEADER.unpack(head)
    rest = receive(caller, slots.padded(length) - len(head)) if length > 8 else b""
    return [struct.unpack_from("<Q", rest, 16)[0]] if kind == slots.RAFT_MESSAGE else []
