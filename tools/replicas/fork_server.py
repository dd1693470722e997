"""Starts a program quickly many times, by doing its imports once and forking for each run.

The *server* is the process that has done the imports, and a *fork* is one run. A server has one
fork at a time. The server exits when its owner closes it or dies, and the kernel then kills the
fork. The server has read neither the app nor the config file, and it is replaced when packages are
installed or removed. So a fork runs the code that a new interpreter would.

A request is one message on the server's socket. It carries the fork's descriptors, a file with its
`Invocation`, and a socket on which the server sends the fork's id, and later its exit code.

The owner's side is `ForkServer` and `Fork`. The server's side is `next_fork`, which the program
calls after its imports.
"""

import fcntl
import gc
import json
import os
import select
import signal
import site
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from struct import Struct

from attrs import asdict, define, field, frozen

from ...runtime.supervisor.forked_process import pidfd_open
from ...shm import die_with_parent, memory_file

NUMBER = Struct("i")
DESCRIPTORS_MAX = 16
REQUEST_BYTES_MAX = 1024


@frozen
class Invocation:
    """The arguments, environment and working directory of one run, which a fork cannot get from the
    operating system as a new process would.
    """

    arguments: list[str]
    environment: dict[str, str]
    directory: str

    @classmethod
    def read(cls, descriptor: int) -> Invocation:
        """Read an invocation from the file that `next_fork` has returned, and close the file."""
        with open(descriptor, "rb") as file:
            file.seek(0)
            return cls(**json.load(file))

    def adopt(self) -> None:
        """Make this process look as if it had been started with this invocation."""
        sys.argv[1:] = self.arguments
        os.environ.clear()
        os.environ.update(self.environment)
        time.tzset()
        sys.dont_write_bytecode = bool(self.environment.get("PYTHONDONTWRITEBYTECODE"))
        os.chdir(self.directory)


@define(eq=False)
class Fork:
    """One run, with the methods of `subprocess.Popen` that its owner needs. It leads a process
    group. Several threads may wait for it."""

    pid: int
    _status: socket.socket
    """The socket on which the server sends the exit code."""
    returncode: int | None = field(default=None, init=False)

    def __del__(self) -> None:
        self._status.close()

    def poll(self) -> int | None:
        """The exit code, or None while it runs."""
        with suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the fork to exit, and return its exit code. Raises subprocess.TimeoutExpired."""
        ended = select.poll()
        ended.register(self._status, select.POLLIN)
        if timeout is not None and not ended.poll(1_000 * timeout):
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
        # Only peek, so that the message stays for other threads.
        message = self._status.recv(NUMBER.size, socket.MSG_PEEK)
        # Without a message, the fork was killed along with its server.
        code: int = NUMBER.unpack(message)[0] if message else -signal.SIGKILL
        self.returncode = code
        return code

    def terminate(self) -> None:
        """Send the fork SIGTERM, if it still runs."""
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGTERM)

    def kill(self) -> None:
        """Kill the fork's process group, if it still runs."""
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)


