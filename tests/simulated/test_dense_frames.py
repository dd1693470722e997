"""Requests with very many values wait for the thread, and are admitted only afterwards."""

import asyncio
import weakref
from copy import copy
from types import SimpleNamespace

import pytest
from attrs import evolve
from simulated_cluster import Cluster
from simulated_cluster.web import web_server

from leftfold.runtime.web.http import http_call
from leftfold.runtime.web.load import dense_bodies
from leftfold.runtime.web.load.dense_bodies import DENSE_VALUES, DenseBodies
from leftfold.runtime.web.pages import browser_connection, page_arguments, page_calls
from leftfold.runtime.web.wire.http_messages import bad_request

APP = """
from leftfold import Actor, App, command, query


class Chart(Actor[int], allow="anyone"):
    sizes: list[int] = []

    @command(web=True)
    def plot(self, points: list[float], title: str = "") -> None:
        self.sizes.append(len(points))

    @query(web=True)
    def count(self, points: list[float]) -> int:
        return len(points)


app = App(actors=[Chart])
"""


@pytest.fixture
def site(monkeypatch):
    """Its thread is busy until `is_free` is set."""
    with Cluster(APP, size=1) as cluster, web_server(cluster, cluster.build.app) as web:
        is_free = asyncio.Event()
        (page,) = web.pages(1)

        async def read(bodies, work, caller):
            await is_free.wait()
            return work()

        def plot(size, title=""):
            page.ask(cluster.build.Chart.plot([0] * size, title))

        def sizes():
            cluster.run(0.5)
            tables = cluster[1].machine.state.actors.values()
            return [size for charts in tables for chart in charts.values() for size in chart.sizes]

        monkeypatch.setattr(DenseBodies, "read", read)
        yield SimpleNamespace(
            web=web, server=web.server, loop=cluster.loop, is_free=is_free, plot=plot, sizes=sizes
        )


def test_long_text_does_not_wait_and_nothing_overtakes_a_dense_command(site):
    site.plot(1, "long" * DENSE_VALUES)
    site.plot(DENSE_VALUES)
    site.plot(2)
    assert site.sizes() == [1]

    site.is_free.set()
    assert site.sizes() == [1, DENSE_VALUES, 2]


@pytest.mark.parametrize("ended", ["login", "policy"])
def test_access_that_ends_during_the_wait_stops_the_command(site, ended):
    site.plot(DENSE_VALUES)
    assert site.sizes() == []
    (connection,) = site.server.pages.by_address.values()
    if ended == "login":
        site.loop.call_soon(connection._login.end, "")
    else:
        site.server.gate.policy = evolve(site.server.gate.policy, commands={})

    site.is_free.set()
    assert site.sizes() == []


@pytest.mark.parametrize("moment", ["wait", "check"])
def test_the_new_build_checks_a_command_after_a_release(site, monkeypatch, moment):
    exposure = site.server.gate.exposure
    ((id, old),) = exposure.commands.items()
    new = copy(old)
    checks = []

    def check_in_thread(route, frame, bytes_max):
        checks.append(("thread", route))
        exposure.commands[id] = new
        return frame

    def check_in_loop(route, frame, bytes_max):
        checks.append(("loop", route))
        return frame

    monkeypatch.setattr(page_arguments, "checked_frame", check_in_thread)
    monkeypatch.setattr(page_calls, "checked_frame", check_in_loop)
    site.plot(DENSE_VALUES)
    assert site.sizes() == []
    if moment == "wait":
        exposure.commands[id] = new

    site.is_free.set()
    assert site.sizes() == [DENSE_VALUES]
    assert checks == ([("thread", new)] if moment == "wait" else [("thread", old), ("loop", new)])


