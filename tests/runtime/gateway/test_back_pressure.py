"""Wherever a ring stands, however full it is and however the input is split, the gateway passes on
every complete request, and needs no further input for that.

The real event loop runs each case. `make sanitize` also shows that no buffer overflows meanwhile.
"""

import random
import socket
import time

import pytest
from campaign_length import seeds
from harnesses.encryption import plain_and_tls
from harnesses.gateway_thread import Echo, Fold, until
from harnesses.socketless_connections import HELLO, WELCOME, pad, reply, request, session_id
from harnesses.stepped_gateway import Remote, Ring, SteppedGateway
from processes.resp_client import encoded

from leftfold.actors import cache
from leftfold.raft.messages import AppendEntries, Entry
from leftfold.runtime._native import lib
from leftfold.runtime.gateway.peers.handshake import ALIVE_FRAME, BULK_LINK, RAFT_LINK
from leftfold.runtime.protocol.raft_messages import encode

FRAME_SIZES = (1024, 4096, 65536)
CASES_PER_SEED = 15
OK = b"+OK\r\n"


def draw_size(rng: random.Random, limit: int) -> int:
    """A size up to the limit, which is often at one of the ends."""
    return rng.choice([rng.randint(0, 64), rng.randint(0, limit), limit - rng.randint(0, 64)])


def place(ring: Ring, rng: random.Random) -> None:
    """Move a new ring to a random position, and leave a random part of it in use. The room before
    its end is often just enough for the largest slot."""
    barely_enough = ring.producer.slot_bytes_max + rng.randrange(0, 64, 8)
    room = rng.choice([barely_enough, rng.randrange(0, ring.capacity, 8)])
    ring.fill(ring.capacity - room)
    ring.take(draw_size(rng, ring.capacity))


def serve(gateway: SteppedGateway, backend, clients: list[Remote], rng: random.Random) -> None:
    """Let the clients, the gateway and the replica take steps in a random order, and then finish."""
    place(gateway.ingress, rng)
    for _ in range(rng.randrange(100)):
        client = rng.choice(clients)
        match rng.choice(["send", "send", "turn", "turn", "answer", "receive"]):
            case "send":
                client.send(draw_size(rng, max(64, len(client.unsent))))
            case "turn":
                gateway.turn()
            case "answer":
                gateway.answer(backend, draw_size(rng, gateway.ingress.capacity))
            case "receive":
                client.receive(1 + draw_size(rng, 1 << 16))
    gateway.settle(backend, *clients)


def draw_pipeline(rng: random.Random, key: bytes, frame_bytes: int) -> tuple[bytes, bytes]:
    """The requests of a Redis client, and the replies that they must get."""
    exchanges = []
    for _ in range(rng.randint(1, 4)):
        value = rng.randbytes(draw_size(rng, rng.choice([frame_bytes - 200, 3 * frame_bytes])))
        bulk = b"$%d\r\n%b\r\n" % (len(value), value)
        write = encoded(b"SET", key, value)
        choices = [
            (write + encoded(b"GET", key), OK + bulk),
            (encoded(b"SELECT", b"%d" % rng.randrange(2)) + write, OK + OK),
            (b"MULTI\r\n" + write + b"EXEC\r\n", OK + b"+QUEUED\r\n*1\r\n" + OK),
            (b"PING\r\n" + write, b"+PONG\r\n" + OK),
            (encoded(b"ECHO", value), bulk),
        ]
        exchanges.append(rng.choice(choices))
    requests, replies = zip(*exchanges, strict=True)
    return b"".join(requests), b"".join(replies)


@pytest.mark.campaign
@pytest.mark.parametrize("seed", seeds(3, 100))
def test_every_redis_request_is_answered(seed: int) -> None:
    rng = random.Random(seed)
    for frame_bytes in rng.choices(FRAME_SIZES, k=CASES_PER_SEED):
        # As on a replica, the log's time is a little behind the gateway's clock.
        fold = Fold(cache.app, start_ns=time.time_ns())
        fold.start_term()
        with SteppedGateway(frame_bytes_max=frame_bytes, resp_app=cache.app) as gateway:
            expected = {}
            for number in range(rng.choice([1, 3, 12])):
                requests, replies = draw_pipeline(rng, b"%d" % number, frame_bytes)
                expected[gateway.connect(requests)] = replies

            serve(gateway, fold, list(expected), rng)

            for client, replies in expected.items():
                assert len(client.received) == len(replies)
                assert client.received == replies