@define(eq=False)
class ForkServer:
    """A server, as the process that starts it sees it."""

    command: Sequence[str]
    """The command line of a program that calls `next_fork` after its imports."""
    environment: Callable[[], Mapping[str, str]]
    """Returns the environment that the server needs. If that changes, the server is replaced."""
    _process: subprocess.Popen[bytes] | None = field(default=None, init=False)
    _requests: socket.socket = field(init=False)
    _started_with: object = field(default=None, init=False)
    """The environment and the `_installation_times` with which the running server was started."""

    @property
    def pid(self) -> int:
        """The parent of the next fork. Valid after `prepare`."""
        assert self._process is not None
        return self._process.pid

    def prepare(self) -> None:
        """Start the server, unless it is running and up to date. It must have no fork."""
        environment = self.environment()
        current = environment, _installation_times()
        if self._process and self._process.poll() is None and self._started_with == current:
            return
        self.close()
        self._requests, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [*self.command, str(theirs.fileno())],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                pass_fds=[theirs.fileno()],
                process_group=0,  # Ctrl-C reaches only the parent, which stops things in order.
            )
        self._started_with = current

    def fork(
        self, arguments: list[str], environment: dict[str, str], descriptors: Mapping[int, int]
    ) -> Fork:
        """Run the program in the current directory, after `prepare`. `descriptors` maps the fork's
        descriptor numbers to this process's. Raises OSError."""
        assert self._process is not None and self._process.stdout is not None
        invocation = Invocation(arguments, environment, os.getcwd())
        status, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs, open(memory_file("leftfold-invocation"), "w", encoding="ascii") as file:
            json.dump(asdict(invocation), file)
            file.flush()
            # `next_fork` relies on this order: the socket for the fork's status, the fork's
            # descriptors, and the invocation. The message itself lists the numbers that the
            # descriptors get in the fork.
            sent = [theirs.fileno(), *descriptors.values(), file.fileno()]
            with suppress(ConnectionError):  # If the server has failed, what it printed says why.
                socket.send_fds(self._requests, [json.dumps([*descriptors]).encode()], sent)
        if message := status.recv(NUMBER.size):
            return Fork(NUMBER.unpack(message)[0], status)
        status.close()
        printed = self._process.stdout.read().decode(errors="replace").strip()
        raise OSError(0, printed.rpartition("\n")[2] or "its interpreter has ended")

    def close(self) -> None:
        """End the server, and with it any fork."""
        if self._process is not None:
            with self._process, self._requests:
                self._process.kill()
            self._process = None


def _installation_times() -> list[int]:
    """Return when a package was last added to, or removed from, each folder of packages."""
    folders = (*site.getsitepackages(), site.getusersitepackages())
    return [os.stat(folder).st_mtime_ns for folder in folders if os.path.isdir(folder)]


def next_fork() -> int:
    """Serve requests for forks. This returns only in a fork, with the descriptor of its
    `Invocation`."""
    gc.freeze()  # Freezing keeps collections from copying the pages that the forks share.
    server = os.getpid()
    # The owner has appended the descriptor of the socket for requests to the command line.
    with socket.socket(fileno=int(sys.argv.pop())) as requests:
        while True:
            request, received, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, DESCRIPTORS_MAX)
            if not request:  # The owner has closed the socket, or has died.
                os._exit(0)
            status, *descriptors = received  # The last of the descriptors is the invocation's.
            pid = os.fork()
            if pid == 0:
                break
            os.setpgid(pid, pid)
            for descriptor in descriptors:
                os.close(descriptor)
            with socket.socket(fileno=status) as reports:
                _report_on(pid, reports, requests)
    # Only a fork gets here.
    die_with_parent(server)
    os.close(status)
    numbers: list[int] = json.loads(request)
    invocation = max(numbers) + 1
    _renumber(descriptors, [*numbers, invocation])
    return invocation


def _report_on(pid: int, reports: socket.socket, requests: socket.socket) -> None:
    """Send the fork's id, and its exit code once it has one. Exits if `requests` is closed first."""
    with suppress(ConnectionError):
        reports.send(NUMBER.pack(pid))
    pidfd = pidfd_open(pid)  # It becomes readable when the fork exits.
    poller = select.poll()
    poller.register(pidfd, select.POLLIN)
    poller.register(requests, select.POLLHUP)
    events = dict(poller.poll())
    if pidfd not in events:
        os._exit(0)
    os.close(pidfd)
    _, wait_status = os.waitpid(pid, 0)
    code = os.waitstatus_to_exitcode(wait_status)
    with suppress(ConnectionError):
        reports.send(NUMBER.pack(code))


def _renumber(descriptors: list[int], numbers: list[int]) -> None:
    """Move each descriptor to its new number. A new number may still be in use by another of the
    descriptors, so all are first copied above the highest new number.
    """
    copies = [fcntl.fcntl(each, fcntl.F_DUPFD, max(numbers) + 1) for each in descriptors]
    for descriptor in descriptors:
        os.close(descriptor)
    for copy, number in zip(copies, numbers, strict=True):
        os.dup2(copy, number)
        os.close(copy)
