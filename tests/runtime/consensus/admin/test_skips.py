"""A command of an earlier term is skipped only if every replica confirms that it has not finished
it: a former leader may have answered it."""

import signal
from types import SimpleNamespace
from typing import Any

import pytest
from simulated_raft.cluster import SimulatedCluster

from leftfold.runtime.consensus.admin.skips import STOPPED_NS, Skips
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.acknowledged import Acknowledged


class StuckReplica:
    """A replica of a simulated cluster whose logic is stuck in the first command of an entry."""

    def __init__(self, cluster: SimulatedCluster, id: int, index: int) -> None:
        self.index = index
        self.answers: list[Any] = []
        self.proposed: list[bytes] = []
        raft = cluster.raft(id)
        # The simulation applies whatever is committed, which a stuck logic process does not.
        stuck_raft: Any = SimpleNamespace(
            id=id,
            role=raft.role,
            term=raft.term,
            log=raft.log,
            membership=raft.membership,
            applied_index=index - 1,
        )
        feed = SimpleNamespace(fed=index, feedable=raft.log.last + 1)
        running = SimpleNamespace(running=lambda: (index, 0), applying=lambda: True)
        self.skips = Skips(stuck_raft, feed, self, self.answers.append, running, Acknowledged(), {})

    def answer(self, control: slots.Control, index: int, fields: dict[str, Any]) -> None:
        self.answers.append(fields)

    def refuse(self, control: slots.Control, index: int, reason: str) -> None:
        self.answers.append(reason)

    def propose(self, body: bytes) -> int:
        self.proposed.append(body)
        return self.skips.feed.feedable

    def skip(self, checked: list[int]) -> Any:
        """The answer to `leftfold skip`, which has reached these replicas."""
        request = {"operation": "skip", "index": self.index, "ordinal": 0, "checked": checked}
        self.skips.take(slots.Control(slots.CONTROL_SKIP, bytes(16), 1, b""), request)
        for step in (1, 2, 3):
            self.skips.poll(step * STOPPED_NS, self.propose)
        return self.answers.pop()


@pytest.fixture
def signals(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The signals for the logic process, which does not exist here."""
    sent: list[int] = []
    monkeypatch.setattr(Skips, "_signal", lambda _, number: sent.append(number))
    return sent


def cluster_with_command() -> tuple[SimulatedCluster, int]:
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    index = cluster.propose(1, b"never ends")
    assert index is not None
    cluster.settle()
    return cluster, index


def test_a_command_of_an_earlier_term_is_refused_until_every_replica_is_reached(signals) -> None:
    cluster, index = cluster_with_command()
    cluster.elect(2, frozenset({2, 3}))
    leader = StuckReplica(cluster, 2, index)

    assert leader.skip(checked=[2, 3]) == (
        "The command is from an earlier term, and replica 1, which cannot be reached, may have "
        "answered it: start that replica, and try again."
    )
    assert not leader.proposed and not signals

    assert leader.skip(checked=[1, 2, 3]) == {"index": cluster.raft(2).log.last + 1}
    assert leader.proposed == [slots.pack_skip_body(index, 0)] and signals == [signal.SIGSTOP]


def test_a_command_of_the_current_term_is_skipped_while_a_replica_is_down(signals) -> None:
    cluster, index = cluster_with_command()
    leader = StuckReplica(cluster, 1, index)

    assert leader.skip(checked=[1, 2]) == {"index": index + 1}
    assert leader.proposed == [slots.pack_skip_body(index, 0)] and signals == [signal.SIGSTOP]
