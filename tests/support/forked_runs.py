"""Runs the seeds of a rig in forks, since the apps that a process imports are never freed.

A fork that dies fails the run, where a `multiprocessing.Pool` would wait for its result forever.
"""

import multiprocessing
import signal
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from itertools import batched, islice


class Fork[T]:
    """One process with its seeds. An executor that forks cannot replace its workers, so each has its own."""

    def __init__(self, run: Callable[[int], T], seeds: tuple[int, ...]) -> None:
        self._seeds = seeds
        context = multiprocessing.get_context("fork")
        self._executor = ProcessPoolExecutor(1, context, _exit_on_termination)
        self.future: Future[list[T]] = self._executor.submit(_run_all, run, seeds)

    def outcomes(self) -> list[T]:
        """Raises ChildProcessError if the process has died."""
        try:
            return self.future.result()
        except BrokenProcessPool as error:
            seeds = ",".join(map(str, self._seeds))
            raise ChildProcessError(f"the process with --seeds {seeds} has died") from error

    def end(self) -> None:
        """Interrupt it if it is still at work."""
        if self.future.done():
            self._executor.shutdown()
        else:
            self._executor.terminate_workers()


def _exit_on_termination() -> None:
    """A run has directories to remove."""
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit())


def _run_all[T](run: Callable[[int], T], seeds: tuple[int, ...]) -> list[T]:
    return [*map(run, seeds)]


def run_in_forks[T](
    run: Callable[[int], T], seeds: Iterable[int], jobs: int = 1, seeds_per_fork: int = 1
) -> Iterator[T]:
    """The outcomes, in the order of the seeds."""
    batches = batched(seeds, seeds_per_fork, strict=False)
    unreported = deque[Fork[T]]()
    running: dict[Future[list[T]], Fork[T]] = {}
    try:
        while True:
            for batch in islice(batches, jobs - len(running)):
                fork = Fork(run, batch)
                unreported.append(fork)
                running[fork.future] = fork
            if not running:
                return
            for future in wait(running, return_when=FIRST_COMPLETED).done:
                running.pop(future).end()
            while unreported and unreported[0].future not in running:
                yield from unreported.popleft().outcomes()
    finally:
        for fork in running.values():
            fork.end()
