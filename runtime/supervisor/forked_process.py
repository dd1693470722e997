"""Starts the four processes of a replica from one Python interpreter.

Starting Python and importing leftfold takes most of the startup time, so it is done once. The
template (template.py) imports what the four need, forks them and exits, and the kernel reparents
them to the supervisor. They share the memory of the imported modules.
"""

import json
import os
import select
import signal
import subprocess
import sys
from collections.abc import Mapping
from typing import Any

from attrs import define, field

from ...shm import adopt_orphans
from ..errors import OperatorError

TEMPLATE = "leftfold.runtime.supervisor.template"
VARIABLE = "LEFTFOLD_PROCESSES"
START_S_MAX = 300
SYS_PIDFD_OPEN = 434
"""The same on x86_64 and aarch64."""


def pidfd_open(pid: int) -> int:
    """`os.pidfd_open`, which Pythons built with old kernel headers lack, such as conda-forge's."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    import ctypes

    arguments = map(ctypes.c_long, (SYS_PIDFD_OPEN, pid, 0))
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(*arguments)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


@define(eq=False)
class ForkedProcess:
    """One of the four, with the methods of `subprocess.Popen` that the supervisor uses."""

    pid: int
    returncode: int | None = field(default=None, init=False)

    def poll(self) -> int | None:
        """The exit code, or None while the process runs."""
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Wait for it to exit, and return the exit code. Raises subprocess.TimeoutExpired."""
        if self.poll() is None and timeout is not None:
            ended = pidfd_open(self.pid)
            try:
                if not select.select([ended], [], [], timeout)[0]:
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


def fork_processes(
    processes: Mapping[str, Mapping[str, Any]], environment: Mapping[str, str]
) -> dict[str, ForkedProcess]:
    """Start all processes, by name. Each is given its mapping, whose `descriptors` it inherits.

    Raises OperatorError if Python itself cannot start.
    """
    descriptors = {descriptor for spec in processes.values() for descriptor in spec["descriptors"]}
    adopt_orphans(True)
    try:
        template = subprocess.Popen(
            [sys.executable, "-P", "-m", TEMPLATE],
            env={**environment, VARIABLE: json.dumps(processes)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            pass_fds=tuple(descriptors),
            start_new_session=True,
        )
        try:
            output, errors = template.communicate(timeout=START_S_MAX)
        except subprocess.TimeoutExpired:
            os.killpg(template.pid, signal.SIGKILL)
            template.wait()
            raise OperatorError(
                f"The replica's processes cannot start: Python has not imported leftfold within "
                f"{START_S_MAX} s. Check the file system that it is installed on."
            ) from None
    finally:
        adopt_orphans(False)
    pids = [int(pid) for pid in output.split()]
    if template.returncode or len(pids) != len(processes):
        for pid in pids:
            ForkedProcess(pid).kill()
        lines = errors.decode(errors="replace").strip().splitlines()
        raise OperatorError(
            f"The replica's processes cannot start: {lines[-1] if lines else 'Python ended'}."
        )
    return {name: ForkedProcess(pid) for name, pid in zip(processes, pids, strict=True)}
