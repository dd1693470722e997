"""Gateways exchange Raft messages while they serve clients, and neither kind of traffic delays the
other.

Each gateway runs in a thread, with real rings, doorbells and clock.
"""

import os
import socket
import struct

import pytest
from harnesses.encryption import plain_and_tls
from harnesses.gateway_thread import until
from harnesses.peer_gateways import replicas
from harnesses.peer_nodes import ring
from harnesses.socketless_connections import CLUSTER, HELLO, reply, request, session_id

from leftfold.raft.messages import AppendEntries, Entry, Heartbeat
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.process import Gateway, Identity
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.raft_messages import encode
from leftfold.runtime.replica.config import GatewayLimits
from leftfold.runtime.replica.topology import GATEWAY
from leftfold.shm import DOORBELL_BYTES, Consumer, Producer, Waiter


@plain_and_tls
def test_messages_and_bulk_data_reach_the_other_replicas_rings(has_tls: bool) -> None:
    with replicas(1, 2, 3, has_tls=has_tls) as (one, two, three):
        for source, target in ((one, two), (two, three), (three, one), (two, one)):
            beat = encode(Heartbeat(source.replica, target.replica, 7, 6, 5))
            entry = Entry(1, 7, 0, 0, b"x" * 5000)
            bulk = encode(AppendEntries(source.replica, target.replica, 7, 0, 0, (entry,), 0))
            assert source.send.write(beat) and source.bulk_send.write(bulk)

            assert until(lambda at=target: at.received(at.receive), "the message") == [beat]
            assert until(lambda at=target: at.received(at.bulk_receive), "the bulk") == [bulk]
        assert one.logged == two.logged == three.logged == []


@plain_and_tls
def test_peer_messages_and_client_replies_can_be_interleaved_in_one_ring(has_tls: bool) -> None:
    with (
        replicas(1, 2, has_tls=has_tls) as (one, two),
        socket.create_connection(one.gateway.address, 30) as client,
    ):
        client.sendall(HELLO + request(5, session_id(1), 1))
        until(lambda: one.received(one.ingress), "the query is in ingress")
        answers = [reply(session_id(1), n, b"yes" * n, 18) for n in range(1, 6)]
        beats = [encode(Heartbeat(1, 2, 7, n)) for n in range(6)]
        run = beats[0]
        for answer, beat in zip(answers, beats[1:], strict=True):
            run += answer + bytes(-len(answer) % 8) + beat
        assert one.send.write(run)

        expected = b"".join(answers)
        data = b""
        client.settimeout(30)
        while len(data) < 40 + len(expected):
            data += client.recv(65536)
        assert data[40:] == expected
        received: list[bytes] = []
        until(lambda: received.extend(two.received(two.receive)) or len(received) >= 6, "all beats")
        assert received == beats


@plain_and_tls
def test_a_full_ingress_ring_stops_clients_but_not_peers(has_tls: bool) -> None:
    with (
        replicas(1, 2, has_tls=has_tls) as (one, two),
        socket.create_connection(one.gateway.address, 30) as client,
    ):
        client.sendall(HELLO)
        client.setblocking(False)
        flood = request(3, session_id(1), 1, b"k", b"x" * 4000) * 250
        sent = 0
        while not one.gateway.pauses:
            try:
                sent += client.send(flood[sent % len(flood) :])
            except BlockingIOError:
                pass
        for term in range(1, 200):
            beat = encode(Heartbeat(2, 1, term, 0))
            assert two.send.write(beat)
            assert until(lambda: one.received(one.receive), "the heartbeat") == [beat]
        until(lambda: one.received(one.ingress), "client requests resume")


@plain_and_tls
def test_a_sleeping_gateway_resumes_bulk_data_when_its_ring_has_room(has_tls: bool) -> None:
    with replicas(1, 2, has_tls=has_tls) as (one, two):
        entry = Entry(1, 7, 0, 0, b"x" * 7000)
        bulk = encode(AppendEntries(2, 1, 7, 0, 0, (entry,), 0))
        for _ in range(40):
            until(lambda: two.bulk_send.write(bulk), "room to send")
        until(lambda: one.counts()["bulk_pauses"], "the link pauses")
        received: list[bytes] = []
        until(
            lambda: received.extend(one.received(one.bulk_receive)) or len(received) == 40,
            "all of it",
        )
        assert received == [bulk] * 40


@plain_and_tls
def test_all_link_metrics_are_defined(has_tls: bool) -> None:
    with replicas(1, 2, has_tls=has_tls) as (one, _):
        assert set(one.counts()) < set(schema()[GATEWAY].counters)
        until(lambda: one.counts()["peers_linked"] == 1, "the peer is counted")


@pytest.mark.parametrize("kind", [slots.RAFT_MESSAGE, slots.PEERS])
def test_a_gateway_without_peers_refuses_peer_slots(kind: int) -> None:
    bell = Waiter(bytearray(DOORBELL_BYTES), event_fd=(fd := os.eventfd(0, os.EFD_NONBLOCK)))
    other = Waiter(bytearray(DOORBELL_BYTES), event_fd=fd)
    memory = [ring(1 << 16) for _ in range(3)]
    gateway = Gateway(
        listen("127.0.0.1", 0),
        Identity(CLUSTER, 1, 64),
        Producer(memory[0], bell, other),
        Consumer(memory[1], bell, other),
        Consumer(memory[2], bell, other),
        bell,
        limits=GatewayLimits(frame_bytes_max=4096),
    )
    assert Producer(memory[2], other, bell).write(struct.pack("<IHHQQ", 24, kind, 5, 1, 2))
    with pytest.raises(AssertionError, match="a replica without peers"):
        gateway.turn()
    gateway.close()
    os.close(fd)
