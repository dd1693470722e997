"""Clients of scripts and serverless functions: they leave no session behind, and share none."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

import pytest
from harnesses.gateway_thread import Fold, RunningGateway, until

from leftfold import (
    Actor,
    App,
    BlockingClient,
    Client,
    ClientClosed,
    TimedOut,
    TooManySessions,
    Unknown,
    command,
    query,
)
from leftfold.actors.limits import Limits
from leftfold.runtime.client import blocking_client, cluster_client, ownership
from leftfold.runtime.client.reconnecting import asyncio_lookout
from leftfold.runtime.client.service_client import ServiceClient
from leftfold.runtime.client.session import Session
from leftfold.runtime.client.session_renewal import QUIET_S
from leftfold.runtime.client.session_states import State
from leftfold.tools.replicas.system_client import system_client

NEVER_S = 3_600
IMAGE = b"i" * 16
"""The session id in a memory image."""


class Visits(Actor[str]):
    count: int = 0

    @command
    def add(self) -> int:
        self.count += 1
        return self.count

    @query
    def total(self) -> int:
        return self.count


app = App(actors=[Visits])


@pytest.fixture
def served():
    fold = Fold(app)
    fold.start_term()
    with RunningGateway(fold, linger_ns=10**8) as served:
        served.address = f"{served.host}:{served.port}"
        served.sessions = fold.machine.state.sessions
        yield served


def visit(address, kind, use=lambda client: None, **options):
    """Send one command from a client that is never closed. Returns the reply."""

    async def in_a_loop():
        client = Client.connect(address, **options)
        use(client)
        return await client.ask("a", Visits.add())

    if kind is Client:
        return asyncio.run(in_a_loop())
    client = BlockingClient.connect(address, **options)
    use(client)
    return client.ask("a", Visits.add())


each_client = pytest.mark.parametrize("kind", [BlockingClient, Client])


@each_client
def test_a_client_that_is_never_closed_leaves_no_session(served, kind):
    assert [visit(served.address, kind) for _ in range(3)] == [1, 2, 3]
    until(lambda: len(served.sessions) == 0, "no session is left")


def test_workers_and_operators_connect_after_clients_have_taken_all_sessions():
    async def work(address):
        async with ServiceClient(address, print, patience_s=0) as worker:
            return (await worker._connect()).session.state

    fold = Fold(app, Limits(sessions_max=1))
    fold.start_term()
    with RunningGateway(fold, linger_ns=10**8) as served:
        address = f"{served.host}:{served.port}"
        visit(address, BlockingClient, keep=True)
        with pytest.raises(TooManySessions):
            visit(address, Client)
        with system_client(address) as operator:
            assert operator.ask("a", Visits.add()) == 2
        assert asyncio.run(work(address)) is State.OPEN


def test_a_script_that_just_ends_leaves_no_session(served):
    script = (
        "from leftfold import BlockingClient\n"
        f"client = BlockingClient.connect({served.address!r}, connect_s=60).__enter__()\n"
        "def main(): return client\n"
    )
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, b"")
    until(lambda: len(served.sessions) == 0, "no session is left")


@each_client
def test_a_session_whose_id_was_read_can_be_resumed_after_its_client_is_gone(served, kind):
    saved = []
    visit(served.address, kind, lambda client: saved.append(client.session_id))
    with BlockingClient.connect(served.address, session=saved[0], connect_s=60) as successor:
        assert successor.resolve(1, "a", Visits.add()) == 1


def test_a_forked_child_does_not_close_the_session_of_its_parent(served, monkeypatch):
    with BlockingClient.connect(served.address) as client:
        client.ask("a", Visits.add())
        session = client.session.id
        with monkeypatch.context() as in_child:
            in_child.setattr(os, "getpid", lambda: -1)
            client.__del__()
        assert client.ask("a", Visits.add()) == 2
        assert client.session.id == session


@each_client
@pytest.mark.parametrize("is_used", [False, True])
@pytest.mark.parametrize("first", ["session_id", "last_request", "cluster_id"])
def test_a_forked_child_reports_and_uses_its_own_session(served, monkeypatch, kind, is_used, first):
    async def main():
        client = kind.connect(served.address, deadline_s=60)
        parents = client.session_id
        if is_used:
            await reply_to(client.ask("parent", Visits.add()))
            await asyncio.sleep(0)
        monkeypatch.setattr(ownership, "os", SimpleNamespace(getpid=lambda: -1))
        saved = getattr(client, first)
        assert await reply_to(client.ask("child", Visits.add())) == 1

        assert client.session_id != parents and served.sessions.find(client.session_id).last == 1
        assert first != "session_id" or saved == client.session_id
        assert first != "last_request" or saved == 0
        assert not is_used or served.sessions.find(parents).last == 1

    asyncio.run(main())


def test_the_id_can_be_read_while_another_thread_draws_a_new_one(served, monkeypatch):
    client, draw, read = BlockingClient.connect(served.address), Session.draw_id, []
    reader = threading.Thread(target=lambda: read.append(client.session_id))

    def draw_while_it_is_read(session):
        reader.start()
        reader.join(0.05)  # It must wait for the new id.
        draw(session)

    monkeypatch.setattr(Session, "draw_id", draw_while_it_is_read)
    client.ask("a", Visits.add())
    reader.join()
    assert read == [session.id for session in served.sessions]


@each_client
def test_copies_of_an_unused_client_get_sessions_of_their_own(served, kind):
    """As in processes that were started from one memory image."""
    for _ in range(2):
        visit(served.address, kind, lambda client: setattr(client.session, "id", IMAGE), keep=True)
    assert [session.last for session in served.sessions] == [1, 1]


def test_a_client_that_has_never_reached_the_cluster_counts_as_unused(served, monkeypatch):
    def refuse(*_):
        raise ConnectionRefusedError

    client = BlockingClient(served.host, served.port)
    with monkeypatch.context() as unreachable, pytest.raises(TimedOut):
        unreachable.setattr(blocking_client, "open_socket", refuse)
        client.query("a", Visits.total(), deadline_s=0.05)
    in_image = client.session.id

    with client:
        assert client.session.id != in_image


async def reply_to(call):
    return call if isinstance(call, int) else await call


def cut_off(client):
    """End the connection behind the client's back."""
    is_blocking = isinstance(client, BlockingClient)
    connection = client._socket if is_blocking else client._link.transport.get_extra_info("socket")
    connection.shutdown(socket.SHUT_RDWR)


