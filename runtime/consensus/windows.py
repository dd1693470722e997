"""Sizes a leader's *windows*: how much it may send to a peer before it gets an acknowledgement. No
I/O.

A link with a long round trip needs a larger window than a short one to carry the same rate.

New entries get an allowance for each millisecond of the round trip, on top of the limits that suit
one machine. How much of that allowance is used depends on the clients' load.

A snapshot or a catch-up would use any allowance at once, and fill the queues that heartbeats and
commands pass through. So its window follows the rate at which the peer acknowledges.
"""

from attrs import define, evolve, field, frozen

from ...raft import Config, Raft
from .._native import lib
from ..replica.config import KIB, NS_PER_MS, TransportLimits
from .network import Network

BYTES_PER_MS = 128 * KIB
"""What a link of about one gigabit per second carries."""
ENTRIES_PER_MS = 8
"""The allowance of entries per millisecond. A leader proposes an entry after each sync, and a fast
disk syncs this often."""
ENTRIES_MAX: int = lib.LEADER_FLIGHTS
GAIN = 2
"""A bulk transfer's window is this multiple of what the last round trip has delivered. The window
therefore doubles until the link is full. From then on, at most one round trip's worth of data waits
in queues."""


@frozen
class Allowance:
    """An amount of entries that may be on their way."""

    entries: int
    body_bytes: int

    def widened(self, round_trip_ns: int, limits: TransportLimits) -> Allowance:
        """Add what travels during a round trip, as far as the peer's ring can take it at once."""
        round_trip_ms = round_trip_ns // NS_PER_MS
        entries = self.entries + round_trip_ms * ENTRIES_PER_MS
        body_bytes = self.body_bytes + round_trip_ms * BYTES_PER_MS
        bytes_max = max(self.body_bytes, limits.receive_bytes)
        return Allowance(min(entries, ENTRIES_MAX), min(body_bytes, bytes_max))


@define
class BulkWindow:
    """How many bytes a bulk transfer should have in flight."""

    bytes_max: int
    size_bytes: int = field(default=0, init=False)
    """0 until a round trip has been observed."""
    _since_ns: int = field(default=0, init=False)
    _delivered_bytes: int = field(default=0, init=False)

    def delivered(self, count_bytes: int, now_ns: int, round_trip_ns: int) -> None:
        """Count bytes that have arrived, and resize the window once in each round trip."""
        if not self._since_ns:
            self._since_ns = now_ns
            return
        self._delivered_bytes += count_bytes
        elapsed_ns = now_ns - self._since_ns
        if elapsed_ns > round_trip_ns:
            per_round_trip_bytes = self._delivered_bytes * round_trip_ns // elapsed_ns
            self.size_bytes = min(GAIN * per_round_trip_bytes, self.bytes_max)
            self._since_ns = now_ns
            self._delivered_bytes = 0


@define(eq=False)
class Windows:
    """Keeps Raft's limits in step with the network."""

    raft: Raft
    network: Network
    limits: TransportLimits
    tick_ns: int
    _smallest: Config = field(init=False)
    """Raft's limits for a round trip of zero."""
    _bulk: dict[int, BulkWindow] = field(factory=dict[int, BulkWindow], init=False)

    def __attrs_post_init__(self) -> None:
        self._smallest = self.raft.config

    def poll(self) -> None:
        """Fit the windows of new entries to the farthest member."""
        smallest = self._smallest
        members = self.raft.membership.members
        round_trip_ns = max(map(self.network.round_trip_ns, members), default=0)
        nearby = Allowance(smallest.appends_in_flight_max, smallest.entries_in_flight_bytes_max)
        allowance = nearby.widened(round_trip_ns, self.limits)
        config = evolve(
            self.raft.config,
            appends_in_flight_max=allowance.entries,
            entries_in_flight_bytes_max=allowance.body_bytes,
            round_trip_ticks=round_trip_ns // self.tick_ns,
        )
        self.raft.retune(config)
        for peer in self._bulk.keys() - self.raft.progress.keys():
            del self._bulk[peer]

    def bulk_bytes_in_flight(self, peer: int) -> int:
        """Return how much of a snapshot or a catch-up a peer has yet to acknowledge."""
        progress = self.raft.progress.get(peer)
        if progress is None:
            return 0
        if progress.outgoing is not None:  # A snapshot is being sent.
            return progress.outgoing.next - progress.outgoing.acknowledged
        return progress.in_flight_bytes if progress.bulk else 0

    def acknowledged(self, peer: int, bytes_before: int, now_ns: int) -> None:
        """Resize a peer's window after an acknowledgement. `bytes_before` were in flight before
        it."""
        progress = self.raft.progress.get(peer)
        count_bytes = bytes_before - self.bulk_bytes_in_flight(peer)
        if progress is None or count_bytes <= 0:
            return
        window = self._bulk.setdefault(peer, BulkWindow(self._smallest.chunks_undurable_bytes_max))
        exchange_ns = self.network.round_trip_ns(peer) + self.network.sync_ns(peer)
        window.delivered(count_bytes, now_ns, exchange_ns)
        progress.bulk_window_bytes = window.size_bytes
