"""Lets pytest's workers run one real cluster at a time.

A cluster has fifteen processes. Several at once would starve each other, and every other test.
conftest.py ends the turn after each test. It also puts the tests that may take a turn first, so that
one worker begins with them, and the others have work that needs no lock.
"""

import inspect
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from types import CodeType
from typing import IO, TYPE_CHECKING

from paths import TESTS

if TYPE_CHECKING:
    import pytest  # The programs that tests start would take long to import it.

LOCK_VARIABLE = "LEFTFOLD_CLUSTER_LOCK"
"""The path of the lock, which the programs that tests start inherit. Unset without workers."""


class Turns:
    """A lock that the workers of one run share."""

    def __init__(self) -> None:
        self._held: IO[bytes] | None = None

    def wait(self) -> None:
        """Call this before starting a cluster. The wait does not count toward the test's timeout."""
        if LOCK_VARIABLE not in os.environ or self._held is not None:
            return
        import fcntl  # Windows, where some tests run too, lacks it.

        left_s, _ = signal.setitimer(signal.ITIMER_REAL, 0)
        lock = Path(os.environ[LOCK_VARIABLE])
        self._held = lock.open("wb")
        fcntl.lockf(self._held, fcntl.LOCK_EX)  # Unlike with `flock`, no fork inherits it.
        signal.setitimer(signal.ITIMER_REAL, left_s)

    def end(self) -> None:
        if self._held is not None:
            self._held.close()
            self._held = None


CLUSTER_TURNS = Turns()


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
