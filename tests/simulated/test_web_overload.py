"""A web server in front of an overloaded cluster: who waits, who is turned away, and who is told."""

import asyncio
import json
from functools import partial
from typing import NamedTuple

import pytest
from simulated_cluster import MS, Cluster, build_of
from simulated_cluster.web import web_server

from leftfold.runtime.logic import query_guard
from leftfold.runtime.web.access.policy import Policy
from leftfold.runtime.web.messages.exposure import Exposure

pytestmark = pytest.mark.campaign
SOURCE = """
from leftfold import Actor, App, command, query
from simulated_cluster.costs import spend

class Show(Actor[int], allow="anyone"):
    seats: list[int] = []

    @command(web=True)
    def hold(self, seat: int = -1) -> None:
        spend(10_000_000)
        self.seats.append(seat)

    @query(web=True)
    def seat_map(self, block: int = 0) -> int:
        spend(10_000_000)
        return len(self.seats)

    @query
    def held(self) -> list[int]:
        return self.seats

    @command
    def pause(self, duration_ns: int = 0) -> None:
        spend(duration_ns)

app = App(actors=[Show])
"""
APP = build_of(SOURCE)
Show = APP.Show
CAPACITY = 100
METHODS = {"ask": "Show.hold", "query": "Show.seat_map"}
three_replicas = pytest.mark.parametrize("web", [3], indirect=True)


class Visit(NamedTuple):
    seat: int
    response: object
    took_s: float


@pytest.fixture
def web(request):
    with Cluster(APP, size=getattr(request, "param", 1)) as cluster:
        cluster.ask(0, Show.pause())
        with web_server(cluster, APP.app) as web:
            yield web


def crowd(web, rate, count, verb="ask", remote="crowd"):
    """A task in which this many HTTP requests arrive, whether or not earlier ones were answered."""
    cluster = web.cluster

    async def visit(seat):
        await asyncio.sleep(seat / rate)
        began_s = cluster.now_s
        key = f"{remote} {seat}" if seat % 2 else ""
        response = await web.http(verb, METHODS[verb], remote=remote, key=key, seat=seat)
        return Visit(seat, response, cluster.now_s - began_s)

    async def visit_all():
        return await asyncio.gather(*map(visit, range(count)))

    return cluster.spawn(visit_all())


def served(visits):
    return [visit.seat for visit in visits if visit.response.status == 200]


def seconds_of_a_command(cluster):
    began_s = cluster.now_s
    cluster.ask(0, Show.hold())
    return cluster.now_s - began_s


def assert_calms_down(web):
    overload = web.server.overload
    web.cluster.run_until(lambda: not overload.http.is_limited, within_s=3)
    assert overload.http.in_flight == overload.pages.in_flight == 0


@pytest.mark.long
@pytest.mark.parametrize(("verb", "load"), [("ask", 1.5), ("ask", 10), ("query", 3)])
def test_the_excess_of_a_lasting_overload_is_turned_away_soon(web, verb, load):
    visits = web.cluster.complete(crowd(web, load * CAPACITY, int(3 * load * CAPACITY), verb))

    assert len(served(visits)) > 3 * CAPACITY
    assert max(visit.took_s for visit in visits) < 1.5
    refused = [visit for visit in visits if visit.response.status != 200]
    assert max(visit.took_s for visit in refused) < 1
    for _, response, _ in refused:
        assert (response.status, response.headers["Retry-After"]) == (503, "1")
        assert "An earlier attempt may have been executed" in json.loads(response.body)["detail"]
    if verb == "ask":
        assert sorted(web.cluster.query(0, Show.held())) == served(visits)
    assert_calms_down(web)


@pytest.mark.long
@three_replicas
@pytest.mark.parametrize("kill_at_s", [0.3, 1.5])
def test_no_request_that_is_turned_away_has_run_despite_a_failover(web, kill_at_s):
    visits = crowd(web, 5 * CAPACITY, 15 * CAPACITY)
    web.cluster.run(kill_at_s)
    web.cluster.leader().kill()
    seats = served(web.cluster.complete(visits))

    assert 2 * CAPACITY < len(seats) < 5 * CAPACITY
    assert sorted(web.cluster.query(0, Show.held())) == seats
    assert_calms_down(web)


