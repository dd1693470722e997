"""A page's requests with very many values wait for the thread, and are admitted only afterwards."""

import asyncio
from types import SimpleNamespace

import pytest
from attrs import evolve
from simulated_cluster import Cluster
from simulated_cluster.web import web_server

from leftfold.runtime.web import browser_connection
from leftfold.runtime.web.dense_bodies import DENSE_VALUES

APP = """
from leftfold import Actor, App, command


class Chart(Actor[int]):
    sizes: list[int] = []

    @command(web=True)
    def plot(self, points: list[float], title: str = "") -> None:
        self.sizes.append(len(points))


app = App(actors=[Chart])
"""


@pytest.fixture
def site():
    """Its thread is busy until `is_free` is set."""
    with Cluster(APP, size=1) as cluster, web_server(cluster, cluster.build.app) as web:
        is_free = asyncio.Event()
        (page,) = web.pages(1)

        async def read(work):
            await is_free.wait()
            return work()

        def plot(size, title=""):
            page.ask(cluster.build.Chart.plot([0] * size, title))

        def sizes():
            cluster.run(0.5)
            tables = cluster[1].machine.state.actors.values()
            return [size for charts in tables for chart in charts.values() for size in chart.sizes]

        web.server.dense_bodies = SimpleNamespace(read=read)
        yield SimpleNamespace(
            server=web.server, loop=cluster.loop, is_free=is_free, plot=plot, sizes=sizes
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
    (connection,) = site.server.browsers.values()
    if ended == "login":
        site.loop.call_soon(connection._login.end, "")
    else:
        site.server.policy = evolve(site.server.policy, commands={})

    site.is_free.set()
    assert site.sizes() == []


def test_others_run_between_buffered_messages_that_are_almost_dense(site, monkeypatch):
    steps = []

    def check(route, frame, bytes_max):
        steps.append("page")
        asyncio.get_running_loop().call_soon(steps.append, "other")
        return frame

    monkeypatch.setattr(browser_connection, "checked_frame", check)
    for _ in range(2):
        site.plot(DENSE_VALUES // 2, "x" * browser_connection.BYTES_PER_TURN)

    assert len(site.sizes()) == 2
    assert steps == ["page", "other"] * 2