@pytest.mark.campaign
@pytest.mark.parametrize("seed", seeds(1, 30))
def test_a_redis_client_may_send_a_whole_pipeline_before_it_reads(seed: int) -> None:
    rng = random.Random(seed)
    fold = Fold(cache.app, start_ns=time.time_ns())
    fold.start_term()
    requests, replies = zip(*(draw_pipeline(rng, b"key", 65536) for _ in range(60)), strict=True)
    with SteppedGateway(frame_bytes_max=65536, resp_app=cache.app) as gateway:
        client = gateway.connect(b"".join(requests))
        client.sends_first = True

        serve(gateway, fold, [client], rng)

        assert len(client.unsent) == 0
        assert client.received == b"".join(replies)


@pytest.mark.parametrize("then", ["half-closes", "disconnects", "never reads"])
def test_a_redis_client_with_unread_replies_is_closed_in_the_end(then: str) -> None:
    fold = Fold(cache.app)
    with SteppedGateway(frame_bytes_max=65536, resp_app=cache.app) as gateway:
        native = gateway.gateway._native
        client = gateway.connect(encoded(b"ECHO", bytes(30_000)) * 100)
        for _ in range(100):
            client.send()
            gateway.turn()
        assert len(client.unsent) == 0

        if then == "half-closes":
            client.sock.shutdown(socket.SHUT_WR)
            gateway.settle(fold, client)
            assert client.received.count(b"$30000") == 100
        elif then == "disconnects":
            client.sock.close()
            gateway.settle(fold)
        else:
            client.sock.send(b"PING\r\n")
            lib.gateway_expire(native, time.monotonic_ns() + 2 * gateway.gateway.limits.idle_ns)

        assert lib.gateway_report(native).connections == 0


@pytest.mark.parametrize("password", [b"right", b"wrong"])
def test_only_an_authenticated_redis_client_is_read_ahead(password: bytes) -> None:
    with SteppedGateway(frame_bytes_max=65536, resp_app=cache.app, tokens=("right",)) as gateway:
        client = gateway.connect(encoded(b"AUTH", password) + encoded(b"ECHO", bytes(30)) * 80_000)
        for _ in range(200):
            client.send()
            gateway.turn()

        has_sent_all = not client.unsent
        assert has_sent_all == (password == b"right")


@pytest.mark.parametrize("keeps_reading", [True, False])
def test_replies_before_a_quit_are_sent_for_as_long_as_the_client_reads(keeps_reading):
    with SteppedGateway(frame_bytes_max=65536, resp_app=cache.app) as gateway:
        native = gateway.gateway._native
        client = gateway.connect(encoded(b"ECHO", bytes(30_000)) * 30 + b"QUIT\r\n")
        for _ in range(100):
            client.send()
            gateway.turn()
        assert lib.gateway_report(native).closing == 1

        now_ns = time.monotonic_ns()
        for _ in range(100):
            now_ns += gateway.gateway.limits.linger_ns * 3 // 4
            lib.gateway_expire(native, now_ns)
            while keeps_reading and client.receive():
                pass
            lib.gateway_wait(native, 0)
            lib.gateway_flush(native)

        assert client.received.endswith(b"+OK\r\n") == keeps_reading
        assert lib.gateway_report(native).closing == 0


def test_a_full_read_after_an_incomplete_redis_request_fits_the_buffer() -> None:
    """Such a request can be longer than a frame, by which the buffer is sized."""
    with SteppedGateway(frame_bytes_max=1024, resp_app=cache.app) as gateway:
        client = gateway.connect(encoded(b"SET", b"key", bytes(200_000)))
        gateway.turn()
        client.send(16_000)
        gateway.turn()

        gateway.settle(Fold(cache.app), client)

        assert client.received == OK


