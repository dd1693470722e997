"""Three local etcd nodes to compare with a cluster: Debian's packages with their defaults, and puts
through etcd's JSON gateway.

Each put is durable on two of three disks before it is answered. The gateway speaks HTTP/1.1 with
keep-alive, and turns each request into one gRPC call inside the node. A connection has one put in
flight: HTTP answers in order, and etcd's clients do not pipeline either. All sockets are on
loopback, all files are in the given directory, and the nodes exit with their parent process.
"""

import base64
import http.client
import json
import select
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from attrs import define, field

from ....runtime.errors import OperatorError
from ...replicas.child_process import tied_to_parent
from ...replicas.local_cluster import free_ports

NODES = 3
READY_S = 60.0
POLL_S = 0.05
STALLED_S = 30.0
KEYS = 1000
PUT = "/v3/kv/put"
STATUS = "/v3/maintenance/status"
HEADERS = {"Content-Type": "application/json"}


def program() -> str | None:
    """Return the path of etcd, or None if it is not installed."""
    return shutil.which("etcd")


def body(number: int) -> bytes:
    """Return the JSON of a put of what a ledger would store for an account."""
    key = base64.b64encode(b"account%06d" % (number % KEYS)).decode()
    value = base64.b64encode(b"%016d" % number).decode()
    return json.dumps({"key": key, "value": value}).encode()


