"""A fork of the logic process that works on the state as it was, while logic continues.

The child inherits logic's rings, but each ring must have only one producer and one consumer. So the
child uses no ring, opens no file, and closes all descriptors except the standard ones and the ones
that it is given. It dies with logic. If it dies itself, only its work is lost, and logic never
waits for that work. What the forks do is in snapshot_child.py and digest_child.py.

The child leaves the cores to the processes that serve clients: it works for a millisecond, then
sleeps for four times as long as it worked. A low priority alone is not enough. A child that ran
without pausing, at nice 10 or as SCHED_IDLE, kept one of two cores for half a second, and the other
processes queued for the second core: at half of the highest load, clients waited 70 to 110 ms, and
with the pauses 10 to 12 ms. The price: while clients are served, a snapshot takes about five times
as long, and more of the pages that it shares with logic are copied.

If logic itself is idle, before a clean stop or in a quiet hour, the child does not pause. A timer
interrupts its work between two bytecodes, so the code that does the work need not be aware of the
pauses.

A fork can hang, for example on a lock that another thread held. So logic kills a child that uses
next to no CPU for PATIENCE_NS, or far more than the state can need. Both limits double each time,
so that a child that was only slow finishes in the end.
"""

import contextlib
import os
import resource
import signal
import time
import traceback
from collections.abc import Callable, Collection
from types import FrameType
from typing import NoReturn

from attrs import define, field
from setproctitle import setproctitle

from ...actors._native import note_fork
from ...shm import die_with_parent, request_slice
from ..replica.cpu_time import Idleness, cpu_time_ns
from ..replica.out_of_memory import make_expendable

NICENESS = 10
EXIT_DONE, EXIT_BROKEN = range(2)

WORK_S = 0.001
"""Seconds of work between two pauses. A longer call into C lengthens the next pause."""
PAUSE_SHARE = 4
"""A pause lasts this many times as long as the work before it."""
PAUSE_NS_MAX = 50_000_000
IDLE_SHARE = 50
"""Logic counts as idle if it was busy for less than 1/N of the time."""
BLOCKED_NS = 300_000
"""A child that worked less than this between two interrupts is waiting for something."""

PATIENCE_NS = 20_000_000_000
PROGRESS_NS = 50_000_000
"""The CPU time that counts as progress. A loop that only polls uses less."""
BUDGET_NS, BUDGET_NS_PER_MIB = 120_000_000_000, 1_000_000_000
"""The CPU time after which a child is taken to loop forever, given the size of logic."""


@define(eq=False)
class ForkedChild:
    """Starts and watches one child at a time, for logic."""

    title: str
    """The name in the process list."""
    cores: frozenset[int] = field(factory=lambda: frozenset(os.sched_getaffinity(0)))
    """The cores that the child may use; logic itself may be bound to fewer."""
    patience_ns: int = PATIENCE_NS
    pid: int = field(default=0, init=False)
    """The process id of the child, or 0 while there is none."""
    has_hung: bool = field(default=False, init=False)
    """Whether `kill_if_hung` has killed the last child."""
    _hangs: int = field(default=0, init=False)
    """How many children in a row have hung."""
    _idleness: Idleness = field(init=False)
    """Measures for how long the child has used next to no CPU."""
    _kernel_at_fork_ns: int = field(default=0, init=False)

    def begin(
        self,
        work: Callable[[], int],
        kept: Collection[int] = (),
        announce: Callable[[], None] = lambda: None,
    ) -> None:
        """Fork. The child does `work` and exits with the status that it returns, and keeps the
        descriptors `kept`. It waits until logic has called `announce`. Raises OSError."""
        assert not self.pid
        read_end, write_end = os.pipe()

        def work_when_announced() -> int:
            os.read(read_end, 1)  # This read returns when logic closes the pipe.
            os.close(read_end)
            return work()

        self._kernel_at_fork_ns = _kernel_time_ns()
        try:
            pid = os.fork()
            if not pid:
                self._run_child(work_when_announced, {*kept, read_end}, os.getppid())
            self.pid, self.has_hung, self._idleness = pid, False, Idleness(PROGRESS_NS)
            note_fork()
            announce()
        finally:
            os.close(read_end)
            os.close(write_end)

    def own_cpu_ns(self) -> int:
        """Return the CPU time that the child has used. Call this in the child."""
        return time.process_time_ns()

    def copying_ns(self) -> int:
        """Return logic's time in the kernel since the fork. With a large state, most of that goes
        into copying the pages that handlers write to. Call this in logic."""
        return _kernel_time_ns() - self._kernel_at_fork_ns

    def kill_if_hung(self, now_ns: int) -> str:
        """Kill the child if it hangs, and return what it did wrong, or "". Call this regularly."""
        if not self.pid or self.has_hung:
            return ""
        spent_ns = cpu_time_ns(self.pid)
        factor = 1 << self._hangs  # Both limits double with each child that has hung.
        size_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
        if self._idleness.poll(now_ns, spent_ns) >= factor * self.patience_ns:
            fault = f"has made no progress for {factor * self.patience_ns / 1e9:g} s"
        elif spent_ns >= factor * (BUDGET_NS + size_mib * BUDGET_NS_PER_MIB):
            fault = f"has not finished after {spent_ns / 1e9:.0f} s of CPU time"
        else:
            return ""
        self.has_hung = True
        os.kill(self.pid, signal.SIGKILL)
        return fault

    def kill(self) -> None:
        """Kill the child, and wait until `ended` has its status."""
        assert self.pid
        os.kill(self.pid, signal.SIGKILL)
        os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT)

    def ended(self) -> int | None:
        """Return the child's exit status, or minus the signal that ended it. None while it works,
        or if there is no child; so the status is returned once."""
        if not self.pid:
            return None
        pid, status = os.waitpid(self.pid, os.WNOHANG)
        if not pid:
            return None
        self.pid = 0
        self._hangs = self._hangs + 1 if self.has_hung else 0
        return os.waitstatus_to_exitcode(status)

    def _run_child(self, work: Callable[[], int], kept: Collection[int], parent: int) -> NoReturn:
        status = EXIT_BROKEN
        try:
            die_with_parent(parent)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.nice(NICENESS)
            request_slice(0, 0)  # Return to the scheduler's default time slice.
            Throttle(parent).begin()
            with contextlib.suppress(OSError):  # A container's cores may have changed since.
                os.sched_setaffinity(0, self.cores)
            make_expendable()  # If memory runs out, the kernel kills this child first.
            setproctitle(self.title)
            _keep_only(kept)
            status = work()
        except BaseException:  # noqa: BLE001 - any exception is printed, and ends only the child
            traceback.print_exc()
        finally:
            os._exit(status)


