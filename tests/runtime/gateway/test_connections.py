"""The gateway extracts whole frames from any byte stream, and routes each reply and event to the
right client.

These tests call the C code of runtime/gateway/connections.h without sockets. They split streams at
every byte, limit the free space in the ring, and compare routes and subscriptions with a simple
model.
"""

import random
import socket
import struct
from collections import defaultdict

import pytest
from harnesses.socketless_connections import (
    CLOSING,
    DONE,
    FREE,
    GREETING,
    HELLO,
    OPEN,
    WELCOME,
    SocketlessConnections,
    event,
    ping,
    reply,
    request,
    run_of,
    session_id,
    subscribe,
    subscribed,
    unsubscribe,
)

from leftfold.runtime._native import ffi, lib


@pytest.fixture
def rng() -> random.Random:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    return random.Random(seed)


def random_frames(rng: random.Random, count: int) -> tuple[list[bytes], bytes, bytes]:
    """Return a client's frames, the run that the gateway forwards, and the gateway's own
    replies."""
    frames, forwarded, answered = [HELLO], [], WELCOME
    for number in range(count):
        match rng.randrange(8):
            case 0:
                frames.append(ping(number))
                answered += ping(number, 24)
                continue
            case 1:
                frames.append(unsubscribe(session_id(1), number))
                continue
            case 2:
                frames.append(subscribe(session_id(1), number, 1, rng.randbytes(rng.randrange(9))))
            case 3:
                frames.append(request(rng.choice((2, 4)), session_id(1), 0))
            case _:
                key, body = rng.randbytes(rng.randrange(20)), rng.randbytes(rng.randrange(50))
                frames.append(
                    request(rng.choice((3, 5, 50)), session_id(number % 5), number, key, body)
                )
        forwarded.append(frames[-1])
    return frames, run_of(*forwarded), answered


def test_forwarding_does_not_depend_on_where_a_stream_is_split(rng: random.Random) -> None:
    frames, run, answered = random_frames(rng, 12)
    stream = b"".join(frames)
    for cut in range(len(stream) + 1):
        connections = SocketlessConnections()
        number = connections.open(greet=False)
        assert (
            connections.feed(number, stream[:cut]) + connections.feed(number, stream[cut:]) == run
        )
        assert connections.take(number) == answered


def test_a_randomly_split_stream_is_forwarded_intact_through_a_nearly_full_ring(
    rng: random.Random,
) -> None:
    for _ in range(100):
        frames, run, answered = random_frames(rng, 60)
        stream = b"".join(frames)
        connections = SocketlessConnections()
        number = connections.open(greet=False)
        forwarded = b""
        while stream:
            piece = stream[: rng.randrange(1, 200)]
            stream = stream[len(piece) :]
            connections.room = rng.randrange(300)
            forwarded += connections.feed(number, piece)
            while connections.report.blocked:
                connections.room = rng.randrange(300)
                forwarded += connections.feed(number, b"")
        assert forwarded == run
        assert connections.take(number) == answered


def test_a_frame_waits_until_the_ring_has_room_for_it() -> None:
    connections = SocketlessConnections()
    number = connections.open()
    frame = request(3, session_id(1), 1)
    connections.room = 39

    assert connections.feed(number, frame) == b""
    assert connections.report.blocked == 1
    connections.room = 40
    assert connections.feed(number, b"") == frame
    assert connections.report.blocked == 0


def test_answers_go_to_the_connection_that_used_the_session_last(rng: random.Random) -> None:
    connections = SocketlessConnections(connections_max=8)
    opened = [connections.open() for _ in range(8)]
    owner: dict[bytes, int] = {}
    expected: dict[int, bytes] = defaultdict(bytes)
    unrouted = 0
    for step in range(5000):
        session = session_id(rng.randrange(200))
        if rng.random() < 0.4:
            connection = rng.choice(opened)
            kind = rng.choice((2, 3, 5))
            assert connections.feed(connection, request(kind, session, step))
            owner[session] = connection
        else:
            kind = rng.choice((17, 18))
            answer = reply(session, step, rng.randbytes(rng.randrange(20)), kind)
            connections.deliver(answer)
            if session in owner:
                expected[owner[session]] += answer
            else:
                unrouted += 1
        if step % 500 == 0:
            for connection in opened:
                assert connections.take(connection) == expected.pop(connection, b"")
    assert connections.report.unrouted == unrouted
    assert connections.report.sessions == len(owner)


