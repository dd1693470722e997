"""A `leftfold` command as a child process, such as a web server or a backup schedule.

The child runs with `--json --end-with=PID`, so the kernel kills it when this process dies. Each
line of its output becomes an event: a JSON object with the key "event" is that event, and any other
line (an error message, something the app printed) is the event "output" with the field "line".
"""

import contextlib
import json
import os
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

from attrs import define, field

from ...runtime.errors import OperatorError

OnEvent = Callable[[str, dict[str, Any]], Any]
STOP_S = 10.0
READY_S = 120.0
OUTPUT_LINES_MAX = 20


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
    """How long after an exit the child is restarted; None for never."""
    expendable: bool = field(default=False, kw_only=True)
    """Whether the kernel should kill this child first when memory runs out."""
    _process: "subprocess.Popen[str] | None" = field(default=None, init=False)
    _thread: threading.Thread | None = field(default=None, init=False)
    _spawning: threading.Lock = field(factory=threading.Lock, init=False)
    _stopping: threading.Event = field(factory=threading.Event, init=False)
    _ready_or_exited: threading.Event = field(factory=threading.Event, init=False)
    _ready: dict[str, Any] | None = field(default=None, init=False)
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

    def stop(self) -> None:
        """Send SIGTERM, then SIGKILL after `STOP_S`, and wait until the child is gone."""
        with self._spawning:
            self._stopping.set()
        if self._process is None or self._thread is None:
            return
        self._process.terminate()
        try:
            self._process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._thread.join(STOP_S)  # Delivers its last events; a grandchild may hold the pipe open.

    def _supervise(self) -> None:
        while True:
            try:
                reason = self._run()
            except OSError as error:
                reason = f"could not be started ({error.strerror})"
            self._ready_or_exited.set()
            if not self._stopping.is_set():
                self.on_event("exited", {"reason": reason})
            if self.restart_s is None or self._stopping.wait(self.restart_s):
                return

    def _run(self) -> str:
        """Run the child once, and return how it ended."""
        name, *rest = self.arguments
        command = (sys.executable, "-P", "-m", "leftfold.tools", name)
        with self._spawning:
            if self._stopping.is_set():
                return "was stopped"
            self._process = process = subprocess.Popen(
                [*command, "--json", f"--end-with={os.getpid()}", *rest],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
                env=os.environ | self.environment,
                process_group=0,  # Ctrl-C reaches only the parent, which stops things in order.
            )
        if self.expendable:
            with contextlib.suppress(OSError):
                Path(f"/proc/{process.pid}/oom_score_adj").write_text("1000")
        assert process.stdout is not None
        with process:
            for line in process.stdout:
                self._deliver(*parse_event(line))
        code = process.returncode
        return f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"

    def _deliver(self, event: str, fields: dict[str, Any]) -> None:
        if event == "output":
            self._output.append(fields.get("line", ""))
        self.on_event(event, fields)
        if event == "ready":
            self._ready = fields
            self._ready_or_exited.set()


def parse_event(line: str) -> tuple[str, dict[str, Any]]:
    """The name and the fields of the event on one line of a child's output."""
    with contextlib.suppress(ValueError):
        match json.loads(line):
            case {"event": str(event), **fields}:
                return event, fields
            case _:
                pass
    return "output", {"line": line.rstrip().removeprefix("leftfold: ")}
