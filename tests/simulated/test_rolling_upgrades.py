"""Rolling restarts with new code lose and repeat no command, and keep clients waiting only briefly."""

import asyncio
import random
import statistics
from collections import Counter
from functools import partial

import pytest
from campaign_length import rounds
from simulated_cluster import Cluster, build_of, loaded, tallies
from simulated_cluster.workload import SOURCE as TALLIES

from leftfold import Rejected
from leftfold.actors.protocol.build_parts import PARTS_MAX

SOURCE = '''
from random import Random
from leftfold import Actor, App, Rejected, command, index

VALUES = {
    "cents": [-(2**70), *range(-5, 20)],
    "name": [None, "", "a", "a\\0", "é", "long" * 20],
    "seat": [None] * 50 + [*range(400)],
    "size": [0, 1, 2, 3],
}

class Item(Actor[int]):
    cents: int = index(0, ordered=True)
    name: str | None = index(None)
    seat: int | None = index(None, unique=True)
    size: int = SIZE

    @command
    def shuffle(self, seed: int, depth: int = 0) -> None:
        rng = Random(seed)
        for _ in range(rng.randrange(12)):
            choice, other = rng.random(), Item.at(rng.choice([self.key, rng.randrange(200)]))
            if choice < 0.75:
                field = rng.choice([*VALUES])
                setattr(other, field, rng.choice(VALUES[field]))
            elif choice < 0.85:
                other.context.delete()
            elif choice < 0.95 and depth < 2:
                try:
                    other.shuffle(rng.getrandbits(32), depth + 1)
                except Rejected:
                    pass
            elif choice >= 0.95:
                raise Rejected("on purpose")

@command
def audit() -> tuple[int, list[str]]:
    """The number of items, and the lookups that differ from a scan. It is a command, so that every
    replica runs it, and all must give the same reply."""
    items, wrong = sorted(Item.all(), key=lambda item: item.key), []
    for field, values in VALUES.items():
        for value in sorted(dict.fromkeys(values), key=repr):
            expected = [item.key for item in items if getattr(item, field) == value]
            if [item.key for item in Item.find(**{field: value})] != expected:
                wrong.append(f"{field}={value!r}")
    for field in "cents", "size":
        expected = sorted((getattr(item, field), item.key) for item in items)
        if [(getattr(item, field), item.key) for item in Item.find(order_by=field)] != expected:
            wrong.append(f"order_by={field}")
    return len(items), wrong

app = App(actors=[Item], functions=[audit])
'''
SIZES = ("0", "index(0, ordered=True)", "index(0)")


def roll_out(cluster, build, between):
    """Stop or kill each replica in turn, start it with this build, and wait until that is active."""
    for replica in cluster.rng.sample(cluster.running, 3):
        between()
        if cluster.rng.random() < 0.5:
            replica.kill()
        cluster.restart(replica, build)
    offered = cluster[1].logic.builds.offered.names
    cluster.run_until(lambda: all(r.machine.build.names == offered for r in cluster), "the upgrade")


@pytest.mark.long
def test_new_code_takes_effect_once_the_last_replica_has_it():
    def builds():
        load.wait_until_served()
        cluster.converge()
        return {cluster.control(replica, "status")["build"] for replica in cluster}

    with loaded() as (cluster, load):
        before, (first, second, third) = builds(), cluster
        first.kill()
        for replica in (first, second):
            cluster.restart(replica, tallies(1))
            cluster.run(1)
            assert builds() == before
        cluster.restart(third, tallies(1))
        cluster.run(1)
        assert builds() == {cluster.control(third, "status")["offers"]} != before

        leader = cluster.leader()
        cluster.control(leader, "upgrade", operation="back", drop_values=True)
        cluster.run(1)
        assert builds() == before
        leader.kill()  # The rollback survives a restart.
        cluster.restart(leader)
        assert builds() == before


