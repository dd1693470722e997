"""A replica as a child process: start `leftfold run --json`, read its events, and stop it.

The child dies with this process, however that exits. It shares our stderr unless a file is given. It
runs in the parent of its directory, so that it finds neither the modules nor the settings of a project
in which the user happens to stand.
`tied_to_parent` gives other programs the same lifetime.
"""

import json
import os
import select
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, BinaryIO

from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.supervisor.status_record import read_status
from .replica_tokens import environment_without_token
from .status_file import is_leftfold

EXIT_TIMEOUT_S = 30.0
POLL_S = 0.01
EXEC_SCRIPT = (
    "import os, sys; from leftfold.shm import die_with_parent; "
    "die_with_parent(int(sys.argv[1])); os.execv(sys.argv[2], sys.argv[2:])"
)


def tied_to_parent(command: list[str]) -> list[str]:
    """Wrap a command so that the kernel kills it when this process exits.

    The program must be given as a path.
    """
    return [sys.executable, "-P", "-c", EXEC_SCRIPT, str(os.getpid()), *command]


@define
class Child:
    """One replica that this process started."""

    app: str
    directory: Path
    ready_s_max: float = 120.0
    options: tuple[str, ...] = ()
    """Extra options for `leftfold run`."""
    environment: dict[str, str] = field(factory=dict[str, str])
    """Extra environment variables."""
    process: subprocess.Popen[bytes] = field(init=False)
    port: int = field(default=0, init=False)
    ready: dict[str, Any] = field(factory=dict[str, Any], init=False)
    seen_s: dict[str, float] = field(factory=dict[str, float], init=False)
    """The `time.perf_counter()` at which each kind of event was first seen, by the event's name."""

    def start(self, errors: BinaryIO | None = None) -> None:
        """Start the replica, and wait until it serves. Raises OperatorError if it does not."""
        self.process = subprocess.Popen(
            [
                *(sys.executable, "-P", "-m", "leftfold.tools", "run", self.app),
                *("--dir", str(self.directory.absolute()), "--port", "0", "--json"),
                f"--end-with={os.getpid()}",
                *self.options,
            ],
            cwd=self.directory.parent,
            env=environment_without_token() | self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            process_group=0,
        )
        self.ready = self._wait_for_ready()
        self.port = int(self.ready["address"][1])

    def _wait_for_ready(self) -> dict[str, Any]:
        assert self.process.stdout is not None
        output = self.process.stdout.fileno()
        poller = select.poll()  # select() cannot handle descriptors above 1,023.
        poller.register(output, select.POLLIN)
        deadline = time.monotonic() + self.ready_s_max
        buffer = b""
        while True:
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0 or not poller.poll(remaining_s * 1e3):
                self.kill()
                raise OperatorError(f"The replica was not ready within {self.ready_s_max:.0f} s.")
            chunk = os.read(output, 65536)
            if not chunk:
                code = self.process.wait()
                raise OperatorError(f"The replica exited with code {code} before it was ready.")
            *lines, buffer = (buffer + chunk).split(b"\n")
            for line in lines:
                event: dict[str, Any] = json.loads(line)
                self.seen_s.setdefault(event["event"], time.perf_counter())
                if event["event"] == "ready":
                    return event
                if event["event"] == "failed":
                    self._reap()
                    raise OperatorError(event["error"])

    def stop(self) -> int:
        """Stop the replica gracefully, and return its exit code."""
        if self.process.poll() is None:
            self.process.terminate()
        return self._reap()

    def kill(self) -> None:
        """SIGKILL the supervisor and then its four processes, and wait until all are gone."""
        try:
            pids = list(read_status(self.directory)["pids"].values())
        except OperatorError:
            pids = []
        if self.process.poll() is None:
            self.process.kill()
        self._reap()
        for pid in pids:
            if is_leftfold(pid):
                os.kill(pid, signal.SIGKILL)
        deadline = time.monotonic() + EXIT_TIMEOUT_S
        while any(is_leftfold(pid) for pid in pids):
            if time.monotonic() > deadline:
                raise OperatorError(f"Processes of the replica did not exit after kill -9: {pids}.")
            time.sleep(POLL_S)

    def _reap(self) -> int:
        code = self.process.wait()
        if self.process.stdout is not None:
            self.process.stdout.close()
        return code
