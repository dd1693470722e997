"""When memory starts a search for dropped cycles."""

from types import SimpleNamespace

import pytest

from leftfold.runtime.logic import cycle_pacing
from leftfold.runtime.logic.cycle_pacing import CyclePacer
from leftfold.runtime.replica.config import MIB
from leftfold.runtime.replica.running_command import LOGIC_BYTES_MAX

MILLISECOND_NS = 1_000_000


class Process:
    """A logic process whose allocator never returns memory. Sizes are in MiB, one for each object."""

    def __init__(self, live, limit=0):
        self.live, self.garbage, self.resident = live, 0, live
        self.now_ns = self.index = self.searches = self.measurements = self.awaited_answers = 0
        self.is_searching = False
        self.words = {LOGIC_BYTES_MAX: limit * MIB}
        self.has_graphs = True
        cycle_pacing._native.count_owned = lambda: self.has_graphs * (self.live + self.garbage)
        self.pacer = CyclePacer(
            self, self.words, self.measure, lambda: self.resident * MIB, lambda: self.now_ns
        )
        self.pacer.note_start()

    def note_start(self):
        pass

    def search(self):
        self.is_searching = True

    def work(self, grown_bytes):
        self.now_ns += 100 * MILLISECOND_NS
        self.searches += 1
        self.garbage, self.is_searching = 0, False

    def measure(self, is_after_search):
        self.awaited_answers += is_after_search
        self.now_ns += MILLISECOND_NS
        self.measurements += 1
        return (self.resident - self.live - self.garbage) * MIB

    def apply(self, *, adds=0, drops=0, holds_copy=False):
        self.index += 1
        self.live += adds - drops
        self.garbage += drops
        self.resident = max(self.resident, self.live + self.garbage)
        self.pacer.search_if_grown(holds_copy=holds_copy)
        self.idle()

    def idle(self):
        self.now_ns += 25 * MILLISECOND_NS
        self.pacer.search_if_nearly_full(self.index)
        if self.is_searching:
            self.pacer.work(self.index)


@pytest.fixture(autouse=True)
def counted_by_the_test(monkeypatch):
    monkeypatch.setattr(cycle_pacing, "_native", SimpleNamespace())


def test_under_steady_garbage_the_process_stops_growing():
    process, sizes = Process(live=200), []
    for _ in range(20_000):
        process.apply(adds=2, drops=2)
        sizes.append(process.resident)

    assert sizes[500] == sizes[-1] <= 402
    assert process.searches <= 200 and process.measurements <= 2 * process.searches


@pytest.mark.parametrize("live", [100, 600, 850, 950])
def test_garbage_is_freed_before_it_reaches_the_limit(live):
    process = Process(live, limit=1_000)
    for _ in range(2_000):
        process.apply(adds=2, drops=2)

    assert process.searches and process.resident < 1_000


def test_garbage_that_fills_holes_is_freed_before_the_process_grows():
    process = Process(live=100, limit=1_000)
    for _ in range(850):
        process.apply(adds=1)
    process.apply(drops=350)
    for _ in range(2_000):
        process.apply(adds=20, drops=20)

    assert process.resident < 1_000 and process.garbage <= 220


def test_a_growing_state_is_searched_once_for_each_doubling():
    process = Process(live=100)
    for _ in range(1_500):
        process.apply(adds=1)

    assert process.searches == 4


def test_holes_that_nothing_fills_are_not_measured_again():
    process = Process(live=1_000)
    process.apply(drops=900)
    process.search()
    for _ in range(4_000):
        process.apply()

    assert process.searches == 1 and process.measurements == 1


def test_cycles_that_are_dropped_during_a_refusal_are_freed_without_any_further_entry():
    process = Process(live=500, limit=1_000)
    process.words[LOGIC_BYTES_MAX] = 1
    process.apply()
    process.apply(drops=300)
    assert process.searches == 1 and process.garbage

    for _ in range(200):
        process.idle()

    assert process.searches == 2 and not process.garbage


def test_the_copy_of_a_release_is_no_growth():
    process = Process(live=200)
    process.apply(adds=210, holds_copy=True)

    assert not process.searches


def test_a_state_without_graphs_is_never_searched():
    process = Process(live=100, limit=100)
    process.has_graphs = False
    process.apply(adds=500)

    assert not process.searches and not process.measurements


@pytest.mark.parametrize("has_graphs", [True, False])
def test_consensus_gets_one_answer_once_the_search_that_it_awaits_has_ended(has_graphs):
    process = Process(live=100)
    process.has_graphs = has_graphs
    process.pacer.answer(after_search=True)
    process.pacer.answer(after_search=False)
    assert process.awaited_answers == (not has_graphs)

    process.idle()
    assert process.awaited_answers == 1 and process.searches == has_graphs
    process.apply(adds=500)
    assert process.awaited_answers == 1
