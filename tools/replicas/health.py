"""Whether a replica runs, serves and leads: for scripts, load balancers and container platforms.

    /livez    200 as long as the replica's supervisor answers: starting it again would not help
    /readyz   200 if clients are served: by this replica, or by the leader whose address it gives
    /leader   200 if this replica leads

Anything else is answered with 503 and the reason, as a line of text. What is known comes from the
files in the replica's directory, so that asking costs the replica nothing. The answers tell nobody
more than whether it serves, and need neither TLS nor a token.
"""

import contextlib
import http.server
import os
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

from attrs import frozen

from ...raft import Role
from ...runtime.errors import OperatorError
from ...runtime.replica.topology import CONSENSUS
from ...runtime.supervisor.stalls import message_name
from ...runtime.supervisor.supervisor import read_status
from .status_file import FINAL_STATES, is_leftfold, take_sample

LEADER = list(Role).index(Role.LEADER)
"""The number that consensus counts for the role of a leader."""
KEPT_S = 0.2
"""How long an answer is good for: nobody can keep the processor busy by asking."""
REQUESTS_MAX = 32
REQUEST_S = 5


@frozen
class Health:
    """What is known of a replica."""

    runs: bool
    serves: bool
    leads: bool
    says: str


def health_of(directory: Path) -> Health:
    """The health of a directory's replica. Raises OperatorError if there is none."""
    record = read_status(directory)
    state: str = record["state"]
    if not is_leftfold(record["pids"]["supervisor"]):
        return Health(
            False, False, False, state if state in FINAL_STATES else f"dead (it was {state})"
        )
    if record.get("stuck") and state not in FINAL_STATES:
        stuck = record["stuck"]  # Without the sentence: anybody may ask, and it has a path.
        where = f"{stuck['index']}.{stuck['ordinal']} ({message_name(stuck)})"
        return Health(True, False, False, f"stuck in the command at {where}")
    if state != "ready":
        return Health(state not in FINAL_STATES, False, False, state)
    consensus = take_sample(directory).roles.get(CONSENSUS)
    leader = 0 if consensus is None else consensus.counters.get("leader", 0)
    if consensus is None or not leader:
        return Health(True, False, False, "no leader is known")
    leads = consensus.counters.get("role") == LEADER
    return Health(True, True, leads, "leads" if leads else f"follows replica {leader}")


@contextlib.contextmanager
def serve_health(directory: Path, host: str, port: int) -> Generator[int]:
    """Answer requests in threads of this process, which runs the replica; gives the port."""
    try:
        server = HealthServer(host, port, directory)
    except OSError as error:
        raise OperatorError(
            f"Cannot listen on {host}:{port}: {error.strerror}. Choose another port with --health."
        ) from None
    thread = threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True)
    thread.start()
    try:
        yield server.server_address[1]
    finally:
        server.shutdown()
        server.server_close()


class HealthServer(socketserver.ThreadingTCPServer):
    """Answers probes; those beyond REQUESTS_MAX at once are closed."""

    daemon_threads = True
    allow_reuse_address = True

    def __init__(self, host: str, port: int, directory: Path) -> None:
        if ":" in host:
            self.address_family = socket.AF_INET6
        self.directory = directory
        self.before = self.signature()
        self.places = threading.BoundedSemaphore(REQUESTS_MAX)
        self.asking = threading.Lock()
        self.known = Health(True, False, False, "starting")
        self.until_s = 0.0
        super().__init__((host, port), Probe)

    def signature(self) -> tuple[int, int] | None:
        """Tells apart two states of replica.json."""
        with contextlib.suppress(OSError):
            found = os.stat(self.directory / "replica.json")
            return found.st_ino, found.st_mtime_ns
        return None

    def health(self) -> Health:
        """The health now. What an earlier run left in the directory says nothing."""
        with self.asking:
            if time.monotonic() >= self.until_s:
                if self.before != self.signature():
                    self.before = None
                    with contextlib.suppress(OperatorError):
                        self.known = health_of(self.directory)
                self.until_s = time.monotonic() + KEPT_S
            return self.known

    def process_request(self, request: Any, client_address: Any) -> None:
        """Answer in a thread, if there is a place."""
        if self.places.acquire(blocking=False):
            super().process_request(request, client_address)
        else:
            self.shutdown_request(request)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        """Answer, and give the place back."""
        try:
            super().process_request_thread(request, client_address)
        finally:
            self.places.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Who hangs up gets no answer, and no traceback."""


ANSWERS: dict[str, Callable[[Health], bool]] = {
    "/livez": lambda health: True,
    "/readyz": lambda health: health.serves,
    "/leader": lambda health: health.leads,
}


class Probe(http.server.BaseHTTPRequestHandler):
    """One request."""

    timeout = REQUEST_S
    server_version, sys_version = "leftfold", ""

    def do_GET(self) -> None:
        """Answer with a status and a line of text."""
        answer = ANSWERS.get(self.path.partition("?")[0])
        assert isinstance(self.server, HealthServer)
        health = self.server.health()
        said = f"{health.says}\n" if answer else f"Ask for {', '.join(ANSWERS)}.\n"
        self.send_response(404 if answer is None else 200 if answer(health) else 503)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(said)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(said.encode())

    do_HEAD = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        """Probes come every second, and are no news."""
