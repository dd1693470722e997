"""Runs complete gateways that are linked to each other, each in its own thread; the test plays
consensus and logic.

Rings, doorbells and clocks are real.
"""

import os
import random
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from harnesses.encryption import for_peers
from harnesses.gateway_thread import slots_of, until
from harnesses.peer_nodes import hello, ring
from harnesses.socketless_connections import CLUSTER
from leftfold.runtime.gateway.listeners import listen
from leftfold.runtime.gateway.peers.handshake import BULK_LINK
from leftfold.runtime.gateway.peers.links import Peers
from leftfold.runtime.gateway.process import Gateway, Identity
from leftfold.runtime.gateway.python_sockets import PythonSockets
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import GatewayLimits, PeerLimits
from leftfold.shm import (
    DOORBELL_BYTES,
    Consumer,
    Producer,
    Waiter,
)

CAPACITY = 1 << 16
PATIENCE_NS = 60 * 10**9
PATIENT = PeerLimits(hello_ns=PATIENCE_NS, silent_ns=PATIENCE_NS)
"""Long timeouts: the clock is real, and on a loaded machine a thread may have to wait for
seconds."""


class PeerGateway:
    """One gateway in a thread, and the test's ends of its rings."""

    def __init__(self, replica: int, listener: socket.socket, has_tls: bool = False) -> None:
        self._event_fd = os.eventfd(0, os.EFD_NONBLOCK)
        cells = bytearray(DOORBELL_BYTES), bytearray(DOORBELL_BYTES)
        bell, to_rest = Waiter(cells[0], event_fd=self._event_fd), Waiter(cells[1])
        rest, to_gateway = (
            Waiter(cells[1]),
            Waiter(cells[0], event_fd=self._event_fd),
        )
        memory = {
            ring_name: ring(CAPACITY)
            for ring_name in ("ingress", "egress", "send", "receive", "bulk_send", "bulk_receive")
        }
        self.logged: list[str] = []
        host, port = listener.getsockname()[:2]
        descriptors = PythonSockets()
        self.peers = Peers(
            hello(replica, f"{host}:{port}", build=""),
            listener,
            Producer(memory["receive"], bell, to_rest),
            Producer(memory["bulk_receive"], bell, to_rest),
            Consumer(memory["bulk_send"], bell, to_rest),
            descriptors,
            self.logged.append,
            random.Random(replica),
            contexts=for_peers(has_tls),
            limits=PATIENT,
        )
        self.gateway = Gateway(
            listen("127.0.0.1", 0),
            Identity(CLUSTER, replica, 64),
            Producer(memory["ingress"], bell, to_rest),
            Consumer(memory["egress"], bell, to_rest),
            Consumer(memory["send"], bell, to_rest),
            bell,
            limits=GatewayLimits(frame_bytes_max=4096, hello_ns=PATIENCE_NS),
            peers=self.peers,
            descriptors=descriptors,
        )
        self.replica = replica
        self.ingress = Consumer(memory["ingress"], rest, to_gateway)
        self.receive = Consumer(memory["receive"], rest, to_gateway)
        self.bulk_receive = Consumer(memory["bulk_receive"], rest, to_gateway)
        self.egress = Producer(memory["egress"], rest, to_gateway)
        self.send = Producer(memory["send"], rest, to_gateway)
        self.bulk_send = Producer(memory["bulk_send"], rest, to_gateway)
        self.thread = threading.Thread(target=self.gateway.run, name=f"gateway {replica}")
        self.thread.start()

    def received(self, consumer: Consumer) -> list[bytes]:
        run = consumer.peek_bytes()
        if run:
            consumer.release(len(run))
        return slots_of(run)

    def counts(self) -> dict[str, int]:
        """The counters of the links. The gateway's thread may add or remove a link while the
        test's thread counts them, in which case the count starts again."""
        while True:
            try:
                return self.peers.counts()
            except RuntimeError as error:
                if "during iteration" not in str(error):
                    raise

    def stop(self) -> None:
        self.gateway.drain()
        until(
            lambda: any(slot[4] == slots.DRAIN for slot in self.received(self.ingress)),
            "the drain comes through ingress",
        )
        assert self.egress.write(slots.pack_drain())
        self.thread.join(30)
        assert not self.thread.is_alive()
        self.gateway.close()
        os.close(self._event_fd)


@contextmanager
def replicas(*ids: int, has_tls: bool = False) -> Iterator[list[PeerGateway]]:
    listeners = {replica: listen(f"127.0.0.{replica + 1}", 0) for replica in ids}
    addresses = {r: "{}:{}".format(*sock.getsockname()[:2]) for r, sock in listeners.items()}
    with ExitStack() as stack:
        started: list[PeerGateway] = []
        for replica, listener in listeners.items():
            started.append(PeerGateway(replica, listener, has_tls))
            stack.callback(started[-1].stop)
        for gateway in started:
            assert gateway.send.write(slots.pack_peers(slots.Peers("b", False, addresses)))
        for gateway in started:
            links: list[tuple[Any, ...]] = []
            until(
                lambda gateway=gateway, links=links: (
                    links.extend(
                        slots.unpack_link(memoryview(slot).toreadonly())
                        for slot in gateway.received(gateway.receive)
                    )
                    or len(links) == len(ids) - 1
                ),
                "consensus is notified of every link",
            )
            assert {replica for replica, *_ in links} == {*ids} - {gateway.replica}
            # Consensus is not notified of bulk links, and anything sent before they open is
            # dropped.
            for other, *_ in links:
                until(partial(gateway.peers.is_linked, other, BULK_LINK), "the bulk link is open")
        yield started
