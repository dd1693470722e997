"""A read that asks for the time sees a recent one, and no check of access holds up commands."""

import asyncio
import itertools

import pytest
from simulated_cluster import MS, SECOND, Cluster

from leftfold import EventsLost, Forbidden
from leftfold.actors import cache
from leftfold.actors.machine.machine import Machine
from leftfold.runtime.logic import timed_reads

APP = """
from simulated_cluster.costs import spend

from leftfold import Actor, App, command, event, query
from leftfold.actors.cache import Cache


@event
class Saved:
    pass


def readers(doc):
    for _ in range(2):  # The simulator interrupts a query only between two costs.
        spend(doc.guard_ns // 2)
    return doc.readers if not doc.ends_ns or doc.context.time_ns < doc.ends_ns else []


class Doc(Actor[int], allow=readers):
    readers: list[str] = ["bob"]
    ends_ns: int = 0
    guard_ns: int = 0

    @command(allow="anyone")
    def lend(self, duration_ns: int) -> None:
        self.ends_ns = self.context.time_ns + duration_ns
        self.context.emit(Saved())

    @command(allow="anyone")
    def save(self, readers: list[str], guard_ns: int) -> None:
        self.context.emit(Saved())
        self.readers, self.guard_ns = readers, guard_ns

    @command(allow="anyone")
    def stamp(self) -> int:
        return self.context.time_ns

    @query
    def read(self) -> str:
        return "the plan"

    @query(allow="owner")
    def summary(self) -> str:
        return "a good plan"

    @query(allow="anyone")
    def title(self) -> str:
        return "a plan"

    @query(allow="anyone")
    def clock(self) -> int:
        return self.context.time_ns

    @query(allow="anyone")
    def careless_clock(self) -> int:
        try:
            return self.context.time_ns
        except:
            return 0


app = App(actors=[Doc, Cache])
"""
LAG_NS = 100 * MS


@pytest.fixture
def alone():
    with Cluster(APP, size=1) as cluster:
        lend(cluster, 1, 100)
        cluster.run(3)
        yield cluster


def lend(cluster, key, duration_s):
    cluster.ask(key, cluster.build.Doc.lend(int(duration_s * SECOND)))


def log_time_ns(replica):
    return replica.consensus.proposer.log_clock.time.at(replica.monotonic_ns())


async def first_key(client, actor):
    async for event in client.subscribe(actor=actor):
        return event.key


async def first_answer(client, query):
    return await client.query(1, query)


def fill_disk(cluster):
    cluster[1].disk.is_nearly_full = True
    cluster.run_until(lambda: cluster[1].counter("disk_full"))
    cluster.run(0.5)


@pytest.mark.parametrize("fast_path", [True, False])
def test_a_query_sees_a_recent_time_and_no_later_command_an_earlier_one(fast_path):
    with Cluster(APP, fast_path=fast_path) as cluster:
        doc, leader = cluster.build.Doc, cluster.leader()
        lend(cluster, 1, 100)
        for silence_s in (0.01, 0.09, 0.02, 0.11, 0.25, 2):
            cluster.run(silence_s)
            sent_ns = log_time_ns(leader)
            seen_ns = cluster.query(1, doc.clock())
            assert seen_ns >= sent_ns - LAG_NS

        leader.kill()
        assert cluster.ask(1, doc.stamp()) >= seen_ns


def test_queries_that_ignore_the_time_write_nothing_and_the_others_share_one_entry(alone):
    doc, client = alone.build.Doc, alone.open_client()
    alone.run(3)
    before = alone[1].applied

    async def ask_many(query):
        return await asyncio.gather(*(client.query(1, query) for _ in range(50)))

    assert set(alone.complete(ask_many(doc.title()))) == {"a plan"}
    assert alone[1].applied == before
    assert set(alone.complete(ask_many(doc.clock()))) == {alone[1].machine.state.time_ns}
    assert alone[1].applied == before + 1


def test_the_cache_reads_by_the_gateways_clock_and_writes_nothing(alone):
    alone.ask(0, cache.Execute([[b"SET", b"a", b"1", b"EX", b"100"]]))
    alone.run(3)
    before = alone[1].applied

    read = cache.Read([[b"TTL", b"a"]], time_ns=alone[1].wall_ns())
    alone.query(0, read)
    assert alone[1].applied == before
    alone.query(0, cache.Read([[b"TTL", b"a"]]))
    assert alone[1].applied == before + 1


def test_a_query_that_catches_every_exception_still_gets_the_time(alone):
    sent_ns = log_time_ns(alone[1])

    assert alone.query(1, alone.build.Doc.careless_clock()) >= sent_ns


