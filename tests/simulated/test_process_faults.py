"""A cluster loses and repeats nothing when processes are paused or killed, or clocks are wrong."""

import asyncio
import itertools
import random
from collections import Counter

import pytest
from cells import Cell, Write
from shaky_bank import Balance, Deposit, Transfer
from simulated_cluster import MS, SECOND, Cluster, loaded, tallies

from leftfold import ActorFailed, Rejected
from leftfold.runtime.replica.topology import PROCESSES

YEAR_NS = 365 * 24 * 3600 * SECOND


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("process", PROCESSES)
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_clients_are_served_while_any_one_process_is_paused(role, process):
    with loaded(pause_s=0.3) as (cluster, load):
        paused = cluster.leader() if role == "leader" else cluster.followers()[0]
        paused.pause(process)
        cluster.run(1)
        load.wait_until_served()
        assert cluster.leader() is not paused
        paused.resume()
        load.wait_until_served()


@pytest.mark.campaign
def test_a_leader_whose_disk_hangs_hands_over_although_it_reaches_only_one_follower():
    """Nothing commits, and that follower refuses to elect the other while it hears the leader."""
    with loaded(pause_s=0.3) as (cluster, load):
        leader, unreachable = cluster.leader(), cluster.followers()[0]
        cluster.cut(leader.id, unreachable.id)
        cluster.cut(unreachable.id, leader.id)
        leader.pause("journal")
        load.wait_until_served()
        leader.resume()
        cluster.heal()


@pytest.mark.campaign
def test_killing_all_replicas_at_once_loses_nothing():
    """They are killed twice, so that at the second kill the log has entries from before the first."""
    with loaded() as (cluster, load):
        for _ in range(2):
            for replica in cluster:
                replica.kill()
            for replica in cluster:
                replica.start()
            load.wait_until_served()


@pytest.mark.long
def test_clients_are_answered_whenever_the_leader_dies_next_to_a_frozen_member():
    with loaded(pause_s=0.5) as (cluster, load):
        frozen = cluster.followers()[0]
        frozen.pause("logic")
        cluster.run_until(lambda: frozen.counter("logic_stalled"))
        cluster.transfer(frozen)
        for _ in range(20):
            (leader := cluster.leader(other_than=frozen)).kill()
            load.wait_until_served(within_s=5)
            leader.start()
            cluster.wait_until_ready(leader)
        assert len(frozen.said("takes over")) > 1
        frozen.resume()


def test_a_new_cluster_serves_although_a_member_dies_during_the_first_election():
    with Cluster(tallies(), start=False) as cluster:
        for replica in cluster:
            replica.disk.sync_ns = 20 * MS
            replica.start(election_ms=240 if replica.id == 1 else 2000)
        cluster.run_until(lambda: cluster[3].counter("term"), "it has been asked for its vote")
        cluster[3].kill()
        assert cluster.ask(0, tallies().Tally.add(1, b"")) == 1


@pytest.mark.campaign
def test_leadership_is_transferred_to_the_requested_replica():
    with loaded() as (cluster, load):
        for target in cluster.followers():
            cluster.transfer(target)
            load.wait_until_served()
        assert load.longest_wait_s() < 0.1


@pytest.mark.parametrize("chosen", [2, 3])
def test_each_replica_may_have_its_own_election_timeout(chosen):
    with Cluster("counting:app", start=False) as cluster:
        for replica in cluster:
            replica.start(election_ms=240 if replica.id == chosen else 30_000)
        assert cluster.leader().id == chosen


@pytest.mark.campaign
@pytest.mark.parametrize(("offset_ns", "direction"), [(YEAR_NS, "ahead"), (-YEAR_NS, "behind")])
def test_a_leader_with_a_wrong_clock_is_reported_and_uses_the_other_clocks(offset_ns, direction):
    with loaded(pause_s=0.5) as (cluster, load):
        skewed = cluster.followers()[0]
        skewed.wall_offset_ns = offset_ns
        cluster.restart(skewed)
        warning = f"that of replica {skewed.id} is 365 days {direction}"
        cluster.run_until(lambda: skewed.said(warning), "the warning")
        cluster.transfer(skewed)
        load.wait_until_served()
        assert abs(cluster.control(skewed, "status")["clock"]["log_ahead_s"]) < 1


