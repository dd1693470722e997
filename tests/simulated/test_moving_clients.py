"""Clients leave a silent leader as soon as it has a successor, stay with one that is only slow, and
follow the cluster to new members."""

import asyncio
from contextlib import aclosing

import pytest
from simulated_cluster import CLIENTS, Cluster, tallies

from leftfold import WrongCluster
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.actors.system_messages.system_requests import ReadIds
from leftfold.runtime.client.reconnecting.liveness import PATIENCE_S
from leftfold.runtime.client.reconnecting.reconnect import Addresses, parse
from leftfold.runtime.client.service_client import ServiceClient
from leftfold.runtime.client.transport.credentials import Credentials
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.cluster.cluster_link import ClusterLink

ELECTION_S = 0.24
FAULTS = {
    "frozen": lambda cluster, replica: replica.pause(),
    "consensus frozen": lambda cluster, replica: replica.pause("consensus"),
    "cut off": lambda cluster, replica: cluster.partition(replica, clients=True),
    "cut off from its peers": lambda cluster, replica: cluster.partition(replica),
}


def add():
    return tallies().Tally.add(1, b"")


async def first_event(client, **options):
    async with aclosing(client.subscribe(message=tallies().Added, **options)) as events:
        return await anext(events)


def timed_s(cluster, awaitable):
    began_s = cluster.now_s
    cluster.complete(awaitable)
    return cluster.now_s - began_s


def repair(cluster, replica):
    replica.resume()
    cluster.heal()
    cluster.run(cluster.rng.uniform(1.2, 1.5))


def replace_all(cluster):
    """One by one. The old machines are switched off, so nothing even refuses a connection."""
    for old in list(cluster):
        cluster.wait_until_ready(cluster.join())
        settle(cluster)
        cluster.control(cluster.leader(), "members", operation="remove", id=old.id)
        cluster.run_until(lambda old=old: not old.is_up, "it stops")
        cluster.run(0.1)
        cluster.cut(CLIENTS, old.id)
        settle(cluster)


def settle(cluster):
    while not cluster.control(cluster.leader(), "members")["settled"]:
        cluster.run(0.1)


def behind_nat(cluster):
    """Clients reach the replicas only at the returned addresses; at the others, nothing answers."""
    inside = {f"outside-{replica.id}:7700": replica.address for replica in cluster}

    async def connect(protocol, address):
        if address not in inside:
            await asyncio.Event().wait()
        return await cluster._connect(protocol, inside[address])

    cluster.loop.connect = connect
    return list(inside)


def open_at(cluster, addresses):
    client = cluster.client()
    client._addresses.known[:] = client._addresses.given = parse(addresses)
    return cluster.complete(client.__aenter__())


class Pages:
    """Stands in for the web server around its link."""

    def __init__(self, cluster, *replicas):
        self.cluster, self.lost, self._answered = cluster, [], None
        addresses = Addresses([*parse([replica.address for replica in replicas or cluster])])
        addresses.rng.seed(0)
        self.link = ClusterLink(addresses, Credentials(), self)
        cluster.spawn(self.link.run())

    async def ask(self):
        self._answered = self.cluster.loop.create_future()
        self.cluster_connected(None)
        await self._answered

    def cluster_connected(self, welcome):
        self.link.send(frames.open_session(b"s" * 16))

    def cluster_lost(self, reason):
        self.lost.append(reason)

    def cluster_sent(self, received):
        if received[-1][0] == SlotType.REFUSED:
            self.cluster.loop.call_later(0.01, self.cluster_connected, None)
        elif self._answered and not self._answered.done():
            self._answered.set_result(None)


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_all_wait_for_little_more_than_the_election(fault):
    with Cluster(tallies()) as cluster:
        pages, rounds = Pages(cluster), 3
        given_all, given_one = cluster.open_client(), cluster.open_client(cluster[1])
        cluster.complete(pages.ask())
        for _ in range(rounds):
            reader, leader = cluster.open_client(), cluster.leader()
            reading = cluster.spawn(first_event(reader, after=None))
            cluster.run(cluster.rng.uniform(0.1, 0.5))
            FAULTS[fault](cluster, leader)
            calls = [given_all.ask(0, add()), given_one.ask(0, add()), pages.ask()]
            began_s, calls = cluster.now_s, [*map(cluster.spawn, calls)]
            cluster.leader(other_than=leader)
            # A leader that has already stepped down refuses the calls, so the clients back off.
            has_refused = fault == "cut off from its peers" and not leader.is_leader
            cluster.run(0.05 if has_refused else 0.02)
            assert all(call.done() for call in calls)
            # A gateway that still answers pings gives its consensus a second.
            limit_s = 1.2 if fault == "consensus frozen" else 1.45 * ELECTION_S
            cluster.run(max(0, began_s + limit_s - cluster.now_s))
            assert reading.result()
            cluster.complete(reader.aclose())
            repair(cluster, leader)
        assert cluster.query(0, tallies().Tally.read()) == 2 * rounds


