"""Steal time: how long a hypervisor kept this virtual machine's cores from running.

A process that is ready waits for that time without any trace in its own metrics, so a benchmark
that lost much of it says little about latency. On a physical machine it is always zero.
"""

from pathlib import Path

from attrs import frozen

STAT = Path("/proc/stat")
_STEAL_COLUMN = 8


@frozen
class CpuTicks:
    """The clock ticks of all cores since boot."""

    stolen: int
    total: int

    @classmethod
    def now(cls) -> CpuTicks:
        """Read the ticks from the kernel."""
        # The columns after steal repeat time that the earlier ones already include.
        ticks = [int(column) for column in STAT.read_text().split()[1 : _STEAL_COLUMN + 1]]
        return cls(ticks[-1], sum(ticks))

    def steal_percent(self) -> float:
        """Return the percentage of the cores' time that was stolen since this reading."""
        now = self.now()
        return 100 * (now.stolen - self.stolen) / max(1, now.total - self.total)
