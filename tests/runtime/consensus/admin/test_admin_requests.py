"""The operator is told a new member's id once no other replica can get the same one."""

import json
from types import SimpleNamespace
from typing import Any

from simulated_raft.cluster import SimulatedCluster

from leftfold.raft import Refused, Role
from leftfold.runtime.consensus.admin.admin_requests import AdminRequests
from leftfold.runtime.protocol import slots


class Operator:
    """Sends requests to one replica of a simulated cluster, and records the answers."""

    def __init__(self, cluster: SimulatedCluster, id: int) -> None:
        self.cluster, self.id = cluster, id
        self.answers: list[Any] = []
        ignored: Any = None
        self.requests = AdminRequests(
            ignored,
            cluster.raft(id),
            ignored,
            SimpleNamespace(fed=0),
            SimpleNamespace(addresses=dict, leader_serves=""),
            ignored,
            ignored,
            ignored,
            ignored,
            self,
            ignored,
        )

    def answer(self, control: slots.Control, index: int, fields: dict[str, Any]) -> None:
        self.answers.append(fields["id"])

    def refuse(self, control: slots.Control, index: int, reason: str) -> None:
        self.answers.append(Refused(reason))

    def add(self, address: str) -> None:
        body = json.dumps({"operation": "add", "address": address}).encode()
        self.requests.members(slots.Control(slots.CONTROL_MEMBERS, bytes(16), 1, body))
        self.cluster.drain(self.id)


def test_a_deposed_leader_does_not_report_an_id_that_its_successor_assigns_again() -> None:
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    deposed, next_ = Operator(cluster, 1), Operator(cluster, 2)
    deposed.add("127.0.0.1:1")
    cluster.settle(frozenset({1}))
    deposed.requests.answer_added()
    assert deposed.answers == []

    cluster.elect(2, frozenset({2, 3}))
    next_.add("127.0.0.1:2")
    cluster.run_for({1, 2, 3}, 5)
    for operator in (deposed, next_):
        operator.requests.answer_added()

    assert cluster.raft(1).role is Role.FOLLOWER and next_.answers == [4]
    [refused] = deposed.answers
    assert isinstance(refused, Refused) and "Replica 4 was not added" in refused.sentence


def test_the_id_is_reported_even_if_the_leader_changes_before_the_member_is_committed() -> None:
    """The next leader has the entry, and commits it."""
    cluster = SimulatedCluster(3)
    cluster.elect(1)
    operator = Operator(cluster, 1)
    operator.add("127.0.0.1:1")
    for message in [sent for sent in cluster.wire if sent.target == 2]:
        cluster.deliver(message)
    cluster.wire.clear()
    cluster.sync(2)
    cluster.elect(2, frozenset({2, 3}))
    operator.requests.answer_added()
    assert operator.answers == []

    cluster.run_for({1, 2, 3}, 5)
    operator.requests.answer_added()

    assert cluster.leader == 2 and operator.answers == [4]