@pytest.mark.long
@pytest.mark.parametrize("process", ["logic", "journal"])
def test_a_slow_cluster_causes_no_reconnects_and_few_connections(process):
    with Cluster(tallies(), election_ms=2000 if process == "journal" else 240) as cluster:
        client, pages, leader = cluster.open_client(), Pages(cluster), cluster.leader()
        cluster.complete(pages.ask())
        link, term, pages.lost = client._link, leader.counter("term"), []
        accepted = sum(replica.generation.gateway.state.accepted for replica in cluster)
        for replica in cluster:
            replica.pause(process)
        calls = [cluster.spawn(client.ask(0, add())), cluster.spawn(pages.ask())]
        cluster.run(7)
        for replica in cluster:
            replica.resume()
        cluster.run_until(lambda: all(call.done() for call in calls))
        assert leader.counter("term") == term
        assert client._link is link and not pages.lost
        # Two scouts from each of the two clients, for five seconds at a time.
        assert sum(r.generation.gateway.state.accepted for r in cluster) == accepted + 8
        cluster.run(6)
        assert [r.generation.gateway.state.connections for r in cluster.followers()] == [0, 0]


@pytest.mark.campaign
@pytest.mark.parametrize("size", [1, 3])
def test_a_connection_that_fails_silently_is_replaced_although_the_leader_is_fine(size):
    with Cluster(tallies(), size) as cluster:
        client = cluster.open_client()
        for _ in range(2):
            client._link.transport._end.other.receive = lambda data: None
            assert PATIENCE_S < timed_s(cluster, client.ask(0, add())) < 3 * PATIENCE_S + 0.1


def test_the_connection_to_the_only_replica_outlasts_its_pause():
    with Cluster(tallies(), 1) as cluster:
        client = cluster.open_client()
        link = client._link
        cluster[1].pause()
        call = cluster.spawn(client.ask(0, add()))
        cluster.run(10)
        cluster[1].resume()
        assert cluster.complete(call) == 1 and client._link is link


@pytest.mark.long
@pytest.mark.parametrize("is_old_address_silent", [False, True])
def test_clients_follow_a_member_to_each_new_address(is_old_address_silent):
    async def connect(protocol, address):
        if is_old_address_silent and all(replica.address != address for replica in cluster):
            await asyncio.Event().wait()
        return await cluster._connect(protocol, address)

    with Cluster(tallies()) as cluster:
        moved, cluster.loop.connect = cluster.leader(), connect
        clients, pages = [cluster.open_client(), cluster.open_client(moved)], Pages(cluster)
        cluster.complete(pages.ask())
        for port in (7701, 7702, 7703):
            cluster.run(0.5)
            moved.kill()
            moved.address = f"127.0.0.{moved.id}:{port}"
            moved.start()
            cluster.wait_until_ready(moved)
            cluster.transfer(moved)
            for client in clients:
                assert timed_s(cluster, client.ask(0, add())) < 4
            assert timed_s(cluster, pages.ask()) < 4
        assert {port for _, port in clients[0]._addresses.known} == {7700, 7703}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_learner", [False, True])
def test_a_subscriber_leaves_a_replica_that_is_cut_off_from_the_leader(is_learner):
    with Cluster(tallies()) as cluster:
        replica = cluster.join(promote=False) if is_learner else cluster.followers()[0]
        cluster.wait_until_ready(replica)
        reader = cluster.open_client(replica)
        reading = cluster.spawn(first_event(reader))
        cluster.run(0.1)
        reader._addresses._hinted = parse(replica.address)[0]
        reader._link.close()
        cluster.run(0.1)
        assert replica.generation.gateway.state.subscriptions == 1
        cluster.partition(replica)
        cluster.ask(0, add())
        assert timed_s(cluster, reading) < (3 if is_learner else 1)