def test_one_entry_suffices_while_log_time_runs_at_half_speed(alone):
    alone[1].wall_offset_ns = -600 * SECOND
    alone.run(2)
    before, sent_ns = alone[1].applied, log_time_ns(alone[1])

    assert alone.query(1, alone.build.Doc.clock()) >= sent_ns
    alone.run(1)
    assert alone[1].applied == before + 1


@pytest.mark.parametrize(("reads_first", "entries"), [(False, [1, 0]), (True, [1, 1])])
def test_only_a_guard_that_always_reads_the_time_hides_which_actors_exist(reads_first, entries):
    source = APP.replace("doc):\n", "doc):\n    doc.context.time_ns\n") if reads_first else APP
    with Cluster(source, size=1) as cluster:
        lend(cluster, 1, 100)
        eve, written = cluster.open_client(caller="eve"), []

        async def be_refused(key):
            with pytest.raises(Forbidden):
                await eve.query(key, cluster.build.Doc.read())

        for key in (1, 404):
            cluster.run(3)
            before = cluster[1].applied
            cluster.complete(be_refused(key))
            written.append(cluster[1].applied - before)

    assert written == entries


def test_access_ends_on_a_quiet_cluster(alone):
    read = alone.build.Doc.read()
    lend(alone, 1, 5)
    alone.run(4)
    assert alone.query(1, read, caller="bob") == "the plan"

    alone.run(1.2)
    with pytest.raises(Forbidden, match=r"read here$"):
        alone.query(1, read, caller="bob")


def test_on_a_full_disk_only_a_guard_that_reads_the_time_refuses(alone):
    doc = alone.build.Doc
    alone.ask(2, doc.stamp())
    fill_disk(alone)

    with pytest.raises(Forbidden, match="disk is full") as for_existing:
        alone.query(1, doc.read(), caller="bob")
    with pytest.raises(Forbidden) as for_missing:
        alone.query(9, doc.read(), caller="eve")
    assert str(for_missing.value) == str(for_existing.value)
    assert for_existing.value.may_retry and for_missing.value.may_retry
    with pytest.raises(Forbidden, match=r"here$") as for_good:
        alone.query(1, doc.summary(), caller="bob")
    assert not for_good.value.may_retry
    assert alone.query(2, doc.read(), caller="bob") == "the plan"
    assert alone.query(1, doc.clock()) == alone[1].machine.state.time_ns

    alone[1].disk.is_nearly_full = False
    alone.run_until(lambda: not alone[1].counter("disk_full"))
    assert alone.query(1, doc.read(), caller="bob") == "the plan"


def test_a_subscription_waits_until_the_disk_has_room(alone):
    bob = alone.open_client(caller="bob")
    fill_disk(alone)
    reading = alone.spawn(first_key(bob, alone.build.Doc))
    alone.run(0.3)
    assert alone.complete(first_answer(bob, alone.build.Doc.title())) == "a plan"
    assert not reading.done()

    alone[1].disk.is_nearly_full = False
    assert alone.complete(reading) == 1


def test_a_read_does_not_wait_for_a_disk_that_hangs(alone):
    doc, bob = alone.build.Doc, alone.open_client(caller="bob")
    alone.run(3)
    alone[1].pause("journal")

    async def be_refused():
        with pytest.raises(Forbidden, match="cannot commit"):
            await bob.query(1, doc.read())

    for _ in range(2):
        reading = alone.spawn(be_refused())
        alone.run(0.05)
        assert alone.complete(first_answer(bob, doc.title())) == "a plan"
        assert not reading.done()
        alone.complete(reading)


def test_a_read_sees_no_old_time_while_the_entry_for_another_is_written(alone):
    doc, client = alone.build.Doc, alone.open_client()
    alone.run(3)
    alone[1].pause("journal")
    readings, sent_ns = [], []
    for pause_s in (0.02, 0.3, 0.3):
        sent_ns.append(log_time_ns(alone[1]))
        readings.append(alone.spawn(first_answer(client, doc.clock())))
        alone.run(pause_s)
    alone[1].resume()

    lags_ns = [at - alone.complete(each) for at, each in zip(sent_ns, readings, strict=True)]
    assert max(lags_ns) <= LAG_NS


def test_a_query_waits_for_a_command_behind_the_entry_for_a_read(alone):
    doc, bob = alone.build.Doc, alone.open_client(caller="bob")
    alone.complete(bob.ask(2, doc.stamp()))
    alone.run(3)
    alone[1].pause("journal")

    async def remove_and_read():
        await asyncio.gather(bob.ask(2, doc.save([], 0)), bob.query(2, doc.read()))

    alone.spawn(first_answer(bob, doc.clock()))
    alone.run(0.05)
    reading = alone.spawn(remove_and_read())
    alone.run(0.05)
    alone[1].resume()

    with pytest.raises(Forbidden):
        alone.complete(reading)


