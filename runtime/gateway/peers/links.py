"""The gateway's links to the other replicas: connects, authenticates, and carries Raft's messages.

The *gateway* is the process that owns the replica's sockets. *Consensus* is the process that runs
Raft. A *slot* is one message in a ring, the shared-memory queue between two processes. A *build* is
one version of the app's code. A *caller* is a replica that has dialed this one.

Each pair of replicas has two TCP connections: the message link for Raft's regular messages, and
the bulk link for snapshots and long catch-ups, so that these never delay a heartbeat.

The contract with consensus, on the other side of the rings:

    ring          slot          direction             meaning
    send          RAFT_MESSAGE  consensus → gateway   to send on the target's message link
    bulk_send     RAFT_MESSAGE  consensus → gateway   to send on the target's bulk link
    send          PEERS         consensus → gateway   the replicas to link with (slots.Peers);
                                                      each PEERS replaces the one before
    receive       RAFT_MESSAGE  gateway → consensus   arrived on a message link
    bulk_receive  RAFT_MESSAGE  gateway → consensus   arrived on a bulk link
    receive       LINK          gateway → consensus   a message link has opened or closed, and the
                                                      address where that replica serves clients

 * A RAFT_MESSAGE (runtime/protocol/raft_messages.py) has the same padded bytes in the rings and on
   the network. The gateway checks what it passes to consensus: the message decodes, its target is
   this replica, and its source is the replica at the other end of the link.
 * The gateway always drains `send` and `bulk_send` (I12). It drops a message if the target has no
   open link, or if the link's queue is full (`queued_bytes_max`); Raft sends it again. Messages of
   one link arrive in order, some perhaps missing.
 * If `receive` has no room for a message from a message link, the gateway drops the message and
   keeps reading. Clients cannot cause this, since their commands go to `ingress`. A bulk link is
   not read until `bulk_receive` has room, so nothing that arrives on it is dropped. That stops the
   other replica's bulk link, never its message link.
 * A LINK is never dropped, only delayed: consensus learns the last state of every link. A message
   may reach consensus before the LINK that belongs to it.
 * The gateway connects once it knows the app's build, either at startup or from the first PEERS. Of
   two replicas, the one with the higher id dials. If it does not, the other dials back, since it
   may be the only one with the right address. If both dial at once, the higher id wins. A caller
   with a valid HELLO is accepted even if it is not in PEERS, because a lagging replica may be
   dialed by a leader that it does not know yet. At most STRANGERS_MAX of them are accepted.
 * A member may come back at another address: it is linked wherever it calls from, unless a replica
   with its id is alive at another address. Consensus is told the new address, and the leader tells
   all others (runtime/consensus/member_addresses.py). An address may be a name, which is looked up
   at each connection.
 * A caller that was removed from the cluster is told so, and exits. One with an outdated membership
   is rejected without a report: its leader will send it the new one.
 * A replica is refused, and both sides get the reason, if `handshake.object_to` objects or if its
   certificate is not for its address. A link is closed with a reason if the other side sends an
   invalid frame, a message in another replica's name or a second HELLO, if it is silent for too
   long, or if it floods this replica. The operator sees a reason when it changes, limited to
   REPORTS_BURST reports at once and one in REPORT_NS.
 * On an open message link, C forwards the common case (forwarding.py). This file
   gets only the rest, and treats it as if it had read it from the socket itself.

The gateway passes in the time and the random generator. Nothing here blocks: names are looked up by
name_lookup.py.

A link that this replica dials is DIALING, then GREETING until the other side's HELLO has arrived,
and then OPEN. An accepted link begins as GREETING, and its `peer` and `kind` are 0 until that
HELLO. A link ends in one of three ways:

- `_refuse` (for an unacceptable HELLO) and `_end_for_violation` (for any other broken rule) send
  the other side a reason. The link is then CLOSING, so that the reason can be read.
- `_lose` (if the connection has failed) and `_close` (if this replica gives it up) close it at
  once, and schedule a redial.
- `_forget` only releases it, and is the last step of the other two ways.

A `clause` is a reason that is worded about the other side, such as "it does not answer".
"""

