"""The ends of a ring record how long runs wait and are processed, and how many there are.

Times are compared with the test's own clock readings before and after, so that no threshold is
needed.
"""

import gc
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from leftfold.shm import (
    CONSUMER_FIGURES,
    DOORBELL_BYTES,
    DOORBELL_COUNTS,
    Consumer,
    Counters,
    Producer,
    Reason,
    Schema,
    Waiter,
    format_ring,
    monotonic_ns,
    padded,
    ring_bytes,
)

CAPACITY = 4096
SLOT = padded((16).to_bytes(4, "little") + b"\x01\x00\x00\x00" + bytes(8))


@pytest.fixture
def counters(tmp_path: Path) -> Iterator[Counters]:
    """Create a file with the histograms of both ends."""
    schema = Schema(
        histograms=(*CONSUMER_FIGURES, "claim_ns", "parked_ns", "awake_ns"),
        words={"doorbell": DOORBELL_COUNTS},
    )
    Counters.create(tmp_path / "counters", {"test": schema})
    with Counters.attach(tmp_path / "counters", "test") as attached:
        yield attached


@pytest.fixture
def ends(counters: Counters) -> tuple[Producer, Consumer]:
    """Open both ends of a new ring, with recording on."""
    memory = bytearray(ring_bytes(CAPACITY))
    format_ring(memory, CAPACITY)
    producer, consumer = Producer(memory), Consumer(memory)
    producer.record(counters.histograms["claim_ns"])
    consumer.record({name: counters.histograms[name] for name in CONSUMER_FIGURES})
    return producer, consumer


def test_a_run_waits_from_its_publication_to_the_peek_that_takes_it(
    counters: Counters, ends: tuple[Producer, Consumer]
) -> None:
    producer, consumer = ends
    before_ns = monotonic_ns()
    assert producer.write(SLOT)
    published_ns = monotonic_ns()
    before_peek_ns = monotonic_ns()
    consumer.peek()
    after_peek_ns = monotonic_ns()
    consumer.release(consumer.length)

    histogram = counters.histograms["wait_ns"].snapshot()
    assert histogram.count == 1
    assert before_peek_ns - published_ns <= histogram.sum <= after_peek_ns - before_ns


def test_service_time_runs_from_peek_to_release(
    counters: Counters, ends: tuple[Producer, Consumer]
) -> None:
    producer, consumer = ends
    assert producer.write(SLOT)
    before_ns = monotonic_ns()
    consumer.peek()
    peeked_ns = monotonic_ns()
    before_release_ns = monotonic_ns()
    consumer.release(consumer.length)
    released_ns = monotonic_ns()

    histogram = counters.histograms["service_ns"].snapshot()
    assert histogram.count == 1
    assert before_release_ns - peeked_ns <= histogram.sum <= released_ns - before_ns


@pytest.mark.parametrize("runs", [5, 250])
def test_the_runs_that_arrive_while_the_consumer_works_are_all_timed(
    counters: Counters, ends: tuple[Producer, Consumer], runs: int
) -> None:
    producer, consumer = ends
    assert producer.write(SLOT)
    consumer.peek()
    for _ in range(runs):
        assert producer.write(SLOT)
    time.sleep(0.01)  # The planted stall.
    consumer.release(len(SLOT))
    waits = counters.histograms["wait_ns"].snapshot
    assert waits().count == 1

    consumer.release(len(consumer.peek()))
    assert sum(count for ns, count in waits().counted() if ns >= 10_000_000) >= 0.93 * runs
    assert producer.write(SLOT)
    consumer.release(len(consumer.peek()))
    assert waits().count == runs + 2


def test_batch_bytes_are_the_released_bytes_and_fill_bytes_the_available_ones(
    counters: Counters, ends: tuple[Producer, Consumer]
) -> None:
    producer, consumer = ends
    for _ in range(6):
        assert producer.write(SLOT)
    consumer.peek()
    consumer.release(2 * len(SLOT))
    consumer.release(4 * len(SLOT))

    batches = counters.histograms["batch_bytes"].snapshot()
    assert (batches.count, batches.sum, batches.max) == (2, 6 * len(SLOT), 4 * len(SLOT))
    fill = counters.histograms["fill_bytes"].snapshot()
    assert (fill.count, fill.max) == (2, 6 * len(SLOT))
    assert fill.sum == 10 * len(SLOT)


