"""Stands in for the gateway, on simulated connections.

Clients are served by the real C code (connections.h), without its sockets. The links to other replicas
follow the contract in runtime/gateway/peers/links.py: the real handshake decides who may link, a silent
link is closed, and a message that finds no link, or no room in `receive`, is dropped.
"""

from collections import deque
from functools import partial
from struct import Struct

from attrs import evolve

from leftfold.actors.limits import Limits
from leftfold.runtime._native import ffi, lib
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway import process as real
from leftfold.runtime.gateway.peers.handshake import RAFT_LINK, REMOVED, Hello, object_to
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import GatewayLimits, PeerLimits

from .processes import Process

PEER_LIMITS = PeerLimits()
HOUSEKEEPING_NS = 100_000_000
FEED_BYTES_MAX = 64 * 1024
GREETING, OPEN = 1, 2
_HEAD = Struct("<IHHQ")
_slots = ffi.new("uint8_t[]", 4 * FEED_BYTES_MAX + (1 << 20))
_length = ffi.new("uint64_t *")


class Link:
    """One side of the two connections between a pair of replicas."""

    def __init__(self, hello, regular, bulk, now_ns):
        self.hello, self.regular, self.bulk = hello, regular, bulk
        self.heard_ns = self.sent_ns = now_ns

    def close(self, *, silently=False):
        self.regular.close(silently=silently)
        self.bulk.close(silently=silently)


