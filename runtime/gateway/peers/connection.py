"""One connection between two replicas: the socket, the bytes received, the frames to be sent.

    DIALING    the socket is connecting
    GREETING   connected; awaiting the TLS handshake, if any, and the other side's HELLO
    OPEN       both sides have accepted the other's HELLO
    CLOSING    the reason for the close is being sent; what still arrives is discarded

Memory is bounded. `input` holds at most one frame of maximum length, plus one read.
The queue holds at most the bytes that `post` allows: when it is full, `post` returns False and the
message is dropped (Raft sends it again).

links.py interprets the frames and decides when a link ends.

Such a connection is called a *link*. A *caller* is a replica that has dialed this one.
`bulk_receive` is the ring (a queue in shared memory) through which snapshots reach the process that
runs Raft.
"""

import socket
from collections import deque
from enum import Enum
from typing import TYPE_CHECKING

from attrs import define, field

from ..._native import lib
from ..python_sockets import IN, OUT
from ..tls_stream import TlsStream
from .handshake import Hello

if TYPE_CHECKING:
    from ..._native import CData

WIRE_BYTES = 256 * 1024
"""About how many bytes are taken from the queue at a time."""


class State(Enum):
    """The states of a link; see the module docstring."""

    DIALING = 1
    GREETING = 2
    OPEN = 3
    CLOSING = 4


class LinkLost(Exception):
    """The connection has ended. The message is a clause, such as "it closed the connection"."""


@define(eq=False)
class Link:
    """One connection to another replica, either dialed or accepted."""

    sock: socket.socket
    state: State
    kind: int
    """RAFT_LINK or BULK_LINK; 0 until the HELLO of a caller has named it."""
    peer: int
    """The id of the other replica; 0 until the HELLO of a caller was accepted."""
    where: str
    """The address that was dialed, or the host that the caller connected from."""
    since_ns: int
    dialled: bool
    tls: TlsStream | None = field(default=None, init=False)
    hello: Hello | None = field(default=None, init=False)
    """The other side's HELLO, once it has arrived."""
    received_ns: int = field(default=0, init=False)
    sent_ns: int = field(default=0, init=False)
    paused: bool = field(default=False, init=False)
    """Whether reading has stopped, because `bulk_receive` has no room for the next message."""
    missing_bytes: int = field(default=0, init=False)
    """The size of the message for which `bulk_receive` had no room."""
    alive_frames: int = field(default=0, init=False)
    """How many ALIVE frames have arrived. receive.py detects a flood by this count and the next."""
    dropped_in_a_row: int = field(default=0, init=False)
    input: bytearray = field(factory=bytearray, init=False)
    events: int = field(default=0, init=False)
    """The epoll events that the socket is registered for."""
    forwarder: CData | None = field(default=None, init=False)
    """The C code that reads this link, and sends on it while `_queue` is empty (forwarding.py)."""
    queued_bytes: int = field(default=0, init=False)
    _queue: deque[bytes] = field(factory=deque[bytes], init=False)
    _wire: bytes = field(default=b"", init=False)
    """The frames that were taken from the queue, of which `_sent` bytes have been sent."""
    _sent: int = field(default=0, init=False)

    @property
    def last_received_ns(self) -> int:
        """When bytes last arrived, whether Python or C read them."""
        return (
            max(self.received_ns, self.forwarder.received_ns)
            if self.forwarder
            else self.received_ns
        )

    @property
    def last_sent_ns(self) -> int:
        """When a frame was last queued or sent, by Python or by C."""
        return max(self.sent_ns, self.forwarder.sent_ns) if self.forwarder else self.sent_ns

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self.sock.fileno()

    @property
    def can_send(self) -> bool:
        """Whether TLS, if there is any, has completed its handshake and has not failed."""
        return self.tls is None or self.tls.is_open

    def post(self, frame: bytes, queued_bytes_max: int, now_ns: int) -> bool:
        """Queue a padded frame. Return False if the queue has no room for it."""
        if self.queued_bytes + len(frame) > queued_bytes_max:
            return False
        self._queue.append(frame)
        self.queued_bytes += len(frame)
        self.sent_ns = now_ns
        return True

    def resend(self, rest: bytes) -> None:
        """Send the rest of a frame that C has begun to send, before everything in the queue."""
        assert self._sent == len(self._wire), "a frame was sent while another was half sent"
        self._wire, self._sent = rest, 0

    def read_bytes(self, bytes_max: int) -> int:
        """Return how many bytes to read at a time. TLS needs room for whole records."""
        return bytes_max if self.tls is None else max(bytes_max, lib.TLS_ROOM_BYTES_MIN)

    def receive(self, bytes_max: int) -> int:
        """Read once into `input`; returns the bytes read. Raises LinkLost and StreamBroken."""
        is_discarded = self.state is State.CLOSING
        stream = self.sock if self.tls is None or is_discarded else self.tls
        try:
            data = stream.recv(self.read_bytes(bytes_max))
        except BlockingIOError, InterruptedError:
            return 0
        except OSError as error:
            raise LinkLost(f"the connection was lost ({error.strerror})") from error
        if not data:
            where = " in the middle of a frame" if self.input else ""
            raise LinkLost(f"it closed the connection{where}")
        if not is_discarded:
            self.input += data
        return len(data)

    def flush(self) -> bool:
        """Send as much as the socket accepts; returns whether nothing is left. Raises LinkLost."""
        try:
            if self.tls is None or self.tls.is_open:
                self._send_queue(self.tls or self.sock)
            elif self.state is State.OPEN:
                raise LinkLost(self.tls.engine.describe_failure())
            else:
                self.tls.flush()
        except BlockingIOError, InterruptedError:
            return False
        except OSError as error:
            raise LinkLost(f"the connection was lost ({error.strerror})") from error
        return True

    def _send_queue(self, stream: socket.socket | TlsStream) -> None:
        while self._sent < len(self._wire) or self._fill():
            with memoryview(self._wire) as wire:
                self._sent += stream.send(wire[self._sent :])

    def _fill(self) -> bool:
        """Take the next frames from the queue; returns whether there were any."""
        frames: list[bytes] = []
        size = 0
        while self._queue and size < WIRE_BYTES:
            frames.append(self._queue.popleft())
            size += len(frames[-1])
        self.queued_bytes -= size
        self._wire, self._sent = b"".join(frames), 0
        return bool(frames)

    def close(self) -> None:
        """Close the socket. Drop its TLS stream too, since the descriptor may be reused."""
        self.tls = None
        self.sock.close()

    def wanted_events(self, *, flushed: bool) -> int:
        """Return the events to wait for on the socket."""
        if self.state is State.DIALING:
            return OUT
        reading = not self.paused and self.forwarder is None
        return (IN if reading else 0) | (0 if flushed else OUT)

    def waiting_bytes(self) -> int:
        """Return the bytes that this link holds in memory."""
        return self.queued_bytes + len(self._wire) - self._sent + len(self.input)
