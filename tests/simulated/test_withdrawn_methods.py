"""A release that removes both `web=True` and `allow=` opens nothing, however late a web server hears of it."""

from unittest import mock

import pytest
from simulated_cluster import Cluster
from simulated_cluster.web import Page, web_server

from leftfold.actors.protocol.slot_layout import STAMP_BITS, SlotType
from leftfold.runtime.web.active_build import ActiveBuild
from leftfold.runtime.web.browser_protocol import ABSENT, LIVE, PRESENT, WILL
from leftfold.runtime.web.principal import Principal

APP = """
from leftfold import Actor, App, command, query


class Vault(Actor[int]):
    openings: int = 0

    @command(web=True, allow="users")
    def knock(self) -> None: ...

    @command(OPTIONS)
    def open(self) -> str:
        self.openings += 1
        return "the secret"

    @query(OPTIONS)
    def peek(self) -> str:
        return "the secret"


app = App(actors=[Vault])
"""
FOR_STAFF = APP.replace("OPTIONS", 'web=True, allow=lambda vault: "staff"')
FOR_USERS = APP.replace("OPTIONS", 'web=True, allow="users"')
FOR_EVES_BACK_END = APP.replace("OPTIONS", 'allow=lambda vault: "eve"')
FOR_BACK_ENDS = APP.replace("OPTIONS", "")

each_release = pytest.mark.parametrize(
    ("release", "is_open"),
    [(FOR_USERS, True), (FOR_BACK_ENDS, False), (FOR_EVES_BACK_END, False)],
    ids=["opened", "unguarded", "loosened"],
)


class RecordingPage(Page):
    received = b""

    def send(self, kind, data):
        self.received += data
        super().send(kind, data)

    def request(self, kind, message, unanswered=1):
        self._messages.put_nowait(self._frame(kind, 1, unanswered, message))


@pytest.fixture
def web(monkeypatch):
    """It serves the replicas' own App, and keeps the first build's policy. Its user is not staff."""
    monkeypatch.setattr(ActiveBuild, "_read", mock.AsyncMock(return_value=None))
    with Cluster(FOR_STAFF, size=3) as cluster, web_server(cluster, cluster.build.app) as web:
        web.server.logins.check = mock.AsyncMock(return_value=Principal("eve"))
        web.server._load_build = mock.AsyncMock()
        assert cluster.complete(web.http("ask", "Vault.knock")).status == 200
        yield web


def openings(cluster):
    cluster.converge()
    machines = [replica.machine for replica in cluster]
    vaults = [machine.state.actors[id] for machine in machines for id in machine.app.actor_types]
    (count,) = {vault.openings for table in vaults for vault in table.values()}
    return count


@each_release
@pytest.mark.parametrize(
    ("verb", "method", "key"), [("query", "peek", ""), ("ask", "open", ""), ("ask", "open", "k")]
)
def test_an_http_request_needs_one_build_that_allows_it(web, release, is_open, verb, method, key):
    web.cluster.upgrade(release)

    response = web.cluster.complete(web.http(verb, f"Vault.{method}", key=key))

    assert response.status == (200 if is_open else 404)
    assert openings(web.cluster) == (is_open and verb == "ask")


@each_release
@pytest.mark.parametrize(
    ("kind", "method", "unanswered"),
    [
        (SlotType.QUERY, "peek", 0),
        (LIVE, "peek", 0),
        (SlotType.COMMAND, "open", 1),
        (SlotType.COMMAND, "open", STAMP_BITS + 1),
    ],
)
def test_a_page_needs_one_build_that_allows_it(web, release, is_open, kind, method, unanswered):
    message = getattr(web.cluster.build.Vault, method)()
    web.cluster.upgrade(release)
    page = RecordingPage(web)
    web.cluster.run_until(lambda: not page.unanswered)

    page.request(kind, message, unanswered)
    web.cluster.run(1)

    assert (b"the secret" in page.received) == is_open
    assert (b"withdrawn" in page.received) != is_open


@each_release
@pytest.mark.parametrize(
    ("kind", "is_early"), [(WILL, True), (WILL, False), (PRESENT, False), (ABSENT, False)]
)
def test_a_will_needs_one_build_that_allows_it(web, release, is_open, kind, is_early):
    cluster = web.cluster
    message = cluster.build.Vault.open()
    page = RecordingPage(web)
    cluster.run_until(lambda: not page.unanswered)
    page._messages.put_nowait('{"type": "page", "id": "first"}')

    if is_early:
        page.request(kind, message)
        cluster.run_until(lambda: cluster[1].machine.state.wills.by_owner)
    cluster.upgrade(release)
    if not is_early:
        page.request(kind, message)
    cluster.run(1)
    page.leave()
    cluster.run(2 * web.server.config.grace_s)

    assert openings(cluster) == is_open


def test_a_command_that_has_run_keeps_its_reply(web):
    web.cluster.upgrade(FOR_USERS)
    first = web.cluster.complete(web.http("ask", "Vault.open", key="k"))
    web.cluster.upgrade(FOR_BACK_ENDS)

    again = web.cluster.complete(web.http("ask", "Vault.open", key="k"))

    assert (again.status, again.body) == (200, first.body)
    assert openings(web.cluster) == 1
