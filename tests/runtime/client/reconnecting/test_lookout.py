"""Rosters and scouts: on the wire, in the blocking client, and which addresses they make a client
trust. tests/simulated/test_moving_clients.py has the asyncio client and the web server."""

import asyncio
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from attrs import evolve
from harnesses.scripted_replicas import NOT_LEADER, ScriptedCluster
from harnesses.socketless_connections import CLUSTER, WELCOME, SocketlessConnections, ping, run_of
from processes.cluster_load import cells
from services.certificates import Authority

from leftfold import BlockingClient, WrongCluster
from leftfold.actors.ledger import Deposit, app
from leftfold.runtime._native import lib
from leftfold.runtime.client.reconnecting.asyncio_lookout import Watcher
from leftfold.runtime.client.reconnecting.failover import ELECTION_RETRIES_MAX
from leftfold.runtime.client.reconnecting.lookout import Scout
from leftfold.runtime.client.reconnecting.reconnect import Addresses
from leftfold.runtime.client.transport.blocking_socket import ScoutThreads
from leftfold.runtime.client.transport.credentials import Credentials
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.cluster.cluster_link import ClusterLink

ROSTER = frames.Roster(7, 2, 240, {1: "", 2: "[::1]:7700", 3: "bank-3:7700"})
OTHER_CLUSTER = bytes(reversed(CLUSTER))
NEVER_S = 600.0


def until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.002)


def deposit(client):
    return client.ask("bank", Deposit("alice", 1)).cents


def learned(*given):
    """The addresses of a client that has been greeted by replica 1, at the first of them."""
    addresses = Addresses([*given])
    addresses.greeted(addresses.next(0)[0], frames.Welcome(1, CLUSTER, 0, 0, 1))
    addresses.learn(ROSTER, is_from_leader=False)
    return addresses


def test_the_gateway_sends_rosters_only_to_clients_that_ask():
    assert frames.READS_NOTICES == lib.WIRE_READS_NOTICES
    gateway, frame = SocketlessConnections(), ROSTER.encode(1024)
    plain, early = gateway.open(), gateway.open(greet=False)
    gateway.feed(plain, ping(0))
    gateway.feed(early, frames.greeting())
    assert len(gateway.take(plain)) == len(gateway.take(early)) - len(WELCOME) == len(ping(0))

    gateway.deliver(run_of(frame))
    gateway.feed(late := gateway.open(greet=False), frames.greeting())
    assert (gateway.take(plain), gateway.take(early)) == (b"", frame)
    assert frames.Decoder().receive(gateway.take(late))[1] == ROSTER

    gateway.deliver(run_of(frame))
    assert gateway.take(early) == b"", "nothing has changed"
    for _ in range(2):
        lib.gateway_expire(gateway.handle, 2 * 10**9)
    assert frames.Decoder().receive(gateway.take(early)) == [evolve(ROSTER, leader=0)]


def test_a_roster_that_is_too_long_keeps_all_ids():
    members = {2**63 + id: "a" * 240 + ":7700" for id in range(64)}
    frame = frames.Roster(1, 0, 240, members).encode(lib.WIRE_ROSTER_BYTES_MAX)
    (roster,) = frames.Decoder().receive(frame)
    assert len(frame) <= lib.WIRE_ROSTER_BYTES_MAX
    assert roster.members.keys() == members.keys() and any(roster.members.values())


def test_a_blocking_client_stays_with_a_slow_leader_and_moves_to_its_successor():
    with ScriptedCluster(app, 3) as cluster, ThreadPoolExecutor() as pool:
        first, second, third = cluster.replicas
        cluster.elect(first, 1)
        with BlockingClient.connect(first.text, patience_s=NEVER_S) as client:
            first.answers = False
            call = pool.submit(deposit, client)
            until(lambda: client._liveness.vouched_s > 0 and second.open and third.open)
            assert first.accepted == 1 and not second.asked and not third.asked
            cluster.elect(third, 2)
            assert call.result(30) == 1 and not second.asked
        until(lambda: all(thread.name != "leftfold scout" for thread in threading.enumerate()))


def test_a_blocking_subscriber_that_only_waits_moves_too():
    with ScriptedCluster(cells.app, 2) as cluster:
        first, second = cluster.replicas
        cluster.elect(first, 1)
        with BlockingClient.connect(first.text, patience_s=NEVER_S) as watcher:
            events = watcher.events(actor=cells.Cell, after=None, silence_s=30)
            first.answers = False
            cluster.elect(second, 2)
            with BlockingClient.connect(second.text) as client:
                client.ask("a", cells.Write(5))
            assert next(events).message.value == 5


def test_a_blocking_client_finds_the_members_that_it_was_not_given():
    with ScriptedCluster(app, 2) as cluster:
        first, second = cluster.replicas
        cluster.elect(first, 1)
        with BlockingClient.connect(first.text) as client:
            cluster.close(0)
            cluster.elect(second, 2)
            assert deposit(client) == 1


def test_a_learned_address_leads_into_no_other_cluster():
    with ScriptedCluster(app, 2) as cluster:
        first, stranger = cluster.replicas
        cluster.elect(first, 1)
        stranger.cluster_id = OTHER_CLUSTER
        with BlockingClient.connect(first.text) as client:
            assert deposit(client) == 1
            first.cluster_id = OTHER_CLUSTER  # As after a restore.
            first.hang_up()
            with pytest.raises(WrongCluster):
                deposit(client)
        assert stranger.accepted and not stranger.asked


