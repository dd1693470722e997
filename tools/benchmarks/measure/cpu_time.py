"""The CPU time of a server that has several processes."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from ....runtime.replica.cpu_time import cpu_time_ns


def process_tree(pid: int) -> Iterator[int]:
    """Yield the pids of a process and of its descendants."""
    yield pid
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # The thread has ended.
            for child in children.read_text().split():
                yield from process_tree(int(child))


def tree_cpu_ns(pid: int) -> int:
    """Return the CPU time of a process and of those of its descendants that still run."""
    total_ns = 0
    for member in process_tree(pid):
        with suppress(OSError):
            total_ns += cpu_time_ns(member)
    return total_ns