def test_every_run_is_timed_across_many_wraps_when_one_is_in_flight(
    counters: Counters, ends: tuple[Producer, Consumer]
) -> None:
    producer, consumer = ends
    for size in range(1, 400):
        run = SLOT * (1 + size % 30)
        assert producer.write(run)
        assert consumer.peek().nbytes == len(run)
        consumer.release(len(run))

    assert counters.histograms["wait_ns"].snapshot().count == 399
    assert producer.position > 10 * CAPACITY


def test_a_claim_is_timed_to_its_commit_unless_nothing_was_committed(
    counters: Counters, ends: tuple[Producer, Consumer]
) -> None:
    producer, _ = ends
    before_ns = monotonic_ns()
    assert producer.claim(len(SLOT))
    claimed_ns = monotonic_ns()
    producer.claimed_view()[:] = SLOT
    before_commit_ns = monotonic_ns()
    producer.commit(len(SLOT))
    ended_ns = monotonic_ns()
    assert producer.claim(len(SLOT))
    producer.commit(0)

    histogram = counters.histograms["claim_ns"].snapshot()
    assert histogram.count == 1
    assert before_commit_ns - claimed_ns <= histogram.sum <= ended_ns - before_ns


def test_ends_record_nothing_unless_asked_to(
    counters: Counters, ends: tuple[Producer, Consumer]
) -> None:
    _, consumer = ends
    memory = bytearray(ring_bytes(CAPACITY))
    format_ring(memory, CAPACITY)
    silent = Producer(memory)
    consumer = Consumer(memory)
    consumer.record({name: counters.histograms[name] for name in CONSUMER_FIGURES})
    assert silent.write(SLOT)
    consumer.peek()
    consumer.release(len(SLOT))

    assert counters.histograms["wait_ns"].snapshot().count == 0, "nobody stamped it"
    assert counters.histograms["service_ns"].snapshot().count == 1


def test_a_bell_keeps_its_counts_where_others_read_them(counters: Counters) -> None:
    bell = Waiter(bytearray(DOORBELL_BYTES))
    histograms = counters.histograms
    bell.record(counters.words["doorbell"], histograms["parked_ns"], histograms["awake_ns"])
    began_ns = monotonic_ns()
    try:
        for _ in range(3):
            assert bell.wait((), 0, 20_000_000) is Reason.TIMED_OUT
        counts = bell.counts()

        assert list(counters.words["doorbell"]) == [
            counts.waits,
            counts.parks,
            counts.timeouts,
            counts.timeout_rescues,
            counts.spurious,
            counts.rings,
            counts.spun,
        ]
        assert (counts.waits, counts.parks, counts.timeouts) == (3, 3, 3)
        awake = histograms["awake_ns"].snapshot()
        parked = histograms["parked_ns"].snapshot()
        assert parked.count == 3
        assert parked.sum >= 3 * 900_000, "20 ms each, less any scheduling delay"
        assert awake.count == 2
        assert awake.sum + parked.sum <= monotonic_ns() - began_ns
    finally:
        bell.close()


def test_ends_and_bells_keep_recording_after_the_counters_are_closed(
    counters: Counters, ends: tuple[Producer, Consumer], tmp_path: Path
) -> None:
    producer, consumer = ends
    bell = Waiter(bytearray(DOORBELL_BYTES), event_fd=(fd := os.eventfd(0, os.EFD_NONBLOCK)))
    histograms = counters.histograms
    bell.record(counters.words["doorbell"], histograms["parked_ns"], histograms["awake_ns"])
    del histograms
    counters.close()
    gc.collect()

    assert producer.write(SLOT)
    consumer.peek()
    consumer.release(consumer.length)
    assert bell.wait((), 0, 1_000) is Reason.TIMED_OUT
    bell.close()
    os.close(fd)

    metrics = Counters.read(tmp_path / "counters")["test"]
    assert metrics.histograms["wait_ns"].count == 1
    assert metrics.histograms["parked_ns"].count == 1
    assert metrics.words["doorbell"][0] == 1
