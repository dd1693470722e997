"""Jobs on whole replicas: through faults and upgrades, and while they have to wait."""

import random
from pathlib import Path

import pytest
from apps import betting
from apps.betting import Bet, Market
from simulated_cluster import Cluster, build_of
from simulated_cluster.loop import MS
from simulated_cluster.regions import apart

from leftfold.actors.machine.jobs import timer_jobs
from leftfold.actors.system_messages.job_requests import CancelJob, ResumeJob
from leftfold.actors.system_messages.system_requests import NO_KEY, KeepHold, ReleaseHold

SOURCE = Path(betting.__file__).read_text()
STATEMENTS = """
from simulated_cluster.costs import spend
from leftfold import Actor, App, command, timer

class Account(Actor[int]):
    cost_ns: int = 0

    @command
    def write_statement(self) -> None:
        spend(self.cost_ns)

    @command
    def audit(self, cost_ns: int) -> None:
        spend(cost_ns)

class Bank(Actor[str]):
    accounts: int = 0
    is_closed: bool = False

    @command
    def open(self, count: int, cost_ns: int) -> None:
        for key in range(self.accounts, self.accounts + count):
            Account.at(key).cost_ns = cost_ns
        self.accounts += count

    @command
    def close_month(self) -> None:
        self.is_closed = False
        self.context.for_each(Account.write_statement(), then=Bank.closed())

    @command
    def audit(self, costs_ns: list[int]) -> None:
        for cost_ns in costs_ns:
            self.context.for_each(Account.audit(cost_ns))

    @timer
    def closed(self) -> None:
        self.is_closed = self.context.job.is_complete

    @command
    def touch(self) -> bool:
        return self.is_closed

app = App(actors=[Account, Bank])
"""


def payments(replica):
    machine = replica.machine
    id = next(id for id, actor in machine.app.actor_types.items() if actor.name == "Bet")
    return [bet.payments for bet in machine.state.actors[id].values()]


def progress(replica):
    return [job.progress() for job in replica.machine.state.jobs]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_each_bet_is_paid_once_through_faults_snapshots_and_an_upgrade(seed, monkeypatch):
    monkeypatch.setattr("leftfold.actors.machine.jobs.pacing.PACE_MAX", 3)
    monkeypatch.setattr("simulated_cluster.checks.STRUCTURE_CHECK_ENTRIES", 500)
    rng, first, bets = random.Random(seed), build_of(SOURCE), 6_000
    with Cluster(first, seed=seed) as cluster:
        cluster.ask("cup", first.Market.place(0, bets))
        cluster.ask("cup", first.Market.settle("home"))
        for _ in range(4):
            cluster.run(rng.uniform(0, 0.03))
            leader = cluster.leader()
            rng.choice([leader.kill, leader.cut_power])()
            cluster.snapshot(cluster.leader())
            leader.start()
        second = cluster.upgrade(SOURCE.replace("2 * self.cents", "3 * self.cents"))
        assert progress(cluster.leader())[0].left, "the faults came too late"
        monkeypatch.undo()

        cluster.run_until(lambda: not cluster[1].machine.state.jobs.running, within_s=300)
        cluster.converge()

        assert cluster.query("cup", second.Market.ended()) == [(bets, 0, 0, 0, 0)]
        assert all(payments(replica) == [1] * bets for replica in cluster)


@pytest.mark.long
def test_clients_are_served_between_batches_and_an_idle_cluster_writes_none():
    with Cluster("apps.betting:app") as cluster:
        cluster.ask("cup", Market.place(0, 9_000))
        cluster.ask("cup", Market.settle("home"))
        cluster.ask("league", Market.place(9_000, 1))
        leader = cluster.leader()
        assert 0 < progress(leader)[0].left

        # Each batch follows the last at once, without waiting for a tick or a client.
        cluster.run_until(lambda: not leader.machine.state.jobs.running, within_s=0.2)
        cluster.run(10)
        applied = leader.applied
        cluster.run(5)

        assert leader.applied == applied
        assert leader.counter("jobs_running", "logic") == 0


@pytest.mark.long
def test_a_job_waits_for_an_exporter():
    with Cluster("apps.betting:app") as cluster:
        cluster.ask("cup", Market.place(0, 5_000))
        cluster.ask(NO_KEY, KeepHold("slow", (1, 0, 0), True, None, 100_000, 10**15))
        cluster.ask("cup", Market.settle("home"))
        cluster.run(5)
        leader = cluster.leader()
        assert 0 < progress(leader)[0].done < 1_000
        assert not leader.machine.state.streams.holds["slow"].dropped
        assert leader.counter("job_visits_left", "logic") == progress(leader)[0].left

        cancelled = cluster.ask("cup", Market.settle("away"))
        cluster.ask("cup", Market.stop())
        cluster.run_until(lambda: cancelled in leader.machine.state.jobs.ended)
        cluster.ask(NO_KEY, ReleaseHold("slow"))

        cluster.run_until(lambda: max(job.done for job in progress(leader)) == 5_000)


