"""A member that is down still has its copies of deleted data, and the leader says so."""

from types import SimpleNamespace

import pytest
from people import Person
from simulated_cluster import SECOND, Cluster

from leftfold.tools.metrics import prometheus
from leftfold.tools.replicas.oldest_copies import forgetting_lines


@pytest.mark.long
def test_status_and_metrics_name_an_absent_member_that_holds_forgetting_back(monkeypatch):
    def forgetting(replica):
        return cluster.control(replica, "status")["forgetting"]

    with Cluster("people:app", forget_after_s=3) as cluster:
        leader, absent = cluster.leader(), cluster.followers()[0]
        cluster.ask("a", Person.register("a"))
        absent.kill()
        cluster.run(5)

        text = "\n".join(forgetting_lines(forgetting(leader)))
        assert f"OVERDUE, held back by: absent member (replica {absent.id})" in text
        monkeypatch.setattr(
            prometheus, "time", SimpleNamespace(time=lambda: leader.wall_ns() / SECOND)
        )
        reading = SimpleNamespace(
            directory=leader.directory, counter=lambda process, name: leader.counter(name, process)
        )
        (age,), (limit,) = (family.samples for family in prometheus._oldest_copies(reading))
        assert age.labels == limit.labels == {"kept_by": "absent member"}
        assert age.value > limit.value == 3

        absent.start()
        cluster.wait_until_ready(absent)
        cluster.run(3)
        assert [forgetting(replica)["overdue"] for replica in (leader, absent)] == [False, False]
