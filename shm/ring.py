"""Python's interface to the two ends of a ring. ring.h describes the queue and its guarantees.

A *ring* is a queue in shared memory with one Producer and one Consumer, its two *ends*. A *slot* is
one message. A *run* is one or more slots, each padded with zero bytes to a multiple of 8: see
padded(). The producer either copies a run in with write(), or *claims* space, builds the run there
and *commits* it. The consumer *peeks* at the slots where they are, and then *releases* them.

A ring may be in any writable buffer: a Segment, a slice of one, or a bytearray. Only one thread may
use an end; a second one at the same time gets RingBusy. No method blocks. If the ring is too full,
the producer's methods return False or 0, and a Waiter (waiting.py) that watches the producer then
wakes once, when there is room for that run. If the ring is empty, peek() returns an empty view.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NoReturn

from attrs import define, field

from ._native import ffi, lib
from .doorbell import Doorbell
from .errors import LayoutMismatch, RingBusy, RingCorrupt, UsedAfterClose, UsedAfterFork
from .pinned_memory import Memory, pin
from .segment import Segment
lazy from .counters import Histogram

if TYPE_CHECKING:
    from ._native import CData

HEADER_BYTES: int = lib.RING_HEADER_BYTES
ERRORS_END = 16  # ring_claim returns an address or, below this, an error code
LENGTH_MASK = 0xFFFF_FFFF
EMPTY = memoryview(b"")
CONSUMER_FIGURES = ("wait_ns", "service_ns", "batch_bytes", "fill_bytes")
"""The histograms that a consumer can fill: see `struct ring_metrics` in ring.h."""


def padded(slot: bytes) -> bytes:
    """Append zero bytes to a slot, up to a multiple of 8."""
    return slot + bytes(-len(slot) % 8)


def ring_bytes(capacity: int) -> int:
    """Return the bytes of memory that a ring of this capacity needs."""
    return HEADER_BYTES + capacity


def format_ring(memory: Memory, capacity: int, position: int = 0) -> None:
    """Make an empty ring in the memory. The capacity is a power of two, at least 64."""
    pinned, address, size = pin(memory)
    with pinned:
        result = lib.ring_format(ffi.cast("void *", address), size, capacity, position)
    if result < 0:
        raise ValueError(f"no ring of {capacity} bytes from {position} fits this memory")


def _fail(error: int) -> NoReturn:
    if error == lib.RING_BUSY:
        raise RingBusy("another thread is inside this end of the ring, or a claim is open")
    if error == lib.RING_FORKED:
        raise UsedAfterFork("this end of the ring was opened before fork")
    if error == lib.RING_CORRUPT:
        raise RingCorrupt("the ring holds bytes that no producer of ours writes")
    if error == lib.RING_CLOSED:
        raise UsedAfterClose("this end of the ring is closed")
    assert error == lib.RING_INVALID, error
    raise ValueError("not a run of whole padded slots, a size out of bounds, or no claim to commit")


@define(eq=False)
class _End:
    """The parts that Producer and Consumer share."""

    memory: Memory = field(repr=False)
    own_bell: Doorbell | None = None
    """The doorbell on which this process sleeps."""
    peer_bell: Doorbell | None = None
    """The doorbell of the process at the other end, which this end rings."""
    capacity: int = field(init=False)
    handle: CData = field(init=False, repr=False)  # struct ring_end *, for C code in other modules
    _pinned: CData = field(init=False, repr=False)
    """A reference that keeps `memory` at its address while C uses it."""
    _data: memoryview = field(init=False, repr=False)
    _address: int = field(init=False, repr=False)
    """The address of `_data`, the part of the memory that follows the ring's header."""
    _trail: CData | None = field(init=False, default=None, repr=False)
    _recorded: object = field(init=False, default=None, repr=False)
    """The histograms that C fills. This reference keeps their memory mapped."""

    def _open(self, role: int) -> None:
        self._pinned, address, size = pin(self.memory)
        bell = ffi.NULL if self.peer_bell is None else self.peer_bell.handle
        end = lib.ring_open(ffi.cast("void *", address), size, role, bell)
        if end == ffi.NULL:
            ffi.release(self._pinned)
            raise LayoutMismatch("this memory holds no ring of this build's layout")
        self.handle = ffi.gc(end, lib.ring_free)
        self.capacity = lib.ring_capacity(end)
        self._address = address + HEADER_BYTES
        view = self.memory.memory if isinstance(self.memory, Segment) else memoryview(self.memory)
        self._data = view.cast("B")[HEADER_BYTES : HEADER_BYTES + self.capacity]

    @property
    def position(self) -> int:
        """The ring's tail or head: all bytes that ever passed this end, padding included."""
        return lib.ring_position(self.handle)

    @property
    def run_bytes_max(self) -> int:
        """The longest run that always fits once the ring is empty."""
        return self.capacity // 2

    @property
    def slot_bytes_max(self) -> int:
        """The longest slot that the ring accepts."""
        return self.capacity // 8

    def used(self) -> int:
        """Return the bytes between head and tail, padding included."""
        return lib.ring_used(self.handle)

    def free(self) -> int:
        """Return the free bytes, which may be in two parts."""
        return self.capacity - lib.ring_used(self.handle)

    def _record(
        self,
        metrics: Mapping[str, Histogram | None],
        trail: memoryview | None = None,
        number_of: int = 0,
    ) -> None:
        struct = ffi.new("struct ring_metrics *")
        if trail is not None:
            self._trail, address, _ = pin(trail)
            struct.trail, struct.trail_rows = ffi.cast("uint64_t *", address), len(trail) // 4
            struct.number_of = ffi.cast("void *", number_of)
        for name, histogram in metrics.items():
            setattr(struct, name, ffi.NULL if histogram is None else histogram.words)
        self._recorded = metrics
        lib.ring_record(self.handle, struct)

    def close(self) -> None:
        """Release the memory, so that its Segment can be closed. The end cannot be used again."""
        lib.ring_close(self.handle)
        self._data.release()
        ffi.release(self._pinned)
        if self._trail is not None:
            ffi.release(self._trail)


