"""Runs a real gateway in the test's own thread, one turn of its event loop at a time.

Unlike the socketless harnesses, it leaves every decision to the event loop: when to read a
connection, how much room to claim, and when to try again. Clients connect over Unix sockets, which
deliver at once, so a run repeats exactly.
"""

import os
import random
import socket
import ssl
from contextlib import ExitStack, suppress
from typing import Self

from attrs import Factory, define, field

from harnesses.encryption import HOSTS, contexts, for_clients, for_peers
from harnesses.gateway_thread import PATIENCE_NS, slots_of
from harnesses.peer_gateways import PATIENT
from harnesses.peer_nodes import hello, ring
from harnesses.socketless_connections import CLUSTER
from leftfold.actors import App
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.peers.links import Peers
from leftfold.runtime.gateway.process import Gateway, Identity
from leftfold.runtime.gateway.python_sockets import PythonSockets
from leftfold.runtime.gateway.resp.command_table import CommandTable
from leftfold.runtime.gateway.tls import TlsEngine
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import SLOT_SHARE, GatewayLimits
from leftfold.shm import DOORBELL_BYTES, Consumer, Producer, Waiter

FILLER = 999
"""The type of the slots with which a test takes up room in a ring."""
QUIET_TURNS = 3
"""A gateway that has moved nothing for this many turns is done: it needs one to accept a client,
and one to notice that its output has been read."""


@define(eq=False)
class Remote:
    """The other end of a connection. It never blocks."""

    sock: socket.socket
    unsent: bytes = b""
    received: bytes = b""
    sends_first: bool = False
    """Whether it reads nothing until all is sent, as redis-py does with a pipeline."""

    def send(self, bytes_max: int | None = None) -> int:
        """Send as much of `unsent` as the socket takes; returns how much that was."""
        if not self.unsent:
            return 0
        count = 0
        with suppress(BlockingIOError, ConnectionError):
            count = self.sock.send(self.unsent[:bytes_max], socket.MSG_DONTWAIT)
        self.unsent = self.unsent[count:]
        return count

    def receive(self, bytes_max: int = 1 << 16) -> int:
        """Read once into `received`; returns how much had arrived."""
        if self.sends_first and self.unsent:
            return 0
        data = b""
        with suppress(BlockingIOError, ConnectionError):
            data = self.sock.recv(bytes_max, socket.MSG_DONTWAIT)
        self.received += data
        return len(data)


@define(eq=False)
class EncryptedRemote(Remote):
    """With TLS. What it sends is split twice: into records, and anywhere within them."""

    engine: TlsEngine = field(factory=lambda: TlsEngine(contexts().peers.dial, False, HOSTS[0]))
    is_open: bool = False
    _wire: Remote = field(default=Factory(lambda self: Remote(self.sock), takes_self=True))

    def send(self, bytes_max: int | None = None) -> int:
        if not self.is_open:
            self.receive()
            self.is_open = self.engine.shake_hands()
        if self.is_open and not self._wire.unsent:
            data = self.unsent[:bytes_max]
            self.unsent = self.unsent[len(data) :]
            self.engine.encrypt(data)
        self._wire.unsent += self.engine.take_outgoing()
        return self._wire.send(bytes_max)

    def receive(self, bytes_max: int = 1 << 16) -> int:
        count = self._wire.receive(bytes_max)
        self.engine.put_incoming(self._wire.received)
        self._wire.received = b""
        with suppress(ssl.SSLWantReadError):
            while self.is_open and (data := self.engine.decrypt(1 << 16)):
                self.received += data
        return count


class Ring:
    """Both ends of a ring."""

    def __init__(self, capacity: int, writer: Waiter | None = None, reader: Waiter | None = None):
        memory = ring(capacity)
        self.capacity = capacity
        self.producer = Producer(memory, writer)
        self.consumer = Consumer(memory, reader)

    def fill(self, size: int) -> None:
        """Take up this many bytes, or as many of them as are free."""
        slot_bytes = self.producer.slot_bytes_max
        while size and slot_bytes:
            slot_bytes = min(slot_bytes, size)
            if self.producer.write(slots.HEADER.pack(slot_bytes, FILLER, 0).ljust(slot_bytes)):
                size -= slot_bytes
            else:
                slot_bytes = slot_bytes // 16 * 8

    def take(self, bytes_max: int | None = None) -> list[bytes]:
        """Remove slots until they add up to `bytes_max`; returns all but the fillers."""
        left = self.capacity if bytes_max is None else bytes_max
        taken = []
        while left > 0 and (run := self.consumer.peek_bytes(left)):
            self.consumer.release(len(run))
            taken += slots_of(run)
            left -= len(run)
        return [slot for slot in taken if slots.HEADER.unpack_from(slot)[1] != FILLER]