class Gateway(Process):
    def __init__(self, generation):
        super().__init__(generation, "gateway")
        replica, wiring = self.replica, generation.wiring("gateway")
        self.network, self.checks = replica.cluster.network, replica.cluster.checks
        self.consumers, self.producers = wiring.consumers, wiring.producers
        self.bell.watch((*wiring.consumers.values(), *wiring.producers.values()))
        identity = wiring.identity
        limits = evolve(
            GatewayLimits.of(wiring.config.limits), connections_max=256, sessions_max=1024
        )
        window = Limits(**identity.limits).session_window
        native = real._native_limits(limits, real.Identity(identity.cluster_id, replica.id, window))
        self.native = ffi.gc(lib.gateway_new(native), lib.gateway_free)
        self.state = lib.gateway_report(self.native)
        self.clients = {}
        self.is_draining = False
        self.own = Hello(
            cluster_id=identity.cluster_id,
            source=replica.id,
            target=0,
            instance=0,
            link=RAFT_LINK,
            address=wiring.config.peer_address,
            serves=replica.address,
            build="",
            release=str(wiring.installation),
        )
        self.peers = None
        """The last PEERS slot."""
        self.links = {}
        self._announced = {}
        self._is_announced = True
        self._dial_ns = {}
        self._housekeeping_ns = 0
        self._arrivals = deque()
        self._unread = deque()
        """What clients have sent, while `ingress` is full."""
        self._ingress, self._bulk = deque(), deque()

    def step(self):
        now_ns = self.loop.now_ns
        while self._arrivals:
            self._arrivals.popleft()()
        for name, ring in self.consumers.items():
            while run := ring.peek_bytes():
                ring.release(len(run))
                self._deliver(run, name)
        if now_ns >= self._housekeeping_ns:
            self._housekeeping_ns = now_ns + HOUSEKEEPING_NS
            lib.gateway_expire(self.native, now_ns)
            self._keep_links(now_ns)
        if not self._is_announced:
            self._announce_links()
        if self._bulk:
            _write_all(self._bulk, self.producers["bulk_receive"])
        if self._unread or self._ingress:
            self._read_clients()
        if self.state.dirty or self.state.output_bytes:
            self._write_clients()
        if self.state.drained:
            lib.gateway_stop(self.native, now_ns)
            self._write_clients()
            self.generation.gateway_drained()
        return self._housekeeping_ns - now_ns

    def _arrive(self, handle, source, data):
        self._arrivals.append(partial(handle, source, data))
        self.turn()

    def _deliver(self, run, ring):
        at = 0
        while at < len(run):
            length, kind, _ = slots.HEADER.unpack_from(run, at)
            if kind == slots.RAFT_MESSAGE:
                self._send(run[at : at + slots.padded(length)], is_bulk=ring == "bulk_send")
            elif kind == slots.PEERS:
                self._change(slots.unpack_peers(memoryview(run)[at : at + length]))
            else:
                rest = run[at:]
                if ring == "egress":
                    self.checks.outputs_sent(self.replica, rest)
                done = lib.gateway_deliver(self.native, rest, len(rest), self.loop.now_ns)
                assert done > 0, f"{ring} carried a malformed slot"
                at += done
                continue
            at += slots.padded(length)

    def drain(self):
        self.is_draining = True
        self._unread.clear()
        self._ingress.append(real.DRAIN)
        self.wake()

    def close(self, *, silently=False):
        for connection in (*self.clients.values(), *self.links.values()):
            connection.close(silently=silently)
        self.clients, self.links, self.peers = {}, {}, None
        self.is_paused = self.is_draining = True

    # Clients

    def accept(self, end):
        number = lib.gateway_open(self.native, -1, lib.FRAME_PROTOCOL, self.loop.now_ns)
        assert number >= 0, "too many connections"
        self.clients[number] = end
        end.receive = partial(self._arrive, self._take_from_client, (number, end))

    def _take_from_client(self, client, data):
        if self.is_draining:
            return
        data = data or bytes(8)  # Without a socket, only an invalid frame closes a connection.
        for at in range(0, len(data), FEED_BYTES_MAX):
            self._unread.append((*client, data[at : at + FEED_BYTES_MAX]))

    def _read_clients(self):
        ring, now_ns = self.producers["ingress"], self.loop.now_ns
        while _write_all(self._ingress, ring) and self._unread:
            number, end, data = self._unread.popleft()
            if self.clients.get(number) is not end:
                continue
            size = lib.gateway_feed(
                self.native, number, data, len(data), _slots, len(_slots), now_ns
            )
            run = memoryview(ffi.buffer(_slots, size)[:])
            if run:
                self.checks.requests_arrived(self.replica, run)
                self._ingress.extend(map(bytes, slots.pieces(run, ring.slot_bytes_max)))
        if self._ingress:
            self.replica.reached["ingress is full"] += 1

    def _write_clients(self):
        for number, end in list(self.clients.items()):
            start = lib.gateway_output(self.native, number, _length)
            if _length[0]:
                end.send(ffi.buffer(start, _length[0])[:])
                lib.gateway_sent(self.native, number, _length[0])
            if lib.gateway_state(self.native, number) not in (GREETING, OPEN):
                self.clients.pop(number).close()
        lib.gateway_flush(self.native)

    # Other replicas

    def _send(self, slot, *, is_bulk):
        self.checks.message_sent(self.replica, slot)
        link = self.links.get(_HEAD.unpack_from(slot)[3])
        if link is not None:
            link.sent_ns = self.loop.now_ns
            (link.bulk if is_bulk else link.regular).send(slot)

    def _take_from_peer(self, source, data):
        link, is_bulk = source
        if self.links.get(link.hello.source) is not link:
            return
        link.heard_ns = self.loop.now_ns
        if data is None:
            self._unlink(link.hello.source)
        elif data and is_bulk:
            self._bulk.append(data)
        elif data and not self.producers["receive"].write(data):
            self.replica.reached["receive is full"] += 1

    def _change(self, peers):
        before, self.peers = self.peers, peers
        self.own = evolve(
            self.own,
            build=peers.build,
            rules=peers.rules,
            has_sources=peers.has_sources,
            founders=peers.founders,
        )
        for id, link in list(self.links.items()):
            was = before and before.addresses.get(id)
            is_removed = id <= peers.last_id and id not in peers.addresses
            if is_removed or (was and peers.addresses.get(id) not in (was, link.hello.address)):
                self._unlink(id)
        self._housekeeping_ns = 0

    def _keep_links(self, now_ns):
        for id, link in list(self.links.items()):
            if now_ns - link.heard_ns > PEER_LIMITS.silent_ns:
                self.replica.reached["silent link"] += 1
                self._unlink(id)
            elif now_ns - link.sent_ns >= PEER_LIMITS.alive_ns:
                link.sent_ns = now_ns
                link.regular.send(b"")
        for id, address in self.peers.addresses.items() if self.peers else ():
            if (
                id != self.replica.id
                and id not in self.links
                and now_ns >= self._dial_ns.get(id, 0)
            ):
                pause_ns = PEER_LIMITS.retry_first_ns, PEER_LIMITS.retry_max_ns
                self._dial_ns[id] = now_ns + self.rng.randrange(*pause_ns)
                self._dial(id, address)

    def _dial(self, id, address):
        find, own = self.replica.cluster.gateway_for_peers, self.replica.id
        other = find(address) or find(self.replica.config.members.get(id))
        if other is None or other.peers is None or other.is_paused:
            return
        if not (self.network.passes(own, id) and self.network.passes(id, own)):
            return
        call, answer = evolve(self.own, target=id), evolve(other.own, target=own)
        objection = other._object_to(call, None) or self._object_to(answer, id)
        if objection is not None:
            if REMOVED.format(own) in objection:
                raise OperatorError(objection)
            self._dial_ns[id] = self.loop.now_ns + PEER_LIMITS.refused_ns
            self.generation.report({"notice": objection})
            return
        regular, bulk = self.network.pair(own, id), self.network.pair(own, id)
        self._link(answer, regular[0], bulk[0])
        other._link(call, regular[1], bulk[1])

    def _object_to(self, hello, expected):
        peers = self.peers
        members, last_id = peers.addresses, peers.last_id
        return object_to(self.own, hello, expected, members, last_id, any_build=peers.any_build)

    def _link(self, hello, regular, bulk):
        if hello.source in self.links:
            self._unlink(hello.source)
        link = self.links[hello.source] = Link(hello, regular, bulk, self.loop.now_ns)
        regular.receive = partial(self._arrive, self._take_from_peer, (link, False))
        bulk.receive = partial(self._arrive, self._take_from_peer, (link, True))
        self._is_announced = False
        self.wake()

    def _unlink(self, id):
        self.links.pop(id).close()
        self._is_announced = False

    def _announce_links(self):
        ring, told = self.producers["receive"], self._announced
        linked = {id: link.hello for id, link in self.links.items()}
        for id in sorted(told.keys() - linked.keys()):
            if ring.write(slots.pack_link(id, told[id].serves, up=False)):
                del told[id]
        for id, hello in linked.items():
            details = {"offers": hello.offers, "address": hello.address, "release": hello.release}
            slot = slots.pack_link(id, hello.serves, up=True, **details)
            if told.get(id) != hello and ring.write(slot):
                told[id] = hello
        self._is_announced = told == linked


def _write_all(runs, ring):
    """Move runs to a ring while they fit. Returns whether none is left."""
    while runs and ring.write(runs[0]):
        runs.popleft()
    return not runs
