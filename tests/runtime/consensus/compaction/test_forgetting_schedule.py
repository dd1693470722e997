"""In simulated time: a real machine and the real schedule keep the promise, and never claim more.

The journal is a model: it keeps two snapshots, and the segments that the older one needs.
"""

import random
from collections import defaultdict
from types import SimpleNamespace as Fake

import pytest
from people import Person, app

from leftfold import Folded
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.consensus.compaction.forgetting_schedule import ForgettingSchedule
from leftfold.runtime.consensus.compaction.log_compaction import LogCompaction
from leftfold.runtime.consensus.compaction.snapshot_schedule import SnapshotSchedule
from leftfold.runtime.protocol.forgetting_slots import pack_forgetting, unpack_forgetting
from leftfold.runtime.protocol.slots import HEADER

PERIOD_NS = 3_200 * SECOND_NS


class Model:
    def __init__(self, share: float, slot_bytes_max: int) -> None:
        self.fold, self.slot_bytes_max = Folded(app), slot_bytes_max
        self.snapshots: list[tuple[int, bytes]] = []
        self.segments = [1]
        """The first entry of each."""
        self.raft = Fake(log=Fake(), progress={}, config=Fake(election_ticks=1))
        self.counters = defaultdict(lambda: Fake(value=0, set=lambda _: None))
        # Under load, the journal is ahead of the snapshot when it starts a segment.
        journal = Fake(room=lambda: 1 << 20, write=lambda _: self.segments.append(self.index + 2))
        self.compaction = Fake(
            snapshots=SnapshotSchedule(1 << 30), journal=journal, feed=Fake(), share=lambda: share
        )
        clock, counters = Fake(wall_ns=lambda: self.fold.time_ns), Fake(counters=self.counters)
        self.schedule = ForgettingSchedule(
            self.raft, self.compaction, clock, counters, self.counters, str, PERIOD_NS
        )

    @property
    def index(self) -> int:
        return self.fold.machine.state.index

    def step(self) -> None:
        self._look()
        self.schedule.sweep(self.fold.time_ns, self._propose)
        self._look()
        self.schedule.poll(may_snapshot=True)
        snapshots = self.compaction.snapshots
        if snapshots.wanted is not None:
            snapshots.wanted, snapshots.taken = None, self.index
            content = b"".join(self.fold.machine.snapshot(verify=False))
            self.snapshots = [*self.snapshots[-1:], (self.index, content)]
            while len(self.snapshots) == 2 and self.segments[1] <= self.snapshots[0][0] + 1:
                del self.segments[0]
            self._look()

    def _propose(self, sweep) -> int:
        self.fold.apply(EntryKind.TIME, sweep.encode())
        slot = pack_forgetting(self.fold.machine.state.forgetting, self.slot_bytes_max)
        self.schedule.take(unpack_forgetting(memoryview(slot)[: HEADER.unpack_from(slot)[0]]))
        return self.index

    def _look(self) -> None:
        log = self.fold.log
        self.raft.applied_index = self.raft.log.last = self.compaction.feed.fed = self.index
        self.raft.log.last_time_ns = log[-1].time_ns
        self.counters["log_begin_ms"].value = log[max(0, self.segments[0] - 2)].time_ns // 10**6
        self.counters["oldest_snapshot_index"].value = self.snapshots and self.snapshots[0][0]

    def files(self) -> bytes:
        entries = self.fold.log[self.segments[0] - 1 :]
        return b"".join([*(content for _, content in self.snapshots), *(e.body for e in entries)])


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("share", "slot_bytes_max"), [(1.0, 1 << 16), (1.5, 1 << 16), (1.5, 1_500)]
)
def test_every_erasure_is_gone_within_the_period_and_no_sooner_claimed(share, slot_bytes_max):
    model, rng, erased_ns = Model(share, slot_bytes_max), random.Random(1), {}
    fold, end_ns = model.fold, model.fold.time_ns + 3 * PERIOD_NS
    while fold.time_ns < end_ns:
        if rng.random() < 0.1:
            tag = f"<{len(erased_ns)}>"
            fold.ask(tag, Person.register(tag), caller=str(len(erased_ns)))
            fold.ask(tag, Person.erase())
            erased_ns[tag.encode()] = fold.time_ns
        model.step()

        files, claimed_ns = model.files(), model.schedule.oldest_copy().time_ns
        assert all(time_ns >= claimed_ns for tag, time_ns in erased_ns.items() if tag in files)
        assert fold.time_ns - claimed_ns < 0.85 * PERIOD_NS
        fold.time_ns += rng.randrange(40 * SECOND_NS)

    assert sum(tag not in files for tag in erased_ns) > 20
    assert len(model.fold.log) < 3 * len(erased_ns) + 110, "it writes few entries of its own"


def test_a_slow_follower_holds_the_log_back_only_until_it_is_late():
    model = Model(1.0, 1 << 16)
    model.step()
    discarded = []
    raft = Fake(needed_from=lambda: 1, log=Fake(first=1), compacted=discarded.append)
    snapshots, journal = Fake(keep_from=9), Fake(room=lambda: 1 << 20, write=len)
    counters = Fake(counters=model.counters)
    compaction = LogCompaction(
        raft, snapshots, Fake(fed=20), None, journal, None, None, counters, str
    )

    for share, expected in ((0.7, []), (0.9, [9])):
        begin_ns = model.fold.time_ns - int(share * PERIOD_NS)
        model.counters["log_begin_ms"].value = begin_ns // 10**6
        model.schedule.poll(may_snapshot=False)
        compaction.is_log_too_old = model.compaction.is_log_too_old
        compaction.discard()
        assert discarded == expected