def test_a_burst_that_reached_the_leader_is_recalled_if_the_overload_lasts(web):
    burst = crowd(web, 10**6, 6 * CAPACITY, remote="early")
    later = web.cluster.complete(crowd(web, 2 * CAPACITY, 4 * CAPACITY))
    visits = web.cluster.complete(burst) + later

    assert max(visit.took_s for visit in visits) < 1.5
    assert sorted(web.cluster.query(0, Show.held())) == sorted(served(visits))


@pytest.mark.long
def test_a_web_server_whose_event_loop_lags_keeps_the_leader_busy(web, monkeypatch):
    loop, lag_s = web.cluster.loop, 0.2
    call_at = loop.call_at

    def call_late(when_s, *arguments, **options):
        return call_at((when_s // lag_s + 1) * lag_s + 1e-6, *arguments, **options)

    visits = crowd(web, 3 * CAPACITY, 24 * CAPACITY)
    web.cluster.run(1)
    monkeypatch.setattr(loop, "call_at", call_late)
    monkeypatch.setattr(loop, "call_soon", partial(loop.call_later, 0))
    in_time = [visit for visit in web.cluster.complete(visits) if visit.took_s < 2]

    assert len(served(in_time)) > 0.9 * 8 * CAPACITY


def test_a_single_burst_is_served_in_full(web):
    assert len(served(web.cluster.complete(crowd(web, 1000, 300)))) == 300


@pytest.mark.long
def test_the_backlog_of_a_single_pause_is_served_in_full(web):
    visits = crowd(web, 0.7 * CAPACITY, 400)
    web.cluster.run(0.5)
    web.cluster.ask(0, Show.pause(2000 * MS))
    assert len(served(web.cluster.complete(visits))) == 400


def test_requests_whose_clients_have_hung_up_do_not_run(web):
    visits = crowd(web, 2000, 500)
    web.cluster.run(0.3)
    visits.cancel()
    assert_calms_down(web)
    assert len(web.cluster.query(0, Show.held())) < 50


@pytest.mark.long
def test_a_flood_leaves_other_users_and_other_clients_served(web):
    crowd(web, 5 * CAPACITY, 20 * CAPACITY)
    web.cluster.run(1.5)
    assert len(served(web.cluster.complete(crowd(web, 20, 20, "query", remote="ann")))) == 20
    assert seconds_of_a_command(web.cluster) < 0.5


@pytest.mark.later_cases_long
@pytest.mark.parametrize(("users", "share_min"), [(1, 0.4), (50, 0.09)])
def test_a_crowd_leaves_a_busy_back_end_its_share(web, users, share_min):
    cluster, served_s = web.cluster, []
    client = cluster.client()

    async def back_end():
        while True:
            await client.ask(0, Show.hold())
            served_s.append(cluster.now_s)

    for user in range(users):
        crowd(web, 3 * CAPACITY / users, 12 * CAPACITY // users, remote=f"user {user}")
    for _ in range(20):
        cluster.spawn(back_end())
    cluster.run(2)
    served_s.clear()
    cluster.run(2)

    assert len(served_s) > share_min * 2 * CAPACITY


def click(web, pages, times):
    """Each page holds seats in ascending order, starting at 100 times its own number."""
    for time in range(times):
        for number, page in enumerate(pages):
            page.ask(Show.hold(100 * number + time))
            web.cluster.run(0.002)


@pytest.mark.long
@three_replicas
@pytest.mark.parametrize("has_failover", [False, True])
def test_pages_wait_in_order_and_are_told_that_they_are_behind(web, has_failover):
    cluster = web.cluster
    idle, *pages = web.pages(101)
    click(web, pages, 4)
    if has_failover:
        cluster.leader().kill()
    cluster.run(0.7)
    assert seconds_of_a_command(cluster) < 0.5
    assert served(cluster.complete(crowd(web, 1, 1, "query"))) == [0]
    cluster.run_until(lambda: not any(page.unanswered for page in pages))
    assert_calms_down(web)

    held = cluster.query(0, Show.held())
    for number in range(len(pages)):
        assert [seat % 100 for seat in held if seat // 100 == number] == [0, 1, 2, 3]
    assert sum(page.behind == [True, False] for page in pages) > 80
    assert idle.behind == []


def test_the_commands_of_a_page_that_is_closed_while_they_wait_still_run(web):
    pages = web.pages(10)
    click(web, pages, 10)
    assert web.server.overload.pages.waiting
    for page in pages:
        page.leave()
    assert_calms_down(web)
    assert len(web.cluster.query(0, Show.held())) == 100


@pytest.mark.long
def test_requests_that_are_never_answered_do_not_block_the_other_pages(web):
    unlucky, *pages = web.pages(11)
    click(web, pages, 10)
    next(iter(web.server.pages.by_address.values())).requests.send = lambda frames: None
    click(web, [unlucky], 60)
    click(web, pages, 30)
    web.cluster.run_until(lambda: not any(page.unanswered for page in pages), within_s=20)
    assert len(unlucky.unanswered) == 60


@pytest.mark.long
def test_live_queries_and_commands_do_not_starve_each_other(web):
    (page,) = web.pages(1)
    for block in range(1, 9):
        page.watch(block, Show.seat_map(block))
    visits = crowd(web, 3 * CAPACITY, 12 * CAPACITY)
    web.cluster.run(1)
    before = page.live_answers
    web.cluster.run(3)

    assert page.live_answers - before >= 8 * 6
    assert len(served(web.cluster.complete(visits))) > 2 * CAPACITY


def test_a_page_whose_live_queries_are_late_is_behind(web):
    (page,) = web.pages(1)
    for block in range(1, 101):
        page.watch(block, Show.seat_map(block))
    web.cluster.complete(crowd(web, 2 * CAPACITY, 8 * CAPACITY))
    assert page.behind[0]
    web.cluster.run_until(lambda: not page.behind[-1], within_s=5)


def test_requests_that_wait_during_a_release_use_the_new_build(web):
    visits = crowd(web, 1000, 200)
    web.cluster.run_until(lambda: web.server.overload.http.waiting > 10)
    web.server.gate.policy = Policy.of(Exposure(build_of(SOURCE + "IS_FIXED = True").app))
    assert len(served(web.cluster.complete(visits))) == 200


def test_invalid_requests_do_not_pass_for_capacity(web):
    crowd(web, 3 * CAPACITY, 9 * CAPACITY)
    web.cluster.run(1.5)
    for user in range(300):
        web.cluster.spawn(web.http("ask", "Show.hold", remote=f"user {user}", seat="any"))
        web.cluster.run(0.001)
        assert web.server.overload.http.in_flight < 0.4 * CAPACITY


@pytest.mark.long
def test_dear_live_queries_of_many_pages_delay_a_command_only_briefly(web, monkeypatch):
    monkeypatch.setattr(query_guard, "ANSWERS_NS", 0)  # Its clock does not see simulated costs.
    pages = web.pages(150)
    for number, page in enumerate(pages, 1):
        page.watch(1, Show.seat_map(0))
        page.watch(2, Show.seat_map(number))
    waits_s, until_s = [], web.cluster.now_s + 5
    while web.cluster.now_s < until_s:
        waits_s.append(seconds_of_a_command(web.cluster))

    assert max(waits_s) < 0.4
    assert min(page.live_answers for page in pages) >= 4


def test_the_welcome_after_a_failover_has_a_log_index(web):
    (page,) = web.pages(1)
    page.ask(Show.hold())
    web.cluster.run_until(lambda: not page.unanswered)
    before = page.welcome_indexes.pop()
    web.cluster.restart(web.cluster.leader())
    web.cluster.run_until(lambda: page.welcome_indexes)
    assert page.welcome_indexes[0] > before


def test_a_swamped_web_server_turns_requests_away_until_it_is_calm(web):
    web.cluster.loop.call_soon(web.server.overload.swamped)
    assert 0 < len(served(web.cluster.complete(crowd(web, 10**4, 100)))) < 50
    assert_calms_down(web)
    assert len(served(web.cluster.complete(crowd(web, 10**4, 100)))) == 100
