"""While clients overload the leader, timers and exports keep up, and an import goes on in order."""

import asyncio
import json
from functools import partial
from types import SimpleNamespace
from unittest import mock

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.services import service

from leftfold.actors.system_messages.system_requests import ImportMessage
from leftfold.runtime.client import throttled_pipeline
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.importer import Importer
from leftfold.runtime.streams.json_lines import JsonLines
from leftfold.runtime.streams.line_source import LineSource
from leftfold.runtime.streams.records import EventRecords, MessageReader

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

class Ledger(Actor[int]):
    lines: list[int] = []

    @command
    def enter(self, line: int) -> None:
        spend(20_000_000)
        self.lines.append(line)

    @query
    def entered(self) -> list[int]:
        return self.lines

class Report(Actor[int]):
    writes: int = 0

    @command
    def plan(self, period_s: int) -> None:
        self.context.schedule(Report.tick(), every=timedelta(seconds=period_s), catch_up=False)

    @timer
    def tick(self) -> None:
        self.write()

    @command
    def write(self) -> None:
        spend(400_000_000)
        self.writes += 1

    @command
    def write_all(self) -> None:
        self.context.for_each(Report.write())

    @query
    def written(self) -> int:
        return sum(report.writes for report in Report.find())

app = App(actors=[Show, Ledger, Report])
""")
HOLDS_PER_S = 1000 / 6
LINES = 50


def overload(cluster):
    for client in [cluster.open_client() for _ in range(10)]:
        cluster.spawn(client.ask_many([(0, APP.Show.hold())] * 200))


def test_timers_and_an_export_stay_less_than_a_second_behind(tmp_path):
    path = tmp_path / "events.jsonl"

    def exporter(client):
        return Exporter(client, JsonLines(str(path), ""), EventRecords(APP.app, None), "all")

    with Cluster(APP, size=1) as cluster, service(cluster, exporter):
        overload(cluster)
        cluster.run(4)
        holds, expired = cluster.query(0, APP.Show.counts())

        assert cluster.leader().counter("overloaded_s") >= 3
        assert holds > 0.9 * 4 * HOLDS_PER_S
        assert holds - expired < HOLDS_PER_S
        assert holds - path.read_bytes().count(b"\n") < HOLDS_PER_S


@pytest.mark.long
@pytest.mark.parametrize("source", ["ticks", "a job"])
def test_dear_ticks_and_jobs_take_about_half_of_the_time(source):
    with Cluster(APP, size=1) as cluster:
        plans = [(key, APP.Report.plan(1 if source == "ticks" else 3600)) for key in range(80)]
        cluster.complete(cluster.open_client().ask_many(plans))
        if source == "a job":
            cluster.ask(0, APP.Report.write_all())
        lines = [(0, APP.Ledger.enter(0))] * 2000
        cluster.spawn(cluster.open_client(deadline_s=600).ask_many(lines))

        def spent_s():
            cluster.run(10)
            written = cluster.query(0, APP.Report.written())
            return 0.4 * written, 0.02 * len(cluster.query(0, APP.Ledger.entered()))

        before, after = spent_s(), spent_s()
        assert after[0] - before[0] == pytest.approx(after[1] - before[1], rel=0.3)


def entry(line):
    return json.dumps({"key": 0, "message": "Ledger.enter", "fields": {"line": line}})


def lines_entered_by(work):
    """Run a service whose requests miss their deadlines. It must not take that for an outage."""
    reports = []

    def build(client):
        client.report = client._outage.report = lambda _, text: reports.append(text)
        return SimpleNamespace(run=partial(work, client))

    errors = mock.Mock(wraps=throttled_pipeline.overloaded)
    with Cluster(APP, size=1) as cluster:
        overload(cluster)
        cluster.run(0.5)
        with (
            mock.patch.object(throttled_pipeline, "overloaded", errors),
            service(cluster, build, deadline_s=2) as running,
        ):
            cluster.complete(running.task)

        assert reports == []
        assert errors.called
        return cluster.query(0, APP.Ledger.entered())


@pytest.mark.long
def test_an_import_applies_each_message_once_and_in_order(tmp_path):
    path = tmp_path / "lines.jsonl"
    path.write_text("".join(f"{entry(line)}\n" for line in range(LINES)))

    def work(client):
        source, read = LineSource(str(path)), MessageReader(APP.app)
        return Importer(client, source, read, "lines", once=True).run()

    assert lines_entered_by(work) == [*range(LINES)]


@pytest.mark.long
def test_a_service_sends_its_overloaded_requests_again():
    read = MessageReader(APP.app)
    requests = [
        ImportMessage(f"source-{line}", "", "1", 0, *read(entry(line).encode()))
        for line in range(LINES)
    ]

    async def work(client):
        await asyncio.gather(*map(client.ask, requests))

    assert sorted(lines_entered_by(work)) == [*range(LINES)]