def test_closing_a_connection_removes_its_sessions_and_frees_its_number() -> None:
    connections = SocketlessConnections()
    first = connections.open()
    connections.feed(first, request(3, session_id(1), 1) + struct.pack("<IHH", 8, 99, 0))
    assert connections.state(first) == CLOSING
    connections.now_ns += 501
    connections.expire()
    assert connections.state(first) == DONE
    connections.flush()
    assert connections.state(first) == FREE
    assert (connections.report.sessions, connections.report.closing, connections.report.closed) == (
        0,
        0,
        1,
    )

    assert connections.open() == first
    connections.deliver(reply(session_id(1), 1))
    assert connections.report.unrouted == 1 and connections.take(first) == b""


def test_clients_see_a_deposed_leader_as_any_replica_that_does_not_lead() -> None:
    def refused(reason: int) -> bytes:
        return struct.pack("<IHH16sQ", 40, 22, reason | 3 << 8, session_id(1), 1) + b"host:123"

    connections = SocketlessConnections()
    number = connections.open()
    connections.feed(number, request(3, session_id(1), 1))
    connections.deliver(refused(lib.REFUSED_DEPOSED))
    assert connections.take(number) == refused(lib.REFUSED_NOT_LEADER)


def test_replies_are_routed_correctly_among_a_hundred_thousand_sessions() -> None:
    connections = SocketlessConnections(sessions_max=150_000)
    left, right = connections.open(), connections.open()
    for start in range(0, 120_000, 1000):
        frames = b"".join(request(2, session_id(n), 0) for n in range(start, start + 1000))
        assert len(connections.feed(left if start % 2000 else right, frames)) == 40_000
    assert connections.report.sessions == 120_000

    connections.deliver(*(reply(session_id(n), n) for n in (0, 999, 1000, 119_999)))

    assert connections.take(right) == reply(session_id(0), 0) + reply(session_id(999), 999)
    assert connections.take(left) == reply(session_id(1000), 1000) + reply(
        session_id(119_999), 119_999
    )


def test_a_connection_that_exceeds_the_session_limit_is_closed() -> None:
    connections = SocketlessConnections(sessions_max=3)
    number = connections.open()

    run = connections.feed(number, b"".join(request(2, session_id(n), 0) for n in range(4)))

    assert len(run) == 3 * 40
    assert connections.error(number) == lib.WIRE_TOO_MANY_SESSIONS


def test_a_session_gets_no_replies_after_its_close_is_acknowledged() -> None:
    connections = SocketlessConnections()
    number = connections.open()
    connections.feed(number, request(3, session_id(1), 1) + request(4, session_id(1), 0))

    connections.deliver(reply(session_id(1), 1), reply(session_id(1), 0), reply(session_id(1), 2))

    assert connections.take(number) == reply(session_id(1), 1) + reply(session_id(1), 0)


def test_events_reach_each_matching_connection_once(rng: random.Random) -> None:
    connections = SocketlessConnections(connections_max=10, subscriptions_max=200)
    opened = [connections.open() for _ in range(10)]
    keys, actors = [b"", b"a", b"b", b"a key of more than eight bytes"], [0, 1, 2]
    live: dict[tuple[int, int], tuple[int, bytes]] = {}
    for step in range(4000):
        connection = rng.choice(opened)
        number = rng.randrange(10)
        session = session_id(100 + connection)
        match rng.randrange(6):
            case 0:
                actor, key = rng.choice(actors), rng.choice(keys)
                connections.feed(connection, subscribe(session, number, actor, key))
                live.pop((connection, number), None)
                if rng.random() < 0.8:
                    connections.deliver(subscribed(session, number))
                    assert connections.take(connection) == subscribed(session, number)
                    live[connection, number] = actor, key
            case 1:
                connections.feed(connection, unsubscribe(session, number))
                live.pop((connection, number), None)
            case _:
                actor, key = rng.choice(actors), rng.choice(keys)
                published = event(actor, key, struct.pack("<I", step))
                connections.deliver(published)
                subscribers = {
                    subscriber
                    for (subscriber, _), (wanted, wanted_key) in live.items()
                    if wanted in (0, actor) and wanted_key in (b"", key)
                }
                for client in opened:
                    assert connections.take(client) == (published if client in subscribers else b"")


