"""A year of three replicas, in memory and some seconds: months without a command, clocks that are
wrong or set, machines that sleep, full disks, crashes, and twelve members that are replaced.

Raft's cores and disks are those of raft_cluster.py, which checks Raft's promises at each step. The
clocks, log time and the hand-over from a full disk are the consensus process's own parts.
"""

import random
from collections import deque
from types import SimpleNamespace
from typing import Any

import pytest
from raft_cluster import Cluster

from leftfold.raft import Change, Refused
from leftfold.runtime.consensus.disk_handover import RETRY_NS, DiskHandover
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
    """A machine's clocks, and the parts of consensus that go by them."""

    def __init__(self, year: "Year", id: int) -> None:
        self.year, self.id = year, id
        self.boot_ns, self.off_ns, self.slept_ns = year.time_ns, 0, 0
        self.said: list[str] = []
        own: Any = self
        offers = dict.fromkeys(range(1, 100), BuildOffer(rules=3))
        self.members = MemberClocks(own, own, offers, year.mail.append, self._note)
        self.log_clock = LogClock(self.members, self._note)
        self.disk: Any = SimpleNamespace(refusal=None)
        syncs: Any = SimpleNamespace(snapshot=lambda: HistogramSnapshot(0, 0, 0, ()))
        self.handover = DiskHandover(own, self.members, self.disk, syncs, self._note)

    def __getattr__(self, name: str) -> Any:
        """Everything else is the Raft core's, which is another one after each start."""
        return getattr(self.year.raft(self.id), name)

    def _note(self, facts: dict[str, Any]) -> None:
        self.said.extend(facts.values())

    def monotonic_ns(self) -> int:
        return self.year.time_ns - self.boot_ns - self.slept_ns

    def wall_ns(self) -> int:
        return self.year.time_ns + self.off_ns


class Year(Cluster):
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
    def office(self) -> int:
        """The leader, which there must be."""
        assert self.leader is not None
        return self.leader

    def up(self) -> list[Machine]:
        return [one for one in self.machines.values() if self.replicas[one.id].raft is not None]

    def wait(self, ns: int) -> None:
        """Let time pass; then all keep house, as consensus does several times a second."""
        self.time_ns += ns
        for _ in range(3):
            self.time_ns += 2 * SECOND_NS
            for machine in self.up():
                machine.members.poll()
                machine.handover.poll(machine.monotonic_ns())
                self.drain(machine.id)
            while self.mail:
                said = self.mail.popleft()
                if said.target in self.machines and self.replicas[said.target].raft is not None:
                    self.machines[said.target].members.received(said)
            self.live((one.id for one in self.up()), 2)
            self.machines[self.office].log_clock.follow()

    def ask(self) -> None:
        """A client's command. Its time is right, and it is acknowledged."""
        body = b"command %d" % len(self.answered)
        index = self.propose(self.office, body)
        self.settle()
        assert index is not None and self.committed[index].body == body
        self.answered.append(body)
        assert abs(self.committed[index].time_ns - self.time_ns) < 3 * SECOND_NS

    def replace(self, old: int) -> None:
        """A machine burns down, and a new one joins in its place."""
        self.lose(old)
        new = max(self.machines) + 1
        assert not isinstance(self.change(self.office, Change(remove=[old])), Refused)
        self.settle()
        del self.replicas[old], self.machines[old]
        self.machines[new] = Machine(self, new)
        self.join(new)
        asked = Change(add={new: b""}, promote=[new])
        assert not isinstance(self.change(self.office, asked), Refused)
        self.settle()
        for _ in range(20):
            if new in self.raft(self.office).membership.voters:
                return
            self.live(self.replicas, 5)
        raise AssertionError("the new member has no vote")

    def lose(self, id: int) -> None:
        """A replica is killed; if it led, another one takes over."""
        self.crash(id)
        for _ in range(100):
            if self.leader is not None:
                return
            self.live((one.id for one in self.up()), 5)
        raise AssertionError("nobody leads")


@pytest.mark.campaign
def test_a_year_passes_and_every_answered_command_is_there() -> None:
    year, chance = Year(), random.Random(1)
    said: list[str] = []
    for day in range(DAYS):
        month, date = divmod(day, 30)
        machine = year.machines[chance.choice(sorted(year.machines))]
        match date:
            case 3:  # For a day, one clock is wrong, that of the leader as well as any other.
                machine.off_ns = chance.choice([-1, 1]) * chance.randrange(HOUR_NS, 48 * HOUR_NS)
            case 4:
                for one in year.machines.values():
                    one.off_ns = 0
            case 8:  # Another program fills the leader's disk, and is stopped on the next day.
                full = year.office
                year.machines[full].disk.refusal = "full"
                year.wait(RETRY_NS)
                assert year.office != full
                year.machines[full].disk.refusal = None
            case 13:
                year.lose(machine.id)
            case 14:
                for id in [id for id, one in year.replicas.items() if one.raft is None]:
                    year.restart(id)
                year.live(year.replicas, 5)
            case 18:
                machine.slept_ns += 8 * HOUR_NS
                year.wait(8 * HOUR_NS)
            case 22 if month < 12:
                said += machine.said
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

    year.live(year.replicas, 5)
    for replica in year.replicas.values():
        assert [entry.body for entry in replica.applied if entry.body in year.answered] == (
            year.answered
        )
    assert max(year.machines) == 3 + 12 and len(year.machines) == 3
    said += [text for one in year.machines.values() for text in one.said]
    for told in ("A clock disagrees", "This replica's disk is full", "machine was suspended"):
        assert any(told in text for text in said), told
