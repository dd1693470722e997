"""The build whose guard admits a caller also decides which fields that caller gets."""

from contextlib import contextmanager
from unittest import mock

import pytest
from simulated_cluster import Cluster
from simulated_cluster.web import Page, web_server

from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.wire.browser_protocol import LIVE

APP = """
from dataclasses import dataclass
from leftfold import Actor, App, command, query

@dataclass
class Profile:
    name: str
    {field}

@dataclass
class Full(Profile):
    salary: str = ""

class Employee(Actor[int]):
    name: str = "Annabel"
    salary: str = "secret"

    @command(web=True, allow="users")
    def knock(self) -> None: ...

    @command(web=True, allow={allow})
    def give(self) -> Profile:
        return {value}

    @query(web=True, allow={allow})
    def show(self) -> Profile:
        return {value}

app = App(actors=[Employee])
"""

pytestmark = pytest.mark.parametrize(
    "value",
    ["self", "Full(self.name, self.salary)", "dict(name=self.name, salary=self.salary)"],
    ids=["actor", "subclass", "dict"],
)


def wide_for_staff(value):
    return APP.format(field='salary: str = ""', allow='lambda employee: "staff"', value=value)


def narrow_for_users(value):
    return APP.format(field="", allow='"users"', value=value)


class WatchingPage(Page):
    received = b""

    def send(self, kind, data):
        self.received += data
        super().send(kind, data)

    def watch(self, query):
        self._messages.put_nowait(self._frame(LIVE, 1, 0, query))


@contextmanager
def serving_eve(cluster):
    """A web server that keeps the types of the build that is active now."""
    with web_server(cluster, cluster.build.app) as web:
        web.server.gate.logins.check = mock.AsyncMock(return_value=Principal("eve"))
        web.server._load_build = mock.AsyncMock()
        yield web


def body_of(web, verb, method, key=""):
    response = web.cluster.complete(web.http(verb, f"Employee.{method}", key=key))
    assert response.status == 200
    return response.body


@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_a_late_web_server_has_nothing_to_fill_its_wider_type_with(value):
    with Cluster(wide_for_staff(value), size=3) as cluster, serving_eve(cluster) as web:
        query = cluster.build.Employee.show()
        body_of(web, "ask", "knock")
        cluster.upgrade(narrow_for_users(value))
        page = WatchingPage(web)
        cluster.run_until(lambda: not page.unanswered)

        page.watch(query)
        cluster.run_until(lambda: b"Annabel" in page.received)

        for sent in page.received, body_of(web, "query", "show"), body_of(web, "ask", "give"):
            assert b"Annabel" in sent and b"secret" not in sent


@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_a_stored_reply_gains_nothing_from_a_release_that_widens_its_type(value):
    with Cluster(narrow_for_users(value), size=3) as cluster:
        with serving_eve(cluster) as web:
            assert body_of(web, "ask", "give", "k") == b'{"name":"Annabel"}'
        cluster.upgrade(wide_for_staff(value))

        with serving_eve(cluster) as web:
            assert body_of(web, "ask", "give", "k") == b'{"name":"Annabel","salary":""}'
