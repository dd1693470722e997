"""Measures the round trip to each member, from the messages that compare their clocks. No I/O.

A *link* is the connection to another replica. The measurements size the election timeout and the
data in flight (network_fit.py).

A link's round trip is the shortest of its last few samples, because a busy process or a lost packet
can only lengthen a sample. So the estimate falls at once, and rises within SAMPLES requests. None
of this is replicated, and Raft's safety depends on none of it.
"""

from collections import deque

from attrs import define, field

from ...raft import Raft, majority
from ..metrics.member_rows import MemberRow
from ..protocol.condition import Condition
from .member_clocks import MemberClocks

SAMPLES = 5
LOADED_BYTES = 64 * 1024
"""The bytes in flight above which a sample may measure this replica's own queue instead of the
distance."""


@define(eq=False)
class Network:
    """This replica's links, and the disks at their other ends."""

    raft: Raft
    clocks: MemberClocks
    _samples: dict[int, deque[int]] = field(factory=dict[int, deque[int]], init=False)
    """The newest round trips of each open link."""

    def link_opened(self, replica: int) -> None:
        """Start measuring a link from scratch, since the replica may have moved."""
        self._samples[replica] = deque(maxlen=SAMPLES)
        self.clocks.ask(replica)

    def link_closed(self, replica: int) -> None:
        """Forget the link's round trip."""
        self._samples.pop(replica, None)

    def answered(self, reply: Condition, now_ns: int) -> None:
        """Take the sample that a reply provides."""
        samples = self._samples.get(reply.source)
        sample_ns = now_ns - reply.asked_ns
        if samples is None or sample_ns <= 0:
            return
        # The reply may have queued behind bulk data, so do not let this sample raise the estimate.
        if self._is_loaded(reply.source):
            sample_ns = min([sample_ns, *samples])
        samples.append(sample_ns)

    def poll(self, *, paces_job: bool) -> None:
        """Take extra samples where they are needed.

        A new link is sampled until it has SAMPLES. All links are sampled while there is no leader,
        since elections may be failing because of outdated estimates, and while `paces_job` is true.
        That means that this leader runs a job, a long task in many entries, and spaces those
        entries by the round trip (job_batches.py).
        """
        for replica, samples in self._samples.items():
            if len(samples) < SAMPLES or not self.raft.leader_id or paces_job:
                self.clocks.ask(replica)

    def round_trip_ns(self, replica: int) -> int:
        """Return the round trip to a replica, or 0 if it is this one, or not measured."""
        return min(self._samples.get(replica, ()), default=0)

    def sync_ns(self, replica: int) -> int:
        """Return how long a replica's disk has lately taken to sync, or 0 if that is unknown."""
        if replica == self.raft.id:
            return self.clocks.sync_ns
        condition = self.clocks.known.get(replica)
        return condition.sync_ns if condition and replica in self._samples else 0

    @property
    def quorum_round_trip_ns(self) -> int:
        """How long a majority takes to answer this replica; 0 if it is alone, or reaches too few."""
        voters = self.raft.membership.voters
        others_needed = majority(len(voters)) - 1
        round_trips = sorted(self.round_trip_ns(id) for id in voters if self._samples.get(id))
        if not 0 < others_needed <= len(round_trips):
            return 0
        return round_trips[others_needed - 1]

    def rows(self) -> list[MemberRow]:
        """Return the measurements of all members, for the metrics."""
        linked = {self.raft.id, *self._samples}
        return [
            MemberRow(id, id in linked, self.round_trip_ns(id), self.sync_ns(id))
            for id in sorted(self.raft.membership.members)
        ]

    def _is_loaded(self, replica: int) -> bool:
        """Return whether this leader is sending the replica a snapshot (`outgoing`), or many
        entries."""
        progress = self.raft.progress.get(replica)
        if progress is None:
            return False
        return progress.outgoing is not None or progress.in_flight_bytes > LOADED_BYTES
