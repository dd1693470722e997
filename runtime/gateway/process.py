"""The gateway process: owns every socket of the replica, and moves bytes to and from the rings.

A *ring* is a queue in shared memory between two of the replica's processes. A *doorbell* lets one
process wake another that sleeps for lack of work. `ingress` takes clients' requests to *consensus*,
the process that runs Raft. `egress` brings replies and events from *logic*, the process that runs
the actors. `send` and `bulk_send` bring consensus's messages. Labels such as I12 are invariants in
ARCHITECTURE.md.

It has one thread, which runs an event loop in C (event_loop.h): wait, deliver what `egress` and
`send` hold to the connections, receive from the clients into `ingress`, send. The loop returns to
Python only when there is something for Python to do: the links to other replicas
(runtime/gateway/peers/links.py), new connections to accept, and housekeeping every SLEEP_MS.

Guarantees: the gateway never waits on a ring (I12). It always drains `egress`, `send` and
`bulk_send`. While `ingress` is full it stops reading clients but keeps reading the other
replicas; the doorbell wakes it when there is room again.

The gateway does not interpret commands, and holds no state that must survive a restart: sessions
and events belong to the logic process.

`drain()` shuts the gateway down gracefully. It stops accepting and reading, and sends DRAIN through
the replica after the last command. When DRAIN comes back on `egress`, the gateway flushes its
queues, tells every client that the replica is stopping, and `run()` returns 0.
"""

import errno
import os
import socket
from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, NoReturn, Protocol

from attrs import Factory, define, evolve, field, frozen

from ...actors.checks.notices.limit_warnings import NEAR_LIMIT
from ...shm import Consumer, Counters, Histogram, Producer, Waiter
from .._native import ffi, lib
from ..metrics.definitions import GATEWAY_COUNTERS
from ..protocol import slots
from ..replica.clock import Clock
from ..replica.config import GatewayLimits, require_tokens
from ..replica.placement import SPIN_BATCH_BYTES_MAX
from ..replica.shm_functions import SHM_TABLE
from ..replica.token_file import unnamed
from .python_sockets import PythonSockets
from .tokens import Tokens, write_tokens
lazy from .tls import TlsEngine

if TYPE_CHECKING:
    import ssl

    from .._native import CData
    from .peers.handshake import Hello
    from .peers.links import Peers
    from .tls_renewal import Certificates

REMEDIES = {
    "connections": "Share one client in each process",
    "subscriptions": "Subscribe to a whole class instead of each key",
}
"""Advice for each limit of the gateway that a growing app can reach. Logic warns about sessions."""
SLEEP_MS = 100
"""The longest sleep, so that signals and timeouts are noticed. No wakeup depends on it."""

CLAIM_BYTES_MAX = 1024 * 1024
DELIVER_BYTES_MAX = 1024 * 1024
TICK_NS = SLEEP_MS * 1_000_000

WELCOME = Struct("<IHH16sIIQ")
"""The frame that accepts a client's HELLO. `_native_limits` fills in its fields."""
DRAIN = Struct("<IHH").pack(8, lib.WIRE_DRAIN, 0)


class ClientProtocol(Protocol):
    """A protocol that clients may speak besides leftfold's own (client_protocol.h)."""

    def add_to(self, gateway: CData, limits: GatewayLimits) -> int:
        """Add the protocol to the gateway, and return its number there."""
        ...

    def add_peer(self, gateway: CData, number: int, serves: str, resp: str) -> None:
        """Record another replica's addresses for leftfold clients and Redis clients."""
        ...


@frozen
class Identity:
    """The fields of WELCOME, and the tokens that a client may present to receive it."""

    cluster_id: bytes
    replica_id: int
    window: int
    """How many unanswered commands a session may have."""
    tokens: tuple[str, ...] = field(default=(), repr=False)
    """A client must send one of these tokens; if there are none, `Gateway.trusts` decides."""

    def __attrs_post_init__(self) -> None:
        require_tokens(self.tokens)


