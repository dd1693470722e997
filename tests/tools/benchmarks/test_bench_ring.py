"""Tests of the ring benchmark."""

import os
import sys
import threading
from queue import SimpleQueue

import pytest

from leftfold.shm import leftovers
from leftfold.tools.benchmarks import ring as bench_ring
from leftfold.tools.benchmarks.measure import ring_latency
from leftfold.tools.benchmarks.rivals import ring_native


def test_a_queues_own_thread_runs_while_the_sender_waits() -> None:
    messages = SimpleQueue[bytes]()
    feeder = threading.Thread(target=messages.get)

    def put(message: bytes) -> None:
        if not feeder.is_alive():
            raise BrokenPipeError
        messages.put(message)

    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(3600)  # The feeder now runs only if the sender releases the GIL.
    try:
        feeder.start()
        with pytest.raises(BrokenPipeError):
            ring_latency._keep_pace(put, per_second=100, count=1_000)
    finally:
        sys.setswitchinterval(interval_s)
        feeder.join()


@pytest.mark.long
@pytest.mark.parametrize(
    "present",
    [
        pytest.param(True, marks=[pytest.mark.needs("faster_fifo"), pytest.mark.needs("iceoryx2")]),
        False,
    ],
)
def test_every_system_that_is_present_is_measured(
    monkeypatch: pytest.MonkeyPatch, present: bool
) -> None:
    if not present:
        monkeypatch.setattr(bench_ring, "find_spec", lambda name: None)
        monkeypatch.setattr(ring_native.shutil, "which", lambda name: None)
    shared_files = leftovers("iox2_")
    results = bench_ring.run(2_000, 1, 5_000)

    others = {bench_ring.STANDARD, bench_ring.STANDARD_JOINED}
    if present:
        others |= {bench_ring.JOINED, bench_ring.MANY, bench_ring.ONE, bench_ring.ICEORYX}
    assert set(results["ring_is_faster_by"]) == others
    assert all(rate > 0 for rate in results["messages_per_s"].values())
    assert results["absent"] == ([] if present else ["faster-fifo", "iceoryx2"])
    native = results["native"]
    assert set(native["messages_per_s"]) | set(native["absent"]) == {
        ring_native.RING,
        ring_native.DISRUPTOR,
    }
    assert (ring_native.RING in native["messages_per_s"]) == present
    bench_ring.show(results)
    assert leftovers("iox2_") == shared_files
    assert leftovers(f"/leftfold-bench-{os.getpid()}") == []
