"""Requests run after the timers that were due before them, and wait for a backlog, unless it is of ticks."""

import asyncio
from itertools import combinations
from statistics import median

import pytest
from simulated_cluster import MS, SECOND, Cluster, build_of

from leftfold import Overloaded
from leftfold.actors import cache
from leftfold.actors.machine_state.pending_effects import Outcome
from leftfold.actors.post import EncodedCommand
from leftfold.actors.schema.routes import NO_KEY, encode_body
from leftfold.actors.system_messages.operator_requests import ShowAnswer
from leftfold.actors.system_messages.system_requests import FinishEffect
from leftfold.actors.system_messages.web_requests import OWNER_BYTES, KeepPresent, SetWill
from leftfold.runtime.consensus.proposing.time_entries import Reason

SOURCE = """
from datetime import timedelta

from simulated_cluster.costs import spend

from leftfold import Actor, App, command, query, timer
from leftfold.actors.cache import Cache


class Lot(Actor[int]):
    ends_ns: int = 0
    is_closed: bool = False
    ticks: int = 0
    ticking: int = 0
    has_left: bool = False

    @command
    def open(self, after_ns: int, others: int = 0, cost_ns: int = 0) -> None:
        self.ends_ns = self.context.time_ns + after_ns
        for _ in range(others):
            self.context.set_timer(Lot.tick(cost_ns), at_ns=self.ends_ns - 1000)
        self.context.set_timer(Lot.close(), at_ns=self.ends_ns)

    @timer
    def close(self) -> None:
        self.is_closed = True

    @command
    def overtakes(self, papers: bytes = b"") -> bool:
        return self.context.time_ns >= self.ends_ns > 0 and not self.is_closed

    @query
    def has_closed(self) -> bool:
        return self.is_closed

    @command
    def start(self, every_us: int, cost_ns: int = 0, catch_up: bool = True) -> None:
        every = timedelta(microseconds=every_us)
        self.ticking = self.context.schedule(Lot.tick(cost_ns), every=every, catch_up=catch_up)

    @command
    def start_rooms(self, count: int, after_us: int | None) -> None:
        for _ in range(count):
            if after_us is None:
                self.start(50_000, 500_000, catch_up=False)
            else:
                self.context.set_timer(Lot.link(after_us), after_ns=0)

    @timer
    def link(self, after_us: int) -> None:
        spend(500_000)
        self.context.set_timer(Lot.link(after_us), after=timedelta(microseconds=after_us))

    @command
    def start_many(self, count: int, every_us: int, cost_ns: int) -> None:
        for _ in range(count):
            self.start(every_us, cost_ns, catch_up=False)

    @command
    def clear_out(self) -> None:
        self.context.for_each(Lot.leave())

    @command
    def stop(self) -> None:
        self.context.cancel_timer(self.ticking)

    @timer
    def tick(self, cost_ns: int) -> None:
        spend(cost_ns)
        self.ticks += 1

    @command
    def count(self) -> int:
        return self.ticks

    @command
    def leave(self) -> None:
        self.has_left = True

    @command
    def microseconds_agree(self) -> bool:
        return self.context.time_ns % 1000 == 0


app = App(actors=[Lot, Cache], wait_for_timers_s=WAIT)
"""
PLAIN, WAITING, IMPATIENT = (build_of(SOURCE.replace("WAIT", wait)) for wait in ("None", "4", "0"))
either_app = pytest.mark.parametrize("app", [PLAIN, WAITING], ids=["plain", "waiting"])


def move_apart(cluster, round_trip_ms):
    for pair in combinations(cluster.replicas, 2):
        cluster.network.link(*pair, round_trip_ns=round_trip_ms * MS)
    cluster.run(1)


def timed(cluster, call, *arguments):
    began_s = cluster.now_s
    return call(*arguments), cluster.now_s - began_s


def begin_backlog(cluster, app, seconds, after_s=0.1):
    """Timers of 5 ms each that fall due together, and after them the close of lot 1."""
    cluster.ask(1, app.Lot.open(int(after_s * SECOND), int(200 * seconds), 5 * MS))
    cluster.run(after_s)


def reasons(cluster):
    return cluster.leader().consensus.time_entries.proposed


