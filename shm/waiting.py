"""Python's interface for a process that sleeps until one of its rings is ready. See waiting.h.

Each process has one Waiter, which is the handle of its own doorbell, and passes it to its ring ends
as `own_bell`. The processes at the other ends of the rings open the same doorbell to wake it.

A wait ends at every signal, so that Python can run the signal's handler. Every process waits with a
timeout (tens of ms), in case another process was killed just before it would have woken this one.
"""

from __future__ import annotations

import enum
import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeAlias

from attrs import define, field

from ._native import ffi, lib
from .doorbell import DOORBELL_COUNTS, Doorbell
from .errors import DoorbellFailed, RingBusy, ShmError, UsedAfterClose, UsedAfterFork
from .pinned_memory import pin
from .ring import Consumer, Producer
lazy from .counters import Histogram

if TYPE_CHECKING:
    from ._native import CData

Ends: TypeAlias = Sequence[Consumer | Producer]


class Reason(enum.IntEnum):
    """Why a wait ended."""

    TIMED_OUT = 0
    READY = 1
    INTERRUPTED = 2


REASONS = (Reason.TIMED_OUT, Reason.READY, Reason.INTERRUPTED)


@define(eq=False)
class Waiter(Doorbell):
    """The sleeper's handle of its doorbell.

    A process either calls wait(), or, if the doorbell has an eventfd, calls arm() and then blocks
    in its event loop.
    """

    _ends: object = field(init=False, default=None, repr=False)
    _recorded: tuple[CData, Histogram, Histogram] | None = field(
        init=False, default=None, repr=False
    )
    """References that keep the metrics mapped while C writes to them."""

    def watch(self, ends: Ends) -> None:
        """Set the ring ends to wait for.

        Only callers that then wait or arm from C need this; wait() and arm() call it themselves.
        """
        if ends is self._ends:
            return
        assert all(end.own_bell is self for end in ends), "these ends ring another bell"
        handles = ffi.new("struct ring_end *[]", [end.handle for end in ends])
        if lib.doorbell_watch(self.handle, handles, len(ends)) < 0:
            _fail(lib.DOORBELL_FAILED)
        self._ends = ends if isinstance(ends, tuple) else None

    def wait(self, ends: Ends, spin_ns: int, timeout_ns: int) -> Reason:
        """Sleep until a consumer has data, or a producer that found its ring full has room.

        Pass the same tuple each time, since a new one is copied to C. timeout_ns < 0 means no
        timeout.
        """
        self.watch(ends)
        result = lib.doorbell_wait(self.handle, spin_ns, timeout_ns)
        if result < 0:
            _fail(result)
        return REASONS[result]

    def arm(self, ends: Ends) -> bool:
        """Call this before blocking on fileno(). Return False if an end is ready, and the caller
        must not block."""
        self.watch(ends)
        result = lib.doorbell_arm(self.handle)
        if result < 0:
            _fail(result)
        return result == 1

    def disarm(self, *, rung: bool) -> None:
        """Call this after blocking on fileno(), and then check the ring ends.

        `rung` says whether the eventfd was readable; only then is it read.
        """
        result = lib.doorbell_disarm(self.handle, rung)
        if result < 0:
            _fail(result)

    def record(self, words: memoryview, parked_ns: Histogram, awake_ns: Histogram) -> None:
        """Record metrics from now on.

        `words` gets the DOORBELL_COUNTS counts, in the order of DoorbellCounts. `parked_ns` gets
        how long the process was blocked each time, and `awake_ns` how long it ran in between.
        """
        assert len(words) == DOORBELL_COUNTS
        pinned, address, _ = pin(words)
        self._recorded = (pinned, parked_ns, awake_ns)
        counts = ffi.cast("uint64_t *", address)
        lib.doorbell_record(self.handle, counts, parked_ns.words, awake_ns.words)

    def close(self) -> None:
        """Release the shared memory and the memory for the counts."""
        Doorbell.close(self)
        if self._recorded is not None:
            ffi.release(self._recorded[0])
            self._recorded = None


def _fail(result: int) -> None:
    if result == lib.DOORBELL_BUSY:
        raise RingBusy("another thread sleeps on this doorbell")
    if result == lib.DOORBELL_FORKED:
        raise UsedAfterFork("this doorbell was opened before fork")
    if result == lib.DOORBELL_CLOSED:
        raise UsedAfterClose("this doorbell is closed")
    if result == lib.DOORBELL_FAILED:
        raise DoorbellFailed(os.strerror(ffi.errno))
    raise ShmError("only a doorbell with an eventfd can be armed")
