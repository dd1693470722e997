"""The main loop of the consensus, journal and logic processes: work, and sleep when idle.

A *ring* is a queue in shared memory between two of the replica's processes. Each ring has a
producing and a consuming *end*.

An idle process sleeps on its *doorbell* in shared memory, which the other processes ring when they
have written to one of its inputs or made room in one of its outputs.

Each of the three processes implements `Process`. The gateway has a loop of its own, because it
waits for sockets in epoll.
"""

from collections.abc import Callable
from typing import Protocol

from ...shm import Consumer, Producer, Waiter

SLEEP_NS_MAX = 100_000_000
"""The longest sleep, after which Python can run signal handlers. No work depends on this
timeout."""

Ends = tuple[Consumer | Producer, ...]


class Process(Protocol):
    """The interface that the loop needs from a process."""

    def work(self) -> int:
        """Do a limited amount of the work that can be done now. Return 0 if there was none."""
        ...

    @property
    def more(self) -> bool:
        """Whether there may be work that no ring shows. If so, `work` is called again before the
        process waits."""
        ...

    def ends(self) -> Ends:
        """Return the ring ends to wait for. An input is left out while there is no space for its
        data."""
        ...

    def sleep_ns(self) -> int:
        """Return the longest time to wait until `work` must be called again, for example for a
        timer."""
        ...


def run(
    process: Process,
    doorbell: Waiter,
    spin_ns: int,
    stopped: Callable[[], bool],
    run_fast_path: Callable[[], bool] | None = None,
) -> None:
    """Work and wait until `stopped()`.

    `run_fast_path` works and waits in C for as long as it can, and returns whether it did anything.
    """
    while not stopped():
        if not process.work() or not process.more:
            if run_fast_path is not None and run_fast_path():
                continue
            doorbell.wait(process.ends(), spin_ns, min(SLEEP_NS_MAX, process.sleep_ns()))
