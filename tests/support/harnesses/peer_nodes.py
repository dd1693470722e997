"""Runs the links between replicas in one thread, over real loopback sockets and real rings; the
test sets the clock."""

import random
import select
import socket
import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from leftfold.raft.messages import AppendEntries, Entry, Heartbeat
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.peers.handshake import BULK_LINK, RAFT_LINK, Hello
from leftfold.runtime.gateway.peers.links import Peers
from leftfold.runtime.gateway.python_sockets import PythonSockets
from leftfold.runtime.gateway.tls import PeerContexts
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.raft_messages import encode
from leftfold.runtime.replica.config import PeerLimits
from leftfold.shm import Consumer, Producer, format_ring, ring_bytes

CLUSTER = bytes(range(16))
MS = 1_000_000
STEPS_MAX = 20_000


def ring(capacity: int) -> bytearray:
    memory = bytearray(ring_bytes(capacity))
    format_ring(memory, capacity)
    return memory


def hello(replica: int, address: str, **overrides: Any) -> Hello:
    """The greeting that a replica of these tests sends."""
    fields: dict[str, Any] = {
        "cluster_id": CLUSTER,
        "source": replica,
        "target": 0,
        "instance": replica * 1000,
        "link": RAFT_LINK,
        "address": address,
        "serves": f"{address}/clients",
        "build": "build 1",
        **overrides,
    }
    return Hello(**fields)


class Node:
    """The part of one replica's gateway that talks to peers, and the consensus ends of its
    rings."""

    def __init__(
        self,
        replica: int,
        listener: socket.socket,
        addresses: dict[int, str],
        *,
        capacity: int = 1 << 16,
        contexts: PeerContexts | None = None,
        limits: PeerLimits | None = None,
        any_build: bool = False,
        **hello_fields: Any,
    ) -> None:
        self.replica = replica
        self.logged: list[str] = []
        self.descriptors = PythonSockets()
        self.serial = 0
        self.seen: dict[bool, list[tuple[int, int]]] = {False: [], True: []}
        receive, bulk_receive, bulk_send = (ring(capacity) for _ in range(3))
        self.receive, self.bulk_receive = Consumer(receive), Consumer(bulk_receive)
        self.bulk_send = Producer(bulk_send)
        host, port = listener.getsockname()[:2]
        self.peers = Peers(
            hello(replica, f"{host}:{port}", **hello_fields),
            listener,
            Producer(receive),
            Producer(bulk_receive),
            Consumer(bulk_send),
            self.descriptors,
            self.logged.append,
            random.Random(replica),
            addresses,
            contexts,
            any_build,
            limits or PeerLimits(),
        )

    def step(self, now_ns: int) -> None:
        self.peers.set_time(now_ns)
        self.descriptors.turn()
        self.peers.turn(now_ns)

    def send(self, target: int, size: int = 0, *, bulk: bool = False) -> int:
        """Write a message with this many bytes of entries to the ring for its size; returns its
        serial number."""
        self.serial += 1
        if size:
            entry = Entry(1, 1, 0, 0, bytes(size))
            slot = encode(AppendEntries(self.replica, target, self.serial, 0, 0, (entry,), 0))
        else:
            slot = encode(Heartbeat(self.replica, target, self.serial, 0))
        if bulk:
            assert self.bulk_send.write(slot)
        else:
            self.peers.post(memoryview(slot)[: slots.HEADER.unpack_from(slot)[0]])
        return self.serial

    def received(self, *, bulk: bool = False) -> list[tuple[int, int]]:
        """(source, serial) of the messages that consensus would read now."""
        messages: list[tuple[int, int]] = []
        consumer = self.bulk_receive if bulk else self.receive
        while run := consumer.peek():
            for kind, _, slot in slots.slots_of(run):
                if kind == slots.RAFT_MESSAGE:
                    messages.append(struct.unpack_from("<QQ", slot, 16))
                del slot
            size = len(run)
            run.release()
            consumer.release(size)
        self.seen[bulk] += messages
        return messages

    def has_seen(self, count: int, *, bulk: bool = False) -> bool:
        """Whether this many messages have arrived."""
        self.received(bulk=bulk)
        return len(self.seen[bulk]) >= count

    def reported_links(self) -> list[tuple[int, int, str, str, str]]:
        """Drain `receive`, and return (tag, replica, client address, peer address, offer) for each
        LINK slot."""
        links: list[tuple[int, int, str, str, str]] = []
        while run := self.receive.peek():
            for kind, tag, slot in slots.slots_of(run):
                if kind == slots.LINK:
                    links.append((tag, *slots.unpack_link(slot)[:4]))
            self.receive.release(len(run))
        return links

    def close(self) -> None:
        self.peers.close()
        self.descriptors.close()