import errno
import os
import random
import socket
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from attrs import define, evolve, field

from ....shm import Consumer, Producer
from ...errors import OperatorError
from ...protocol import raft_messages, slots
from ...replica.config import PeerLimits
from ...replica.host_address import (
    family_of,
    host_and_port,
    host_of,
    is_numeric,
    is_unspecified,
)
from ...replica.server_socket import unmapped
from ..local_users import has_hung_up
from ..python_sockets import IN, OUT, PythonSockets
from ..tls import PeerContexts, StreamBroken, TlsEngine
from ..tls_stream import TlsStream
from .address_book import AddressBook
from .authorization import STRANGERS_MAX, Authorization, has_right_of_way
from .connection import Link, LinkLost, State
from .forwarding import Forwarding
from .handshake import (
    ALIVE_FRAME,
    BULK_LINK,
    OLD_LIST,
    ONLY_A_PROBE,
    RAFT_LINK,
    REMOVED,
    Hello,
    NotAPeer,
    read_hello,
    refusal,
)
from .name_lookup import Addresses, NameLookup
from .receive import LinkStatus, PeerReceiver
from .reconnect_schedule import ReconnectSchedule
from .report_limiter import ReportLimiter

if TYPE_CHECKING:
    from ..._native import CData

OTHER_USER = (
    "A connection to the peer port was refused, since no running process of this user has made it. "
    "Replicas of different users need certificates or tokens."
)
ACCEPTS_PER_POLL = 16
UNGREETED_MAX = 32
"""The most accepted connections that may wait for their HELLO. Beyond it, the oldest is ended."""


