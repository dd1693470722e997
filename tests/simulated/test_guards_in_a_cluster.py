"""Replicas agree on the refusals of handlers, and a page gets each event by its own guard."""

import re
from unittest import mock

import pytest
from access_model.wire import Site
from simulated_cluster import Cluster, build_of
from simulated_cluster.builds import Loader

from leftfold import Forbidden
from leftfold.runtime.logic import upgrade_reports
from leftfold.runtime.web.config import WebConfig

APP = """
from leftfold import Actor, App, Forbidden, command, event, query

@event(web=True)
class Announced:
    text: str

@event(web=True, allow=lambda exam: exam.teachers)
class Noted:
    text: str

@event(web=True, allow="anyone", needs_key=False)
class Opened:
    text: str

class Exam(Actor[str], allow=lambda exam: ["ann", "bob", "eve"]{options}):
    teachers: list[str] = ["ann", "bob"]

    @command(allow="anyone")
    def note(self) -> None:
        for kind in Announced, Noted, Opened:
            self.context.emit(kind("secret " + kind.__name__))

    @command(allow="anyone")
    def remove(self, teacher: str) -> None:
        self.teachers.remove(teacher)
        if not self.teachers:
            raise Forbidden

    @query
    def count(self) -> int:
        return len(self.teachers)

    @command(allow="anyone")
    def peek(self) -> int:
        return self.context.query(self.key, Exam.count(), guarded=True)

    @query(allow=lambda exam: exam.teachers if exam.context.time_ns else None)
    def solution(self) -> int:
        return 42

    @query(allow="anyone")
    def quote(self) -> int:
        return self.context.query(self.key, Exam.solution(), guarded=True)

app = App(actors=[Exam])
"""
KINDS = "Announced", "Noted", "Opened"


def test_a_handlers_refusal_is_rolled_back_on_every_replica():
    with Cluster(APP.format(options=""), size=3) as cluster:
        exam = cluster.build.Exam
        cluster.ask("a", exam.remove("bob"))

        for command in exam.remove("ann"), exam.peek():
            with pytest.raises(Forbidden):
                cluster.ask("a", command)

        cluster.converge()
        assert [each.machine.instance(exam, "a").teachers for each in cluster] == [["ann"]] * 3


def test_the_guard_of_a_nested_query_gets_no_old_time_on_a_full_disk():
    with Cluster(APP.format(options=""), size=1) as cluster:
        exam = cluster.build.Exam
        cluster.ask("a", exam.note())
        assert cluster.query("a", exam.quote(), caller="ann") == 42

        cluster[1].disk.is_nearly_full = True
        cluster.run_until(lambda: cluster[1].counter("disk_full"))
        cluster.run(0.5)

        with pytest.raises(Forbidden, match="disk is full"):
            cluster.query("a", exam.quote(), caller="ann")


@pytest.mark.parametrize("restarts", [1, 2])
def test_a_rollback_reports_its_access_without_comparing_the_builds_meanwhile(restarts):
    source = APP.format(options="")
    first, second = build_of(source.replace("guarded=True", "guarded=False")), build_of(source)
    with Cluster(first, size=1) as cluster:
        replica = cluster[1]
        for _ in range(restarts):
            replica.kill()
            replica.start(second)
            cluster.wait_until_ready()
            cluster.run_until(lambda: replica.machine.app.written is second.app)

        with mock.patch.object(upgrade_reports, "widenings_between") as compare:
            cluster.control(replica, "upgrade", operation="back")
            cluster.run_until(lambda: replica.machine.app.written is first.app)

        compare.assert_not_called()
        assert "Exam.peek: it no longer has the check" in " ".join(cluster.timeline)


def serve(site, cluster):
    async def caller_of(token):
        return token

    build, entry_bytes_max = cluster.build, cluster[1].config.limits.entry_bytes_max
    config = WebConfig(
        app=build.name,
        connect=cluster.leader().address,
        app_build=Loader(build, entry_bytes_max, {}).offered.names,
        app_directory=build.directory,
        caller_of=caller_of,
    )
    site.start(config, build.app)


def follow(site, caller):
    """A set that fills with the kinds of the new events that the caller gets."""
    kinds = set()

    def receive(_, part):
        kinds.update(re.findall(r"secret (\w+)", str(part)))

    for kind in KINDS:
        headers = {"Authorization": f"Bearer {caller}"}
        site.idle_connection("127.0.0.1").send(f"/events/Exam/a/{kind}", headers, "", receive)
    return kinds


def test_http_says_to_try_again_while_a_guard_cannot_read_the_time():
    source = APP.format(options="").replace("@query(allow=lambda", "@query(web=True, allow=lambda")
    with Cluster(source, size=1) as cluster, (site := Site(cluster)).installed():
        cluster.ask("a", cluster.build.Exam.note())
        serve(site, cluster)
        cluster.run(0.5)

        def status_of(caller):
            statuses, headers = [], {"Authorization": f"Bearer {caller}"}
            connection = site.idle_connection("127.0.0.1")
            connection.send("/query/Exam/a/solution", headers, "", lambda s, _: statuses.append(s))
            cluster.run_until(lambda: statuses)
            cluster.run(0.5)
            return statuses[0]

        for is_full, expected in (True, [503, 503]), (False, [200, 403]):
            cluster[1].disk.is_nearly_full = is_full
            cluster.run(2)
            assert [status_of("ann"), status_of("eve")] == expected


@pytest.mark.parametrize("options", ["", ', audience="current"'], ids=["stored", "current"])
def test_the_events_of_one_actor_each_follow_their_own_guard(options):
    with (
        Cluster(APP.format(options=options), size=1) as cluster,
        (site := Site(cluster)).installed(),
    ):
        serve(site, cluster)
        cluster.run(0.5)
        received = {caller: follow(site, caller) for caller in ("ann", "bob", "eve", "stranger")}
        cluster.run(0.5)

        cluster.ask("a", cluster.build.Exam.remove("bob"))
        cluster.ask("a", cluster.build.Exam.note())
        cluster.run(0.5)

    assert received == {
        "ann": {*KINDS},
        "bob": {"Announced", "Opened"},
        "eve": {"Announced", "Opened"},
        "stranger": {"Opened"},
    }
