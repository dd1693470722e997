"""A cluster on this machine: its directory, its replicas' addresses, and their processes.

    DIRECTORY/cluster.json      the app, the cluster's id, and where each replica listens
    DIRECTORY/replica-N/        the data directory of replica N, as used by `leftfold run`

Each replica has its own loopback address, starting at 127.0.0.2, so that replicas can be told apart
by address. They run as child processes (`leftfold run --json`), and die with their parent.

A replica is five processes: a *supervisor*, which is the child, and the four that it starts. The
supervisor reports *events*, one JSON object on each line of its stdout.

`Layout` is the contents of cluster.json. The functions after it find free ports, and inspect or
signal a replica through its directory, so any process can use them. `Member` and `Members` are for
the process that starts the replicas, and reads their events.
"""

import contextlib
import errno
import itertools
import json
import os
import random
import selectors
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

import attrs
from attrs import define, field, frozen

from ...actors.limits import Limits
from ...runtime.errors import OperatorError
from ...runtime.gateway.listeners import require_address
from ...runtime.replica.durable_files import contents_of
from ...runtime.replica.host_address import host_and_port
from ...runtime.replica.identity import IDENTITY_NAME, member_identity, open_identity
from ...runtime.supervisor.status_record import read_status
from .event_text import messages_of
from .replica_tokens import environment_without_token
from .status_file import FINAL_STATES, is_leftfold, read_counters

DEFAULT_DIRECTORY = Path("leftfold-cluster")
CLUSTER_NAME = "cluster.json"
REPLICAS_MAX = 9
EXIT_TIMEOUT_S = 30.0
PORT_MIN = 10_000
EPHEMERAL_PORTS = Path("/proc/sys/net/ipv4/ip_local_port_range")
POLL_S = 0.01
ROLES = ("follower", "pre-candidate", "candidate", "leader")
"""Indexed by the value of consensus's `role` counter."""


@frozen
class LocalReplica:
    """One replica's directory and addresses."""

    id: int
    directory: Path
    host: str
    port: int
    peer_address: str


@frozen
class Layout:
    """The replicas of a local cluster and their addresses, as stored in `cluster.json`."""

    directory: Path
    app: str
    cluster_id: bytes
    replicas: dict[int, LocalReplica]

    @classmethod
    def load(cls, directory: Path) -> Layout:
        """Read the file. Raises OperatorError if there is no cluster."""
        try:
            fields = json.loads((directory / CLUSTER_NAME).read_text())
        except FileNotFoundError:
            raise OperatorError(
                f"{directory} holds no cluster: start one there with `leftfold up`, or name the "
                "cluster's directory with --dir."
            ) from None
        except (OSError, ValueError) as error:
            raise OperatorError(f"Cannot read {directory / CLUSTER_NAME}: {error}.") from None
        replicas = {
            int(id): LocalReplica(
                int(id),
                directory / f"replica-{id}",
                str(replica["host"]),
                int(replica["port"]),
                str(replica["peer_address"]),
            )
            for id, replica in fields["replicas"].items()
        }
        return cls(directory, str(fields["app"]), bytes.fromhex(fields["cluster"]), replicas)

    def save(self) -> None:
        """Replace the file atomically."""
        fields = {
            "app": self.app,
            "cluster": self.cluster_id.hex(),
            "replicas": {
                id: {
                    "host": replica.host,
                    "port": replica.port,
                    "peer_address": replica.peer_address,
                }
                for id, replica in self.replicas.items()
            },
        }
        path = self.directory / CLUSTER_NAME
        temporary = path.with_suffix(".new")
        temporary.write_text(json.dumps(fields, indent=2) + "\n")
        temporary.replace(path)

    @classmethod
    def bootstrap(cls, directory: Path, app: str, count: int, port: int) -> Layout:
        """Create a cluster of `count` replicas; port 0 picks free ports. Raises OperatorError."""
        if not 1 <= count <= REPLICAS_MAX:
            raise OperatorError(f"A cluster on one machine has 1 to {REPLICAS_MAX} replicas.")
        if (directory / IDENTITY_NAME).exists():
            raise OperatorError(
                f"{directory} holds one replica, not a local cluster: start it with `leftfold run "
                f"{app} --dir {directory}`, and add others with `leftfold join`."
            )
        if directory.exists() and (not directory.is_dir() or contents_of(directory)):
            raise OperatorError(
                f"{directory} is not empty and holds no cluster: choose another directory with "
                "--dir."
            )
        layout = cls(directory, app, os.urandom(16), {})
        for id in range(1, count + 1):
            replica = layout.add(id, port)
            for address in (f"{replica.host}:{replica.port}", replica.peer_address):
                require_address(*host_and_port(address))
        directory.mkdir(parents=True, exist_ok=True)
        initial_members = {id: replica.peer_address for id, replica in layout.replicas.items()}
        for id, replica in layout.replicas.items():
            identity = member_identity(
                app, id, layout.cluster_id, initial_members, limits=attrs.asdict(Limits())
            )
            open_identity(replica.directory, app, identity)
        layout.save()
        return layout

    def add(self, id: int, port: int) -> LocalReplica:
        """Add a replica that serves clients on `port`, and peers on `port + 100`. Port 0 picks free
        ports.
        """
        host = f"127.0.0.{id + 1}"
        client_port, peer_port = (port, port + 100) if port else free_ports(host, 2)
        replica = LocalReplica(
            id, self.directory / f"replica-{id}", host, client_port, f"{host}:{peer_port}"
        )
        self.replicas[id] = replica
        return replica

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """Where clients can connect."""
        return [(replica.host, replica.port) for replica in self.replicas.values()]

    @property
    def servers_directory(self) -> Path:
        """Where the web server and the FIX acceptor, which all replicas share, keep their files."""
        return self.replicas[min(self.replicas)].directory

    def replica(self, id: int) -> LocalReplica:
        """One replica's directory and addresses. Raises OperatorError for an unknown id."""
        if id not in self.replicas:
            known = ", ".join(map(str, self.replicas))
            raise OperatorError(f"There is no replica {id} in {self.directory}: it has {known}.")
        return self.replicas[id]