@define(eq=False)
class Peers:
    """All links of this replica; the module docstring has the contract.

    The gateway calls `post` and `change` for the slots that it finds on `send`, and `turn` in each
    iteration of its loop.
    """

    own: Hello
    """This replica's HELLO, before `target` and `link` are set.

    `build` is empty until it is known.
    """
    listener: socket.socket
    receive: Producer
    bulk_receive: Producer
    bulk_send: Consumer
    descriptors: PythonSockets
    report: Callable[[str], None]
    rng: random.Random
    addresses: dict[int, str] = field(factory=dict[int, str])
    """The address of each replica to link with, by id."""
    contexts: PeerContexts | None = None
    """The TLS contexts for dialing and accepting; None: links have no TLS."""
    any_build: bool = False
    """Whether to link with a replica whose build differs, even if the log cannot hold both."""
    limits: PeerLimits = field(factory=PeerLimits)
    hints: dict[int, str] = field(factory=dict[int, str])
    """Where the operator expects members (address_book.py)."""
    last_id: int = 0
    """A non-member with this id or a lower one was removed from the cluster; 0 if unknown."""
    trusts: Callable[[int], bool] | None = field(default=None, init=False)
    """Whether the replica on a descriptor may link; None if certificates or the operator decide."""
    book: AddressBook = field(init=False)
    names: NameLookup = field(init=False)
    greeted: Callable[[Hello], None] = field(default=lambda _: None, init=False)
    """Called with the greeting of each replica that is linked."""
    forwarding: Forwarding | None = field(default=None, init=False)
    """The links whose common-case messages C forwards; None: there are none."""
    messages_out: int = field(default=0, init=False)
    dropped_out: int = field(default=0, init=False)
    refused: int = field(default=0, init=False)
    _now_ns: int = field(default=0, init=False)
    _wake_ns: int = field(default=0, init=False)
    """When housekeeping is due. Setting it to 0 makes the next `turn` run it."""
    _listening: bool = field(default=False, init=False)
    _links: list[Link] = field(factory=list[Link], init=False)
    _by_peer: dict[tuple[int, int], Link] = field(factory=dict[tuple[int, int], Link], init=False)
    """The links that are OPEN or were dialed, by replica and kind."""
    _reconnects: ReconnectSchedule = field(init=False)
    _dirty: set[Link] = field(factory=set[Link], init=False)
    """The links that may have output to send, or need other epoll events."""
    _paused: set[Link] = field(factory=set[Link], init=False)
    """The links that are not read until their ring has room."""
    _link_status: LinkStatus = field(init=False)
    _authorization: Authorization = field(factory=Authorization, init=False)
    _receiver: PeerReceiver = field(init=False)
    _missing_since_ns: dict[int, int] = field(factory=dict[int, int], init=False)
    """For each replica that should dial this one, when it was last linked or reported as missing; 0
    until the first check."""
    _reports: ReportLimiter = field(init=False)

    def __attrs_post_init__(self) -> None:
        assert self.receive.slot_bytes_max == self.bulk_receive.slot_bytes_max
        assert self.limits.queued_bytes_max >= self.receive.slot_bytes_max
        self._reports = ReportLimiter(self.report)
        self._reconnects = ReconnectSchedule(self.own.source, self.limits, self.rng)
        self.names = NameLookup(self.descriptors)
        self.book = AddressBook(self.own.source, self.own.address, self.hints)
        self._link_status = LinkStatus(self.receive)
        self._receiver = PeerReceiver(self.own.source, self.receive, self.bulk_receive)
        self._replace_members(self.addresses)

    # What the gateway calls

    def change(self, peers: slots.Peers) -> None:
        """Handle a PEERS slot: link with these replicas, and with no others."""
        self.any_build = peers.any_build
        self.own = evolve(
            self.own,
            build=peers.build,
            rules=peers.rules,
            has_sources=peers.has_sources,
            founders=peers.founders,
        )
        self.last_id = peers.last_id
        self._replace_members(peers.addresses)
        # A replica may have linked again before its removal was committed. Close that link. The
        # replica is told of its removal when it next connects.
        for link in [*self._links]:
            if 0 < link.peer <= self.last_id and link.peer not in peers.addresses:
                self._close(link, None)

    def post(self, slot: memoryview) -> None:
        """Send a padded RAFT_MESSAGE from `send` on its target's message link."""
        self._post(RAFT_LINK, slot)

    def turn(self, now_ns: int) -> int:
        """Do a bounded part of the work that is due; returns how much was moved.

        Call `PythonSockets.turn` before.
        """
        self._now_ns = now_ns
        moved = self._post_bulk()
        if self._paused:
            for link in [*self._paused]:
                if self._receiver.has_room(link):
                    moved += self._take_input(link)
        if self._link_status.due:
            self._link_status.send(self._by_peer)
        if now_ns >= self._wake_ns:
            self._do_housekeeping()
        if self._dirty:
            for link in [*self._dirty]:
                self._flush(link)
        return moved

    def start_forwarding(self, gateway: CData, loop: CData) -> None:
        """Let the gateway's event loop forward common-case messages."""
        own, bytes_max = self.own.source, self._receiver.read_bytes_max
        self.forwarding = Forwarding(gateway, loop, self.receive, own, bytes_max)

    def handle_forwarders(self, now_ns: int) -> None:
        """Handle what C could not forward."""
        assert self.forwarding is not None
        self._now_ns = now_ns
        for link in self.forwarding.needing_python():
            if link.forwarder is None:
                continue  # Handling another link has closed this one.
            self._dirty.add(link)
            if self.forwarding.take(link):
                self._take_input(link)
            else:
                # C has lost the connection. Reading again gives the reason, and closes the link.
                self._read(link)

    def stop_forwarding(self) -> None:
        """Take all links back from C, since the event loop has stopped."""
        if self.forwarding is not None:
            for link in self._links:
                self.forwarding.detach(link)
                self._dirty.add(link)
            self.forwarding = None

    def set_time(self, now_ns: int) -> None:
        """Set the time for the events that `descriptors.turn` is about to deliver."""
        self._now_ns = now_ns

    @property
    def due_ns(self) -> int:
        """When `turn` must be called next, unless a descriptor or a ring becomes ready before."""
        return self._wake_ns

    @property
    def waits_for_room(self) -> bool:
        """Whether a ring had no room; then `turn` must run whenever the doorbell rings."""
        return self._link_status.due or bool(self._paused)

    @property
    def ends(self) -> tuple[Consumer | Producer, ...]:
        """The rings that the gateway's doorbell must watch for the links."""
        return self.bulk_send, self.receive, self.bulk_receive

    @property
    def connected(self) -> int:
        """The number of replicas with an open message link."""
        return sum(self.is_linked(replica) for replica, kind in self._by_peer if kind == RAFT_LINK)

    def is_linked(self, replica: int, kind: int = RAFT_LINK) -> bool:
        """Return whether the link of this kind to `replica` is open."""
        link = self._by_peer.get((replica, kind))
        return link is not None and link.state is State.OPEN

    def counts(self) -> dict[str, int]:
        """Return the counters that the gateway publishes."""
        forwarded_in, forwarded_out = (
            self.forwarding.counts() if self.forwarding is not None else (0, 0)
        )
        return {
            "peers_linked": self.connected,
            "peer_messages_in": self._receiver.messages + forwarded_in,
            "peer_messages_out": self.messages_out + forwarded_out,
            "peer_dropped_in": self._receiver.dropped,
            "peer_dropped_out": self.dropped_out,
            "peer_refused": self.refused,
            "bulk_pauses": self._receiver.pauses,
        }

    def waiting_bytes(self) -> int:
        """Return the bytes that all links hold in memory."""
        return sum(link.waiting_bytes() for link in self._links)

    def close(self) -> None:
        """Close every socket. The rings and `descriptors` belong to the gateway."""
        for link in [*self._links]:
            self._forget(link)
        self.names.close()
        if self._listening:
            self.descriptors.forget(self.listener.fileno())
        self.listener.close()

    # The replicas to link with

    def _replace_members(self, addresses: Mapping[int, str]) -> None:
        """Adopt a new list of members, and close the links that no longer lead to one."""
        self.book.replace(addresses)
        wanted = self.book.others
        for link in [*self._links]:
            if link.peer in self.addresses and not self._leads_to(link, wanted.get(link.peer)):
                self._close(link, None)
        self.addresses = wanted
        self._reconnects.dial(wanted)
        # The replicas with higher ids should dial this one, and are reported if they do not.
        callers = [replica for replica in wanted if replica > self.own.source]
        self._missing_since_ns = {
            replica: self._missing_since_ns.get(replica, 0) for replica in callers
        }
        self._wake_ns = 0
        # A HELLO names the build, so callers are accepted only once that is known.
        if self.own.build and not self._listening:
            self._listening = True
            self.descriptors.watch(self.listener.fileno(), IN, self._accept)

    def _leads_to(self, link: Link, address: str | None) -> bool:
        """Return whether the link can stay, now that its replica is listed at `address`.

        It can if the address has not changed, or if the replica itself gave that address in its
        HELLO. `address` is None for a replica that is no longer listed.
        """
        reported = link.hello is not None and link.hello.address == address
        return address is not None and (reported or address == self.addresses[link.peer])

    # Sending

    def _post_bulk(self) -> int:
        run = self.bulk_send.peek()
        size = len(run)
        if size:
            self._post_run(run)
            run.release()
            self.bulk_send.release(size)
        return size

    def _post_run(self, run: memoryview) -> None:
        for kind, _, slot in slots.slots_of(run):
            # The type 0 is padding.
            assert kind in (slots.RAFT_MESSAGE, 0), f"bulk_send carried a slot of type {kind}"
            if kind:
                self._post(BULK_LINK, slot)

    def _post(self, kind: int, slot: memoryview) -> None:
        envelope = raft_messages.envelope(slot)
        assert envelope.source == self.own.source, "a message in another replica's name"
        link = self._by_peer.get((envelope.target, kind))
        frame = bytes(slot)
        frame += bytes(-len(frame) % 8)
        if link is None or link.state is not State.OPEN:
            self.dropped_out += 1
        elif self._send_frame(link, frame):
            self.messages_out += 1
        else:
            self.dropped_out += 1

    def _flush(self, link: Link) -> None:
        self._dirty.discard(link)
        if link.state is State.DIALING:
            return
        try:
            flushed = link.flush()
        except LinkLost as lost:
            self._lose(link, str(lost))
            return
        if link.forwarder is not None:
            link.forwarder.python_sends = not flushed
        # A closing link that has sent everything shuts its write side.
        if flushed and link.state is State.CLOSING:
            is_kept = self._shut_write_side(link)
            if not is_kept:
                return
        self._update_events(link, flushed=flushed)

    def _update_events(self, link: Link, *, flushed: bool) -> None:
        events = link.wanted_events(flushed=flushed)
        if events != link.events:
            link.events = events
            self.descriptors.change(link.fileno(), events)

    # Receiving

    def _on_events(self, link: Link, events: int) -> None:
        if link.state is State.DIALING:
            self._on_connected(link)
            return
        if events & OUT:
            self._dirty.add(link)
        # Any event but OUT is input, an error or a hang-up, and a read tells which. A paused link
        # is not read, so an error or a hang-up ends it here.
        if events & ~OUT and not link.paused:
            self._read(link)
        elif events & ~(IN | OUT):
            self._lose(link, "the connection was lost")

    def _read(self, link: Link) -> None:
        if self.forwarding is not None and link.forwarder is not None:
            self.forwarding.take(link)
        try:
            received = link.receive(self._receiver.read_bytes_max)
        except LinkLost as lost:
            self._lose(link, str(lost))
            return
        except StreamBroken as broken:
            self._dirty.add(link)
            self._end_for_violation(link, str(broken))
            return
        if link.state is not State.CLOSING:
            if received:
                link.received_ns = self._now_ns
            # A forwarder may have handed over input above, even if this read has brought none.
            if received or link.forwarder is not None:
                self._take_input(link)
        self._dirty.add(link)

    def _take_input(self, link: Link) -> int:
        """Process the complete frames of `link.input`, and return their bytes.

        An incomplete frame, or one that its ring has no room for, stays in `link.input`.
        """
        before = len(link.input)
        try:
            if link.state is State.GREETING:
                self._greet(link)
            if link.state is State.OPEN:
                self._receiver.take(link, self._now_ns)
                if link.paused:
                    self._paused.add(link)
                else:
                    self._paused.discard(link)
                self._dirty.add(link)
        except (NotAPeer, raft_messages.Malformed) as error:
            self._end_for_violation(link, str(error))
        taken = before - len(link.input)
        # From here on, C reads an open message link. It gets any incomplete frame that is left.
        if self.forwarding is not None and link.state is State.OPEN and link.kind == RAFT_LINK:
            if link.forwarder is None:
                self.forwarding.attach(link)
            else:
                self.forwarding.give_back(link)
        return taken

    # Connecting and greeting

    def _secure(self, link: Link) -> None:
        """Give a newly connected link TLS, if this replica has certificates."""
        if self.contexts is None:
            return
        if link.dialled:
            engine = TlsEngine(self.contexts.dial, accepted=False, host=host_of(link.where))
        else:
            engine = TlsEngine(self.contexts.accept, accepted=True)
        link.tls = TlsStream(link.fileno(), engine)

    def _dial(self, replica: int, kind: int) -> None:
        """Dial a replica at one of its addresses; each attempt tries the next one."""
        attempts = self._reconnects.begin((replica, kind))
        # `tried` counts the attempts at this address. It rotates through the IPs of a host name.
        address, tried = self.book.choose(replica, attempts)
        host, port = host_and_port(address)
        if is_numeric(host):
            self._connect(replica, kind, address, (host, port))
            return

        def answer(addresses: Addresses, reason: str) -> None:
            # During the lookup, the replica may have called, or have left the list of members.
            if (replica, kind) in self._by_peer or replica not in self.addresses:
                self._reconnects.reschedule((replica, kind), self._now_ns)
            elif addresses:
                self._connect(replica, kind, address, (addresses[tried % len(addresses)], port))
            else:
                self._reconnects.reschedule((replica, kind), self._now_ns)
                message = f"Replica {replica}: the name {host} cannot be resolved ({reason})."
                self._reports.report_problem(f"replica {replica}", message, self._now_ns)

        self.names.look_up(host, answer)

    def _connect(self, replica: int, kind: int, address: str, endpoint: tuple[str, int]) -> None:
        family = family_of(endpoint[0])
        sock = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        link = Link(sock, State.DIALING, kind, replica, address, self._now_ns, dialled=True)
        try:
            # If this replica listens on one address, its calls come from that address too.
            host = str(self.listener.getsockname()[0])
            if family == self.listener.family and not is_unspecified(host):
                sock.bind((host, 0))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            failed = sock.connect_ex(endpoint)
        except OSError as error:
            failed = error.errno or errno.EIO
        if failed not in (0, errno.EINPROGRESS):
            sock.close()
            self._schedule_redial(link)
            self._report_loss(link, f"it cannot be reached ({os.strerror(failed)})")
            return
        self._by_peer[replica, kind] = link
        self._add(link)

    def _add(self, link: Link) -> None:
        self._links.append(link)
        link.events = link.wanted_events(flushed=True)
        self.descriptors.watch(
            link.fileno(), link.events, lambda events: self._on_events(link, events)
        )
        self._wake_ns = 0

    def _on_connected(self, link: Link) -> None:
        failed = link.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if failed:
            self._lose(link, f"it cannot be reached ({os.strerror(failed)})")
            return
        try:
            if link.sock.getpeername() == link.sock.getsockname():
                # The kernel had given the socket the target's port, so it connected to itself.
                self._close(link, None)
                return
        except OSError:
            return  # The connection is not established yet.
        link.state = State.GREETING
        self._secure(link)
        self._send_hello(link)
        if link.tls is not None:
            self._read(link)  # This begins the handshake.

    def _accept(self, events: int) -> None:
        for _ in range(ACCEPTS_PER_POLL):
            try:
                sock, caller = self.listener.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:
                self._reports.report_problem(
                    "listener",
                    f"Cannot accept connections from replicas: {error.strerror}.",
                    self._now_ns,
                )
                return
            if self.trusts is not None and not self.trusts(sock.fileno()):
                if not has_hung_up(sock):
                    self._reports.report_problem("user", OTHER_USER, self._now_ns)
                sock.close()
                continue
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            host = unmapped(caller[0])
            link = Link(sock, State.GREETING, 0, 0, host, self._now_ns, dialled=False)
            self._secure(link)
            self._add(link)
            ungreeted = [link for link in self._links if not link.dialled and not link.peer]
            if len(ungreeted) > UNGREETED_MAX:
                self._end_for_violation(
                    ungreeted[0], "too many connections were waiting for a handshake"
                )

    def _send_hello(self, link: Link) -> None:
        hello = evolve(self.own, target=link.peer, link=link.kind)
        posted = self._send_frame(link, hello.encode())
        assert posted, "the greeting is the first frame of a link"

    def _send_frame(self, link: Link, frame: bytes) -> bool:
        self._dirty.add(link)
        return link.post(frame, self.limits.queued_bytes_max, self._now_ns)

    def _greet(self, link: Link) -> None:
        """Read the other side's HELLO once it is complete, and open or refuse the link."""
        greeting = read_hello(link.input)
        if greeting is None:
            return
        hello, length = greeting
        objection = self._authorization.objection(
            self.own,
            link,
            hello,
            self.book.members,
            self._by_peer.get((hello.source, RAFT_LINK)),
            alive_since_ns=self._now_ns - 2 * self.limits.alive_ns,
            last_id=self.last_id,
            any_build=self.any_build,
        )
        if objection is None and self._is_one_too_many(hello.source):
            objection = (
                f"Replica {hello.source} at {hello.address} is not a member, and too many "
                "non-members are connected already."
            )
        if objection is not None:
            self._refuse(link, hello, objection)
            return
        # There may already be a link of this kind to the caller, as when both sides have dialed.
        # Only one of the two stays.
        existing = None if link.dialled else self._by_peer.get((hello.source, hello.link))
        if existing is not None and has_right_of_way(existing, self.own, hello):
            self._begin_closing(link, refused=False)
            return
        del link.input[:length]
        link.hello = hello
        self.book.note(hello)
        if not link.dialled:
            link.peer, link.kind = hello.source, hello.link
            if existing is not None:
                self._close(existing, None)
            self._by_peer[link.peer, link.kind] = link
            self._send_hello(link)
        link.state = State.OPEN
        link.received_ns = self._now_ns
        self._wake_ns = 0
        self._link_status.due = True
        if link.kind == RAFT_LINK:
            self.greeted(hello)
            self._reports.report_recovery(
                f"replica {link.peer}",
                f"Replica {link.peer} at {hello.address} is linked.",
                self._now_ns,
            )

    def _is_one_too_many(self, replica: int) -> bool:
        """Return whether this replica is not a member, and too many non-members are linked
        already."""
        members = self.book.members
        strangers = {peer for peer, _ in self._by_peer if peer not in members}
        unknown = replica not in members and replica not in strangers
        return unknown and len(strangers) >= STRANGERS_MAX

    def _refuse(self, link: Link, hello: Hello, reason: str) -> None:
        self.refused += 1
        # The operator need not hear of a probe (origin.py), of a caller whose list of members is
        # out of date, or of a HELLO that an exited gateway has left in a socket (`is_quiet`).
        is_harmless = reason == ONLY_A_PROBE or OLD_LIST in reason
        if not is_harmless and not self._authorization.is_quiet(hello):
            self._reports.report_problem(self._report_subject(link, hello), reason, self._now_ns)
        self._send_frame(link, refusal(reason))
        key = hello.source, hello.link
        # If the caller has moved, dial it at its new address at once.
        if OLD_LIST in reason and self.book.note(hello):
            self._reconnects.retry_now(key, self._now_ns)
        else:
            self._reconnects.leave_to_caller(key, self._now_ns)
        self._begin_closing(link, refused=True)

    # Closing

    def _end_for_violation(self, link: Link, clause: str) -> None:
        """Close a link whose other side broke a rule, and send it the reason if possible."""
        if link.state is State.CLOSING:
            return
        # `read_hello` words a REFUSED frame from the other side like this. If it says that this
        # replica was removed, the replica stops.
        they_refused = clause.startswith("it refuses")
        self.refused += 1
        if they_refused and REMOVED.format(self.own.source) in clause:
            raise OperatorError(clause.partition(": ")[2])
        is_own_list_old = they_refused and OLD_LIST in clause
        if not is_own_list_old:
            self._report_problem(link, clause)
        if not they_refused and link.can_send:
            self._send_frame(link, refusal(f"Disconnected: {clause}."))
        self._begin_closing(link, refused=True)

    def _begin_closing(self, link: Link, *, refused: bool) -> None:
        """Take a link out of use, but let it send its queue. `refused` delays the redial."""
        if self._by_peer.get((link.peer, link.kind)) is link:
            del self._by_peer[link.peer, link.kind]
        self._schedule_redial(link, refused=refused)
        self._stop_forwarding(link)
        link.state = State.CLOSING
        link.paused = False
        self._paused.discard(link)
        self._link_status.due = True
        link.input.clear()
        link.since_ns = self._now_ns
        self._dirty.add(link)
        self._wake_ns = 0

    def _shut_write_side(self, link: Link) -> bool:
        """Shut the socket's write side. If that fails, forget the link and return False."""
        try:
            link.sock.shutdown(socket.SHUT_WR)
        except OSError:
            self._forget(link)
            return False
        return True

    def _lose(self, link: Link, clause: str) -> None:
        if link.state is not State.CLOSING:
            self._report_loss(link, clause)
        self._close(link, None)

    def _close(self, link: Link, clause: str | None) -> None:
        """Close a link at once, and schedule a redial. `clause` is the reason to report, or None
        for no report."""
        if clause is not None:
            self._report_loss(link, clause)
        closing = link.state is State.CLOSING
        self._forget(link)
        if not closing:
            self._schedule_redial(link)

    def _schedule_redial(self, link: Link, *, refused: bool = False) -> None:
        """Schedule a redial of the link's replica, in case it does not dial first."""
        now_ns = self._now_ns
        open_ns = now_ns - link.since_ns if link.state is State.OPEN else 0
        key = link.peer, link.kind
        self._reconnects.reschedule(key, now_ns, refused=refused, open_ns=open_ns)

    def _forget(self, link: Link) -> None:
        if link not in self._links:
            return
        self._stop_forwarding(link)
        self._links.remove(link)
        self._dirty.discard(link)
        self._paused.discard(link)
        self._link_status.due = True
        if self._by_peer.get((link.peer, link.kind)) is link:
            del self._by_peer[link.peer, link.kind]
        self.descriptors.forget(link.fileno())
        link.close()
        self._wake_ns = 0

    def _stop_forwarding(self, link: Link) -> None:
        if self.forwarding is not None:
            self.forwarding.detach(link)

    # Housekeeping

    def _do_housekeeping(self) -> None:
        """Enforce the links' timeouts, send ALIVE on quiet links, dial the missing links that are
        due, and set the time of the next run."""
        now_ns, limits = self._now_ns, self.limits
        for link in [*self._links]:
            age_ns = now_ns - link.since_ns
            if link.state is State.CLOSING:
                if age_ns > limits.linger_ns:
                    self._forget(link)
            elif link.state is not State.OPEN:
                if age_ns > limits.hello_ns:
                    self._close(
                        link,
                        "it does not answer"
                        if link.dialled
                        else "it connected but sent no handshake",
                    )
            elif not link.paused and now_ns - link.last_received_ns > limits.silent_ns:
                self._close(link, "it has stopped responding")
            elif now_ns - link.last_sent_ns >= limits.alive_ns and not link.queued_bytes:
                self._send_frame(link, ALIVE_FRAME)
        if self.own.build:
            for key, at_ns in [*self._reconnects.missing(self._by_peer, now_ns)]:
                if now_ns >= at_ns:
                    self._dial(*key)
            self._report_absent_callers()
        dialling = self._reconnects.missing(self._by_peer, now_ns) if self.own.build else ()
        self._wake_ns = min([now_ns + limits.alive_ns // 2, *(at_ns for _, at_ns in dialling)])

    def _report_absent_callers(self) -> None:
        """Report each replica that should dial this one, and has had no link for `absent_ns`."""
        for replica, missed_ns in self._missing_since_ns.items():
            if not missed_ns or self.is_linked(replica):
                self._missing_since_ns[replica] = self._now_ns
            elif self._now_ns - missed_ns > self.limits.absent_ns:
                message = f"Replica {replica} at {self.addresses[replica]} is missing: it has not connected."
                self._reports.report_problem(
                    f"replica {replica}", message, self._now_ns, only_first=True
                )
                self._missing_since_ns[replica] = self._now_ns

    # Reports to the operator

    def _report_subject(self, link: Link, hello: Hello | None = None) -> str:
        """Return the subject under which reports about this link are rate-limited."""
        if link.peer:
            return f"replica {link.peer}"
        if hello is not None and hello.cluster_id == self.own.cluster_id:
            return f"replica {hello.source}"
        return f"host {link.where}"

    def _report_loss(self, link: Link, clause: str) -> None:
        """Report that a link was lost, or could not be established.

        A failed dial-back is not reported: the other replica was supposed to dial, and
        `_report_absent_callers` reports its absence. Nor is a caller that sends nothing, such as a
        platform's port probe.
        """
        calls_back = link.dialled and link.hello is None and link.peer > self.own.source
        silent = not link.dialled and not link.received_ns
        if not calls_back and not silent:
            self._report_problem(link, clause)

    def _report_problem(self, link: Link, clause: str) -> None:
        subject = (
            f"Replica {link.peer} at {link.where}"
            if link.peer
            else f"A connection from {link.where}"
        )
        self._reports.report_problem(
            self._report_subject(link), f"{subject}: {clause.removesuffix('.')}.", self._now_ns
        )
