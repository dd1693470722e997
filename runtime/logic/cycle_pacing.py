"""Starts a search for dropped cycles (actors/machine/dropped_cycles.py) when memory calls for one.

A few dropped objects can hold any number of bytes, so counting objects is not enough. A search starts

- when the memory in use has doubled since the last search,
- when it has taken half of the room that was left then, and
- after any entry while memory is nearly full, since a command can drop cycles without allocating.

So a search always begins before the leader refuses commands for lack of memory.

The resident size is cheap to read, but it includes the holes that the last search has left. If it
alone started searches, each would begin a little later than the one before, and the process would grow
without end. So a high resident size only leads to the slower measurement of the memory in use.
"""

from collections.abc import Callable

from attrs import define, field

from ...actors import _native
from ...actors.machine.dropped_cycles import DroppedCycles
from ...shm import monotonic_ns
from ..protocol.memory_slots import MEASURING_TIME_SHARE
from ..replica.config import MIB
from ..replica.memory_use import own_resident_bytes
from ..replica.running_command import LOGIC_BYTES_MAX

GROWTH_BYTES_MIN = 64 * MIB
"""The least growth that is worth a search, while memory has room."""
GROWTH_SHARE_MIN = 100
"""However little room is left, a search waits for a growth of 1/N."""
NEARLY_FULL_SHARE = 0.9
SEARCHING_TIME_SHARE = 10
"""Searches that no growth has caused take at most 1/N of the time."""
MEASURING_PAUSE_NS_MAX = 60_000_000_000


@define(eq=False)
class CyclePacer:
    """The schedule of one logic process's searches. Call its methods between entries."""

    cycles: DroppedCycles
    words: memoryview
    """The words of `RunningCommand`, in which consensus says how large logic may become."""
    measure_reusable_bytes: Callable[[], int]
    """Measures the holes, and tells consensus, which must learn at once what a search has freed."""
    resident_bytes: Callable[[], int] = own_resident_bytes
    clock_ns: Callable[[], int] = monotonic_ns
    _live_bytes: int = field(default=0, init=False)
    """The memory that was in use after the last search."""
    _searched_index: int = field(default=0, init=False)
    """The last entry that was applied before that search began."""
    _searching_ns: int = field(default=0, init=False)
    """How long the slices of the current search have taken."""
    _rest_until_ns: int = field(default=0, init=False)
    _resident_after_slice: int = field(default=0, init=False)
    _measured_resident: int = field(default=0, init=False)
    _measured_at_ns: int = field(default=0, init=False)
    _least_pause_ns: int = field(default=0, init=False)
    """The time between two measurements while the resident size grows."""
    _pause_ns: int = field(default=0, init=False)
    """The time between two measurements while it does not. Each needless one doubles it."""

    def note_start(self) -> None:
        """Count the state that the process has loaded as live, and not as growth."""
        self.cycles.note_start()
        self._live_bytes = self._live_bytes or self.resident_bytes()

    def search_if_grown(self, *, holds_copy: bool) -> None:
        """Start a search if memory has grown enough. A release's copy of the state is no growth."""
        if self.cycles.is_searching or not _native.count_owned():
            return
        due_bytes = self._due_bytes(2 * self._live_bytes if holds_copy else self._live_bytes)
        resident = self.resident_bytes()
        if resident < due_bytes:
            return
        pause_ns = self._least_pause_ns if resident > self._measured_resident else self._pause_ns
        if self.clock_ns() < self._measured_at_ns + pause_ns:
            return
        if self._measure_bytes_in_use() >= due_bytes:
            self.cycles.search()
        else:
            self._pause_ns = min(2 * self._pause_ns + self._least_pause_ns, MEASURING_PAUSE_NS_MAX)

    def search_if_nearly_full(self, applied_index: int) -> None:
        """Start a search if memory is nearly full, and an entry may have dropped cycles."""
        bytes_max = self.words[LOGIC_BYTES_MAX]
        if not bytes_max or self._live_bytes < NEARLY_FULL_SHARE * bytes_max:
            return
        if self.cycles.is_searching or applied_index == self._searched_index:
            return
        if _native.count_owned() and self.clock_ns() >= self._rest_until_ns:
            self.cycles.search()

    def work(self, applied_index: int) -> None:
        """Do a slice of the search, while `cycles.is_searching`."""
        began_ns = self.clock_ns()
        resident = self.resident_bytes()
        if not self._resident_after_slice:
            self._searched_index = applied_index
            self._resident_after_slice = resident
        self.cycles.work(grown_bytes=max(0, resident - self._resident_after_slice))
        self._resident_after_slice = self.resident_bytes()
        self._searching_ns += self.clock_ns() - began_ns
        if not self.cycles.is_searching:
            self._end_search()

    def _end_search(self) -> None:
        self._live_bytes = self._measure_bytes_in_use()
        self._pause_ns = self._least_pause_ns
        rest_ns = SEARCHING_TIME_SHARE * self._searching_ns + self._least_pause_ns
        self._rest_until_ns = self.clock_ns() + rest_ns
        self._searching_ns = self._resident_after_slice = 0

    def _due_bytes(self, live_bytes: int) -> int:
        """Compute the memory in use at which the next search begins."""
        growth_bytes = max(GROWTH_BYTES_MIN, live_bytes)
        if bytes_max := self.words[LOGIC_BYTES_MAX]:
            growth_bytes = min(growth_bytes, (bytes_max - live_bytes) // 2)
        return live_bytes + max(growth_bytes, live_bytes // GROWTH_SHARE_MIN)

    def _measure_bytes_in_use(self) -> int:
        began_ns = self.clock_ns()
        reusable_bytes = self.measure_reusable_bytes()
        self._measured_resident = self.resident_bytes()
        self._measured_at_ns = self.clock_ns()
        self._least_pause_ns = MEASURING_TIME_SHARE * (self._measured_at_ns - began_ns)
        return max(0, self._measured_resident - reusable_bytes)
