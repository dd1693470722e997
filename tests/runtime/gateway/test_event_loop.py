"""The gateway's C event loop serves clients on its own, and returns to Python only for the reasons
that event_loop.h lists."""

import os
import signal
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from harnesses.encryption import for_clients, plain_and_tls, secured
from harnesses.gateway_thread import Echo, RunningGateway, slots_of, until
from harnesses.socketless_connections import CLUSTER, HELLO, pad, reply, request, session_id
from paths import APPS, SUPPORT

from leftfold.runtime._native import ffi, lib
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.process import Gateway, Identity
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import GatewayLimits
from leftfold.shm import DOORBELL_BYTES, Consumer, Producer, RingCorrupt, Waiter, format_ring
from leftfold.shm.ring import HEADER_BYTES, ring_bytes

CAPACITY = 1 << 16
SECOND_NS = 1_000_000_000


def receive(client: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        more = client.recv(size - len(data))
        assert more
        data += more
    return data


class GatewayHarness:
    """A gateway whose event loop the test drives directly, plus the other ends of its rings."""

    def __init__(self) -> None:
        self.event_fd = os.eventfd(0, os.EFD_NONBLOCK)
        cell = bytearray(DOORBELL_BYTES)
        self.bell = Waiter(cell, event_fd=self.event_fd)
        to_gateway = Waiter(cell, event_fd=self.event_fd)
        self.memory = {name: bytearray(ring_bytes(CAPACITY)) for name in ("in", "out", "send")}
        for memory in self.memory.values():
            format_ring(memory, CAPACITY)
        self.gateway = Gateway(
            listen("127.0.0.1", 0),
            Identity(CLUSTER, 1, 64),
            Producer(self.memory["in"], self.bell),
            Consumer(self.memory["out"], self.bell),
            Consumer(self.memory["send"], self.bell),
            self.bell,
            limits=GatewayLimits(frame_bytes_max=4096),
        )
        self.ingress = Consumer(self.memory["in"], peer_bell=to_gateway)
        self.egress = Producer(self.memory["out"], peer_bell=to_gateway)
        self.send = Producer(self.memory["send"], peer_bell=to_gateway)
        self.loop: Any = self.gateway._loop
        self.native: Any = self.gateway._native
        self.loop.reading = 1
        self.loop.due_ns = 1 << 62

    def run(self) -> int:
        return lib.loop_run(self.native, self.loop)

    def answer_one(self) -> None:
        """Send one command and its reply through the gateway."""
        with self.connect() as client:
            client.sendall(request(3, session_id(1), 1))
            while not self.ingress.peek_bytes():
                self.loop.interrupt = 1
                self.run()
            assert self.egress.write(pad(reply(session_id(1), 1)))
            self.loop.interrupt = 1
            self.run()

    def connect(self) -> socket.socket:
        client = socket.create_connection(self.gateway.address, 30)
        assert self.run() == lib.LOOP_ACCEPT
        self.gateway._accept(1)
        client.sendall(HELLO)
        return client

    def close(self) -> None:
        self.gateway.close()
        os.close(self.event_fd)


@pytest.fixture
def harness() -> Iterator[GatewayHarness]:
    harness = GatewayHarness()
    yield harness
    harness.close()


@plain_and_tls
def test_commands_and_replies_pass_without_calling_python(
    monkeypatch: pytest.MonkeyPatch, has_tls: bool
) -> None:
    calls: list[int] = []
    handle_reasons = Gateway._handle_reasons

    def counted(gateway: Gateway, reasons: int, now_ns: int) -> None:
        calls.append(reasons)
        handle_reasons(gateway, reasons, now_ns)

    monkeypatch.setattr(Gateway, "_handle_reasons", counted)
    with (
        RunningGateway(Echo(), tls=for_clients(has_tls)) as served,
        secured(socket.create_connection((served.host, served.port), 30), has_tls) as client,
    ):
        client.sendall(HELLO)
        assert len(receive(client, 40)) == 40
        for number in range(1, 200):
            client.sendall(request(3, session_id(1), number))
            assert receive(client, 48) == reply(session_id(1), number)
    # Apart from one accepted connection, the loop returns only for ticks and for shutdown.
    assert sum(bool(reasons & lib.LOOP_ACCEPT) for reasons in calls) == 1
    expected = lib.LOOP_ACCEPT | lib.LOOP_DUE | lib.LOOP_INTERRUPTED | lib.LOOP_DRAINED
    assert not any(reasons & ~expected for reasons in calls)


def test_one_call_of_the_loop_forwards_a_command_and_its_reply(harness: GatewayHarness) -> None:
    received: list[bytes] = []
    with harness.connect() as client:
        client.sendall(request(3, session_id(1), 1))

        def answer() -> None:
            try:
                run = until(harness.ingress.peek_bytes, "the command")
                harness.ingress.release(len(run))
                assert harness.egress.write(pad(reply(session_id(1), 1)))
                received.append(receive(client, 40 + 48)[40:])
            finally:
                harness.loop.interrupt = 1
                harness.egress.write(pad(reply(session_id(2), 1)))  # Rings the doorbell.

        thread = threading.Thread(target=answer)
        thread.start()
        assert harness.run() == lib.LOOP_INTERRUPTED
        thread.join()
    assert received == [reply(session_id(1), 1)]


def test_the_loop_returns_when_a_timer_is_due(harness: GatewayHarness) -> None:
    harness.loop.due_ns = 1
    assert harness.run() == lib.LOOP_DUE
    harness.loop.due_ns = harness.loop.now_ns + SECOND_NS // 100
    due_ns = harness.loop.due_ns
    assert harness.run() == lib.LOOP_DUE
    assert harness.loop.now_ns >= due_ns


def test_the_loop_returns_when_a_signal_arrives(harness: GatewayHarness) -> None:
    received: list[int] = []
    before = signal.signal(signal.SIGALRM, lambda number, frame: received.append(number))
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
        assert harness.run() == lib.LOOP_INTERRUPTED
        until(lambda: received, "the handler was called")
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def test_the_loop_returns_when_a_socket_that_python_watches_is_readable(
    harness: GatewayHarness,
) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        received: list[bytes] = []
        harness.gateway.descriptors.watch(
            ours.fileno(), 1, lambda events: received.append(ours.recv(100))
        )
        theirs.sendall(b"x")
        assert harness.run() == lib.LOOP_PYTHON_SOCKETS
        harness.gateway.descriptors.turn()
        assert received == [b"x"]
        harness.gateway.descriptors.forget(ours.fileno())


def test_the_loop_delivers_answers_and_leaves_messages_for_peers_to_python(
    harness: GatewayHarness,
) -> None:
    message = struct.pack("<IHHQQ", 24, slots.RAFT_MESSAGE, 5, 1, 2)
    refused = pad(reply(session_id(1), 1, kind=22))
    assert harness.send.write(refused + message)
    assert harness.run() == lib.LOOP_SEND
    assert slots_of(harness.gateway.send.peek_bytes()) == [message]


def test_the_loop_returns_when_logic_has_drained(harness: GatewayHarness) -> None:
    assert harness.egress.write(b"\x08\0\0\0" + bytes([lib.WIRE_DRAIN, 0, 0, 0]))
    assert harness.run() == lib.LOOP_DRAINED


def test_the_loop_returns_at_a_corrupt_ring_and_python_raises(harness: GatewayHarness) -> None:
    assert harness.egress.write(pad(reply(session_id(1), 1)))
    harness.memory["out"][HEADER_BYTES : HEADER_BYTES + 4] = b"\xff\xff\xff\x7f"
    assert harness.run() == lib.LOOP_BROKEN
    with pytest.raises(RingCorrupt):
        harness.gateway.turn()


def test_a_slot_that_logic_must_not_write_fails_an_assertion(harness: GatewayHarness) -> None:
    assert harness.egress.write(pad(request(3, session_id(1), 1)))
    with pytest.raises(AssertionError, match="logic wrote"):
        harness.gateway.turn()


def test_clients_are_not_read_while_the_ingress_ring_is_full(
    harness: GatewayHarness,
) -> None:
    with harness.connect() as client:
        frame = request(3, session_id(1), 1, b"k", b"x" * 4000)
        client.setblocking(False)
        sent = 0
        while not harness.loop.paused:
            harness.loop.interrupt = 1
            harness.run()
            try:
                sent += client.send(frame[sent % len(frame) :])
            except BlockingIOError:
                continue
        for _ in range(3):
            harness.loop.interrupt = 1
            harness.run()
        assert harness.loop.pauses == 1
        received_count = 0
        while received_count < sent // len(frame):
            run = harness.ingress.peek_bytes()
            harness.ingress.release(len(run))
            received_count += len(slots_of(run))
            harness.loop.interrupt = 1
            harness.run()
    assert not harness.loop.paused


def test_latencies_are_recorded_if_there_is_a_histogram(harness: GatewayHarness) -> None:
    words = ffi.new("uint64_t[]", 4 + 2368)
    harness.loop.latency_ns = words
    harness.answer_one()
    assert sum(words[4 : 4 + 2368]) == 1
    assert words[0] > 0


def test_a_malformed_slot_from_consensus_is_not_blamed_on_logic(harness: GatewayHarness) -> None:
    """Per event_loop.h, LOOP_SEND means that the first slot of `send` is for peers or malformed."""
    assert harness.send.write(struct.pack("<IHHQ", 16, 99, 0, 0))
    reasons = harness.run()
    assert reasons == lib.LOOP_SEND and not reasons & lib.LOOP_MALFORMED


def test_a_pending_drain_is_sent_as_soon_as_the_ring_has_room(harness: GatewayHarness) -> None:
    """No timer is due, so only the ring's doorbell can wake the gateway."""
    gateway = harness.gateway
    gateway._tick_ns = 1 << 62
    slot = struct.pack("<IHH", 4096, 3, 0) + bytes(4088)
    while gateway.ingress.write(slot):
        pass
    gateway.drain()
    gateway._begin_drain()
    assert not gateway._drain_sent
    loop_thread = threading.Thread(target=lambda: gateway.turn(reading=False))
    harness.loop.interrupt = 0
    loop_thread.start()
    while not gateway.doorbell.armed():
        os.sched_yield()
    harness.ingress.release(len(harness.ingress.peek_bytes()))
    loop_thread.join()
    assert harness.ingress.peek_bytes() == b"" and gateway.ingress.free() > 0


RECORD_AFTER_CLOSE = """
import gc, sys
sys.path[:0] = sys.argv[1].split(':')
from test_event_loop import GatewayHarness
from leftfold.runtime.metrics.definitions import schema
from leftfold.shm import Counters
Counters.create(sys.argv[2], schema())
harness = GatewayHarness()
counters = Counters.attach(sys.argv[2], "gateway")
harness.gateway.counters = counters
harness.loop.latency_ns = harness.gateway._new_loop(4096).latency_ns
counters.close()
gc.collect()
harness.answer_one()
print("fine")
"""


@pytest.mark.long
def test_the_histogram_stays_mapped_while_the_loop_writes_to_it(tmp_path: Path) -> None:
    search_path = f"{Path(__file__).parent}:{SUPPORT}:{APPS}"
    command = [sys.executable, "-c", RECORD_AFTER_CLOSE, search_path, str(tmp_path / "counters")]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, "fine\n"), result.stderr
