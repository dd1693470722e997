"""Simulates a year of three replicas in memory, in a few seconds: idle months, clocks that are
wrong or get reset, suspended machines, full disks, crashes, and twelve member replacements.

The Raft cores and disks come from simulated_raft/cluster.py, which checks Raft's invariants at each step. The
clocks, log time and the handover from a full disk are the real components of the consensus process.
"""

import random
from collections import deque
from types import SimpleNamespace
from typing import Any

import pytest
from simulated_raft.cluster import SimulatedCluster

from leftfold.raft import Change, Refused
from leftfold.runtime.consensus.leadership.disk_handover import RETRY_NS, DiskHandover
from leftfold.runtime.consensus.log_clock import LogClock
from leftfold.runtime.consensus.member_clocks import MemberClocks
from leftfold.runtime.protocol.build_offer import BuildOffer
from leftfold.runtime.protocol.condition import Condition
from leftfold.shm import HistogramSnapshot

SECOND_NS = 10**9
HOUR_NS = 3600 * SECOND_NS
DAYS = 365
QUIET_MONTHS = (2, 7)


class Machine:
    """A machine's clocks, and the consensus components that depend on them."""

    def __init__(self, year: "Year", id: int) -> None:
        self.year, self.id = year, id
        self.boot_ns, self.skew_ns, self.slept_ns = year.time_ns, 0, 0
        self.notes: list[str] = []
        own: Any = self
        offers = dict.fromkeys(range(1, 100), BuildOffer(rules=3))
        self.members = MemberClocks(own, own, offers, year.mail.append, self._note)
        self.log_clock = LogClock(self.members, self._note)
        self.disk: Any = SimpleNamespace(refusal=None)
        syncs: Any = SimpleNamespace(snapshot=lambda: HistogramSnapshot(0, 0, 0, ()))
        self.handover = DiskHandover(own, self.members, self.disk, syncs, self._note)

    def __getattr__(self, name: str) -> Any:
        """Delegate everything else to the Raft core, which is replaced at each start."""
        return getattr(self.year.raft(self.id), name)

    def _note(self, fields: dict[str, Any]) -> None:
        self.notes.extend(fields.values())

    def monotonic_ns(self) -> int:
        return self.year.time_ns - self.boot_ns - self.slept_ns

    def wall_ns(self) -> int:
        return self.year.time_ns + self.skew_ns


class Year(SimulatedCluster):
    """Three members, their machines, and what clients were told."""

    def __init__(self) -> None:
        self.time_ns = 20_000 * 24 * HOUR_NS
        self.mail = deque[Condition]()
        self.machines = {id: Machine(self, id) for id in (1, 2, 3)}
        self.answered: list[bytes] = []
        super().__init__(3, seed=1)
        self.elect(1)

    def log_time_ns(self, id: int, *, starts_term: bool = False) -> int:
        machine = self.machines[id]
        if starts_term:
            machine.log_clock.start_term(self.raft(id).log.last_time_ns)
        assert machine.log_clock.time is not None
        return machine.log_clock.time.at(machine.monotonic_ns())

    @property
    def current_leader(self) -> int:
        """The leader, which must exist."""
        assert self.leader is not None
        return self.leader

    def up(self) -> list[Machine]:
        return [
            machine
            for machine in self.machines.values()
            if self.replicas[machine.id].raft is not None
        ]

    def wait(self, ns: int) -> None:
        """Advance time, then run each replica's housekeeping, as consensus does several times a
        second."""
        self.time_ns += ns
        for _ in range(3):
            self.time_ns += 2 * SECOND_NS
            for machine in self.up():
                machine.members.poll()
                machine.handover.poll(machine.monotonic_ns())
                self.drain(machine.id)
            while self.mail:
                message = self.mail.popleft()
                if (
                    message.target in self.machines
                    and self.replicas[message.target].raft is not None
                ):
                    self.machines[message.target].members.received(message)
            self.run_for((peer.id for peer in self.up()), 2)
            self.machines[self.current_leader].log_clock.follow()

    def ask(self) -> None:
        """Send a client's command, and check that it is acknowledged with the right log time."""
        body = b"command %d" % len(self.answered)
        index = self.propose(self.current_leader, body)
        self.settle()
        assert index is not None and self.committed[index].body == body
        self.answered.append(body)
        assert abs(self.committed[index].time_ns - self.time_ns) < 3 * SECOND_NS

    def replace(self, old: int) -> None:
        """A machine burns down, and a new one joins in its place."""
        self.lose(old)
        new = max(self.machines) + 1
        assert not isinstance(self.change(self.current_leader, Change(remove=[old])), Refused)
        self.settle()
        del self.replicas[old], self.machines[old]
        self.machines[new] = Machine(self, new)
        self.join(new)
        change = Change(add={new: b""}, promote=[new])
        assert not isinstance(self.change(self.current_leader, change), Refused)
        self.settle()
        for _ in range(20):
            if new in self.raft(self.current_leader).membership.voters:
                return
            self.run_for(self.replicas, 5)
        raise AssertionError("the new member has no vote")

    def lose(self, id: int) -> None:
        """Kill a replica. If it was the leader, another takes over."""
        self.crash(id)
        for _ in range(100):
            if self.leader is not None:
                return
            self.run_for((machine.id for machine in self.up()), 5)
        raise AssertionError("no leader was elected")


@pytest.mark.campaign
def test_a_simulated_year_loses_no_acknowledged_command() -> None:
    year, rng = Year(), random.Random(1)
    warnings: list[str] = []
    for day in range(DAYS):
        month, date = divmod(day, 30)
        machine = year.machines[rng.choice(sorted(year.machines))]
        match date:
            case 3:  # One clock, possibly the leader's, is wrong for a day.
                machine.skew_ns = rng.choice([-1, 1]) * rng.randrange(HOUR_NS, 48 * HOUR_NS)
            case 4:
                for other in year.machines.values():
                    other.skew_ns = 0
            case 8:  # Another program fills the leader's disk, and is stopped on the next day.
                full = year.current_leader
                year.machines[full].disk.refusal = "full"
                year.wait(RETRY_NS)
                assert year.current_leader != full
                year.machines[full].disk.refusal = None
            case 13:
                year.lose(machine.id)
            case 14:
                for id in [id for id, member in year.replicas.items() if member.raft is None]:
                    year.restart(id)
                year.run_for(year.replicas, 5)
            case 18:
                machine.slept_ns += 8 * HOUR_NS
                year.wait(8 * HOUR_NS)
            case 22 if month < 12:
                warnings += machine.notes
                year.replace(machine.id)
            case 27:
                for id in year.replicas:
                    year.snapshot(id)
                    year.compact(id)
            case _:
                pass
        year.wait(24 * HOUR_NS)
        if month not in QUIET_MONTHS:
            year.ask()

    year.run_for(year.replicas, 5)
    for replica in year.replicas.values():
        assert [entry.body for entry in replica.applied if entry.body in year.answered] == (
            year.answered
        )
    assert max(year.machines) == 3 + 12 and len(year.machines) == 3
    warnings += [warning for host in year.machines.values() for warning in host.notes]
    for expected in ("A clock disagrees", "This replica's disk is full", "machine was suspended"):
        assert any(expected in warning for warning in warnings), expected
