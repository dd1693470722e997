"""The replica, the web server, the FIX acceptor and the console that `leftfold dev` runs.

Their ports stay the same across restarts, and the page's port stays open: this process holds its
socket, so a request that arrives during a restart waits for the next web server. A restart prints
only what is new, and whatever goes wrong.
"""

import re
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from attrs import Factory, define, field

from ...runtime.client.credentials import TOKEN_VARIABLE
from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import address_text
from ..replicas.fix_sidecar import fix_sidecar
from ..replicas.sidecar import Sidecar
from ..replicas.web_sidecar import web_sidecar
from .run_display import Display

ROUTINE_EVENTS = frozenset({"starting", "role", "draining", "snapshot", "stopped"})
ROUTINE_NOTICE = re.compile(r"From entry \d+ on, build \S+ of the app is active")
QUIET_S = 3.0
"""Progress is shown only once a start or a stop has taken this long."""
REPLICA_STOP_S = 60.0
NOTICES_MAX = 1_000


def listen_for_pages(host: str, port: int) -> socket.socket:
    """The web server's socket. Raises OperatorError."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family, backlog=1024)
    except OSError as error:
        raise OperatorError(
            f"Cannot listen on {host}:{port}: {error.strerror}. Choose another port with --web."
        ) from None


@define(eq=False)
class Processes:
    """Starts and stops them. Their events arrive on other threads."""

    app: str
    directory: Path
    host: str
    port: int
    pages: socket.socket | None
    caller: str | None
    say: Callable[[str], None]
    has_fix: bool = False
    is_ready: bool = field(default=False, init=False)
    """Whether the replica has become ready since its last start."""
    _display: Display = field(
        default=Factory(lambda self: Display(self.directory), takes_self=True), init=False
    )
    _replica: Sidecar | None = field(default=None, init=False)
    _web: Sidecar | None = field(default=None, init=False)
    _fix: Sidecar | None = field(default=None, init=False)
    _fix_arguments: Sequence[str] = field(default=(), init=False)
    """Those of the last acceptor, which name the port that it had."""
    _console: Sidecar | None = field(default=None, init=False)
    _notices: set[str] = field(factory=set[str], init=False)
    _showing: threading.Lock = field(factory=threading.Lock, init=False)

    def start(self) -> None:
        """Start the replica, and the servers once that is ready. If the log does not have the
        old sources, the saved code replays all of it."""
        self.is_ready = False
        self._display.recovery_began_s = None  # The last start may have failed.
        self._display.quiet_until_s = time.monotonic() + QUIET_S
        address = ("--host", self.host, "--port", str(self.port))
        self._replica = Sidecar(
            ["run", self.app, f"--dir={self.directory}", *address, "--accept-build", "--unlisted"],
            self._on_replica_event,
            environment={TOKEN_VARIABLE: ""},
            stop_s=REPLICA_STOP_S,
        )
        self._replica.start()

    def stop(self) -> None:
        """Stop the replica and the servers, and wait until they have exited."""
        self._display.quiet_until_s = time.monotonic() + QUIET_S
        replica, self._replica = self._replica, None
        for _ in range(2):  # A replica that has just become ready starts the servers again.
            web, self._web = self._web, None
            fix, self._fix = self._fix, None
            for process in filter(None, (web, fix, replica)):
                process.stop()
            if fix is not None:
                self._fix_arguments = fix.arguments

    def start_console(self, *, opens_browser: bool) -> None:
        """Start the console on the data directory."""
        options = ["--open"] if opens_browser else []
        self._console = Sidecar(["console", str(self.directory), *options], self._on_console_event)
        self._console.start()

    def stop_console(self) -> bool:
        """Returns whether it had been started."""
        console, self._console = self._console, None
        if console is not None:
            console.stop()
        return console is not None

    def _on_replica_event(self, event: str, fields: dict[str, Any]) -> None:
        if event == "ready":
            host, self.port = fields["address"]
            self.is_ready = True
            if self.pages is not None and self._web is None:
                self._start_web(address_text((host, self.port)), self.pages)
            if self.has_fix and self._fix is None:
                self._start_fix(address_text((host, self.port)))
        if event == "exited":
            self.say(f"The replica {fields['reason']}. It starts again when you save.")
        elif event == "output" and "process" not in fields:
            # A failed start is printed both as text and as the event "failed".
            if " leftfold: " not in fields["line"]:
                self.say(fields["line"])
        elif event not in ROUTINE_EVENTS:
            self._show(event, fields)

    def _start_web(self, connect: str, pages: socket.socket) -> None:
        options = [f"--listening-fd={pages.fileno()}"]
        options += ["--caller", self.caller] if self.caller else []
        self._web = web_sidecar(self.app, connect, pages.getsockname()[1], self._show, options)
        self._web.environment = {TOKEN_VARIABLE: ""}
        self._web.inherited_fds = [pages.fileno()]
        self._web.start()
        with suppress(OSError):  # The vite.config.js of `leftfold new --react` reads this.
            (self.directory / "web-port").write_text(str(pages.getsockname()[1]))

    def _start_fix(self, connect: str) -> None:
        self._fix = fix = fix_sidecar(self.app, connect, self.directory, self._show)
        fix.arguments = self._fix_arguments or fix.arguments
        fix.environment = {TOKEN_VARIABLE: ""}
        fix.start()

    def _show(self, event: str, fields: dict[str, Any]) -> None:
        with self._showing:
            if event == "notice":
                if fields["sentence"] in self._notices or ROUTINE_NOTICE.match(fields["sentence"]):
                    return
                if len(self._notices) < NOTICES_MAX:
                    self._notices.add(fields["sentence"])
            self._display.observe(event, fields, time.time())

    def _on_console_event(self, event: str, fields: dict[str, Any]) -> None:
        """Print the console's address and errors. The page shows the indexing progress."""
        if event == "ready":
            self.say(f"Console on {fields['url']}")
        elif event == "output":
            self.say(f"Console: {fields['line']}")
