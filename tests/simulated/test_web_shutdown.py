"""HTTP requests that are under way while the web server stops."""

import asyncio
from contextlib import asynccontextmanager

from simulated_cluster import Cluster, build_of
from simulated_cluster.web import Web

from leftfold.runtime.web import process

APP = build_of("""
from leftfold import Actor, App, command
from simulated_cluster.costs import spend

class Show(Actor[int], allow="anyone"):
    seats: int = 0

    @command(web=True)
    def hold(self) -> None:
        spend(10_000_000)
        self.seats += 1

app = App(actors=[Show])
""")


def test_a_web_server_that_stops_answers_its_last_requests(monkeypatch):
    @asynccontextmanager
    async def listening(*_):
        try:
            yield 0
        finally:
            await asyncio.wait([call], timeout=1)

    monkeypatch.setattr(process, "listening", listening)
    monkeypatch.setattr(process, "collect_in_steps", asyncio.Event().wait)
    with Cluster(APP, size=1) as cluster:
        web = Web(cluster, APP.app)
        serving = cluster.loop.create_task(web.server.run(lambda *_: None))
        cluster.complete(web.server.replies.check_build(1))
        call = cluster.spawn(web.http("ask", "Show.hold"))
        cluster.run(0.005)
        assert not call.done()
        serving.cancel()
        cluster.run_until(serving.done)

        assert call.result().status == 200
