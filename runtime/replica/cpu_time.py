"""Tells from a process's CPU time whether it hangs or is waiting for a core. The process itself
need not cooperate."""

import time
from pathlib import Path

from attrs import define, field

STEP_NS_MAX = 2_000_000_000
"""A longer time between two polls is not counted: the whole machine may have stalled."""


def cpu_time_ns(pid: int) -> int:
    """Return the CPU time of a process. The kernel derives the number of its clock from the process
    id, as clock_getcpuclockid(3) does."""
    return time.clock_gettime_ns(~pid << 3 | 2)


def thread_cpu_time_ns(native_id: int) -> int:
    """Return the CPU time of a thread of this process. Raises OSError if the thread has ended,
    where pthread_getcpuclockid(3) might crash."""
    return time.clock_gettime_ns(~native_id << 3 | 6)


def core_wait_ns(pid: int) -> int:
    """Return how long a process has been ready to run, but had no core, or 0 if the kernel does not
    say."""
    try:
        return int(Path(f"/proc/{pid}/schedstat").read_bytes().split()[1])
    except OSError, IndexError:
        return 0


@define(eq=False)
class Idleness:
    """Measures how long one process has taken to use `progress_ns` of CPU time."""

    progress_ns: int = 1
    _idle_ns: int = field(default=0, init=False)
    _spent_ns: int = field(default=0, init=False)
    _polled_ns: int | None = field(default=None, init=False)

    def poll(self, now_ns: int, spent_ns: int) -> int:
        """Return the time since the process last made progress. `spent_ns` is its CPU time now."""
        if self._polled_ns is None or spent_ns - self._spent_ns >= self.progress_ns:
            self._idle_ns, self._spent_ns = 0, spent_ns
        else:
            self._idle_ns += min(now_ns - self._polled_ns, STEP_NS_MAX)
        self._polled_ns = now_ns
        return self._idle_ns
