"""An observer is notified of every step of a Raft core, in order and with the core's state at that
moment."""

from attrs import define, field
from simulated_raft.samples import ELECTION_TICKS, append, entry, lead, log_of, raft_with, take

from leftfold.raft import (
    CONFIGURATION,
    AppendEntriesReply,
    Config,
    Entry,
    EventKind,
    HardState,
    Heartbeat,
    Membership,
    Observation,
    Raft,
    Received,
    RequestVote,
    Role,
)


@define
class Recorder:
    """An observer that records every observation."""

    seen: list[Observation] = field(factory=list[Observation])

    def observed(self, observation: Observation) -> None:
        self.seen.append(observation)

    def take(self) -> list[EventKind]:
        seen, self.seen = [event.what for event in self.seen], []
        return seen


def test_a_leader_reports_its_election_and_each_step_of_an_entry() -> None:
    recorder = Recorder()
    raft = raft_with([], observer=recorder)
    lead(raft, 2)
    take(raft)
    roles = [
        (event.role, event.term, event.voted_for)
        for event in recorder.seen
        if event.what is EventKind.ROLE
    ]
    assert roles == [
        (Role.PRE_CANDIDATE, 0, 0),
        (Role.CANDIDATE, 1, 1),
        (Role.LEADER, 1, 1),
    ]
    recorder.take()

    raft.propose(0, b"x", 9)
    ready = raft.ready()
    assert ready.persist is not None
    raft.persisted(ready.persist.sequence)
    raft.step(AppendEntriesReply(2, 1, 1, True, 2))

    last = recorder.seen[-1]
    assert [event.what for event in recorder.seen] == [
        EventKind.APPEND,
        EventKind.DURABLE,
        EventKind.MESSAGE,
        EventKind.COMMIT,
    ]
    assert (recorder.seen[0].first, recorder.seen[0].last, recorder.seen[0].durable) == (2, 2, 1)
    assert recorder.seen[2].commit == 0, "a message, before it is handled"
    assert recorder.seen[2].message == AppendEntriesReply(2, 1, 1, True, 2)
    assert (last.id, last.term, last.voted_for, last.role) == (1, 1, 1, Role.LEADER)
    assert (last.commit, last.last, last.durable, last.membership.voters) == (2, 2, 2, {1, 2, 3})


def test_a_follower_reports_its_leader_and_entries() -> None:
    recorder = Recorder()
    raft = raft_with([1], observer=recorder)
    raft.step(RequestVote(2, 1, 2, 1, 1))
    take(raft)
    assert recorder.take() == [
        EventKind.MESSAGE,
        EventKind.ROLE,
        EventKind.ROLE,
        EventKind.DURABLE,
    ], "a term, a vote, and both durable before the vote is sent"

    four = Membership(voters=[1, 2, 3], learners=[4])
    raft.step(append(2, 1, 1, Entry(2, 2, 2, CONFIGURATION, four.encode()), commit=1))
    assert recorder.take() == [
        EventKind.MESSAGE,
        EventKind.APPEND,
        EventKind.MEMBERSHIP,
        EventKind.COMMIT,
    ]
    raft.step(append(3, 1, 1, entry(2, 3)))
    assert recorder.take() == [
        EventKind.MESSAGE,
        EventKind.ROLE,
        EventKind.TRUNCATE,
        EventKind.MEMBERSHIP,
        EventKind.APPEND,
    ]
    raft.snapshot_received(Received(9, 3, 9, 1, four))
    assert recorder.take() == [EventKind.MEMBERSHIP, EventKind.RESTORE]


def test_recovering_the_log_is_not_reported() -> None:
    recorder = Recorder()
    four = Membership(voters=[1, 2, 3], learners=[4])
    raft = raft_with([1, 1], configurations=[(2, four)], observer=recorder)
    assert raft.membership == four and recorder.seen == []


def test_a_durable_write_is_reported_before_the_messages_that_waited_for_it() -> None:
    recorder = Recorder()
    raft = raft_with([1], observer=recorder)
    raft.step(append(1, 1, 1, entry(2, 1)))
    ready = raft.ready()
    assert ready.persist is not None and not ready.send_now

    raft.persisted(ready.persist.sequence)

    assert recorder.seen[-1].what is EventKind.DURABLE and recorder.seen[-1].durable == 2
    assert raft.ready().send_after_persist


def test_an_election_timeout_can_be_exact() -> None:
    """This lets a test with real processes decide which replica campaigns first."""
    for seed in range(20):
        raft = Raft(
            Config(id=1, voters=[1, 2, 3], election_ticks=7, election_spread_ticks=1, seed=seed),
            HardState(1),
            log_of([1]),
        )
        for _ in range(6):
            raft.tick()
        assert raft.role is Role.FOLLOWER
        raft.tick()
        assert raft.role is Role.PRE_CANDIDATE


def test_a_refusal_gives_the_reason_and_the_leaders_id() -> None:
    raft = raft_with([1], unapplied_entries_max=2)
    assert raft.propose(0, b"", 1) is None
    unknown = raft.refusal()
    raft.step(Heartbeat(2, 1, 1, 0))
    known = raft.refusal()
    for _ in range(3 * ELECTION_TICKS):
        raft.tick()
    lead(raft, 2)
    won = raft.refusal()
    take(raft)
    full = raft.refusal()

    for refusal, expected in (
        (unknown, "no leader is known"),
        (known, "replica 2 leads"),
        (won, "has only just won term 2"),
        (full, "2 entries are not applied yet"),
    ):
        assert refusal is not None and expected in refusal.sentence
    assert raft.propose(0, b"", 9) is None


def test_a_proposal_is_accepted_if_there_is_no_refusal() -> None:
    raft = raft_with([], size=1)
    raft.tick()
    take(raft)

    assert raft.refusal(10) is None
    assert raft.propose(0, bytes(10), 9) is not None
    assert raft.refusal(1 << 30) is not None
    assert raft.propose(0, bytes(1 << 25), 9) is None


def test_removed_entries_are_not_reported_as_durable() -> None:
    recorder = Recorder()
    raft_with([1, 1], observer=recorder).step(append(2, 1, 1, entry(2, 2)))

    (truncation,) = [event for event in recorder.seen if event.what is EventKind.TRUNCATE]
    assert (truncation.last, truncation.durable) == (1, 1)
