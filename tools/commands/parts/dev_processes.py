"""The replica, the web server, the FIX acceptor and the console that `leftfold dev` runs.

Their ports stay the same across restarts, and the page's port stays open: this process holds its
socket, so a request that arrives during a restart waits for the next web server. A restart prints
only what is new, and whatever goes wrong.

The replica and the servers are forked from long-lived *interpreters* (`ForkServer`), which have
imported leftfold already. So a restart imports only the app.

Each child process is a `Sidecar`, which reports what happens to it as events. `prepare` starts the
interpreters once. A restart is then `stop` and `start`. `start` launches only the replica, and its
event "ready" starts the servers and the app's own routes. The console has its own lifetime.
"""

import os
import re
import secrets
import socket
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from attrs import Factory, define, field

from ....runtime.client.transport.credentials import TOKEN_VARIABLE
from ....runtime.errors import OperatorError
from ....runtime.replica.environment import clean_environment
from ....runtime.replica.host_address import address_text
from ....runtime.replica.identity import load_identity
from ....runtime.replica.server_socket import local_host
from ...console.secret import SECRET_VARIABLE, new_secret
from ...replicas.fix_sidecar import fix_sidecar
from ...replicas.fork_server import ForkServer
from ...replicas.sidecar import Sidecar
from ...replicas.web_sidecar import reporting_environment, web_sidecar
from .dev_routes import DevRoutes
from .run_display import Display

ROUTINE_EVENTS = frozenset({"starting", "role", "draining", "snapshot", "stopped"})
ROUTINE_NOTICE = re.compile(r"From entry \d+ on, build \S+ of the app is active")
QUIET_S = 3.0
"""Progress is shown only once a start or a stop has taken this long."""
REPLICA_STOP_S = 60.0
NOTICES_MAX = 1_000
STUCK = "no client is served until it ends"
"""Part of the warning of a replica that is stuck (runtime/supervisor/stalls.py)."""


def _fork_server(command: str, environment: Callable[[], dict[str, str]]) -> ForkServer:
    """An interpreter for a `leftfold` command, which has begun its imports."""
    program = [sys.executable, "-P", "-m", "leftfold.tools.forked_command", command]
    server = ForkServer(program, environment)
    server.prepare()
    return server


@define(eq=False)
class Generation:
    """A replica and its servers, from one save to the next."""

    replica: Sidecar
    servers: list[Sidecar]

    def stop(self) -> None:
        """Stop the servers and the replica, and wait until they have exited."""
        # The replica may become ready while it is being stopped, which starts its servers on
        # another thread. The second round stops those.
        for _ in range(2):
            for process in (*self.servers, self.replica):
                process.stop()


