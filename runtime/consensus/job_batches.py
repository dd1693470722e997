"""When a leader proposes the next batch of jobs, which logic has chosen (runtime/logic/jobs.py).

One batch is in the log at a time, so clients' commands come in between, and each is chosen with the
outcome of the one before. Followers keep the offer too, for when they come to lead.
"""

from attrs import define, field

from ..protocol.job_slots import Offer, unpack_offer


@define(eq=False)
class JobBatches:
    """Decides when the leader proposes a batch of jobs."""

    is_offered: bool = field(default=False, init=False)
    _offer: Offer = field(default=Offer(), init=False)
    _offered_at: int = field(default=0, init=False)
    _proposed: tuple[int, int] = field(default=(0, 0), init=False)
    """The term and the index of the last batch. One of an earlier term may never be applied."""

    def take(self, slot: memoryview) -> None:
        """A JOBS slot of logic."""
        self._offered_at, self._offer = unpack_offer(slot)
        self.is_offered = bool(self._offer.batch)

    def due(self, term: int, *, is_memory_full: bool) -> bytes:
        """The body of the TIME entry to propose now; empty if there is none."""
        if (term, self._offered_at) < self._proposed:
            return b""
        return self._offer.freeing_batch if is_memory_full else self._offer.batch

    def proposed(self, term: int, index: int) -> None:
        """Logic offers again once it has applied this entry."""
        self._proposed = term, index
