"""Rates, pauses and leases hold for real workers, through failovers, releases and restores."""

import asyncio
import contextlib
from collections import Counter
from types import SimpleNamespace

import pytest
from campaign_length import in_long
from paths import APPS
from simulated_cluster import Cluster, build_of
from simulated_cluster.backups import back_up, restore
from simulated_cluster.services import service

from leftfold import RetryAfter
from leftfold.actors.machine_state import effect_index
from leftfold.actors.webhook import Response, Webhook
from leftfold.runtime.worker.held_leases import HeldLeases
from leftfold.runtime.worker.process import Worker
from leftfold.runtime.worker.slots import Slot

SOURCE = (APPS / "neighbors.py").read_text()
RATE = 20
AT_ONCE_S = 0.05


class Site:
    """A cluster with workers, and the calls that they have begun."""

    def __init__(self, cluster, stack):
        self.cluster, self.build, self._stack = cluster, cluster.build, stack
        self.calls, self.workers = [], []
        self.behave = lambda effect: asyncio.sleep(0.01)

    def add_worker(self, concurrency=20):
        async def run(effect, key):
            self.calls.append((self.cluster.now_s, effect))
            await self.behave(effect)
            return Response(200) if isinstance(effect, Webhook) else None

        def build(client):
            app, classes = self.build.app, [self.build.Mail, self.build.Text, self.build.Export]
            functions = {app.id_of(cls): run for cls in (*classes, Webhook)}
            worker = Worker(app, functions, client, concurrency)
            running.worker = worker
            running.leases, running.client = HeldLeases(worker.leases), client

            async def work():
                working = self.cluster.spawn(worker.run())
                try:
                    await running.leases.renew(client)
                finally:
                    while working.cancel():  # It is killed, and waits for no attempt.
                        await asyncio.sleep(0)

            return SimpleNamespace(run=work)

        running = SimpleNamespace()
        running.service = self._stack.enter_context(service(self.cluster, build))
        self.workers.append(running)
        return running

    def start(self, team, method, *arguments):
        self.cluster.ask(team, getattr(self.build.Team, method)(*arguments))
        return self.cluster.now_s

    def times(self, is_wanted=lambda effect: True):
        return [at_s for at_s, effect in self.calls if is_wanted(effect)]

    def wait_for(self, count, within_s=60):
        self.cluster.run_until(lambda: len(self.calls) >= count, f"{count} calls", within_s)


@pytest.fixture
def site():
    with Cluster(build_of(SOURCE)) as cluster, contextlib.ExitStack() as stack:
        yield Site(cluster, stack)


def refused(times_s):
    """How many of these calls a provider with a bucket of one second would refuse."""
    tokens, last_s, count = RATE, 0, 0
    for at_s in times_s:
        tokens, last_s = min(RATE, tokens + (at_s - last_s) * RATE), at_s
        count += tokens < 1
        tokens -= tokens >= 1
    return count


def fail_over(site):
    (leader := site.cluster.leader()).kill()
    site.cluster.leader(other_than=leader)
    leader.start()
    site.cluster.wait_until_ready(leader)


def cut_off_leader(site):
    site.cluster.partition(leader := site.cluster.leader(), clients=True)
    site.cluster.leader(other_than=leader)
    site.cluster.run(1)
    site.cluster.heal()


def stop_everything(site):
    for replica in site.cluster:
        site.cluster.snapshot(replica)
        replica.kill()
    site.cluster.run(5)
    for replica in site.cluster:
        replica.start()
    site.cluster.wait_until_ready(*site.cluster)


def release_and_return(site):
    for build in build_of(SOURCE.replace('@effect(group="team")', "@effect")), site.build:
        site.cluster.upgrade(build)


FAULTS = [fail_over, cut_off_leader, stop_everything, release_and_return]


@pytest.mark.long
def test_two_workers_use_the_whole_rate_and_no_more(site):
    site.add_worker(), site.add_worker()
    site.start("acme", "text", 70)
    site.wait_for(70)

    first_s, *_, last_s = site.times()
    assert last_s - first_s == pytest.approx(60 / RATE, abs=AT_ONCE_S)
    assert refused(site.times()) == 0


