"""What a leader knows about one peer, and how much it may send to it.

            the peer accepts                the peer refuses
    PROBE ───────────────────► REPLICATE ───────────────► PROBE
      │                            ▲
      │ the peer needs entries     │ the peer has the
      │ that were discarded        │ snapshot
      └────────► SNAPSHOT ─────────┘

PROBE      one AppendEntries at a time, until the leader knows where the two logs agree.
REPLICATE  `next` runs ahead of the replies, up to a window of messages and bytes.
SNAPSHOT   the peer needs entries that were compacted away, so it is sent the leader's newest
           snapshot (snapshot_transfer.py). A leader without one asks the peer after each heartbeat
           reply whether it has one: an operator may have copied it there.

Each peer has two connections, or *flows*: a regular one, and a bulk flow for large transfers
(messages.py). A peer that is far behind gets its entries in order on the bulk flow. It gets none on
the regular flow until all of those are acknowledged, because the two flows must not overtake each
other.

A learner that is to become a voter catches up in rounds (thesis §4.2.1): a round ends when the
peer has what the leader had at its start. Once a round takes no longer than an election timeout,
the peer has caught up: losing the leader right after the promotion would cost no more than that.

The methods that keep track of the peer's signs of life have similar names:

    spoke, heard           record any reply, and a reply to a heartbeat
    is_heard, is_silent    tell whether the peer has replied lately
    hearing, was_heard     export and import these signs for the *fast path*, which replicates
                           without calling the core while nothing unusual happens (bulk_steps.py)

Invariant: match < next. `match` never decreases within a term (a peer acknowledges only what is
durable), unless the peer lost entries and says so.
"""

from collections import deque
from enum import Enum

from attrs import Factory, define

from .bulk_steps import PeerActivity, PeerState
from .snapshot_transfer import Outgoing, Stored


