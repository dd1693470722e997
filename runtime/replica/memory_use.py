"""How much memory a replica uses, and how much it may. It only reads the kernel's figures.

*Logic* is the process that holds the state. The five processes are the replica's four and their
supervisor. runtime/consensus/admission/memory_room.py decides by these figures when to refuse
commands.

Several limits can apply, each to a figure of its own, and the one with the least room counts:

    --memory-max-gib or else the machine, and the cgroup    the resident memory of all five processes
    ulimit -d                                               logic's data
    ulimit -v                                               logic's address space

If the limit of the machine or the cgroup is small, the other processes under it count as well
(memory_neighbors.py). The forks that hold a copy of the state never count: a snapshot or a backup
must not get commands refused.

`MemoryGauge.refresh` reads the limits and the smaller processes, which change slowly. `read` adds
logic's current size.
"""

import contextlib
import mmap
import os
import re
import resource
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from attrs import define, field

from .cgroups import CGROUPS, memory_limits, own_membership
from .config import KIB, MIB
from .memory_neighbors import Neighbors

GIB = 1024 * MIB
SMALL_LIMIT_BYTES = 4 * GIB
SHARING_REFRESHES, ROOMY_SHARING_REFRESHES = 30, 600
"""After how many refreshes the shared memory is measured again, under a small and under a large
limit. The processes share the memory of their imports, and finding out how much takes
milliseconds."""
PRIVATE = re.compile(rb"^Private_Dirty: +(\d+) kB", re.MULTILINE)


class Usage(NamedTuple):
    """The memory in use under one limit."""

    used_bytes: int
    logic_bytes: int
    """Logic's part of `used_bytes`, which is mostly the state."""
    limit_bytes: int
    source: str
    """What sets the limit."""


class Sizes(NamedTuple):
    """The sizes of one process, in bytes."""

    resident: int
    """The resident memory, without mapped files and shared memory."""
    data: int
    address_space: int


class _SharedLimit(NamedTuple):
    """A limit that the replica shares with other processes."""

    limit_bytes: int
    source: str
    neighbors: Neighbors
    """The gauge of those other processes."""


def sizes_of(pid: int | str) -> Sizes:
    """Read a process's memory sizes. Raises OSError if the process is gone."""
    with open(f"/proc/{pid}/statm", "rb", buffering=0) as file:
        size, resident, shared, _, _, data, _ = (
            int(n) * mmap.PAGESIZE for n in file.read().split()
        )
    return Sizes(resident - shared, data, size)


def own_resident_bytes() -> int:
    """Return the resident size of this process."""
    return sizes_of("self").resident


def shared_bytes_of(pid: int | str) -> int:
    """Return how much of a process's resident memory it shares with others. Raises OSError."""
    private = PRIVATE.search(Path(f"/proc/{pid}/smaps_rollup").read_bytes())
    return max(0, sizes_of(pid).resident - int(private[1]) * KIB) if private else 0


def _total(measure: Callable[[str], int], pids: set[str]) -> int:
    total = 0
    for pid in pids:
        with contextlib.suppress(OSError):  # The process may have exited.
            total += measure(pid)
    return total