def test_reads_beyond_the_limit_are_sent_again(alone, monkeypatch):
    monkeypatch.setattr(timed_reads, "BYTES_MAX", 1)
    client, sent_ns = alone.open_client(), log_time_ns(alone[1])
    alone.run(1)

    async def ask_many():
        return await asyncio.gather(*(client.query(1, alone.build.Doc.clock()) for _ in range(3)))

    assert min(alone.complete(ask_many())) > sent_ns


def test_a_follower_sends_a_subscriber_whose_audience_reads_the_time_to_the_leader():
    with Cluster(APP) as cluster:
        lend(cluster, 1, 4)
        lend(cluster, 2, 100)
        cluster.run(2)
        bob = cluster.open_client(caller="bob")
        cluster.complete(bob.query(1, cluster.build.Doc.title()))
        cluster.transfer(cluster.followers()[0])
        cluster.run(3)

        assert cluster.complete(first_key(bob, cluster.build.Doc)) == 2


def test_a_query_that_waits_at_a_deposed_leader_goes_to_the_next():
    with Cluster(APP) as cluster:
        lend(cluster, 1, 100)
        bob, former = cluster.open_client(caller="bob"), cluster.leader()
        cluster.run(3)
        former.pause("logic")
        reading = cluster.spawn(first_answer(bob, cluster.build.Doc.read()))
        cluster.run(0.01)
        cluster.partition(former)
        former.resume()

        assert cluster.complete(reading) == "the plan"
        assert cluster.leader() is not former


def test_a_subscription_runs_its_guards_between_commands(alone):
    doc = alone.build.Doc
    alone.ask(1, doc.save([], 0))
    for key in range(2, 100):
        alone.ask(key, doc.save([], 20 * MS))
    alone.ask(100, doc.save(["bob"], 0))
    reading = alone.spawn(first_key(alone.open_client(caller="bob"), doc))

    waits_s = []
    while not reading.done():
        began_s = alone.now_s
        alone.ask(0, doc.stamp())
        waits_s.append(alone.now_s - began_s)

    assert reading.result() == 100
    assert max(waits_s) < 0.1 and sum(waits_s) > 1


def test_a_burst_of_subscriptions_takes_turns_with_commands_and_other_clients(alone, monkeypatch):
    doc = alone.build.Doc
    for _ in range(2):  # The second event has both in its audience.
        alone.ask(1, doc.save(["ann", "bob"], 0))
    served, subscribe = [], Machine.subscribe

    def slow_subscribe(machine, slot, check=None):
        served.append(slot[-3:])
        return subscribe(machine, slot, check)

    async def burst(client):
        return await asyncio.gather(*(first_key(client, doc) for _ in range(1000)))

    monkeypatch.setattr(Machine, "subscribe", slow_subscribe)
    monkeypatch.setattr(alone[1].logic.reads, "clock_ns", lambda: len(served) * MS)
    ann, bob = (alone.open_client(caller=name) for name in ("ann", "bob"))
    many = alone.spawn(burst(ann))
    assert alone.complete(first_key(bob, doc)) == 1
    alone.ask(0, doc.stamp())

    assert len(served) < 1000
    assert alone.complete(many) == [1] * 1000


def test_a_subscription_advances_however_short_its_slices_are(alone, monkeypatch):
    monkeypatch.setattr(alone[1].logic.reads, "clock_ns", itertools.count(step=SECOND).__next__)
    doc = alone.build.Doc
    for key, readers in enumerate(([], [], ["bob"]), 1):
        alone.ask(key, doc.save(readers, 0))

    assert alone.complete(first_key(alone.open_client(caller="bob"), doc)) == 3


@pytest.mark.parametrize("before", [[], [1]])
def test_a_guard_beyond_the_budget_costs_a_subscriber_a_gap(before):
    with Cluster(APP, size=1, query_budget_ms=200) as cluster:
        doc, bob = cluster.build.Doc, cluster.open_client(caller="bob")
        for key in before:
            cluster.ask(key, doc.save(["bob"], 0))
        keys = []

        async def read(**start):
            async for event in bob.subscribe(actor=doc, **start):
                keys.append(event.key)
                if event.key == 3:
                    return

        cluster.ask(2, doc.save(["bob"], 500 * MS))
        cluster.ask(3, doc.save(["bob"], 0))
        with pytest.raises(EventsLost) as lost:
            cluster.complete(read())
        cluster.complete(read(after=lost.value.floor))

        assert keys == [*before, 3]