@define(eq=False)
class Producer(_End):
    """The end that writes."""

    _claimed: int = field(init=False, default=0, repr=False)
    """The address of the last claim, or 0 if it was refused."""

    def record(self, claim_ns: Histogram | None = None) -> None:
        """Stamp runs from now on, for the consumer's wait_ns, and record how long claims last."""
        self._record({"claim_ns": claim_ns})

    def __attrs_post_init__(self) -> None:
        self._open(lib.RING_PRODUCER)

    def write(self, run: bytes | bytearray | memoryview) -> bool:
        """Write and publish a run. Return False, and write nothing, if the ring is too full."""
        if type(run) is bytes:
            result = lib.ring_write(self.handle, run, len(run))
        else:
            pointer = ffi.from_buffer(run)
            result = lib.ring_write(self.handle, pointer, len(pointer))
            ffi.release(pointer)
        if result < 0:
            _fail(-result)
        return result == 1

    def claim(self, size: int) -> int:
        """Reserve `size` contiguous bytes for a run. Return their address, or 0 if there are
        none."""
        return self._note_claim(lib.ring_claim(self.handle, size))

    def claim_upto(self, minimum: int, maximum: int) -> tuple[int, int]:
        """Reserve as many bytes as are free, from `minimum` to `maximum`.

        Return their address and number, or (0, 0) if fewer than `minimum` are free.
        """
        address = self._note_claim(lib.ring_claim_upto(self.handle, minimum, maximum))
        return address, self.claimed if address else 0

    def has_room(self, size: int) -> bool:
        """Return whether a run of this size fits. If not, the Waiter wakes when it does."""
        if not self.claim(size):
            return False
        self.commit(0)
        return True

    def _note_claim(self, address: int) -> int:
        """Remember and return the result of a claim, or raise if it is an error code."""
        if 0 < address < ERRORS_END:
            _fail(address)
        self._claimed = address
        return address

    @property
    def claimed(self) -> int:
        """The number of bytes of the open claim, or 0."""
        return lib.ring_claimed(self.handle)

    def claimed_view(self) -> memoryview:
        """Return the open claim as a writable view. Do not write to it after commit()."""
        offset = self._claimed - self._address
        return self._data[offset : offset + self.claimed]

    def commit(self, size: int) -> None:
        """End the claim and publish its first `size` bytes as a run; 0 publishes nothing."""
        result = lib.ring_commit(self.handle, size)
        if result < 0:
            _fail(-result)


