"""A stand-in for the kernel's figures of a replica's memory. All decisions about them are real."""

from leftfold.runtime.protocol.memory_slots import ASK_MEMORY_AFTER_SEARCH
from leftfold.runtime.replica.memory_use import GIB, Usage
from leftfold.runtime.replica.running_command import PID

ROOMY, SHORT, FULL, EXHAUSTED = 10, 75, 92, 99
"""Percentages of the limit. Commands are refused from FULL on, and timers wait at EXHAUSTED."""


class SimulatedMemory:
    """Nothing is measured until a test sets `used_percent`."""

    def __init__(self):
        self.used_percent = self._room = None
        self._is_searching = False

    def attach(self, room):
        """Replace the gauge of a `MemoryRoom`, and keep it from asking logic about the real heap."""
        if self.used_percent is not None:
            room.gauge = room.apply = self
            self._room = room
            room.running.words[PID] = 1

    def refresh(self, _logic):
        pass

    def read(self, _logic):
        if self._is_searching:  # The search for dropped cycles frees nothing.
            self._is_searching = False
            self._room.measured(0, 0, is_after_search=True)
        used_bytes = GIB * self.used_percent // 100
        return Usage(used_bytes, used_bytes, GIB, "the simulator")

    def write(self, question):
        self._is_searching |= question == ASK_MEMORY_AFTER_SEARCH
        return question == ASK_MEMORY_AFTER_SEARCH


def use_memory(cluster, percent):
    """All replicas hold the same state."""
    for replica in cluster:
        replica.memory.used_percent = percent
