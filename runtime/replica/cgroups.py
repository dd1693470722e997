"""The CPU and memory limits that cgroups of version 1 or 2 put on this process, and what counts
toward them.

A limit may be at any level: a container sees its own at the top, and systemd sets it on a service or
on a slice above that.

`membership` is always the text of /proc/PID/cgroup, and `cgroups` the directory at which the groups
are mounted.
"""

import contextlib
import math
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")


def own_membership() -> str:
    """Return the content of /proc/self/cgroup, or an empty string if the kernel has no cgroups."""
    with contextlib.suppress(OSError):
        return Path("/proc/self/cgroup").read_text()
    return ""


def _levels(controller: str, membership: str, cgroups: Path) -> Iterator[Path]:
    """Yield the directories of a process's groups and of their parents, of which some may not
    exist."""
    for line in membership.splitlines():
        # Version 1 has a line and a directory for each controller. Version 2 names no controllers.
        _, controllers, path = line.split(":", 2)
        if controllers and controller not in controllers.split(","):
            continue
        root = cgroups / controller if controllers else cgroups
        group = Path(path.lstrip("/"))
        for level in (group, *group.parents):
            yield root / level


def memory_limits(membership: str, cgroups: Path) -> Iterator[tuple[int, Path]]:
    """Yield the memory limits in bytes, each with its group's directory. `memory.high` counts as a
    limit, since above it the kernel slows a process almost to a halt."""
    for level in _levels("memory", membership, cgroups):
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            # The file holds "max" if there is no limit.
            with contextlib.suppress(OSError, ValueError):
                yield int((level / name).read_text()), level


def held_bytes(group: Path) -> int:
    """Return the memory of a group and its subgroups, without the cached files that the kernel can
    drop."""
    figures = figures_in(group / "memory.stat")
    # The first pair of names is that of version 1, and the second that of version 2.
    names = ("total_rss", "total_shmem") if "total_rss" in figures else ("anon", "shmem")
    return sum(figures.get(name, 0) for name in names)


def available_bytes() -> int:
    """Return how much more memory this process and its children can use."""
    available = re.search(r"MemAvailable: +(\d+) kB", Path("/proc/meminfo").read_text())
    free = int(available[1]) * 1024 if available else sys.maxsize
    for limit, group in memory_limits(own_membership(), CGROUPS):
        free = min(free, max(0, limit - held_bytes(group)))
    return free


def processes_in(group: Path) -> list[str]:
    """Return the ids of the processes in a group and its subgroups."""
    pids: list[str] = []
    for directory, _, _ in os.walk(group):
        with contextlib.suppress(OSError):
            pids += Path(directory, "cgroup.procs").read_text().split()
    return pids


def oom_kills(membership: str, cgroups: Path) -> int:
    """Return how many processes of this group the kernel has killed for lack of memory."""
    for level in _levels("memory", membership, cgroups):
        for name in ("memory.events", "memory.oom_control"):
            if (kills := figures_in(level / name).get("oom_kill")) is not None:
                return kills
    return 0


def figures_in(path: Path) -> dict[str, int]:
    """Read a kernel file that has a name and a number on each line. The result is empty if the file
    is missing."""
    with contextlib.suppress(OSError, ValueError):
        lines = map(str.split, path.read_text().splitlines())
        return {name: int(number) for name, number, *_ in lines}
    return {}


def quota_cores(membership: str, cgroups: Path) -> int:
    """Return the lowest CPU quota in cores, rounded up; sys.maxsize without a quota."""
    return min(map(_quota_at, _levels("cpu", membership, cgroups)), default=sys.maxsize)


def _quota_at(level: Path) -> int:
    # Without a quota, cgroups of version 2 say "max 100000".
    with contextlib.suppress(OSError, ValueError):
        quota_us, period_us = map(int, (level / "cpu.max").read_text().split())
        return math.ceil(quota_us / period_us)
    with contextlib.suppress(OSError, ValueError):
        quota_us = int((level / "cpu.cfs_quota_us").read_text())
        if quota_us > 0:
            return math.ceil(quota_us / int((level / "cpu.cfs_period_us").read_text()))
    return sys.maxsize