@define(eq=False)
class Gateway:
    """Process 1 of the replica. `run()` serves until `drain()` has taken effect, and returns 0."""

    listener: socket.socket
    identity: Identity
    ingress: Producer
    egress: Consumer
    send: Consumer
    doorbell: Waiter
    counters: Counters | None = None
    limits: GatewayLimits = field(factory=GatewayLimits)
    spin_ns: int = 0
    """How long the loop keeps polling after some work, before it sleeps."""
    spins_only_after_replies: bool = field(default=False, kw_only=True)
    clock: Callable[[], int] = Clock().monotonic_ns
    peers: Peers | None = None
    """The links to other replicas. They must use the same `descriptors` as the gateway."""
    tls: ssl.SSLContext | None = None
    """The TLS context for clients; None: clients connect without TLS."""
    certificates: Certificates | None = None
    """The source of the TLS context, if its files may be renewed."""
    descriptors: PythonSockets = field(factory=PythonSockets)
    protocols: tuple[tuple[socket.socket, ClientProtocol], ...] = ()
    """The listening sockets of the other protocols."""
    tokens: Tokens = field(
        default=Factory(lambda self: Tokens(unnamed(self.identity.tokens)), takes_self=True)
    )
    """The identity's tokens, plus the tokens from the token file."""
    trusts: Callable[[int], bool] | None = field(default=None, kw_only=True)
    """Whether the client on a descriptor may be served; None if all may."""
    warn: Callable[[str], None] = lambda _: None
    heartbeat: Callable[[int], None] = lambda _: None
    """A function that tells the supervisor's watchdog how many turns of the loop were healthy:
    those that served, or had nothing that they could serve."""
    _half_used: set[str] = field(init=False, factory=set[str])
    """The limits in REMEDIES about which the gateway has already warned."""
    _listeners: dict[int, socket.socket] = field(init=False)
    """The listening sockets by the number of their protocol."""
    _protocols_by_number: dict[int, ClientProtocol] = field(
        init=False, factory=dict[int, ClientProtocol]
    )
    _native: CData = field(init=False, repr=False)
    """The C `struct gateway`, which has the clients' connections (connections.h)."""
    _report: CData = field(init=False, repr=False)
    """The counters and flags that C keeps up to date for Python."""
    _loop: CData = field(init=False, repr=False)
    """The rings, the settings and the state of the C event loop."""
    _latencies: list[Histogram] = field(init=False, factory=list[Histogram])
    """The C loop writes to this histogram; the reference keeps it mapped."""
    _drain_requested: bool = field(init=False, default=False)
    _drain_sent: bool = field(init=False, default=False)
    _tick_ns: int = field(init=False, default=0)

    def __attrs_post_init__(self) -> None:
        # In a ring, a frame is padded to a multiple of 8 bytes.
        slot_bytes_max = (self.limits.frame_bytes_max + 7) & ~7
        assert slot_bytes_max <= self.ingress.slot_bytes_max, "ingress must take the largest frame"
        limits = _native_limits(self.limits, self.identity)
        write_tokens(limits, self.tokens.active, self.tokens.keys)
        native = lib.gateway_new(limits)
        if native == ffi.NULL:
            raise MemoryError("no memory for the gateway's tables")
        self._native = ffi.gc(native, lib.gateway_free)
        self._report = lib.gateway_report(self._native)
        self._loop = self._new_loop(slot_bytes_max)
        ends: tuple[Consumer | Producer, ...] = (self.egress, self.send, self.ingress)
        if self.peers is not None:
            assert self.peers.descriptors is self.descriptors
            ends = (*ends, *self.peers.ends)
            self.peers.start_forwarding(self._native, self._loop)
            self.peers.greeted = self._register_peer
            self._offer_keys()
        self.doorbell.watch(ends)
        self._listeners = {lib.FRAME_PROTOCOL: self.listener}
        for listener, protocol in self.protocols:
            number = protocol.add_to(self._native, self.limits)
            self._listeners[number] = listener
            self._protocols_by_number[number] = protocol
        for number, listener in self._listeners.items():
            self._watch(listener.fileno(), lib.WATCH_LISTENER + number)
        self._watch(self.descriptors.fileno(), lib.WATCH_PYTHON_SOCKETS)
        self._watch(self.doorbell.fileno(), lib.WATCH_DOORBELL)

    def _register_peer(self, hello: Hello) -> None:
        """Learn the keys and the addresses in the greeting of a newly linked replica. With the
        keys, a replica proves to clients that it is a member (runtime/protocol/member_proof.py)."""
        self.tokens.add_keys(hello.keys)
        self._offer_keys()
        for number, protocol in self._protocols_by_number.items():
            protocol.add_peer(self._native, number, hello.serves, hello.resp)

    def _offer_keys(self) -> None:
        """Put the members' keys that this replica knows into its greeting to other replicas."""
        assert self.peers is not None
        self.peers.own = evolve(self.peers.own, keys=self.tokens.keys.encode())

    @property
    def address(self) -> tuple[str, int]:
        """Host and port that clients connect to; the port is the real one if 0 was asked for."""
        host, port = self.listener.getsockname()[:2]
        return host, port

    @property
    def turns(self) -> int:
        """The number of iterations of the event loop so far."""
        return self._loop.turns

    @property
    def pauses(self) -> int:
        """How many times `ingress` became full, so that the gateway stopped reading clients."""
        return self._loop.pauses

    def _new_loop(self, frame_bytes: int) -> CData:
        loop = ffi.new("struct loop *")
        loop.calls = SHM_TABLE
        loop.doorbell = ffi.cast("struct doorbell *", self.doorbell.handle)
        for name in ("ingress", "egress", "send"):
            setattr(loop, name, ffi.cast("struct ring_end *", getattr(self, name).handle))
        if self.peers is not None:
            loop.bulk = ffi.cast("struct ring_end *", self.peers.bulk_send.handle)
        if self.counters is not None:
            for name in ("latency_ns", "query_latency_ns"):
                histogram = self.counters.histograms[name]
                self._latencies.append(histogram)  # This keeps it mapped.
                setattr(loop, name, ffi.cast("uint64_t *", histogram.words))
        loop.frame_bytes = frame_bytes
        loop.claim_bytes_max = min(CLAIM_BYTES_MAX, self.ingress.run_bytes_max)
        loop.deliver_bytes_max = DELIVER_BYTES_MAX
        loop.spin_ns, loop.spin_bytes_max = self.spin_ns, SPIN_BATCH_BYTES_MAX
        loop.spins_only_after_replies = self.spins_only_after_replies
        return loop

    def drain(self) -> None:
        """Ask the gateway to stop gracefully. Safe in a signal handler and from another thread."""
        self._drain_requested = True
        self._loop.interrupt = 1

    def run(self) -> int:
        """Serve until DRAIN has come back, then disconnect the clients; returns 0."""
        while not self._report.drained:
            self.turn(reading=not self._drain_requested)
            if self._drain_requested and not self._drain_sent:
                self._begin_drain()
        self._end()
        return 0

    def turn(self, *, reading: bool = True) -> None:
        """Run the C loop until it has something for Python to do, and do that."""
        loop = self._loop
        loop.reading = reading
        loop.due_ns = self._tick_ns
        # While DRAIN has not been written, return after each iteration, to try again for room in
        # `ingress`.
        loop.one_turn = self._drain_requested and not self._drain_sent
        if self.peers is not None:
            loop.due_ns = min(self._tick_ns, self.peers.due_ns)
            loop.one_turn |= self.peers.waits_for_room
        # The result has a LOOP_ bit for each thing that Python has to do, or is a negated errno.
        reasons = lib.loop_run(self._native, loop)
        loop.interrupt = 0
        if reasons < 0:
            raise OSError(-reasons, os.strerror(-reasons))
        if reasons & ~lib.LOOP_PYTHON_SOCKETS:
            self._handle_reasons(reasons, loop.now_ns)
        self._serve_python_sockets(loop.now_ns)

    def _handle_reasons(self, reasons: int, now_ns: int) -> None:
        """Do what the C loop has returned for.

        LOOP_LINK and LOOP_SEND: it has met input from another replica, or a slot on `send`, that it
        does not handle. LOOP_CHALLENGE: clients ask this replica to prove that it is a member.
        LOOP_AUDIT: the buffer for the audit log is half full. LOOP_ACCEPT: new clients wait.
        """
        assert not reasons & lib.LOOP_MALFORMED, "logic wrote a slot that is not for the gateway"
        if reasons & lib.LOOP_BROKEN:
            self._raise_ring_error()
        if reasons & lib.LOOP_LINK and self.peers is not None:
            self.peers.handle_forwarders(now_ns)
        if reasons & lib.LOOP_SEND:
            self._deliver_send(now_ns)
        if reasons & lib.LOOP_CHALLENGE:
            serves = "" if self.peers is None else self.peers.own.serves
            self.tokens.answer_challenges(self._native, serves)
        if reasons & lib.LOOP_AUDIT:
            self.tokens.report_audited(self._native)
        if reasons & lib.LOOP_ACCEPT:
            self._accept(now_ns)
        if now_ns >= self._tick_ns:
            self._tick(now_ns)

    def _raise_ring_error(self) -> NoReturn:
        """Repeat the calls that failed in C: in Python they raise an exception with the reason."""
        self.egress.peek()
        self.send.peek()
        self.ingress.claim(8)
        self.doorbell.disarm(rung=False)
        raise AssertionError("a ring failed in C, but not when the call was repeated")

    def close(self) -> None:
        """Close every socket."""
        self._close_listeners()
        if self.peers is not None:
            self.peers.close()
        ffi.release(self._native)
        self.descriptors.close()

    def _poll(self, timeout_ms: int) -> None:
        seen = lib.gateway_wait(self._native, timeout_ms)
        if seen < 0 and seen != -errno.EINTR:
            raise OSError(-seen, os.strerror(-seen))

    def _watch(self, fd: int, role: int) -> None:
        error = lib.gateway_watch(self._native, fd, role)
        if error < 0:
            raise OSError(-error, os.strerror(-error))

    # Delivering and accepting

    def _deliver_send(self, now_ns: int) -> None:
        """Deliver what consensus wrote to `send`, to clients and to other replicas."""
        run = self.send.peek(DELIVER_BYTES_MAX)
        length = self.send.length
        address = ffi.cast("uint8_t *", self.send.address)
        at = 0
        while at < length:
            routed = lib.gateway_deliver(self._native, address + at, length - at, now_ns)
            assert routed >= 0, "a process of this replica wrote a malformed slot for the gateway"
            at += routed
            # C has stopped at a slot that is for the other replicas.
            if at < length:
                at += self._pass_to_peers(run[at:])
        self.send.release(length)

    def _pass_to_peers(self, run: memoryview) -> int:
        """Give the first slot of the run to `peers`, and return its padded length."""
        kind, _, slot = next(slots.slots_of(run))
        assert self.peers is not None, "a replica without peers has nothing to send to them"
        if kind == slots.PEERS:
            self.peers.change(slots.unpack_peers(slot))
        else:
            self.peers.post(slot)
        return slots.padded(len(slot))

    def _serve_python_sockets(self, now_ns: int) -> None:
        """Serve the sockets that Python reads itself: links to other replicas."""
        moved = 0
        if self.peers is not None:
            self.peers.set_time(now_ns)
        if self._report.python_sockets:
            moved = self.descriptors.turn()
        if self.peers is not None:
            moved += self.peers.turn(now_ns)
        if moved:
            self._loop.busy_ns = now_ns

    def _accept(self, now_ns: int) -> None:
        # If the system has no descriptors or memory left, accept the waiting clients one tick
        # later.
        accepted = [
            self._accept_from(number, listener, now_ns)
            for number, listener in self._listeners.items()
            # `listening` has a bit for each protocol whose listener has clients waiting.
            if self._report.listening >> number & 1
        ]
        self._loop.accept_ns = 0 if all(accepted) else now_ns + TICK_NS

    def _accept_from(self, number: int, listener: socket.socket, now_ns: int) -> bool:
        """Accept clients of one protocol. Return False if the system is out of descriptors or
        memory."""
        count = lib.gateway_accept(self._native, listener.fileno(), number, now_ns)
        context = self.tls if number == lib.FRAME_PROTOCOL else None
        for index in range(count):
            client = self._report.clients[index]
            if self.trusts is not None and not self.trusts(client.fd):
                lib.gateway_distrust(self._native, client.connection)
            if context is not None:
                engine = TlsEngine(context, accepted=True)
                tls = lib.tls_new(client.fd, id(engine))
                lib.gateway_secure(self._native, client.connection, tls)
        return count >= 0

    # Housekeeping

    def _tick(self, now_ns: int) -> None:
        self._tick_ns = now_ns + TICK_NS
        self.heartbeat(self.turns - self._loop.futile_turns)
        lib.gateway_expire(self._native, now_ns)
        self.tokens.poll(self._native, now_ns)
        if self.certificates is not None and self.certificates.poll(now_ns):
            self._use_certificates(self.certificates)
        self._warn_of_limits()
        if self.counters is not None:
            self._publish(self.counters)

    def _warn_of_limits(self) -> None:
        for name, remedy in REMEDIES.items():
            used, limit = getattr(self._report, name), getattr(self.limits, f"{name}_max")
            if used > limit // 2 and name not in self._half_used:
                self._half_used.add(name)
                self.warn(
                    f"{NEAR_LIMIT} This replica has reached {used:,} {name}, over half of the "
                    f"limit of {limit:,}. {remedy}."
                )

    def _use_certificates(self, certificates: Certificates) -> None:
        self.tls = certificates.clients
        if self.peers is not None:
            self.peers.contexts = certificates.peers

    def _publish(self, counters: Counters) -> None:
        for name in GATEWAY_COUNTERS:
            counters.counters[name].set(getattr(self._report, name))
        if self.peers is not None:
            for name, count in self.peers.counts().items():
                counters.counters[name].set(count)
        if self.certificates is not None:
            valid, now_s = self.certificates.valid, self.certificates.clock.wall_ns() / 1e9
            counters.counters["certificate_end_s"].set(valid.end_s)
            counters.counters["certificate_expired"].set(valid.has_expired(now_s))
        counters.counters["token_file_unusable"].set(self.tokens.is_file_unusable)
        counters.counters["limits_half_used"].set(len(self._half_used))
        counters.counters["pauses"].set(self.pauses)
        counters.counters["turns"].set(self.turns)
        rings = {"egress": self.egress, "send": self.send}
        if self.peers is not None:
            rings["bulk_send"] = self.peers.bulk_send
        for name, ring in rings.items():
            word = counters.counters.get(f"{name}_used_bytes")
            if word is not None:
                word.set(ring.used())

    # Stopping

    def _begin_drain(self) -> None:
        self._close_listeners()
        self._drain_sent = self.ingress.write(DRAIN)

    def _close_listeners(self) -> None:
        for listener in self._listeners.values():
            if listener.fileno() >= 0:
                lib.gateway_unwatch(self._native, listener.fileno())
                listener.close()

    def _end(self) -> None:
        """Tell every client that the replica is stopping; give them up to `flush_ns` to read it."""
        now_ns = self.clock()
        deadline_ns = now_ns + self.limits.flush_ns
        lib.gateway_stop(self._native, now_ns)
        self.tokens.report_audited(self._native)
        self.tokens.report_repeats()
        if self.peers is not None:
            self.peers.stop_forwarding()
        while self._report.closing and now_ns < deadline_ns:
            lib.gateway_flush(self._native)
            self._poll(0 if self._report.dirty else 10)
            now_ns = self.clock()
            self._serve_python_sockets(now_ns)
            # Discards input, and notices hang-ups.
            lib.gateway_receive(self._native, ffi.NULL, 0, now_ns)
        if self.counters is not None:
            self._publish(self.counters)


def _native_limits(limits: GatewayLimits, identity: Identity) -> CData:
    assert len(identity.cluster_id) == 16
    converted = ffi.new("struct gateway_limits *")
    for name in (
        "connections_max",
        "sessions_max",
        "subscriptions_max",
        "frame_bytes_max",
        "key_bytes_max",
        "output_bytes_max",
        "hello_ns",
        "idle_ns",
        "linger_ns",
    ):
        setattr(converted, name, getattr(limits, name))
    welcome = WELCOME.pack(
        WELCOME.size,
        lib.WIRE_WELCOME,
        lib.WIRE_VERSION,
        identity.cluster_id,
        limits.frame_bytes_max,
        identity.window,
        identity.replica_id,
    )
    ffi.memmove(converted.welcome, welcome, len(welcome))
    ffi.memmove(converted.seed, os.urandom(16), 16)
    return converted
