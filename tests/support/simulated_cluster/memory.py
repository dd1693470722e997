"""A stand-in for the kernel's figures of a replica's memory. All decisions about them are real."""

from leftfold.runtime.replica.memory_use import GIB, Usage
from leftfold.runtime.replica.running_command import PID

ROOMY, SHORT, FULL, EXHAUSTED = 10, 75, 92, 99
"""Percentages of the limit. Commands are refused from FULL on, and timers wait at EXHAUSTED."""


class SimulatedMemory:
    """Nothing is measured until a test sets `used_percent`."""

    def __init__(self):
        self.used_percent = None

    def attach(self, room):
        """Replace the gauge of a `MemoryRoom`, and keep it from asking logic about the real heap."""
        if self.used_percent is not None:
            room.gauge = room.apply = self
            room.running.words[PID] = 1

    def refresh(self, _logic):
        pass

    def read(self, _logic):
        used_bytes = GIB * self.used_percent // 100
        return Usage(used_bytes, used_bytes, GIB, "the simulator")

    def write(self, _question):
        return False


def use_memory(cluster, percent):
    """All replicas hold the same state."""
    for replica in cluster:
        replica.memory.used_percent = percent