class SteppedGateway:
    """The gateway of replica 1, with the smallest rings that its frames allow."""

    def __init__(
        self,
        *,
        frame_bytes_max: int = 4096,
        resp_app: App | None = None,
        has_peer: bool = False,
        tokens: tuple[str, ...] = (),
        has_tls: bool = False,
    ) -> None:
        """With `resp_app`, clients connect to the Redis port."""
        self._stack = ExitStack()
        self._has_tls = has_tls
        self._remote = EncryptedRemote if has_tls else Remote
        event_fd = os.eventfd(0, os.EFD_NONBLOCK)
        self._stack.callback(os.close, event_fd)
        bell = Waiter(bytearray(DOORBELL_BYTES), event_fd=event_fd)
        capacity = SLOT_SHARE * frame_bytes_max
        self.ingress = Ring(capacity, writer=bell)
        self.receive = Ring(capacity, writer=bell)
        self.bulk_receive = Ring(capacity, writer=bell)
        self.send = Ring(capacity, reader=bell)
        self.bulk_send = Ring(capacity, reader=bell)
        self.egress = Ring(1 << 20, reader=bell)
        self.logged: list[str] = []
        descriptors = PythonSockets()
        self._listener = own_listener = _unix_listener()
        protocols = ()
        if resp_app is not None:
            self._listener = _unix_listener()
            protocols = ((self._listener, CommandTable.of(resp_app)),)
        self.gateway = Gateway(
            own_listener,
            Identity(CLUSTER, 1, 64, tokens),
            self.ingress.producer,
            self.egress.consumer,
            self.send.consumer,
            bell,
            limits=GatewayLimits(
                frame_bytes_max=frame_bytes_max, sessions_max=256, hello_ns=PATIENCE_NS
            ),
            peers=self._peers(descriptors) if has_peer else None,
            tls=for_clients(has_tls),
            descriptors=descriptors,
            protocols=protocols,
        )
        self._stack.callback(self.gateway.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self._stack.close()

    def _peers(self, descriptors: PythonSockets) -> Peers:
        self._peer_listener = listen("127.0.0.1", 0)
        # Replica 2 refuses calls, since its socket is bound but does not listen.
        other = self._stack.enter_context(socket.socket())
        other.bind(("127.0.0.1", 0))
        self._addresses = {
            replica: "{}:{}".format(*sock.getsockname())
            for replica, sock in enumerate((self._peer_listener, other), 1)
        }
        assert self.send.producer.write(slots.pack_peers(slots.Peers("b", False, self._addresses)))
        return Peers(
            hello(1, self._addresses[1], build=""),
            self._peer_listener,
            self.receive.producer,
            self.bulk_receive.producer,
            self.bulk_send.consumer,
            descriptors,
            self.logged.append,
            random.Random(1),
            contexts=for_peers(self._has_tls),
            limits=PATIENT,
        )

    def connect(self, unsent: bytes = b"") -> Remote:
        """Connect a client that has these bytes to send."""
        sock = self._stack.enter_context(socket.socket(socket.AF_UNIX))
        sock.connect(self._listener.getsockname())
        return self._remote(sock, unsent)

    def dial(self, link: int) -> Remote:
        """Connect as replica 2, which has its greeting to send."""
        sock = socket.create_connection(self._peer_listener.getsockname())
        self._stack.enter_context(sock)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self._remote(
            sock, hello(2, self._addresses[2], target=1, build="b", link=link).encode()
        )

    def turn(self) -> None:
        """Run one turn. Housekeeping is made due, so the loop does not sleep."""
        self.gateway._tick_ns = 0
        self.gateway.turn()

    def answer(self, backend, bytes_max: int | None = None) -> int:
        """Let the backend answer what is in `ingress`; returns the number of its slots."""
        taken = self.ingress.take(bytes_max)
        if taken:
            for slot in slots_of(backend.answer(taken)):
                while not self.egress.producer.write(slot):
                    self.turn()
        return len(taken)

    def settle(self, backend, *clients: Remote) -> None:
        """Send, answer and receive until nothing moves any more."""
        quiet_turns = 0
        while quiet_turns < QUIET_TURNS:
            moved = sum(client.send() for client in clients)
            taken_bytes = self.gateway._report.bytes_in
            self.turn()
            moved += self.gateway._report.bytes_in - taken_bytes
            moved += self.answer(backend)
            moved += sum(client.receive() for client in clients)
            quiet_turns = 0 if moved else quiet_turns + 1


def _unix_listener() -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind("")  # The kernel chooses a name.
    listener.listen(1024)
    listener.setblocking(False)
    return listener
