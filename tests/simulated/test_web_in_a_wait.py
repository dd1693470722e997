"""To the web server, a wait for timers is a pause: it turns nobody away early, and ends no login."""

import asyncio

import pytest
from simulated_cluster import MS, Cluster, build_of
from simulated_cluster.web import web_server

from leftfold.runtime.web.access.logins import LoginRequest, Logins
from leftfold.runtime.web.cluster.cluster_calls import ANSWER_S_MAX
from leftfold.runtime.web.config import WebConfig

APP = build_of("""
from leftfold import Actor, App, command, query, timer
from simulated_cluster.costs import spend

class Show(Actor[int], allow="anyone"):
    seats: list[int] = []

    @command
    def hold(self, count: int, cost_ns: int) -> None:
        for _ in range(count):
            self.context.set_timer(Show.expire(cost_ns), after_ns=100_000_000)

    @timer
    def expire(self, cost_ns: int) -> None:
        spend(cost_ns)

    @command(web=True)
    def buy(self, seat: int = -1) -> None:
        self.seats.append(seat)

    @query
    def sold(self) -> list[int]:
        return self.seats

app = App(actors=[Show])
""")
Show = APP.Show


@pytest.fixture
def web():
    with Cluster(APP) as cluster, web_server(cluster, APP.app) as web:
        yield web


def begin_wait(cluster, seconds):
    cluster.ask(0, Show.hold(20 * seconds, 50 * MS))
    cluster.run(0.2)


def buy_during(web, seconds, rate):
    """The status of each request, and the seconds that it took."""
    cluster = web.cluster

    async def buy(seat):
        await asyncio.sleep(seat / rate)
        began_s = cluster.now_s
        response = await web.http("ask", "Show.buy", key=f"k{seat}" if seat % 2 else "", seat=seat)
        return response.status, cluster.now_s - began_s

    async def buy_all():
        return await asyncio.gather(*map(buy, range(seconds * rate)))

    return cluster.complete(cluster.spawn(buy_all()), within_s=60)


def test_no_http_request_fails_in_a_short_wait(web):
    begin_wait(web.cluster, seconds=3)

    outcomes = buy_during(web, seconds=5, rate=40)

    assert {status for status, _ in outcomes} == {200}
    assert max(took_s for _, took_s in outcomes) > 2


@pytest.mark.long
def test_a_request_whose_time_ends_in_a_wait_is_known_not_to_have_run(web):
    begin_wait(web.cluster, seconds=36)

    outcomes = buy_during(web, seconds=14, rate=6)

    assert {status for status, _ in outcomes} == {200, 503}
    assert all(took_s > 0.9 * ANSWER_S_MAX for status, took_s in outcomes if status == 503)
    served = [seat for seat, (status, _) in enumerate(outcomes) if status == 200]
    assert sorted(web.cluster.query(0, Show.sold())) == served


@pytest.mark.long
def test_a_login_that_queries_the_cluster_outlasts_a_wait(web):
    cluster, failures = web.cluster, []
    client = cluster.open_client()

    async def who(token):
        await client.query(0, Show.sold())
        return token

    config = WebConfig(app="", caller_of=who)
    logins = Logins(config, failures.append, web.server.gate.logins.wait_for_timers)
    begin_wait(cluster, seconds=2 * round(config.limits.login_s_max) + 2)

    principal = cluster.complete(logins.check_again("ann", LoginRequest({}, {})), within_s=60)

    assert principal.caller == "ann"
    assert len(failures) == 1
