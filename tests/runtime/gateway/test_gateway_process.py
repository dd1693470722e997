"""A gateway on a real port serves many clients correctly, even if some are slow, faulty or busy."""

import errno
import random
import resource
import socket
import ssl
import struct
import threading
from collections.abc import Iterator

import pytest
from harnesses.encryption import for_clients, secured
from harnesses.gateway_thread import Echo, EventsFirst, RunningGateway, until
from harnesses.socketless_connections import (
    HELLO,
    event,
    pad,
    ping,
    reply,
    request,
    session_id,
    subscribe,
    subscribed,
)

from leftfold.runtime._native import lib
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.listeners import listen

WELCOME_BYTES = 40
NS = 1_000_000_000


@pytest.fixture(params=["plain", "tls"])
def tls(request: pytest.FixtureRequest) -> ssl.SSLContext | None:
    return for_clients(request.param == "tls")


@pytest.fixture
def served(tls: ssl.SSLContext | None) -> Iterator[RunningGateway]:
    with RunningGateway(Echo(), tls=tls) as served:
        yield served


def connect(served: RunningGateway, *, greet: bool = True) -> socket.socket:
    client = socket.create_connection((served.host, served.port), 30)
    client = secured(client, served.gateway.tls is not None)
    if greet:
        client.sendall(HELLO)
        assert len(receive(client, WELCOME_BYTES)) == WELCOME_BYTES
    return client


def receive(client: socket.socket, size: int) -> bytes:
    """Read exactly `size` bytes, or fewer at the end of the stream."""
    data = b""
    while len(data) < size:
        more = client.recv(min(65536, size - len(data)))
        if not more:
            break
        data += more
    return data


def receive_all(client: socket.socket) -> bytes:
    data = b""
    while more := client.recv(65536):
        data += more
    return data


def error_of(data: bytes) -> int:
    """The code of the ERROR frame at the end of the data."""
    at = 0
    while True:
        length, kind, tag = struct.unpack_from("<IHH", data, at)
        at += length
        if at == len(data):
            assert kind == 23, f"the last frame is a {kind}"
            return tag


def test_commands_queries_and_pings_are_answered(served: RunningGateway) -> None:
    with connect(served) as client:
        client.sendall(request(3, session_id(1), 1, b"key", b"body") + ping(7))
        client.sendall(request(5, session_id(1), 2))

        data = receive(client, 48 + 16 + 48)
    assert sorted([data.count(reply(session_id(1), 1)), data.count(ping(7, 24))]) == [1, 1]
    assert reply(session_id(1), 2, kind=18) in data


def test_a_frame_that_arrives_byte_by_byte_is_answered(served: RunningGateway) -> None:
    with connect(served, greet=False) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in HELLO + request(3, session_id(1), 1, b"key", b"body"):
            client.send(bytes([byte]))

        assert receive(client, WELCOME_BYTES + 48)[WELCOME_BYTES:] == reply(session_id(1), 1)


@pytest.mark.parametrize(
    ("stream", "code"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", lib.WIRE_NO_HELLO),
        (request(3, session_id(1), 1), lib.WIRE_NO_HELLO),
        (HELLO + struct.pack("<IHH", 2**31, 3, 0), lib.WIRE_BAD_LENGTH),
        (HELLO + request(3, bytes(16), 1), lib.WIRE_ZERO_SESSION),
        (HELLO + struct.pack("<IHH", 40, 33, 0) + bytes(100_000), lib.WIRE_UNKNOWN_TYPE),
    ],
)
def test_a_client_that_sends_invalid_frames_gets_an_error_and_is_closed(
    served: RunningGateway, stream: bytes, code: int
) -> None:
    with connect(served, greet=False) as client:
        client.sendall(stream)

        data = receive_all(client)
    assert error_of(data[WELCOME_BYTES:] if stream.startswith(HELLO) else data) == code


