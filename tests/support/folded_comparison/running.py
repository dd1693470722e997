"""Runs a generated app on a simulated cluster: clients and a worker send requests while faults strike."""

import asyncio
from contextlib import suppress
from itertools import count

from attrs import define, field
from simulated_cluster import MS, SECOND, Cluster
from simulated_cluster.costs import Costs
from simulated_cluster.services import service

from leftfold import Rejected
from leftfold.runtime.worker.process import Worker

from .apps import KEYS

CLIENTS = 2
PAUSES_S = (0, 0, 0.05, 0.25, 0.25, 0.5)
LONG_OUTAGES_S = (4_800, 12_000)
"""Whole hours and twenty minutes. An hourly schedule that skips runs sees when exactly it fires, and
`Folded` is told only when the outage has ended. So even two of them end far from a full hour."""


def draw_cluster(build, rng, seed):
    size = rng.choice((1, 3, 3))
    cluster = Cluster(build, size, seed=seed, start=False, snapshot_at_stop=rng.random() < 0.5)
    cluster.costs = Costs(seed, rng.choice((0, 0, MS, 20 * MS)))
    cluster.network.delay_ns = rng.choice((cluster.network.delay_ns, 5 * MS, 15 * MS))
    return cluster


@define
class Workload:
    """One run. It ends when all commands are answered, and no job or timer is behind."""

    cluster: Cluster
    commands: list[str]
    rng: object
    applied_ns: dict[int, int] = field(factory=dict)
    """By index, the wall time at which a leader first applied the entry."""
    sent_ns: dict = field(factory=dict)
    """The wall time at which a request was first sent, by a command's serial or a result's label."""
    _serials: count = field(factory=count)
    _is_ending: bool = False

    def run(self):
        """Returns the leader."""
        cluster, rng = self.cluster, self.rng
        self._note_applied_entries()
        for replica in cluster:
            replica.start(fast_path=rng.random() < 0.7)
        cluster.wait_until_ready()
        faults = [self._short_outage, self._long_outage, self._freeze, self._restart]
        if len(cluster.replicas) > 1:
            faults += [self._kill_leader, self._isolate_leader]
        with self._worker():
            clients = [cluster.spawn(self._send_commands()) for _ in range(CLIENTS)]
            for fault in rng.choices(faults, k=2):
                cluster.run(rng.uniform(0.3, 1.2))
                fault(cluster.leader())
                cluster.wait_until_ready()
            cluster.run(rng.uniform(0.2, 0.6))
            self._is_ending = True
            cluster.run_until(lambda: all(task.done() for task in clients), "the clients end", 120)
        return cluster.run_until(self._settled_leader, "jobs and timers catch up", 120)

    def _note_applied_entries(self):
        check = self.cluster.checks.logic_ran

        def logic_ran(replica, logic):
            check(replica, logic)
            if replica.is_leader:
                for index in range(len(self.applied_ns), logic.machine.state.index + 1):
                    self.applied_ns[index] = replica.wall_ns()

        self.cluster.checks.logic_ran = logic_ran

    def _settled_leader(self):
        if (leader := self.cluster.current_leader()) is None:
            return None
        state = leader.machine.state
        deadline_ns = state.timers.next_deadline_ns
        is_behind = deadline_ns is not None and deadline_ns <= state.time_ns
        return None if is_behind or state.jobs.running else leader

    # Requests

    async def _send_commands(self):
        rng, cell = self.rng, self.cluster.build.Cell
        async with self.cluster.patient_client() as client:
            while not self._is_ending:
                command = getattr(cell, rng.choice(self.commands))(next(self._serials))
                self._note_sent(command.serial)
                with suppress(Rejected):
                    await client.ask(rng.choice(KEYS), command)
                await asyncio.sleep(rng.choice(PAUSES_S))

    def _note_sent(self, name):
        self.sent_ns.setdefault(name, min(replica.wall_ns() for replica in self.cluster))

    def _worker(self):
        build = self.cluster.build

        async def run(errand, key):
            await asyncio.sleep(self.rng.choice(PAUSES_S))
            self._note_sent(errand.label)
            return errand.label

        functions = {build.app.id_of(build.Errand): run}
        return service(
            self.cluster, lambda client: Worker(build.app, functions, client, concurrency=8)
        )

    # Faults

    def _short_outage(self, leader):
        self._outage(self.rng.uniform(0, 10))

    def _long_outage(self, leader):
        self._outage(self.rng.choice(LONG_OUTAGES_S))

    def _outage(self, seconds):
        for replica in self.cluster:
            self.rng.choice((replica.kill, replica.cut_power))()
        self.cluster.skipped_ns += round(seconds * SECOND)
        self.cluster.note(f"{seconds:.3f} s pass")
        for replica in self.cluster:
            replica.start()

    def _freeze(self, leader):
        leader.pause(*self.rng.choice(((), ("logic",), ("consensus",), ("journal",))))
        self.cluster.run(self.rng.uniform(0.2, 1.5))
        leader.resume()

    def _restart(self, leader):
        self.cluster.restart(leader)

    def _kill_leader(self, leader):
        leader.kill()
        self.cluster.leader(other_than=leader)
        leader.start()

    def _isolate_leader(self, leader):
        self.cluster.partition(leader)
        self.cluster.run(self.rng.uniform(0.2, 1.5))
        self.cluster.heal()
