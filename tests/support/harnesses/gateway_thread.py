"""Runs a real gateway on a real port in a thread; a second thread reads and writes the other ends
of its rings.

The second thread runs a backend, which stands in for the replica. `Echo` answers every command with
an empty reply. `Fold` is an app's real machine, with no log or disk: each run from the ingress ring
is one entry. Both answer DRAIN.
"""

import os
import ssl
import struct
import threading
import time
from collections.abc import Callable
from typing import Any, Protocol, Self

from harnesses.socketless_connections import CLUSTER, pad, reply, request, subscribed
from leftfold.actors import App
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.process import Gateway, Identity
from leftfold.runtime.protocol.answer_parts import split
from leftfold.runtime.replica.config import GatewayLimits
from leftfold.shm import (
    DOORBELL_BYTES,
    Consumer,
    Producer,
    Waiter,
    format_ring,
    ring_bytes,
)

DRAIN = struct.pack("<IHH", 8, 38, 0)
WAIT_NS = 20_000_000
PATIENCE_NS = 60_000_000_000
"""The handshake timeout. The clock is real, and on a loaded machine a thread may have to wait for
seconds."""


class Backend(Protocol):
    """Answers the gateway's slots in place of the replica's other processes."""

    def answer(self, slots: list[bytes]) -> bytes:
        """The egress run that answers these padded slots of an ingress run."""
        ...


class Echo:
    """Answers each frame with an empty reply, and keeps the frames."""

    def __init__(self) -> None:
        self.received: list[bytes] = []

    def answer(self, slots: list[bytes]) -> bytes:
        out: list[bytes] = []
        for slot in slots:
            _, kind, _, session, number = struct.unpack_from("<IHH16sQ", slot.ljust(32))
            if kind == 38:
                out.append(DRAIN)
                continue
            self.received.append(slot)
            if kind == 50:
                continue  # answered on `send`, by consensus
            if kind == 6:
                out.append(subscribed(session, number))
            else:
                out.append(pad(reply(session, number, b"", 18 if kind == 5 else 17)))
        return b"".join(out)


class Fold:
    """Answers with an app's real machine, including sessions, exactly-once and events."""

    def __init__(self, app: App, limits: Limits | None = None, start_ns: int = 0) -> None:
        self.machine = Machine(app, limits or Limits(), 1)
        self.index = 0
        self.start_ns = start_ns

    @property
    def time_ns(self) -> int:
        """The time of the last entry."""
        return self.start_ns + self.index * 1000

    def start_term(self) -> None:
        """Activate the newest cluster version, which plain actors need."""
        self.index += 1
        record = BuildRecord("", NEWEST).encode()
        self.machine.apply_entry(self.index, self.time_ns, EntryKind.TERM_START, record)

    def answer(self, slots: list[bytes]) -> bytes:
        body: list[bytes] = []
        rest: list[bytes] = []
        out = bytearray()
        for slot in slots:
            (body if struct.unpack_from("<H", slot, 4)[0] in (2, 3, 4) else rest).append(slot)
        if body:
            self.index += 1
            outputs = Outputs()
            self.machine.apply(self.index, self.time_ns, 0, b"".join(body), outputs=outputs)
            out += outputs.egress
        for slot in rest:
            kind = struct.unpack_from("<H", slot, 4)[0]
            if kind == 5:
                out += split(self.machine.query(slot, self.index))
            elif kind == 6:
                out += self.machine.subscribe(slot)
            else:
                out += DRAIN
        return bytes(out)


class EventsFirst:
    """A backend that writes these events once, before its next answer."""

    def __init__(self, backend: Backend, events: list[bytes]) -> None:
        self.backend: Backend = getattr(backend, "backend", backend)
        self.events = events

    def answer(self, slots: list[bytes]) -> bytes:
        run = b"".join(map(pad, self.events))
        self.events = []
        return run + self.backend.answer(slots)


