"""TLS on a socket loses no byte and no wakeup, however full the socket is, and handshakes leave
room for everything else (runtime/gateway/stream.h, handshakes.c)."""

import random
import socket
import ssl
from contextlib import suppress

import pytest
from campaign_length import seeds
from harnesses.encryption import HOSTS, contexts
from harnesses.gateway_thread import PATIENCE_NS, Echo
from harnesses.socketless_connections import HELLO, WELCOME, reply, request, session_id
from harnesses.stepped_gateway import SteppedGateway
from services.certificates import Authority

from leftfold.runtime._native import ffi, lib
from leftfold.runtime.gateway.tls import StreamBroken, TlsEngine, client_context
from leftfold.runtime.gateway.tls_stream import TlsStream

NOT_YET = (BlockingIOError, InterruptedError)
ROOM = lib.TLS_ROOM_BYTES_MIN
HANDSHAKE_STEPS_PER_TURN = 4


@pytest.fixture
def streams():
    """Two ends of a connection whose sockets take very little at a time."""
    near, far = socket.socketpair()
    with near, far:
        for sock in (near, far):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
        dialed = TlsStream(near.fileno(), TlsEngine(contexts().peers.dial, False, HOSTS[0]))
        accepted = TlsStream(far.fileno(), TlsEngine(contexts().peers.accept, True))
        while not (dialed.is_open and accepted.is_open):
            for stream in (dialed, accepted):
                with suppress(*NOT_YET):
                    stream.recv(ROOM)
        yield dialed, accepted


@pytest.mark.parametrize("seed", seeds(2, 50))
def test_a_send_may_continue_with_more_bytes_at_another_address(streams, seed):
    sender, receiver = streams
    rng = random.Random(seed)
    data = rng.randbytes(500_000)
    sent, offered, received = 0, 0, b""
    while len(received) < len(data):
        offered = min(len(data), offered + rng.choice([0, 1, 100, 20_000, 100_000]))
        with suppress(*NOT_YET):
            sent += sender.send(memoryview(data[sent:offered]))
        for _ in range(rng.randrange(4)):
            with suppress(*NOT_YET):
                received += receiver.recv(ROOM)
    assert received == data


def test_records_that_arrive_together_are_read_together(streams):
    """Otherwise the rest would wait for an event that never comes."""
    sender, receiver = streams
    for word in (b"one ", b"two ", b"three"):
        sender.send(memoryview(word))

    assert receiver.recv(ROOM) == b"one two three"


def test_data_before_the_end_is_read_first(streams):
    sender, receiver = streams
    sender.send(memoryview(b"goodbye"))
    sender.native.end(sender.native)

    assert [receiver.recv(ROOM), receiver.recv(ROOM)] == [b"goodbye", b""]


def test_data_before_a_damaged_record_is_read_and_both_sides_learn_of_the_damage(streams):
    sender, receiver = streams
    sender.send(memoryview(b"intact"))
    sender.engine.encrypt(b"damaged")
    record = bytearray(sender.engine.take_outgoing())
    record[-1] ^= 1
    with socket.fromfd(sender.fd, socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.send(record)

    assert receiver.recv(ROOM) == b"intact"
    with pytest.raises(StreamBroken, match="TLS with it failed"):
        receiver.recv(ROOM)
    with pytest.raises(BrokenPipeError):
        receiver.send(memoryview(b"too late"))
    with pytest.raises(StreamBroken, match="bad record mac"):
        sender.recv(ROOM)


def test_a_handshake_that_does_not_fit_the_socket_is_resumed(tmp_path):
    names = [f"replica-{number}.{'x' * 50}.example" for number in range(400)]
    files = Authority(tmp_path, "ours").issue("large", HOSTS[0], *names)
    with SteppedGateway(has_tls=True) as gateway:
        gateway.gateway.tls = client_context(files)
        client = gateway.connect(HELLO)
        client.engine = TlsEngine(
            ssl.create_default_context(cafile=files.authority), False, HOSTS[0]
        )
        gateway.turn()
        accepted_fd = gateway.gateway._report.clients[0].fd
        with socket.fromfd(accepted_fd, socket.AF_UNIX, socket.SOCK_STREAM) as accepted:
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)

        gateway.settle(Echo(), client)

        assert client.received[:8] == WELCOME[:8]


def begin_handshakes(gateway, count):
    """Connect clients, and let all of them send their first message at once."""
    clients = [gateway.connect(HELLO) for _ in range(count)]
    gateway.settle(Echo())
    for client in clients:
        client.send()
    return clients


def test_a_connected_client_is_served_while_many_others_wait_for_their_handshakes():
    echo = Echo()
    with SteppedGateway(has_tls=True) as gateway:
        regular = gateway.connect(HELLO)
        gateway.settle(echo, regular)
        crowd = begin_handshakes(gateway, 100)
        regular.unsent, regular.received = request(3, session_id(1), 1), b""
        regular.send()

        gateway.turn()
        gateway.answer(echo)
        gateway.turn()

        regular.receive()
        assert regular.received == reply(session_id(1), 1)
        assert 0 < sum(bool(client.receive()) for client in crowd) <= 2 * HANDSHAKE_STEPS_PER_TURN
        gateway.settle(echo, *crowd)
        assert {len(client.received) for client in crowd} == {len(WELCOME)}


def test_the_newest_handshake_begins_first_and_ends_before_newer_ones_begin():
    with SteppedGateway(has_tls=True) as gateway:
        later = [gateway.connect(HELLO) for _ in range(50)]
        oldest, *_, newest = begin_handshakes(gateway, 50)
        gateway.turn()
        newest.send()
        for client in later:
            client.send()

        gateway.turn()

        newest.receive()
        assert len(newest.received) == len(WELCOME)
        assert not oldest.receive()


def test_clients_that_have_given_up_leave_the_queue_without_a_handshake():
    with SteppedGateway(has_tls=True) as gateway:
        crowd = begin_handshakes(gateway, 100)
        gateway.turn()
        patient = crowd[::10]
        for client in crowd:
            if client not in patient:
                client.sock.close()

        for _ in range(10):
            gateway.turn()

        assert all(client.receive() for client in patient)
        assert gateway.gateway._report.connections == len(patient)


def test_the_wait_for_a_handshake_does_not_count_against_the_time_for_hello():
    with SteppedGateway(has_tls=True) as gateway:
        (client,) = begin_handshakes(gateway, 1)
        native, late_ns = gateway.gateway._native, gateway.gateway.clock() + 2 * PATIENCE_NS
        lib.gateway_wait(native, 0)

        lib.gateway_expire(native, late_ns)
        lib.gateway_receive(native, ffi.NULL, 0, late_ns)
        lib.gateway_expire(native, late_ns)

        gateway.settle(Echo(), client)
        assert client.received[:8] == WELCOME[:8]
