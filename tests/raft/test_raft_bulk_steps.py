"""Reporting many of a leader's steps to the Raft core at once gives the same state as taking them
one by one.

The fast path in C takes such steps without the core; see raft/bulk_steps.py.
"""

import copy
import random

import pytest
from simulated_raft.samples import lead, raft_with, state_of, take

from leftfold.raft import (
    NOTHING,
    AppendEntries,
    AppendEntriesReply,
    FastPathState,
    Heartbeat,
    HeartbeatReply,
    Packed,
    Raft,
)

SEEDS = 400


class Steps:
    """A leader with its disk, logic and peers, which take fast-path steps at random."""

    def __init__(self, rng: random.Random, size: int):
        self.rng = rng
        limits = {"recent_bytes_max": 2000, "unapplied_bytes_max": 2000}
        self.raft = raft_with([1, 1], size=size, commit=1, **limits)
        lead(self.raft, *range(2, size + 1))
        take(self.raft)
        self.pending_replies = []
        for peer in range(2, size + 1):
            self.raft.step(AppendEntriesReply(peer, 1, self.raft.term, True, self.raft.log.last))
        take(self.raft)
        self.raft.applied(self.raft.commit)

    def step(self):
        """Take one step that the fast path could take now, and handle the core's output."""
        raft, rng = self.raft, self.rng
        choice = rng.randrange(6)
        if choice == 0 and raft.refusal(300) is None:
            raft.propose(0, rng.randbytes(rng.randrange(300)), raft.log.last_time_ns + 1)
        elif choice == 1:
            writes = [write for write, *_ in raft.export_state().writes]
            if writes:
                raft.persisted(rng.choice(writes))
        elif choice == 2:
            raft.applied(rng.randint(raft.applied_index, raft.export_state().applying))
        elif choice == 3 and self.pending_replies:
            message = self.pending_replies.pop(rng.randrange(len(self.pending_replies)))
            raft.step(message)
        elif choice == 4:
            raft.read_index(rng.randrange(1000))
        elif choice == 5 and is_quiet(raft):
            raft.tick()
        while (ready := raft.ready()) is not NOTHING:
            for message in ready.send_now:
                self._queue_reply(message)

    def tick(self):
        self.raft.tick()
        while (ready := self.raft.ready()) is not NOTHING:
            for message in ready.send_now:
                self._queue_reply(message)

    def _queue_reply(self, message):
        term, peer = message.term, message.target
        match message:
            case AppendEntries():
                last = message.prev_index + len(message.entries)
                self.pending_replies.append(AppendEntriesReply(peer, 1, term, True, last))
            case Heartbeat():
                self.pending_replies.append(HeartbeatReply(peer, 1, term, message.round))

    def peers_keep_up(self):
        """Whether no peer has fallen behind: the fast path does not handle a lagging peer's
        reply."""
        last = self.raft.log.last
        return all(progress.keeps_up(last) for progress in self.raft.progress.values())


def is_quiet(raft: Raft) -> bool:
    """Whether the next tick only advances the timers, so that it can be one of the steps."""
    state = raft.export_state()
    active = 1 + sum(peer.active for peer in state.hearing.values())
    timeout_ends = state.election_elapsed + 1 >= raft.config.election_ticks
    return state.durable >= state.awaited and not (
        timeout_ends and 2 * active <= 1 + len(state.hearing)
    )


def state_between(before: Raft, after: Raft) -> FastPathState:
    """What the fast path would report after taking these steps."""
    state = after.export_state()
    entries = after.log.entries(before.log.last + 1, after.log.last)
    assert entries is not None
    packed = [entry for entry in entries if entry.index <= after.applied_index]
    size = sum(len(entry.body) for entry in packed)
    if packed and before.log.recent_bytes + size <= after.config.recent_bytes_max:
        # Otherwise they would leave memory together.
        bounds = packed[0].index, packed[-1].index, packed[-1].time_ns
        state.packed = Packed(*bounds, size, lambda: packed)
        entries = entries[len(packed) :]
    state.entries = entries
    return state


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("size", [1, 3])
def test_reporting_many_steps_at_once_gives_the_same_state_as_each_step(size):
    first = random.randrange(1 << 32)
    print("first seed", first)
    compared = 0
    for seed in range(first, first + SEEDS):
        rng = random.Random(seed)
        steps = Steps(rng, size)
        for _ in range(4):
            if size > 1:
                steps.tick()
            if not steps.raft.is_steady or not steps.peers_keep_up():
                break
            before = copy.deepcopy(steps.raft)
            for _ in range(rng.randrange(1, 30)):
                steps.step()
            if not steps.peers_keep_up() or not steps.raft.is_steady:
                break
            if steps.raft.log.entries(before.log.last + 1, steps.raft.log.last) is None:
                break  # The entries have left memory, so they cannot be reported.
            before.import_state(state_between(before, steps.raft))
            assert state_of(before) == state_of(steps.raft), f"seed {seed}"
            compared += 1
    assert compared > SEEDS
