"""Copies state between Python objects and C structs, for leader.py and follower.py.

*Logic* is the process that applies committed log entries to the actors. The *journal* is the
process that writes the log to disk. A *run* is one stay of the main loop in C (switch.py), or
several consecutive *slots*, the messages that the processes exchange. A *pack* is a series of
entries that are kept as one byte string.

Writes that the journal has not confirmed are in a circular buffer of `struct leader_write` or
`struct follower_write`: the bytes handed over, the write's sequence number, and the end of the log
and the commit index that the write contains.

New entries are consecutive ENTRY slots. Entries that logic has applied by the end of a run are
rarely read again, so they enter Raft's log as one byte string that is unpacked on demand
(raft/log.py). Creating thousands of small objects at once would stall all clients for milliseconds.
"""

from collections.abc import Callable
from functools import partial
from mmap import mmap
from typing import TYPE_CHECKING

from ....raft import Entry, FastPathState, Packed
from ...protocol import slots
from ..journal_writes import JournalWrites, entry_in

if TYPE_CHECKING:
    from ..._native import CData

NEW_ENTRIES_BYTES_MAX = 8 * 1024 * 1024
"""The maximum size of the new entries in one run of C."""
UNPACKED_MAX = 32
"""Up to this many new entries are unpacked at once instead of being kept as a pack. A quiet replica
would otherwise have as many packs as entries."""

NUMBERS = (
    "sequence",
    "given_commit",
    "persisted",
    "durable",
    "durable_commit",
    "commit",
    "applying",
    "applied",
)
"""Fields that both structs have, with the names of raft/bulk_steps.py."""


def numbers_of(source: FastPathState | CData) -> dict[str, int]:
    """Return the numbers that Raft's state and both structs share."""
    return {name: getattr(source, name) for name in NUMBERS}


def copy_writes(buffer: CData, journal: JournalWrites, exported: FastPathState) -> None:
    """Copy the writes that are not confirmed to the beginning of C's circular buffer."""
    handed = {sequence: handed_bytes for handed_bytes, sequence in journal.writes}
    for at, (sequence, last, commit) in enumerate(exported.writes):
        write = buffer[at]
        write.handed_bytes, write.sequence = handed[sequence], sequence
        write.last, write.commit = last, commit


def writes_in(
    buffer: CData, capacity: int, first: int, count: int
) -> list[tuple[int, int, int, int]]:
    """(bytes handed over, sequence, log's end, commit index) of the writes in C's circular
    buffer."""
    writes: list[tuple[int, int, int, int]] = []
    for at in range(first, first + count):
        write = buffer[at % capacity]
        writes.append((write.handed_bytes, write.sequence, write.last, write.commit))
    return writes


def entry_buffer() -> mmap:
    """Memory into which C writes new entries. The kernel provides only the pages that are used."""
    return mmap(-1, NEW_ENTRIES_BYTES_MAX)


def new_entries(
    run: memoryview, offset_of: Callable[[int], int], first: int, last: int, applied: int
) -> tuple[Packed | None, list[Entry]]:
    """Return the entries `first` … `last`, packed up to `applied` and unpacked after it.
    `offset_of` maps an index, including `last + 1`, to its offset in the run."""
    last_packed = min(applied, last)
    if last_packed < first + UNPACKED_MAX:
        return None, entries_in(run[offset_of(first) : offset_of(last + 1)])
    packed_slots = bytes(run[offset_of(first) : offset_of(last_packed + 1)])
    last_time_ns = slots.unpack_entry(run[offset_of(last_packed) :]).time_ns
    packed = Packed(
        first, last_packed, last_time_ns, len(packed_slots), partial(entries_in, packed_slots)
    )
    return packed, entries_in(run[offset_of(last_packed + 1) : offset_of(last + 1)])


def entries_in(run: bytes | memoryview) -> list[Entry]:
    """Return the entries of a run of ENTRY slots."""
    return [entry_in(slot) for _, _, slot in slots.slots_of(memoryview(run))]
