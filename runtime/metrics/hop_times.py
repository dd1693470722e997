"""When each of the last entries passed each ring, for `leftfold trace`.

A *ring* is a queue in shared memory between two of the replica's processes. A *run* is the messages
that the ring's consumer takes at once.

The consumer of a ring writes a row into the metrics file whenever it has handled a run that belongs
to a new entry (`trail` in shm/ring.h; hop_times.h says which entry). The ring itself writes the
row, so consumers in C and in Python record the same way, and heartbeats record nothing. Times come
from the monotonic clock, which replicas on one machine share.
"""

from typing import NamedTuple

from .._native import ffi, lib

RINGS = ("ingress", "persist", "send", "receive", "apply", "egress")
ROWS = 1024


class Row(NamedTuple):
    """The times at which one run of slots passed a ring."""

    number: int
    """The entry's index. In the ring `ingress`, whose commands have none yet, it is a count of
    runs."""
    written_ns: int
    """When the run was written, or 0 if that is not known."""
    taken_ns: int
    released_ns: int


WORDS = ROWS * len(Row._fields)
NUMBER_OF = int(ffi.cast("uintptr_t", ffi.addressof(lib, "hop_number")))
"""The address of the C function with which a ring numbers a run."""


def table_name_of(ring: str) -> str:
    """Return the name of a ring's table."""
    return f"{ring}_trail"


def rows_in(words: tuple[int, ...]) -> list[Row]:
    """Return the rows of a table, the oldest first."""
    size = len(Row._fields)
    return sorted(Row(*words[at : at + size]) for at in range(0, len(words), size) if words[at])