@pytest.mark.long
def test_only_a_job_that_frees_memory_runs_while_that_is_full():
    with Cluster("apps.betting:app") as cluster:
        cluster.ask("cup", Market.place(0, 9_000))
        cluster.ask("old", Market.place(9_000, 100))
        cluster.ask("cup", Market.settle("home"))
        leader = cluster.leader()
        leader.consensus.memory.refusal = "Memory is full."
        cluster.ask("old", Market.clear())
        cluster.run(2)
        paying, clearing = sorted(progress(leader), key=lambda job: job.id)
        assert paying.left and not clearing.left

        leader.consensus.memory.refusal = ""

        cluster.run_until(lambda: not leader.machine.state.jobs.running)
        assert cluster.query(0, Bet.paid()) == 1


@pytest.mark.long
def test_a_job_waits_while_the_disk_is_full():
    with Cluster("apps.betting:app", size=1, peer_address="") as cluster:
        cluster.ask("cup", Market.place(0, 9_000))
        cluster.ask("cup", Market.settle("home"))
        compaction = cluster[1].consensus.compaction
        compaction.refusal = b"The disk is full."
        cluster.run(2)
        assert progress(cluster[1])[0].left

        compaction.refusal = None

        cluster.run_until(lambda: not progress(cluster[1])[0].left)


def close_month(accounts, round_trip_ms=0, *, kills_leader=False):
    """Run a job over groups of (count, cost). Return its duration, and another client's longest wait."""
    build = build_of(STATEMENTS)
    with apart(round_trip_ms, build) as cluster:
        for count, cost_ns in accounts:
            cluster.ask("", build.Bank.open(count, cost_ns))
        cluster.ask("", build.Bank.touch())  # The first call of a method also asks for its id.
        cluster.ask("", build.Bank.close_month())
        if kills_leader:
            cluster.run(0.3)
            assert progress(cluster.leader())[0].left
            cluster.leader().kill()
        waits_ns = []
        is_closed = False
        while not is_closed:
            sent_ns = cluster.loop.now_ns
            is_closed = cluster.ask("", build.Bank.touch())
            waits_ns.append(cluster.loop.now_ns - sent_ns)
            assert sum(waits_ns) < 60_000 * MS, "the job does not end"
        return sum(waits_ns), max(waits_ns)


@pytest.mark.long
def test_no_client_waits_for_over_500_visits_when_they_become_slow():
    _, longest_wait_ns = close_month([(10_096, 100), (700, MS)])
    assert longest_wait_ns < 500 * MS


@pytest.mark.long
@pytest.mark.parametrize(
    "accounts",
    [
        [(10_000, 50_000)],
        [(10_000, 1_000)] * 6,
        pytest.param([(10_000, 1_000)] * 100, marks=pytest.mark.long),
    ],
    ids=["slow visits", "quick visits", "a million"],
)
def test_distance_slows_neither_a_job_nor_the_clients_beside_it_much(accounts, monkeypatch):
    monkeypatch.setattr("simulated_cluster.checks.STRUCTURE_CHECK_ENTRIES", 10_000)
    nearby_ns, _ = close_month(accounts)
    distant_ns, longest_wait_ns = close_month(accounts, 70)

    print(
        f"{nearby_ns / MS:.0f} ms nearby, {distant_ns / MS:.0f} ms at 70 ms, waits {longest_wait_ns / MS:.0f} ms"
    )
    assert distant_ns <= 2 * nearby_ns
    assert longest_wait_ns < (70 + 25) * MS


@pytest.mark.long
def test_a_new_leader_does_not_wait_for_the_batches_that_were_in_flight():
    duration_ns, _ = close_month([(10_000, 50_000)], 70, kills_leader=True)
    assert duration_ns < 5_000 * MS


def probe_ns(cluster, build, commands=15):
    waits_ns = []
    for _ in range(commands):
        sent_ns = cluster.loop.now_ns
        cluster.ask("", build.Bank.touch())
        waits_ns.append(cluster.loop.now_ns - sent_ns)
    return max(waits_ns)


def run_jobs(cluster):
    leader = cluster.leader()
    cluster.run_until(lambda: not leader.machine.state.jobs.running)


@pytest.mark.long
@pytest.mark.parametrize("costs_ns", [[MS], [100, MS]], ids=["after", "beside"])
def test_a_distant_job_does_not_trust_the_pace_of_a_quicker_one(costs_ns):
    build = build_of(STATEMENTS)
    with apart(70, build) as cluster:
        cluster.ask("", build.Bank.open(9_000, 0))
        cluster.ask("", build.Bank.touch())
        cluster.ask("", build.Bank.audit([100]))
        run_jobs(cluster)

        cluster.ask("", build.Bank.audit(costs_ns))

        assert probe_ns(cluster, build) < (70 + 500) * MS


