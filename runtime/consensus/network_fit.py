"""Adapts timeouts and limits on data in flight to the measured round trips, and publishes those
measurements as metrics.

network.py measures the round trips. This file passes them on to the components that depend on them,
several times a second. A *window* is how much a leader may send to a peer without an
acknowledgement.
"""

from attrs import define

from ...raft import Raft
from ...shm import Counters
from ..metrics.member_rows import write_rows
from ..replica.config import NS_PER_MS
from .admission.ingress import Ingress
from .leadership.election_timeout import ElectionTimeout
from .leadership.logic_lag import LagHandover
from .network import Network
from .state_repair import StateRepair
from .stragglers import SnapshotProgress
from .windows import Windows


@define(eq=False)
class NetworkFit:
    """The timeouts and windows of a replica that has peers."""

    raft: Raft
    network: Network
    election_timeout: ElectionTimeout
    lag_handover: LagHandover
    windows: Windows
    ingress: Ingress
    repair: StateRepair
    snapshot_progress: SnapshotProgress
    counters: Counters

    def poll(self, now_ns: int, *, paces_job: bool) -> None:
        """Take new measurements, and adjust everything that depends on them. `paces_job` says
        whether this replica is proposing a job's batches, which are spaced by the round trip
        (job_batches.py)."""
        self.network.poll(paces_job=paces_job)
        self.election_timeout.poll(now_ns)
        self.lag_handover.fit(self.election_timeout.current_ms * NS_PER_MS)
        self.windows.poll()
        self.ingress.fit(self.network.quorum_round_trip_ns)
        write_rows(self.counters.words["members"], self.network.rows())
        self.counters.counters["election_timeout_ms"].set(self.election_timeout.current_ms)
        progress = self.repair.snapshot_progress or self.raft.snapshot_progress
        self.snapshot_progress.poll(now_ns, *progress)