def free_ports(host: str, count: int) -> list[int]:
    """Free ports below the ephemeral range, so that no outgoing connection takes them first. For a
    minute, no other call returns them.

    Raises OSError if the host is not an address of this machine.
    """
    ephemeral_min = int(EPHEMERAL_PORTS.read_text().split()[0])
    candidates = range(PORT_MIN, max(ephemeral_min, PORT_MIN + count))
    ports: list[int] = []
    start = random.SystemRandom().randrange(len(candidates))
    for port in itertools.chain(candidates[start:], candidates[:start]):
        if _reserve(host, port):
            ports.append(port)
        if len(ports) == count:
            return ports
    raise OSError(errno.EADDRINUSE, f"{host} has fewer than {count} free ports")


def _reserve(host: str, port: int) -> bool:
    """Reserve a port, and return whether it was free.

    A connection is made and closed, which leaves the port in TIME_WAIT for a minute. During that
    time only a socket with SO_REUSEADDR can bind it: a server can, but another call of this
    function cannot.
    """
    with socket.socket() as listener:
        try:
            listener.bind((host, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return False
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.listen()
        with socket.create_connection((host, port)):
            listener.accept()[0].close()
    return True


def pids_of(replica: LocalReplica) -> list[int]:
    """The running processes of a replica, supervisor first; empty if it is not running."""
    try:
        pids: list[int] = list(read_status(replica.directory)["pids"].values())
    except OperatorError:
        return []
    return [pid for pid in pids if is_leftfold(pid)]


def phase_of(replica: LocalReplica) -> str:
    """The supervisor's state, such as "starting", "ready" or "draining"; "dead" if it was killed."""
    try:
        state: str = read_status(replica.directory)["state"]
    except OperatorError:  # The replica has never run, or has lost its directory.
        return "dead"
    return state if state in FINAL_STATES or pids_of(replica) else "dead"


def send_signal(replica: LocalReplica, number: int) -> int:
    """Send a signal to all five processes; returns how many there were."""
    pids = pids_of(replica)
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)
    return len(pids)


def kill(replica: LocalReplica) -> int:
    """SIGKILL all five processes, wait until they are gone, and return how many there were."""
    pids = pids_of(replica)
    send_signal(replica, signal.SIGKILL)
    deadline = time.monotonic() + EXIT_TIMEOUT_S
    while any(_is_alive(pid) for pid in pids):
        if time.monotonic() > deadline:
            raise OperatorError(
                f"Processes of replica {replica.id} did not exit after kill -9: {pids}."
            )
        time.sleep(POLL_S)
    return len(pids)


def _is_alive(pid: int) -> bool:
    """Whether a process is alive. A zombie is not: it only waits for its parent to reap it."""
    try:
        # The state follows the program's name, which is in parentheses and may contain any text.
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return False
    return state != "Z"


def consensus_counters(replica: LocalReplica) -> dict[str, int]:
    """The counters of a replica's consensus process; empty if there are none."""
    consensus = read_counters(replica.directory).get("consensus")
    return dict(consensus.counters) if consensus else {}


def leader_of(layout: Layout) -> int:
    """The running replica that is leader in the highest term; 0 if there is none."""
    running = {
        id: consensus_counters(replica)
        for id, replica in layout.replicas.items()
        if pids_of(replica)
    }
    newest = max((counters.get("term", 0) for counters in running.values()), default=0)
    for id, counters in running.items():
        # The last of the ROLES is the leader.
        if counters.get("role") == len(ROLES) - 1 and counters["term"] == newest:
            return id
    return 0


@define(eq=False)
class Member:
    """One replica as a child process."""

    app: str
    replica: LocalReplica
    arguments: tuple[str, ...] = ()
    process: subprocess.Popen[bytes] | None = field(default=None, init=False)
    buffer: bytes = field(default=b"", init=False)
    """The start of a line of the replica's output whose end has not been read yet."""
    ready: bool = field(default=False, init=False)
    failure: str = field(default="", init=False)
    """The reason that the replica reported for exiting."""

    def start(self, errors: BinaryIO | None = None) -> None:
        """Start the process; it is not ready yet."""
        replica = self.replica
        self.buffer, self.ready = b"", False
        self.process = subprocess.Popen(
            [
                *(sys.executable, "-P", "-m", "leftfold.tools", "run", self.app),
                *(
                    "--dir",
                    str(replica.directory),
                    "--host",
                    replica.host,
                    "--port",
                    str(replica.port),
                ),
                *("--peer-address", replica.peer_address, "--json", f"--end-with={os.getpid()}"),
                *self.arguments,
            ],
            env=environment_without_token(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            process_group=0,
        )
        assert self.process.stdout is not None
        os.set_blocking(self.process.stdout.fileno(), False)

    @property
    def alive(self) -> bool:
        """Whether the supervisor is running."""
        return self.process is not None and self.process.poll() is None

    def events(self) -> Iterator[dict[str, Any]]:
        """Yield the events that the replica has written since the last call."""
        assert self.process is not None and self.process.stdout is not None
        while True:
            try:
                chunk = os.read(self.process.stdout.fileno(), 65536)
            except BlockingIOError:
                return
            if not chunk:
                return
            *lines, self.buffer = (self.buffer + chunk).split(b"\n")
            for line in lines:
                event: dict[str, Any] = json.loads(line)
                self.ready = self.ready or event["event"] == "ready"
                if event["event"] in ("failed", "parked"):
                    self.failure = event["error"]
                yield event

    def close(self) -> int:
        """Reap a process that has exited or was killed, and return its exit code."""
        assert self.process is not None
        code = self.process.wait()
        if self.process.stdout is not None:
            self.process.stdout.close()
        return code


@define(eq=False)
class Members:
    """All replicas of a local cluster, as child processes."""

    layout: Layout
    arguments: tuple[str, ...] = ()
    errors: BinaryIO | None = None
    resp: int | None = None
    """Replica 1's port for Redis clients; the others use the following ones. 0 picks free ports."""
    members: dict[int, Member] = field(factory=dict[int, Member], init=False)

    def start(self, id: int) -> Member:
        """Start or restart one replica."""
        resp: tuple[str, ...] = ()
        if self.resp is not None:
            port = 0 if self.resp == 0 else self.resp + id - 1
            resp = ("--resp", str(port))
        member = Member(self.layout.app, self.layout.replica(id), (*self.arguments, *resp))
        self.members[id] = member
        member.start(self.errors)
        return member

    def wait(self, seconds: float) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield (id, event) for up to `seconds`. A replica's last event is `ended`."""
        with selectors.DefaultSelector() as selector:
            for id, member in self.members.items():
                process = member.process
                if process is not None and process.stdout is not None and not process.stdout.closed:
                    selector.register(process.stdout, selectors.EVENT_READ, id)
            if not selector.get_map():
                time.sleep(seconds)
                return
            for key, _ in selector.select(seconds):
                id = key.data
                member = self.members[id]
                for event in member.events():
                    self._keep_output(member.replica, event)
                    yield id, event
                if not member.alive:
                    member.close()
                    yield id, {"event": "ended", "code": _exit_code(member)}

    def _keep_output(self, replica: LocalReplica, event: dict[str, Any]) -> None:
        """Add handlers' output, tracebacks, stacks and slow calls to the replicas' error file."""
        kept_events = "output", "handler_failed", "overrun", "slow"
        if self.errors is None or event["event"] not in kept_events:
            return
        for message, _ in messages_of(event["event"], event, replica.directory):
            line = f"{event['time']} replica {replica.id}, {message}\n"
            with contextlib.suppress(OSError):
                self.errors.write(line.encode(errors="backslashreplace"))
                self.errors.flush()

    def wait_ready(self, seconds: float = 120.0) -> None:
        """Wait until all replicas are ready. Raises OperatorError if one exits, or on timeout."""
        deadline = time.monotonic() + seconds
        while not all(member.ready for member in self.members.values()):
            for id, event in self.wait(0.1):
                if event["event"] == "ended":
                    reason = self.members[id].failure or f"it exited with code {event['code']}"
                    raise OperatorError(f"Replica {id} did not start: {reason}")
            if time.monotonic() > deadline:
                raise OperatorError(f"The cluster was not ready within {seconds:.0f} s.")

    def stop(self) -> list[int]:
        """Stop all replicas gracefully, and return their exit codes."""
        for member in self.members.values():
            if member.alive and member.process is not None:
                member.process.terminate()
        while any(member.alive for member in self.members.values()):
            for _ in self.wait(0.1):
                pass
        return [member.close() for member in self.members.values()]

    def kill(self) -> None:
        """SIGKILL every replica that is still running. Tools call this however they exit."""
        for member in self.members.values():
            if member.process is not None and member.process.poll() is None:
                member.process.kill()
                kill(member.replica)
            member.close()


def _exit_code(member: Member) -> int:
    assert member.process is not None
    code = member.process.returncode
    return -1 if code is None else code