class ProgressState(Enum):
    """How the leader sends its log to a peer."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


@define
class Progress:
    """One peer, as seen by the leader of this term. `next` is the next index to send, and `match`
    the highest index that the peer is known to have."""

    next: int
    match: int = 0
    state: ProgressState = ProgressState.PROBE
    # PROBE: a probe is in flight; the next waits for its reply or for a heartbeat reply.
    probe_sent: bool = False
    # Whether a probe that carried entries on the bulk flow is still unanswered.
    bulk_probe_pending: bool = False
    # REPLICATE: (last index, bytes) of each AppendEntries that is unanswered.
    in_flight: deque[tuple[int, int]] = Factory(deque[tuple[int, int]])
    in_flight_bytes: int = 0
    # A journal read for this peer is in progress (Ready.fetch).
    fetching: bool = False
    # What is in flight went out on the bulk flow.
    bulk: bool = False
    # SNAPSHOT: the transfer in progress.
    outgoing: Outgoing | None = None
    # The peer has replied since the leader's last quorum check.
    active: bool = False
    # Whether the peer has replied in this term, and the ticks since its last reply.
    spoken: bool = False
    silent_ticks: int = 0
    # The peer lost entries or its disk, and does not count toward a quorum yet (repair.py).
    repairing: bool = False
    # During repair: the end of the log as last reported to the peer.
    told_end: int = 0
    # For a joining learner: the index that ends the current catch-up round, the round's duration so
    # far, and whether the previous round was fast enough.
    round_goal: int = 0
    round_ticks: int = 0
    caught_up: bool = False
    # The highest read round that this peer has confirmed. Such a round numbers a batch of queries
    # (`Heartbeat.round`), and has nothing to do with the catch-up rounds above.
    round: int = 0
    # A window for a snapshot or a catch-up that is wider than the configured one. The program
    # around the core may set it.
    bulk_window_bytes: int = 0
    # The heartbeats that the peer has answered while a probe or a bulk message is unanswered.
    quiet_heartbeats: int = 0
    # The ticks that have passed during a snapshot or a catch-up. `spoke` adds them, and
    # `count_heartbeat` takes away the whole heartbeat intervals among them.
    uncounted_ticks: int = 0

    def may_send(self, messages_max: int, bytes_max: int) -> bool:
        """Is there room for another AppendEntries?"""
        if self.state is ProgressState.SNAPSHOT or self.fetching:
            return False
        if self.state is ProgressState.PROBE:
            return not self.probe_sent
        if self.bulk:
            bytes_max = max(bytes_max, self.bulk_window_bytes)
        return len(self.in_flight) < messages_max and self.in_flight_bytes < bytes_max

    def sent(self, last: int, size: int) -> None:
        """Record a sent AppendEntries that ends at `last` and has `size` bytes of bodies."""
        if self.state is ProgressState.PROBE:
            self.probe_sent = True
            self.bulk_probe_pending = self.bulk
        elif last >= self.next:
            self.next = last + 1
            self.in_flight.append((last, size))
            self.in_flight_bytes += size

    def accepted(self, index: int) -> bool:
        """Record that the peer has all entries up to `index`, and return whether `match`
        advanced."""
        while self.in_flight and self.in_flight[0][0] <= index:
            self._pop_in_flight()
        advanced = index > self.match
        self.match = max(self.match, index)
        self.next = max(self.next, self.match + 1)
        # News of the peer's log, or the answer to the current probe, shows where the logs agree.
        shows_agreement = advanced or index == self.next - 1
        if self.state is not ProgressState.REPLICATE and shows_agreement:
            self._enter(ProgressState.REPLICATE)
            self.next = self.match + 1
        return advanced

    def refused(self, index: int, retry: int) -> bool:
        """Record that the peer refused prev_index `index`. The logs may still agree at `retry`.

        Returns False if the refusal is stale: an answer to a message that a later one overtook.
        """
        if index <= self.match or self.state is ProgressState.SNAPSHOT:
            return False
        if index >= self.next:
            return False  # The refused message was sent before `next` last went back.
        if self.state is ProgressState.PROBE and index != self.next - 1:
            return False  # It does not answer the current probe.
        self._enter(ProgressState.PROBE)
        # Step back by at least one entry, and as far as the peer's hint, but not below `match`.
        self.next = max(min(index, retry + 1), self.match + 1)
        return True

    def keeps_up(self, last: int) -> bool:
        """Return whether the peer was sent all entries up to `last` on the regular flow, with no
        gap."""
        return (
            self.state is ProgressState.REPLICATE
            and self.next == last + 1
            and not self.bulk
            and not self.fetching
        )

    def export_state(self) -> PeerState:
        """The state from which a fast-path run starts (bulk_steps.py)."""
        return PeerState(self.match, self.next, self.round, tuple(self.in_flight))

    def hearing(self) -> PeerActivity:
        """The peer's activity, which the fast path also tracks for lagging peers."""
        return PeerActivity(self.active, self.spoken, self.silent_ticks)

    def import_state(self, state: PeerState) -> None:
        """Adopt the state in which a fast-path run ended (bulk_steps.py)."""
        self.match, self.next, self.round = state.match, state.next, state.round
        self.in_flight = deque(state.in_flight)
        self.in_flight_bytes = sum(size for _, size in state.in_flight)

    def was_heard(self, activity: PeerActivity) -> None:
        """Adopt the peer's activity from a fast-path run."""
        self.active, self.spoken, self.silent_ticks = (
            activity.active,
            activity.spoken,
            activity.silent_ticks,
        )

    def probes_match(self, index: int) -> bool:
        """Return whether `index` is both what the peer has acknowledged and what it is being asked
        about.

        A peer that refuses this index has lost entries without noticing.
        """
        return self.state is ProgressState.PROBE and index == self.match == self.next - 1

    def lost_down_to(self, index: int) -> None:
        """Record that the peer has lost entries, and has at most those up to `index`."""
        self.match = min(self.match, index)

    def count_heartbeat(self, heartbeat_ticks: int) -> bool:
        """Return whether this answer to a heartbeat counts toward suspecting a loss.

        Every read sends a heartbeat too. So during a snapshot or a catch-up, only one answer counts
        in each interval. Otherwise a stream of queries would make every large message seem lost.
        """
        if not self._is_sending_bulk:
            return True
        intervals, self.uncounted_ticks = divmod(self.uncounted_ticks, heartbeat_ticks)
        return intervals > 0

    def heard(self, grace_heartbeats: int = 0) -> None:
        """Record the peer's answer to a heartbeat, and allow one more message, since earlier ones
        may be lost.

        Otherwise a lost probe would stop replication to this peer forever. But a probe, or what is
        on the bulk flow, may only be slow, and repeating it would clog the link. So such a message
        counts as lost only after the peer has answered `grace_heartbeats` more heartbeats.
        """
        may_be_slow = self.probe_sent or (self.bulk and bool(self.in_flight))
        if may_be_slow and self.quiet_heartbeats < grace_heartbeats:
            self.quiet_heartbeats += 1
            return
        self.quiet_heartbeats = 0
        self.probe_sent = False
        if self.in_flight:
            self._pop_in_flight()
        if self.outgoing is not None:
            self.outgoing.heard(grace_heartbeats)

    def spoke(self) -> None:
        """Record any reply in this term."""
        self.active = self.spoken = True
        if self._is_sending_bulk:
            self.uncounted_ticks += self.silent_ticks
        self.silent_ticks = 0

    def is_heard(self, ticks_max: int) -> bool:
        """Return whether the peer has answered within the last `ticks_max` ticks."""
        return self.spoken and self.silent_ticks < ticks_max

    def is_silent(self, ticks_max: int) -> bool:
        """Return whether the peer has been silent for `ticks_max` ticks. A new peer gets the same
        grace period."""
        return self.silent_ticks >= ticks_max

    def tick(self) -> None:
        """Count one tick."""
        self.silent_ticks += 1

    def tick_round(self, last: int, ticks_max: int) -> None:
        """Advance a joining learner's catch-up round; the leader's log ends at `last`."""
        if not self.round_goal:
            self.round_goal = last
            return
        self.round_ticks += 1
        if self.match >= self.round_goal:
            self.caught_up = self.round_ticks <= ticks_max
            self.round_goal, self.round_ticks = last, 0
        elif self.round_ticks > ticks_max:
            self.caught_up = False

    def needs_snapshot(self, stored: Stored | None) -> None:
        """Switch to sending a snapshot, because the next entry that the peer needs was compacted
        away."""
        self._enter(ProgressState.SNAPSHOT)
        self.outgoing = None if stored is None else Outgoing(stored)

    @property
    def _is_sending_bulk(self) -> bool:
        has_unanswered = self.probe_sent or bool(self.in_flight)
        return self.outgoing is not None or (self.bulk and has_unanswered)

    def _pop_in_flight(self) -> None:
        _, size = self.in_flight.popleft()
        self.in_flight_bytes -= size
        self.quiet_heartbeats = 0

    def _enter(self, state: ProgressState) -> None:
        self.state = state
        self.outgoing = None
        self.probe_sent = False
        self.in_flight.clear()
        self.in_flight_bytes = 0
        self.bulk_probe_pending = False
        self.bulk_window_bytes = 0
        self.quiet_heartbeats = 0
