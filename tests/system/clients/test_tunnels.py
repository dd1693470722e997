"""Clients and commands behind a tunnel or a proxy, where advertised addresses cannot be trusted."""

import asyncio
import itertools
import select
import socket
import socketserver
import threading
from contextlib import contextmanager, suppress

import pytest
from counting import Add
from processes.cluster import STEADY, cluster
from processes.replica import DEADLINE_S, replica, wait_until

from leftfold import BlockingClient, Client
from leftfold.runtime.client.reconnecting.lookout import Scout
from leftfold.runtime.client.reconnecting.reconnect import Addresses
from leftfold.runtime.client.transport.credentials import Credentials
from leftfold.runtime.client.transport.greeting import Greeting
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.replica.host_address import address_text
from leftfold.runtime.replica.identity import load_identity
from leftfold.runtime.web.cluster.cluster_link import ClusterLink
from leftfold.tools.cli import call
from leftfold.tools.commands.members import wait_settled
from leftfold.tools.replicas import find_leader
from leftfold.tools.replicas.admin_client import AdminClient
from leftfold.tools.replicas.member_address import MemberAddress

pytestmark = pytest.mark.campaign

TOKEN = "5f0c1e7a9b3d4c2e"


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LEFTFOLD_TOKEN", TOKEN)
        directory = tmp_path_factory.mktemp("cluster")
        with cluster(directory, tokens=("another", TOKEN), **STEADY) as running:
            running.cluster_id = load_identity(running.path(1)).cluster_id
            running.followers = list(running.addresses)
            running.chief = running.followers.pop(running.leader() - 1)
            yield running


