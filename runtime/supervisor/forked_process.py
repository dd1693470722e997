"""Starts the four processes of a replica from one Python interpreter.

Starting Python and importing leftfold takes most of the startup time, so it is done once. The
template (template.py) imports what the four need, forks them and exits, and the kernel reparents
them to the supervisor. They share the memory of the imported modules.

All of a template's standard streams are one socket. There it receives the *specs*, which are the
arguments of each process, along with their descriptors, and answers with a line of process ids, or
with a traceback.
"""

import json
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, ClassVar
lazy import ctypes

from attrs import define, field

from ...shm import adopt_orphans
from ..errors import OperatorError

TEMPLATE = "leftfold.runtime.supervisor.template"
START_S_MAX = 300
SYS_PIDFD_OPEN = 434
"""The number of the system call pidfd_open, which is the same on x86_64 and aarch64."""


def pidfd_open(pid: int) -> int:
    """Do what `os.pidfd_open` does. Pythons built with old kernel headers, such as conda-forge's,
    lack that function."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    arguments = map(ctypes.c_long, (SYS_PIDFD_OPEN, pid, 0))
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(*arguments)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


@define(eq=False)
class ForkedProcess:
    """One of the four processes, with the methods of `subprocess.Popen` that the supervisor
    uses."""

    pid: int
    returncode: int | None = field(default=None, init=False)

    def poll(self) -> int | None:
        """Return the exit code, or None while the process runs."""
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process to exit, and return its exit code. Raises
        subprocess.TimeoutExpired."""
        if self.poll() is None and timeout is not None:
            ended = pidfd_open(self.pid)
            try:
                # Use `poll`, since `select.select` takes only low descriptor numbers.
                poll = select.poll()
                poll.register(ended, select.POLLIN)
                if not poll.poll(1_000 * max(0, timeout)):
                    raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
            finally:
                os.close(ended)
        if self.returncode is None:
            # The kernel may report the exit late, if it has to notify a debugger first.
            _, status = os.waitpid(self.pid, 0)
            self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode

    def send_signal(self, number: int) -> None:
        """Send a signal, if the process still runs."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        """Kill the process immediately."""
        self.send_signal(signal.SIGKILL)


@define(eq=False)
class Template:
    """A template that waits for its specs. It exits if its socket is closed instead."""

    process: ForkedProcess | subprocess.Popen[bytes]
    link: socket.socket
    environment: Mapping[str, str]

    early: ClassVar[Template | None] = None
    """The template that was forked before this process became a supervisor, until it is used."""

    @classmethod
    def with_environment(cls, environment: Mapping[str, str]) -> Template:
        """Return the template that was forked early if it has this environment, or else start a new
        one."""
        early, Template.early = Template.early, None
        if early is not None:
            if early.environment == environment and early.process.poll() is None:
                return early
            early.link.close()
            early.process.kill()
            early.process.wait()
        link, theirs = socket.socketpair()
        with theirs:
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", TEMPLATE],
                env=environment,
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=theirs.fileno(),
                start_new_session=True,
            )
        return cls(process, link, environment)

    def ask(self, processes: Mapping[str, Mapping[str, Any]]) -> str:
        """Send the specs, wait for the template to exit, and return its last line. Raises
        TimeoutError."""
        descriptors = sorted({each for spec in processes.values() for each in spec["descriptors"]})
        answer = b""
        with self.link as link:
            link.settimeout(START_S_MAX)
            with suppress(ConnectionError):  # If the template has failed, what it printed says why.
                socket.send_fds(link, [b" "], descriptors)
                link.sendall(json.dumps(processes).encode() + b"\n")
            with suppress(ConnectionError):
                while data := link.recv(65536):
                    answer += data
        self.process.wait()
        return answer.decode(errors="replace").strip().rpartition("\n")[2]


def fork_processes(
    processes: Mapping[str, Mapping[str, Any]], environment: Mapping[str, str]
) -> dict[str, ForkedProcess]:
    """Start all processes, by name. Each is given its mapping, with copies of its `descriptors`.

    Raises OperatorError if Python itself cannot start.
    """
    template = Template.with_environment(environment)
    adopt_orphans(True)
    try:
        line = template.ask(processes)
    except TimeoutError:
        os.killpg(template.process.pid, signal.SIGKILL)
        template.process.wait()
        raise OperatorError(
            f"The replica's processes cannot start: Python has not imported leftfold within "
            f"{START_S_MAX} s. Check the file system that it is installed on."
        ) from None
    finally:
        adopt_orphans(False)
    if template.process.returncode or not line:
        raise OperatorError(f"The replica's processes cannot start: {line or 'Python ended'}.")
    pids = map(int, line.split())
    return {name: ForkedProcess(pid) for name, pid in zip(processes, pids, strict=True)}