@pytest.fixture(params=[(10, 0), (2 * QUIET_S, 2 * QUIET_S)], ids=["suspended", "quiet"])
def pause(request, monkeypatch):
    """Moves the clocks on, as they appear to a process that starts from a memory image."""
    wall_s, monotonic_s = request.param
    clock = SimpleNamespace(
        time=lambda: time.time() + wall_s, monotonic=lambda: time.monotonic() + monotonic_s
    )
    return lambda: monkeypatch.setattr(cluster_client, "time", clock)


@each_client
@pytest.mark.parametrize("reads_first", [False, True])
def test_a_copy_of_a_used_client_does_not_get_the_reply_of_another(
    served, kind, pause, reads_first
):
    async def main():
        client = kind.connect(served.address)
        assert await reply_to(client.ask("a", Visits.add())) == 1
        cut_off(client)
        # Another copy has gone on in the same session, with request 2.
        other = BlockingClient(
            served.host, served.port, keep=True, session=Session(client.session.id)
        )
        with other:
            assert (other.ask("a", Visits.add()), other.last_request) == (2, 2)
        pause()

        if reads_first:
            assert await reply_to(client.query("a", Visits.total())) == 2
        assert await reply_to(client.ask("a", Visits.add())) == 3
        until(lambda: len(served.sessions) == 1, "the shared session is closed")

    asyncio.run(main())


@each_client
def test_a_session_that_can_be_resumed_outlasts_a_pause(served, kind, pause):
    async def main():
        client = kind.connect(served.address)
        await reply_to(client.ask("a", Visits.add()))
        saved = client.session_id
        cut_off(client)
        pause()

        assert await reply_to(client.ask("a", Visits.add())) == 2
        assert (client.session_id, client.last_request) == (saved, 2)

    asyncio.run(main())


