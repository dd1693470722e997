"""A Redis server to compare with a replica, and redis-benchmark.

The server keeps its files in the given directory, and exits with the block or with this process,
however that ends. It is controlled over a Unix socket, and listens on a loopback port only if one
is given. redis-benchmark is a closed loop, with a fixed number of clients and of commands in
flight. It also measures a replica that serves Redis clients.
"""

import csv
import shutil
import socket
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Self

from attrs import define, field, frozen

from ....runtime.errors import OperatorError
from ...replicas.child_process import tied_to_parent
from ...replicas.local_cluster import free_ports

START_S_MAX = 60
POLL_S = 0.002
LOOPBACK = "127.0.0.1"
SYNCED = {"--appendonly": "yes", "--appendfsync": "always", "--auto-aof-rewrite-percentage": "0"}
"""The options that make Redis as durable as a replica: it syncs before each answer. The log is
never rewritten while it is measured."""


@frozen
class Benchmark:
    """The results of redis-benchmark."""

    per_second: float
    p50_us: float
    p99_us: float
    max_us: float


def missing() -> str | None:
    """Say what to install, or return None if nothing is missing."""
    if shutil.which("redis-server") and shutil.which("redis-benchmark"):
        return None
    return "redis-server and redis-benchmark are not installed: apt install redis-server"


def synced_server(directory: Path, *, logs: bool = True) -> tuple[Server, int]:
    """Return a server that is not yet started, and its port. With `logs`, it syncs its log before
    each reply. Without, it has no log at all."""
    program = shutil.which("redis-server")
    assert program is not None
    [port] = free_ports(LOOPBACK, 1)
    directory.mkdir()
    options = {"--port": str(port), "--bind": LOOPBACK, **(SYNCED if logs else {})}
    return Server(program, directory, options), port


def benchmark(
    port: int, *, clients: int, pipeline: int, requests: int, test: str = "INCR", keys: int = 0
) -> Benchmark:
    """Run redis-benchmark on `keys` random keys, or on one. Raises OperatorError if it fails."""
    program = shutil.which("redis-benchmark")
    assert program is not None
    # Round up to whole pipelines. With a partial pipeline left over, redis-benchmark occasionally
    # reports a failure.
    rounded_requests = requests + -requests % pipeline
    load_options = ["-c", str(clients), "-P", str(pipeline), "-n", str(rounded_requests)]
    if keys:
        load_options += ["-r", str(keys)]
    result = subprocess.run(
        [program, "-h", LOOPBACK, "-p", str(port), "-t", test.lower(), "--csv", *load_options],
        capture_output=True,
        text=True,
        check=False,
    )
    rows = [row for row in csv.DictReader(result.stdout.splitlines()) if row.get("test") == test]
    if result.returncode or len(rows) != 1:
        raise OperatorError(f"redis-benchmark failed: {(result.stderr or result.stdout).strip()}")
    row_values = {name: float(value) for name, value in rows[0].items() if name != "test"}
    # redis-benchmark counts whole milliseconds, and reports an infinite rate for a shorter run.
    row_values["rps"] = min(row_values["rps"], requests * 1000.0)
    return Benchmark(
        row_values["rps"],
        row_values["p50_latency_ms"] * 1e3,
        row_values["p99_latency_ms"] * 1e3,
        row_values["max_latency_ms"] * 1e3,
    )


@define(eq=False)
class Server:
    """A server that runs for the duration of a `with` block."""

    program: str
    directory: Path
    options: dict[str, str] = field(factory=dict[str, str])
    """Further options, by name."""
    _process: subprocess.Popen[bytes] = field(init=False)
    _socket: socket.socket = field(init=False)
    _received: bytes = field(default=b"", init=False)

    def __enter__(self) -> Self:
        options = {
            "--port": "0",
            "--unixsocket": "socket",
            "--save": "",
            "--logfile": "log",
            **self.options,
        }
        (self.directory / "log").unlink(missing_ok=True)
        arguments = [self.program, *(token for option in options.items() for token in option)]
        self._process = subprocess.Popen(
            tied_to_parent(arguments), stdout=subprocess.DEVNULL, cwd=self.directory
        )
        # The path of a socket has at most 107 bytes, and that of the directory may have more.
        path = f"/proc/{self._process.pid}/cwd/socket"
        deadline_s = time.monotonic() + START_S_MAX
        self._socket = socket.socket(socket.AF_UNIX)
        while True:
            try:
                self._socket.connect(path)
                break
            except OSError:
                if self._process.poll() is not None or time.monotonic() > deadline_s:
                    raise
                time.sleep(POLL_S)
        while self.ask(b"PING").startswith(b"-LOADING"):
            time.sleep(POLL_S)
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()
        self._process.terminate()
        self._process.wait()

    def info(self, section: str, name: str) -> str:
        """Return one value from a section of INFO."""
        lines = self.ask(b"INFO", section.encode()).decode().splitlines()
        return next(line.partition(":")[2] for line in lines if line.startswith(f"{name}:"))

    def send(self, data: bytes) -> None:
        """Send bytes."""
        self._socket.sendall(data)

    def ask(self, *arguments: bytes) -> bytes:
        """Send a command, and return its reply: a line, or the content of a bulk string."""
        self._socket.sendall(command(arguments))
        line = self.line()
        if not line.startswith(b"$"):
            return line
        # A bulk string is "$LENGTH" on one line, then its content, and then two bytes of line end.
        length = int(line[1:])
        while len(self._received) < length + 2:
            self._receive()
        text, self._received = self._received[:length], self._received[length + 2 :]
        return text

    def log(self) -> str:
        """Return the text of the server's log file."""
        return (self.directory / "log").read_text()

    def line(self) -> bytes:
        """Read the next line that the server sends."""
        while (end := self._received.find(b"\r\n")) < 0:
            self._receive()
        line, self._received = self._received[:end], self._received[end + 2 :]
        return line

    def _receive(self) -> None:
        data = self._socket.recv(1 << 20)
        if not data:
            raise ConnectionError("the server closed the connection")
        self._received += data


def command(arguments: Iterable[bytes]) -> bytes:
    """Encode a command in Redis's protocol."""
    parts = list(arguments)
    body = b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)
    return b"*%d\r\n" % len(parts) + body
