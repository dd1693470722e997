"""Replicas compare their clocks: a wrong one is reported, and the leader does not use it."""

from collections import deque
from types import SimpleNamespace
from typing import Any

import pytest

from leftfold.raft import Role
from leftfold.runtime.consensus.log_clock import LogClock
from leftfold.runtime.consensus.member_clocks import ASK_NS, WRONG_NS, MemberClocks
from leftfold.runtime.protocol.build_offer import BuildOffer
from leftfold.runtime.protocol.condition import Condition

SECOND_NS = 10**9
HOUR_NS = 3600 * SECOND_NS
NOW_NS = 20_000 * 24 * HOUR_NS


class Machine:
    """A machine with its own clocks: the monotonic one begins at its boot."""

    def __init__(self, members: "Members", boot_ns: int) -> None:
        self.members, self.boot_ns, self.offset_ns, self.slept_ns = members, boot_ns, 0, 0

    def monotonic_ns(self) -> int:
        return self.members.time_ns - self.boot_ns - self.slept_ns

    def wall_ns(self) -> int:
        return NOW_NS + self.members.time_ns + self.offset_ns


class Members:
    """Replicas whose messages take a millisecond. Replica 1 leads."""

    def __init__(self, count: int = 3) -> None:
        self.time_ns = HOUR_NS
        self.mail = deque[Condition]()
        self.machines = {id: Machine(self, id * SECOND_NS) for id in range(1, count + 1)}
        self.reports: dict[int, list[str]] = {id: [] for id in self.machines}
        members = frozenset(self.machines)
        offers = dict.fromkeys(members, BuildOffer())
        self.clocks: dict[int, MemberClocks] = {}
        for id, machine in self.machines.items():
            raft: Any = SimpleNamespace(
                id=id,
                term=1,
                role=Role.LEADER if id == 1 else Role.FOLLOWER,
                membership=SimpleNamespace(members=members, electors=members),
                log=SimpleNamespace(last_time_ns=NOW_NS),
            )
            clock: Any = machine
            self.clocks[id] = MemberClocks(
                raft, clock, offers, self.mail.append, self._reporter(id)
            )

    def _reporter(self, id: int) -> Any:
        return lambda fields: self.reports[id].extend(fields.values())

    def run(self, seconds: float) -> None:
        """Poll all clocks several times a second, as consensus does."""
        until_ns = self.time_ns + int(seconds * SECOND_NS)
        while self.time_ns < until_ns:
            for clocks in self.clocks.values():
                clocks.poll()
            while self.mail:
                self.time_ns += 10**6
                message = self.mail.popleft()
                self.clocks[message.target].received(message)
            self.time_ns += 2 * 10**8

    def error_ns(self, id: int) -> int:
        """The error of this replica's estimate of the time of day."""
        wall = self.clocks[id].wall()
        assert wall.earliest_ns == wall.latest_ns
        return abs(wall.earliest_ns - NOW_NS - self.time_ns)


@pytest.mark.parametrize("offset_ns", [3 * HOUR_NS, -3 * HOUR_NS])
def test_a_single_wrong_clock_is_reported_and_not_used(offset_ns: int) -> None:
    members = Members()
    members.machines[1].offset_ns = offset_ns
    members.run(3)

    expected = f"that of replica 1 is 3 h 0 min {'ahead' if offset_ns > 0 else 'behind'}"
    assert [expected in message for message in members.reports[1]] == [True]
    assert members.reports[2] == members.reports[3] == [], (
        "only the leader and the affected replica report"
    )
    assert all(members.error_ns(id) < 10**7 for id in (1, 2, 3))

    members.machines[1].offset_ns = 0
    members.run(3)
    assert members.reports[1][1:] == ["The clocks of all replicas agree again."]


def test_two_clocks_that_differ_leave_log_time_as_it_was() -> None:
    """There is no telling which is wrong."""
    members = Members(2)
    members.machines[2].offset_ns = HOUR_NS
    members.run(3)

    wall = members.clocks[1].wall()
    assert abs(wall.latest_ns - wall.earliest_ns - HOUR_NS) < WRONG_NS
    assert "60 min apart" in members.reports[1][0]


def test_a_replica_that_is_alone_uses_its_own_clock() -> None:
    members = Members(1)
    members.machines[1].offset_ns = HOUR_NS
    members.run(2)
    assert members.clocks[1].wall().earliest_ns == members.machines[1].wall_ns()
    assert members.reports[1] == []


def test_a_clock_that_was_just_set_is_trusted_only_once_the_others_agree() -> None:
    members = Members()
    members.run(3)
    members.machines[1].offset_ns = 24 * HOUR_NS
    members.clocks[1].poll()
    assert members.clocks[1].wall().earliest_ns == 0, "the time is unknown"

    members.run(ASK_NS / SECOND_NS)
    assert members.error_ns(1) < 10**7


def test_log_time_jumps_to_the_clock_after_a_suspend() -> None:
    """The jump is announced, so that it can be logged as time that did not elapse."""
    members = Members()
    reports: list[dict[str, Any]] = []
    clock = LogClock(members.clocks[1], reports.append)
    members.run(1)
    clock.start_term(NOW_NS)
    members.machines[1].slept_ns = 8 * HOUR_NS
    members.time_ns += 8 * HOUR_NS
    members.run(3)

    assert abs(clock.leap_ns() - 8 * HOUR_NS) < SECOND_NS
    clock.follow()
    assert clock.leap_ns() == 0
    assert reports == [
        {
            "notice": "Log time went forward by 8 h 0 min: the clock was set, or this machine was suspended."
        }
    ]


def test_log_time_that_is_ahead_is_reported_until_the_clock_has_caught_up() -> None:
    members = Members(1)
    reports: list[dict[str, Any]] = []
    clock = LogClock(members.clocks[1], reports.append)
    clock.start_term(NOW_NS + members.time_ns + HOUR_NS)
    assert "Log time is 60 min ahead" in clock.warning()
    for _ in range(130):
        members.time_ns += 60 * SECOND_NS
        members.clocks[1].poll()
        clock.follow()

    assert clock.warning() == ""
    assert [next(iter(report)) for report in reports] == ["warning", "notice"]
