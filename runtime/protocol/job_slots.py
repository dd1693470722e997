"""The JOBS slot, by which logic offers consensus the next batch of the running jobs.

applied    u64 the last entry applied | u32 bytes of the first batch | two bodies of a TIME entry
"""

from struct import Struct
from typing import NamedTuple

from .slots import JOBS

_HEAD = Struct("<IHHQI")


class Offer(NamedTuple):
    """A body is empty if no job can run."""

    batch: bytes = b""
    freeing_batch: bytes = b""
    """Only of jobs that may run while memory is full."""


def pack_offer(index: int, offer: Offer) -> bytes:
    """The offer that follows from the entries up to `index`."""
    bodies = b"".join(offer)
    length = _HEAD.size + len(bodies)
    return _HEAD.pack(length, JOBS, 0, index, len(offer.batch)) + bodies + bytes(-length % 8)


def unpack_offer(slot: memoryview) -> tuple[int, Offer]:
    """The inverse of `pack_offer`."""
    length, _, _, index, first_bytes = _HEAD.unpack_from(slot)
    bodies = bytes(slot[_HEAD.size : length])
    return index, Offer(bodies[:first_bytes], bodies[first_bytes:])
