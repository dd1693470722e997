"""The JOBS slot, by which logic offers consensus the next batch of the running jobs.

*Logic* is the process that applies committed log entries to the actors. *Consensus* is the process
that runs Raft. A *job* visits many actors, a batch at a time. The slot travels on the ring
`applied`, and has this layout:

applied    u64 the last entry applied | u64 time_ns | u32 copies_max | u32 bytes of the first batch |
           two bodies of a TIME entry
"""

from struct import Struct

from attrs import frozen

from .slots import JOBS

_HEAD = Struct("<IHHQQII")


@frozen
class Offer:
    """The next batch, as the body of a TIME entry. A body is empty if no job can run."""

    batch: bytes = b""
    freeing_batch: bytes = b""
    """The batch to propose instead while memory is full."""
    time_ns: int = 0
    """How long logic expects `batch` to take."""
    copies_max: int = 1
    """How many copies of `batch` may be in flight. Each takes the next steps of the same jobs."""


def pack_offer(index: int, offer: Offer) -> bytes:
    """Pack the offer that follows from the entries up to `index`."""
    bodies = offer.batch + offer.freeing_batch
    length = _HEAD.size + len(bodies)
    head = _HEAD.pack(length, JOBS, 0, index, offer.time_ns, offer.copies_max, len(offer.batch))
    return head + bodies + bytes(-length % 8)


def unpack_offer(slot: memoryview) -> tuple[int, Offer]:
    """Decode what `pack_offer` has encoded."""
    length, _, _, index, time_ns, copies_max, first_bytes = _HEAD.unpack_from(slot)
    bodies = bytes(slot[_HEAD.size : length])
    return index, Offer(bodies[:first_bytes], bodies[first_bytes:], time_ns, copies_max)
