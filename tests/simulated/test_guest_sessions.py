"""A guest chooses its session's id, which may turn out to be a user's."""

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


app = App(actors=[Book])
"""
ID = bytes(range(16))


class GuestPage(simulated_web.Page):
    """A guest's page with the session ID, which sends only what it is told to."""

    def __init__(self, web):
        super().__init__(web, ID)
        self.unanswered.clear()
        self.received = b""
        self._cluster = web.cluster

    def request(self, frame):
        self._messages.put_nowait(frame)
        self._cluster.run(0.1)

    def frame(self, method, kind=SlotType.COMMAND):
        return self._frame(kind, 1, 1, getattr(self._cluster.build.Book, method)())

    def send(self, kind, data):
        self.received += data


@pytest.fixture
def web():
    with (
        Cluster(APP, size=1) as cluster,
        simulated_web.web_server(cluster, cluster.build.app) as web,
    ):
        yield web


def session_of(web, id=ID):
    return web.cluster[1].machine.state.sessions.find(id)


def send_as_user(web, frame):
    web.server.link.send(frame)
    web.cluster.run(0.1)


def test_a_guest_cannot_close_a_users_session(web):
    send_as_user(web, frames.open_session(ID, b"ann"))
    GuestPage(web).request(frames.close_session(ID))

    assert session_of(web) is not None


def test_a_guest_gets_no_reply_of_a_users_session(web):
    page = GuestPage(web)
    send_as_user(web, frames.open_session(ID, b"ann") + page.frame("sign"))
    page.request(frames.open_session(ID))

    assert len(session_of(web).replies) == 1
    assert b"signature 1" not in page.received


def test_no_frame_of_a_guest_takes_the_route_of_a_users_replies(web, monkeypatch):
    send, sent = ClusterLink.send, []

    def record(link, frame, **options):
        sent.append(frame)
        send(link, frame, **options)

    monkeypatch.setattr(ClusterLink, "send", record)
    page = GuestPage(web)
    page.request(frames.open_session(ID))
    page.request(page.frame("sign") + page.frame("read", SlotType.QUERY))
    page.request(frames.close_session(ID))
    page.leave()
    web.cluster.run(0.1)

    assert b"signature 1" in page.received
    assert sent and ID not in b"".join(sent)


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