@pytest.mark.campaign
@pytest.mark.parametrize("fault", [FAULTS[0], *in_long(*FAULTS[1:])])
def test_a_rate_and_a_renewed_lease_hold_through_a_fault(site, fault):
    def behave(effect):
        return asyncio.sleep(25 if isinstance(effect, site.build.Export) else 0.01)

    site.behave = behave
    site.add_worker(), site.add_worker()
    site.start("acme", "export")
    site.start("acme", "text", 150)
    site.wait_for(30)
    fault(site)
    timers = [replica.machine.state.timers for replica in site.cluster]
    assert all(each.throttles.not_before_ns for each in timers)
    site.cluster.run_until(
        lambda: not any(each.machine.state.timers.by_id for each in site.cluster), "all end", 90
    )

    assert refused(site.times(lambda effect: isinstance(effect, site.build.Text))) == 0
    assert len(site.times(lambda effect: isinstance(effect, site.build.Export))) == 1
    site.cluster.converge()


@pytest.mark.campaign
def test_a_restored_cluster_keeps_a_pause_and_a_rate_and_ends_a_silent_lease(site):
    async def behave(effect):
        if isinstance(effect, site.build.Export):
            await asyncio.sleep(50)
        elif len(site.calls) == 2:
            raise RetryAfter(8, pause="class")

    cluster, site.behave = site.cluster, behave
    first = site.add_worker()
    for count, step in enumerate([("export",), ("text", 1)], 1):
        site.start("acme", *step)
        site.wait_for(count)
    cluster.run(0.1)
    site.start("acme", "text", 80)
    cluster.snapshot(cluster.leader())
    backup = back_up(cluster.leader())
    first.service.kill()
    restored = restore(cluster, backup)
    restored.start()
    cluster.wait_until_ready(restored)
    restored_s = cluster.now_s
    site.add_worker()
    site.wait_for(84)

    refusal_s, *texts_s = site.times(lambda effect: isinstance(effect, site.build.Text))
    assert texts_s[0] - refusal_s == pytest.approx(8, abs=AT_ONCE_S) and refused(texts_s) == 0
    _, export_s = site.times(lambda effect: isinstance(effect, site.build.Export))
    assert export_s - restored_s < 3 + 1 + AT_ONCE_S


