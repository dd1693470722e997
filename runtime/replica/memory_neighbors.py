"""How much of a limit the replica's *neighbors* take: the other processes of its machine or cgroup,
such as its web server, a worker or another replica.

Under a small limit, the neighbors take more memory than the replica leaves in reserve. If they were
not counted, the kernel would kill the logic process, which holds the state, before a single command
was refused, and again at each replay.

The figure is the kernel's total, less the replica's own memory. It does not rise while an
*expendable* process, which the kernel kills first (out_of_memory.py), holds a copy of the state.
Otherwise a snapshot or a backup could cause commands to be refused.
"""

import contextlib
import mmap
import os
from pathlib import Path

from attrs import define, field

from .cgroups import figures_in, held_bytes, processes_in
from .config import KIB, MIB
from .out_of_memory import is_expendable

PROC = Path("/proc")
HELD_BY_MACHINE = ("AnonPages:", "Shmem:", "SUnreclaim:", "PageTables:", "KernelStack:")
"""The lines of /proc/meminfo that count memory which the kernel cannot simply drop."""
MEASURE_NS, COPY_CHECK_NS = 100_000_000, 1_000_000_000
"""The time between measurements: normally, and while a copy of the state may exist."""
NOISE_BYTES = 2 * MIB
"""A rise up to this size is ignored, since explaining it would take a look at every process."""
COPY_BYTES_MIN = 96 * MIB
"""An expendable process of this size is taken to hold a copy of the state. A smaller one, such as
the process that waits for the next backup, counts as a neighbor."""


@define(eq=False)
class Neighbors:
    """Measures the neighbors under one limit."""

    group: Path | None
    """The directory of the cgroup that has the limit, or None for the machine."""
    _bytes: int = field(default=0, init=False)
    """The neighbors' memory, as last believed."""
    _next_ns: int = field(default=0, init=False)
    """When to measure again."""
    _has_seen_copy: bool = field(default=False, init=False)
    """Whether the last measurement has found a process with a copy of the state."""

    def measure(self, now_ns: int, own_bytes: int) -> int:
        """Return how many bytes the neighbors take, if the replica takes `own_bytes`."""
        if now_ns < self._next_ns:
            return self._bytes
        self._next_ns = now_ns + MEASURE_NS
        found_bytes = max(0, self._total_bytes() - own_bytes)
        saw_copy_last_time = self._has_seen_copy
        self._has_seen_copy = False
        # A fall is believed at once. A rise is believed only if no copy of the state explains it.
        if found_bytes <= self._bytes + NOISE_BYTES:
            self._bytes = min(self._bytes, found_bytes)
            return self._bytes
        self._has_seen_copy = any(map(_holds_copy, self._processes()))
        # A process that has just exited may not have returned its memory yet.
        if self._has_seen_copy or saw_copy_last_time:
            self._next_ns = now_ns + COPY_CHECK_NS
        else:
            self._bytes = found_bytes
        return self._bytes

    def _total_bytes(self) -> int:
        if self.group is not None:
            return held_bytes(self.group)
        kib = figures_in(PROC / "meminfo")
        return KIB * (sum(kib.get(name, 0) for name in HELD_BY_MACHINE) - kib.get("SwapFree:", 0))

    def _processes(self) -> list[str]:
        if self.group is not None:
            return processes_in(self.group)
        return [name for name in os.listdir(PROC) if name.isdecimal()]


def _holds_copy(pid: str) -> bool:
    with contextlib.suppress(OSError, ValueError):  # The process may have exited.
        if is_expendable(pid):
            _, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_bytes().split())
            return (resident - shared) * mmap.PAGESIZE >= COPY_BYTES_MIN
    return False
