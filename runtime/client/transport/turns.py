"""How the threads of a blocking client take turns. No thread waits past its own deadline."""

import threading
import time
from collections.abc import Callable
from math import inf
from typing import NoReturn, TypeVar

T = TypeVar("T")
U = TypeVar("U")

HOLD_S = 0.05
"""How long a thread blocks before it checks for a closed client, or for other waiting threads."""


def _never() -> bool:
    """Return False. As the default of `before_waiting`, whose result is ignored, it does
    nothing."""
    return False


def _unreachable() -> NoReturn:
    raise AssertionError("a turn without a deadline always comes")


class Turns:
    """A re-entrant lock that is taken with a deadline."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # Looked up now, since gevent and eventlet replace it.

    def run(
        self,
        action: Callable[[], T],
        deadline: float = inf,
        otherwise: Callable[[], U] = _unreachable,
        is_done: Callable[[], bool] = _never,
        before_waiting: Callable[[], object] = _never,
    ) -> T | U:
        """Call `action` in this thread's turn. If the deadline comes first, or `is_done` says that
        the turn is no longer needed, call `otherwise` without the lock. `before_waiting` is called
        once if it is another thread's turn."""
        lock = self._lock
        # The lock is taken inside the `try`, since a signal handler may raise as soon as it is
        # held.
        try:
            is_held = lock.acquire(False)
            if not is_held:
                before_waiting()
            while not is_held:
                left_s = deadline - time.monotonic()
                if left_s <= 0 or is_done():
                    return otherwise()
                is_held = lock.acquire(True, min(left_s, HOLD_S))
            return action()
        finally:
            try:
                lock.release()
            except RuntimeError:
                pass  # The lock was never held.
