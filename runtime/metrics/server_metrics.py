"""The metrics of one web process or FIX acceptor, in a file of its replica's directory.

Each such *server* has a counters file of its own, such as `web-1.counters`. It cannot use the
replica's file, because it keeps running when the replica's own processes and their file are
replaced. A process that replaces another continues its counts.

Guarantees: a file has one writer. A server that has no replica, or cannot write the file, serves all
the same. Nothing in a file comes from a request: no user, key or path.
"""

import os
from contextlib import suppress
from pathlib import Path
from time import monotonic_ns
from typing import Literal, Self, get_args

from attrs import frozen

from ...shm import Counters, Schema, ShmError, Snapshot
from ..replica.identity import IDENTITY_NAME

Outcome = Literal["ok", "rejected", "refused", "failed", "abandoned"]
"""How a request has ended. It is *rejected* for what it asks, and *refused* for lack of room, so that
a retry may succeed. It is *abandoned* if its connection ends before the answer."""
OUTCOMES: tuple[Outcome, ...] = get_args(Outcome)
REQUEST_NS = "request_ns"
SCHEMA = Schema(
    counters=("pid", "started_ticks", "is_listening", "restarts", *OUTCOMES),
    histograms=(REQUEST_NS,),
)
FIX = "fix"
SUFFIX = ".counters"
ROLE = "server"
START_TIME_FIELD = 19
"""The position of the start time in /proc/PID/stat, counted from the state field."""


def web_process_name(number: int) -> str:
    """Return the name of one of a web server's processes, which count from 1."""
    return f"web-{number}"


class ServerMetrics:
    """What a server records."""

    def __init__(self, counters: Counters | None = None) -> None:
        """Record into `counters`, or else into private memory that no other process can read."""
        counters = counters or Counters.private(SCHEMA)
        self._counters = counters.counters
        self._words = {outcome: counters.counters[outcome].word for outcome in OUTCOMES}
        self._request_ns = counters.histograms[REQUEST_NS]

    @classmethod
    def reporting_to(cls, directory: Path | None, name: str) -> Self:
        """Open the metrics of this process, under `name` among the servers of the replica in
        `directory`. If that is not possible, return private metrics."""
        # Write only into a directory that is already a replica's, since a new replica refuses a
        # directory that is not empty.
        if directory is not None and (directory / IDENTITY_NAME).exists():
            with suppress(OSError, ShmError):
                return cls(_take_over(directory / f"{name}{SUFFIX}"))
        return cls()

    def listening(self) -> None:
        """Record that the server has started. Until now, its CPU time went into imports."""
        self._counters["is_listening"].set(1)

    def answered(self, outcome: Outcome, read_ns: int) -> None:
        """Record that the answer to a request is being written. `read_ns` is when the request was
        read, by the monotonic clock."""
        self._request_ns.record(monotonic_ns() - read_ns)
        self._words[outcome][0] += 1  # `Counter.add` would cost each request another call.

    def answered_together(self, outcome: Outcome, read_ns: int, count: int) -> None:
        """Record the answers to `count` requests that were read at the same time."""
        self._request_ns.record_n(monotonic_ns() - read_ns, count)
        self._words[outcome][0] += count

    def abandoned(self, count: int = 1) -> None:
        """Count requests that will get no answer."""
        self._counters["abandoned"].add(count)


@frozen
class ServerReading:
    """The metrics of one server's process, as a tool sees them."""

    snapshot: Snapshot
    is_running: bool


def read_servers(directory: Path) -> dict[str, ServerReading]:
    """Return the servers that have reported to a replica since it started, by name."""
    # Sort by length first, so that web-2 comes before web-10.
    paths = sorted(directory.glob(f"*{SUFFIX}"), key=lambda path: (len(path.name), path.name))
    return {path.stem: reading for path in paths if (reading := _read(path)) is not None}


def forget_ended_servers(directory: Path) -> None:
    """Remove the files of an earlier run. A server that `leftfold up` has started may still run."""
    for name, reading in read_servers(directory).items():
        if not reading.is_running:
            with suppress(OSError):
                (directory / f"{name}{SUFFIX}").unlink()


def _take_over(path: Path) -> Counters:
    """Open a server's counters for this process. If they belong to a process that has ended,
    continue its counts. Raises OSError and ShmError."""
    former = _read(path)
    is_restart = former is not None and not former.is_running and _has_layout(former.snapshot)
    if not is_restart:
        Counters.create(path, {ROLE: SCHEMA})
    attached = Counters.attach(path, ROLE, protected=True)
    counters = attached.counters
    counters["is_listening"].set(0)
    counters["pid"].set(os.getpid())
    counters["started_ticks"].set(_started_ticks(os.getpid()) or 0)
    if is_restart:
        counters["restarts"].add()
    return attached


def _has_layout(snapshot: Snapshot) -> bool:
    """Return whether a file has this release's counters. leftfold may have been upgraded under a
    running replica."""
    return (*snapshot.counters, *snapshot.histograms) == SCHEMA.counters + SCHEMA.histograms


def _read(path: Path) -> ServerReading | None:
    with suppress(OSError, ShmError, KeyError):
        snapshot = Counters.read(path)[ROLE]
        # Compare the start time too, since the id alone may belong to another process by now, above
        # all in a container.
        is_running = _started_ticks(snapshot.counters["pid"]) == snapshot.counters["started_ticks"]
        return ServerReading(snapshot, is_running)
    return None


def _started_ticks(pid: int) -> int | None:
    """Return when a process started, in clock ticks since the boot, or None if it has exited."""
    try:
        # Skip the process's name, which is in parentheses and may contain spaces.
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    has_exited = fields[0] in (b"Z", b"X")  # Its state is "zombie" or "dead".
    return None if has_exited else int(fields[START_TIME_FIELD])
