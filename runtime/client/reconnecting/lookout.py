"""Finds out from the other replicas whether to leave one that is slow to answer. No I/O; both
clients and the web server use it.

A replica sends each client its roster, and again whenever that changes: the term, the leader, and
the members' addresses. A client whose replica is slow to answer (*in doubt*, in liveness.py) sends
*scouts* to the other replicas: connections that only receive rosters, and cost the cluster nothing
while no leader changes. The client moves as soon as a scout's roster names a leader that the
client's replica does not know of. It stays as long as the rosters name its replica as the leader.

A proxy or a NAT can drop a connection without a trace. So a client whose PING is long overdue
(*suspect*, in liveness.py) sends a scout to the same address, and reconnects if that one is
greeted.

A client that has lost its connection sends scouts to its *spare* addresses, which it has heard of
but does not use yet (reconnect.py). Nothing ever waits for a scout, so an unreachable address
delays nothing. A scout verifies certificates as any connection does, and accepts only the cluster
from which its address was learned.

The clients own the sockets (asyncio_lookout.py, blocking_socket.py), and pass the time to each call.
"""

from collections.abc import Iterable
from math import inf
from typing import Protocol

from attrs import define, field

from ...protocol import client_frames as frames
from ...replica.host_address import address_text
from ..transport.greeting import Greeting, Trust
from .failover import Closed, Departure, Redirect, TryNext, depart, with_remedy
from .liveness import Liveness
from .reconnect import Address, Addresses

SCOUT_S = 5.0
"""How long a scout stays, so that a run of slow commands needs few connections."""
SCOUT_AGAIN_S = 1.0
"""The shortest time between two scouts to one address."""
SCOUTS_MAX = 16


@define(eq=False)
class Scout:
    """One connection that receives rosters. Its socket may be in another thread."""

    address: Address
    cluster_id: bytes
    sent_s: float
    is_given: bool = False
    """Whether the user gave its address."""
    trust: Trust = field(factory=Trust)
    """How the client recognizes a member of its cluster (transport/greeting.py)."""
    welcome: frames.Welcome | None = field(default=None, init=False)
    roster: frames.Roster | None = field(default=None, init=False)
    failure: str = field(default="", init=False)
    is_over: bool = field(default=False, init=False)
    """Whether the scout has ended. Either the lookout or the socket's owner may set this, and the
    socket is then closed."""
    is_noted: bool = field(default=False, init=False)
    """Whether `Addresses` has been told that the scout was greeted, or why it was not."""
    _greeting: Greeting = field(factory=Greeting, init=False)
    _decoder: frames.Decoder = field(factory=frames.Decoder, init=False)

    def begin(self, token: str, *, has_tls: bool) -> bytes:
        """Return the bytes to send as soon as the socket is connected."""
        # An address that neither the user nor TLS vouches for must not simply be sent the token.
        untrusted = None if self.is_given or has_tls else self.address
        self._greeting = Greeting(self.cluster_id, token, untrusted, self.trust)
        return self._greeting.begin()

    def receive(self, data: bytes) -> bytes:
        """Take what the socket has returned, and return what to send."""
        answer = b""
        try:
            for frame in self._decoder.receive(data):
                answer += self._greeting.answer(frame)
                if isinstance(frame, frames.Error):
                    self.end(frame.text)
                elif isinstance(frame, frames.Welcome) and frame.cluster_id != self.cluster_id:
                    self.end("it belongs to another cluster")
                elif isinstance(frame, frames.Welcome):
                    self.welcome = frame
                elif isinstance(frame, frames.Roster) and self.welcome is not None:
                    self.roster = frame
        except frames.ProtocolError as error:
            self.end(str(error))
        return answer

    def end(self, failure: str = "") -> None:
        """End the scout, or record that its connection has ended."""
        self.failure, self.is_over = self.failure or failure, True


class ScoutIO(Protocol):
    """What a Lookout needs of its client."""

    def dispatch(self, scout: Scout) -> None:
        """Connect a scout in the background, for at most SCOUT_S."""

    def wake(self) -> None:
        """Call `check` again now."""