@define(eq=False)
class Etcd:
    """Three nodes; `start` waits until they serve."""

    directory: Path
    reached_at: Callable[[tuple[str, int]], tuple[str, int]] = lambda address: address
    """Maps the address at which a node listens for its peers to the one that they dial."""
    wrapper: Sequence[str] = ()
    """A command to put before etcd's own, such as strace with its options."""
    processes: list[subprocess.Popen[bytes]] = field(
        factory=list[subprocess.Popen[bytes]], init=False
    )
    addresses: list[tuple[str, int]] = field(factory=list[tuple[str, int]], init=False)

    def start(self) -> None:
        """Start all nodes and wait for a leader. Raises OperatorError."""
        etcd = program()
        assert etcd is not None
        hosts = [f"127.0.0.{number + 2}" for number in range(NODES)]
        # Each node has one port for clients, and one for its peers.
        ports = [free_ports(host, 2) for host in hosts]
        self.addresses = [(host, client) for host, (client, _) in zip(hosts, ports, strict=True)]
        listening = [(host, peer) for host, (_, peer) in zip(hosts, ports, strict=True)]
        peers = [f"http://{host}:{port}" for host, port in map(self.reached_at, listening)]
        members = ",".join(f"n{number}={peer}" for number, peer in enumerate(peers))
        self.directory.mkdir(parents=True)
        for number, (host, port) in enumerate(self.addresses):
            client = f"http://{host}:{port}"
            arguments = [
                *("--name", f"n{number}", "--data-dir", str(self.directory / f"n{number}")),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
                *("--listen-peer-urls", f"http://{host}:{listening[number][1]}"),
                *("--initial-advertise-peer-urls", peers[number]),
                *("--initial-cluster", members, "--initial-cluster-state", "new"),
                *("--log-level", "error"),
            ]
            with (self.directory / f"n{number}.txt").open("wb") as output:
                self.processes.append(
                    subprocess.Popen(
                        tied_to_parent([*self.wrapper, etcd, *arguments]),
                        stdin=subprocess.DEVNULL,
                        stdout=output,
                        stderr=output,
                        process_group=0,
                    )
                )
        self.leader()

    def leader(self) -> tuple[str, int]:
        """Wait until there is a leader, and return the address at which it serves clients."""
        deadline = time.monotonic() + READY_S
        while time.monotonic() < deadline:
            for host, port in self.addresses:
                status = _ask(host, port, STATUS, b"{}")
                if status is not None and status.get("leader") == status["header"]["member_id"]:
                    return host, port
            time.sleep(POLL_S)
        raise OperatorError(f"etcd has no leader within {READY_S:.0f} s: see {self.directory}.")

    def term(self) -> int:
        """Return the highest term of any node that answers."""
        statuses = (_ask(host, port, STATUS, b"{}") for host, port in self.addresses)
        return max(int(status["raftTerm"]) for status in statuses if status)

    def failover_s(self) -> float:
        """Kill the leader, and return how long it takes to find the next and get a put answered."""
        process = self.processes[self.addresses.index(self.leader())]
        process.kill()
        process.wait()
        began_s = time.monotonic()
        self.latencies_ns(1, warm_up=0)
        return time.monotonic() - began_s

    def latencies_ns(self, commands: int, warm_up: int) -> list[int]:
        """Send puts to the leader one at a time, and return how long each has taken."""
        took_ns: list[int] = []
        link = http.client.HTTPConnection(*self.leader(), timeout=STALLED_S)
        link.connect()
        assert isinstance(link.sock, socket.socket)
        link.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            for number in range(commands + warm_up):
                data = body(number)
                began_ns = time.perf_counter_ns()
                link.request("POST", PUT, data, HEADERS)
                answer = link.getresponse()
                read = answer.read()
                took_ns.append(time.perf_counter_ns() - began_ns)
                if answer.status != http.client.OK:
                    raise OperatorError(f"etcd refused a put: {read.decode()}.")
        finally:
            link.close()
        return took_ns[warm_up:]

    def throughput(self, commands: int, clients: int) -> float:
        """Measure the puts per second at the leader, from clients with one put in flight each."""
        leader = self.leader()
        head = f"POST {PUT} HTTP/1.1\r\nHost: etcd\r\nContent-Type: application/json\r\nContent-Length: "
        requests: list[bytes] = []
        for number in range(commands):
            data = body(number)
            requests.append(f"{head}{len(data)}\r\n\r\n".encode() + data)
        links: dict[int, socket.socket] = {}
        buffers: dict[int, bytes] = {}
        poller = select.epoll()
        try:
            for _ in range(clients):
                link = socket.create_connection(leader, STALLED_S)
                link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                links[link.fileno()], buffers[link.fileno()] = link, b""
                poller.register(link.fileno(), select.EPOLLIN)
            began_s = time.perf_counter()
            # Each connection sends one request now, and another whenever it gets its answer.
            unsent = iter(requests)
            for link, request in zip(links.values(), unsent, strict=False):
                link.sendall(request)
            answered = 0
            while answered < commands:
                ready = poller.poll(STALLED_S)
                if not ready:
                    raise OperatorError(f"etcd did not answer for {STALLED_S:.0f} s.")
                for fd, _ in ready:
                    data = links[fd].recv(65536)
                    if not data:
                        raise OperatorError("etcd closed a connection under load.")
                    buffers[fd] += data
                    if _is_complete(buffers[fd]):
                        buffers[fd] = b""
                        answered += 1
                        request = next(unsent, b"")
                        if request:
                            links[fd].sendall(request)
            return commands / (time.perf_counter() - began_s)
        finally:
            poller.close()
            for link in links.values():
                link.close()

    def stop(self) -> None:
        """Kill all three nodes."""
        for process in self.processes:
            if process.poll() is None:
                process.kill()
            process.wait()


def _is_complete(answer: bytes) -> bool:
    """Tell whether an HTTP response is complete. Raises OperatorError if it is an error."""
    head, separator, rest = answer.partition(b"\r\n\r\n")
    if not separator:
        return False
    if not head.startswith(b"HTTP/1.1 200"):
        raise OperatorError(f"etcd refused a put: {answer!r}.")
    length = head.lower().partition(b"content-length:")[2].partition(b"\r\n")[0]
    return len(rest) == int(length)


def _ask(host: str, port: int, path: str, data: bytes) -> dict[str, Any] | None:
    """Post a request to a node. Returns its JSON answer, or None if the request fails."""
    link = http.client.HTTPConnection(host, port, timeout=1.0)
    try:
        link.request("POST", path, data, HEADERS)
        answer = link.getresponse()
        read = answer.read()
        if answer.status != http.client.OK:
            return None
        status: dict[str, Any] = json.loads(read)
        return status
    except OSError, http.client.HTTPException:
        return None
    finally:
        link.close()
