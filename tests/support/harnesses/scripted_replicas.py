"""A simulated cluster for client tests: real loopback sockets, one real machine, and faults that
the test controls.

All replicas share one machine (`Fold` in gateway_thread.py), so exactly-once works as in a real
cluster. At any moment the test can choose which replica leads, and which ones answer, give wrong
hints or close connections. All replicas run in one thread with its own event loop.
"""

import asyncio
import socket
import struct
import threading
from collections.abc import Callable
from typing import Any, Self

from harnesses.asyncio_servers import close_server
from harnesses.gateway_thread import Fold, slots_of
from harnesses.socketless_connections import CLUSTER, ping
from leftfold.actors import App
from leftfold.actors.limits import Limits
from leftfold.runtime.protocol.client_frames import READS_NOTICES, Roster

HELLO, OPEN, SUBSCRIBE, UNSUBSCRIBE, PING, EVENT = 1, 2, 6, 7, 8, 19
NOT_LEADER = 1
WINDOW = 64


def frame(kind: int, tag: int, content: bytes) -> bytes:
    """Build a frame of any type."""
    return struct.pack("<IHH", 8 + len(content), kind, tag) + content


def refused(slot: bytes, reason: int, hint: str) -> bytes:
    """The REFUSED frame that answers a client's frame."""
    kind = struct.unpack_from("<H", slot, 4)[0]
    return frame(22, reason | kind << 8, slot[8:32] + hint.encode())


class ScriptedReplica:
    """One address of the cluster. Its attributes decide how it behaves; a test may set them at any
    time."""

    def __init__(self, cluster: "ScriptedCluster", number: int) -> None:
        self.cluster, self.number = cluster, number
        self.cluster_id = CLUSTER
        self.refuses: tuple[int, str] | None = None
        """A reason and hint with which to refuse everything. If None, the replica serves as leader
        or redirects to the leader."""
        self.roster: Roster | None = None
        """What it sends after a greeting. None, as from an older release, until `elect`."""
        self.greets = True
        self.answers = True
        """Whether it answers anything at all, including PING."""
        self.handles_requests = True
        """Whether it handles requests; it answers PING in any case."""
        self.rewrite: Callable[[bytes], list[bytes]] = lambda slot: [slot]
        """Maps each outgoing frame to the frames that are actually sent."""
        self.cut_after: int | None = None
        """Cut the connection mid-frame after this many more bytes."""
        self.accepted = 0
        self.asked: list[bytes] = []
        """The frames received, except HELLO and PING."""
        self.open: set[Connection] = set()
        self.address: tuple[str, int] = ("127.0.0.1", 0)

    @property
    def text(self) -> str:
        """host:port."""
        return "{}:{}".format(*self.address)

    def hang_up(self) -> None:
        """Close every connection."""
        self.cluster.do(lambda: [connection.transport.abort() for connection in list(self.open)])


class Connection(asyncio.Protocol):
    """One client's connection to one replica."""

    def __init__(self, replica: ScriptedReplica) -> None:
        self.replica = replica
        self.received = bytearray()
        self.subscribed = False
        self.transport: asyncio.Transport

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        self.replica.accepted += 1
        self.replica.open.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self.replica.open.discard(self)

    def data_received(self, data: bytes) -> None:
        self.received += data
        while len(self.received) >= 8:
            length = struct.unpack_from("<I", self.received)[0]
            if len(self.received) < length:
                return
            slot = bytes(self.received[:length])
            del self.received[:length]
            if self.replica.answers and not self.transport.is_closing():
                self._take(slot)

    def _take(self, slot: bytes) -> None:
        replica = self.replica
        kind = struct.unpack_from("<H", slot, 4)[0]
        if kind == HELLO:
            self._greet(slot[8:24])
            return
        if kind == PING:
            if replica.roster and struct.unpack_from("<H", slot, 6)[0] & READS_NOTICES:
                self.send(replica.roster.encode(1024))
            self.send(ping(struct.unpack_from("<Q", slot, 8)[0], 24))
            return
        replica.asked.append(slot)
        if not replica.handles_requests or kind == UNSUBSCRIBE:
            return
        leader = replica.cluster.leader
        if replica.refuses is not None:
            self.send(refused(slot, *replica.refuses))
        elif leader is not replica and kind != SUBSCRIBE:
            self.send(refused(slot, NOT_LEADER, leader.text if leader else ""))
        else:
            self.subscribed = self.subscribed or kind == SUBSCRIBE
            self._handle(slot, kind)

    def _greet(self, wanted: bytes) -> None:
        replica = self.replica
        if not replica.greets:
            return
        if wanted not in (bytes(16), replica.cluster_id):
            self.send(frame(23, 3, b"this replica belongs to another cluster"))
            self.transport.close()
            return
        content = struct.pack("<16sIIQ", replica.cluster_id, 65536, WINDOW, replica.number)
        self.send(frame(16, 1, content))

    def _handle(self, slot: bytes, kind: int) -> None:
        run = self.replica.cluster.fold.answer([slot + bytes(-len(slot) % 8)])
        for padded in slots_of(run):
            length, type_ = struct.unpack_from("<IH", padded)
            if type_ == EVENT and kind != SUBSCRIBE:
                self.replica.cluster.publish(padded[:length])
            else:
                self.send(padded[:length])

    def send(self, slot: bytes) -> None:
        """Send a frame, changed or cut as the replica's attributes say."""
        replica = self.replica
        for outgoing in replica.rewrite(slot):
            if self.transport.is_closing():
                return
            if replica.cut_after is not None and len(outgoing) > replica.cut_after:
                # close() still sends what was written before.
                self.transport.write(outgoing[: replica.cut_after])
                self.transport.close()
                replica.cut_after = None
                return
            if replica.cut_after is not None:
                replica.cut_after -= len(outgoing)
            self.transport.write(outgoing)


