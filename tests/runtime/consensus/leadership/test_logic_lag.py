"""A leader whose logic keeps clients waiting hands over to a voter that has caught up, and a busy
machine or a slow command on every replica moves nothing."""

from types import SimpleNamespace

import pytest

from leftfold.raft import Role
from leftfold.runtime.consensus.leadership.logic_lag import (
    BACKLOG_MAX,
    STUCK_NS,
    LagHandover,
    LogicLag,
    Work,
)

POLL_NS = 200_000_000


class Member:
    """Replica 1 of three. The test says what is committed, and what each replica has applied."""

    def __init__(self, role=Role.LEADER):
        self.now_ns, self.applied, self.unread_bytes, self.query, self.ordinal = 0, 10, 0, 0, 0
        self.peers, self.silent, self.reports = {2: 10, 3: 10}, set(), []
        self.transfers = []
        self.is_serving = True
        heard = {id: lambda _, id=id: id not in self.silent for id in self.peers}
        self.raft = SimpleNamespace(
            role=role,
            term=1,
            commit=10,
            config=SimpleNamespace(election_ticks=10),
            progress={id: SimpleNamespace(is_heard=heard[id]) for id in heard},
            membership=SimpleNamespace(voters=frozenset({1, 2, 3})),
            best_transfer_target=lambda excluded=frozenset(): max({2, 3} - excluded, default=0),
            transfer=lambda target: not self.transfers.append((self.now_ns / 1e9, target)),
        )
        running = SimpleNamespace(
            running=lambda: (0, self.ordinal), query_number=lambda: self.query
        )
        self.lag = LogicLag(running)
        self.handover = LagHandover(self.raft, self.lag, self.peers, STUCK_NS, self.reports.append)

    def run(self, seconds, *, commits=0, applies=0, keep_up=(), step_ns=POLL_NS):
        for _ in range(round(seconds * 1e9 / step_ns)):
            self.now_ns += step_ns
            self.peers.update(dict.fromkeys(keep_up, self.raft.commit))
            self.raft.commit += commits
            self.applied = min(self.raft.commit, self.applied + applies)
            due, done = Work(self.raft.commit, self.unread_bytes), Work(self.applied, 0)
            self.lag.poll(self.now_ns, due, done)
            self.handover.poll(self.now_ns, is_serving=self.is_serving)


def test_a_leader_that_gets_stuck_hands_over_to_the_voter_that_keeps_up():
    leader = Member()
    leader.run(3, commits=1, keep_up=[2])
    assert leader.transfers == []
    leader.run(1.6, commits=1, keep_up=[2])
    assert leader.transfers == [(3.2, 2), (4.2, 2)], "the first attempt may have failed"
    assert leader.reports == [
        {"warning": "This replica's logic is 3 s behind: replica 2 takes over as the leader."}
    ]


@pytest.mark.parametrize("applies", [0, 1], ids=["stuck", "far behind"])
def test_a_member_that_is_behind_when_elected_leads_only_until_another_has_caught_up(applies):
    member = Member(Role.FOLLOWER)
    member.run(20, commits=10, applies=applies)
    for term in (2, 3):
        member.raft.role, member.raft.term, member.transfers = Role.LEADER, term, []
        member.run(4, commits=10, applies=applies)
        assert member.transfers == []
        member.run(0.2, applies=applies, keep_up=[3])
        assert [target for _, target in member.transfers] == [3]
        member.raft.role = Role.FOLLOWER
        member.run(2, commits=10, applies=applies)


def test_a_leader_that_is_still_replaying_hands_over_as_soon_as_a_stuck_one():
    leader = Member()
    leader.is_serving, leader.raft.commit = False, 1_000
    leader.run(3.4, applies=1, keep_up=[2])
    assert leader.transfers == [(3.2, 2)]


def test_a_leader_whose_logic_takes_no_queries_hands_over_too():
    leader = Member()
    leader.unread_bytes = 64
    leader.run(3.4)
    assert leader.transfers == [(3.2, 3)]


def test_leadership_stays_if_all_are_stuck_or_the_healthy_one_is_unreachable():
    everyone, cut_off = Member(), Member()
    everyone.run(60, commits=1)
    cut_off.silent.add(2)
    cut_off.run(60, commits=1, keep_up=[2])
    assert everyone.transfers == cut_off.transfers == []
    assert everyone.lag.is_stalled and everyone.lag.lag_ns == 60e9 - POLL_NS


def test_leadership_stays_if_the_leader_only_finishes_a_slow_command_a_little_later():
    leader = Member()
    for _ in range(5):
        leader.raft.commit += 1
        leader.run(10)
        leader.run(0.8, keep_up=[2, 3])
        leader.run(0.2, applies=1)
    assert leader.transfers == [] and leader.lag.lag_ns == 0


def test_neither_slow_queries_nor_a_stall_of_the_whole_machine_count():
    querying, stalled = Member(), Member()
    querying.query = 7
    querying.run(30, commits=1, keep_up=[2, 3])
    stalled.run(0.2, commits=1, keep_up=[2, 3])
    stalled.run(120, keep_up=[2, 3], step_ns=60_000_000_000)
    assert querying.transfers == stalled.transfers == []


def test_progress_within_a_long_entry_is_no_stall():
    leader = Member()
    leader.raft.commit += 1
    for leader.ordinal in range(28):
        leader.run(0.2, keep_up=[2])
    assert leader.transfers == [] and not leader.lag.stalled_ns


def test_a_leader_that_is_slow_in_each_of_its_terms_hands_over_ever_more_rarely():
    leader = Member()
    leader.run(600, commits=2, applies=1, keep_up=[2])
    times_s = [at_s for at_s, _ in leader.transfers]
    assert [round(at_s - times_s[0]) for at_s in times_s] == [0, 60, 180, 420]


def test_a_lagging_follower_is_the_last_choice_for_any_handover():
    leader = Member()
    leader.run(3, commits=1, applies=1, keep_up=[2])
    assert (leader.handover.lagging, leader.handover.successor()) == ({3}, 2)
    leader.silent.add(2)
    assert leader.handover.successor() == 3


def test_the_backlog_is_bounded_and_the_lag_stays_true():
    member = Member(Role.FOLLOWER)
    member.run(1_000, commits=1)
    assert len(member.lag._backlog) <= BACKLOG_MAX and member.lag.lag_ns == 1_000e9 - POLL_NS
