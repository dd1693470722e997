"""The operator of a cluster that cannot commit or elect a leader is told which replicas are missing
and what to do."""

from typing import Any

from simulated_raft.cluster import SimulatedCluster
from simulated_raft.samples import ELECTION_TICKS

from leftfold.runtime.consensus.standstill import REMEDY, STANDSTILL_NS, Standstill

EVERYBODY = frozenset({1, 2, 3})


class Operator:
    """The reports of each replica to its operator."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.warnings: dict[int, list[str]] = {id: [] for id in cluster.replicas}
        self.monitors: dict[int, Standstill] = {}
        self.now_ns = 0

    def wait(self, *ids: int, times: int = 12) -> None:
        """Run these replicas for `times` tenths of STANDSTILL_NS."""
        for _ in range(times):
            self.cluster.run_for(ids, ELECTION_TICKS)
            self.now_ns += STANDSTILL_NS // 10
            for id in ids:
                raft = self.cluster.raft(id)
                monitor = self.monitors.get(id)
                if monitor is None or monitor.raft is not raft:
                    warnings = self.warnings[id]
                    monitor = self.monitors[id] = Standstill(
                        raft, lambda fields, to=warnings: self._take(fields, to)
                    )
                monitor.poll(self.now_ns)

    @staticmethod
    def _take(fields: dict[str, Any], to: list[str]) -> None:
        to.append(fields["warning"])


def test_after_two_of_three_disks_were_emptied_the_report_names_them_and_a_remedy() -> None:
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.run_for(EVERYBODY, 3)
    operator = Operator(cluster)
    operator.wait(1, 2, 3)
    assert operator.warnings == {1: [], 2: [], 3: []}, "an idle cluster"

    cluster.empty(2)
    cluster.empty(3)
    operator.wait(1, 2, 3, times=30)

    remedy = REMEDY.format("1, 2, 3")
    lost = "has lost its data"
    assert operator.warnings[1] == [
        f"Nothing can be committed: replica 2 {lost}, replica 3 {lost}. {remedy}"
    ]
    for id in (2, 3):
        [warning] = operator.warnings[id]
        assert warning.startswith("This replica started with an empty disk")
        assert warning.endswith(f"replica 1, has reached a majority of the other voters. {remedy}")


def test_a_leader_without_a_majority_names_the_silent_replicas_until_it_commits_again() -> None:
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.run_for(EVERYBODY, 3)
    operator = Operator(cluster)
    cluster.empty(2)
    operator.wait(1, 2, times=20)
    [warning] = operator.warnings[1]
    assert "replica 2 has lost its data, replica 3 is not responding." in warning

    operator.wait(1, 2, 3, times=20)
    assert (
        len(operator.warnings[1]) == 1
        and len(operator.warnings[2]) == 1
        and not operator.warnings[3]
    )


def test_a_replica_reports_that_it_has_no_leader() -> None:
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.run_for(EVERYBODY, 3)
    operator = Operator(cluster)
    operator.wait(3, times=30)
    assert operator.warnings[3] == [f"No leader is known here. {REMEDY.format('1, 2, 3')}"]


def test_a_replica_that_has_just_started_reports_nothing() -> None:
    """Its disk records no commit, and it has not heard from a leader yet."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    cluster.crash(3)
    cluster.restart(3)
    raft, warnings = cluster.raft(3), list[dict[str, Any]]()
    assert (raft.commit, raft.leader_id) == (0, 0) and raft.log.last

    Standstill(raft, warnings.append).poll(STANDSTILL_NS * 1000)

    assert not warnings
