"""Kills one of the four processes if it hangs, so that the supervisor restarts them.

The *supervisor* starts and monitors the replica's processes. *Logic* is the process that applies
committed log entries to the actors. The *gateway* is the process that owns the replica's sockets.

Each process wakes several times a second, even when idle. A process that uses no CPU at all is
therefore stopped or blocked. Three cases are left alone:

    logic in a handler       stalls.py reports it; a restart would only run the command again
    a wait for the disk      it is reported, but a signal cannot end it
    a debugger's breakpoint

The gateway can also hang while it runs: inside one turn of its loop, or by retrying a request that
never fits. Its *heartbeat*, a count of its loop's turns, then stands still while its CPU time
grows. A slow disk, a stuck handler or a client that does not read only make it sleep, and its
heartbeat goes on.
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
from ..replica.running_command import GATEWAY_TURNS, RunningCommand
from ..replica.topology import GATEWAY, LOGIC

UNINTERRUPTIBLE, TRACED = "D", "t"
"""Two states of a process in /proc/PID/stat."""
UNREADY_SHARE = 0.2
"""Readiness fails after this share of `spinning_ms`, so that probes see it before the restart."""


class Process(Protocol):
    """A child of the supervisor."""

    pid: int
    returncode: int | None

    def kill(self) -> None: ...


@define(eq=False)
class Heartbeat:
    """Measures the CPU time that a process has used since its count of turns last changed."""

    _turns: int = field(default=0, init=False)
    _spent_at_beat_ns: int = field(default=0, init=False)

    def poll(self, turns: int, spent_ns: int) -> int:
        """Return the CPU time used since the count last changed. It is 0 until the first turn,
        since importing an app may take long."""
        if turns != self._turns or not turns:
            self._turns = turns
            self._spent_at_beat_ns = spent_ns
        return spent_ns - self._spent_at_beat_ns


@define(eq=False)
class Watchdog:
    """Watches the processes of one generation."""

    running: RunningCommand
    warn: Callable[[str], None]
    hung_ms: int
    spinning_ms: int
    gateway_spins: bool = field(default=False, init=False)
    """Whether the gateway has spun for so long that the replica is not ready."""
    _heartbeat: Heartbeat = field(factory=Heartbeat, init=False)
    _idleness: defaultdict[str, Idleness] = field(factory=lambda: defaultdict(Idleness), init=False)

    def poll(self, processes: Mapping[str, Process]) -> None:
        """Check each process, and kill any that hangs. Call this several times a second."""
        now_ns = time.monotonic_ns()
        for name, process in processes.items():
            if process.returncode is not None or (name == LOGIC and self.running.running()):
                self._idleness.pop(name, None)
                continue
            with contextlib.suppress(OSError):  # The process may have just exited.
                spent_ns = cpu_time_ns(process.pid)
                if name == GATEWAY:
                    self._check_heartbeat(process, spent_ns)
                idle_ns = self._idleness[name].poll(now_ns, spent_ns)
                if idle_ns >= self.hung_ms * NS_PER_MS:
                    del self._idleness[name]
                    self._act(name, process)

    def _check_heartbeat(self, gateway: Process, spent_ns: int) -> None:
        spun_ms = self._heartbeat.poll(self.running.words[GATEWAY_TURNS], spent_ns) // NS_PER_MS
        self.gateway_spins = spun_ms >= self.spinning_ms * UNREADY_SHARE
        if spun_ms >= self.spinning_ms:
            self.warn(
                f"The gateway process has run for {self.spinning_ms / 1e3:g} s without serving, "
                "and is killed. This is a bug in leftfold: please report it."
            )
            gateway.kill()

    def _act(self, name: str, process: Process) -> None:
        """Deal with a process that has used no CPU for `hung_ms`, according to its state in the
        kernel."""
        state = Path(f"/proc/{process.pid}/stat").read_bytes().rpartition(b") ")[2][:1].decode()
        hangs = f"The {name} process has not run for {self.hung_ms / 1e3:g} s"
        if state == UNINTERRUPTIBLE:
            self.warn(f"{hangs}, and is waiting in the kernel: check the disk, and `dmesg`.")
        elif state != TRACED:
            self.warn(f"{hangs}, and is killed.")
            process.kill()