@pytest.mark.long
def test_twenty_successive_versions_lose_and_repeat_no_command():
    waits_s = []
    with loaded(pause_s=0.2) as (cluster, load):
        for number in range(1, 1 + max(3, rounds(20))):  # A median needs at least three.
            began_s = cluster.now_s
            roll_out(cluster, tallies(number), load.wait_until_served)
            load.wait_until_served()
            waits_s.append(load.longest_wait_s(began_s))
    assert statistics.median(waits_s) <= 0.5


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_replica_may_lose_power_at_any_moment_of_a_change_of_build(role):
    """The operator's commands switch the builds back and forth, so the moment is known."""
    with loaded(pause_s=0.5) as (cluster, load):
        old = cluster.control(cluster[1], "status")["build"]
        cluster.upgrade(tallies(1))
        builds = []
        for after_s in (0, 0.001, 0.002, 0.005, 0.02, 0.1):
            leader = cluster.leader()
            victim = leader if role == "leader" else cluster.followers()[0]
            is_old = cluster.control(leader, "status")["build"] == old
            cluster.control(leader, "upgrade", operation="now" if is_old else "back")
            cluster.run(after_s)
            victim.cut_power()
            victim.start()
            load.wait_until_served()
            cluster.converge()
            builds.append(cluster.control(victim, "status")["build"])
        assert len(set(builds)) == 2


@pytest.mark.long
def test_every_index_equals_a_scan_on_every_replica():
    """After random commands, rollbacks, kills, snapshots, and upgrades that add and remove indexes."""
    builds = [build_of(SOURCE.replace("SIZE", size)) for size in SIZES]
    items, rng, outcomes = builds[0], random.Random(1), Counter()

    async def shuffle():
        async with cluster.client() as client:
            while True:
                try:
                    await client.ask(rng.randrange(200), items.Item.shuffle(rng.getrandbits(32)))
                    outcomes["committed"] += 1
                except Rejected:
                    outcomes["rolled back"] += 1
                await asyncio.sleep(0.005)

    def audit():
        wanted = outcomes.total() + 40
        cluster.run_until(lambda: outcomes.total() >= wanted, "commands are answered")
        count, wrong = cluster.ask(items.audit())
        assert count and not wrong

    with Cluster(items, snapshot_log_bytes=8192) as cluster:
        load = cluster.spawn(shuffle())
        for build in (*builds[1:], items):
            roll_out(cluster, build, audit)
        audit()
        load.cancel()
        cluster.converge()
        for replica in cluster:
            assert replica.counter("snapshot_index") and not replica.machine.state.quarantined
    assert outcomes["committed"] and outcomes["rolled back"]


@pytest.mark.campaign
def test_a_new_build_is_refused_until_allowed_if_the_log_has_no_sources():
    """Once allowed, it follows, leads and answers like the others. These sources are too large for
    the log."""
    ballast = random.Random(0).randbytes(PARTS_MAX * 40_000).hex()
    source = f"{TALLIES.format(number=0, field='')}\nBALLAST = {ballast!r}\n"
    old, new = build_of(source), build_of(f"{source}ANOTHER_BUILD = True\n")
    add = old.Tally.add(0, b"")
    with Cluster(old) as cluster:
        assert cluster.ask(0, add) == 1
        leader, changed = cluster.leader(), cluster.followers()[0]
        own = cluster.control(leader, "status")["offers"]
        cluster.stop(changed)
        changed.start(new)
        for replica in (leader, changed):
            reasons = partial(replica.said, "start every replica with --any-build")
            assert f"build {own}" in cluster.run_until(reasons, "it gives the reason")[0]
        assert cluster.ask(0, add) == 2 and not changed.counter("leader")

        cluster.stop()
        for replica in cluster:
            replica.start(any_build=True, accept_build=True)
        cluster.wait_until_ready()
        assert cluster.ask(0, add) == 3
        cluster.transfer(changed)
        assert cluster.ask(0, add) == 4
        cluster.converge()
        offers = {replica: cluster.control(replica, "status")["offers"] for replica in cluster}
        assert [replica for replica in cluster if offers[replica] != own] == [changed]