def test_a_pause_between_the_commands_of_one_write_makes_them_wait_for_a_probe(served, pause):
    async def ask_after_pause(client):
        pause()
        return await client.ask("a", Visits.add())

    async def main():
        async with Client.connect(served.address) as client:
            await client.ask("a", Visits.add())
            replies = await asyncio.gather(client.ask("a", Visits.add()), ask_after_pause(client))
            assert (replies, client.session.confirmations) == ([2, 3], 1)

    asyncio.run(main())


def lose_reply_to_open(monkeypatch, then=lambda: None):
    """The connection breaks as the first reply arrives, which is that to OPEN."""
    take = cluster_client.ClusterClient._take

    def take_or_lose(client, *arguments):
        if not client.session.connected_now:
            return take(client, *arguments)
        monkeypatch.setattr(cluster_client.ClusterClient, "_take", take)
        then()
        return cluster_client.TryNext("the connection broke")

    monkeypatch.setattr(cluster_client.ClusterClient, "_take", take_or_lose)


@each_client
def test_an_unanswered_open_leaves_no_session_behind(served, kind, monkeypatch):
    lose_reply_to_open(monkeypatch)
    visit(served.address, kind, keep=True)
    assert [session.last for session in served.sessions] == [1]


@each_client
def test_a_copy_does_not_repeat_an_unanswered_open(served, kind, pause, monkeypatch):
    lose_reply_to_open(monkeypatch, then=pause)
    visit(served.address, kind, keep=True)
    assert sorted(session.last for session in served.sessions) == [0, 1]


@pytest.mark.parametrize(
    "use",
    [lambda client: client.query("a", Visits.total()), BlockingClient.__enter__],
    ids=["call", "with"],
)
def test_a_client_that_gave_up_on_its_open_counts_as_unused(served, monkeypatch, use):
    def give_up():
        raise KeyboardInterrupt

    lose_reply_to_open(monkeypatch, then=give_up)
    client = BlockingClient(served.host, served.port)
    with pytest.raises(KeyboardInterrupt):
        use(client)
    in_image = client.session.id

    with client:
        assert client.session.id != in_image


def test_an_old_unknown_keeps_no_copy_in_its_session_and_can_be_resolved(served, pause):
    with BlockingClient.connect(served.address) as client:
        with pytest.raises(Unknown) as raised:
            client.ask("a", Visits.add(), deadline_s=0)
        assert client.ask("a", Visits.add()) == 2
        cut_off(client)
        pause()

        assert client.ask("a", Visits.add()) == 3
        assert [session.last for session in served.sessions] == [2, 1]
        assert client.resolve(raised.value) == 1


def test_closing_in_a_signal_handler_ends_the_waiting_call(served):
    client = BlockingClient.connect(served.address, deadline_s=NEVER_S)
    client.ask("a", Visits.add())
    wait = client._wait_for_socket

    def wait_and_get_a_signal(*arguments):
        if has_input := wait(*arguments):
            signal.raise_signal(signal.SIGUSR1)
        return has_input

    client._wait_for_socket = wait_and_get_a_signal
    before = signal.signal(signal.SIGUSR1, lambda *_: client.close())
    try:
        with pytest.raises(ClientClosed):
            client.ask("a", Visits.add())
    finally:
        signal.signal(signal.SIGUSR1, before)


@pytest.fixture
def slow_names(served, monkeypatch):
    """`stuck.test` is never resolved. `slow.test` is, once `next.test` has been tried."""
    look_up, is_over, has_moved_on = socket.getaddrinfo, threading.Event(), threading.Event()

    def resolve(host, *rest, **named):
        if host == "slow.test":
            has_moved_on.clear()
            has_moved_on.wait()
        elif host == "stuck.test":
            is_over.wait()
        elif host == "next.test":
            has_moved_on.set()
        if host in ("stuck.test", "next.test"):
            raise socket.gaierror(socket.EAI_AGAIN, "no answer")
        return look_up(served.host, *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(blocking_client, "ATTEMPT_S", 0.3)
    monkeypatch.setattr(asyncio_lookout, "ATTEMPT_S", 0.3)
    yield
    is_over.set()
    has_moved_on.set()


@each_client
@pytest.mark.parametrize("hosts", [("stuck.test", "quick.test"), ("slow.test", "next.test")])
def test_a_lookup_that_outlasts_an_attempt_keeps_no_client_out(served, slow_names, kind, hosts):
    assert visit([(host, served.port) for host in hosts], kind) == 1