def test_a_client_that_never_completes_hello_is_closed(tls) -> None:
    with (
        RunningGateway(Echo(), tls=tls, hello_ns=NS // 10, linger_ns=20 * NS) as served,
        connect(served, greet=False) as client,
    ):
        client.sendall(HELLO[:31])

        assert error_of(receive_all(client)) == lib.WIRE_NO_HELLO


def test_random_bytes_from_other_clients_do_not_disturb_a_correct_one(
    served: RunningGateway,
) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    with connect(served) as good:
        for number in range(1, 200 if served.gateway.tls is None else 30):
            with connect(served, greet=rng.random() < 0.5) as bad:
                bad.sendall(rng.randbytes(rng.randrange(1, 300)))
            good.sendall(request(3, session_id(1), number))
            assert receive(good, 48) == reply(session_id(1), number)


def test_a_thousand_connections_are_served_and_cleaned_up(served: RunningGateway) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    count = 1000 if hard > 3000 and served.gateway.tls is None else 200
    clients = [connect(served, greet=False) for _ in range(count)]
    for number, client in enumerate(clients):
        client.sendall(HELLO + request(3, session_id(number), 1))
    for number, client in enumerate(clients):
        data = receive(client, WELCOME_BYTES + 48)
        assert data[WELCOME_BYTES:] == reply(session_id(number), 1)
    for client in clients:
        client.close()

    report = served.gateway._report
    until(lambda: report.connections == 0, "all connections are closed")
    until(lambda: report.sessions == 0, "all sessions are forgotten")


def test_it_warns_once_of_each_limit_that_is_over_half_used(tls) -> None:
    with RunningGateway(Echo(), tls=tls, connections_max=4, subscriptions_max=2) as served:
        warnings = []
        served.gateway.warn = warnings.append
        with connect(served) as client, connect(served), connect(served):
            until(lambda: warnings, "the first warning")
            client.sendall(b"".join(subscribe(session_id(1), n) for n in (1, 2)))
            until(lambda: len(warnings) > 1, "the second warning")
    assert warnings == [
        (
            "W501 This replica has reached 3 connections, over half of the limit of 4. "
            "Share one client in each process."
        ),
        (
            "W501 This replica has reached 2 subscriptions, over half of the limit of 2. "
            "Subscribe to a whole class instead of each key."
        ),
    ]


def test_a_client_over_the_connection_limit_gets_an_error(tls) -> None:
    with RunningGateway(Echo(), tls=tls, connections_max=3) as served:
        clients = [connect(served) for _ in range(3)]
        with connect(served, greet=False) as late:
            assert error_of(receive_all(late)) == lib.WIRE_TOO_MANY_CONNECTIONS
        clients.pop().close()
        until(lambda: served.gateway._report.connections == 2, "a connection is free")
        clients.append(connect(served))
        for client in clients:
            client.close()


@pytest.mark.campaign
def test_many_commands_through_small_rings_arrive_complete_and_in_order() -> None:
    """Both rings fill up repeatedly. The gateway then stops reading from the client, and nothing is
    lost."""
    echo = Echo()
    with (
        RunningGateway(
            echo, ingress_bytes=1 << 15, egress_bytes=1 << 13, frame_bytes_max=4096
        ) as served,
        connect(served) as client,
    ):
        count = 20_000
        flood = b"".join(request(3, session_id(1), n, b"k", b"x" * 50) for n in range(count))
        sender = threading.Thread(target=client.sendall, args=(flood,))
        sender.start()
        data = receive(client, 48 * count)
        sender.join()

    numbers = [struct.unpack_from("<Q", data, at + 24)[0] for at in range(0, len(data), 48)]
    assert numbers == list(range(count))
    assert len(echo.received) == count


def test_the_gateway_stops_reading_from_clients_while_the_replica_is_stalled(tls) -> None:
    with (
        RunningGateway(Echo(), tls=tls, ingress_bytes=1 << 15, frame_bytes_max=4096) as served,
        connect(served) as client,
    ):
        served.frozen.set()
        client.settimeout(0.5)
        frame = request(3, session_id(1), 1, b"k", b"x" * 4000)
        sent = 0
        with pytest.raises(TimeoutError):
            while sent < 1 << 30:
                sent += client.send(frame[sent % len(frame) :])
        until(lambda: served.gateway.pauses, "the gateway stops reading")
        iterations = served.gateway.turns
        served.frozen.clear()
        client.settimeout(30)
        replies = sent // len(frame)
        assert len(receive(client, 48 * replies)) == 48 * replies
        assert served.gateway.turns > iterations


def test_a_slow_reader_is_closed_with_an_error_and_others_continue(tls) -> None:
    with (
        RunningGateway(Echo(), tls=tls, output_bytes_max=1 << 16, linger_ns=20 * NS) as served,
        connect(served) as slow,
        connect(served) as good,
    ):
        slow.sendall(subscribe(session_id(1), 1))
        good.sendall(subscribe(session_id(2), 1))
        assert receive(slow, 48) == receive(good, 48).replace(session_id(2), session_id(1))
        received_bytes = 0
        number = 0
        while not served.gateway._report.slow_readers:
            # Events reach both; only one of them reads.
            served.backend = EventsFirst(served.backend, [event(1, b"k", bytes(1000))] * 30)
            good.sendall(request(3, session_id(2), number := number + 1))
            received_bytes += len(receive(good, 48 + 30 * 1041))
            assert number < 10_000, "no slow reader was detected"
        data = receive_all(slow)

    assert received_bytes == number * (48 + 30 * 1041)
    assert error_of(data) == lib.WIRE_SLOW_READER
    assert b"slow reader" in data


def test_a_refusal_by_consensus_reaches_the_client_that_sent_the_command(
    served: RunningGateway,
) -> None:
    with connect(served) as client:
        client.sendall(request(3, session_id(1), 1))
        receive(client, 48)
        refused = struct.pack("<IHH16sQ", 32, 22, 1 | 3 << 8, session_id(1), 2)
        assert served.send.write(refused)

        assert receive(client, 32) == refused


def test_an_operators_request_reaches_consensus_and_its_answer_the_operator() -> None:
    echo = Echo()
    with RunningGateway(echo) as served, connect(served) as client, connect(served) as other:
        admin_request = request(50, session_id(1), 3, b"", b'{"op": 1}')
        client.sendall(admin_request)
        other.sendall(request(50, session_id(2), 3))
        until(lambda: len(echo.received) == 2, "both requests are in ingress")
        answer = reply(session_id(1), 3, b'{"index": 17}', 18)
        refused = struct.pack("<IHH16sQ", 32, 22, 2 | 50 << 8, session_id(2), 3)
        assert served.send.write(pad(answer) + refused)

        assert receive(client, len(answer)) == answer
        assert receive(other, 32) == refused
    assert pad(admin_request) in echo.received


def test_a_drain_answers_the_commands_it_has_read_and_then_closes_the_clients(tls) -> None:
    with RunningGateway(Echo(), tls=tls) as served, connect(served) as client:
        client.sendall(b"".join(request(3, session_id(1), n) for n in range(1, 100)))
        assert receive(client, 48) == reply(session_id(1), 1)
        served.gateway.drain()
        data = receive_all(client)
        assert error_of(data) == lib.WIRE_STOPPING
        client.close()
        until(lambda: served.status == [0], "the gateway exits with status 0")
        with pytest.raises(OSError) as refused:
            socket.create_connection((served.host, served.port), 5).close()
        assert refused.value.errno == errno.ECONNREFUSED


def test_a_subscriber_gets_matching_events_that_another_client_caused(
    served: RunningGateway,
) -> None:
    with connect(served) as watcher, connect(served) as other:
        watcher.sendall(subscribe(session_id(1), 1, 3, b"key"))
        assert receive(watcher, 48) == subscribed(session_id(1), 1)
        events = [
            event(3, b"key", b"yes"),
            event(3, b"other"),
            event(4, b"key"),
            event(3, b"key"),
        ]
        served.backend = EventsFirst(served.backend, events)
        other.sendall(request(3, session_id(2), 1))

        assert receive(other, 48) == reply(session_id(2), 1)
        expected = events[0] + events[3]
        assert receive(watcher, len(expected)) == expected


def test_a_port_in_use_is_reported_to_the_operator() -> None:
    with listen("127.0.0.1", 0) as first:
        port = first.getsockname()[1]
        with pytest.raises(OperatorError, match=f"Port {port} on 127.0.0.1 is in use"):
            listen("127.0.0.1", port)


def test_an_address_of_another_machine_is_reported_to_the_operator() -> None:
    with pytest.raises(OperatorError, match=r"192\.0\.2\.1 is not an address of this machine"):
        listen("192.0.2.1", 0)
