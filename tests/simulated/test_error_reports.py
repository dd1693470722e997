"""An error tracker hears of a failure once, although every replica runs it and a restart replays it."""

import pytest
from simulated_cluster import Cluster, build_of

from leftfold import ActorFailed
from leftfold.runtime.error_log import ErrorLog

FAULTY = """
from leftfold import Actor, App, command, query, timer

class Fuse(Actor[str]):
    @command
    def blow(self, label: str) -> None:
        raise ValueError(label)

    @query
    def test(self, label: str) -> None:
        raise ValueError(label)

    @command
    def light(self, label: str) -> None:
        self.context.set_timer(Fuse.burn(label), after_ns=1)

    @timer
    def burn(self, label: str) -> None:
        raise ValueError(label)

app = App(actors=[Fuse], strict_releases=True)
"""


@pytest.mark.campaign
def test_each_failure_is_reported_once_through_failovers_and_replays(monkeypatch):
    build, reported, expected = build_of(FAULTY), [], []
    monkeypatch.setattr(ErrorLog, "add", lambda _, report: reported.append(report.message))

    def fail(when):
        labels = [f"{kind} {when}" for kind in ("timer", "query", "command")]
        expected.extend(labels)
        cluster.ask(when, build.Fuse.light(labels[0]))
        with pytest.raises(ActorFailed):
            cluster.query(when, build.Fuse.test(labels[1]))
        with pytest.raises(ActorFailed):
            cluster.ask(when, build.Fuse.blow(labels[2]))
        cluster.run(1)
        assert sorted(reported) == sorted(expected)

    with Cluster(build) as cluster:
        fail("at first")
        first = cluster.leader()
        first.cut_power()
        fail("after a failover")
        first.start()
        cluster.converge()
        cluster.transfer(first)
        fail("after catching up")
        for replica in cluster:
            replica.cut_power()
        for replica in cluster:
            replica.start()
        fail("after a replay")
