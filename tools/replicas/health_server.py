"""Answers the health probes of load balancers and container platforms, over HTTP.

    /livez    200 as long as the replica's supervisor answers, so a restart would not help
    /readyz   200 if clients are served: by this replica, or by the leader whose address it gives;
              and if its web server and FIX acceptor listen, where it has them
    /leader   200 if this replica is the leader; during a planned stop, until it has handed over

Otherwise the answer is 503, with the reason as a line of text. The answers reveal only whether the
replica is serving (health.py), and need neither TLS nor a token.
"""

import contextlib
import http.server
import os
import threading
import time
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

from attrs import evolve

from ...runtime.errors import OperatorError
from .health import Health, health_for_clients
from .threaded_server import ThreadedServer

CACHE_S = 0.2
"""How long an answer is cached, so that probes cannot hog the CPU."""
REQUESTS_MAX = 32
REQUEST_TIMEOUT_S = 5


@contextlib.contextmanager
def serve_health(
    directory: Path, host: str, port: int, missing_servers: Callable[[], list[str]] = list
) -> Generator[int]:
    """Answer probes in threads of the process that runs the replica. Yields the port."""
    server = HealthServer(host, port, directory, missing_servers)
    thread = threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True)
    thread.start()
    try:
        yield server.server_address[1]
    finally:
        server.shutdown()
        server.server_close()


class HealthServer(ThreadedServer):
    """Answers probes. Connections beyond REQUESTS_MAX at a time are closed."""

    def __init__(
        self, host: str, port: int, directory: Path, missing_servers: Callable[[], list[str]]
    ) -> None:
        self.directory = directory
        self.missing_servers = missing_servers
        # A status file that exists already is from an earlier run. The answer stays "starting"
        # until the supervisor has replaced that file.
        self.stale_signature = self.signature()
        self.slots = threading.BoundedSemaphore(REQUESTS_MAX)
        self.lock = threading.Lock()
        self.cached = Health(True, False, False, "starting")
        self.cached_until_s = 0.0
        super().__init__(host, port, Probe, "--health")

    def signature(self) -> tuple[int, int] | None:
        """Identifies the current version of replica.json."""
        with contextlib.suppress(OSError):
            stat = os.stat(self.directory / "replica.json")
            return stat.st_ino, stat.st_mtime_ns
        return None

    def health(self) -> Health:
        """The current health. Files left by an earlier run are ignored."""
        with self.lock:
            if time.monotonic() >= self.cached_until_s:
                if self.stale_signature != self.signature():
                    self.stale_signature = None
                    with contextlib.suppress(OperatorError):
                        self.cached = health_for_clients(self.directory)
                self.cached_until_s = time.monotonic() + CACHE_S
            health = self.cached
        if health.is_serving and (missing := self.missing_servers()):
            description = f"{health.description}; waiting for {' and '.join(missing)}"
            return evolve(health, is_serving=False, description=description)
        return health

    def process_request(self, request: Any, client_address: Any) -> None:
        """Answer in a thread, unless too many are running."""
        if self.slots.acquire(blocking=False):
            super().process_request(request, client_address)
        else:
            self.shutdown_request(request)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        """Answer, and release the semaphore."""
        try:
            super().process_request_thread(request, client_address)
        finally:
            self.slots.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Print no traceback when a client hangs up."""


CHECKS: dict[str, Callable[[Health], bool]] = {
    "/livez": lambda health: True,
    "/readyz": lambda health: health.is_serving,
    "/leader": lambda health: health.is_leader,
}


class Probe(http.server.BaseHTTPRequestHandler):
    """One request."""

    timeout = REQUEST_TIMEOUT_S
    server_version, sys_version = "leftfold", ""

    def do_GET(self) -> None:
        """Answer with a status and a line of text."""
        check = CHECKS.get(self.path.partition("?")[0])
        assert isinstance(self.server, HealthServer)
        health = self.server.health()
        body = f"{health.description}\n" if check else f"Ask for {', '.join(CHECKS)}.\n"
        if check is None:
            self.send_response(404)
        else:
            self.send_response(200 if check(health) else 503)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body.encode())

    do_HEAD = do_OPTIONS = do_GET  # HAProxy's health checks use OPTIONS by default.

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing, since probes come every second."""
