"""A release that removes both `web=True` and `allow=` opens nothing, however late a web server hears of it."""

from contextlib import contextmanager
from unittest import mock

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.web import Page, web_server

from leftfold.actors.machine import withdrawn_methods
from leftfold.actors.protocol.slot_layout import STAMP_BITS, SlotType
from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.cluster.active_build import ActiveBuild
from leftfold.runtime.web.wire.browser_protocol import ABSENT, LIVE, PRESENT, WILL

APP = """
from leftfold import Actor, App, command, query
from leftfold.actors.protocol.rules import code_of_a_log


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
with code_of_a_log(15):  # A new App could not list them without their guards.
    listing = App(actors=[Vault], web=[Vault.open, Vault.peek])
"""
FOR_STAFF = APP.replace("OPTIONS", 'web=True, allow=lambda vault: "staff"')
FOR_USERS = APP.replace("OPTIONS", 'web=True, allow="users"')
FOR_EVES_BACK_END = APP.replace("OPTIONS", 'allow=lambda vault: "eve"')
FOR_STAFFS_BACK_END = APP.replace("OPTIONS", 'allow=lambda vault: "staff"')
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


@contextmanager
def served(attribute, *, is_late, source=FOR_STAFF):
    """A web server with an App of its own. Its user is not staff. A late one keeps its first policy."""
    with (
        Cluster(source, size=3) as cluster,
        web_server(cluster, getattr(cluster.build, attribute)) as web,
    ):
        web.server.gate.logins.check = mock.AsyncMock(return_value=Principal("eve"))
        if is_late:
            web.server._load_build = mock.AsyncMock()
        assert status_of(web, "ask", "knock") == 200
        yield web


@pytest.fixture
def web():
    with served("app", is_late=True) as web:
        yield web


def status_of(web, verb, method, key=""):
    return web.cluster.complete(web.http(verb, f"Vault.{method}", key=key)).status


def statuses(web):
    requests = ("query", "peek"), ("ask", "open"), ("ask", "open", "k")
    return {status_of(web, *request) for request in requests}


def openings(cluster):
    cluster.converge()
    machines = [replica.machine for replica in cluster]
    vaults = [machine.state.actors[id] for machine in machines for id in machine.app.actor_types]
    (count,) = {vault.openings for table in vaults for vault in table.values()}
    return count


@pytest.mark.campaign
@pytest.mark.later_cases_long
@each_release
@pytest.mark.parametrize(
    ("verb", "method", "key"), [("query", "peek", ""), ("ask", "open", ""), ("ask", "open", "k")]
)
def test_an_http_request_needs_one_build_that_allows_it(web, release, is_open, verb, method, key):
    web.cluster.upgrade(release)

    response = web.cluster.complete(web.http(verb, f"Vault.{method}", key=key))

    assert response.status == (200 if is_open else 404)
    assert openings(web.cluster) == (is_open and verb == "ask")


@pytest.mark.campaign
@pytest.mark.later_cases_long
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


@pytest.mark.campaign
@pytest.mark.later_cases_long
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


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("releases", "is_open"),
    [
        (['leaves=True, allow=lambda vault: "eve"'], True),
        (["leaves=True"], False),
        (['leaves=True, allow=lambda vault: "staff"', ""], False),
        (['leaves=True, allow=lambda vault: "staff"', 'allow=lambda vault: "eve"'], False),
    ],
)
def test_a_withdrawn_will_lasts_while_it_is_marked_and_guarded(web, releases, is_open):
    cluster, page = web.cluster, RecordingPage(web)
    cluster.run_until(lambda: not page.unanswered)
    page.request(WILL, cluster.build.Vault.open())
    cluster.run_until(lambda: cluster[1].machine.state.wills.by_owner)

    for options in releases:
        cluster.upgrade(APP.replace("OPTIONS", options, 1).replace("OPTIONS", ""))
    page.leave()
    cluster.run_until(lambda: not cluster[1].machine.state.wills.by_owner)

    assert openings(cluster) == is_open


@pytest.mark.campaign
def test_a_command_that_has_run_keeps_its_reply(web):
    web.cluster.upgrade(FOR_USERS)
    first = web.cluster.complete(web.http("ask", "Vault.open", key="k"))
    web.cluster.upgrade(FOR_BACK_ENDS)

    again = web.cluster.complete(web.http("ask", "Vault.open", key="k"))

    assert (again.status, again.body) == (200, first.body)
    assert openings(web.cluster) == 1


