"""A guest with an older script chooses its session's id, which may turn out to be a user's."""

import pytest
from simulated_cluster import Cluster
from simulated_cluster import web as simulated_web
from whispers import app

from leftfold import Folded
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.guest_sessions import alias_of
from leftfold.actors.protocol.slot_layout import EntryKind, SlotType, padded
from leftfold.actors.system_messages.access_requests import FindSession
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.cluster.cluster_link import ClusterLink
from leftfold.runtime.web.pages.browser_connection import BrowserConnection

APP = """
from leftfold import Actor, App, command, query


class Book(Actor[int], allow="anyone"):
    signatures: int = 0

    @command(web=True)
    def sign(self) -> str:
        self.signatures += 1
        return f"signature {self.signatures}"

    @query(web=True)
    def read(self) -> str:
        return "signatures"

    @command
    def burn(self) -> None: ...


app = App(actors=[Book])
"""
ID = bytes(range(16))


class OlderPage(simulated_web.Page):
    """A guest's page with the session ID, which sends only what it is told to."""

    def __init__(self, web):
        super().__init__(web, ID)
        self.unanswered.clear()
        self.received = b""
        self.close_reason = None
        self._cluster = web.cluster

    def request(self, frame):
        self._messages.put_nowait(frame)
        self._cluster.run(0.1)

    def frame(self, method, kind=SlotType.COMMAND):
        return self._frame(kind, 1, 1, getattr(self._cluster.build.Book, method)())

    def send(self, kind, data):
        self.received += data

    async def close(self, code, reason):
        self.close_reason = reason


@pytest.fixture
def web():
    with (
        Cluster(APP, size=1) as cluster,
        simulated_web.web_server(cluster, cluster.build.app) as web,
    ):
        yield web


@pytest.fixture
def after_check(web, monkeypatch):
    """The frames that reach the cluster between a guest's next check and its requests."""
    check, racing = BrowserConnection.check_session, []

    async def check_and_race(connection):
        await check(connection)
        while racing:
            web.server.link.send(racing.pop(0))

    monkeypatch.setattr(BrowserConnection, "check_session", check_and_race)
    return racing


def session_of(web, id=ID):
    return web.cluster[1].machine.state.sessions.find(id)


def send_as_older_server(web, frame):
    web.server.link.send(frame)
    web.cluster.run(0.1)


def test_a_guest_cannot_close_a_session_that_a_user_opens_after_the_check(web, after_check):
    after_check.append(frames.open_session(ID, b"ann"))
    OlderPage(web).request(frames.close_session(ID))

    assert session_of(web) is not None


def test_a_guest_gets_no_reply_of_a_session_that_a_user_opens_after_the_check(web, after_check):
    page = OlderPage(web)
    after_check += frames.open_session(ID, b"ann"), page.frame("sign")
    page.request(frames.open_session(ID))

    assert len(session_of(web).replies) == 1
    assert b"signature 1" not in page.received


def test_a_guest_gets_no_answer_of_a_user_who_only_reads(web, after_check):
    web.cluster.complete(web.http("ask", "Book.sign"))
    page = OlderPage(web)
    after_check.append(page.frame("read", SlotType.QUERY))
    page.request(page.frame("read", SlotType.QUERY))

    assert page.received.count(b"signatures") == 1


def test_no_frame_of_a_guest_takes_the_route_of_a_users_replies(web, monkeypatch):
    send, sent = ClusterLink.send, []

    def record(link, frame, **options):
        sent.append(frame)
        send(link, frame, **options)

    monkeypatch.setattr(ClusterLink, "send", record)
    page = OlderPage(web)
    page.request(frames.open_session(ID))
    page.request(page.frame("sign") + page.frame("read", SlotType.QUERY))
    page.request(frames.close_session(ID))
    page.leave()
    web.cluster.run(0.1)

    assert b"signature 1" in page.received
    assert sent and ID not in b"".join(sent)


@pytest.mark.parametrize("method", ["sign", "burn"])
@pytest.mark.parametrize("caller", [b"", b"ann"])
def test_a_guest_without_an_alias_cannot_act_as_a_user(web, after_check, caller, method):
    send_as_older_server(web, frames.open_session(ID))
    page = OlderPage(web)
    after_check += frames.close_session(ID), frames.open_session(ID, caller)
    page.request(page.frame(method))

    session = session_of(web)
    assert (session.caller, len(session.replies)) == (caller, 0 if caller else 1)


def test_a_command_that_an_older_server_has_passed_on_runs_once(web):
    page = OlderPage(web)
    send_as_older_server(web, frames.open_session(ID) + page.frame("sign"))
    page.request(page.frame("sign"))

    assert page.received.count(b"signature 1") == 1
    assert session_of(web, alias_of(ID)) is None


def test_an_older_server_cannot_repeat_a_command_of_an_alias(web):
    page = OlderPage(web)
    page.request(frames.open_session(ID))
    page.request(page.frame("sign"))
    send_as_older_server(web, frames.open_session(ID) + page.frame("sign"))

    assert session_of(web) is None


def test_an_alias_stays_unused_if_an_older_servers_open_comes_just_before_it(web, after_check):
    page = OlderPage(web)
    after_check.append(frames.open_session(ID))
    page.request(frames.open_session(ID))
    page.request(page.frame("sign"))
    assert page.close_reason == "This session has moved."

    reconnected = OlderPage(web)
    reconnected.request(page.frame("sign"))
    assert b"signature 1" in reconnected.received
    assert not session_of(web, alias_of(ID)).replies


def fold_at(version):
    fold = Folded(app)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", version).encode())
    return fold


@pytest.mark.parametrize("version", [12, 13])
def test_marks_and_aliases_are_used_only_if_the_cluster_version_knows_them(version):
    owner = fold_at(version).ask_system(FindSession(ID))

    assert owner.checks_marks == owner.uses_alias == (version == 13)


@pytest.mark.parametrize("version", [12, 13])
def test_an_open_alias_is_used_at_any_version_but_blocks_its_id_only_from_13(version):
    fold = fold_at(version)
    fold.apply(EntryKind.COMMANDS, padded(frames.open_session(alias_of(ID))))
    assert fold.ask_system(FindSession(ID)).uses_alias

    fold.apply(EntryKind.COMMANDS, padded(frames.open_session(ID)))
    assert (fold.machine.state.sessions.find(ID) is None) == (version == 13)
