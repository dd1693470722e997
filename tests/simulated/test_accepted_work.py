"""While clients overload the leader, the timers and the events of their commands keep up."""

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.services import service

from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.json_lines import JsonLines
from leftfold.runtime.streams.records import EventRecords

pytestmark = pytest.mark.campaign
APP = build_of("""
from datetime import timedelta
from leftfold import Actor, App, command, event, query, timer
from simulated_cluster.costs import spend

@event
class Held:
    terms: str

class Show(Actor[int]):
    holds: int = 0
    expired: int = 0

    @command
    def hold(self) -> None:
        spend(4_000_000)
        self.holds += 1
        self.context.emit(Held("x" * 10_000))
        self.context.set_timer(Show.expire(), after=timedelta(seconds=0.1))

    @timer
    def expire(self) -> None:
        spend(2_000_000)
        self.expired += 1

    @query
    def counts(self) -> tuple[int, int]:
        return self.holds, self.expired

app = App(actors=[Show])
""")
HOLDS_PER_S = 1000 / 6


def test_timers_and_an_export_stay_less_than_a_second_behind(tmp_path):
    path = tmp_path / "events.jsonl"

    def exporter(client):
        return Exporter(client, JsonLines(str(path), ""), EventRecords(APP.app, None), "all")

    with Cluster(APP, size=1) as cluster, service(cluster, exporter):
        for client in [cluster.open_client() for _ in range(10)]:
            cluster.spawn(client.ask_many([(0, APP.Show.hold())] * 200))
        cluster.run(4)
        holds, expired = cluster.query(0, APP.Show.counts())

        assert cluster.leader().counter("overloaded_s") >= 3
        assert holds > 0.9 * 4 * HOLDS_PER_S
        assert holds - expired < HOLDS_PER_S
        assert holds - path.read_bytes().count(b"\n") < HOLDS_PER_S
