"""Three replicas with default settings, whose links pass through a slow network (slow_network.py)."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Generator
from itertools import permutations
from pathlib import Path

from attrs import define, field

from ....runtime.client.blocking_client import BlockingClient
from ....runtime.errors import OperatorError
from ....runtime.replica.topology import CONSENSUS
from ....runtime.supervisor.status_record import read_status
from ...metrics.sample import take_reading
from ...replicas.child_process import tied_to_parent
from ...replicas.find_leader import find_leader
from ...replicas.local_cluster import free_ports
from ..load import notes_app
from .slow_disk import PRELOADING, build_library
from .slow_network import HOST, Address, Route, SlowNetwork

IDS = range(1, 4)
WAIT_S = 120.0
POLL_S = 0.02
DIVERTING = """\
import socket
connect = socket.socket.connect_ex
socket.socket.connect_ex = lambda self, address: connect(self, {proxies!r}.get(address, address))
"""
"""The part of a replica's sitecustomize.py that redirects its connections to the proxies. Listing
the proxies as its peers would not work, since each replica advertises its real address."""


def wait_until(condition: Callable[[], object], what: str) -> None:
    """Poll the condition. Raises OperatorError if it is still false after WAIT_S."""
    deadline_s = time.monotonic() + WAIT_S
    while not condition():
        if time.monotonic() > deadline_s:
            raise OperatorError(f"Waited {WAIT_S:.0f} s in vain until {what}.")
        time.sleep(POLL_S)


@define(eq=False)
class DistantCluster:
    """The replicas of `notes_app`. Clients reach each of them without a delay."""

    directory: Path
    routes: dict[tuple[int, int], Route]
    """The simulated routes, by source and target."""
    addresses: dict[int, Address]
    peer_addresses: dict[int, Address]
    _cluster_id: str = field(factory=lambda: os.urandom(16).hex(), init=False)
    _processes: dict[int, subprocess.Popen[bytes]] = field(
        factory=dict[int, subprocess.Popen[bytes]], init=False
    )

    def start(self, id: int) -> None:
        """Start a replica, without waiting for it."""
        home = self.directory / str(id)
        command = [sys.executable, "-m", "leftfold.tools", "run", f"{notes_app.__name__}:app"]
        command += ["--dir", "data", "--port", str(self.addresses[id][1])]
        command += ["--cluster", self._cluster_id, "--replica", str(id)]
        command += ["--peer-address", f"{HOST}:{self.peer_addresses[id][1]}"]
        for member, (host, port) in self.peer_addresses.items():
            command += ["--member", f"{member}={host}:{port}"]
        with (home / "output.txt").open("ab") as output:
            self._processes[id] = subprocess.Popen(
                tied_to_parent(command),
                cwd=home,
                env=os.environ | {"PYTHONPATH": str(home / "site")},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
            )

    def wait_until_ready(self, id: int) -> None:
        """Wait until a replica is ready, or raise OperatorError with its output if it exits."""
        home = self.directory / str(id)
        process = self._processes[id]

        def is_ready() -> bool:
            if process.poll() is not None:
                raise OperatorError((home / "output.txt").read_text())
            with contextlib.suppress(OperatorError):
                status = read_status(home / "data")
                return status["state"] == "ready" and status["pids"]["supervisor"] == process.pid
            return False

        wait_until(is_ready, f"replica {id} is ready")

    def stop(self, id: int, *, gracefully: bool = False) -> None:
        """End a replica, if it runs. Its processes die with their supervisor."""
        process = self._processes.pop(id, None)
        if process is None:
            return
        if gracefully:
            process.terminate()
        else:
            process.kill()
        process.wait()

    def counter(self, id: int, name: str) -> int:
        """Read a counter of a replica's consensus."""
        return take_reading(self.directory / str(id) / "data").counter(CONSENSUS, name)

    def leader(self) -> int:
        """Wait for a leader, and return its id."""
        _, members = find_leader(list(self.addresses.values()))
        return members["leader"]

    def term(self) -> int:
        """Return the highest term of any replica."""
        return max(self.counter(id, "term") for id in IDS)

    def client(self) -> BlockingClient:
        """Connect to the cluster."""
        listed = ",".join(f"{host}:{port}" for host, port in self.addresses.values())
        return BlockingClient.connect(listed, connect_s=WAIT_S, deadline_s=WAIT_S)

    def latencies_ns(self, commands: int, warm_up: int) -> list[int]:
        """Send commands one at a time, and return how long each has taken."""
        took_ns: list[int] = []
        with self.client() as client:
            for key in range(warm_up + commands):
                began_ns = time.perf_counter_ns()
                client.ask(key, notes_app.Note.put(b"%016d" % key))
                took_ns.append(time.perf_counter_ns() - began_ns)
        return took_ns[warm_up:]

    def failover_s(self) -> float:
        """Kill the leader, and return how long the next command takes."""
        with self.client() as client:
            client.ask(0, notes_app.Note.put(b""))
            self.stop(self.leader())
            began_s = time.monotonic()
            client.ask(0, notes_app.Note.put(b""))
            return time.monotonic() - began_s


@contextlib.contextmanager
def distant_cluster(
    directory: Path, round_trip_ms: float, sync_ms: float, *, far: int = 0
) -> Generator[DistantCluster]:
    """Run a cluster with this round trip on every link, or only on the links of replica `far`."""
    directory.mkdir()
    # A route takes its delay in seconds, and for one direction.
    routes = {pair: Route(round_trip_ms / 2000) for pair in permutations(IDS, 2)}
    if far:
        routes |= {pair: Route(0) for pair in routes if far not in pair}
    ports = iter(free_ports(HOST, 2 * len(IDS)))
    addresses = {id: (HOST, next(ports)) for id in IDS}
    peer_addresses = {id: (HOST, next(ports)) for id in IDS}
    cluster = DistantCluster(directory, routes, addresses, peer_addresses)
    # Each replica loads a library that simulates a disk with this sync time (slow_disk.py).
    preloading = PRELOADING.format(library=build_library(sync_ms, directory))
    with contextlib.ExitStack() as cleanup:
        network = cleanup.enter_context(contextlib.closing(SlowNetwork()))
        for id in IDS:
            proxies = {
                address: network.proxy(address, routes[id, other], routes[other, id])
                for other, address in peer_addresses.items()
                if other != id
            }
            site = directory / str(id) / "site"
            site.mkdir(parents=True)
            (site / "sitecustomize.py").write_text(preloading + DIVERTING.format(proxies=proxies))
            cleanup.callback(cluster.stop, id)
            cluster.start(id)
        for id in IDS:
            cluster.wait_until_ready(id)
        yield cluster