@pytest.mark.campaign
@pytest.mark.parametrize("fault", [fail_over, *in_long(release_and_return)])
def test_two_workers_get_most_of_a_limit_that_nobody_has_declared(site, fault):
    limit, count, calls = 30, 900, Counter()

    async def behave(effect):
        second = int(site.cluster.now_s)
        calls[second] += 1
        is_refused = calls[second] > limit
        await asyncio.sleep(0.05)
        if is_refused:
            raise RetryAfter(1, pause="class")

    def accepted():
        return sum(min(limit, each) for each in calls.values())

    site.behave = behave
    site.add_worker(), site.add_worker()
    started_s = site.start("acme", "mail", count)
    site.wait_for(count // 3)
    fault(site)
    site.cluster.run_until(lambda: accepted() >= count, "all mails", 90)

    assert count / (site.cluster.now_s - started_s) >= 0.75 * limit
    assert calls.total() - count < 0.15 * calls.total()
    site.cluster.converge()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_a_rate_holds_through_random_faults_and_refusals(seed):
    async def behave(effect):
        await asyncio.sleep(cluster.rng.random() / 5)
        if cluster.rng.random() < 0.02:
            raise RetryAfter(cluster.rng.random(), pause=cluster.rng.choice(["class", "group"]))

    with Cluster(build_of(SOURCE), seed=seed) as cluster, contextlib.ExitStack() as stack:
        site = Site(cluster, stack)
        site.behave = behave
        site.add_worker(), site.add_worker()
        for _ in range(3):
            site.start(cluster.rng.choice("abc"), "text", 40)
            cluster.run(cluster.rng.random())
            cluster.rng.choice([*FAULTS, lambda site: site.workers[0].service.restart()])(site)
        cluster.run_until(
            lambda: not any(each.machine.state.timers.by_id for each in cluster), "all end", 120
        )

        assert len(site.calls) >= 120 and refused(site.times()) == 0
        cluster.converge()


def test_idle_replicas_regroup_all_effects_after_a_release(site, monkeypatch):
    monkeypatch.setattr(effect_index, "REGROUPED_MAX", 2)
    site.start("acme", "mail", 200, "east")
    site.cluster.upgrade(build_of(SOURCE.replace('(group="team")', '(group="region")')))

    for replica in site.cluster:
        ready = replica.machine.state.timers.effects.ready.values()
        assert [name.partition("/")[2] for groups in ready for name in groups] == ["region=east"]


def test_a_dead_workers_export_starts_again_after_its_heartbeat_timeout(site):
    site.behave = lambda effect: asyncio.sleep(50)
    first = site.add_worker()
    site.start("acme", "export")
    site.cluster.run(5)
    site.add_worker()
    killed_s = site.cluster.now_s
    first.service.kill()
    site.wait_for(2)

    assert 2 + 1 <= site.times()[1] - killed_s <= 3 + 1 + AT_ONCE_S


def test_an_attempt_that_is_handed_back_starts_again_after_a_second(site):
    site.behave = lambda effect: asyncio.sleep(20)
    first = site.add_worker()
    site.start("acme", "mail")
    site.wait_for(1)
    site.add_worker()
    site.cluster.complete(first.leases.hand_back(first.client))
    returned_s = site.cluster.now_s
    first.service.kill()
    site.wait_for(2)

    assert site.times()[1] - returned_s == pytest.approx(1, abs=AT_ONCE_S)


@pytest.mark.campaign
@pytest.mark.parametrize("seconds", [0.05, 5, *in_long(99)], ids=["greedy", "slow", "dead"])
@pytest.mark.parametrize("neighbor", ["class", "group", "receivers", "url", *in_long("urls")])
def test_a_healthy_effect_starts_at_once_beside_any_neighbor(site, neighbor, seconds):
    def is_healthy(effect):
        return "healthy" in repr(effect)

    site.behave = lambda effect: asyncio.sleep(0.01 if is_healthy(effect) else seconds)
    urls = {"receivers": "https://host-{}/", "url": "https://shared/", "urls": "https://shared/{}"}
    if neighbor in urls:
        for number in range(25):
            site.start("acme", "call", urls[neighbor].format(number), {}, 8)
    else:
        site.start("acme", "mail", 200)
    site.add_worker()
    site.cluster.run(0.1)
    if neighbor in ("receivers", "urls") and seconds > 1:
        # Each receiver may use its slots until it has timed out once.
        site.cluster.run_until(lambda: len({call.url for _, call in site.calls}) == 25, "all", 300)
        site.cluster.run(min(seconds, 30) + 1)
    step = ("mail",) if neighbor == "group" else ("call", "https://shared/healthy", {})
    started_s = site.start("healthy", *step)
    site.cluster.run(1)

    [at_s] = site.times(is_healthy)
    assert at_s - started_s < 1


@pytest.mark.campaign
@pytest.mark.parametrize("count", [1_500, *in_long(10_000)])
def test_a_healthy_webhook_starts_at_once_amid_a_call_to_each_of_many_dead_hosts(site, count):
    site.behave = lambda effect: asyncio.sleep(0.01 if "healthy" in effect.url else 99)
    hosts, running = [f"dead-{number}" for number in range(count)], site.add_worker()
    site.cluster.run(1)
    for host in hosts:
        running.worker._slots.note_duration(Slot("", 65_001, host), 30, has_failed=True)
    hosts.insert(count * 9 // 10, "healthy")
    for first in range(0, len(hosts), 500):
        started_s = site.start("acme", "announce", hosts[first : first + 500])
    site.cluster.run(1)

    [at_s] = site.times(lambda effect: "healthy" in effect.url)
    assert at_s - started_s < 1
