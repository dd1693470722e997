"""The operator of a cluster that cannot commit or elect a leader is told which replicas are missing
and what to do."""

from typing import Any

from raft_cluster import Cluster
from raft_samples import ELECTION_TICKS

from leftfold.runtime.consensus.standstill import REMEDY, STANDSTILL_NS, Standstill

EVERYBODY = frozenset({1, 2, 3})


class Operator:
    """The reports of each replica to its operator."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.told: dict[int, list[str]] = {id: [] for id in cluster.replicas}
        self.watching: dict[int, Standstill] = {}
        self.now_ns = 0

    def wait(self, *ids: int, times: int = 12) -> None:
        """Let this many tenths of the waiting time pass while these replicas run."""
        for _ in range(times):
            self.cluster.live(ids, ELECTION_TICKS)
            self.now_ns += STANDSTILL_NS // 10
            for id in ids:
                raft = self.cluster.raft(id)
                watching = self.watching.get(id)
                if watching is None or watching.raft is not raft:
                    told = self.told[id]
                    watching = self.watching[id] = Standstill(
                        raft, lambda facts, to=told: self._take(facts, to)
                    )
                watching.poll(self.now_ns)

    @staticmethod
    def _take(facts: dict[str, Any], to: list[str]) -> None:
        to.append(facts["warning"])


def test_after_two_of_three_disks_were_emptied_the_report_names_them_and_a_remedy() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.live(EVERYBODY, 3)
    operator = Operator(cluster)
    operator.wait(1, 2, 3)
    assert operator.told == {1: [], 2: [], 3: []}, "an idle cluster"

    cluster.empty(2)
    cluster.empty(3)
    operator.wait(1, 2, 3, times=30)

    remedy = REMEDY.format("1, 2, 3")
    lost = "has lost its data"
    assert operator.told[1] == [
        f"Nothing can be committed: replica 2 {lost}, replica 3 {lost}. {remedy}"
    ]
    for id in (2, 3):
        [said] = operator.told[id]
        assert said.startswith("This replica started with an empty disk")
        assert said.endswith(f"replica 1, can commit without it. {remedy}")


def test_a_leader_without_a_majority_names_the_silent_replicas_until_it_commits_again() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.live(EVERYBODY, 3)
    operator = Operator(cluster)
    cluster.empty(2)
    operator.wait(1, 2, times=20)
    [said] = operator.told[1]
    assert "replica 2 has lost its data, replica 3 is not responding." in said

    operator.wait(1, 2, 3, times=20)
    assert len(operator.told[1]) == 1 and len(operator.told[2]) == 1 and not operator.told[3]


def test_a_replica_without_a_leader_reports_that() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.live(EVERYBODY, 3)
    operator = Operator(cluster)
    operator.wait(3, times=30)
    assert operator.told[3] == [f"No leader is known here. {REMEDY.format('1, 2, 3')}"]


def test_a_replica_that_has_just_started_reports_nothing() -> None:
    """It had committed nothing that its disk knows of, and no leader has called it yet."""
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.crash(3)
    cluster.restart(3)
    raft, told = cluster.raft(3), list[dict[str, Any]]()
    assert (raft.commit, raft.leader_id) == (0, 0) and raft.log.last

    Standstill(raft, told.append).poll(STANDSTILL_NS * 1000)

    assert not told
