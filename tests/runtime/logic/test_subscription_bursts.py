"""Logic takes a burst of subscriptions from its ring at once, and answers them in slices."""

from itertools import count

import pytest
from harnesses.logic_rings import LogicRings

from leftfold.actors.protocol.slot_layout import SlotType, padded
from leftfold.runtime.logic import reads
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots

SESSION = b"s" * 16
BURST = 100


@pytest.fixture
def rings(tmp_path):
    rings = LogicRings(tmp_path / "logic")
    rings.logic.reads.clock_ns = count(0, reads.SLICE_NS // 10).__next__
    yield rings
    rings.end()


def burst(after):
    return b"".join(padded(frames.subscribe(SESSION, number, after)) for number in range(BURST))


def answers(rings):
    rings.take()
    return [kind for kind, _, _ in slots.slots_of(memoryview(rings.taken["egress"]))]


@pytest.mark.parametrize("after", [None, (0, 0, 0)])
def test_a_burst_is_answered_in_slices(rings, after):
    assert rings.apply.write(burst(after))
    rings.logic.work()
    assert 0 < len(answers(rings)) <= 10
    assert not rings.apply.used()

    while rings.logic.more:
        rings.logic.work()
    assert answers(rings) == [SlotType.SUBSCRIBED] * BURST


def test_those_beyond_the_limit_and_those_left_at_a_stop_are_refused(rings, monkeypatch):
    monkeypatch.setattr(reads, "SUBSCRIPTIONS_MAX", BURST // 2)
    assert rings.apply.write(burst((0, 0, 0)) + slots.pack_drain())
    rings.logic.work()
    assert answers(rings) == [slots.REFUSED] * BURST + [slots.DRAIN]
