"""Lets pytest's workers run one real cluster at a time.

A cluster has fifteen processes. Several at once would starve each other, and every other test.
conftest.py ends the turn after each test.
"""

import signal
from pathlib import Path
from typing import IO


class Turns:
    """A lock that the workers of one run share."""

    def __init__(self) -> None:
        self.folder: Path | None = None
        """Where the lock is; None if this process runs all tests."""
        self._held: IO[bytes] | None = None

    def wait(self) -> None:
        """Call this before starting a cluster. The wait does not count toward the test's timeout."""
        if self.folder is None or self._held is not None:
            return
        import fcntl  # Windows, where some tests run too, lacks it.

        left_s, _ = signal.setitimer(signal.ITIMER_REAL, 0)
        self._held = (self.folder / "cluster.lock").open("wb")
        fcntl.lockf(self._held, fcntl.LOCK_EX)  # Unlike with `flock`, no fork inherits it.
        signal.setitimer(signal.ITIMER_REAL, left_s)

    def end(self) -> None:
        if self._held is not None:
            self._held.close()
            self._held = None


CLUSTER_TURNS = Turns()
