"""Many clients at once: memory and latency with 10,000 connections and 100,000 sessions, of which
1,000 are active.

    python -m leftfold.tools.benchmarks.connections [--connections N] [--sessions N] [--active N]
    [--commands N] [--dir DIR] [--json]

The server is one replica of the ledger. Each active session has its own connection and always one
transfer in flight: first alone, then with all idle connections and their sessions open. Every idle
connection must then get a reply to a PING, and the replica is killed and restarted. One Python
program runs all clients (load/closed_loop.py), so compare the two latencies with each other, not
with other benchmarks. Memory is the PSS of each process, before the first client and at the end.
"""

import contextlib
import os
import platform
import resource
import secrets
import select
import socket
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from attrs import define, field, frozen
from rich.console import Console
from rich.table import Table

from ...runtime.errors import OperatorError
from ...runtime.protocol import client_frames as frames
from ...runtime.supervisor.supervisor import read_status
from ..metrics.sample import take_reading
from ..replicas.child_process import Child
from ..terminal.progress_bar import progress
from .load import frames_load as load
from .load.closed_loop import run_closed_loop
from .measure.memory_use import pss_bytes
from .measure.report import Directory, program
from .rivals.redis_server import LOOPBACK

SPARE_DESCRIPTORS = 512
SOURCES = 8
"""Number of loopback source addresses; each has its own range of ephemeral ports."""
AT_ONCE = 200
"""How many connections to open before waiting for their replies."""
RECEIVE_BYTES = 1 << 16


@frozen
class Sizes:
    """The size of the load."""

    connections: int = 10_000
    sessions: int = 100_000
    active: int = 1_000
    commands: int = 20_000


@define(eq=False)
class IdleConnection:
    """A connection that holds some sessions and sends nothing."""

    link: socket.socket
    pending: int
    """The number of frames still expected."""
    decoder: frames.Decoder = field(factory=frames.Decoder)

    def receive(self) -> int:
        """Read what has arrived; return how many frames are still missing."""
        data = self.link.recv(RECEIVE_BYTES)
        if not data:
            raise OperatorError("The replica closed a connection.")
        for frame in self.decoder.receive(data):
            if isinstance(frame, frames.Error) or (
                isinstance(frame, frames.Reply) and frame.status
            ):
                raise OperatorError(f"The replica did not serve a client: {frame}.")
            self.pending -= 1
        return self.pending


@define(eq=False)
class IdleConnections:
    """All idle connections."""

    port: int
    all: list[IdleConnection] = field(factory=list[IdleConnection])

    def open(self, connections: int, sessions: int, done: Any) -> None:
        """Connect, and open the sessions, spread over the connections."""
        for first in range(0, connections, AT_ONCE):
            batch = range(first, min(connections, first + AT_ONCE))
            opened = [self._connect(number, connections, sessions) for number in batch]
            self.all += opened
            _await(opened)
            done(len(self.all))

    def _connect(self, number: int, connections: int, sessions: int) -> IdleConnection:
        link = socket.socket()
        link.bind((f"127.0.0.{2 + number % SOURCES}", 0))
        link.connect((LOOPBACK, self.port))
        count = (number + 1) * sessions // connections - number * sessions // connections
        opens = (frames.open_session(secrets.token_bytes(16)) for _ in range(count))
        link.sendall(frames.hello() + b"".join(opens))
        return IdleConnection(link, 1 + count)

    def ping(self) -> None:
        """Check that every connection gets a reply."""
        for first in range(0, len(self.all), AT_ONCE):
            batch = self.all[first : first + AT_ONCE]
            for connection in batch:
                connection.pending = 1
                connection.link.sendall(frames.ping(7))
            _await(batch)

    def close(self) -> None:
        """Close all connections."""
        for connection in self.all:
            connection.link.close()


def _await(connections: Sequence[IdleConnection]) -> None:
    """Wait until each connection has all frames that it expects."""
    poller = select.epoll()
    by_fd = {connection.link.fileno(): connection for connection in connections}
    try:
        for fd in by_fd:
            poller.register(fd, select.EPOLLIN)
        while by_fd:
            ready = poller.poll(load.STALLED_S)
            if not ready:
                raise OperatorError(f"{len(by_fd)} clients got no reply.")
            for fd, _ in ready:
                if not by_fd[fd].receive():
                    poller.unregister(fd)
                    del by_fd[fd]
    finally:
        poller.close()


