"""Beyond its capacity, a cluster serves at capacity, shares it fairly, and tells callers the truth."""

import asyncio
import random
from collections import Counter
from itertools import combinations
from statistics import median
from unittest import mock

import pytest
from campaign_length import fresh_seeds, in_campaign, rounds
from simulated_cluster import CLIENTS, MS, Cluster, build_of
from simulated_cluster.crowd import OVERLOADED, SALE, SERVED, SOURCE, UNKNOWN, Crowd, Desk

from leftfold import (
    Disconnected,
    DiskFull,
    MemoryFull,
    Overloaded,
    QueryOverloaded,
    TimedOut,
    Unknown,
)
from leftfold.runtime.client import session_renewal
from leftfold.runtime.consensus.admission import headroom


@pytest.fixture
def alone():
    with Cluster(SALE, size=1) as cluster, mock.patch.object(session_renewal, "QUIET_S", 300):
        cluster.ask(0, Desk.greet())
        yield cluster


def sales(count, cost_ns):
    return [(0, Desk.sell(buyer, cost_ns)) for buyer in range(count)]


def time_s(cluster, call):
    began_s = cluster.now_s
    cluster.complete(call)
    return cluster.now_s - began_s


@pytest.mark.long
@pytest.mark.parametrize(
    ("cost_ms", "load", "clients", "query_share", "deadline_s"),
    [
        (10, 1.5, 4, 0, 2),
        (10, 3, 4, 1, 2),
        (10, 3, 4, 0, 0.5),
        (200, 3, 4, 0, 2),
        *in_campaign((10, 10, 1, 0, 2), (10, 10, 4, 0.5, 2), (10, 3, 40, 0, 2)),
    ],
)
def test_a_peak_is_served_at_capacity_and_leaves_no_trace(
    alone, cost_ms, load, clients, query_share, deadline_s
):
    options = {"clients": clients, "query_share": query_share, "deadline_s": deadline_s}
    crowd = Crowd(alone, cost_ms * MS, **options)
    alone.complete(crowd.arrive(load, 7))
    assert crowd.goodput(4) >= 0.93
    assert alone[1].counter("overloaded_s") >= 4
    ended_s = alone.now_s
    alone.complete(crowd.arrive(0.3, 6))
    assert set(crowd.outcomes(ended_s + 2)) == {SERVED}
    assert set(crowd.outcomes()) == {SERVED, OVERLOADED}
    assert alone[1].counter("overloaded_s") == 0
    crowd.check()


@pytest.mark.long
@pytest.mark.parametrize("query_share", [0, 1])
def test_in_a_lasting_peak_the_excess_fails_early_and_a_patient_call_waits(alone, query_share):
    crowd = Crowd(alone, 10 * MS, clients=1, query_share=query_share)
    arriving = alone.spawn(crowd.arrive(3, 7))
    alone.run(4)
    since_s = alone.now_s
    assert alone.complete(crowd.clients[0].ask(0, Desk.greet(), deadline_s=3)) is None
    alone.complete(arriving)
    refused = [call for call in crowd.calls if call.ended_s > since_s and call.outcome != SERVED]
    assert median(call.ended_s - call.began_s for call in refused) < 0.1
    crowd.check()


def test_a_finished_list_does_not_keep_calls_from_failing_early(alone):
    client = alone.open_client()
    client.session.limit = 1  # The list finds the end of its input only after its last reply.
    replies = client.ask_many(sales(2, 0))
    assert alone.complete(replies) == [None] * 2
    assert not client.session.open_batches


@pytest.mark.long
def test_a_list_keeps_its_order_beside_calls_that_fail_early(alone):
    crowd = Crowd(alone, 10 * MS, clients=1)
    alone.spawn(crowd.arrive(3, 7))
    alone.run(4)
    pairs = [(1, Desk.sell(buyer, 10 * MS)) for buyer in range(100)]
    outcomes = alone.complete(crowd.clients[0].ask_many(pairs, deadline_s=2.5))
    ran = outcomes.count(None)
    assert {type(outcome) for outcome in outcomes[ran:]} == {Overloaded}
    assert alone.query(1, Desk.buyers()) == list(range(ran))


