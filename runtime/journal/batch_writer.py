"""Python's interface to the C fast path for batch writes. See batch_writer.h.

A *batch* is the log entries that the journal process writes with one sync. Batches arrive on the
ring `persist`, a queue in shared memory, and each is confirmed with a PERSISTED message on the ring
`persisted`. A *segment* is one file of the log.

The C code writes only ordinary batches. It leaves a batch in the ring for journal.py if the batch
is long, contains a request or a truncation, begins a new term, or does not fit into the segment. If
a test has replaced the system calls of `Disk`, journal.py writes every batch.
"""

import os
from typing import TYPE_CHECKING

from attrs import define, field

from ...shm import Consumer, Counters, Producer, Waiter
from .._native import ffi, lib
from ..errors import FSYNC_FAILED, OTHER_FAILURE
from ..replica.duty_cycle import Ends
from ..replica.shm_functions import SHM_TABLE
from .direct_io import BUFFER_BYTES
from .journal import Journal
from .log_index import PLACE_EVERY_BYTES
from .segments import failed

if TYPE_CHECKING:
    from .._native import CData

BYTES_MAX = BUFFER_BYTES // 2
"""The longest batch that C writes."""
QUIET_NS = 5_000_000
"""How long after a batch the journal does only urgent disk work. A client that waits for each reply
sends its next command within this time, and other work would delay that command."""
HISTOGRAMS = ("write_ns", "fsync_ns", "batch_bytes")
COUNTERS = ("batches", "bytes", "syncs", "durable_index")


@define(eq=False)
class BatchWriter:
    """Writes common-case batches from `persist` to the journal, and sends PERSISTED."""

    journal: Journal
    persist: Consumer
    persisted: Producer
    counters: Counters | None = None
    synced_at_ns: int = field(default=0, init=False)
    """The time at which the last batch was durable."""
    sent: bool = field(default=True, init=False)
    """Whether `persisted` had space for the last PERSISTED."""
    _batch: CData = field(init=False, repr=False)
    _limits: CData = field(init=False, repr=False)
    _metrics: list[object] = field(factory=list[object], init=False, repr=False)
    """References that keep the metrics mapped while C writes to them."""

    def __attrs_post_init__(self) -> None:
        batch = self._batch = ffi.new("struct batch *")
        batch.calls = SHM_TABLE
        batch.persist = ffi.cast("struct ring_end *", self.persist.handle)
        batch.persisted = ffi.cast("struct ring_end *", self.persisted.handle)
        batch.bytes_max, batch.place_every = BYTES_MAX, PLACE_EVERY_BYTES
        limits = self._limits = ffi.new("struct batch_limits *")
        limits.quiet_ns = QUIET_NS
        if self.counters is None:
            return
        for name in HISTOGRAMS:
            histogram = self.counters.histograms[name]
            self._metrics.append(histogram)
            setattr(batch, name, ffi.cast("uint64_t *", histogram.words))
        for name in COUNTERS:
            counter = self.counters.counters[name]
            self._metrics.append(counter)
            with ffi.from_buffer("uint64_t[]", counter.word) as word:
                setattr(batch, name, ffi.cast("uint64_t *", word))

    def watch(self, bell: Waiter, ends: Ends) -> None:
        """Set the doorbell and the ring ends on which `wait` sleeps."""
        bell.watch(ends)
        self._batch.bell = ffi.cast("struct doorbell *", bell.handle)

    def take(self, persist_bytes: int) -> int:
        """Write one common-case batch. Return its size, or 0 if there is none. Raises
        JournalFailed.

        `persist_bytes` is the number of bytes taken from `persist` before.
        """
        if not self._copy_in(persist_bytes):
            return 0
        result: int = lib.batch_take(self._batch)
        return self._copy_back(persist_bytes, result)

    def wait(
        self, persist_bytes: int, bytes_max: int, until_ns: int, spin_ns: int, timeout_ns: int
    ) -> int:
        """Sleep, and write common-case batches as they come, until there is other work.

        It also returns after a batch that ends at `until_ns` or later, after `bytes_max` bytes, or
        when more of the files must be prepared. Return the bytes written, or -1 if C could not even
        wait. Raises JournalFailed.
        """
        if not self._batch.bell or not self._copy_in(persist_bytes):
            return -1
        limits = self._limits
        limits.offset = self.journal.ahead_at
        limits.persist_bytes = persist_bytes + bytes_max
        limits.until_ns = until_ns
        result: int = lib.batch_run(self._batch, limits, spin_ns, timeout_ns)
        # The doorbell has failed. The next wait in Python raises the error.
        if result == lib.BATCH_BELL:
            return self._copy_back(persist_bytes, 0) or -1
        return self._copy_back(persist_bytes, result)

    def _copy_in(self, persist_bytes: int) -> bool:
        """Copy the journal's state to C. Return False if no batch can take the fast path now."""
        journal = self.journal
        log_index, current, batch = journal.log_index, journal.current, self._batch
        # A *place* is a row of the log's sparse index. `place_at` is the offset at which the next
        # one is due, or 0 if Python must index the next entry.
        place_at = log_index.place_at(current.header.segment_id)
        disk = current.disk
        if not place_at or disk.write is not os.pwritev or disk.sync is not os.fdatasync:
            return False
        batch.file, batch.seed = current.file, current.seed
        blocks = current.buffer
        batch.blocks = ffi.NULL if blocks is None else ffi.from_buffer("uint8_t[]", blocks.memory)
        batch.offset, batch.end = current.offset, current.size
        batch.place_at, batch.place_count = place_at, 0
        batch.last = log_index.last
        _, batch.last_term = log_index.boundaries[-1]
        batch.term, batch.voted_for = log_index.term, log_index.voted_for
        batch.commit, batch.persist_bytes = log_index.commit, persist_bytes
        return True

    def _copy_back(self, persist_bytes: int, result: int) -> int:
        """Copy the state from C to the journal. Return the number of bytes that C wrote.

        `result` is what C has returned. If it is negative, it is an error, which is raised once the
        batches before the failure are accounted for.
        """
        batch, log_index = self._batch, self.journal.log_index
        taken: int = batch.persist_bytes - persist_bytes
        if taken:
            if batch.last != log_index.last:
                log_index.last, log_index.last_time_ns = batch.last, batch.last_time_ns
            log_index.commit = batch.commit
            for at in range(batch.place_count):
                segment = self.journal.current.header.segment_id
                log_index.place(batch.place_indexes[at], segment, batch.place_offsets[at])
            self.journal.was_written(batch.offset)
            self.synced_at_ns, self.sent = batch.synced_at_ns, bool(batch.sent)
        if result < 0:
            self._fail(-result)
        return taken

    def _fail(self, error: int) -> None:
        """Raise JournalFailed for the errno of a failed write or sync."""
        assert error != -lib.BATCH_BROKEN, "a ring refused"
        path, cause = self.journal.current.path, OSError(error, os.strerror(error))
        if self._batch.failed_sync:
            raise failed(path, FSYNC_FAILED, "sync", cause)
        raise failed(path, OTHER_FAILURE, "write to", cause)
