"""A leader may report many steps to the Raft core at once: afterwards the core has the same state
as after each single step.

The fast path in C makes such steps without the core; see raft/bulk_steps.py.
"""

import copy
import random

import pytest
from raft_samples import lead, raft_with, state_of, take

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
    """A leader with its disk, logic and peers, which make ordinary steps at random."""

    def __init__(self, rng: random.Random, size: int):
        self.rng = rng
        limits = {"recent_bytes_max": 2000, "unapplied_bytes_max": 2000}
        self.raft = raft_with([1, 1], size=size, commit=1, **limits)
        lead(self.raft, *range(2, size + 1))
        take(self.raft)
        self.unsaid = []
        for peer in range(2, size + 1):
            self.raft.step(AppendEntriesReply(peer, 1, self.raft.term, True, self.raft.log.last))
        take(self.raft)
        self.raft.applied(self.raft.commit)

    def step(self):
        """Make one step that is ordinary at this moment, and carry out what the core asks for."""
        raft, rng = self.raft, self.rng
        choice = rng.randrange(6)
        if choice == 0 and raft.refusal(300) is None:
            raft.propose(0, rng.randbytes(rng.randrange(300)), raft.log.last_time_ns + 1)
        elif choice == 1:
            known = [write for write, *_ in raft.export_state().writes]
            if known:
                raft.persisted(rng.choice(known))
        elif choice == 2:
            raft.applied(rng.randint(raft.applied_index, raft.export_state().applying))
        elif choice == 3 and self.unsaid:
            message = self.unsaid.pop(rng.randrange(len(self.unsaid)))
            raft.step(message)
        elif choice == 4 and not raft.progress:
            raft.read_index(1)
        elif choice == 5 and is_quiet(raft):
            raft.tick()
        while (ready := raft.ready()) is not NOTHING:
            for message in ready.send_now:
                self._hear(message)

    def tick(self):
        self.raft.tick()
        while (ready := self.raft.ready()) is not NOTHING:
            for message in ready.send_now:
                self._hear(message)

    def _hear(self, message):
        term, peer = message.term, message.target
        match message:
            case AppendEntries():
                last = message.prev_index + len(message.entries)
                self.unsaid.append(AppendEntriesReply(peer, 1, term, True, last))
            case Heartbeat():
                self.unsaid.append(HeartbeatReply(peer, 1, term, message.round))

    def is_plain(self):
        """Whether no peer has fallen behind: the answer of one that has is no ordinary step."""
        last = self.raft.log.last
        return all(progress.keeps_up(last) for progress in self.raft.progress.values())


def is_quiet(raft: Raft) -> bool:
    """Whether the next tick only counts time, so that it may be one of the steps."""
    now = raft.export_state()
    heard = 1 + sum(hearing.active for hearing in now.hearing.values())
    ends = now.election_elapsed + 1 >= raft.config.election_ticks
    return now.durable >= now.awaited and not (ends and 2 * heard <= 1 + len(now.hearing))


def stretch_between(before: Raft, after: Raft) -> FastPathState:
    """The report of a fast path that had made these steps."""
    found = after.export_state()
    entries = after.log.entries(before.log.last + 1, after.log.last)
    assert entries is not None
    packed = [entry for entry in entries if entry.index <= after.applied_index]
    size = sum(len(entry.body) for entry in packed)
    if packed and before.log.recent_bytes + size <= after.config.recent_bytes_max:
        # Otherwise they would leave memory together.
        ends = packed[0].index, packed[-1].index, packed[-1].time_ns
        found.packed = Packed(*ends, size, lambda: packed)
        entries = entries[len(packed) :]
    found.entries = entries
    return found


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
            if not steps.raft.is_steady or not steps.is_plain():
                break
            before = copy.deepcopy(steps.raft)
            for _ in range(rng.randrange(1, 30)):
                steps.step()
            if not steps.is_plain() or not steps.raft.is_steady:
                break
            if steps.raft.log.entries(before.log.last + 1, steps.raft.log.last) is None:
                break  # They have left memory, and are nobody's to say.
            before.import_state(stretch_between(before, steps.raft))
            assert state_of(before) == state_of(steps.raft), f"seed {seed}"
            compared += 1
    assert compared > SEEDS
