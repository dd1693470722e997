"""Starts Python programs for tests by forking an interpreter that has already imported leftfold.

Imports take three quarters of the time that a replica or a command needs to start. A fork skips
them, and is otherwise a process like any other. It cannot change what an interpreter fixes at its
start, though: the hash seed, the path to leftfold, and the namespaces. So tests give their replicas
HASH_SEED, and a test that has changed one of the others gets a new interpreter (`can_fork`).

The server's side is in fork_server_main.py.
"""

import atexit
import json
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import threading
import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from leftfold.runtime.replica.environment import clean_environment

HASH_SEED = zlib.crc32(f"hashes {os.environ.get('LEFTFOLD_SEED')}".encode())
"""The hash seed of the replicas and logs that tests create. Only `make long` varies it."""
MAIN = Path(__file__).with_name("fork_server_main.py")


def _surroundings() -> tuple[object, ...]:
    namespaces = [os.readlink(f"/proc/thread-self/ns/{kind}") for kind in ("net", "mnt")]
    return sys.executable, clean_environment(HASH_SEED), namespaces


_AT_START = _surroundings()


def can_fork() -> bool:
    """Whether a fork would behave like a program that this thread starts now."""
    return _surroundings() == _AT_START


class Fork:
    """A forked program, with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, reports: int) -> None:
        self._reports = reports
        self._lock = threading.Lock()
        self.returncode: int | None = None
        self.pid = self._next_report()

    def _next_report(self) -> int:
        report = os.read(self._reports, 4)
        assert report, "the fork server has ended: see its error on stderr"
        return int.from_bytes(report, "little", signed=True)

    def poll(self) -> int | None:
        with self._lock:
            if self.returncode is None and self._has_ended(0):
                self.returncode = self._next_report()
                os.close(self._reports)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None and not self._has_ended(timeout):
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
        return self.poll()

    def _has_ended(self, within_s: float | None) -> bool:
        reports = select.poll()  # `select` fails on descriptors above 1023.
        reports.register(self._reports, select.POLLIN)
        return bool(reports.poll(None if within_s is None else 1000 * within_s))

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


class ForkServer:
    """An interpreter that is prepared for replicas or for commands. It starts on first use, and
    ends with the test process, as do its forks."""

    def __init__(self, purpose: str, variables: Mapping[str, str] | None = None) -> None:
        """`variables` are added to the environment with which the interpreter starts."""
        self._purpose, self._variables = purpose, variables or {}
        self._requests: socket.socket | None = None
        self._lock = threading.Lock()

    def start(
        self,
        source: str,
        arguments: Sequence[str],
        streams: Sequence[IO[Any]],
        cwd: Path | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> Fork:
        """Like `python -P -c SOURCE ARGUMENTS`. `streams` are its stdin, stdout and stderr. Without
        `environment`, it has that of a replica's processes."""
        files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        request = [source, arguments, os.path.abspath(cwd or "."), environment, files_max]
        descriptors = [stream.fileno() for stream in streams]
        reports, reporting = os.pipe()
        try:
            with self._lock:
                self._requests = self._requests or self._start_server()
                socket.send_fds(
                    self._requests, [json.dumps(request).encode()], [reporting, *descriptors]
                )
        finally:
            os.close(reporting)
        return Fork(reports)

    def end(self) -> None:
        """End the interpreter and its forks before the test process does."""
        if self._requests is not None:
            self._requests.close()
            self._requests = None

    def _start_server(self) -> socket.socket:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        # A process title can only be as long as the arguments and environment that it overwrites.
        room = "leftfold".ljust(1024)
        with theirs:
            server = subprocess.Popen(
                [sys.executable, "-P", MAIN, self._purpose, str(theirs.fileno()), room],
                cwd="/",
                env={**clean_environment(HASH_SEED), **self._variables},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
            )

        @atexit.register
        def end() -> None:
            ours.close()
            server.kill()
            server.wait()

        return ours
