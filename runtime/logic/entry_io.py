"""Python's interface to the C fast path that takes entries and passes on their outputs: see
entry_io.h."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from attrs import define, field

from ...actors.machine.machine import Machine
from ...shm import Consumer, Counters, Producer, Waiter, monotonic_ns
from .._native import ffi, lib
from ..replica.request_costs import RequestCosts
from ..replica.running_command import RUNNING
from ..replica.shm_functions import SHM_TABLE

if TYPE_CHECKING:
    from .._native import CData

COUNTERS = ("entries", "applied_index", "apply_used_bytes")
PASSED_BYTES_MAX = 128 * 1024
"""C returns to Python after this many bytes of entries and outputs."""
LOOP_NS_MAX = 1_000_000_000
"""C also returns to Python after this long, so that a trickle of commands does not hold up the
reports to operators."""


@define(eq=False)
class EntryIO:
    """Connects `apply` with the two rings that logic writes for each entry."""

    apply: Consumer
    egress: Producer
    applied: Producer
    counters: Counters
    run_bytes_max: int
    words: memoryview
    """The words in shared memory that show what logic is running (replica/running_command.py)."""
    has_peers: bool
    acknowledged: memoryview
    """The word that records the last entry whose outputs clients may have seen
    (replica/acknowledged.py)."""
    costs: RequestCosts
    io: CData = field(init=False, repr=False)
    source: int = field(init=False)
    """The address of `io`, for the machine."""
    _metrics: list[object] = field(factory=list[object], init=False, repr=False)
    """Keeps the counters mapped while C writes to them."""

    def __attrs_post_init__(self) -> None:
        io = self.io = ffi.new("struct entry_io *")
        self.source = int(ffi.cast("uintptr_t", io))
        lib.entry_io_open(io)
        io.calls, io.costs = SHM_TABLE, self.costs.table
        for name in ("apply", "egress", "applied"):
            setattr(io, name, ffi.cast("struct ring_end *", getattr(self, name).handle))
        io.run_bytes_max, io.egress_bytes_max = self.run_bytes_max, self.egress.capacity // 4
        io.has_peers, io.passed_bytes_max = self.has_peers, PASSED_BYTES_MAX
        with ffi.from_buffer("uint64_t[]", self.words) as words:
            io.running = ffi.cast("uint64_t *", words + RUNNING)
        with ffi.from_buffer("uint64_t[]", self.acknowledged) as word:
            io.acknowledged = ffi.cast("uint64_t *", word)
        histogram = self.counters.histograms["apply_ns"]
        self._metrics.append(histogram)
        io.apply_ns = ffi.cast("uint64_t *", histogram.words)
        for name in COUNTERS:
            counter = self.counters.counters[name]
            self._metrics.append(counter)
            with ffi.from_buffer("uint64_t[]", counter.word) as word:
                setattr(io, name, ffi.cast("uint64_t *", word))

    def take(self) -> bool:
        """Take the next entry if the fast path can handle it. The machine must then apply it."""
        return bool(lib.entry_io_take(self.io))

    def allow_waiting(self, doorbell: Waiter, spin_ns: int, sleep_ns: int) -> None:
        """Let C also wait for further entries, until `finish`. The doorbell must watch `apply`."""
        self.io.bell = ffi.cast("struct doorbell *", doorbell.handle)
        self.io.spin_ns, self.io.sleep_ns = spin_ns, sleep_ns
        self.io.waits_until_ns = monotonic_ns() + LOOP_NS_MAX

    def finish(self, machine: Machine, write: Callable[[Producer, bytes | bytearray], None]) -> int:
        """After the machine's loop, write the outputs that did not fit. Returns the bytes
        processed."""
        io = self.io
        io.bell = ffi.NULL  # This ends `allow_waiting`.
        # `rest` names the ring, if any, whose write C has left to Python.
        rest = io.rest
        if rest == lib.ENTRY_IO_EGRESS:
            write(self.egress, machine.failures.explain(b"".join(machine.unfinished)))
            rest = lib.entry_io_give(io, b"", 0)  # Let C finish the entry, now without outputs.
        if rest == lib.ENTRY_IO_APPLIED:
            write(self.applied, bytes(ffi.buffer(io.report, io.report_bytes)))
        assert rest != lib.ENTRY_IO_BROKEN, "a ring refused"
        passed_bytes, io.passed_bytes = io.passed_bytes, 0
        return passed_bytes
