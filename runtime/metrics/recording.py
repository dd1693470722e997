"""The metrics that every process records: of its rings, its waits and its garbage collections.

A *ring* is a queue in shared memory between two of the replica's processes. A *doorbell* lets one
process wake another that sleeps for lack of work.

C writes the metrics of rings and waits into the metrics file, once for each batch: a ring end knows
when data was written, read and released (shm/ring.h), and a doorbell when its process fell asleep
and woke (shm/waiting.h). Metrics that only one process has are recorded in that process's own
modules.

With LEFTFOLD_RECORDING=off these metrics stay at zero, which allows their cost to be measured. With
`metrics`, only the slow log is off, so the output does not depend on how busy the machine is.
"""

import gc
import os
import time
from collections.abc import Iterable

from attrs import define, field

from ...shm import CONSUMER_FIGURES, DOORBELL_COUNTS, Counters, Histogram, Schema
from ..replica.config import ReplicaConfig
from ..replica.environment import RECORDING
from ..replica.shared_memory import Attachment
from ..replica.topology import CONSENSUS, GATEWAY, PROCESSES, rings_of
from . import hop_times
from .entry_times import TRACED_HISTOGRAMS, WORDS, follow, table_name_of

VARIABLE = RECORDING
OFF, METRICS_ONLY = "off", "metrics"

DOORBELL = ("waits", "parks", "timeouts", "timeout_rescues", "spurious", "rings", "spun")
"""The counts of a doorbell, in the order of `struct doorbell_counts` (shm/doorbell.h)."""

assert len(DOORBELL) == DOORBELL_COUNTS

CLAIMED = {GATEWAY: "ingress"}
"""The ring into which a process writes its batches directly. The process first *claims* space in
the ring, and commits it when the batch is complete. The time between the two is recorded."""


def schema_of(process: str) -> Schema:
    """Return the metrics that this module records for a process."""
    consumed, _ = rings_of(process)
    # *Trails* are the tables with the times of single entries, for `leftfold trace`. This dict has
    # the size of each table in words, by its name.
    trails: dict[str, int] = {}
    if process == CONSENSUS:
        for histogram in TRACED_HISTOGRAMS:
            trails[table_name_of(histogram)] = WORDS
    for ring in consumed:
        if ring.name in hop_times.RINGS:
            trails[hop_times.table_name_of(ring.name)] = hop_times.WORDS
    claimed = [f"{CLAIMED[process]}_claim_ns"] if process in CLAIMED else []
    return Schema(
        histograms=(
            *(f"{ring.name}_{metric}" for ring in consumed for metric in CONSUMER_FIGURES),
            *claimed,
            *("parked_ns", "awake_ns", "gc_ns"),
        ),
        words={"doorbell": DOORBELL_COUNTS} | trails,
    )


def merge_schemas(schemas: Iterable[Schema]) -> Schema:
    """Join several schemas into one."""
    counters: tuple[str, ...] = ()
    histograms: tuple[str, ...] = ()
    words: dict[str, int] = {}
    for schema in schemas:
        counters += schema.counters
        histograms += schema.histograms
        words |= schema.words
    return Schema(counters, histograms, words)


def is_recording() -> bool:
    """Return whether metrics are recorded; see the module docstring."""
    return os.environ.get(VARIABLE) != OFF


def slow_ms_of(config: ReplicaConfig) -> int:
    """Return the threshold of the slow log, or 0 if that is off."""
    return 0 if os.environ.get(VARIABLE) in (OFF, METRICS_ONLY) else config.slow_ms


def record(process: str, attachment: Attachment, counters: Counters) -> None:
    """Start to record, unless LEFTFOLD_RECORDING is off."""
    assert process in PROCESSES
    if not is_recording():
        return
    histograms = counters.histograms
    for name, ring in attachment.consumers.items():
        metrics = {metric: histograms[f"{name}_{metric}"] for metric in CONSUMER_FIGURES}
        ring.record(metrics, counters.words.get(hop_times.table_name_of(name)), hop_times.NUMBER_OF)
    for name, ring in attachment.producers.items():
        ring.record(histograms[f"{name}_claim_ns"] if CLAIMED.get(process) == name else None)
    bell = counters.words["doorbell"]
    attachment.bell.record(bell, histograms["parked_ns"], histograms["awake_ns"])
    if process == CONSENSUS:
        follow(counters)
    gc.callbacks.append(GcTimer(histograms["gc_ns"]))


@define(eq=False)
class GcTimer:
    """A callback for the garbage collector, which calls it before and after each collection."""

    took_ns: Histogram
    began_ns: int = field(default=0, init=False)

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if phase == "start":
            self.began_ns = time.monotonic_ns()
        else:
            self.took_ns.record(time.monotonic_ns() - self.began_ns)