def active(port: int, sizes: Sizes) -> dict[str, float]:
    """The latency of the active sessions."""
    connections, replies = load.connect_frames(LOOPBACK, port, sizes.active)
    try:
        each = max(1, sizes.commands // sizes.active)
        for connection in connections:
            connection.load(
                load.transfers(load.ONE_LEDGER, connection.index, each, load.ACCOUNTS), 1
            )
        curve, per_second = run_closed_loop("active", connections, replies)
    finally:
        for connection in connections:
            connection.close()
    return {"per_second": per_second} | curve.percentiles()


def memory(directory: Path) -> dict[str, int]:
    """The PSS of each process."""
    pids: dict[str, int] = read_status(directory)["pids"]
    return {name: pss_bytes(pid) for name, pid in pids.items()}


def run(sizes: Sizes, directory: Directory = None) -> dict[str, Any]:
    """Return all results. Raises OperatorError if a client was not served."""
    idle = sizes.connections - sizes.active
    assert idle > 0 and sizes.sessions > sizes.active, "there are more than the active ones"
    _raise_file_limit(sizes.connections + SPARE_DESCRIPTORS)
    results: dict[str, Any] = {}
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
        child = Child(load.APP, Path(scratch) / "replica")
        child.start()
        idle_connections = IdleConnections(child.port)
        try:
            load.prepare(LOOPBACK, child.port)
            results["pss_bytes_before"] = memory(child.directory)
            results["alone"] = active(child.port, sizes)
            with progress("connections", idle, "clients") as done:
                idle_connections.open(idle, sizes.sessions - sizes.active, done)
            results["among_all"] = active(child.port, sizes)
            idle_connections.ping()
            results["pss_bytes"] = memory(child.directory)
            reading = take_reading(child.directory)
            results["connections"] = reading.counter("gateway", "connections")
            results["sessions"] = reading.counter("gateway", "sessions")
            child.kill()
            child = Child(load.APP, child.directory)
            began_s = time.perf_counter()
            child.start()
            results["started_again_s"] = time.perf_counter() - began_s
        finally:
            idle_connections.close()
            child.kill()
    grown = sum(results["pss_bytes"].values()) - sum(results["pss_bytes_before"].values())
    return {
        "machine": f"{platform.machine()}, {os.cpu_count()} cores, Python {platform.python_version()}",
        "load_average": round(os.getloadavg()[0], 1),
        "active": sizes.active,
        **results,
        "bytes_per_session": grown / sizes.sessions,
        "p50_ratio": results["among_all"]["p50_us"] / results["alone"]["p50_us"],
    }


def _raise_file_limit(descriptors: int) -> None:
    """Raise the open-file limit of this process and its children."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft >= descriptors:
        return
    if hard < descriptors:
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
            return
        raise OperatorError(f"{descriptors} open files are not allowed here: raise `ulimit -Hn`.")
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, hard))


def show(results: dict[str, Any]) -> None:
    """Print the tables."""
    console = Console()
    console.print(
        f"{results['connections']:,} connections and {results['sessions']:,} sessions idle, "
        f"{results['active']:,} active; {results['machine']}, load average "
        f"{results['load_average']}"
    )
    table = Table("one in flight each", "per s", "p50", "p99", "max")
    for name in ("alone", "among_all"):
        result = results[name]
        times = (f"{result[metric] / 1e3:,.1f} ms" for metric in ("p50_us", "p99_us", "max_us"))
        table.add_row(name.replace("_", " "), f"{result['per_second']:,.0f}", *times)
    console.print(table)
    table = Table("PSS", "before", "with all of them")
    for name, size in results["pss_bytes"].items():
        before = results["pss_bytes_before"][name]
        table.add_row(name, f"{before / 2**20:,.1f} MiB", f"{size / 2**20:,.1f} MiB")
    console.print(table)
    console.print(
        f"{results['bytes_per_session']:,.0f} bytes for each session, all processes together; "
        f"killed and restarted in {results['started_again_s']:.2f} s"
    )


main = program(run, show)

if __name__ == "__main__":
    main()
