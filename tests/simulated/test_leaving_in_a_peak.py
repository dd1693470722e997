"""However a page ends during an overload, its command for leaving runs after its other commands."""

import json
import random
from contextlib import contextmanager
from types import SimpleNamespace
from unittest import mock

import pytest
from campaign_length import fresh_seeds, in_campaign, rounds
from simulated_cluster import CLIENTS, MS, Cluster, build_of
from simulated_cluster.web import Page, web_server

from leftfold import Overloaded
from leftfold.runtime.web.cluster.cluster_link import ClusterLink
from leftfold.runtime.web.pages import presence
from leftfold.runtime.web.wire.browser_protocol import ABSENT, PRESENT, WILL

APP = build_of("""
from leftfold import Actor, App, command, query
from simulated_cluster.costs import spend

class Hall(Actor[int], allow="anyone"):
    steps: dict[int, list[str]] = {}

    @command(web=True)
    def act(self, visitor: int, step: int, cost_ns: int) -> None:
        spend(cost_ns)
        self.steps.setdefault(visitor, []).append(str(step))

    @command(web=True)
    def withdraw(self, visitor: int) -> None:
        self.steps.setdefault(visitor, []).append("left")

    @query
    def history(self) -> dict[int, list[str]]:
        return self.steps

app = App(actors=[Hall])
""")
Hall = APP.Hall
GRACE_S = 1.5


class LeavingPage(Page):
    def identify(self):
        self._messages.put_nowait(json.dumps({"type": "page", "id": self._session.hex()}))

    def set_will(self, command, kind):
        number = self._last_number = self._last_number + 1
        self.unanswered[number] = self._frame(kind, number, number, command)
        self._messages.put_nowait(self.unanswered[number])


def open_pages(web, count):
    pages = [LeavingPage(web) for _ in range(count)]
    web.cluster.run_until(lambda: not any(page.unanswered for page in pages))
    return pages


def crash(web):
    """The web server falls silent without closing its link, as when its machine fails."""
    web.is_silent = True


@contextmanager
def open_hall(**options):
    """A web server that reports who is connected."""
    web, send = None, ClusterLink.send

    def send_until_crash(*arguments, **options):
        if not getattr(web, "is_silent", False):
            send(*arguments, **options)

    with Cluster(APP, **options) as cluster:
        cluster.ask(2, Hall.withdraw(0))
        with (
            mock.patch.object(presence, "time", SimpleNamespace(time=cluster.loop.time)),
            mock.patch.object(ClusterLink, "send", send_until_crash),
            web_server(cluster, APP.app) as web,
        ):
            web.server.presence.grace_s = GRACE_S
            cluster.spawn(web.server.presence.report_connected())
            cluster.spawn(web.server.presence.report_new())
            yield web


def actions(visitor, count, cost_ns):
    return [Hall.act(visitor, step, cost_ns) for step in range(count)]


def visit(page, visitor, kind, count, cost_ns):
    page.identify()
    page.set_will(Hall.withdraw(visitor), kind)
    for action in actions(visitor, count, cost_ns):
        page.ask(action)


def first_steps(count):
    return [str(step) for step in range(count)]


def final_history(cluster):
    def is_over():
        leader = cluster.current_leader()
        if leader is None or leader.applied < leader.consensus.raft.log.last:
            return False
        is_queueing = leader.consensus.ingress.admission.is_queueing
        return not (is_queueing or leader.machine.state.wills.by_owner)

    cluster.run(GRACE_S)  # What a closed page has left behind is still on its way.
    cluster.run_until(is_over, "all have left", within_s=90)
    return cluster.query(0, Hall.history())


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("kind", [PRESENT, WILL])
@pytest.mark.parametrize("has_crashed", [False, True])
def test_leaving_does_not_overtake_the_commands_that_wait_at_the_leader(kind, has_crashed):
    with open_hall(size=1) as web:
        pages = open_pages(web, 30)
        for visitor, page in enumerate(pages):
            visit(page, visitor, kind, 2, 80 * MS)
        web.cluster.run(0.5)
        if has_crashed:
            crash(web)
        for page in pages:
            page.leave()
        assert list(final_history(web.cluster).values()) == [["0", "1", "left"]] * len(pages)