@pytest.mark.long
def test_nothing_is_refused_at_four_fifths_of_the_capacity(alone):
    crowd = Crowd(alone, 10 * MS, query_share=0.3)
    alone.complete(crowd.arrive(0.8, 10))
    assert set(crowd.outcomes()) == {SERVED}


@pytest.mark.long
@pytest.mark.parametrize("caller", [None, "alice"])
def test_a_bulk_client_keeps_its_order_and_delays_nobody(alone, caller):
    bulk, other = alone.open_client(), alone.open_client()
    alone.complete(bulk.ask_many([(0, Desk.greet())] * 2000, caller=caller))
    loading = alone.spawn(bulk.ask_many(sales(1000, 5 * MS), deadline_s=5.5, caller=caller))
    alone.run(1)
    assert time_s(alone, other.ask(0, Desk.greet(5 * MS))) < 0.2
    assert time_s(alone, other.query(0, Desk.look(5 * MS))) < 0.2
    assert alone.complete(loading) == [None] * 1000
    assert alone.query(0, Desk.buyers()) == list(range(1000))


@pytest.mark.long
def test_gathered_calls_that_fit_their_deadline_all_succeed(alone):
    client = alone.open_client(deadline_s=3.5)

    async def gather():
        return await asyncio.gather(*(client.ask(*sale) for sale in sales(10_000, 300_000)))

    assert alone.complete(gather()) == [None] * 10_000
    assert alone.query(0, Desk.buyers()) == list(range(10_000))


@pytest.mark.long
def test_a_list_that_does_not_fit_its_deadline_runs_up_to_one_point(alone):
    outcomes = alone.complete(alone.open_client().ask_many(sales(6000, 5 * MS), deadline_s=2))
    ran = outcomes.count(None)
    assert 350 < ran < 400
    assert {type(outcome) for outcome in outcomes[ran:]} == {Overloaded}
    alone.run(1)
    assert alone.query(0, Desk.buyers()) == list(range(ran))


@pytest.mark.long
def test_a_stream_reads_no_further_ahead_than_its_deadline_allows(alone):
    client = alone.open_client(deadline_s=6)

    async def stream():
        return [reply async for reply in client.ask_many(sales(500, 20 * MS))]

    assert alone.complete(stream()) == [None] * 500


@pytest.mark.long
def test_a_client_can_read_during_its_own_bulk_load(alone):
    client = alone.open_client()
    alone.complete(client.query(0, Desk.look(0)))
    loading = alone.spawn(client.ask_many(sales(1000, 5 * MS)))
    alone.run(0.1)
    assert time_s(alone, client.query(0, Desk.look(0))) < 2
    assert alone.complete(loading) == [None] * 1000