class ScriptedCluster:
    """The replicas; the first one leads until the test changes that."""

    def __init__(self, app: App, replicas: int, limits: Limits | None = None) -> None:
        self.fold = Fold(app, limits or Limits(session_window=WINDOW))
        self.replicas = [ScriptedReplica(self, number) for number in range(1, replicas + 1)]
        self.leader: ScriptedReplica | None = self.replicas[0]
        self.late = asyncio.Event()
        self._loop = asyncio.new_event_loop()
        self._servers: list[asyncio.Server] = []
        self._thread = threading.Thread(target=self._run, name="scripted replicas", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        future = asyncio.run_coroutine_threadsafe(self._listen(), self._loop)
        future.result(30)
        return self

    def __exit__(self, *raised: object) -> None:
        asyncio.run_coroutine_threadsafe(self._end(), self._loop).result(30)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(30)
        self._loop.close()

    @property
    def text(self) -> str:
        """The addresses of all replicas, in the format that clients accept."""
        return ",".join(replica.text for replica in self.replicas)

    def do(self, function: Callable[[], Any]) -> Any:
        """Call a function in the replicas' thread."""

        async def call() -> Any:
            return function()

        return asyncio.run_coroutine_threadsafe(call(), self._loop).result(30)

    def elect(self, leader: ScriptedReplica, term: int, election_ms: int = 20) -> None:
        """Change the leader, and have the replicas that answer send their rosters."""
        members = {replica.number: replica.text for replica in self.replicas}

        def announce() -> None:
            self.leader = leader
            for replica in (replica for replica in self.replicas if replica.answers):
                replica.roster = Roster(term, leader.number, election_ms, members)
                for connection in list(replica.open):
                    connection.send(replica.roster.encode(1024))

        self.do(announce)

    def serve(self, number: int) -> None:
        """Make a replica that has only been listening start accepting connections."""
        asyncio.run_coroutine_threadsafe(self._servers[number].start_serving(), self._loop).result(
            30
        )

    def close(self, number: int) -> None:
        """Stop a replica: it accepts no new connections, and its open ones are closed."""
        asyncio.run_coroutine_threadsafe(close_server(self._servers[number]), self._loop).result(30)
        self.replicas[number].hang_up()

    def publish(self, event: bytes) -> None:
        """Send an event to every subscriber, whichever replica it is connected to."""
        for replica in self.replicas:
            for connection in list(replica.open):
                if connection.subscribed and replica.answers:
                    connection.send(event)

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._loop.run_forever()

    async def _listen(self) -> None:
        for replica in self.replicas:
            listener = socket.create_server(("127.0.0.1", 0), backlog=100)
            replica.address = listener.getsockname()
            server = await self._loop.create_server(
                lambda replica=replica: Connection(replica), sock=listener, start_serving=False
            )
            if replica not in self.slow:
                await server.start_serving()
            self._servers.append(server)

    slow: tuple[ScriptedReplica, ...] = ()
    """The replicas that listen, but accept no connections until `serve` is called."""

    async def _end(self) -> None:
        for server in self._servers:
            await close_server(server)
        for replica in self.replicas:
            for connection in list(replica.open):
                connection.transport.abort()
        for _ in range(10):
            await asyncio.sleep(0)