@pytest.mark.campaign
def test_a_release_may_get_the_stamp_of_its_predecessor(monkeypatch):
    monkeypatch.setattr(withdrawn_methods, "BUILD_STAMPS", [STAMP_BITS])
    with served("app", is_late=True) as web:
        web.cluster.upgrade(FOR_BACK_ENDS)

        assert statuses(web) == {404}
        assert status_of(web, "ask", "knock") == 200


@pytest.mark.campaign
def test_a_rollback_may_keep_the_stamp(monkeypatch):
    monkeypatch.setattr(withdrawn_methods, "BUILD_STAMPS", [STAMP_BITS])
    with Cluster(FOR_BACK_ENDS, size=3) as cluster:
        build = cluster.upgrade(FOR_USERS)
        with web_server(cluster, build.app) as web:
            web.server.gate.logins.check = mock.AsyncMock(return_value=Principal("eve"))
            web.server._load_build = mock.AsyncMock()
            assert status_of(web, "ask", "open") == 200

            cluster.control(cluster.current_leader(), "upgrade", operation="back")
            cluster.run_until(lambda: cluster[1].machine.state.withdrawn_build)

            assert statuses(web) == {404}


# Web servers that cannot import a release, because their App is not that of the replicas


@pytest.mark.campaign
@each_release
def test_web_true_counts_only_while_the_active_build_has_it(release, is_open):
    with served("app", is_late=False) as web:
        web.server.warn = mock.Mock()
        web.cluster.upgrade(release)

        assert statuses(web) == {200 if is_open else 404}
        is_warned = "cannot use Vault.open, Vault.peek" in str(web.server.warn.mock_calls)
        assert is_warned != is_open


@pytest.mark.parametrize("attribute", ["app", "listing"])
def test_newer_files_expose_nothing_before_their_guard_is_active(attribute):
    app = getattr(build_of(FOR_STAFF), attribute)
    with Cluster(FOR_BACK_ENDS, size=1) as cluster, web_server(cluster, app) as web:
        web.server.gate.logins.check = mock.AsyncMock(return_value=Principal("eve"))

        assert status_of(web, "ask", "knock") == 200
        assert statuses(web) == {404}


each_release_for_a_list = pytest.mark.parametrize(
    ("release", "is_open"),
    [(FOR_USERS, True), (FOR_EVES_BACK_END, True), (FOR_BACK_ENDS, False)],
    ids=["opened", "named", "unguarded"],
)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@each_release_for_a_list
@pytest.mark.parametrize("is_late", [False, True])
def test_a_listed_method_closes_when_it_loses_its_guard(release, is_open, is_late):
    with served("listing", is_late=is_late, source=FOR_STAFFS_BACK_END) as web:
        assert statuses(web) == {403}

        web.cluster.upgrade(release)

        assert statuses(web) == {200 if is_open else 404}


@pytest.mark.campaign
@pytest.mark.later_cases_long
@each_release_for_a_list
def test_a_listed_will_is_cancelled_when_it_loses_its_guard(release, is_open):
    with served("listing", is_late=True, source=FOR_STAFFS_BACK_END) as web:
        cluster, page = web.cluster, RecordingPage(web)
        cluster.run_until(lambda: not page.unanswered)
        page.request(WILL, cluster.build.Vault.open())
        cluster.run_until(lambda: cluster[1].machine.state.wills.by_owner)

        cluster.upgrade(release)
        page.leave()
        cluster.run_until(lambda: not cluster[1].machine.state.wills.by_owner)

        assert openings(cluster) == is_open


@pytest.mark.campaign
def test_a_listed_method_is_withheld_once_it_has_no_guard():
    with served("listing", is_late=False, source=FOR_USERS) as web:
        web.cluster.upgrade(FOR_BACK_ENDS)
        assert statuses(web) == {404}

        web.server.gate.logins.check.return_value = Principal("")

        assert statuses(web) == {404}


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("source", "status"), [(FOR_STAFFS_BACK_END, 200), (FOR_STAFF, 404)], ids=["longer", "same"]
)
def test_without_logged_sources_only_a_longer_list_is_kept(monkeypatch, source, status):
    monkeypatch.setattr(ActiveBuild, "_read", mock.AsyncMock(return_value=None))
    with served("listing", is_late=False, source=source) as web:
        web.cluster.upgrade(FOR_EVES_BACK_END)

        assert statuses(web) == {status}