class RunningGateway:
    """The gateway's thread, and the thread of its backend."""

    def __init__(
        self,
        backend: Backend,
        *,
        window: int = 1024,
        ingress_bytes: int = 1 << 20,
        egress_bytes: int = 1 << 20,
        tls: ssl.SSLContext | None = None,
        tokens: tuple[str, ...] = (),
        **limits: Any,
    ) -> None:
        self.backend = backend
        self.status: list[int] = []
        self.frozen = threading.Event()
        self._stopped = threading.Event()
        event_fd = os.eventfd(0, os.EFD_NONBLOCK)
        cells = bytearray(DOORBELL_BYTES), bytearray(DOORBELL_BYTES)
        # Each side has its own handle of each doorbell, as two processes would.
        bell, to_logic = Waiter(cells[0], event_fd=event_fd), Waiter(cells[1])
        self._bell, to_gateway = (
            Waiter(cells[1]),
            Waiter(cells[0], event_fd=event_fd),
        )
        self._event_fd = event_fd
        ingress, egress, send = map(_ring, (ingress_bytes, egress_bytes, 1 << 16))
        self.gateway = Gateway(
            listen("127.0.0.1", 0),
            Identity(CLUSTER, 1, window, tokens),
            Producer(ingress, bell, to_logic),
            Consumer(egress, bell, to_logic),
            Consumer(send, bell, to_logic),
            bell,
            limits=GatewayLimits(**{"hello_ns": PATIENCE_NS, **limits}),
            tls=tls,
        )
        self.host, self.port = self.gateway.address
        self.ingress = Consumer(ingress, self._bell, to_gateway)
        self.egress = Producer(egress, self._bell, to_gateway)
        self.send = Producer(send, self._bell, to_gateway)
        self._threads = [
            threading.Thread(target=self._serve, name="gateway"),
            threading.Thread(target=self._answer, name="backend"),
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *raised: object) -> None:
        self.frozen.clear()
        self.gateway.drain()
        self._threads[0].join(30)
        self._stopped.set()
        self._threads[1].join(30)
        alive = [thread.name for thread in self._threads if thread.is_alive()]
        assert not alive, f"still running: {alive}"
        self.gateway.close()
        os.close(self._event_fd)

    def _serve(self) -> None:
        self.status.append(self.gateway.run())

    def _answer(self) -> None:
        ends = (self.ingress, self.egress)
        while not self._stopped.is_set():
            run = self.ingress.peek_bytes(64 * 1024)
            # Checked after the read, so that nothing sent after `frozen.set()` is answered.
            if not run or self.frozen.is_set():
                self._bell.wait(ends, 0, WAIT_NS) if not self.frozen.is_set() else time.sleep(0.001)
                continue
            self.write(self.backend.answer(slots_of(run)))
            self.ingress.release(len(run))

    def write(self, run: bytes) -> None:
        """Write an egress run in pieces, waiting for room. Call it only from the backend's
        thread."""
        for slot in slots_of(run):
            while not self.egress.write(slot) and not self._stopped.is_set():
                self._bell.wait((self.ingress, self.egress), 0, WAIT_NS)


def _ring(capacity: int) -> bytearray:
    memory = bytearray(ring_bytes(capacity))
    format_ring(memory, capacity)
    return memory


def slots_of(run: bytes) -> list[bytes]:
    """The padded slots of a run."""
    slots: list[bytes] = []
    offset = 0
    while offset < len(run):
        size = (struct.unpack_from("<I", run, offset)[0] + 7) & ~7
        slots.append(run[offset : offset + size])
        offset += size
    return slots


def until(condition: Callable[[], Any], what: str) -> Any:
    """Wait for a condition; the deadline is far longer than it should take."""
    deadline = time.monotonic() + 30
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for: {what}"
        time.sleep(0.001)
    return result


__all__ = ["Echo", "EventsFirst", "Fold", "RunningGateway", "request", "slots_of", "until"]
