"""Applies commands to a state machine in this process, and measures their CPU time."""

import statistics
import time
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any

from ....actors.protocol.slot_layout import EntryKind, pack_command, padded
from ....actors.testing import SESSION, Folded

ENTRY_COMMANDS = 250
Request = tuple[str, object]
"""An actor's key, and the command for it."""


class Driver:
    """Applies commands to an app's machine in full entries, as a loaded replica does."""

    def __init__(self, app: Any) -> None:
        self.fold = Folded(app, strict=False)
        state = self.fold.machine.state
        if hasattr(state, "uuid_key"):  # The release under --baseline may lack it.
            state.uuid_key = bytes(32)  # Replicas have a key, which makes UUIDs cost more.
        self._request = 0

    def apply(self, requests: Iterable[Request]) -> float:
        """Apply one entry; returns the nanoseconds per command."""
        slots = [self._slot(key.encode(), command) for key, command in requests]
        fold, entry = self.fold, b"".join(slots)
        index, started_ns = fold.machine.state.index + 1, time.thread_time_ns()
        fold.machine.apply_entry(index, fold.time_ns, EntryKind.COMMANDS, entry)
        elapsed_ns = time.thread_time_ns() - started_ns
        assert not fold.machine.failures.counts, "a command of the benchmark failed"
        return elapsed_ns / len(slots)

    def apply_all(self, requests: Iterator[Request]) -> float:
        """Apply any number of commands; returns the nanoseconds of the slowest entry."""
        slowest_ns = 0.0
        while batch := list(islice(requests, ENTRY_COMMANDS)):
            slowest_ns = max(slowest_ns, self.apply(batch) * len(batch))
        return slowest_ns

    def _slot(self, key: bytes, command: object) -> bytes:
        id, body = self.fold.app.encode(command)
        self._request += 1
        return padded(pack_command(id, SESSION, self._request, 1, key, body))


def compare(commands: int, **variants: tuple[Driver, Callable[[], Request]]) -> dict[str, float]:
    """Return the median nanoseconds per command of each variant. A variant is a driver with the
    function that makes its next request. The variants take turns, an entry at a time."""
    samples: dict[str, list[float]] = {name: [] for name in variants}
    for _ in range(max(1, commands // ENTRY_COMMANDS)):
        for name, (driver, request) in variants.items():
            samples[name].append(driver.apply(request() for _ in range(ENTRY_COMMANDS)))
    return {name: statistics.median(values) for name, values in samples.items()}