def test_the_web_server_follows_no_hint_into_another_cluster():
    class Listener:
        clusters = frozenset()

        def cluster_connected(self, welcome):
            self.clusters |= {welcome.cluster_id}
            link.send(frames.open_session(b"s" * 16))

        def cluster_lost(self, reason):
            pass

    async def run():
        running = asyncio.create_task(link.run())
        await asyncio.to_thread(until, lambda: "another cluster" in link.disconnect_reason)
        running.cancel()

    with ScriptedCluster(app, 2) as cluster:
        first, cluster.leader = cluster.replicas
        cluster.leader.cluster_id = OTHER_CLUSTER
        link = ClusterLink(Addresses([first.address]), Credentials(), Listener())
        asyncio.run(run())
        assert link.listener.clusters == {CLUSTER}


def test_a_scout_ignores_a_replica_whose_welcome_names_another_cluster():
    scout = Scout(("a", 1), OTHER_CLUSTER, 0)
    scout.receive(WELCOME + ROSTER.encode(1024))
    assert scout.is_over and scout.welcome is None and scout.roster is None


@pytest.mark.parametrize("io", [ScoutThreads, Watcher])
@pytest.mark.parametrize("named", ["127.0.0.1", "elsewhere"])
def test_a_scout_presents_its_token_only_to_a_certificate_for_the_address(tmp_path, io, named):
    files, received = Authority(tmp_path, "ca").issue("replica", named), []
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)

    async def serve(reader, writer):
        received.append(await reader.read(100))
        writer.write(WELCOME + ROSTER.encode(1024))
        writer.close()

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
            scout = Scout(server.sockets[0].getsockname(), CLUSTER, 0)
            (scouts := io(Credentials(files.authority).context(), "secret")).dispatch(scout)
            await asyncio.to_thread(until, lambda: scouts and scout.is_over)
            return scout

    scout = asyncio.run(run())
    if named == "elsewhere":
        assert "certificate is not accepted" in scout.failure and not received
    else:
        assert scout.roster == ROSTER
        assert received == [
            frames.greeting(CLUSTER, "secret", reads_secret=True, reads_queued=True)
        ]


def test_learned_addresses_are_spare_until_they_have_answered():
    addresses = learned(("a", 1))
    assert addresses.spare == [("::1", 7700), ("bank-3", 7700)] and not addresses.several
    addresses.confirm(("bank-3", 7700))
    assert addresses.spare == [("::1", 7700)] and addresses.several


def test_only_a_leader_retires_a_member_and_a_given_address_stays_spare():
    addresses, smaller = learned(("a", 1), ("bank-3", 7700)), frames.Roster(8, 1, 240, {1: ""})
    addresses.learn(smaller, is_from_leader=False)
    assert addresses.known == [("a", 1), ("bank-3", 7700)]
    addresses.learn(smaller, is_from_leader=True)
    assert (addresses.known, addresses.spare) == ([("a", 1)], [("bank-3", 7700)])


@pytest.mark.parametrize("is_served", [False, True])
def test_once_the_given_address_is_another_clusters_the_learned_ones_get_one_try(is_served):
    addresses = learned(("a", 1))
    addresses.ban("it belongs to another cluster")
    for _ in range(2):
        addresses.next(0)
        if is_served:
            addresses.served()
        addresses.failed("refused", 0)
    assert addresses.none_left != is_served


def test_another_cluster_at_a_given_address_voids_what_was_learned():
    addresses = learned(("a", 1))
    addresses.confirm(("bank-3", 7700))
    addresses.greeted(("a", 1), frames.Welcome(1, OTHER_CLUSTER, 0, 0, 1))
    assert (addresses.known, addresses.spare) == ([("a", 1)], [])


def lose_leader(cluster, leader):
    cluster.leader = None
    cluster.close(cluster.replicas.index(leader))


def test_after_a_leaders_death_a_client_connects_once_and_waits_for_the_election():
    with ScriptedCluster(app, 3) as cluster, ThreadPoolExecutor() as pool:
        first, second, third = cluster.replicas
        cluster.elect(second, 1, election_ms=600_000)
        with BlockingClient.connect(
            [second.text, third.text, first.text], patience_s=NEVER_S
        ) as client:
            deposit(client)

            def win_at_third_refusal(slot):
                if len(first.asked) == 3:
                    cluster.leader = first
                return [slot]

            first.rewrite = win_at_third_refusal
            lose_leader(cluster, second)

            assert pool.submit(deposit, client).result(30) == 2
        assert (first.accepted, third.accepted) == (1, 0)


def test_a_client_leaves_an_expected_successor_that_finds_no_leader():
    with ScriptedCluster(app, 3) as cluster:
        first, second, third = cluster.replicas
        cluster.elect(first, 1, election_ms=600_000)
        with BlockingClient.connect(cluster.text, patience_s=NEVER_S) as client:
            deposit(client)
            second.refuses = (NOT_LEADER, "")
            lose_leader(cluster, first)
            cluster.leader = third

            assert deposit(client) == 2
        assert len(second.asked) == 1 + ELECTION_RETRIES_MAX
