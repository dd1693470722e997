"""Decides when a leader proposes the next batch of jobs.

A *job* visits many actors, a batch at a time. The logic process chooses the next batch and sends it
to consensus as an *offer* (runtime/logic/jobs.py). The batch runs once it is in the log, as the
body of a TIME entry, which is an entry without commands. A batch is *in flight* from its proposal
until the logic process (*logic*) has applied it.

A client's command waits for every batch that is ahead of it in the log. So among nearby replicas,
one batch is in flight at a time. Between distant replicas, that rule would leave logic idle for
most of each round trip. There the leader repeats the offer at a steady pace, with as many copies in
flight as one round trip needs. The copies are spaced so that each reaches logic after the previous
one has ended.

Among nearby replicas, fast_path/leader_loop.c proposes most batches, by the same rules.

Followers keep the offer too, for when they come to lead.
"""

from collections import deque

from attrs import define, field

from ..protocol.job_slots import Offer, unpack_offer
from .admission.memory_room import MemoryRoom

NEARBY_NS = 5_000_000
"""Replicas with a shorter round trip count as nearby. Busy replicas on one machine measure a few
ms."""
IN_FLIGHT_MAX = 48
"""The most batches in flight, which is enough for 300,000 visits a second at 70 ms. More would
lengthen the clients' wait when visits suddenly become slow."""
INTERVAL_MIN_NS = 1_400_000
"""The shortest interval between batches. It gives nearer replicas about the same rate as distant
ones, with fewer batches in flight."""
LOGIC_SHARE = 0.8
"""Batches are spaced so that they take this share of logic's time. The rest is for clients."""
UNMEASURED_NS = 6_000_000
"""Memory is measured after this much work of jobs, in which logic can fill only a few megabytes."""


@define(eq=False)
class JobBatches:
    """The latest offer, and the batches of this leader that logic has not applied."""

    is_offered: bool = field(default=False, init=False)
    """Whether logic's latest offer has a batch, so that there is work to propose."""
    wake_ns: int | None = field(default=None, init=False)
    """When the next batch is due, if it waits for nothing but that time."""
    allowance_ns: int = field(default=0, init=False)
    """How much more work may be proposed before memory is measured again."""
    _offer: Offer = field(default=Offer(), init=False)
    _offer_index: int = field(default=0, init=False)
    """The last entry that logic had applied when it made the offer."""
    _term: int = field(default=0, init=False)
    _in_flight: deque[int] = field(factory=deque[int], init=False)
    """The indexes of the batches that were proposed in `_term`, and that the offer does not reflect."""
    _next_ns: int = field(default=0, init=False)
    """The earliest time for the next batch while others are in flight."""

    def take(self, slot: memoryview) -> None:
        """Take a JOBS slot, which a leader's logic sends after each run of entries with a batch."""
        self._offer_index, self._offer = unpack_offer(slot)
        self.is_offered = bool(self._offer.batch)
        self.wake_ns = None
        while self._in_flight and self._in_flight[0] <= self._offer_index:
            self._in_flight.popleft()

    def due(
        self, term: int, now_ns: int, round_trip_ns: int, memory: MemoryRoom, build_index: int
    ) -> bytes:
        """Return the body of the TIME entry to propose now, or b"" if none is due.

        `build_index` is the index of the last entry that may change the app's build.
        """
        self.wake_ns = None
        if term != self._term:  # The batches of an earlier term may never be applied.
            self._term = term
            self._in_flight.clear()
        if not self._in_flight:
            # While commands are refused for lack of memory, run only the jobs that free some.
            return self._offer.freeing_batch if memory.refusal else self._offer.batch
        # A batch is in flight already. Among nearby replicas, that is enough. Near the end of
        # memory (`is_paced`), what each batch has used must be measured before the next is sent.
        if round_trip_ns < NEARBY_NS or memory.refusal or memory.is_paced:
            return b""
        # The offer was sized for the previous build, and the new code may be much slower.
        if self._offer_index < build_index:
            return b""
        on_the_network = round_trip_ns // self._interval_ns(round_trip_ns)
        # Besides those on the network, one batch is being synced and one is being applied.
        needed = on_the_network + 2
        if len(self._in_flight) >= min(needed, self._offer.copies_max, IN_FLIGHT_MAX):
            return b""
        if now_ns < self._next_ns:
            self.wake_ns = self._next_ns
            return b""
        return self._offer.batch

    def awaited_entry(self, term: int, round_trip_ns: int) -> int:
        """Return the index of the batch whose application makes the next one due; 0 if the schedule
        is not that simple. The fast path in C proposes the next batch only in this simple case."""
        if term != self._term or round_trip_ns >= NEARBY_NS or len(self._in_flight) != 1:
            return 0
        return self._in_flight[0]

    def spend_allowance(self) -> bool:
        """Count the work of the batch just proposed, and return whether to measure memory now."""
        self.allowance_ns -= self._offer.time_ns
        if self.allowance_ns > 0:
            return False
        self.allowance_ns = UNMEASURED_NS
        return True

    def pause(self) -> None:
        """Cancel the wake-up for the next batch, because this replica may not propose for now."""
        self.wake_ns = None

    def proposed(self, index: int, now_ns: int, round_trip_ns: int) -> None:
        """Note that the batch which was due has become the entry with this index."""
        self._in_flight.append(index)
        self._next_ns = now_ns + self._interval_ns(round_trip_ns)
        if round_trip_ns >= NEARBY_NS:
            self.wake_ns = self._next_ns

    def _interval_ns(self, round_trip_ns: int) -> int:
        for_logic_ns = round(self._offer.time_ns / LOGIC_SHARE)
        for_even_spacing_ns = round_trip_ns // IN_FLIGHT_MAX
        return max(for_logic_ns, for_even_spacing_ns, INTERVAL_MIN_NS)
