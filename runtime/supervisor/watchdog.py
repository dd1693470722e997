"""Kills one of the four processes if it hangs, so that the supervisor restarts them.

Each of them wakes several times a second, even when idle. One that uses no CPU at all is therefore
stopped or blocked. Three cases are left alone:

    logic in a handler       stalls.py reports it; a restart would only run the command again
    a wait for the disk      it is reported, but a signal cannot end it
    a debugger's breakpoint
"""

import contextlib
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Protocol

from attrs import define, field

from ..replica.config import NS_PER_MS
from ..replica.cpu_time import Idleness, cpu_time_ns
from ..replica.running_command import RunningCommand
from ..replica.topology import LOGIC

UNINTERRUPTIBLE, TRACED = "D", "t"


class Process(Protocol):
    """A child of the supervisor."""

    pid: int
    returncode: int | None

    def kill(self) -> None: ...


@define(eq=False)
class Watchdog:
    """Watches the processes of one generation."""

    running: RunningCommand
    warn: Callable[[str], None]
    hung_ms: int
    _idleness: defaultdict[str, Idleness] = field(factory=lambda: defaultdict(Idleness), init=False)

    def poll(self, processes: Mapping[str, Process]) -> None:
        """Call this several times a second."""
        now_ns = time.monotonic_ns()
        for name, process in processes.items():
            if process.returncode is not None or (name == LOGIC and self.running.running()):
                self._idleness.pop(name, None)
                continue
            with contextlib.suppress(OSError):  # It has just exited.
                idle_ns = self._idleness[name].poll(now_ns, cpu_time_ns(process.pid))
                if idle_ns >= self.hung_ms * NS_PER_MS:
                    del self._idleness[name]
                    self._act(name, process)

    def _act(self, name: str, process: Process) -> None:
        state = Path(f"/proc/{process.pid}/stat").read_bytes().rpartition(b") ")[2][:1].decode()
        hangs = f"The {name} process has not run for {self.hung_ms / 1e3:g} s"
        if state == UNINTERRUPTIBLE:
            self.warn(f"{hangs}, and is waiting in the kernel: check the disk, and `dmesg`.")
        elif state != TRACED:
            self.warn(f"{hangs}, and is killed.")
            process.kill()
