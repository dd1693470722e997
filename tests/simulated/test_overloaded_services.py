"""An importer, a worker and an exporter lose and repeat nothing while calls fail early, through a
failover and a rollback."""

import json
from collections import Counter
from contextlib import ExitStack

import pytest
from simulated_cluster import MS, Cluster, build_of, crowd
from simulated_cluster.services import service

from leftfold.runtime.client.throttled_pipeline import ThrottledPipeline
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.importer import Importer
from leftfold.runtime.streams.json_lines import JsonLines
from leftfold.runtime.streams.line_source import LineSource
from leftfold.runtime.streams.records import EventRecords, MessageReader
from leftfold.runtime.worker.process import Worker

LINES, MAILS = 60, 300
POST = """
from leftfold import Effect, GaveUp, effect, event, on_result

@event
class Entered:
    line: int

@effect
class Mail(Effect[int]):
    number: int

class Post(Actor[int]):
    results: list[int] = []

    @command
    def enter(self, line: int) -> None:
        spend(30_000_000)
        self.context.emit(Entered(line))

    @command
    def send(self, count: int) -> None:
        for number in range(count):
            self.context.start(Mail(number))

    @on_result
    def sent(self, mail: Mail, result: int | GaveUp) -> None:
        spend(30_000_000)
        self.results.append(result)

    @query
    def delivered(self) -> list[int]:
        return self.results

app = App(actors=[Desk, Post])
"""
SOURCE = crowd.SOURCE.replace("app = App(actors=[Desk])", POST)
BUILD = build_of(SOURCE)


@pytest.fixture
def early_failures(monkeypatch):
    """Their number, by the kind of session."""
    counts, shed = Counter(), ThrottledPipeline._shed

    def spy(session, backlog, now_s):
        waiting = [request for request in backlog if not request.settled]
        shed(session, backlog, now_s)
        counts.update(session.kind for request in waiting if request.settled)

    monkeypatch.setattr(ThrottledPipeline, "_shed", spy)
    return counts


@pytest.mark.long
def test_services_outlast_a_peak_with_a_failover_and_a_rollback(tmp_path, early_failures):
    source, target, mailed = tmp_path / "in.jsonl", tmp_path / "out.jsonl", []
    lines = ({"key": 0, "message": "Post.enter", "fields": {"line": n}} for n in range(LINES))
    source.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    app = BUILD.app

    async def mail(effect, key):
        mailed.append(effect.number)
        return effect.number

    services = (
        lambda client: Importer(client, LineSource(str(source)), MessageReader(app), "in"),
        lambda client: Exporter(client, JsonLines(str(target), ""), EventRecords(app, None), "out"),
        lambda client: Worker(app, {app.id_of(BUILD.Mail): mail}, client, 100),
    )
    with Cluster(BUILD) as cluster, ExitStack() as stack:
        cluster.ask(0, BUILD.Post.send(MAILS))
        cluster.upgrade(build_of(SOURCE + "FIXED = True\n"))
        buyers = crowd.Crowd(cluster, 30 * MS, clients=2)
        arriving = cluster.spawn(buyers.arrive(3, 16))
        for build in services:
            stack.enter_context(service(cluster, build, deadline_s=2))
        for disturb in _fail_over, _roll_back:
            early_failures.clear()
            cluster.run_until(lambda: len(early_failures) == 2, "buyers and a service fail early")
            disturb(cluster)
        cluster.complete(arriving)
        cluster.run(30)

        buyers.check()
        assert sorted(mailed) == sorted(cluster.query(0, BUILD.Post.delivered())) == [*range(MAILS)]
        events = map(json.loads, target.read_text().splitlines())
        assert [event["fields"]["line"] for event in events] == [*range(LINES)]


def _fail_over(cluster):
    (killed := cluster.leader()).kill()
    cluster.leader(other_than=killed)
    killed.start()
    cluster.run(1)


def _roll_back(cluster):
    leader = cluster.leader()
    before = leader.machine.build.name
    cluster.control(leader, "upgrade", operation="back")
    cluster.run_until(lambda: leader.machine.build.name != before, "the rollback is applied")
