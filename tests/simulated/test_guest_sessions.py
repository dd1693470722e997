"""A guest with an older script chooses its session's id, which may turn out to be a user's."""

import pytest
from simulated_cluster import Cluster
from simulated_cluster import web as simulated_web
from whispers import app

from leftfold import Folded
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.access_requests import FindSession
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.browser_connection import BrowserConnection

APP = """
from leftfold import Actor, App, command


class Book(Actor[int], allow="anyone"):
    @command(web=True)
    def sign(self) -> None: ...

    @command
    def burn(self) -> None: ...


app = App(actors=[Book])
"""


@pytest.fixture(autouse=True)
def older_script(monkeypatch):
    monkeypatch.setattr(simulated_web, "PAGE_MARK", b"none")


@pytest.mark.parametrize("method", ["sign", "burn"])
@pytest.mark.parametrize("caller", [b"", b"ann"])
def test_a_guest_cannot_use_a_session_that_a_user_opens_after_the_check(
    monkeypatch, caller, method
):
    check = BrowserConnection._check_session

    async def check_and_reopen(connection):
        await check(connection)
        connection.server.link.send(frames.close_session(connection.address))
        connection.server.link.send(frames.open_session(connection.address, caller))

    with (
        Cluster(APP, size=1) as cluster,
        simulated_web.web_server(cluster, cluster.build.app) as web,
    ):
        (page,) = web.pages(1)
        cluster.run(0.1)
        (address,) = web.server.browsers
        monkeypatch.setattr(BrowserConnection, "_check_session", check_and_reopen)
        page.ask(getattr(cluster.build.Book, method)())
        cluster.run(0.1)

        session = cluster[1].machine.state.sessions.find(address)
        assert (session.caller, len(session.replies)) == (caller, 0 if caller else 1)


@pytest.mark.parametrize("version", [12, 13])
def test_commands_are_marked_only_if_the_cluster_version_knows_the_mark(version):
    fold = Folded(app)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", version).encode())

    assert fold.ask_system(FindSession(bytes(16))).checks_marks == (version == 13)
