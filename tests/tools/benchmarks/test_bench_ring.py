"""Smoke test for the ring benchmark."""

import os

import pytest

from leftfold.shm import leftovers
from leftfold.tools.benchmarks import ring as bench_ring
from leftfold.tools.benchmarks.rivals import ring_native

pytestmark = pytest.mark.long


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