@define(eq=False)
class Processes:
    """Starts and stops the replica and its servers. Their events arrive on other threads."""

    app: str
    directory: Path
    host: str
    port: int
    pages: socket.socket | None
    """The listening socket for browsers, or None if there is no web server."""
    caller: str | None
    say: Callable[[str], None]
    has_fix: bool = False
    is_insecure: bool = False
    routes: DevRoutes | None = None
    console_port: int | None = None
    """The console's port, or None until the console has chosen one."""
    _console_secret: str = field(factory=new_secret, init=False)
    _web_socket: socket.socket | None = field(default=None, init=False)
    """The web server's listening socket. It is `pages`, unless a proxy serves `pages`."""
    is_ready: bool = field(default=False, init=False)
    """Whether the replica has become ready since its last start."""
    is_stuck: bool = field(default=False, init=False)
    """Whether the replica runs a command that may never end. A stop does not wait for that
    command."""
    _display: Display = field(
        default=Factory(lambda self: Display(self.directory), takes_self=True), init=False
    )
    _running: Generation | None = field(default=None, init=False)
    _interpreters: dict[str, ForkServer] = field(factory=dict[str, ForkServer], init=False)
    """The fork servers, by the command that each forks."""
    _new_hash_seed: int = field(factory=lambda: secrets.randbits(32), init=False)
    """The seed for a directory that holds no replica yet."""
    _address: str = field(default="", init=False)
    """The address at which the last replica served."""
    _fix: Sidecar | None = field(default=None, init=False)
    """The last acceptor, whose arguments name the port that it had."""
    _console: Sidecar | None = field(default=None, init=False)
    _notices: set[str] = field(factory=set[str], init=False)
    """The notices that were shown already, which a restart does not repeat."""
    _is_draining: bool = field(default=False, init=False)
    """Whether the replica has reported that it is stopping."""
    _showing: threading.Lock = field(factory=threading.Lock, init=False)
    """Lets only one of the threads that deliver events use `_display` and `_notices` at a time."""

    @property
    def is_serving(self) -> bool:
        """Whether the replica is ready, and no server is still starting."""
        if self._running is None or not self.is_ready:
            return False
        return not any(server.is_starting for server in self._running.servers)

    def prepare(self) -> None:
        """Start the interpreters, so that they do their imports side by side."""
        assert not self._interpreters
        self._web_socket = self.pages
        if self.routes is not None and self.pages is not None:
            self._web_socket = self.routes.open(self.pages)
        self._interpreters["run"] = _fork_server("run", self._replica_environment)
        for command, is_used in (("web", self.pages is not None), ("fix", self.has_fix)):
            if is_used:
                self._interpreters[command] = _fork_server(command, os.environ.copy)

    def _replica_environment(self) -> dict[str, str]:
        try:
            return clean_environment(load_identity(self.directory).hash_seed)
        except OperatorError:
            return clean_environment(self._new_hash_seed)

    def start(self, skips: Sequence[str] = ()) -> None:
        """Start the replica, which skips these commands, and the servers once that is ready."""
        self.is_ready = self.is_stuck = self._is_draining = False
        self._display.recovery_began_s = None  # The last start may have failed.
        self._display.quiet_until_s = time.monotonic() + QUIET_S
        self._running = Generation(self._new_replica(skips), [])
        self._running.replica.start()

    def stop(self) -> None:
        """Stop the replica and the servers, and wait until they have exited."""
        self._display.quiet_until_s = time.monotonic() + QUIET_S
        self._stop_routes()  # First, so that their service can close its session.
        if self._running is not None:
            self._running.stop()
            self._running = None
        self._stop_routes()  # The replica may have become ready meanwhile.

    def _stop_routes(self) -> None:
        if self.routes is not None:
            self.routes.stop()

    def close(self) -> None:
        """Stop every process."""
        self.stop_console()
        self.stop()
        for interpreter in self._interpreters.values():
            interpreter.close()
        if self.routes is not None:
            self.routes.close()

    def start_console(self, *, opens_browser: bool) -> None:
        """Start the console on the data directory."""
        options = ["--open"] if opens_browser else []
        if self.console_port is not None:
            options.append(f"--port={self.console_port}")
        self._console = Sidecar(
            ["console", str(self.directory), *options],
            self._on_console_event,
            environment={SECRET_VARIABLE: self._console_secret},
        )
        self._console.start()

    def stop_console(self) -> bool:
        """Stop the console, and return whether it had been started."""
        console, self._console = self._console, None
        if console is not None:
            console.stop()
        return console is not None

    def _on_replica_event(self, event: str, fields: dict[str, Any]) -> None:
        if event == "ready":
            host, self.port = fields["address"]
            self._address = address_text((local_host(host), self.port))
            self._start_servers()
            self.is_ready, self.is_stuck = True, False
        if event == "exited":
            self.say(f"The replica {fields['reason']}. It starts again when you save.")
        elif event == "output" and "process" not in fields:
            # The replica reports a failed start twice: as a line with " leftfold: ", and as the
            # event "failed". Only the event is shown.
            if " leftfold: " not in fields["line"]:
                self.say(fields["line"])
        elif event not in ROUTINE_EVENTS:
            self._show(event, fields)
        self._follow_stuck(event, fields)

    def _follow_stuck(self, event: str, fields: dict[str, Any]) -> None:
        """Note from the replica's events whether it is stuck, and whether it is stopping. If it is
        both, hurry it, since it would wait in vain for the stuck command."""
        if event == "draining":
            self._is_draining = True
        elif event == "warning" and STUCK in fields["sentence"]:
            self.is_stuck = True
            self.say("If it has an endless loop, correct that and save: it is then skipped.")
        else:
            return
        if self.is_stuck and self._is_draining and (running := self._running):
            running.replica.hurry()

    def _start_servers(self) -> None:
        """Start the servers and the app's own routes, now that the replica is ready."""
        assert self._running is not None
        self._running.servers = self._running.servers or self._new_servers()
        for server in self._running.servers:
            server.start()
        if self.routes is not None:
            self.routes.start(self._address)
        if self.pages is not None:
            with suppress(OSError):  # The vite.config.js of `leftfold new --react` reads this.
                (self.directory / "web-port").write_text(str(self.pages.getsockname()[1]))

    def _new_replica(self, skips: Sequence[str]) -> Sidecar:
        options = ["--host", self.host, "--port", str(self.port)]
        options += [f"--skip={position}" for position in skips]
        options += ["--insecure-i-know"] if self.is_insecure else []
        return Sidecar(
            ["run", self.app, f"--directory={self.directory}", *options],
            self._on_replica_event,
            environment={TOKEN_VARIABLE: ""},
            stop_s=REPLICA_STOP_S,
            interpreter=self._interpreters["run"],
        )

    def _new_servers(self) -> list[Sidecar]:
        servers: list[Sidecar] = []
        if self._web_socket is not None:
            servers.append(self._new_web_server(self._web_socket))
        if self.has_fix:
            servers.append(self._new_acceptor())
        for server in servers:
            server.environment = {TOKEN_VARIABLE: "", **reporting_environment(self.directory)}
            command = server.arguments[0]  # "web" or "fix".
            server.interpreter = self._interpreters[command]
        return servers

    def _new_web_server(self, pages: socket.socket) -> Sidecar:
        options = [f"--listening-fd={pages.fileno()}"]
        options += ["--caller", self.caller] if self.caller else []
        web = web_sidecar(self.app, self._address, pages.getsockname()[1], self._show_web, options)
        web.inherited_fds = [pages.fileno()]
        return web

    def _new_acceptor(self) -> Sidecar:
        fix = fix_sidecar(self.app, self._address, self.directory, self._show)
        if self._fix is not None:
            fix.arguments = self._fix.arguments  # This keeps the previous acceptor's port.
        self._fix = fix
        return fix

    def _show_web(self, event: str, fields: dict[str, Any]) -> None:
        """Show an event of the web server. Behind the proxy of [routes], that server has a private
        port, so its URL is replaced with the one that browsers use."""
        if self.routes is not None and self.pages is not None and "web" in fields:
            url = f"http://{address_text(self.pages.getsockname()[:2])}"
            fields = {"sentence": fields["sentence"].replace(fields["web"], url), "web": url}
        self._show(event, fields)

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
            self.console_port = urlsplit(str(fields["url"])).port
            self.say(f"Console on {fields['url']}")
        elif event == "output":
            self.say(f"Console: {fields['line']}")