@pytest.mark.long
@pytest.mark.parametrize("query_share", [0.05, 0.95])
def test_neither_reads_nor_writes_starve_the_other(alone, query_share):
    crowd = Crowd(alone, 10 * MS, clients=1, query_share=query_share)
    alone.complete(crowd.arrive(4, 6))
    rare = [call for call in crowd.calls if call.is_query == (query_share < 0.5)]
    assert {call.outcome for call in rare[len(rare) // 2 :]} == {SERVED}


@pytest.mark.long
def test_clients_share_time_rather_than_calls(alone):
    cheap, expensive = alone.open_client(deadline_s=60), alone.open_client(deadline_s=60)
    alone.spawn(expensive.ask_many(sales(200, 50 * MS)))
    assert time_s(alone, cheap.ask_many([(0, Desk.greet(MS))] * 2000)) == pytest.approx(4, rel=0.25)


@pytest.mark.long
def test_a_client_with_expensive_calls_does_not_shut_out_cheap_ones(alone):
    crowd, other = Crowd(alone, MS), alone.open_client()

    async def keep_busy():
        while True:
            await other.ask(0, Desk.greet(900 * MS))

    alone.spawn(keep_busy())
    alone.complete(crowd.arrive(0.02, 12))
    outcomes = crowd.outcomes(alone.now_s - 6)
    assert outcomes[SERVED] > 0.9 * outcomes.total()


@pytest.mark.long
def test_calls_outlast_a_single_pause(alone):
    crowd = Crowd(alone, 5 * MS, deadline_s=5)
    arriving = alone.spawn(crowd.arrive(0.5, 8))
    alone.run(1)
    alone.ask(0, Desk.greet(4000 * MS))
    assert alone[1].counter("overloaded_s") == 0
    alone.complete(arriving)
    assert set(crowd.outcomes()) == {SERVED}


def test_the_errors_name_overload_and_allow_a_retry(alone):
    client = alone.open_client()
    alone.spawn(client.ask_many(sales(400, 10 * MS)))
    alone.run(1)
    with pytest.raises(Overloaded, match="overloaded, so the command was not run") as command:
        alone.complete(client.ask(0, Desk.greet(), deadline_s=0.3))
    with pytest.raises(QueryOverloaded, match="overloaded") as query:
        alone.complete(client.query(0, Desk.look(0), deadline_s=0.1))
    assert isinstance(command.value, Disconnected) and isinstance(query.value, TimedOut)
    assert command.value.may_retry and query.value.may_retry


def test_a_command_without_any_time_is_still_sent_while_there_is_room(alone):
    client = alone.open_client()
    alone.complete(client.ask_many(sales(100, 10 * MS)))
    assert client.session.throttle.is_active
    with pytest.raises(Unknown) as unknown:
        alone.complete(client.ask(0, Desk.sell(100, 0), deadline_s=0))
    assert alone.complete(client.resolve(unknown.value)) is None


def test_cancelled_queries_do_not_run(alone):
    client = alone.open_client()
    queries = [alone.loop.create_task(client.query(0, Desk.look(50 * MS))) for _ in range(200)]
    alone.run(0.5)
    for query in queries:
        query.cancel()
    assert time_s(alone, client.ask(0, Desk.greet())) < 0.5


@pytest.mark.parametrize("error", [DiskFull, MemoryFull])
def test_commands_do_not_wait_in_line_for_a_refusal(alone, error):
    client = alone.open_client()
    alone.complete(client.ask_many(sales(5, 40 * MS)))
    if error is DiskFull:
        alone[1].disk.is_nearly_full = True
    else:
        alone[1].consensus.memory.refusal = "Memory is full."
    alone.run(5)
    outcomes = alone.complete(client.ask_many(sales(1000, 40 * MS), deadline_s=2))
    assert set(map(type, outcomes)) == {error}


@pytest.mark.campaign
def test_a_stop_does_not_wait_for_the_queue(alone):
    loading = alone.spawn(alone.open_client().ask_many(sales(600, 10 * MS), deadline_s=60))
    alone.run(0.5)
    began_s = alone.now_s
    alone.stop()
    assert alone.now_s - began_s < 2
    alone[1].start()
    assert alone.complete(loading) == [None] * 600
    assert alone.query(0, Desk.buyers()) == list(range(600))


@pytest.mark.long
@pytest.mark.parametrize("delay", ["links", "disks", "clients"])
def test_time_outside_of_logic_costs_no_capacity(delay):
    with Cluster(SALE) as cluster:
        for first, second in combinations([CLIENTS, *cluster.replicas], 2):
            if delay == "disks":
                cluster[second].disk.sync_ns = 60 * MS
            elif (first == CLIENTS) == (delay == "clients"):
                cluster.network.link(first, second, round_trip_ns=150 * MS)
        cluster.heal()
        crowd = Crowd(cluster, 10 * MS)
        cluster.complete(crowd.arrive(3, 8))
        assert crowd.goodput(4) >= 0.9
        assert crowd.outcomes()[UNKNOWN] < len(crowd.calls) / 100


@pytest.mark.long
def test_a_failover_and_a_release_during_a_peak():
    with Cluster(SALE) as cluster:
        crowd = Crowd(cluster, 20 * MS)
        cluster.spawn(crowd.arrive(3, 600))
        cluster.run(3)
        (killed := cluster.leader()).kill()
        cluster.run(3)
        assert crowd.goodput(3) > 0.7

        began_s = cluster.now_s
        killed.start(fixed := build_of(SOURCE + "FIXED = True\n"))
        cluster.run_until(lambda: killed.applied >= cluster.current_leader().applied, within_s=60)
        assert crowd.goodput(cluster.now_s - began_s) >= 0.7

        before = killed.machine.build.name
        for replica in cluster:
            if replica is not killed:
                cluster.restart(replica, fixed)
        cluster.run_until(lambda: killed.machine.build.name != before, "the fix is active")


@pytest.mark.long
def test_a_follower_that_never_catches_up_does_not_throttle_for_good(monkeypatch):
    with Cluster(SALE) as cluster:
        monkeypatch.setattr(headroom, "RATION_NS", 4000 * MS)
        cluster.followers()[0].generation.logic.is_paused = True
        crowd = Crowd(cluster, 20 * MS)
        cluster.complete(crowd.arrive(3, 5))
        assert crowd.goodput(3) == pytest.approx(0.75, abs=0.05)
        cluster.complete(crowd.arrive(3, 8))
        assert crowd.goodput(5) > 0.93


@pytest.mark.long
def test_a_leader_that_steps_down_with_a_full_queue_leaves_nobody_waiting():
    with Cluster(SALE) as cluster:
        client, leader = cluster.open_client(), cluster.leader()
        admission = leader.consensus.ingress.admission
        admission._queue.bytes_max = 20_000
        loading = cluster.spawn(client.ask_many(sales(2000, MS), deadline_s=4))
        cluster.run_until(lambda: admission.is_full)
        cluster.transfer(cluster.followers()[0])
        cluster.run_until(lambda: not admission.is_queueing, within_s=0.1)
        assert cluster.complete(loading) == [None] * 2000
        assert cluster.query(0, Desk.buyers()) == list(range(2000))


def peak_with_faults(seed):
    rng = random.Random(seed)
    with Cluster(SALE, seed=seed) as cluster:
        crowd = Crowd(
            cluster,
            rng.choice((10, 30, 100)) * MS,
            clients=rng.choice((1, 3, 8)),
            deadline_s=lambda: rng.choice((0, 0.3, 1, 1, 1, 3)),
            query_share=rng.choice((0, 0.3)),
        )
        arriving = cluster.spawn(crowd.arrive(rng.uniform(1.5, 5), 5))
        while not arriving.done():
            cluster.run(rng.uniform(0.1, 1.5))
            leader = cluster.leader()
            match rng.choice(("kill", "stop", "partition", "lose replies", "hang up")):
                case "kill":
                    leader.kill()
                case "stop":
                    cluster.stop(leader)
                case "partition":
                    cluster.partition(leader)
                case "lose replies":
                    cluster.cut(leader.id, CLIENTS)
                case "hang up":
                    rng.choice(crowd.clients)._drop()
            cluster.run(rng.uniform(0, 1))
            cluster.heal()
            if not leader.is_up:
                leader.start()
        crowd.check()
        return crowd.outcomes()


@pytest.mark.long
@pytest.mark.parametrize("count", [*in_campaign(40), pytest.param(2000, marks=pytest.mark.long)])
@pytest.mark.timeout(3600)
def test_callers_are_told_the_truth_through_overload_and_failovers(count):
    outcomes = sum(map(peak_with_faults, fresh_seeds(rounds(count))), Counter())
    print(outcomes)
    assert outcomes[SERVED] and outcomes[OVERLOADED]
