"""Decides when the use of memory calls for a search for *dropped cycles*: garbage with reference
cycles that has dropped out of the state (actors/machine/dropped_cycles.py).

A few dropped objects can hold any number of bytes, so counting objects is not enough. A search starts

- when the memory in use has doubled since the last search,
- when it has taken half of the room that was left then,
- after any entry while memory is nearly full, since a command can drop cycles without allocating, and
- when consensus finds memory full. Commands wait for that search before the leader refuses them
  (runtime/consensus/admission/memory_room.py).

Measuring the memory in use takes time in proportion to the heap, so two cheap signs say when to do
it. One is that the resident size has grown. That sign alone would come too late, since new garbage
first fills the *holes* (the memory that the last search has freed), and each search would begin a
little later than the one before. The other sign is that there are enough new objects, assuming that
they are as large as those that were last measured.
"""

from collections.abc import Callable

from attrs import define, field

from ...actors import _native
from ...actors.machine.dropped_cycles import DroppedCycles
from ...shm import monotonic_ns
from ..replica.config import MIB
from ..replica.running_command import LOGIC_BYTES_MAX

GROWTH_BYTES_MIN = 64 * MIB
"""The least growth that is worth a search, while memory has room."""
GROWTH_SHARE_MIN = 100
"""However little room is left, a search or a measurement waits until memory has grown by 1/N."""
ENOUGH_GROWTH_SHARE = 0.9
"""A search starts once a measurement shows this share of the allowed growth. That saves measuring
again a moment later."""
NEARLY_FULL_SHARE = 0.9
SEARCHING_TIME_SHARE = 10
"""Searches that no growth has caused take at most 1/N of the time."""


@define(eq=False)
class CyclePacer:
    """The schedule of one logic process's searches. Call its methods between entries."""

    cycles: DroppedCycles
    words: memoryview
    """The words of `RunningCommand`, in which consensus says how large logic may become."""
    measure_reusable_bytes: Callable[[bool], int]
    """Measures the holes, and tells consensus, which must learn at once what a search has freed. The
    argument says whether this ends a search that consensus has asked for."""
    resident_bytes: Callable[[], int]
    clock_ns: Callable[[], int] = monotonic_ns
    is_search_awaited: bool = field(default=False, init=False)
    """Whether consensus holds commands back until the search has ended."""
    _live_bytes: int = field(default=0, init=False)
    """The memory that was in use after the last search."""
    _searched_index: int = field(default=0, init=False)
    """The last entry that was applied before that search began."""
    _searching_ns: int = field(default=0, init=False)
    """How long the slices of the current search have taken."""
    _rest_until_ns: int = field(default=0, init=False)
    """Until when nearly full memory alone starts no search."""
    _resident_after_slice: int = field(default=0, init=False)
    """The resident size after the current search's last slice; 0 before its first slice."""
    _measured_resident: int = field(default=0, init=False)
    """The resident size at the last measurement."""
    _live_objects: int = field(default=0, init=False)
    """How many objects the *graphs* had after the last search. These are the actors that share
    objects or hold undeclared values, and `count_owned` counts their objects."""
    _object_bytes: float = field(default=0, init=False)
    """The growth of the memory in use per new object, at the last measurement."""

    def note_start(self) -> None:
        """Count the state that the process has loaded as live, and not as growth."""
        self.cycles.note_start()
        if not self._live_bytes:
            self._live_bytes, self._live_objects = self.resident_bytes(), _native.count_owned()

    def answer(self, *, after_search: bool) -> None:
        """Tell consensus how much memory is reusable, either now or once a new search has ended."""
        if after_search and _native.count_owned():
            self.is_search_awaited = True
            self.cycles.search()
        else:
            self.measure_reusable_bytes(after_search)

    def search_if_grown(self, *, holds_copy: bool) -> None:
        """Start a search if memory has grown enough.

        `holds_copy` means that a release is preparing a second copy of the state, which does not
        count as growth.
        """
        if self.cycles.is_searching or not _native.count_owned():
            return
        base_bytes = 2 * self._live_bytes if holds_copy else self._live_bytes
        growth_bytes = self._allowed_growth_bytes(base_bytes)
        due_bytes, resident = base_bytes + growth_bytes, self.resident_bytes()
        # The memory in use cannot exceed the resident size, so no search can be due yet.
        if resident < due_bytes:
            return
        # Measure only if one of the two cheap signs calls for it.
        new_objects = _native.count_owned() - self._live_objects
        has_grown = resident - self._measured_resident >= resident // GROWTH_SHARE_MIN
        if not has_grown and self._live_bytes + new_objects * self._object_bytes < due_bytes:
            return
        in_use_bytes = self._measure_bytes_in_use()
        if new_objects > 0:
            self._object_bytes = max(0, in_use_bytes - self._live_bytes) / new_objects
        if in_use_bytes >= base_bytes + ENOUGH_GROWTH_SHARE * growth_bytes:
            self.cycles.search()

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
        if not self.cycles.is_searching:
            self._live_bytes = self._measure_bytes_in_use()
            self._live_objects = _native.count_owned()
        ended_ns = self.clock_ns()
        self._searching_ns += ended_ns - began_ns
        if not self.cycles.is_searching:
            self._rest_until_ns = ended_ns + SEARCHING_TIME_SHARE * self._searching_ns
            self._searching_ns = self._resident_after_slice = 0

    def _allowed_growth_bytes(self, live_bytes: int) -> int:
        """Compute by how much the memory in use may grow before the next search."""
        growth_bytes = max(GROWTH_BYTES_MIN, live_bytes)
        if bytes_max := self.words[LOGIC_BYTES_MAX]:
            growth_bytes = min(growth_bytes, (bytes_max - live_bytes) // 2)
        return max(growth_bytes, live_bytes // GROWTH_SHARE_MIN)

    def _measure_bytes_in_use(self) -> int:
        """Measure the memory in use. This is never called during a search."""
        reusable_bytes = self.measure_reusable_bytes(self.is_search_awaited)
        self.is_search_awaited = False
        self._measured_resident = self.resident_bytes()
        return max(0, self._measured_resident - reusable_bytes)
