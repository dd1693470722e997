"""Reads a replica's directory: the state that its supervisor recorded, and its counters.

Reading them costs the replica nothing, and works after a kill -9 too.
"""

import time
from pathlib import Path

from attrs import frozen

from ...shm import Counters, ShmError, Snapshot

DEFAULT_DIRECTORY = Path("leftfold-data")
FINAL_STATES = ("stopped", "failed", "parked")
"""The states of a replica that exited by itself. A replica that is gone in any other state was
killed.
"""


@frozen
class Sample:
    """All metrics at one moment."""

    at_s: float
    roles: dict[str, Snapshot]


def ring_used_bytes(roles: dict[str, Snapshot], ring: str) -> int:
    """Return how full a ring in shared memory is. If the processes at both of its ends report that,
    prefer the figure of consensus, since the other process may have stalled.
    """
    name = f"{ring}_used_bytes"
    figures = {role: each.counters[name] for role, each in roles.items() if name in each.counters}
    return figures.get("consensus", max(figures.values(), default=0))


def read_counters(directory: Path) -> dict[str, Snapshot]:
    """The metrics of a replica, by process; empty if no process has written any yet."""
    try:
        return Counters.read(directory / "counters")
    except OSError, ShmError:
        return {}


def read_process(directory: Path, role: str) -> Snapshot | None:
    """The metrics of one process, without its histograms, which are slow to copy."""
    try:
        return Counters.read_without_histograms(directory / "counters", role)
    except OSError, ShmError:
        return None


def take_sample(directory: Path) -> Sample:
    """The metrics, with the time at which they were read."""
    return Sample(time.monotonic(), read_counters(directory))


def is_leftfold(pid: int) -> bool:
    """Whether a process with this id exists and is one of leftfold's."""
    try:
        command = Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return False
    return b"leftfold" in command