@contextmanager
def proxy(*targets):
    """Yields its address, and what clients have sent. It takes the targets in turn."""
    turns = itertools.cycle(targets)
    heard = bytearray()

    def relay(near, *_):
        with suppress(OSError), socket.socket() as far:
            far.connect(next(turns))
            while True:
                source = select.select([near, far], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if source is near:
                    heard.extend(data)
                (far if source is near else near).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield server.server_address, heard
        finally:
            server.shutdown()


@pytest.fixture
def firewall(members, monkeypatch):
    """Commands cannot reach the members' own addresses."""
    connect = socket.create_connection

    def refuse(address, *arguments):
        if address in members.addresses:
            raise ConnectionRefusedError
        return connect(address, *arguments)

    monkeypatch.setattr(socket, "create_connection", refuse)


def trust_from(members, address):
    return scouted(address, members.cluster_id, is_given=True).trust


def scouted(address, cluster_id, **options):
    scout = Scout(address, cluster_id, 0, **options)
    with socket.create_connection(address, DEADLINE_S) as link:
        link.sendall(scout.begin(TOKEN, has_tls=False))
        while not (scout.is_over or (scout.roster if scout.is_given else scout.welcome)):
            data = link.recv(4096)
            assert data
            if answer := scout.receive(data):
                link.sendall(answer)
    return scout


@pytest.mark.long
def test_clients_with_a_token_outlive_every_member_that_they_were_given(tmp_path, monkeypatch):
    def replace(old):
        new = running.join(old)
        running.wait_ready(new)
        wait_settled([running.serves[old]], 0, DEADLINE_S)
        running.transfer(new)
        wait_settled([running.serves[new]], running.members(new)["last"], DEADLINE_S)
        removal = running.members(new, operation="remove", id=old)
        wait_settled([running.serves[new]], removal["index"], DEADLINE_S)
        running.kill(old)

    async def main():
        given = running.addresses
        async with Client.connect(given, token=TOKEN) as client:
            with BlockingClient.connect(given, token=TOKEN) as blocking:
                assert await client.ask("a", Add(1)) == blocking.ask("b", Add(1))
                await asyncio.to_thread(replace, 1)
                assert await client.ask("a", Add(1)) == blocking.ask("b", Add(1))

    monkeypatch.setenv("LEFTFOLD_TOKEN", TOKEN)
    with cluster(tmp_path, count=1, tokens=(TOKEN,), **STEADY) as running:
        asyncio.run(main())


@pytest.mark.long
def test_every_kind_of_client_goes_on_to_a_member_that_proves_itself(members):
    follower = members.followers[0]

    class Listener:
        def __getattr__(self, name):
            return lambda *_: None

        def cluster_connected(self, welcome):
            self.link.send(frames.open_session(b"s" * 16))
            if welcome.replica_id == members.leader():
                self.arrived.set()

    async def main():
        async with Client.connect([follower], token=TOKEN) as client:
            await client.ask("a", Add(1))
        web = Listener()
        web.arrived = asyncio.Event()
        web.link = ClusterLink(Addresses([follower]), Credentials(token=TOKEN), web)
        running = asyncio.create_task(web.link.run())
        await asyncio.wait_for(web.arrived.wait(), DEADLINE_S)
        running.cancel()

    asyncio.run(main())
    with BlockingClient.connect([follower], token=TOKEN) as client:
        client.ask("a", Add(1))
    assert find_leader.find_leader([follower])[0] == members.chief
    assert scouted(follower, members.cluster_id, trust=trust_from(members, members.chief)).welcome


@pytest.mark.long
def test_a_member_still_proves_itself_when_it_restarts_alone(tmp_path, monkeypatch):
    monkeypatch.setenv("LEFTFOLD_TOKEN", TOKEN)
    with cluster(tmp_path, count=2, tokens=(TOKEN,)) as running:
        trust = trust_from(running, running.serves[1])
        running.kill(1)
        running.kill(2)
        running.start(2)

        def is_proven():
            with suppress(ConnectionError):
                return scouted(running.serves[2], running.cluster_id, trust=trust).welcome

        wait_until(is_proven, "the proof")
        assert (running.path(2) / "member-keys").stat().st_mode & 0o077 == 0


@pytest.mark.long
def test_a_member_without_tokens_leads_clients_to_one_that_has_them(tmp_path, monkeypatch):
    monkeypatch.setenv("LEFTFOLD_TOKEN", TOKEN)
    with cluster(tmp_path, count=2) as running:
        running.kill(2)
        running.start(2, tokens=(TOKEN,))
        running.wait_ready()
        trust = trust_from(running, running.serves[1])
        assert scouted(running.serves[2], running.cluster_id, trust=trust).welcome


def test_a_program_that_passes_the_challenge_on_to_a_member_gets_no_token(members):
    trust = trust_from(members, members.chief)
    with proxy(members.chief) as (address, heard):
        assert "has not proved" in scouted(address, members.cluster_id, trust=trust).failure
        learned = MemberAddress.of(address, members.cluster_id.hex(), 1, is_given=False)
        with pytest.raises(OperatorError, match="has not proved"), AdminClient(learned):
            pass
    assert heard and TOKEN.encode() not in heard and members.cluster_id not in heard


def test_a_proof_holds_once_and_admits_nobody(members):
    trust = trust_from(members, members.followers[0])
    first, second = (Greeting(members.cluster_id, TOKEN, members.chief, trust) for _ in range(2))
    with socket.create_connection(members.chief, DEADLINE_S) as link:
        link.sendall(first.begin())
        (proof,) = frames.Decoder().receive(link.recv(4096))
        link.sendall(frames.open_session(b"s" * 16))
        (refusal,) = frames.Decoder().receive(link.recv(4096))
    assert isinstance(refusal, frames.Error)
    assert TOKEN.encode() in first.answer(proof)
    second.begin()
    with pytest.raises(frames.ProtocolError):
        second.answer(proof)


def test_a_replica_that_needs_no_token_needs_no_proof(tmp_path):
    with replica(tmp_path / "data") as running:
        address = ("127.0.0.1", running.port)
        assert scouted(address, load_identity(running.directory).cluster_id).welcome
        assert "another cluster" in scouted(address, b"x" * 16).failure


@pytest.mark.long
def test_commands_work_through_a_proxy(members, firewall):
    with proxy(*members.addresses) as (address, _):
        with BlockingClient.connect([address], token=TOKEN) as client:
            client.ask("a", Add(1))
        for line in ("members", "state Counter a", "upgrade", "parked") * 3:
            assert call([*line.split(), "--connect", address_text(address)]) == 0, line
        leader, listed = find_leader.find_leader([address])
        assert find_leader.statuses(leader, listed, [address]).keys() == {1, 2, 3}


def test_a_tunnel_to_a_follower_names_the_leader(members, firewall, monkeypatch, capsys):
    monkeypatch.setattr(find_leader, "ELECTION_WAIT_S", 0.1)
    with proxy(members.followers[0]) as (address, _):
        for line in ("members", "state Counter a", "upgrade", "transfer", "skip 1.0"):
            assert call([*line.split(), "--connect", address_text(address)]) == 1
            said = capsys.readouterr().err
            assert f"cannot be reached from here at {address_text(members.chief)}" in said
            assert "no leader" not in said


def test_clients_with_a_token_outlive_the_only_member_that_they_were_given(members):
    async def main():
        with BlockingClient.connect([members.chief], **options) as blocking:
            async with Client.connect([members.chief], **options) as client:
                await client.ask("a", Add(1))
                blocking.ask("a", Add(1))
                members.kill(leader)
                await client.ask("a", Add(1))
                blocking.ask("a", Add(1))

    options = {"token": TOKEN, "deadline_s": DEADLINE_S}
    leader = members.leader()
    asyncio.run(main())
    members.start(leader)
    members.wait_ready(leader)
    members.transfer(leader)
