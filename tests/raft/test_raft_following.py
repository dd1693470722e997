"""Reporting many of a follower's steps to the Raft core at once gives the same state as taking them
one by one.

The fast path in C takes such steps without the core; see raft/bulk_steps.py.
"""

import random

import pytest
from simulated_raft.samples import append, entry, raft_with, state_of, take

from leftfold.raft import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    Heartbeat,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    Raft,
    RequestVote,
    Role,
)

SEEDS = 500
LEADER = 2
TERM = 3


class Follower:
    """A follower of LEADER in TERM, with its disk and its logic."""

    def __init__(self, rng: random.Random, **limits: int) -> None:
        terms = sorted(rng.choice((1, 2, TERM)) for _ in range(rng.randrange(6)))
        self.raft = raft_with(terms, **limits)
        self.pending_writes: list[int] = []
        self.appended: list[Entry] = []
        last = len(terms)
        self.raft.step(append(TERM, last, terms[-1] if terms else 0, entry(last + 1, TERM)))
        self.handle_ready()

    def handle_ready(self) -> list[Message]:
        sent: list[Message] = []
        while ready := self.raft.ready():
            sent += ready.send_now + ready.send_after_persist
            if ready.persist is not None:
                self.pending_writes.append(ready.persist.sequence)
        return sent

    def steps(self, rng: random.Random, count: int) -> list[Message]:
        """Take fast-path steps, in batches of random size."""
        sent: list[Message] = []
        for _ in range(count):
            rng.choice(
                (self.append, self.append, self.heartbeat, self.persist, self.apply, self.tick)
            )(rng)
            if rng.random() < 0.6:
                sent += self.handle_ready()
        return sent + self.handle_ready()

    def append(self, rng: random.Random) -> None:
        log = self.raft.log
        bodies = [rng.randbytes(rng.randrange(40)) for _ in range(rng.choice((0, 1, 1, 2, 5)))]
        entries = [
            Entry(log.last + at, TERM, log.last + at, rng.choice((0, 2, 5)), body)
            for at, body in enumerate(bodies, 1)
        ]
        commit = rng.randrange(log.last + 3)
        self.raft.step(append(TERM, log.last, log.last_term, *entries, commit=commit))
        self.appended += entries[: log.last - entries[0].index + 1] if entries else []

    def heartbeat(self, rng: random.Random) -> None:
        commit = rng.randrange(self.raft.log.last + 1)
        self.raft.step(Heartbeat(LEADER, 1, TERM, commit, rng.randrange(9)))

    def persist(self, rng: random.Random) -> None:
        if self.pending_writes:
            sequence = self.pending_writes[rng.randrange(len(self.pending_writes))]
            self.pending_writes = [write for write in self.pending_writes if write > sequence]
            self.raft.persisted(sequence)

    def tick(self, rng: random.Random) -> None:
        raft = self.raft
        if raft.export_state().election_elapsed + 1 < raft.election_timeout:
            raft.tick()

    def apply(self, rng: random.Random) -> None:
        raft = self.raft
        applying: int = state_of(raft)["_applying"]
        raft.applied(rng.randint(raft.applied_index, applying))


@pytest.mark.long
@pytest.mark.parametrize("limits", [{}, {"recent_bytes_max": 60, "unapplied_bytes_max": 60}])
def test_a_follower_that_reports_many_steps_at_once_has_the_same_state(
    limits: dict[str, int],
) -> None:
    first = random.randrange(1 << 32)
    print("seed", first)
    with_entries = 0
    for seed in range(first, first + SEEDS):
        rng = random.Random(seed)
        step_by_step, at_once = Follower(rng, **limits), Follower(random.Random(seed), **limits)
        before = rng.randrange(8)
        shared_seed = rng.randrange(1 << 32)
        step_by_step.steps(random.Random(shared_seed), before)
        at_once.steps(random.Random(shared_seed), before)
        if not at_once.raft.follows_steadily:
            continue
        assert state_of(step_by_step.raft) == state_of(at_once.raft)

        for _ in range(rng.randrange(3)):
            step_by_step.raft.tick()
            at_once.raft.tick()
        step_by_step.handle_ready()
        at_once.handle_ready()
        if not at_once.raft.follows_steadily:
            continue  # It has asked for votes.
        step_by_step.appended.clear()
        step_by_step.steps(rng, rng.randrange(30))
        state = step_by_step.raft.export_state()
        state.entries = step_by_step.appended
        at_once.raft.import_state(state)
        with_entries += bool(step_by_step.appended)
        assert state_of(step_by_step.raft) == state_of(at_once.raft), f"seed {seed}"

        step_by_step.pending_writes, at_once.pending_writes = (
            list(step_by_step.pending_writes),
            list(step_by_step.pending_writes),
        )
        next_seed = rng.randrange(1 << 32)
        assert step_by_step.steps(random.Random(next_seed), 10) == at_once.steps(
            random.Random(next_seed), 10
        )
        assert state_of(step_by_step.raft) == state_of(at_once.raft), f"seed {seed}"
    assert with_entries > SEEDS // 4


def following() -> Raft:
    raft = raft_with([TERM], term=TERM)
    raft.step(append(TERM, 1, TERM, entry(2, TERM)))
    take(raft)
    assert raft.follows_steadily
    return raft


def test_the_fast_path_needs_a_follower_with_a_leader_and_no_pending_replies() -> None:
    raft = following()
    raft.step(Heartbeat(LEADER, 1, TERM, 1))
    assert not raft.follows_steadily, "a reply is pending"
    take(raft)
    assert raft.follows_steadily

    raft.step(RequestVote(3, 1, TERM + 1, 9, TERM, transfer=True))
    take(raft)
    assert not raft.follows_steadily, "no leader is known"

    raft = following()
    raft.step(AppendEntries(3, 1, TERM + 1, 2, TERM, (), 0))
    take(raft)
    assert not raft.follows_steadily, "the log has no entry of this term"

    raft = following()
    while raft.role is Role.FOLLOWER:
        raft.tick()
    raft.ready()
    assert not raft.follows_steadily


def test_the_fast_path_starts_only_if_all_pending_replies_are_acknowledgements() -> None:
    raft = raft_with([TERM])
    raft.step(Heartbeat(LEADER, 1, TERM, 1))
    take(raft)
    raft.step(append(TERM, 1, TERM, entry(2, TERM)))
    raft.ready()
    assert raft.follows_steadily
    assert raft.export_state().replies == [(1, 2)]
    raft.step(InstallSnapshot(LEADER, 1, TERM, 0, 0, 9, 0, 0, b"", False))
    raft.ready()
    assert not raft.follows_steadily
    raft.persisted(1)
    assert [type(message) for message in take(raft)] == [AppendEntriesReply, InstallSnapshotReply]
    assert raft.follows_steadily