def watch_cells(cluster, *replicas):
    """A list to which a subscriber at these replicas adds each value that is written."""
    seen = []

    async def watch():
        async with cluster.client(*replicas) as client:
            async for event in client.subscribe(actor=Cell):
                seen.append(event.message.value)

    cluster.spawn(watch())
    return seen


def write_cells(cluster):
    async def write():
        async with cluster.client(deadline_s=60) as client:
            for value in itertools.count(1):
                await client.ask("a", Write(value))
                await asyncio.sleep(0.03)

    cluster.spawn(write())


def wait_for_more(cluster, seen):
    goal = len(seen) + 10
    cluster.run_until(lambda: len(seen) >= goal, "more events")
    assert seen == list(range(1, len(seen) + 1))


@pytest.mark.campaign
def test_a_subscriber_gets_each_event_once_while_its_replicas_are_killed():
    """It begins at a follower that has applied events without a subscriber."""
    with Cluster("cells:app") as cluster:
        order = cluster.leader(), *cluster.followers()
        write_cells(cluster)
        cluster.run(0.3)
        cluster.stop(order[0])
        cluster.transfer(order[2])
        order[0].start()
        cluster.wait_until_ready()
        cluster.run(0.3)
        seen = watch_cells(cluster, *order)
        for victim in (order[0], order[2], order[1]):
            wait_for_more(cluster, seen)
            victim.kill()
            wait_for_more(cluster, seen)
            victim.start()
            cluster.wait_until_ready()


def test_a_subscriber_that_reconnects_before_it_is_answered_gets_each_event_once():
    with Cluster("cells:app", size=1) as cluster:
        for value in (1, 2):
            cluster.ask("a", Write(value))
        client, seen = cluster.open_client(), []

        async def watch():
            async for event in client.subscribe(actor=Cell):
                seen.append(event.message.value)

        cluster[1].pause("logic")
        cluster.spawn(watch())
        cluster.run(0.1)
        client._link.close()
        cluster.run(0.5)
        cluster[1].resume()
        cluster.ask("a", Write(3))
        cluster.run_until(lambda: 3 in seen)
        assert seen == [1, 2, 3]


@pytest.mark.campaign
def test_a_subscriber_at_a_replica_that_is_sent_a_snapshot_misses_no_event():
    """It knows no other address, so it is at that replica both before and after the snapshot."""
    with Cluster("cells:app") as cluster:
        absent = cluster.leader()
        seen = watch_cells(cluster, absent)
        write_cells(cluster)
        wait_for_more(cluster, seen)
        cluster.transfer(cluster.followers()[0])
        absent.pause()
        cluster.run(2.5)  # Its links close, and what they held is lost.
        cluster.compact_past(absent)
        absent.resume()
        cluster.run_until(lambda: absent.said("has been received and verified"))
        wait_for_more(cluster, seen)
        wait_for_more(cluster, seen)


@pytest.mark.campaign
def test_the_total_is_conserved_under_kills_while_a_third_of_commands_fail():
    keys, rng = "abcdef", random.Random(1)
    expected, outcomes = Counter(), Counter()

    async def transfer(client):
        source, route = rng.choice(keys), rng.choices(keys, k=rng.randint(1, 3))
        cents, fault = rng.randrange(100), rng.choice(["reject", "bug", "wrong value", *[""] * 6])
        faults = {rng.choice(["fault", "fault_at_target"]): fault}
        try:
            await client.ask(source, Transfer(route, cents, by_send=rng.random() < 0.5, **faults))
        except Rejected, ActorFailed:
            assert fault
        else:
            assert not fault
            expected[source] -= cents
            expected[route[-1]] += cents
        outcomes[bool(fault)] += 1

    async def transfers(client):
        for _ in range(30):
            await transfer(client)

    with Cluster("shaky_bank:app") as cluster:
        client = cluster.open_client()
        for key in keys:
            cluster.ask(key, Deposit(1_000))
        for number in range(12):
            victim = rng.choice(cluster.running) if number % 2 else cluster.leader()
            load = cluster.spawn(transfers(client))
            cluster.run(rng.random() / 50)
            victim.kill()
            cluster.complete(load)
            victim.start()
            cluster.wait_until_ready()
        balances = {key: cluster.query(key, Balance()).cents for key in keys}
        cluster.converge()
        assert not cluster[1].machine.state.quarantined

    assert balances == {key: 1_000 + expected[key] for key in keys}
    assert outcomes[True] > outcomes.total() // 4
