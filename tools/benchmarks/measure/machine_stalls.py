"""Tells a program's pauses from the pauses of the machine under it.

A hypervisor can hold a core back for a tenth of a second. The guest may not learn of that, and then
charges the time to whichever process was running. This file sees through such a *stall* in two
ways:

- `watching_for_stalls` runs a probe on each core, which sleeps briefly again and again. If a probe
  oversleeps, and not because other processes had its core, then the core was stalled.
- `ticked_cpu_ns` counts a process's CPU time by scheduler ticks, which a stalled core does not get.
"""

import multiprocessing
import os
import time
from collections.abc import Generator, Iterable
from contextlib import ExitStack, contextmanager
from multiprocessing.connection import Connection

from attrs import frozen

from ....runtime.replica.cpu_time import core_wait_ns
from ....shm import die_with_parent

SLEEP_NS = 2_000_000
STALL_NS_MIN = 5_000_000


@frozen
class Stall:
    """One core stood still for `lost_ns`, at some point between these two times."""

    core: int
    began_ns: int
    ended_ns: int
    lost_ns: int

    def lost_between(self, began_ns: int, ended_ns: int) -> int:
        """Return how much of the stall certainly lies between these times."""
        outside_ns = max(0, began_ns - self.began_ns) + max(0, self.ended_ns - ended_ns)
        return max(0, self.lost_ns - outside_ns)


def stalled_ns(stalls: Iterable[Stall], began_ns: int, ended_ns: int) -> int:
    """Return the most time that any one core has lost between these times."""
    lost_ns: dict[int, int] = {}
    for stall in stalls:
        lost_ns[stall.core] = lost_ns.get(stall.core, 0) + stall.lost_between(began_ns, ended_ns)
    return max(lost_ns.values(), default=0)


def ticked_cpu_ns(pid: int) -> int:
    """Return the CPU time of a process without stalls, in steps of a few milliseconds."""
    return time.clock_gettime_ns(~pid << 3)  # The kernel calls this clock CPUCLOCK_PROF.


@contextmanager
def watching_for_stalls() -> Generator[list[Stall]]:
    """Run a probe on each core. The list is filled when the block ends."""
    spawn = multiprocessing.get_context("spawn")
    stalls: list[Stall] = []
    with ExitStack() as stack:
        pipes: list[Connection] = []
        for core in os.sched_getaffinity(0):
            ours, theirs = spawn.Pipe()
            assert isinstance(ours, Connection), "only Windows has another kind"
            probe = spawn.Process(target=_probe, args=(core, theirs, os.getpid()))
            with theirs:
                probe.start()
            stack.callback(probe.join)
            stack.callback(probe.kill)
            pipes.append(stack.enter_context(ours))
            ours.recv()
        yield stalls
        for pipe in pipes:
            pipe.send("stop")
            stalls += pipe.recv()


def _probe(core: int, pipe: Connection, parent: int) -> None:
    die_with_parent(parent)
    os.sched_setaffinity(0, {core})
    stalls: list[Stall] = []
    began_ns, queued_ns = _clocks_ns()
    pipe.send("ready")
    is_over = False
    while not is_over:
        is_over = pipe.poll(SLEEP_NS / 1e9)
        ended_ns, now_queued_ns = _clocks_ns()
        lost_ns = ended_ns - began_ns - SLEEP_NS - (now_queued_ns - queued_ns)
        if lost_ns >= STALL_NS_MIN:
            stalls.append(Stall(core, began_ns, ended_ns, lost_ns))
        began_ns, queued_ns = ended_ns, now_queued_ns
    # A kernel that does not count the waits for a core reports 0. A busy core would then look
    # stalled, so report nothing.
    pipe.send(stalls if queued_ns else [])


def _clocks_ns() -> tuple[int, int]:
    """Return the time, and how long this process has waited for a core until then. The loop repeats
    if the process was preempted between the two readings."""
    while True:
        queued_ns = core_wait_ns(os.getpid())
        now_ns = time.monotonic_ns()
        if core_wait_ns(os.getpid()) == queued_ns:
            return now_ns, queued_ns
