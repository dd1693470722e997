"""A `leftfold` command as a child process, such as a web server or a backup schedule.

The child runs with `--json --end-with=PID`, so the kernel kills it when this process dies. Each
line of its output becomes an event: a JSON object with the key "event" is that event, and any other
line (an error message, something the app printed) is the event "output" with the field "line".

A child that runs its event loop under `with_heartbeat` is killed if that loop hangs.

Up to three threads take part. The owner's thread calls the public methods. The thread `_supervise`
starts the child, reads its output and restarts it. The thread `_kill_if_hung` starts with a child's
first heartbeat.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import IO, Any, Self, TypeVar
lazy import asyncio

from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.replica.out_of_memory import ending_of, make_expendable
from ...shm import memory_file
lazy from .fork_server import Fork, ForkServer

T = TypeVar("T")
OnEvent = Callable[[str, dict[str, Any]], Any]
STOP_S = 10.0
READY_S = 120.0
OUTPUT_LINES_MAX = 20
RESTART_S_MAX = 30.0
HEARTBEAT_S = 2.0
MISSED_HEARTBEATS_MAX = 15
PARENT_VARIABLE = "LEFTFOLD_SIDECAR_OF"
CODE_VARIABLE = "LEFTFOLD_SIDECAR_CODE_FD"
"""Gives the child the descriptor of a file in memory, which outlives it. A child such as the web
server records the app's code there. After a crash, the next child then runs the same code, even if
the files on disk have changed (sidecar_code.py).
"""


@define(eq=False)
class Sidecar:
    """Runs `leftfold ARGUMENTS` from `start` to `stop`, or for the length of a `with` block.

    `on_event` is called on a background thread. If the child exits by itself or cannot be started,
    it gets the event "exited", whose field "reason" reads like "exited with code 1".
    """

    arguments: Sequence[str]
    """The command's name, then its arguments."""
    on_event: OnEvent = lambda event, fields: None
    environment: dict[str, str] = field(factory=dict[str, str], kw_only=True)
    """Variables to set in addition to this process's."""
    restart_s: float | None = field(default=None, kw_only=True)
    """How long after an exit the child is restarted; None for never. While the child keeps exiting
    soon after its start, the delay doubles, up to `RESTART_S_MAX`."""
    stop_s: float | None = field(default=None, kw_only=True)
    """How long the child may take to stop. Default: `STOP_S`."""
    inherited_fds: Sequence[int] = field(default=(), kw_only=True)
    code: bytes = field(default=b"", kw_only=True, repr=False)
    """The initial contents of the file that `CODE_VARIABLE` names (sidecar_code.py)."""
    expendable: bool = field(default=False, kw_only=True)
    """Whether the kernel should kill this child first when memory runs out."""
    interpreter: ForkServer | None = field(default=None, kw_only=True)
    """The server from which the child is forked (tools/forked_command.py). Without it, the child is
    a new interpreter.
    """
    _process: subprocess.Popen[str] | Fork | None = field(default=None, init=False)
    _thread: threading.Thread | None = field(default=None, init=False)
    _spawning: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that is held while a child is started, so that a request to stop or restart cannot
    miss that child.
    """
    _stopping: threading.Event = field(factory=threading.Event, init=False)
    _kill_at_s: float = field(default=0.0, init=False)
    """The monotonic time at which a child that was asked to stop is killed; 0 before that
    request."""
    _ready_or_exited: threading.Event = field(factory=threading.Event, init=False)
    _missed_heartbeats: int | None = field(default=None, init=False)
    """How many heartbeats the child has missed, or None until it has sent one."""
    _restart_reason: str = field(default="", init=False)
    """The reason that was passed to `restart` for the current child, if any."""
    _ready: dict[str, Any] | None = field(default=None, init=False)
    """The fields of the last "ready" event, or None if no child has sent one."""
    _output: deque[str] = field(factory=lambda: deque[str](maxlen=OUTPUT_LINES_MAX), init=False)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.stop()

    @property
    def pid(self) -> int:
        """The child's process id. Valid once it has sent an event."""
        assert self._process is not None
        return self._process.pid

    @property
    def is_starting(self) -> bool:
        """Whether the child has neither become ready nor exited."""
        return not self._ready_or_exited.is_set()

    @property
    def has_been_ready(self) -> bool:
        """Whether this child or an earlier one became ready."""
        return self._ready is not None

    @property
    def is_stopping(self) -> bool:
        """Whether the child was asked to stop, and is still running within its `stop_s`."""
        is_running = self._process is not None and self._process.poll() is None
        return is_running and time.monotonic() < self._kill_at_s

    def start(self) -> None:
        """Start the child without waiting for it. Further calls do nothing."""
        if self._thread is None:
            # The parent-death signal follows the thread that forked, so that thread must stay.
            self._thread = threading.Thread(target=self._supervise, name="sidecar", daemon=True)
            self._thread.start()

    def wait_until_ready(self, timeout_s: float = READY_S) -> dict[str, Any]:
        """The fields of the child's "ready" event. Raises OperatorError with its output if it exits
        first.
        """
        command = f"`leftfold {self.arguments[0]}`"
        if not self._ready_or_exited.wait(timeout_s):
            raise OperatorError(f"{command} was not ready within {timeout_s:g} s.")
        if self._ready is None:
            raise OperatorError("\n".join(self._output) or f"{command} exited before it was ready.")
        return self._ready

    def restart(self, reason: str, variables: dict[str, str]) -> None:
        """Replace the child with one that also has these variables. The event "exited" gets `reason`."""
        assert self.restart_s is not None
        with self._spawning:
            self.environment = self.environment | variables
            if self._process is not None:
                self._restart_reason = reason
                self._process.terminate()

    def ask_to_stop(self) -> None:
        """Send SIGTERM without waiting. `stop` must follow. Further calls do nothing."""
        with self._spawning:
            if self._stopping.is_set():
                return
            self._kill_at_s = time.monotonic() + (self.stop_s or STOP_S)
            self._stopping.set()
        if self._process is not None:
            self._process.terminate()

    def stop(self) -> None:
        """Send SIGTERM, then SIGKILL after `stop_s`, and wait until the child is gone."""
        self.ask_to_stop()
        if self._process is None or self._thread is None:
            return
        try:
            self._process.wait(max(0, self._kill_at_s - time.monotonic()))
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._thread.join(STOP_S)  # Delivers its last events; a grandchild may hold the pipe open.

    def hurry(self) -> None:
        """Send another SIGTERM to a child that is stopping. A replica then drops its remaining steps."""
        if self._process is not None and self._stopping.is_set():
            self._process.terminate()

    def _supervise(self) -> None:
        """Keep the child running. This thread owns the in-memory file in which a child records the
        app's code, so that the file outlives each child.
        """
        code_fd = memory_file("leftfold-code")
        try:
            self._keep_running(code_fd)
        finally:
            os.close(code_fd)

    def _keep_running(self, code_fd: int) -> None:
        delay_s = 0.0
        while True:
            began_s = time.monotonic()
            # If no child has ever been ready, the app's code may be at fault, and the user may have
            # corrected it. Discard the recorded code, so that the next child loads it from disk.
            if self._ready is None:
                os.ftruncate(code_fd, 0)
                os.pwrite(code_fd, self.code, 0)
            try:
                reason = self._run(code_fd)
            except OSError as error:
                reason = f"could not be started ({error.strerror})"
            self._ready_or_exited.set()
            if not self._stopping.is_set():
                self.on_event("exited", {"reason": reason})
            if self.restart_s is None:
                return
            has_exited_soon = time.monotonic() - began_s < RESTART_S_MAX
            if has_exited_soon:
                doubled_s = min(2 * delay_s, RESTART_S_MAX)
                delay_s = max(self.restart_s, doubled_s)
            else:
                delay_s = self.restart_s
            if self._stopping.wait(delay_s):
                return

    def _run(self, code_fd: int) -> str:
        """Run the child once, and return how it ended."""
        with self._spawning:
            if self._stopping.is_set():
                return "was stopped"
            self._restart_reason = ""
            if self.interpreter:
                process, output = self._fork(self.interpreter, code_fd)
            else:
                process, output = self._spawn(code_fd)
            self._process = process
        if self.expendable:
            make_expendable(process.pid)
        self._missed_heartbeats = None
        with output:
            for line in output:
                self._deliver(*parse_event(line))
        code = process.wait()
        if (self._missed_heartbeats or 0) >= MISSED_HEARTBEATS_MAX:
            return f"hung for {MISSED_HEARTBEATS_MAX * HEARTBEAT_S:g} s, and was killed"
        if self._restart_reason:
            return self._restart_reason
        return ending_of(code)

    def _spawn(self, code_fd: int) -> tuple[subprocess.Popen[str], IO[str]]:
        """A new interpreter, and its output."""
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "leftfold.tools", *self._arguments(os.getpid())],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            env=self._variables(os.getpid(), code_fd),
            pass_fds=(*self.inherited_fds, code_fd),
            process_group=0,  # Ctrl-C reaches only the parent, which stops things in order.
        )
        assert process.stdout is not None
        return process, process.stdout

    def _fork(self, server: ForkServer, code_fd: int) -> tuple[Fork, IO[str]]:
        """A fork of the server, and its output."""
        server.prepare()
        arguments, variables = self._arguments(server.pid), self._variables(server.pid, code_fd)
        inherited = {number: number for number in (*self.inherited_fds, code_fd)}
        reading, writing = os.pipe()
        try:
            fork = server.fork(arguments, variables, {1: writing, 2: writing} | inherited)
        except OSError:
            os.close(reading)
            raise
        finally:
            os.close(writing)
        return fork, open(reading, errors="replace")

    def _arguments(self, parent: int) -> list[str]:
        name, *rest = self.arguments
        return [name, "--json", f"--end-with={parent}", *rest]

    def _variables(self, parent: int, code_fd: int) -> dict[str, str]:
        own = {PARENT_VARIABLE: str(parent), CODE_VARIABLE: str(code_fd)}
        return os.environ | self.environment | own

    def _kill_if_hung(self, process: subprocess.Popen[str] | Fork) -> None:
        # Counts waits, not time: a pause of the whole machine is not the child's fault.
        while not self._stopping.wait(HEARTBEAT_S) and process.poll() is None:
            if process is not self._process or self._missed_heartbeats is None:
                return
            self._missed_heartbeats += 1
            if self._missed_heartbeats >= MISSED_HEARTBEATS_MAX:
                process.kill()
                return

    def _deliver(self, event: str, fields: dict[str, Any]) -> None:
        if event == "heartbeat":
            is_first = self._missed_heartbeats is None
            self._missed_heartbeats = 0
            if is_first:
                threading.Thread(
                    target=self._kill_if_hung, args=[self._process], name="watchdog", daemon=True
                ).start()
            return
        if event == "output":
            self._output.append(fields.get("line", ""))
        self.on_event(event, fields)
        if event == "ready":
            self._ready = fields
            self._ready_or_exited.set()


async def with_heartbeat(work: Awaitable[T]) -> T:
    """Await the work. If this process is a sidecar, keep telling its parent that the loop runs."""

    def beat() -> None:
        with contextlib.suppress(OSError):
            print('{"event": "heartbeat"}', flush=True)
        asyncio.get_running_loop().call_later(HEARTBEAT_S, beat)

    if os.environ.get(PARENT_VARIABLE) == str(os.getppid()):
        beat()
    return await work


def parse_event(line: str) -> tuple[str, dict[str, Any]]:
    """The name and the fields of the event on one line of a child's output."""
    with contextlib.suppress(ValueError):
        match json.loads(line):
            case {"event": str(event), **fields}:
                return event, fields
            case _:
                pass
    return "output", {"line": line.rstrip().removeprefix("leftfold: ")}