@define(eq=False)
class MemoryGauge:
    """Measures the replica from one of its four processes."""

    configured_bytes: int
    """--memory-max-gib, or 0."""
    ring_bytes: int
    """The size of all rings, the queues in shared memory between the processes."""
    _others_bytes: int = field(default=0, init=False)
    """The memory of the processes other than logic, including the rings."""
    _shared_bytes: int = field(default=0, init=False)
    """The part of those processes' resident memory that they share with others, which is subtracted
    so that it does not count once for each."""
    _refreshes: int = field(default=0, init=False)
    _resident_limit: tuple[int, str] = field(default=(0, ""), init=False)
    """The lowest limit on resident memory, and what sets it."""
    _shared_limit: _SharedLimit | None = field(default=None, init=False)
    """The limit of the machine or the cgroup. It is None unless that limit is small."""
    _rlimits: tuple[int, int] = field(default=(-1, -1), init=False)
    """Logic's limits on its data and its address space; negative for no limit."""

    def refresh(self, logic: int) -> None:
        """Read what changes slowly: the limits, which an operator may raise at any time, and the
        other processes. `logic` is that process's id. Raises OSError if it is gone."""
        self._read_limits()
        data_limit, _ = resource.prlimit(logic, resource.RLIMIT_DATA)
        address_space_limit, _ = resource.prlimit(logic, resource.RLIMIT_AS)
        self._rlimits = data_limit, address_space_limit

        # Collect the ids of the replica's processes, apart from logic.
        supervisor = os.getppid()
        pids = {str(os.getpid()), str(supervisor)}
        with contextlib.suppress(OSError):
            pids.update(Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split())
        pids.discard(str(logic))

        resident_limit_bytes, _ = self._resident_limit
        is_small = resident_limit_bytes < SMALL_LIMIT_BYTES
        sharing_period = SHARING_REFRESHES if is_small else ROOMY_SHARING_REFRESHES
        if self._refreshes % sharing_period == 0:
            self._shared_bytes = _total(shared_bytes_of, pids)
        self._refreshes += 1
        resident = _total(lambda pid: sizes_of(pid).resident, pids)
        self._others_bytes = self.ring_bytes + max(0, resident - self._shared_bytes)

    def _read_limits(self) -> None:
        """Update `_resident_limit` and `_shared_limit`."""
        # Each limit comes with the directory of its cgroup, or with None for the machine.
        limits: list[tuple[int, Path | None]] = [*memory_limits(own_membership(), CGROUPS)]
        if not self.configured_bytes:
            limits.append((os.sysconf("SC_PHYS_PAGES") * mmap.PAGESIZE, None))
        limit, group = min(limits, key=lambda pair: pair[0], default=(sys.maxsize, None))
        source = "the machine's memory" if group is None else "the cgroup's limit"
        configured = self.configured_bytes or sys.maxsize, "--memory-max-gib"
        self._resident_limit = min((limit, source), configured)
        if limit >= SMALL_LIMIT_BYTES:
            self._shared_limit = None
        elif self._shared_limit and self._shared_limit.neighbors.group == group:
            # Keep the gauge, since it remembers its earlier measurements.
            self._shared_limit = _SharedLimit(limit, source, self._shared_limit.neighbors)
        else:
            self._shared_limit = _SharedLimit(limit, source, Neighbors(group))

    def read(self, logic: int) -> Usage:
        """Return the usage under the limit with the least room. Call `refresh` first. Raises
        OSError if logic is gone."""
        resident, data, address_space = sizes_of(logic)
        replica_bytes = resident + self._others_bytes
        data_limit, address_space_limit = self._rlimits
        usages = [
            Usage(replica_bytes, resident, *self._resident_limit),
            Usage(data, resident, data_limit, "ulimit -d"),
            Usage(address_space, resident, address_space_limit, "ulimit -v"),
        ]
        if self._shared_limit:
            limit, source, neighbors = self._shared_limit
            neighbor_bytes = neighbors.measure(time.monotonic_ns(), replica_bytes)
            if neighbor_bytes >= MIB:
                source += f", including {neighbor_bytes // MIB:,} MiB of other processes"
                usages.append(Usage(replica_bytes + neighbor_bytes, resident, limit, source))
        limited = (usage for usage in usages if usage.limit_bytes > 0)
        return min(limited, key=lambda usage: usage.limit_bytes - usage.used_bytes)


def usage_text(used_bytes: int, limit_bytes: int) -> str:
    """Format a use of memory, as in `270 of 300 MiB (90%)`."""
    unit, name, digits = (GIB, "GiB", 1) if used_bytes >= GIB else (MIB, "MiB", 0)
    amounts = f"{used_bytes / unit:,.{digits}f} of {limit_bytes / unit:,.{digits}f} {name}"
    return f"{amounts} ({used_bytes / limit_bytes:.0%})"
