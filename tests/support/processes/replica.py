"""Runs a real replica for tests: starts the supervisor and its four processes, and can kill any of
them.

Tests wait for conditions. Each deadline is far longer than the wait should take, so no wait
measures speed.
"""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from paths import APPS

from leftfold.runtime.replica.config import MIB, ReplicaConfig, TransportLimits
from leftfold.runtime.replica.topology import PROCESSES, segment_prefix
from leftfold.shm import Counters
from leftfold.tools.replicas.local_cluster import free_ports
from processes.fork_server import ForkServer, can_fork

PF_EXITING = 0x4
"""The kernel's flag for a process that has begun to exit."""
DEADLINE_S = 60.0
LIMITS = TransportLimits(segment_bytes=16 * MIB)
"""Small segments, since each new replica zero-fills two of them."""
SERVERS = itertools.cycle([ForkServer("replicas") for _ in range(3)])
"""Forks of one server have their objects at the same addresses. With three in turn, a result that
depends on an address still differs between the members of a cluster, and after a restart."""

RUNNER = """
import gc, json, sys
from leftfold.runtime.start_time import shorten_start
shorten_start()
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.supervisor.supervisor import Supervisor
gc.freeze()
config = ReplicaConfig.from_json(sys.argv[1])
def observe(event, fields):
    print(json.dumps([event, fields], default=str), flush=True)
try:
    sys.exit(Supervisor(config, observe).run())
except OperatorError as error:
    print(error, file=sys.stderr)
    sys.exit(1)
"""


def wait_until(condition: Callable[[], Any], what: str, output: Callable[[], str] = str) -> Any:
    """Poll until the condition returns a truthy value. If it never does, fail with `what` and with
    the `output` at that time."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        result = condition()
        if result:
            return result
        assert time.monotonic() < deadline, (
            f"timed out after {DEADLINE_S:.0f} s waiting for: {what}\n{output()}".rstrip()
        )
        time.sleep(0.005)


class RunningReplica:
    """One supervisor with its four processes."""

    def __init__(self, directory: Path, app: str, **config: Any) -> None:
        self.directory = directory
        if not {"host", "port"} & config.keys():
            # A test may start the next replica on this port. Meanwhile, any connection could take
            # one that the kernel has chosen.
            (config["port"],) = free_ports("127.0.0.1", 1)
        self.config = self.configured(directory, app, **config)
        self.log = directory.with_suffix(".log")
        arguments = [self.config.to_json()]
        with self.log.open("ab") as log, open(os.devnull) as nothing:
            if can_fork():
                self.process = next(SERVERS).start(RUNNER, arguments, (nothing, log, log))
            else:
                command = [sys.executable, "-c", RUNNER, *arguments]
                self.process = subprocess.Popen(command, stdout=log, stderr=log)

    @staticmethod
    def configured(directory: Path, app: str, **config: Any) -> ReplicaConfig:
        """The configuration of a replica in a test; every field may be overridden. An idle
        leader adds no entry, so log positions do not depend on how fast the test runs."""
        defaults = {"app_directory": str(APPS), "port": 0, "limits": LIMITS, "idle_digest_ms": 0}
        return ReplicaConfig(directory=directory, app=app, **(defaults | config))

    def status(self) -> dict[str, Any]:
        """The content of replica.json, if it exists."""
        try:
            record: dict[str, Any] = json.loads((self.directory / "replica.json").read_text())
        except OSError, ValueError:
            return {}
        return record if record["pids"]["supervisor"] == self.process.pid else {}

    def wait_for(self, state: str, generation: int = 0) -> dict[str, Any]:
        """Wait until the replica is in this state, in this generation or a later one."""

        def reached() -> dict[str, Any] | None:
            status = self.status()
            if status.get("state") == state and status["generation"] >= generation:
                return status
            assert self.process.poll() is None, self.output()
            return None

        status: dict[str, Any] = wait_until(reached, f"state {state}", self.output)
        return status

    @property
    def port(self) -> int:
        """The port that clients connect to."""
        port: int = self.wait_for("ready")["port"]
        return port

    def pid(self, process: str) -> int:
        """The process id of the supervisor or of one of its processes."""
        pid: int = self.status()["pids"][process]
        return pid

    def kill(self, process: str) -> None:
        """Kill one of the five processes with SIGKILL."""
        os.kill(self.pid(process), signal.SIGKILL)

    def stop(self) -> int:
        """Send SIGTERM to the supervisor; returns its exit code."""
        self.process.terminate()
        return self.process.wait(DEADLINE_S)

    def output(self) -> str:
        """Everything that the supervisor and its processes printed."""
        return self.log.read_text()

    def events(self, name: str) -> list[dict[str, Any]]:
        """The events with this name that the supervisor reported."""
        events: list[dict[str, Any]] = []
        for line in self.output().splitlines():
            with contextlib.suppress(ValueError):
                event = json.loads(line)
                if isinstance(event, list) and event[0] == name:
                    events.append(event[1])
        return events

    def end(self) -> None:
        """Kill all its processes and remove its shared memory, whatever state it is in."""
        pids = [pid for name, pid in self.status().get("pids", {}).items() if name in PROCESSES]
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait(DEADLINE_S)
        wait_until(
            lambda: not any(_is_running(pid) for pid in pids), f"{pids} exit with the supervisor"
        )


def _is_running(pid: int) -> bool:
    """A dying process loses its command line before it closes its ports, so that is not its end."""
    try:
        command = Path(f"/proc/{pid}/cmdline").read_bytes()
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return False
    state, flags, threads = fields[0], int(fields[6]), int(fields[17])
    has_ended = state == "Z" and threads == 1
    return b"leftfold" in command or bool(flags & PF_EXITING and not has_ended)


def shm_leftovers(directory: Path) -> list[str]:
    """The files that this replica has left in shared memory."""
    prefix = segment_prefix(directory)
    return [name for name in os.listdir("/dev/shm") if prefix in name]


@contextlib.contextmanager
def replica(directory: Path, app: str = "counting:app", **config: Any) -> Iterator[RunningReplica]:
    """Run a replica that accepts clients, and kill it when the block exits."""
    running = RunningReplica(directory, app, **config)
    try:
        running.wait_for("ready")
        yield running
    finally:
        running.end()


def refusal(directory: Path, **config: Any) -> str:
    """Start a replica that must refuse to run; returns the single error line that it printed."""
    log = directory.with_suffix(".log")
    before = len(log.read_text()) if log.exists() else 0
    starting = RunningReplica(directory, config.pop("app", "counting:app"), **config)
    assert starting.process.wait(DEADLINE_S) == 1
    printed = starting.output()[before:].splitlines()
    errors = [line for line in printed if not line.startswith("[")]
    assert len(errors) == 1, "\n".join(printed)
    return errors[0]


def read_metric(directory: Path, process: str, name: str) -> int:
    """Read one metric of a replica from its file, without disturbing the process."""
    return Counters.read(directory / "counters")[process].counters[name]