@either_app
@pytest.mark.parametrize("fast_path", [True, False])
def test_no_request_overtakes_a_timer_whose_entry_waits_for_another(app, fast_path):
    with Cluster(app, fast_path=fast_path) as cluster:
        move_apart(cluster, 30)
        client = cluster.open_client()

        async def late_requests(key):
            await client.ask(key, app.Lot.open(200 * MS + key * 7 * MS))
            await asyncio.sleep(0.175 + key * 0.007)
            if key % 2:
                return await client.query(key, app.Lot.has_closed())
            return not await client.ask(key, app.Lot.overtakes())

        tasks = [cluster.spawn(late_requests(key)) for key in range(30)]

        assert all(cluster.complete(task) for task in tasks)
        assert reasons(cluster)[Reason.REQUESTS] > 0


@pytest.mark.later_cases_long
@either_app
@pytest.mark.parametrize("round_trip_ms", [30, 200])
def test_ticks_keep_their_rate_and_cost_a_command_no_round_trip(app, round_trip_ms):
    with Cluster(app, election_ms=2000) as cluster:
        move_apart(cluster, round_trip_ms)
        cluster.ask(0, app.Lot.start(16_667))
        cluster.run(3)
        before, began_s = cluster.ask(0, app.Lot.count()), cluster.now_s

        commands_s = [timed(cluster, cluster.ask, 0, app.Lot.count())[1] for _ in range(15)]
        queries_s = [timed(cluster, cluster.query, 0, app.Lot.has_closed())[1] for _ in range(5)]

        ticks = cluster.ask(0, app.Lot.count()) - before
        assert ticks == pytest.approx(60 * (cluster.now_s - began_s), abs=2)
        assert median(commands_s) < 1.1 * round_trip_ms / 1000
        assert median(queries_s) < 2.1 * round_trip_ms / 1000


def test_a_workers_command_follows_due_timers_too():
    with Cluster(PLAIN) as cluster:
        move_apart(cluster, 30)
        cluster.ask(0, PLAIN.Lot.start(16_667))
        cluster.run(1)
        assert not reasons(cluster)[Reason.REQUESTS]

        cluster.ask(NO_KEY, FinishEffect("gone", Outcome(0, 0, b"")))

        assert reasons(cluster)[Reason.REQUESTS]


def test_a_query_from_the_command_line_waits_for_a_backlog_too():
    with Cluster(PLAIN, size=1) as cluster:
        begin_backlog(cluster, PLAIN, seconds=1)
        app = cluster.leader().machine.app
        id, body = app.encode(PLAIN.Lot.has_closed())
        query = EncodedCommand("int", app.actor_type(PLAIN.Lot).encode_key(1), id, 0, body)

        _, took_s = timed(cluster, cluster.query, NO_KEY, ShowAnswer(query))

        assert took_s > 0.9


def test_log_time_has_whole_microseconds():
    with Cluster(PLAIN) as cluster:
        assert all(cluster.ask(0, PLAIN.Lot.microseconds_agree()) for _ in range(20))


@pytest.mark.parametrize("size", [1, 3])
def test_a_new_leader_lets_a_short_backlog_go_first_in_any_app(size):
    with Cluster(PLAIN, size=size) as cluster:
        cluster.ask(0, PLAIN.Lot.start(10_000))
        cluster.ask(1, PLAIN.Lot.open(2 * SECOND))
        for replica in cluster:
            replica.kill()
        cluster.run(5)
        for replica in cluster:
            replica.start()

        assert not cluster.ask(1, PLAIN.Lot.overtakes())


def test_without_a_wait_requests_take_turns_with_a_backlog():
    with Cluster(IMPATIENT) as cluster:
        begin_backlog(cluster, IMPATIENT, seconds=2)

        overtakes, took_s = timed(cluster, cluster.ask, 1, IMPATIENT.Lot.overtakes())

        assert overtakes
        assert took_s < 0.1


def test_without_a_wait_many_batches_give_a_backlog_no_more_time():
    with Cluster(IMPATIENT) as cluster:
        move_apart(cluster, 30)
        client = cluster.open_client()
        begin_backlog(cluster, IMPATIENT, seconds=3, after_s=1)

        async def wait_s(number):
            await asyncio.sleep(number * 0.002)
            began_s = cluster.now_s
            await client.ask(1, IMPATIENT.Lot.count())
            return cluster.now_s - began_s

        tasks = [cluster.spawn(wait_s(number)) for number in range(200)]

        assert max(map(cluster.complete, tasks)) < 0.25