@pytest.mark.long
def test_a_distant_job_does_not_trust_its_pace_under_another_build():
    slow = build_of(STATEMENTS.replace("spend(cost_ns)", f"spend({MS})"))
    with apart(70, slow) as cluster:
        quick = cluster.upgrade(STATEMENTS)
        for _ in range(4):
            cluster.ask("", quick.Bank.open(9_000, 0))
        cluster.ask("", quick.Bank.touch())
        cluster.ask("", quick.Bank.audit([100]))
        cluster.run(0.08)

        cluster.control(cluster.leader(), "upgrade", operation="back")

        assert probe_ns(cluster, quick) < (70 + 500) * MS
        assert progress(cluster.leader())[0].left


@pytest.mark.long
def test_a_distant_job_is_cancelled_and_resumed_with_batches_in_flight(monkeypatch):
    monkeypatch.setattr("leftfold.actors.machine.jobs.pacing.PACE_MAX", 13)
    with apart(70, "apps.betting:app") as cluster:
        cluster.ask("cup", Market.place(0, 3_000))
        id = cluster.ask("cup", Market.settle("home"))
        for _ in range(2):
            cluster.run(0.1)
            assert cluster.ask(NO_KEY, CancelJob(id)).changed
            run_jobs(cluster)
            cluster.ask(NO_KEY, ResumeJob(id))
        run_jobs(cluster)
        cluster.converge()

        assert all(payments(replica) == [1] * 3_000 for replica in cluster)


NIGHTLY = """
from datetime import timedelta
from leftfold import Actor, App, command, query, timer

class Account(Actor[int]):
    last_day: int = 0
    cents: int = 0

    @command(internal=True)
    def accrue(self, day: int) -> None:
        if day > self.last_day:
            self.cents += 1
            self.last_day = day

class Bank(Actor[str]):
    day: int = 0
    days: int = 0
    closed_day: int = 0
    nights: int = 0

    @command
    def open(self, accounts: int, days: int, day_ms: int) -> None:
        for key in range(accounts):
            Account.at(key).cents = 0
        self.days = days
        self.nights = self.context.schedule(Bank.night(), every=timedelta(milliseconds=day_ms))

    @timer
    def night(self) -> None:
        self.day += 1
        self.context.for_each(Account.accrue(self.day), then=Bank.accrued(self.day))
        if self.day == self.days:
            self.context.cancel_timer(self.nights)

    @timer
    def accrued(self, day: int) -> None:
        if self.context.job.is_complete and day == self.closed_day + 1:
            self.closed_day = day

    @query
    def closed(self) -> int:
        return self.closed_day

    @query
    def amounts(self) -> set[int]:
        return {account.cents for account in Account.all()}

app = App(actors=[Account, Bank])
"""


@pytest.mark.parametrize("wait_s", [None, 60])
@pytest.mark.parametrize(
    ("accounts", "days", "queue_max"),
    [
        pytest.param(600, 12, 4, marks=pytest.mark.campaign),
        pytest.param(20, 20_000, timer_jobs.QUEUES_SHARE, marks=pytest.mark.long),
    ],
)
def test_missed_runs_reach_each_actor_in_order_through_a_failover(
    accounts, days, queue_max, wait_s, monkeypatch
):
    monkeypatch.setattr(timer_jobs, "QUEUES_SHARE", queue_max)
    monkeypatch.setattr("simulated_cluster.checks.STRUCTURE_CHECK_ENTRIES", 500)
    build = build_of(NIGHTLY.replace("Bank])", f"Bank], wait_for_timers_s={wait_s})"))
    with Cluster(build) as cluster:
        cluster.ask("", build.Bank.open(accounts, days, 1_000))
        for replica in cluster:
            replica.kill()
        cluster.skipped_ns += days * 1_000 * MS
        for replica in cluster:
            replica.start()
        leader = cluster.leader()
        cluster.run_until(lambda: leader.machine.state.timers.parked, "the schedule is postponed")
        leader.kill()
        successor = cluster.leader()
        assert successor.machine.state.jobs.running, "the failover came too late"
        cluster.snapshot(successor)
        leader.start()

        while cluster.query("", build.Bank.closed()) < days:
            assert cluster.now_s < 60, "the jobs do not end"
            cluster.run(0.1)

        assert cluster.query("", build.Bank.amounts()) == {days}
        cluster.converge()


@pytest.mark.long
def test_the_small_jobs_of_a_fast_schedule_keep_up_among_distant_replicas():
    build = build_of(NIGHTLY)
    with apart(30, build) as cluster:
        cluster.ask("", build.Bank.open(3, 300, 10))
        cluster.run(3.3)

        assert cluster.query("", build.Bank.closed()) == 300
