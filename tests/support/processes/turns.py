"""Limits how many real clusters pytest's workers run at once: one for every two cores.

A cluster has fifteen processes. More clusters would starve each other, and every other test.
conftest.py ends the turn after each test. It also orders the tests so that one worker for each turn
begins with those that may take one, and the other workers have tests that need no turn.
"""

import inspect
import os
import signal
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from types import CodeType
from typing import IO, TYPE_CHECKING

from paths import TESTS

if TYPE_CHECKING:
    import pytest  # The programs that tests start would take long to import it.

LOCK_VARIABLE = "LEFTFOLD_CLUSTER_LOCK"
"""The path of the lock, which the programs that tests start inherit. Unset without workers."""
CORES_PER_CLUSTER = 2
POLL_S = 0.05


def clusters_at_once() -> int:
    has_affinity = hasattr(os, "sched_getaffinity")
    cores = len(os.sched_getaffinity(0)) if has_affinity else os.cpu_count() or 1
    return max(1, cores // CORES_PER_CLUSTER)


class Turns:
    """A semaphore that the workers of one run share. Each turn is a lock on one byte of a file."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.waited_s = 0.0
        """The time spent waiting, until run_report.py takes it off a test's duration."""
        self._held: IO[bytes] | None = None

    def wait(self) -> None:
        """Call this before starting a cluster. The wait does not count toward the test's timeout."""
        if LOCK_VARIABLE not in os.environ or self._held is not None:
            return
        left_s, _ = signal.setitimer(signal.ITIMER_REAL, 0)
        began_s = time.monotonic()
        while not self.try_to_begin():
            time.sleep(POLL_S)  # The kernel can wait for one lock, but not for any of several.
        self.waited_s += time.monotonic() - began_s
        signal.setitimer(signal.ITIMER_REAL, left_s)

    def try_to_begin(self) -> bool:
        """Take a turn, unless other processes have them all."""
        import fcntl  # Windows, where some tests run too, lacks it.

        path = Path(os.environ[LOCK_VARIABLE])
        lock = path.open("wb")
        for byte in range(self.count):
            try:
                # Unlike with `flock`, no fork inherits it.
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, byte)
            except BlockingIOError:
                continue
            self._held = lock
            return True
        lock.close()
        return False

    def end(self) -> None:
        if self._held is not None:
            self._held.close()
            self._held = None


CLUSTER_TURNS = Turns(clusters_at_once())


def in_starting_order(clusters: list, others: list, turns: int, workers: int) -> list:
    """Order the tests for xdist, which begins by giving each worker an equal, consecutive share.
    Each of the first `turns` shares begins with a part of `clusters`."""
    turns = min(turns, workers)
    share = (len(clusters) + len(others)) // workers
    ordered, remaining = [], iter(others)
    for turn in range(turns):
        ordered += clusters[len(clusters) * turn // turns : len(clusters) * (turn + 1) // turns]
        ordered += islice(remaining, max(0, share * (turn + 1) - len(ordered)))
    return [*ordered, *remaining]


def starts_a_cluster(item: "pytest.Function") -> bool:
    fixtures = (getattr(item.module, name, None) for name in item.fixturenames)
    return may_take_a_turn(item.function, *map(inspect.unwrap, fixtures))


def may_take_a_turn(*starts: object) -> bool:
    """Whether these functions reach CLUSTER_TURNS through the globals of the tests' own code. A
    wrong answer only costs time."""
    pending, seen = list(starts), set()
    while pending:
        if (value := pending.pop()) is CLUSTER_TURNS:
            return True
        if id(value) in seen:
            continue
        seen.add(id(value))
        if inspect.isclass(value):
            pending += (vars(base).get("__init__") for base in inspect.getmro(value))
        elif inspect.isfunction(value):
            pending.append(getattr(value, "__wrapped__", None))
            if value.__code__.co_filename.startswith(str(TESTS)):
                pending += map(value.__globals__.get, _names_in(value.__code__))
    return False


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