@pytest.mark.campaign
def test_a_subscriber_is_told_that_the_cluster_has_no_leader(caplog):
    with Cluster(tallies()) as cluster:
        reader, followers = cluster.open_client(deadline_s=2), cluster.followers()
        reading = cluster.spawn(first_event(reader))
        cluster.run(0.1)
        cluster.stop(*followers)
        cluster.run(4)
        assert "cannot reach a leader" in caplog.messages[0]
        followers[0].start()
        cluster.ask(0, add())
        cluster.complete(reading)
        assert caplog.messages[1:] == ["This client's subscriptions are served again."]


@pytest.mark.later_cases_long
@pytest.mark.parametrize("size", [1, 3])
def test_clients_survive_the_replacement_of_all_members(size):
    with Cluster(tallies(), size) as cluster:
        idle, reader, pages = cluster.open_client(), cluster.open_client(), Pages(cluster)
        given = ",".join(replica.address for replica in cluster)
        worker = cluster.complete(ServiceClient(given, lambda *_: None).__aenter__())
        cluster.complete(worker.query(ReadIds([])))
        reading = cluster.spawn(first_event(reader))
        replace_all(cluster)
        cluster.run(5)
        assert timed_s(cluster, idle.ask(0, add())) < 0.1
        assert timed_s(cluster, reading) < 0.1 and timed_s(cluster, pages.ask()) < 0.1

        # The old addresses no longer slow down a failover, and a new session knows the new ones.
        worker._client.session.expire(WrongCluster("as if it had expired"))
        if size == 3:
            cluster.leader().kill()
            assert timed_s(cluster, idle.ask(0, add())) < 0.1
        assert timed_s(cluster, worker.query(ReadIds([]))) < 1


@pytest.mark.long
def test_unreachable_advertised_addresses_delay_no_failover():
    with Cluster(tallies()) as cluster:
        client = open_at(cluster, behind_nat(cluster))
        for _ in range(3):
            (leader := cluster.leader()).kill()
            assert timed_s(cluster, client.ask(0, add())) < 0.1
            leader.start()
            cluster.wait_until_ready(leader)
            (leader := cluster.leader()).pause()
            assert timed_s(cluster, client.ask(0, add())) < 3 * ELECTION_S
            repair(cluster, leader)
        assert {host for host, _ in client._addresses.known} == {f"outside-{n}" for n in (1, 2, 3)}


@pytest.mark.campaign
def test_they_do_not_delay_the_return_to_the_only_reachable_address():
    with Cluster(tallies()) as cluster:
        leader = cluster.leader()
        client = open_at(cluster, [behind_nat(cluster)[leader.id - 1]])
        cluster.run(0.5)
        assert len(client._addresses.spare) == 2
        leader.kill()
        cluster.run(2)
        leader.start()
        cluster.wait_until_ready(leader)
        cluster.transfer(leader)
        assert timed_s(cluster, client.ask(0, add())) < 1.3  # A redirect may be under way.
        assert not client._addresses.several


@pytest.mark.campaign
def test_a_client_with_one_address_notices_a_power_cut_soon_after_the_restart():
    with Cluster(tallies(), 1, peer_address="") as cluster:
        client, replica = cluster.open_client(), cluster[1]
        replica.pause("logic")
        call = cluster.spawn(client.ask(0, add()))
        cluster.run(0.1)
        replica.cut_power()
        cluster.run(0.5)
        replica.start()
        assert timed_s(cluster, call) < 2


@pytest.mark.campaign
def test_a_long_connect_timeout_does_not_keep_a_client_on_a_dead_connection():
    """The only replica loses power between accepting the connection and greeting it."""
    with Cluster(tallies(), 1) as cluster:
        (replica,) = cluster
        client = cluster.open_client(connect_s=3600)
        replica.pause("gateway")
        client._link.close()
        cluster.run(1)
        replica.cut_power()
        replica.start()
        assert cluster.complete(client.ask(0, tallies().Tally.add(0, b""), deadline_s=20)) == 1