@define(eq=False)
class Lookout:
    """Watches over the successive connections of one client."""

    addresses: Addresses
    liveness: Liveness
    io: ScoutIO
    roster: frames.Roster | None = field(default=None, init=False)
    """The last roster that arrived on the current connection."""
    is_scouting: bool = field(default=False, init=False)
    """Whether a scout's news would be acted on now, so that `check` should follow it."""
    _has_token: bool = field(default=False, init=False)
    _may_need_tls: bool = field(default=False, init=False)
    """Whether the connection has no TLS, and no replica has ever greeted this client."""
    _replica_id: int = field(default=0, init=False)
    """The id of the *current replica*, which is the one that the client is connected to."""
    _orphaned_s: float = field(default=inf, init=False)
    """The time from which the current replica counts as leaderless for too long."""
    _scouts: dict[Address, Scout] = field(factory=dict[Address, Scout], init=False)
    _second: Scout | None = field(default=None, init=False)
    """The scout to the current address, while the connection is suspect."""

    @property
    def is_leaderless(self) -> bool:
        """Whether the current replica is in touch with no leader, and so gets no events."""
        return self.roster is not None and not self.roster.leader

    @property
    def is_at_follower(self) -> bool:
        """Whether the current replica names another one as its leader."""
        return self.roster is not None and self.roster.leader not in (0, self._replica_id)

    def next(self, now_s: float) -> tuple[Address, float]:
        """Return the address to try now, and how long to pause first."""
        self._note_scouts()
        address, pause_s = self.addresses.next(now_s)
        if pause_s:
            self._send_scouts(self.addresses.spare, now_s)
        return address, pause_s

    def greeting(self, cluster_id: bytes, token: str, *, has_tls: bool) -> Greeting:
        """Return the greeting for the current address.

        An address that the user gave must lead to `cluster_id`, which may be ANY_CLUSTER. An
        address that was learned from a roster must lead to the cluster that sent the roster.
        """
        addresses = self.addresses
        self._has_token = bool(token)
        self._may_need_tls = not has_tls and addresses.cluster_id == frames.ANY_CLUSTER
        if addresses.current in addresses.given:
            return Greeting(cluster_id, token, trust=addresses.trust)
        untrusted = None if has_tls else addresses.current
        return Greeting(addresses.cluster_id, token, untrusted, addresses.trust)

    def greeted(self, welcome: frames.Welcome, now_s: float) -> None:
        """Record that a new connection to the current address has been greeted."""
        assert self.addresses.current is not None
        self._may_need_tls = False
        if welcome.cluster_id != self.addresses.cluster_id:
            self.end_scouts()
        self.addresses.greeted(self.addresses.current, welcome)
        self._replica_id, self.roster, self._orphaned_s = welcome.replica_id, None, inf
        self.liveness.doubt_s, self.liveness.vouched_s = inf, -inf
        self.liveness.began(now_s)

    def take(self, roster: frames.Roster, now_s: float) -> None:
        """Take the roster that the current replica has sent."""
        previous, self.roster = self.roster, roster
        # Doubt is of use only if there are other members to ask. It begins after half an election
        # timeout, or after half the client's patience if that is shorter.
        if roster.members.keys() - {self._replica_id}:
            self.liveness.doubt_s = min(roster.election_ms / 1e3, self.liveness.patience_s) / 2
        if roster.leader:
            self._orphaned_s = inf
        elif previous and previous.term == roster.term and previous.leader == self._replica_id:
            # The current replica has stopped leading without learning of a newer term. So it has
            # lost its majority, and will not hear of a successor: ask the others at once.
            self._orphaned_s = now_s
            self.io.wake()
        else:
            self._orphaned_s = min(self._orphaned_s, now_s + self.liveness.doubt_s)
        self.addresses.learn(roster, is_from_leader=roster.leader == self._replica_id)

    def check(
        self, now_s: float, *, waiting: bool, listening: bool
    ) -> tuple[Departure | None, bool, float]:
        """Decide whether to leave or to ping, as `Liveness.check` does, but also consult the
        scouts."""
        addresses, liveness = self.addresses, self.liveness
        is_in_doubt = liveness.is_in_doubt(now_s) or now_s >= self._orphaned_s
        self.is_scouting = is_in_doubt and (waiting or listening)
        if self.is_scouting:
            self._note_scouts()
            if redirect := self._consult_scouts(now_s):
                return redirect, False, 0.0
            others = (each for each in addresses.known if each != addresses.current)
            self._send_scouts((*others, *addresses.spare), now_s)
        if self._is_dropped(now_s):
            liveness.was_replaced = True
            return TryNext("the network has silently dropped the connection"), False, 0.0
        liveness.several = addresses.several
        reason, ping, check_s = liveness.check(now_s, waiting=waiting, listening=listening)
        departure = TryNext(reason, timed_out=True) if reason else None
        return departure, ping, check_s

    def depart(self, departure: Departure, now_s: float) -> None:
        """Record that the connection has ended, or could not be made."""
        roster, self.roster, self.is_scouting = self.roster, None, False
        self._end_second()
        advised = with_remedy(departure, has_token=self._has_token, may_need_tls=self._may_need_tls)
        depart(self.addresses, advised, now_s)
        if isinstance(departure, Closed) and roster and roster.leader == self._replica_id:
            self._expect_successor(roster)
        if isinstance(departure, TryNext):
            self._send_scouts(self.addresses.spare, now_s)

    def end_scouts(self) -> None:
        """End all scouts."""
        for scout in self._scouts.values():
            scout.end()
        self._scouts = {}
        self._end_second()

    def _expect_successor(self, roster: frames.Roster) -> None:
        """Go next to the follower with the lowest id, which campaigns first when the leader
        dies."""
        if followers := roster.members.keys() - {roster.leader}:
            self.addresses.expect_successor(min(followers))

    def _end_second(self) -> None:
        if self._second is not None:
            self._second.end()
            self._second = None

    def _is_dropped(self, now_s: float) -> bool:
        """Whether the address greets a second connection, while this one stays silent."""
        if not self.liveness.is_suspect(now_s):
            self._end_second()
            return False
        if self._second is None:
            assert self.addresses.current is not None
            self._second = self._dispatch(self.addresses.current, now_s)
        return self._second.welcome is not None

    def _consult_scouts(self, now_s: float) -> Redirect | None:
        """Return a redirect to a leader that the current replica does not know of, if a scout has
        learned of one. Also note when a scout confirms the current replica as the leader."""
        own, own_id = self.roster, self._replica_id
        # These are the (term, leader) that the other replicas report.
        reports = [
            (roster.term, roster.leader)
            for scout in self._scouts.values()
            if not scout.is_over and (roster := scout.roster) and roster.leader
            if scout.welcome and scout.welcome.replica_id != own_id
        ]
        if own is None or not reports:
            return None
        term, leader = max(reports)
        # The scouts know more if their term is later, or if they know the leader of a term in which
        # the current replica knows none.
        has_missed_leader = term == own.term and not own.leader and leader != own_id
        if term > own.term or has_missed_leader:
            address = self.addresses.address_of(leader)
            hint = address_text(address) if address else ""
            # `timed_out` makes the client avoid the current address, unless that is the leader's.
            return Redirect(f"replica {leader} leads now", hint, timed_out=leader != own_id)
        if (term, leader) == (own.term, own_id):
            self.liveness.vouched_s = now_s
        return None

    def _note_scouts(self) -> None:
        """Pass on to `addresses` what the scouts have found since the last call."""
        addresses = self.addresses
        for scout in self._scouts.values():
            if not scout.is_noted and scout.welcome is not None:
                scout.is_noted = True
                addresses.greeted(scout.address, scout.welcome)
                addresses.confirm(scout.address)
            elif not scout.is_noted and scout.failure:
                scout.is_noted = True
                addresses.reasons[scout.address] = scout.failure
            if scout.roster is not None and not scout.is_over:
                addresses.learn(scout.roster, is_from_leader=False)

    def _send_scouts(self, targets: Iterable[Address], now_s: float) -> None:
        """Send a scout to each target that has none. A scout that has ended stays in `_scouts`
        until SCOUT_AGAIN_S after it was sent, which delays the next one to its address."""
        scouts = self._scouts = {
            address: scout
            for address, scout in self._scouts.items()
            if not scout.is_over or now_s - scout.sent_s < SCOUT_AGAIN_S
        }
        for address in targets:
            if address not in scouts and len(scouts) < SCOUTS_MAX:
                scouts[address] = self._dispatch(address, now_s)

    def _dispatch(self, address: Address, now_s: float) -> Scout:
        addresses = self.addresses
        is_given = address in addresses.given
        scout = Scout(address, addresses.cluster_id, now_s, is_given, addresses.trust)
        self.io.dispatch(scout)
        return scout
