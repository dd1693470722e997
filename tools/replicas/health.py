"""Health checks of a replica, for scripts, load balancers and container platforms.

    /livez    200 as long as the replica's supervisor answers, so a restart would not help
    /readyz   200 if clients are served: by this replica, or by the leader whose address it gives;
              and if its web server and FIX acceptor listen, where it has them
    /leader   200 if this replica is the leader; during a planned stop, until it has handed over

Otherwise the answer is 503, with the reason as a line of text. A replica whose logic or disk has
stalled or whose gateway spins, or a follower that is far behind, does not count as serving. Nor, for
probes and `status`, does one whose certificate has expired. The information comes from the files in the
replica's directory, so a probe costs the replica nothing. The answers reveal only whether it is
serving, and need neither TLS nor a token.
"""

import contextlib
import http.server
import os
import threading
import time
from collections.abc import Callable, Generator, Mapping
from pathlib import Path
from typing import Any

from attrs import evolve, frozen

from ...raft import Role
from ...runtime.errors import OperatorError
from ...runtime.replica.memory_use import usage_text
from ...runtime.replica.topology import CONSENSUS, GATEWAY
from ...runtime.supervisor.stalls import position_name
from ...runtime.supervisor.supervisor import read_status
from ..terminal.plurals import counted
from .status_file import FINAL_STATES, is_leftfold, take_sample
from .threaded_server import ThreadedServer

LEADER = list(Role).index(Role.LEADER)
"""The value of consensus's `role` counter on a leader."""
NOTICED_MS, FAR_BEHIND_MS = 1_000, 10_000
DISK_STALLED = "its disk has stopped storing the log"
CACHE_S = 0.2
"""How long an answer is cached, so that probes cannot hog the CPU."""
REQUESTS_MAX = 32
REQUEST_TIMEOUT_S = 5


@frozen
class Health:
    """Whether a replica is running, is serving and is the leader, with a description."""

    is_running: bool
    is_serving: bool
    is_leader: bool
    description: str
    declines_entries: bool = False
    """Whether it is a follower with a full disk, whose log stands still while the cluster goes on."""


def health_of(directory: Path) -> Health:
    """The health of a directory's replica. Raises OperatorError if there is none."""
    record = read_status(directory)
    state: str = record["state"]
    if not is_leftfold(record["pids"]["supervisor"]):
        return Health(
            False, False, False, state if state in FINAL_STATES else f"dead (it was {state})"
        )
    return health_while_running(directory, record)


def health_while_running(directory: Path, record: Mapping[str, Any]) -> Health:
    """The health of a replica with this status, for a caller who knows that its processes run."""
    state: str = record["state"]
    if record.get("stuck") and state not in FINAL_STATES:
        stuck = record["stuck"]  # Omit its message: it has a path, and anyone may ask.
        return Health(True, False, False, f"stuck in {position_name(stuck)}")
    if state == "draining":  # It keeps the lead until its servers have stopped.
        return Health(True, False, _health_after_start(directory, record).is_leader, state)
    if state != "ready":
        return Health(state not in FINAL_STATES, False, False, state)
    return _health_after_start(directory, record)


def _health_after_start(directory: Path, record: Mapping[str, Any]) -> Health:
    if record.get("gateway_spins"):
        return Health(True, False, False, "the gateway runs without serving")
    consensus = take_sample(directory).roles.get(CONSENSUS)
    if consensus is not None and consensus.counters.get("disk_stalled"):
        return Health(True, False, False, DISK_STALLED)
    leader = 0 if consensus is None else consensus.counters.get("leader", 0)
    if consensus is None or not leader:
        return Health(True, False, False, "no leader is known")
    is_leader = consensus.counters.get("role") == LEADER
    description = "leads" if is_leader else f"follows replica {leader}"
    if lag := lag_line(consensus.counters):
        description += f"; {lag}"
    # A slow leader is still the only replica that answers.
    is_far_behind = not is_leader and consensus.counters.get("logic_lag_ms", 0) >= FAR_BEHIND_MS
    is_serving = not is_far_behind and not consensus.counters.get("logic_stalled")
    declines_entries = not is_leader and bool(consensus.counters.get("disk_full"))
    return Health(True, is_serving, is_leader and is_serving, description, declines_entries)


def health_for_clients(directory: Path) -> Health:
    """The replica's health for a client that has yet to connect. Backups need no valid
    certificate."""
    health = health_of(directory)
    gateway = take_sample(directory).roles.get(GATEWAY) if health.is_running else None
    if gateway is not None and gateway.counters.get("certificate_expired"):
        return Health(True, False, False, f"{health.description}; its certificate has expired")
    return health


def memory_line(consensus: Mapping[str, int]) -> str:
    """Usage and limit, by the counters of consensus; empty if it has not measured them."""
    limit = consensus.get("memory_limit_bytes")
    if not limit:
        return ""
    full = ", full" if consensus["memory_full"] else ""
    return f"memory: {usage_text(consensus['memory_in_use_bytes'], limit)}{full}"


def overload_line(consensus: Mapping[str, int]) -> str:
    """How long the leader has been overloaded, by the counters of consensus; empty if it is not."""
    if not (seconds := consensus.get("overloaded_s")):
        return ""
    line = f"overloaded for {seconds:,} s: logic is not keeping up"
    if queued := consensus["requests_queued"]:
        line += f", with {counted(queued, 'request')} waiting here and perhaps more in the clients"
    return line


def lag_line(consensus: Mapping[str, int]) -> str:
    """How far logic is behind, by the counters of consensus; empty if clients would not notice."""
    lag_ms = consensus.get("logic_lag_ms", 0)
    if lag_ms < NOTICED_MS:
        return ""
    entries = max(0, consensus["commit_index"] - consensus["applied_index"])
    stalled = " and makes no progress" if consensus["logic_stalled"] else ""
    return f"logic is {counted(entries, 'entry', 'entries')} ({lag_ms // 1000} s) behind{stalled}"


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
        self.send_response(404 if check is None else 200 if check(health) else 503)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body.encode())

    do_HEAD = do_OPTIONS = do_GET  # HAProxy's health checks use OPTIONS by default.

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing, since probes come every second."""
