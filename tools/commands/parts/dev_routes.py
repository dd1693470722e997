"""The app's own routes under `leftfold dev`: the service of [routes], and one origin for it and the
web server.

The service restarts with the replica, whose app it may import. A save that concerns only the service
restarts nothing else.

The *service* is the app's own HTTP server. A *proxy* takes over the public port, and passes each
request either to the service or to leftfold's web server, so browsers see a single origin.
"""

import os
import socket
import sys
import threading
from collections.abc import Callable, Collection
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from attrs import define, field

from ....runtime.client.transport.credentials import AUTHORITY_VARIABLE, TOKEN_VARIABLE
from ....runtime.errors import OperatorError
from ....runtime.missing_packages import require_package
from ....runtime.replica.server_socket import server_socket
from ....runtime.replica.settings_file import SettingsFile
from ...replicas.fork_server import ForkServer
from ...replicas.own_routes import CONNECT_VARIABLE, OwnRoutes, own_routes
from ...replicas.sidecar import Sidecar
from .dev_imports import imported_files
from .dev_ports import WantedPort
from .dev_proxy import LOOPBACK, DevProxy

PROGRAM = sys.executable, "-P", "-m", "leftfold.tools.commands.parts.dev_service"


def routes_for_dev(file: SettingsFile, *, has_web: bool) -> OwnRoutes | None:
    """The declared routes, if any. Raises OperatorError if `dev` cannot serve them."""
    if (routes := own_routes(file)) is None:
        return None
    if not has_web:
        raise OperatorError("[routes] shares the web server's port: add [web] to leftfold.toml.")
    if "tls-certificate" in file.table("web"):
        raise OperatorError(
            "With [routes], `leftfold dev` serves plain HTTP: remove tls-certificate and tls-key "
            "from [web]."
        )
    if routes.app:
        require_package("uvicorn")
    return routes


def service_port(routes: OwnRoutes) -> WantedPort:
    """Where the service listens."""
    return WantedPort(LOOPBACK, routes.port, "`port` under [routes]")


@define(eq=False)
class DevRoutes:
    """The proxy and the service, from `open` to `close`."""

    routes: OwnRoutes
    say: Callable[[str], None]
    _held: ExitStack = field(factory=ExitStack, init=False)
    _listener: socket.socket | None = field(default=None, init=False)
    """The service's listening socket, or None if the app's author runs the service."""
    _interpreter: ForkServer = field(
        factory=lambda: ForkServer(PROGRAM, os.environ.copy), init=False
    )
    _service: Sidecar | None = field(default=None, init=False)
    _replica: str = field(default="", init=False)
    """The replica's address, while it serves."""
    _changing: threading.Lock = field(factory=threading.Lock, init=False)
    """The replica's events start the service on another thread."""

    def open(self, public: socket.socket) -> socket.socket:
        """Serve the public socket, and return another for the web server. Raises OperatorError."""
        if self.routes.app:
            self._listener = self._held.enter_context(service_port(self.routes).listen())
            self._interpreter.prepare()
        web = self._held.enter_context(server_socket(LOOPBACK, 0))
        proxy = DevProxy(public, web.getsockname()[1], self.routes)
        proxy.start()
        self._held.callback(proxy.stop)
        return web

    def start(self, replica: str) -> None:
        """Start the service for the replica at this address, unless it runs."""
        with self._changing:
            self._replica = replica
            self._start_service()

    def restart(self) -> None:
        """Run the service's saved code, if the replica serves."""
        with self._changing:
            self._stop_service()
            self._start_service()

    def stop(self) -> None:
        """Stop the service until the next `start`."""
        with self._changing:
            self._replica = ""
            self._stop_service()

    def close(self) -> None:
        """End the service and the proxy."""
        self.stop()
        self._interpreter.close()
        self._held.close()

    def is_sole_user(self, saved: Collection[Path], root: Path, others: Collection[str]) -> bool:
        """Whether the service imports all these files, and the `others` import none of them. Each of
        those is given as module:attribute."""
        own = imported_files(root, [_module_of(self.routes.app)])
        return {*saved} <= own - imported_files(root, map(_module_of, others))

    def _start_service(self) -> None:
        if self._listener is None or self._service is not None or not self._replica:
            return
        variables = {CONNECT_VARIABLE: self._replica, TOKEN_VARIABLE: "", AUTHORITY_VARIABLE: ""}
        self._service = Sidecar(
            ["routes", self.routes.app, str(self._listener.fileno())],
            self._on_event,
            environment=variables,
            inherited_fds=[self._listener.fileno()],
            interpreter=self._interpreter,
        )
        self._service.start()

    def _stop_service(self) -> None:
        if self._service is not None:
            self._service.stop()
            self._service = None

    def _on_event(self, event: str, fields: dict[str, Any]) -> None:
        if event == "ready" and fields.get("is_loaded"):
            self.say(f"{self.routes.app} serves {', '.join(self.routes.paths)}.")
        elif event == "ready":
            self.say(f"{self.routes.app} could not be imported. It starts again when you save.")
        elif event == "exited":
            self.say(f"{self.routes.app} {fields['reason']}. It starts again when you save.")
        else:  # structlog's lines have the key "event" too.
            self.say(f"Routes: {fields['line'] if event == 'output' else {event: fields}}")


def _module_of(name: str) -> str:
    return name.partition(":")[0]
