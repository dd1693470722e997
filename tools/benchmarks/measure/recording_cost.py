"""The overhead of metrics, computed as the samples recorded per command times the cost of one.

The cost of a sample is measured in a single process, where nothing else varies: messages pass
through a ring that records and one that does not, in alternating pairs. A recorded message reads
the clock three times and records four samples, so one sample with its clock read costs at most a
third of the difference. The number of samples is the total count of a replica's histograms while it
serves commands one at a time, so that batching amortizes nothing. The product is compared with that
replica's CPU time per command.
"""

import tempfile
import time
from pathlib import Path

from ....runtime.replica.topology import PROCESSES
from ....shm import CONSUMER_FIGURES, Consumer, Counters, Producer, Schema, format_ring, ring_bytes
from ...metrics.sample import Window, take_reading
from ...replicas.child_process import Child
from ..load import frames_load as load

CAPACITY = 1 << 16
SLOT = (24).to_bytes(4, "little") + (7).to_bytes(4, "little") + bytes(16)
CLOCK_READS = 3
"""Clock reads per recorded message: when it is written, received and released."""
ROLE = "cost"


def sample_cost_ns(pairs: int, runs: int = 20_000) -> list[float]:
    """An upper bound on the CPU time per sample, in ns: one value for each pair."""
    costs_ns: list[float] = []
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        path = Path(scratch) / "counters"
        Counters.create(path, {ROLE: Schema(histograms=CONSUMER_FIGURES)})
        counters = Counters.attach(path, ROLE)
        ends = {recording: _ends(counters if recording else None) for recording in (True, False)}
        for pair in range(pairs):
            order = (True, False) if pair % 2 else (False, True)
            took = {recording: _timed(*ends[recording], runs) for recording in order}
            costs_ns.append((took[True] - took[False]) / runs / CLOCK_READS)
        assert counters.histograms["service_ns"].snapshot().count == pairs * runs
    return costs_ns


def _ends(counters: Counters | None) -> tuple[Producer, Consumer]:
    memory = bytearray(ring_bytes(CAPACITY))
    format_ring(memory, CAPACITY)
    producer, consumer = Producer(memory), Consumer(memory)
    if counters is not None:
        producer.record()
        consumer.record(counters.histograms)
    return producer, consumer


def _timed(producer: Producer, consumer: Consumer, runs: int) -> int:
    began_ns = time.thread_time_ns()
    for _ in range(runs):
        producer.write(SLOT)
        consumer.release(len(consumer.peek()))
    return time.thread_time_ns() - began_ns


def samples_per_command(child: Child, host: str, commands: int) -> tuple[float, float]:
    """Return the samples recorded and the CPU time in ns per command, sent one at a time."""
    before = take_reading(child.directory)
    load.latency(host, child.port, commands=commands, warm_up=0)
    window = Window(before, take_reading(child.directory))
    recorded = sum(
        window.histogram(name, metric).count
        for name in PROCESSES
        for metric in window.after.roles[name].histograms
    )
    spent_ns = sum(window.after.cpu_ns[name] - before.cpu_ns[name] for name in PROCESSES)
    return recorded / commands, spent_ns / commands