def bid_at_deadlines(cluster, app):
    """Bid just after each of many lots has closed. Returns how many overtook, and the median time."""
    client = cluster.open_client()

    async def bid(key):
        after_ns = SECOND + key * 13 * MS
        await client.ask(key, app.Lot.open(after_ns))
        await asyncio.sleep(after_ns / SECOND)
        began_s = cluster.now_s
        return await client.ask(key, app.Lot.overtakes()), cluster.now_s - began_s

    tasks = [cluster.spawn(bid(key)) for key in range(1, 80)]
    overtook, took_s = zip(*map(cluster.complete, tasks), strict=True)
    return sum(overtook), median(took_s)


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("rooms", "after_us"),
    [(140, None), (1400, 50_000), (1400, 0)],
    ids=["schedule", "chain", "now"],
)
def test_skipping_ticks_beyond_capacity_neither_delay_requests_nor_let_them_overtake(
    rooms, after_us
):
    def play(app):
        with Cluster(app, size=1) as cluster:
            for _ in range(rooms // 140):
                cluster.ask(0, app.Lot.start_rooms(140, after_us))
            cluster.run(1.5)
            return bid_at_deadlines(cluster, app)

    overtook, usual_s = play(IMPATIENT)
    assert overtook
    for app in PLAIN, WAITING:
        overtook, took_s = play(app)
        assert not overtook
        assert took_s < 2 * usual_s


def test_ticks_that_catch_up_hold_requests_only_through_a_later_timer():
    with Cluster(PLAIN, size=1) as cluster:
        cluster.ask(0, PLAIN.Lot.start(1_000, 2 * MS))
        cluster.run(2)
        _, took_s = timed(cluster, cluster.ask, 1, PLAIN.Lot.open(SECOND))
        assert took_s < 0.1

        cluster.run(1)
        overtakes, took_s = timed(cluster, cluster.ask, 1, PLAIN.Lot.overtakes())
        assert not overtakes
        assert took_s > 2
        assert timed(cluster, cluster.ask, 1, PLAIN.Lot.count())[1] < 0.1


def test_a_slower_schedule_holds_requests_even_if_it_skips():
    with Cluster(PLAIN, size=1) as cluster:
        for _ in range(100):
            cluster.ask(0, PLAIN.Lot.start(1_100_000, 5 * MS, catch_up=False))
        cluster.leader().pause()
        cluster.run(1.2)
        cluster.replicas[1].resume()

        assert cluster.ask(0, PLAIN.Lot.count()) == 100


def overload_with_schedules(cluster):
    """Schedules of 2 s that need twice the time that there is."""
    cluster.ask(0, PLAIN.Lot.start_many(200, 2_000_000, 20 * MS))
    cluster.run(4)


def leave_when_absent(cluster, client, app, key):
    """Register a will that is due after a second without a renewal."""
    running, leave = cluster.leader().machine.app, app.Lot.leave()
    encoded_key = running.actor_type(app.Lot).encode_key(key)
    will = EncodedCommand("int", encoded_key, running.id_of(type(leave)), 0, encode_body(leave))
    cluster.complete(client.ask(NO_KEY, SetWill(bytes(OWNER_BYTES), SECOND, will)))


@pytest.mark.later_cases_long
@pytest.mark.parametrize("fast_path", [True, False])
def test_schedules_beyond_capacity_hold_a_request_only_for_the_runs_before_it(fast_path):
    with Cluster(PLAIN, size=1, fast_path=fast_path) as cluster:
        overload_with_schedules(cluster)

        for key in range(1, 4):
            cluster.ask(key, PLAIN.Lot.open(MS))
            cluster.run(0.1)
            has_closed, took_s = timed(cluster, cluster.query, key, PLAIN.Lot.has_closed())
            assert has_closed and took_s < 5
        assert timed(cluster, cluster.ask, 0, PLAIN.Lot.stop())[1] < 5


@either_app
def test_a_request_does_not_wait_for_a_burst_that_falls_due_after_it_came(app):
    with Cluster(app) as cluster:
        cluster.ask(2, app.Lot.open(600 * MS, 600, 5 * MS))
        begin_backlog(cluster, app, seconds=1)

        overtakes, took_s = timed(cluster, cluster.ask, 1, app.Lot.overtakes())

        assert not overtakes and took_s < 1.3


@pytest.mark.long
def test_a_backlog_that_never_ends_stops_neither_jobs_nor_wills():
    with Cluster(PLAIN, size=1) as cluster:
        for key in (1, 2):
            cluster.ask(key, PLAIN.Lot.count())
        overload_with_schedules(cluster)
        leader = cluster.leader()

        def has_left(key):
            return leader.machine.instance(PLAIN.Lot, key).has_left

        leave_when_absent(cluster, cluster.open_client(), PLAIN, 1)
        cluster.run_until(lambda: has_left(1), within_s=15)
        cluster.ask(0, PLAIN.Lot.clear_out())
        cluster.run_until(lambda: has_left(2), within_s=1)
        assert leader.counter("waiting_for_timers") == 1


@pytest.mark.long
def test_a_long_wait_is_reported_and_keeps_its_clients_connected():
    with Cluster(PLAIN) as cluster:
        hasty, patient = cluster.open_client(deadline_s=20), cluster.open_client(deadline_s=60)
        cluster.complete(hasty.ask(1, PLAIN.Lot.count()))
        cluster.ask(1, PLAIN.Lot.open(100 * MS, 440, 50 * MS))
        cluster.run(0.2)
        bid = cluster.spawn(patient.ask(1, PLAIN.Lot.overtakes()))

        with pytest.raises(Overloaded):
            cluster.complete(hasty.ask(1, PLAIN.Lot.leave()), within_s=30)

        assert not cluster.complete(bid)
        cluster.run(0.5)
        began, warned, ended = (line for line in cluster.timeline if "timers" in line)
        assert "Requests wait for timers" in began and "the busiest is Lot.tick" in began
        assert "falling further behind; the busiest is Lot.tick" in warned
        assert "no longer wait for timers, after 22." in ended


def test_no_command_overtakes_a_timer_while_the_end_of_a_backlog_is_in_flight():
    with Cluster(PLAIN, election_ms=2000) as cluster:
        client = cluster.open_client()
        # The first entry has room for four timers of a method that has never run. The second is
        # written 200 ms later, and applied after 400 ms.
        cluster.complete(client.ask(0, PLAIN.Lot.open(3 * SECOND, 6)))
        cluster.complete(client.ask(1, PLAIN.Lot.open(3250 * MS)))
        ends_s = cluster.now_s + 3
        move_apart(cluster, 200)
        cluster.run(1.5)
        # After a pause, a client's first command takes another round trip.
        cluster.complete(client.ask(1, PLAIN.Lot.overtakes()))
        cluster.run(ends_s + 0.3 - cluster.now_s)

        assert not cluster.complete(client.ask(1, PLAIN.Lot.overtakes()))


@pytest.mark.later_cases_long
@pytest.mark.parametrize("fast_path", [True, False])
@either_app
def test_only_the_apps_requests_wait_for_a_backlog(app, fast_path):
    with Cluster(app, fast_path=fast_path) as cluster:
        clients = [cluster.open_client() for _ in range(3)]
        cluster.ask(0, cache.Execute([[b"SET", b"a", b"1"]]))
        begin_backlog(cluster, app, seconds=2, after_s=1)
        command = cluster.spawn(clients[0].ask(1, app.Lot.overtakes()))
        query = cluster.spawn(clients[1].query(1, app.Lot.has_closed()))

        cluster.complete(clients[2].query(0, cache.Read([[b"GET", b"a"]])))
        cluster.complete(cluster.open_client().ask(NO_KEY, KeepPresent(b"", SECOND)))
        cluster.control(cluster.leader(), "status")
        cluster.run(0.5)

        assert not command.done()
        assert not query.done()
        assert cluster.leader().counter("waiting_for_timers") == 1
        assert cluster.leader().counter("timers_late_ms") > 250
        assert not cluster.complete(command)
        assert cluster.complete(query)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("pause_s", [0.04, 0.2, 0.6])
@either_app
def test_no_command_overtakes_the_runs_of_a_short_stall(app, pause_s):
    with Cluster(app, size=1) as cluster:
        client = cluster.open_client()
        for _ in range(20):
            cluster.complete(client.ask(0, app.Lot.start(1_000)))
        cluster.run(0.3)
        cluster.ask(1, app.Lot.open(int(0.9 * pause_s * SECOND)))
        leader = cluster.leader()

        leader.pause()
        overtakes = cluster.spawn(client.ask(1, app.Lot.overtakes()))
        cluster.run(pause_s)
        leader.resume()

        assert not cluster.complete(overtakes)


@pytest.mark.long
def test_a_request_that_gives_up_the_wait_is_known_not_to_have_run():
    with Cluster(WAITING) as cluster:
        client = cluster.open_client(deadline_s=1)
        begin_backlog(cluster, WAITING, seconds=3)

        with pytest.raises(Overloaded):
            cluster.complete(client.ask(1, WAITING.Lot.leave()))

        assert cluster.query(1, WAITING.Lot.has_closed())
        assert not cluster.leader().machine.instance(WAITING.Lot, 1).has_left


def test_a_full_queue_keeps_no_operator_out_and_loses_no_command():
    with Cluster(WAITING, size=1) as cluster:
        leader = cluster.leader()
        leader.consensus.ingress.admission._queue.bytes_max = 20_000
        client = cluster.open_client()
        begin_backlog(cluster, WAITING, seconds=3)
        bid = WAITING.Lot.overtakes(bytes(1000))
        bids = [cluster.spawn(client.ask(1, bid)) for _ in range(100)]
        cluster.run(0.5)

        _, took_s = timed(cluster, cluster.control, leader, "status")

        assert took_s < 0.5
        assert not any(cluster.complete(bid) for bid in bids)


@pytest.mark.long
def test_a_wait_ends_no_presence_whose_renewal_is_behind_a_waiting_command():
    with Cluster(WAITING) as cluster:
        client = cluster.open_client()
        cluster.ask(2, WAITING.Lot.count())
        leave_when_absent(cluster, client, WAITING, 2)
        begin_backlog(cluster, WAITING, seconds=3)

        cluster.spawn(client.ask(1, WAITING.Lot.count()))
        for _ in range(15):  # Other commands pass meanwhile.
            cluster.ask(NO_KEY, KeepPresent(b"", SECOND))
            cluster.run(0.2)
        cluster.query(1, WAITING.Lot.has_closed())
        cluster.run(0.3)

        lot = cluster.leader().machine.instance(WAITING.Lot, 2)
        assert not lot.has_left
        cluster.run_until(lambda: lot.has_left)


@pytest.mark.long
def test_requests_go_ahead_once_the_wait_has_run_out_and_the_cluster_recovers():
    with Cluster(WAITING) as cluster:
        leader = cluster.leader()
        cluster.ask(0, WAITING.Lot.start(1_000, 2 * MS))
        cluster.run(3)

        _, first_s = timed(cluster, cluster.ask, 0, WAITING.Lot.count())
        _, second_s = timed(cluster, cluster.ask, 0, WAITING.Lot.count())
        cluster.run(0.3)

        assert 0.5 < first_s < 2
        assert second_s < 0.2
        assert leader.counter("timer_wait_expired") == 1
        assert sum("still late after 4 s" in line for line in cluster.timeline) == 1

        cluster.ask(0, WAITING.Lot.stop())
        cluster.run_until(lambda: not leader.counter("timer_wait_expired"))
        begin_backlog(cluster, WAITING, seconds=1)
        assert not cluster.ask(1, WAITING.Lot.overtakes())


def test_a_leader_stops_at_once_during_a_wait_in_which_no_request_has_come():
    with Cluster(WAITING) as cluster:
        leader = cluster.leader()
        begin_backlog(cluster, WAITING, seconds=3)
        cluster.run(0.3)
        lifecycle = leader.consensus.lifecycle

        leader.stop()

        cluster.run_until(lambda: lifecycle.draining, "it drains", within_s=0.1)


def test_a_leader_that_cannot_write_answers_queries():
    with Cluster(WAITING, size=1) as cluster:
        leader = cluster.leader()
        cluster.ask(1, WAITING.Lot.open(3 * SECOND))
        leader.disk.is_nearly_full = True
        cluster.run_until(lambda: leader.consensus.compaction.refusal)
        cluster.run(5)

        _, took_s = timed(cluster, cluster.query, 1, WAITING.Lot.has_closed())

        assert took_s < 0.1


def test_the_caches_timer_puts_no_entry_ahead_of_requests():
    with Cluster(WAITING) as cluster:
        move_apart(cluster, 30)
        cluster.ask(0, WAITING.Lot.count())
        for number in range(20):
            cluster.ask(0, cache.Execute([[b"SET", b"%d" % number, b"1", b"PX", b"1"]]))
            cluster.query(0, WAITING.Lot.has_closed())

        assert reasons(cluster)[Reason.DEADLINE] > 0
        assert not reasons(cluster)[Reason.REQUESTS]