@pytest.mark.long
def test_leaving_does_not_wait_for_the_end_of_the_peak():
    with open_hall(size=1) as web:
        cluster, (page,) = web.cluster, open_pages(web, 1)
        rows = [(1, action) for action in actions(0, 1000, 20 * MS)]
        cluster.spawn(cluster.open_client().ask_many(rows, deadline_s=60))
        visit(page, 0, PRESENT, 1, 20 * MS)
        cluster.run(2)
        page.leave()
        cluster.run(2 * GRACE_S)
        assert cluster.query(0, Hall.history()) == {0: ["0", "left"]}
        assert cluster[1].counter("overloaded_s")


def disturb(web, rng):
    cluster, leader = web.cluster, web.cluster.leader()
    match rng.choice(("kill", "stop", "partition", "lose replies", "none", "none")):
        case "kill":
            leader.kill()
        case "stop":
            cluster.stop(leader)
        case "partition":
            cluster.partition(leader)
        case "lose replies":
            cluster.cut(leader.id, CLIENTS)
    cluster.run(rng.uniform(0, 0.5))
    cluster.heal()
    if not leader.is_up:
        leader.start()


def check_lists(cluster, client, lists):
    """Each has run in order, and no further than its first row that was Overloaded."""
    outcomes = [cluster.complete(each) for each in lists]
    cluster.complete(client.ask(1, Hall.withdraw(-1), deadline_s=90))
    history = cluster.query(1, Hall.history())
    for number, rows in enumerate(outcomes):
        steps = history.get(number, [])
        assert steps == first_steps(len(steps)), (number, steps)
        assert len(steps) >= rows.count(None)
        assert not any(isinstance(row, Overloaded) for row in rows[: len(steps)])


def peak_with_closing_pages(seed):
    """Waves of visitors arrive beside a back end's lists. Returns how many have left."""
    rng = random.Random(seed)
    with open_hall(seed=seed) as web:
        cluster, cost_ns = web.cluster, rng.choice((30, 80, 150)) * MS
        client, lists = cluster.open_client(connect_s=60), []
        visitors, staying = list(enumerate(open_pages(web, 36))), []
        for wave in range(3):
            for visitor, page in visitors[wave::3]:
                kind = rng.choice((PRESENT, WILL))
                visit(page, visitor, kind, rng.randint(1, 6), cost_ns)
                if kind == PRESENT and rng.random() < 0.2:
                    page.set_will(Hall.withdraw(visitor), ABSENT)
                staying.append(page)
            rows = [(1, action) for action in actions(wave, 20, cost_ns)]
            lists.append(cluster.spawn(client.ask_many(rows, deadline_s=rng.uniform(0.5, 4))))
            cluster.run(rng.uniform(0.05, 1))
            for page in rng.sample(staying, len(staying) // 2):
                staying.remove(page)
                page.leave()
            cluster.run(rng.uniform(0, 1))
            disturb(web, rng)
        cluster.run(rng.uniform(0, 1))
        if rng.random() < 0.3:
            crash(web)
        for page in staying:
            page.leave()

        check_lists(cluster, client, lists)
        history = final_history(cluster)
        for visitor, steps in history.items():
            assert steps == [*first_steps(len(steps) - 1), "left"], (visitor, steps)
        return len(history)


@pytest.mark.long
@pytest.mark.parametrize("count", [*in_campaign(10), pytest.param(500, marks=pytest.mark.long)])
@pytest.mark.timeout(3600)
def test_sessions_keep_their_order_and_nobody_stays_through_failovers(count):
    assert sum(map(peak_with_closing_pages, fresh_seeds(rounds(count))))