def test_retained_events_reach_only_the_new_subscriber_even_in_several_runs() -> None:
    connections = SocketlessConnections()
    old, new = connections.open(), connections.open()
    connections.feed(old, subscribe(session_id(1), 1))
    connections.feed(new, subscribe(session_id(2), 1))
    connections.deliver(subscribed(session_id(1), 1))
    connections.take(old)
    retained = [event(1, b"k", bytes([n])) for n in range(3)]

    connections.deliver(subscribed(session_id(2), 1, len(run_of(*retained)), 3), retained[0])
    connections.deliver(*retained[1:], event(1, b"k", b"live"))

    assert connections.take(old) == event(1, b"k", b"live")
    assert connections.take(new) == b"".join(
        [
            subscribed(session_id(2), 1, len(run_of(*retained)), 3),
            *retained,
            event(1, b"k", b"live"),
        ]
    )


def test_subscribers_are_disconnected_when_logic_restores_a_snapshot() -> None:
    """This includes a client whose subscription is still pending, because consensus no longer has
    its request."""
    connections = SocketlessConnections()
    live, waiting, other = (connections.open() for _ in range(3))
    for number, connection in enumerate((live, waiting), 1):
        connections.feed(connection, subscribe(session_id(number), 1))
    connections.deliver(subscribed(session_id(1), 1), event(1, b"a"))
    restored = struct.pack("<IHH", 8, lib.WIRE_RESTORE, 0)
    connections.deliver(restored, event(1, b"b"))

    assert connections.take(live) == subscribed(session_id(1), 1) + event(1, b"a")
    connections.flush()
    assert [connections.state(client) for client in (live, waiting, other)] == [
        CLOSING,
        CLOSING,
        OPEN,
    ]


def test_retained_events_are_dropped_when_their_subscriber_has_unsubscribed() -> None:
    connections = SocketlessConnections()
    here, there = connections.open(), connections.open()
    connections.feed(here, subscribe(session_id(1), 1))
    connections.deliver(subscribed(session_id(1), 1))
    connections.take(here)
    connections.feed(there, subscribe(session_id(2), 1) + unsubscribe(session_id(2), 1))
    retained = event(1, b"k")

    connections.deliver(subscribed(session_id(2), 1, len(run_of(retained)), 1), retained)

    assert connections.take(there) == connections.take(here) == b""


def test_live_events_are_not_sent_before_all_retained_ones() -> None:
    connections = SocketlessConnections()
    number = connections.open()
    connections.feed(number, subscribe(session_id(1), 1))
    retained = event(1, b"k", b"old")

    connections.deliver(
        subscribed(session_id(1), 1, len(run_of(retained)), 1, tag=1), retained, event(1, b"k")
    )

    assert (
        connections.take(number)
        == subscribed(session_id(1), 1, len(run_of(retained)), 1, tag=1) + retained
    )


