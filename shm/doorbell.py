"""Python's interface to doorbells, by which one process wakes another. See doorbell.h.

A *ring* is a queue in shared memory (ring.py). A process opens the doorbell of each process at the
other end of its rings, and passes the handle to its ring ends as `peer_bell`. The ring ends then
ring it by themselves when they write data or free space. Sleeping on a process's own doorbell is in
waiting.py.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from attrs import define, field, frozen

from ._native import ffi, lib
from .errors import DoorbellFailed
from .pinned_memory import pin

if TYPE_CHECKING:
    from ._native import CData

DOORBELL_BYTES: int = lib.DOORBELL_BYTES
DOORBELL_COUNTS: int = lib.DOORBELL_COUNTS


@frozen
class DoorbellCounts:
    """Counts of one handle since it was opened; doorbell.h explains each.

    `timeout_rescues` stays 0 unless a process was killed or stopped while it woke this one.
    """

    waits: int
    parks: int
    timeouts: int
    timeout_rescues: int
    spurious: int
    rings: int
    spun: int


monotonic_ns = lib.monotonic_ns
"""Return the time of CLOCK_MONOTONIC, which all waits here use."""


def die_with_parent(parent_pid: int) -> None:
    """Have the kernel kill this process when the thread that started it exits, or has exited."""
    error = lib.die_with_parent()
    if error:
        raise OSError(error, os.strerror(error))
    if os.getppid() != parent_pid:  # The parent exited before the call took effect.
        os.kill(os.getpid(), 9)


def adopt_orphans(adopt: bool) -> None:
    """Set whether this process becomes the parent of its orphaned descendants."""
    error = lib.adopt_orphans(adopt)
    if error:
        raise OSError(error, os.strerror(error))


def request_slice(pid: int, slice_ns: int) -> bool:
    """Set the length of a process's time slices; 0 restores the default. Return False if refused.

    From Linux 6.12 on, a process with short slices preempts a running one as soon as it is woken.
    """
    return not lib.request_slice(pid, slice_ns)


@define(eq=False)
class Doorbell:
    """A handle of a doorbell: DOORBELL_BYTES of shared memory, and for some an eventfd.

    Only the process that opened a handle may use it, and only one thread at a time.
    """

    memory: memoryview | bytearray = field(repr=False)
    event_fd: int = -1
    handle: CData = field(init=False, repr=False)  # struct doorbell *
    _pinned: CData = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        assert len(self.memory) >= DOORBELL_BYTES, "a bell's cell is DOORBELL_BYTES long"
        self._pinned, address, _ = pin(self.memory)
        handle = lib.doorbell_open(ffi.cast("void *", address), self.event_fd)
        if handle == ffi.NULL:
            reason = os.strerror(ffi.errno)
            ffi.release(self._pinned)
            raise DoorbellFailed(f"cannot open a doorbell: {reason}")
        self.handle = ffi.gc(handle, lib.doorbell_free)

    def fileno(self) -> int:
        """Return the eventfd, which is readable after a ring; selectors and asyncio call this."""
        assert self.event_fd >= 0, "this doorbell has no eventfd"
        return self.event_fd

    def armed(self) -> bool:
        """Return whether the sleeper is asleep or about to be."""
        return lib.doorbell_armed(self.handle) == 1

    def ring(self) -> None:
        """Wake the sleeper if it is asleep.

        Ring ends do this by themselves. A process that hands over data in another way calls this
        after it has written the data.
        """
        lib.doorbell_ring(self.handle)

    def counts(self) -> DoorbellCounts:
        """Return this handle's counts."""
        counts = ffi.new("struct doorbell_counts *")
        lib.doorbell_read_counts(self.handle, counts)
        return DoorbellCounts(
            counts.waits,
            counts.parks,
            counts.timeouts,
            counts.timeout_rescues,
            counts.spurious,
            counts.rings,
            counts.spun,
        )

    def close(self) -> None:
        """Release the shared memory; ringing does nothing after that."""
        lib.doorbell_close(self.handle)
        ffi.release(self._pinned)
