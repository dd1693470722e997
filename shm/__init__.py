"""Queues in shared memory between the processes of a replica. The content of messages is opaque.

ring.[ch], ring.py           a lock-free queue with one producer and one consumer
doorbell.[ch], doorbell.py   wake a process that sleeps
waiting.[ch], waiting.py     sleep until one of several rings has data or space
histogram.[ch], counters.py  metrics that other processes can read at any time
mapped_file.[ch]             keeps a process alive when the disk under a mapped file is full
segment.py                   named shared memory, and the removal of what dead processes left
pinned_memory.py             pin a Python buffer, so that C may keep its address
function_table.[ch], .py     the functions that other extension modules call
invariant.h                  assertions in C, which the sanitized builds check
errors.py                    exceptions
build_extensions.py          compiles the C of all packages

Each header documents its memory layout and its guarantees; the Python file of the same name is the
interface for Python.
"""

from .counters import Counter, Counters, Histogram, HistogramSnapshot, Schema, Snapshot
from .doorbell import (
    DOORBELL_BYTES,
    DOORBELL_COUNTS,
    Doorbell,
    DoorbellCounts,
    adopt_orphans,
    die_with_parent,
    monotonic_ns,
    request_slice,
)
from .errors import (
    DoorbellFailed,
    LayoutMismatch,
    RingBusy,
    RingCorrupt,
    SegmentExists,
    SegmentFull,
    SegmentMissing,
    ShmError,
    UsedAfterClose,
    UsedAfterFork,
)
from .function_table import CALLS
from .ring import CONSUMER_FIGURES, Consumer, Inputs, Producer, format_ring, padded, ring_bytes
from .segment import Segment, leftovers, memory_file, remove_leftovers
from .waiting import Reason, Waiter

__all__ = [
    "CALLS",
    "CONSUMER_FIGURES",
    "DOORBELL_BYTES",
    "DOORBELL_COUNTS",
    "Consumer",
    "Counter",
    "Counters",
    "Doorbell",
    "DoorbellCounts",
    "DoorbellFailed",
    "Histogram",
    "HistogramSnapshot",
    "Inputs",
    "LayoutMismatch",
    "Producer",
    "Reason",
    "RingBusy",
    "RingCorrupt",
    "Schema",
    "Segment",
    "SegmentExists",
    "SegmentFull",
    "SegmentMissing",
    "ShmError",
    "Snapshot",
    "UsedAfterClose",
    "UsedAfterFork",
    "Waiter",
    "adopt_orphans",
    "die_with_parent",
    "format_ring",
    "leftovers",
    "memory_file",
    "monotonic_ns",
    "padded",
    "remove_leftovers",
    "request_slice",
    "ring_bytes",
]