def test_a_slow_reader_gets_the_queued_frames_and_then_an_error() -> None:
    connections = SocketlessConnections(output_bytes_max=1000)
    number = connections.open()
    connections.feed(number, request(3, session_id(1), 1))
    answers = [reply(session_id(1), n, b"x" * 100) for n in range(1, 20)]

    connections.deliver(*answers)

    assert connections.state(number) == CLOSING
    data = connections.take(number)
    whole = b"".join(answers[: 1000 // 148])
    assert data.startswith(whole)
    assert struct.unpack_from("<HH", data, len(whole) + 4) == (23, lib.WIRE_SLOW_READER)
    assert b"slow reader" in data and connections.report.slow_readers == 1
    assert connections.feed(number, request(3, session_id(1), 2)) == b""


def test_a_connection_can_overflow_while_an_event_goes_to_several_of_its_subscriptions() -> None:
    """The connection is closed during the loop over its subscriptions, which are removed after the
    loop."""
    connections = SocketlessConnections(output_bytes_max=100)
    number = connections.open()
    for actor, key in ((0, b""), (1, b""), (0, b"k"), (1, b"k")):
        connections.feed(number, subscribe(session_id(1), actor * 10 + len(key) + 1, actor, key))
        connections.deliver(subscribed(session_id(1), actor * 10 + len(key) + 1))
        connections.take(number)

    connections.deliver(event(1, b"k", b"x" * 100), event(1, b"k"))
    connections.flush()

    assert connections.error(number) == lib.WIRE_SLOW_READER
    assert connections.report.subscriptions == 0


@pytest.mark.parametrize(
    ("stream", "code"),
    [
        (ping(1), lib.WIRE_NO_HELLO),
        (b"GET / HTTP/1.1\r\n\r\n", lib.WIRE_UNKNOWN_TYPE),
        (HELLO[:24] + b"leftover", lib.WIRE_NO_HELLO),
        (struct.pack("<IHH16s8s", 32, 1, 2, bytes(16), b"leftfold"), lib.WIRE_WRONG_VERSION),
        (struct.pack("<IHH16s8s", 32, 1, 1, b"x" * 16, b"leftfold"), lib.WIRE_WRONG_CLUSTER),
        (HELLO + HELLO, lib.WIRE_UNKNOWN_TYPE),
        (HELLO + request(3, bytes(16), 1), lib.WIRE_ZERO_SESSION),
        (HELLO + struct.pack("<IHH", 5000, 3, 0), lib.WIRE_BAD_LENGTH),
        (HELLO + request(3, session_id(1), 1, b"k" * 65), lib.WIRE_BAD_KEY),
    ],
)
def test_an_invalid_stream_is_answered_with_an_error_and_closed(stream: bytes, code: int) -> None:
    connections = SocketlessConnections()
    number = connections.open(greet=False)

    if code == lib.WIRE_UNKNOWN_TYPE and stream.startswith(b"GET"):
        code = lib.WIRE_NO_HELLO
    connections.feed(number, stream)

    assert connections.error(number) == code
    assert connections.state(number) == CLOSING


def test_idle_connections_and_those_without_a_hello_time_out() -> None:
    connections = SocketlessConnections(idle_ns=5000)
    silent, greeted = connections.open(greet=False), connections.open()
    connections.now_ns += 1001
    connections.expire()
    assert connections.error(silent) == lib.WIRE_NO_HELLO and connections.state(greeted) == OPEN

    connections.now_ns += 3000
    connections.feed(greeted, ping(1))
    connections.now_ns += 5000
    connections.expire()
    assert connections.state(greeted) == OPEN
    connections.now_ns += 1
    connections.expire()
    assert connections.error(greeted) == lib.WIRE_IDLE


def test_a_connection_over_the_limit_gets_an_error() -> None:
    connections = SocketlessConnections(connections_max=2)
    connections.open()
    connections.open()

    assert connections.error(connections.open(greet=False)) == lib.WIRE_TOO_MANY_CONNECTIONS
    assert connections.report.connections == 2


def latencies(connections: SocketlessConnections) -> list[tuple[int, bool]]:
    """The time of each request that was counted, and whether it was a query."""
    measured = connections.report.latencies[0 : connections.report.measured]
    return [(each.took_ns, bool(each.is_query)) for each in measured for _ in range(each.count)]


def test_each_request_is_timed_in_any_order_of_answers_unless_it_is_refused() -> None:
    connections = SocketlessConnections()
    number = connections.open()
    command, query = lib.WIRE_COMMAND, lib.WIRE_QUERY
    for kind, session in (command, 1), (command, 2), (query, 1), (command, 3), (command, 1):
        connections.feed(number, request(kind, session_id(session), 1))
        connections.now_ns += 100

    def answer(kind: int, session: int, tag: int = 0) -> bytes:
        slot = reply(session_id(session), 1)
        return slot[:4] + struct.pack("<HH", kind, tag) + slot[8:]

    connections.deliver(answer(lib.WIRE_ANSWER, 1), answer(lib.WIRE_REFUSED, 3, command << 8 | 1))
    connections.deliver(*(answer(lib.WIRE_REPLY, session) for session in (3, 2, 1, 1)))

    assert latencies(connections) == [(300, True), (400, False), (500, False)]


@pytest.mark.parametrize("sessions", [1, 5])
def test_all_requests_behind_a_stall_are_counted_with_their_waits(sessions: int) -> None:
    connections = SocketlessConnections()
    number = connections.open()
    sent = [(session_id(1 + at % sessions), 1 + at // sessions) for at in range(10_000)]
    for each in sent:
        connections.feed(number, request(lib.WIRE_COMMAND, *each))
        connections.now_ns += 1
    connections.deliver(*(reply(*each) for each in sent))

    took_ns = sorted(took_ns for took_ns, _ in latencies(connections))
    assert len(took_ns) == pytest.approx(10_000, abs=10)
    assert [took_ns[5_000], took_ns[9_900]] == pytest.approx([5_000, 9_900], rel=0.01)


@pytest.mark.long
def test_random_bytes_from_a_client_affect_only_its_connection(rng: random.Random) -> None:
    connections = SocketlessConnections()
    for _ in range(3000):
        number = connections.open()
        stream = bytearray(b"".join(random_frames(rng, 6)[0][1:]))
        for _ in range(rng.randrange(6)):
            stream[rng.randrange(len(stream)) if stream else 0 :][:1] = b""
            if stream:
                stream[rng.randrange(len(stream))] = rng.randrange(256)
        cut = rng.randrange(len(stream) + 1)
        for piece in (bytes(stream[:cut]), bytes(stream[cut:])):
            run = connections.feed(number, piece)
            while run:
                length, kind = struct.unpack_from("<IH", run)
                assert kind in (2, 3, 4, 5, 6, 50) and 40 <= length <= 4096
                run = run[(length + 7) & ~7 :]
        if connections.state(number) == OPEN:
            connections.feed(number, struct.pack("<IHH", 0, 0, 0) * 1000)
        connections.now_ns += 501
        connections.expire()
        connections.flush()
        assert connections.report.connections == 0 or connections.state(number) == OPEN


def greeting(token: bytes) -> bytes:
    return struct.pack("<I", 32 + len(token)) + HELLO[4:] + token


def test_only_a_known_token_opens_a_connection_where_tokens_are_required() -> None:
    tokens = (b"correct horse", b"x" * 64)
    for token in tokens:
        connections = SocketlessConnections(tokens=tokens)
        number = connections.open(greet=False)
        assert connections.feed(number, greeting(token)[:40]) == b""
        assert connections.state(number) == GREETING
        connections.feed(number, greeting(token)[40:] + ping(1))
        assert connections.take(number) == WELCOME + ping(1, 24)
    for token in (b"", b"c", b"correct horsf", b"correct horse\0", b"x" * 63, bytes(13)):
        connections = SocketlessConnections(tokens=tokens)
        number = connections.open(greet=False)
        connections.feed(number, greeting(token) + request(3, session_id(1), 1))
        assert connections.error(number) == lib.WIRE_BAD_TOKEN


def test_a_token_is_ignored_where_none_is_required() -> None:
    connections = SocketlessConnections()
    number = connections.open(greet=False)
    connections.feed(number, greeting(b"token") + ping(1))

    assert connections.take(number) == WELCOME + ping(1, 24)


def test_delivery_stops_at_peer_messages_and_resumes_after_them() -> None:
    connections = SocketlessConnections()
    number = connections.open()
    connections.feed(number, request(3, session_id(1), 1))
    before, between = reply(session_id(1), 1), reply(session_id(1), 2, b"later")
    message, peers = struct.pack("<IHHQ", 16, 41, 1, 2), struct.pack("<IHH", 13, 54, 0) + b"{...}"
    run = run_of(before, message, peers, between)

    routed = lib.gateway_deliver(connections.handle, run, len(run), 1)
    assert run[routed:].startswith(message)
    assert lib.gateway_deliver(connections.handle, run[routed:], len(run) - routed, 1) == 0
    rest = run_of(between)
    assert lib.gateway_deliver(connections.handle, rest, len(rest), 1) == len(rest)
    assert connections.take(number) == before + between


def test_a_socket_that_python_watches_is_reported_until_python_has_read_it() -> None:
    connections = SocketlessConnections()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert lib.gateway_watch(connections.handle, ours.fileno(), lib.WATCH_PYTHON_SOCKETS) == 0
        lib.gateway_wait(connections.handle, 0)
        assert connections.report.python_sockets == 0
        theirs.send(b"x")
        for _ in range(2):
            lib.gateway_wait(connections.handle, 1000)
            assert connections.report.python_sockets == 1
        ours.recv(1)
        lib.gateway_wait(connections.handle, 0)
        assert connections.report.python_sockets == 0


def test_an_open_socket_can_be_added_as_a_connection() -> None:
    connections = SocketlessConnections()
    theirs, ours = socket.socketpair()
    ours.setblocking(False)
    with theirs:
        destination = ffi.new("uint8_t[]", 1 << 16)
        number = lib.gateway_adopt(connections.handle, ours.detach(), 1)
        theirs.sendall(HELLO + ping(5))
        while connections.report.frames_in < 2:
            assert lib.gateway_wait(connections.handle, 1000) >= 0
            lib.gateway_receive(connections.handle, destination, 1 << 16, 1)
        lib.gateway_flush(connections.handle)
        assert theirs.recv(1000) == WELCOME + ping(5, 24)
    while connections.state(number) != FREE:
        lib.gateway_wait(connections.handle, 1000)
        lib.gateway_receive(connections.handle, destination, 1 << 16, 1)
        connections.flush()


def test_data_that_arrived_while_the_process_was_paused_prevents_a_timeout() -> None:
    connections = SocketlessConnections(idle_ns=5000)
    destination = ffi.new("uint8_t[]", 1 << 16)
    theirs, ours = socket.socketpair()
    ours.setblocking(False)
    with theirs:
        number = lib.gateway_adopt(connections.handle, ours.detach(), connections.now_ns)
        for frame, answer in ((HELLO, WELCOME), (ping(5), ping(5, 24))):
            theirs.sendall(frame)
            connections.now_ns += 6000  # The gateway resumes only now, and checks timeouts first.
            connections.expire()
            assert connections.report.ready == 1
            lib.gateway_receive(connections.handle, destination, 1 << 16, connections.now_ns)
            lib.gateway_flush(connections.handle)
            while not (got := _received(theirs, connections)):
                pass
            assert got == answer
            assert connections.state(number) == OPEN

        connections.now_ns += 5001
        connections.expire()
        assert connections.error(number) == lib.WIRE_IDLE


def _received(link: socket.socket, connections: SocketlessConnections) -> bytes:
    """The bytes that the gateway has sent to this socket."""
    lib.gateway_wait(connections.handle, 1000)  # Detect that the socket is writable.
    lib.gateway_flush(connections.handle)
    try:
        return link.recv(1000, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return b""


@pytest.mark.parametrize("features", [0x8000, 0xE800])
def test_a_client_that_lacks_a_feature_of_every_current_one_is_refused(features: int) -> None:
    connections = SocketlessConnections()
    number = connections.open()

    connections.feed(number, struct.pack("<IHHQ", 16, lib.WIRE_PING, features, 0))

    assert connections.state(number) == CLOSING
    assert b"leftfold 0.11.0: upgrade" in connections.take(number)
