"""Timers that are due together share logic's time with clients, whatever their handlers cost."""

import pytest
from simulated_cluster import MS, Cluster, build_of

APP = build_of("""
from datetime import timedelta
from leftfold import Actor, App, command, query, timer
from simulated_cluster.costs import spend

class Bell(Actor[int]):
    rung: int = 0

    @command
    def wind(self, ticks: int, rings: int, ring_ns: int) -> None:
        for _ in range(ticks):
            self.context.set_timer(Bell.tick(), after=timedelta(seconds=0.1))
        for number in range(rings):
            self.context.set_timer(Bell.ring(number, ring_ns), after=timedelta(seconds=0.1))

    @timer
    def tick(self) -> None:
        spend(1_000)

    @timer
    def ring(self, number: int, duration_ns: int) -> None:
        spend(duration_ns)
        self.rung += number == self.rung

    @command
    def polish(self, duration_ns: int = 0) -> int:
        spend(duration_ns)
        return self.rung

app = App(actors=[Bell], wait_for_timers_s=0)
""")
Bell = APP.Bell


def waits_until_rung(cluster, count, command_ns=0):
    """The seconds that each command takes, until this many timers have fired in their order."""
    client = cluster.open_client()
    waits_s = []
    rung = 0
    while rung < count:
        assert sum(waits_s) < 20
        began_s = cluster.now_s
        rung = cluster.complete(client.ask(0, Bell.polish(command_ns)))
        waits_s.append(cluster.now_s - began_s)
    return waits_s


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("ticks", [0, 2000])
def test_slow_timers_hardly_delay_a_client_even_after_quick_ones(ticks):
    with Cluster(APP, size=1) as cluster:
        cluster.ask(0, Bell.wind(ticks, 1000, 2 * MS))
        waits_s = waits_until_rung(cluster, 1000)
        assert max(waits_s) < 0.1
        assert sum(waits_s) < 2.6


def test_timers_get_about_half_of_a_busy_replica():
    with Cluster(APP, size=1) as cluster:
        cluster.ask(0, Bell.wind(0, 1000, 2 * MS))
        assert 3 < sum(waits_until_rung(cluster, 1000, command_ns=100 * MS)) < 5.5


@pytest.mark.long
def test_a_new_leader_keeps_the_pace():
    with Cluster(APP) as cluster:
        cluster.ask(0, Bell.wind(0, 1000, 2 * MS))
        cluster.run(0.3)
        cluster.leader().kill()
        assert max(waits_until_rung(cluster, 1000)) < 0.5