def _kernel_time_ns() -> int:
    return round(resource.getrusage(resource.RUSAGE_SELF).ru_stime * 1e9)


def _keep_only(descriptors: Collection[int]) -> None:
    """Close the lock, the supervisor's pipe and whatever else logic has open."""
    # List the open descriptors, since their numbers may go up to a billion.
    for name in os.listdir("/proc/self/fd"):
        if int(name) > 2 and int(name) not in descriptors:
            with contextlib.suppress(OSError):  # The listing's own descriptor is already closed.
                os.close(int(name))


@define(eq=False)
class Throttle:
    """Makes this process pause; call begin() once."""

    logic: int
    """The process id of logic."""
    _resumed_ns: int = field(factory=time.process_time_ns, init=False)
    """This process's CPU time at the end of the last pause."""
    _checked_ns: int = field(factory=time.monotonic_ns, init=False)
    _logic_cpu_ns: int = field(init=False)
    """Logic's CPU time at the last check."""

    def __attrs_post_init__(self) -> None:
        self._logic_cpu_ns = cpu_time_ns(self.logic)

    def begin(self) -> None:
        """Pause regularly from now on."""
        signal.signal(signal.SIGALRM, self._interrupt)
        signal.signal(signal.SIGPROF, self._interrupt)
        signal.setitimer(signal.ITIMER_REAL, WORK_S)

    def due_ns(self) -> int:
        """Return how long to pause for the work since the last pause, or 0 while logic is idle."""
        worked_ns = time.process_time_ns() - self._resumed_ns
        now_ns, logic_cpu_ns = time.monotonic_ns(), cpu_time_ns(self.logic)
        logic_worked_ns = logic_cpu_ns - self._logic_cpu_ns
        is_logic_busy = logic_worked_ns * IDLE_SHARE > now_ns - self._checked_ns
        self._checked_ns, self._logic_cpu_ns = now_ns, logic_cpu_ns
        return min(PAUSE_SHARE * worked_ns, PAUSE_NS_MAX) if is_logic_busy else 0

    def _interrupt(self, number: int, frame: FrameType | None) -> None:
        is_blocked = time.process_time_ns() - self._resumed_ns < BLOCKED_NS
        time.sleep(self.due_ns() / 1e9)
        self._resumed_ns = time.process_time_ns()
        # A timer of CPU time is coarser, but does not wake a blocked child. That child then uses no
        # CPU, so logic can tell that it hangs.
        signal.setitimer(signal.ITIMER_PROF if is_blocked else signal.ITIMER_REAL, WORK_S)