@pytest.mark.parametrize("seed", seeds(2, 100))
@plain_and_tls
def test_every_frame_is_passed_on_and_answered(seed: int, has_tls: bool) -> None:
    rng = random.Random(seed)
    for frame_bytes in rng.choices(FRAME_SIZES, k=CASES_PER_SEED):
        with SteppedGateway(frame_bytes_max=frame_bytes, has_tls=has_tls) as gateway:
            numbers = range(1, rng.randint(2, 12))
            sent = {
                session: [draw_command(rng, session, number, frame_bytes) for number in numbers]
                for session in map(session_id, range(rng.choice([1, 3, 12])))
            }
            clients = [gateway.connect(HELLO + b"".join(frames)) for frames in sent.values()]
            echo = Echo()

            serve(gateway, echo, clients, rng)

            for client, (session, frames) in zip(clients, sent.items(), strict=True):
                passed_on = [slot for slot in echo.received if slot[8:24] == session]
                assert passed_on == list(map(pad, frames))
                replies = b"".join(reply(session, number) for number in numbers)
                assert client.received[len(WELCOME) :] == replies


def draw_command(rng: random.Random, session: bytes, number: int, frame_bytes: int) -> bytes:
    body_bytes_max = frame_bytes - len(request(lib.WIRE_COMMAND, session, number))
    body = rng.randbytes(draw_size(rng, body_bytes_max))
    return request(lib.WIRE_COMMAND, session, number, body=body)


def append_entries(body: bytes, term: int = 1) -> bytes:
    entries = (Entry(1, 1, 0, 0, body),)
    position = {"prev_index": 0, "prev_term": 0, "commit": 0}
    return encode(AppendEntries(source=2, target=1, term=term, entries=entries, **position))


def pass_on(gateway: SteppedGateway, peer: Remote, ring: Ring, messages, rng) -> list[bytes]:
    """Send the messages in random pieces, until each was passed on or counted as dropped."""

    def handled() -> int:
        counts = gateway.gateway.peers.counts()
        return counts["peer_messages_in"] + counts["peer_dropped_in"]

    def step() -> bool:
        for _ in range(10):
            peer.send(draw_size(rng, ring.capacity))
            gateway.turn()
            if rng.random() < 0.3:
                taken.extend(ring.take(draw_size(rng, ring.capacity)))
        return handled() == goal

    taken = []
    goal = handled() + len(messages)
    peer.unsent += b"".join(message + rng.choice([b"", b"", ALIVE_FRAME]) for message in messages)
    until(step, "the gateway has handled every message")
    return [slot for slot in taken + ring.take() if slot[4] == lib.WIRE_RAFT_MESSAGE]


@pytest.mark.parametrize("link", [RAFT_LINK, BULK_LINK])
@pytest.mark.parametrize("seed", seeds(1, 50))
@plain_and_tls
def test_every_message_of_a_peer_is_passed_on_or_may_be_sent_again(
    seed: int, link: int, has_tls: bool
) -> None:
    """A bulk link waits for room. A message link drops what has none, and Raft repeats that."""
    rng = random.Random(seed)
    for frame_bytes in rng.choices(FRAME_SIZES, k=CASES_PER_SEED):
        with SteppedGateway(frame_bytes_max=frame_bytes, has_peer=True, has_tls=has_tls) as gateway:
            ring = gateway.receive if link == RAFT_LINK else gateway.bulk_receive
            place(ring, rng)
            body_bytes_max = ring.producer.slot_bytes_max - len(append_entries(b""))
            messages = [
                append_entries(rng.randbytes(draw_size(rng, body_bytes_max)), term)
                for term in range(1, 25)
            ]
            peer = gateway.dial(link)

            passed_on = pass_on(gateway, peer, ring, messages, rng)

            assert passed_on == [message for message in messages if message in passed_on]
            dropped = [message for message in messages if message not in passed_on]
            assert len(dropped) == gateway.gateway.peers.counts()["peer_dropped_in"]
            assert link == RAFT_LINK or not dropped
            for message in dropped:
                assert pass_on(gateway, peer, ring, [message], rng) == [message]
            assert gateway.logged == []