@define(eq=False)
class Consumer(_End):
    """The end that reads."""

    _last_peek: int = field(init=False, default=0, repr=False)
    """The last result of ring_peek: an offset in the upper 32 bits, and a length in the lower."""

    def record(
        self, metrics: Mapping[str, Histogram], trail: memoryview | None = None, number_of: int = 0
    ) -> None:
        """Start to record this consumer's metrics in the given histograms.

        The keys of `metrics` are fields of `struct ring_metrics` in ring.h. `trail` is a circular
        buffer with four words in a row: a number, and when the bytes with that number were
        published, peeked and released. `number_of` is the address of the C function that reads the
        number from those bytes.
        """
        assert metrics.keys() <= set(CONSUMER_FIGURES)
        self._record(metrics, trail, number_of)

    def __attrs_post_init__(self) -> None:
        self._open(lib.RING_CONSUMER)

    def peek(self, maximum: int | None = None) -> memoryview:
        """Return a view of the unread slots that are contiguous in memory, without removing them.

        The view has whole slots of at most `maximum` bytes together, but always at least one slot
        unless the ring is empty. It is valid until release(): then the producer may overwrite it.
        """
        run = (
            lib.ring_peek(self.handle)
            if maximum is None
            else lib.ring_peek_upto(self.handle, maximum)
        )
        self._last_peek = run
        if not run:
            return EMPTY
        # `run` has the offset in its upper 32 bits, and the length in the lower. A length of all
        # ones means that the upper bits are an error code.
        length = run & LENGTH_MASK
        if length == LENGTH_MASK:
            self._last_peek = 0
            _fail(run >> 32)
        offset = run >> 32
        return self._data[offset : offset + length]

    def peek_bytes(self, maximum: int | None = None) -> bytes:
        """Return a copy of what peek() returns."""
        return self.peek(maximum).tobytes()

    @property
    def address(self) -> int:
        """The address of the first slot of the last peek, for C code in other modules."""
        return self._address + (self._last_peek >> 32)

    @property
    def length(self) -> int:
        """The number of bytes of the last peek."""
        return self._last_peek & LENGTH_MASK

    def want(self, size: int) -> None:
        """Set a low-water mark: be ready, and be woken, only when this many bytes can be read.

        0 means any. The mark stays until the next call.
        """
        lib.ring_want(self.handle, size)

    def release(self, size: int) -> None:
        """Free the first `size` bytes of the last peek, which must be whole slots."""
        result = lib.ring_release(self.handle, size)
        if result < 0:
            _fail(-result)


@define(eq=False)
class Inputs:
    """The consumer ends of one process, which one call checks together."""

    consumers: tuple[Consumer, ...]
    _ends: CData = field(init=False, repr=False)
    _count: int = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        assert len(self.consumers) <= 64, "one bit for each"
        self._count = len(self.consumers)
        self._ends = ffi.new("struct ring_end *[]", [end.handle for end in self.consumers])

    def ready(self) -> int:
        """Return a bit mask: bit i is set if consumers[i] has bytes to read, as many as it
        has asked for with `want`."""
        return lib.ring_ready_of(self._ends, self._count)
