"""Stops processes with SIGSTOP, and returns only once they have stopped.

The signal takes effect when one of the process's threads next runs. Until then, its other threads go
on, and a later SIGTERM overtakes it.
"""

import contextlib
import os
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from processes.replica import wait_until

HALTED_STATES = "TtZX"
"""Stopped, held by a tracer, or ended."""


def pause(*pids: int) -> None:
    """Signal them in this order, and wait until no thread of theirs runs."""
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    wait_until_paused(*pids)


def wait_until_paused(*pids: int) -> None:
    """Wait for processes that have been sent SIGSTOP. One that has ended counts as paused."""
    for pid in pids:
        wait_until(partial(is_paused, pid), f"process {pid} has stopped")


def is_paused(pid: int) -> bool:
    """Whether none of its threads can run."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return all(map(_is_halted, Path(f"/proc/{pid}/task").iterdir()))
    return True


def _is_halted(thread: Path) -> bool:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return (thread / "stat").read_text().rpartition(")")[2].split()[0] in HALTED_STATES
    return True


@contextlib.contextmanager
def paused(*pids: int) -> Iterator[None]:
    """Pause them during the block."""
    try:
        pause(*pids)
        yield
    finally:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):  # That would hide the block's own error.
                os.kill(pid, signal.SIGCONT)
