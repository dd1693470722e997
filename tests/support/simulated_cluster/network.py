"""The simulated network: connections between hosts, which behave like TCP's.

A host is a replica's id, or CLIENTS. Data arrives whole and in order, after a random delay. While a
direction is cut, its data waits, and arrives after the healing unless the connection has been closed.
A host that has lost power sends nothing, not even the end of its connections.
"""

import asyncio
from collections import defaultdict, deque

from attrs import frozen

from .loop import MS, SECOND, US

CLIENTS = 0
"""The host on which all clients run."""
RETRANSMISSION_NS = 200 * MS


@frozen
class Route:
    """One direction of the link between two hosts, when nothing is wrong with it."""

    delay_ns: int = 0
    bytes_per_s: int | None = None


LOOPBACK = Route()


class Network:
    def __init__(self, loop, rng):
        self.loop, self.rng = loop, rng
        self.delay_ns = 200 * US
        """The mean of the random delay that all data has."""
        self.routes = {}
        """The Route by (source, target), unless it is LOOPBACK. Healing leaves these as they are."""
        self.cuts = set()
        """The (source, target) pairs between which nothing passes."""
        self.slow = {}
        """The extra delay by (source, target), during a fault."""
        self.bytes_per_s = {}
        """The bandwidth by (source, target), where a fault limits it."""
        self.loss = 0
        """The share of all packets that are lost, and so arrive late."""
        self.dark = set()
        """The hosts that have no power."""
        self._holding = {}
        self._sending = defaultdict(dict)
        """By (source, target): when each connection will have sent all that it has been given."""

    def link(self, first, second, *, round_trip_ns=0, bytes_per_s=None):
        """Set the distance between two hosts, and the bandwidth of each direction."""
        route = Route(round_trip_ns // 2, bytes_per_s)
        self.routes[first, second] = self.routes[second, first] = route

    def passes(self, source, target):
        return (source, target) not in self.cuts and target not in self.dark

    def latency_ns(self, source, target):
        latency_ns = int(self.delay_ns * (0.5 + self.rng.random()))
        while self.loss and self.rng.random() < self.loss:
            latency_ns += RETRANSMISSION_NS
        latency_ns += self.routes.get((source, target), LOOPBACK).delay_ns
        return latency_ns + self.slow.get((source, target), 0)

    def transmit(self, end, size):
        """Queue this many bytes, and return when the last of them leaves. Connections that send at
        the same time share the bandwidth, so a small message does not wait for another's backlog."""
        hosts = end.host, end.other.host
        now_ns = self.loop.now_ns
        bytes_per_s = self.bytes_per_s.get(hosts) or self.routes.get(hosts, LOOPBACK).bytes_per_s
        if bytes_per_s is None:
            return now_ns
        sending = {other: ns for other, ns in self._sending[hosts].items() if ns > now_ns}
        start_ns = sending.pop(end, now_ns)
        alone_ns = size * SECOND // bytes_per_s
        shared_ns = sum(min(alone_ns, max(0, ns - start_ns)) for ns in sending.values())
        sending[end] = start_ns + alone_ns + shared_ns
        self._sending[hosts] = sending
        return sending[end]

    def pair(self, first, second):
        """The two ends of a new connection between these hosts."""
        near, far = End(self, first), End(self, second)
        near.other, far.other = far, near
        return near, far

    def hold(self, end):
        self._holding[end] = None

    def forget(self):
        self._holding.clear()
        self._sending.clear()

    def release(self):
        """Send on what waited for a direction that is now open."""
        holding, self._holding = self._holding, {}
        for end in holding:
            end.flush()


class End:
    """One end of a connection. `receive` is called with each piece of data, and finally with None."""

    def __init__(self, network, host):
        self.network, self.host = network, host
        self.other = self.receive = None
        self.is_closed = False
        self._unsent = deque()
        self._arrival_ns = 0

    def send(self, data):
        if not self.is_closed:
            self._unsent.append(data)
            self.flush()

    def close(self, *, silently=False):
        if silently:
            self._unsent.clear()
        else:
            self.send(None)
        self.is_closed = True

    def reset(self):
        """Break the connection, as a firewall might. Both ends learn of it, and data on the way is lost."""
        for end in (self, self.other):
            end._unsent.clear()
            self.network.loop.after(0, end._arrive, None)

    def flush(self):
        network, route = self.network, (self.host, self.other.host)
        if not network.passes(*route):
            network.hold(self)
            return
        while self._unsent:
            data = self._unsent.popleft()
            sent_ns = network.transmit(self, len(data or b""))
            self._arrival_ns = max(self._arrival_ns, sent_ns + network.latency_ns(*route))
            network.loop.at(self._arrival_ns, self.other._arrive, data)

    def _arrive(self, data):
        if not self.is_closed:
            self.is_closed = data is None
            self.receive(data)
        elif data is not None and self.host not in self.network.dark:
            self._unsent.append(None)  # A reset.
            self.flush()


class Transport(asyncio.Transport):
    """A client's end of a connection, as asyncio presents it."""

    def __init__(self, loop, end, protocol):
        super().__init__()
        self._loop, self._end, self._protocol = loop, end, protocol
        self._is_closing = False
        end.receive = self._receive

    def write(self, data):
        if data:  # As with a real transport, an empty write sends nothing.
            self._end.send(bytes(data))

    def set_write_buffer_limits(self, high=None, low=None):
        pass

    def is_closing(self):
        return self._is_closing

    def close(self):
        if not self._is_closing:
            self._is_closing = True
            self._end.close()
            self._loop.call_soon(self._protocol.connection_lost, None)

    abort = close

    def _receive(self, data):
        if data is None:
            self.close()
        elif not isinstance(self._protocol, asyncio.BufferedProtocol):
            self._protocol.data_received(data)
        else:
            while data and not self._is_closing:
                buffer = self._protocol.get_buffer(-1)
                piece, data = data[: len(buffer)], data[len(buffer) :]
                buffer[: len(piece)] = piece
                self._protocol.buffer_updated(len(piece))
