"""The stopwatch against planted delays. A busy machine can only lengthen one, so each figure must
lie between the delay and the time that really passed."""

import time

import pytest

from leftfold.actors import _native
from leftfold.actors.machine.recording.activities import Activity, SlowLap, TimeRow
from leftfold.actors.protocol.slot_layout import HANDLER_WORDS

MS = 1_000_000
OUTER, INNER = len(Activity), len(Activity) + 1


class Rig:
    def __init__(self, slow_ms):
        self.words = memoryview(bytearray(8 * HANDLER_WORDS * (INNER + 1))).cast("Q")
        self.position = memoryview(bytearray(24)).cast("Q")
        self.began_ns = time.perf_counter_ns()
        self.stopwatch = _native.Stopwatch(self.words, self.position)
        self.stopwatch.keep_slower_than(slow_ms * MS)

    def end(self):
        """The rows and the slow laps."""
        self.stopwatch.enter(Activity.OVERHEAD)
        passed_ns = time.perf_counter_ns() - self.began_ns
        starts = range(0, len(self.words), HANDLER_WORDS)
        rows = [TimeRow(*self.words[at : at + HANDLER_WORDS]) for at in starts]
        assert sum(row.spent_ns for row in rows) <= passed_ns, "nothing is counted twice"
        return rows, [SlowLap(*fields) for fields in self.stopwatch.take_slow()]


def test_c_has_the_same_activities():
    rows, _ = Rig(0).end()

    assert [row.id for row in rows] == [*(activity.id for activity in Activity), 0, 0]


@pytest.mark.parametrize("slow_at", [0, 100, 107, 199])
def test_a_slow_call_among_quick_ones_is_counted_once_under_its_own_key(slow_at):
    rig = Rig(slow_ms=20)
    for at in range(200):
        rig.position[1] = at
        rig.stopwatch.begin(OUTER, b"whale" if at == slow_at else b"small", "walt" * 100)
        if at == slow_at:
            time.sleep(0.03)
    rows, laps = rig.end()

    (lap,) = (lap for lap in laps if lap.key == b"whale")
    assert (lap.ordinal, lap.caller) == (slow_at, b"walt" * 24)
    assert lap.cpu_ns < 29 * MS <= lap.took_ns <= rows[OUTER].max_ns <= rows[OUTER].spent_ns


def test_a_nested_call_takes_its_time_from_the_outer_one():
    rig = Rig(slow_ms=0)
    rig.stopwatch.begin(OUTER, b"")
    _native.HandlerTimes(rig.stopwatch).call(INNER, lambda *_: time.sleep(0.03), 1, 2, 3)
    rows, laps = rig.end()

    assert rows[OUTER].max_ns >= rows[INNER].spent_ns >= 29 * MS
    assert not laps


def test_many_short_calls_without_a_pause_are_a_burst():
    rig = Rig(slow_ms=300)
    for _ in range(64):
        rig.stopwatch.begin(INNER, b"bulk", "bot")
        time.sleep(0.005)
    rig.stopwatch.enter(Activity.IDLE)
    time.sleep((time.perf_counter_ns() - rig.began_ns) / 5e9)
    rows, laps = rig.end()

    assert laps[0].caller == b"bot"
    if not rows[INNER].slow_calls:  # Otherwise the machine has stalled.
        ended = [(lap.burst_calls, lap.took_ns) for lap in laps if not lap.is_ongoing]
        assert ended == [(64, rows[INNER].spent_ns)]


def test_a_burst_is_reported_while_it_lasts():
    rig, laps = Rig(slow_ms=20), []
    while not laps and time.perf_counter_ns() - rig.began_ns < 10_000 * MS:
        rig.stopwatch.begin(INNER, b"bulk")
        laps = [SlowLap(*fields) for fields in rig.stopwatch.take_slow()]

    if laps[-1].burst_calls:  # Otherwise the machine has stalled.
        assert laps[-1].is_ongoing and 200 * MS <= laps[-1].took_ns < 220 * MS


def test_a_fork_can_stop_writing():
    rig = Rig(slow_ms=0)
    rig.stopwatch.detach()
    before = bytes(rig.words)
    rig.stopwatch.begin(OUTER, b"")
    _native.HandlerTimes(rig.stopwatch).call(INNER, max, 1, 2, 3)
    rig.end()

    assert bytes(rig.words) == before