def held_port(host: str) -> socket.socket:
    """Reserve a port while the block runs, so that a node can close it and listen there again."""
    held = socket.socket()
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.bind((host, 0))
    return held


class LinkedNodes:
    """Nodes on separate loopback addresses, and their shared clock."""

    def __init__(self, ids: Sequence[int] = (1, 2), **options: Any) -> None:
        self.now_ns = 1_000_000_000
        self.options = options
        self.held = {replica: held_port(f"127.0.0.{replica + 1}") for replica in ids}
        self.listeners = {
            replica: listen(*held.getsockname()) for replica, held in self.held.items()
        }
        self.addresses = {
            replica: "{}:{}".format(*listener.getsockname()[:2])
            for replica, listener in self.listeners.items()
        }
        self.nodes: dict[int, Node] = {}

    def start(self, replica: int, **options: Any) -> Node:
        """Start a node. A node that was closed listens on the same port again."""
        listener = self.listeners[replica]
        if listener.fileno() < 0:
            host, port = self.addresses[replica].split(":")
            listener = self.listeners[replica] = listen(host, int(port))
        arguments = {"addresses": dict(self.addresses), **self.options, **options}
        self.nodes[replica] = Node(replica, listener, **arguments)
        return self.nodes[replica]

    def start_all(self, **options: Any) -> list[Node]:
        return [self.start(replica, **options) for replica in self.listeners]

    def kill(self, replica: int) -> None:
        """Close the node's sockets as the kernel does when a process dies, with no final
        message."""
        self.nodes.pop(replica).close()

    def step(self, ms: float = 1) -> None:
        """Advance the clock by a millisecond, and run each node once."""
        self.now_ns += int(ms * MS)
        for node in [*self.nodes.values()]:
            node.step(self.now_ns)

    def run(self, ms: int) -> None:
        for _ in range(ms):
            self.step()

    def until(self, condition: Callable[[], Any], what: str, ms: float = 1) -> Any:
        """Run until the condition holds."""
        for _ in range(STEPS_MAX):
            if result := condition():
                return result
            self.step(ms)
        raise AssertionError(
            f"timed out waiting for: {what}; logged: {[n.logged for n in self.nodes.values()]}"
        )

    def linked(self, *ids: int) -> bool:
        """Whether these nodes (or all) have both kinds of links with each other, in both
        directions."""
        wanted = ids or tuple(self.nodes)
        return all(
            self.nodes[a].peers.is_linked(b, kind)
            for a in wanted
            for b in wanted
            for kind in (RAFT_LINK, BULK_LINK)
            if a != b
        )

    def close(self) -> None:
        for node in self.nodes.values():
            node.close()
        for listener in (*self.listeners.values(), *self.held.values()):
            listener.close()


@contextmanager
def cluster(ids: Sequence[int] = (1, 2), **options: Any) -> Iterator[LinkedNodes]:
    running = LinkedNodes(ids, **options)
    try:
        yield running
    finally:
        running.close()


def call(node: Node, host: str = "127.0.0.1") -> socket.socket:
    """Open a plain TCP connection to a node's peer port."""
    return socket.create_connection(
        node.peers.listener.getsockname()[:2], 10, source_address=(host, 0)
    )


def answer(running: LinkedNodes, caller: socket.socket, until_end: bool = True) -> bytes:
    """Run the nodes, and return what they send on this connection until they close it; without
    `until_end`, return as soon as anything arrives."""
    caller.setblocking(False)
    data = b""
    for _ in range(STEPS_MAX):
        running.step()
        if not select.select([caller], [], [], 0)[0]:
            continue
        try:
            more = caller.recv(65536)
        except ConnectionResetError:
            return data
        data += more
        if not more or not until_end:
            return data
    raise AssertionError("the connection was never closed")