@pytest.mark.parametrize(("point", "status"), [(0, 200), ("text", 400)])
def test_a_waiting_http_body_takes_no_place_at_an_overloaded_leader(
    site, monkeypatch, point, status
):
    monkeypatch.setattr(dense_bodies, "DENSE_VALUES", 10)
    web, room = site.web, site.server.overload.http
    room.is_limited = True
    room.ceiling = 1
    dense = web.cluster.spawn(web.http("ask", "Chart.plot", points=[point] * 10))
    web.cluster.spawn(web.http("ask", "Chart.plot", points=[0]))
    assert site.sizes() == [1]

    site.is_free.set()
    web.cluster.run_until(dense.done)
    assert (dense.result().status, room.in_flight) == (status, 0)


@pytest.mark.parametrize("is_invalid", [False, True])
@pytest.mark.parametrize("key", ["used", "new"])
def test_a_failing_retry_is_parsed_in_the_thread_and_waits_without_its_values(
    site, monkeypatch, is_invalid, key
):
    monkeypatch.setattr(dense_bodies, "DENSE_VALUES", 10)
    web, parse = site.web, http_call.fields_of_body
    steps, alive = [], weakref.WeakValueDictionary()

    def plot(key):
        return web.cluster.complete(web.http("ask", "Chart.plot", key=key, points=[0] * 10)).status

    async def read(bodies, work, caller):
        assert not alive
        steps.append("thread")
        return work()

    def fields_of_body(body):
        steps.append("fingerprint")
        return parse(body)

    def message_of_body(cls, body):
        steps.append("check")
        values = alive["values"] = {0}
        raise bad_request(f"{values} are no longer valid.")

    site.is_free.set()
    assert plot("used") == 200
    monkeypatch.setattr(DenseBodies, "read", read)
    monkeypatch.setattr(http_call, "fields_of_body", fields_of_body)
    monkeypatch.setattr(http_call, "message_of_body", message_of_body)
    if not is_invalid:
        site.server.gate.policy = evolve(site.server.gate.policy, commands={})

    assert plot(key) == (200 if key == "used" else 400 if is_invalid else 404)
    assert steps == ["thread", "check"] * is_invalid + ["thread", "fingerprint"] * (key == "used")
    assert (site.sizes(), site.server.overload.http.in_flight) == ([10], 0)


@pytest.mark.parametrize(("verb", "method"), [("ask", "Chart.plot"), ("query", "Chart.count")])
@pytest.mark.parametrize(
    ("event", "status"), [("none", 200), ("policy", 404), ("turned away", 503), ("hangup", None)]
)
def test_a_dense_http_request_is_judged_at_its_second_turn(
    site, monkeypatch, verb, method, event, status
):
    monkeypatch.setattr(dense_bodies, "DENSE_VALUES", 10)
    web, room = site.web, site.server.overload.http
    site.plot(1)
    dense = web.cluster.spawn(web.http(verb, method, query="points=0&" * 11, points=[0] * 11))
    assert site.sizes() == [1]
    room.is_limited = True
    room.ceiling = 1
    assert room.pass_through()
    site.is_free.set()
    web.cluster.run_until(lambda: room.waiting)

    if event == "policy":
        site.server.gate.policy = evolve(site.server.gate.policy, commands={}, queries={})
    elif event == "turned away":
        room.turn_away(site.loop.time() + 1)
    elif event == "hangup":
        dense.cancel()
    room.finish(None)
    web.cluster.run_until(dense.done)

    assert (None if dense.cancelled() else dense.result().status) == status
    assert (room.in_flight, room.waiting, site.server.dense_bodies.http_count) == (0, 0, 0)


def test_others_run_between_buffered_messages_that_are_almost_dense(site, monkeypatch):
    steps = []

    def check(route, frame, bytes_max):
        steps.append("page")
        asyncio.get_running_loop().call_soon(steps.append, "other")
        return frame

    monkeypatch.setattr(page_calls, "checked_frame", check)
    for _ in range(2):
        site.plot(DENSE_VALUES // 2, "x" * browser_connection.BYTES_PER_TURN)

    assert len(site.sizes()) == 2
    assert steps == ["page", "other"] * 2
