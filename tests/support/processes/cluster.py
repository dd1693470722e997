"""Starts a real cluster for tests: three replicas on 127.0.0.2, .3 and .4, each with a supervisor
and four processes.

Each replica is started as in replica.py. Free ports are chosen before the first start, since the
members must know each other's addresses.
"""

import contextlib
import json
import os
import signal
import time
from collections.abc import Generator
from functools import partial
from pathlib import Path
from typing import Any

import attrs

from leftfold.actors.limits import Limits
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.slots import CONTROL_MEMBERS, CONTROL_STATUS, CONTROL_TRANSFER
from leftfold.runtime.replica.identity import member_identity, open_identity
from leftfold.shm import Counters, ShmError
from leftfold.tools.replicas.admin_client import AdminClient
from leftfold.tools.replicas.local_cluster import free_ports
from processes.fork_server import HASH_SEED
from processes.pauses import wait_until_paused
from processes.replica import DEADLINE_S, RunningReplica, read_metric, wait_until
from processes.turns import CLUSTER_TURNS

LEADER = 3
"""The value of the counter `role` for a leader."""
TRANSFER_S = 1.0
STEADY = {"election_ms": 2_000}
"""Options for a test that relies on the leader staying the same, which the default timeout does not
ensure on a busy machine. Replacing a killed leader then takes up to this long."""
STEADY_FLAGS = ("--election-ms", str(STEADY["election_ms"]))
"""The same, for a command line."""


class Cluster:
    """The replicas of one cluster, by id."""

    def __init__(self, directory: Path, app: str = "counting:app", count: int = 3, **config: Any):
        CLUSTER_TURNS.wait()
        self.directory = directory
        self.app = app
        self.options = config
        self.cluster_id = os.urandom(16)
        self.replicas: dict[int, RunningReplica] = {}
        self.paused: set[int] = set()
        self.serves: dict[int, tuple[str, int]] = {}
        self.peers: dict[int, str] = {}
        for id in range(1, count + 1):
            self.assign_ports(id)
        self.initial_members = dict(self.peers)
        for id in self.initial_members:
            self.bootstrap(id)

    def bootstrap(self, id: int) -> None:
        """Write an initial member's identity to its directory, as `leftfold run --cluster` does on
        the first start."""
        limits = attrs.asdict(Limits())
        identity = member_identity(
            self.app, id, self.cluster_id, self.initial_members, limits=limits, hash_seed=HASH_SEED
        )
        open_identity(self.path(id), self.app, identity)

    def assign_ports(self, id: int) -> None:
        """Choose free ports for a replica."""
        host = f"127.0.0.{id + 1}"
        serve, peer = free_ports(host, 2)
        self.serves[id], self.peers[id] = (host, serve), f"{host}:{peer}"

    def path(self, id: int) -> Path:
        return self.directory / f"replica-{id}"

    def start(self, id: int, **overrides: Any) -> RunningReplica:
        """Start one replica without waiting until it is ready."""
        host, port = self.serves[id]
        options = {"host": host, "port": port, "peer_address": self.peers[id]}
        running = RunningReplica(self.path(id), self.app, **(options | self.options | overrides))
        self.replicas[id] = running
        return running

    def start_all(self) -> None:
        for id in self.initial_members:
            self.start(id)
        self.wait_ready()

    def wait_ready(self, *ids: int) -> None:
        """Wait until these replicas, by default all, are ready and linked with all other ready ones.
        A replica is ready once it has reached the leader, which may be before another member has
        redialed it."""
        for id in ids or tuple(self.replicas):
            self.replicas[id].wait_for("ready")
        for id in ids or tuple(self.replicas):
            wait_until(partial(self._is_linked, id), f"the links of replica {id}", self.output)

    def _is_linked(self, id: int) -> bool:
        ready = [
            other
            for other in self.replicas.keys() - self.paused - {id}
            if self.alive(other) and self.replicas[other].status().get("state") == "ready"
        ]
        with contextlib.suppress(OSError, ShmError):  # The replica is restarting its processes.
            return read_metric(self.path(id), "gateway", "peers_linked") >= len(ready)
        return False

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """The addresses that clients connect to."""
        return list(self.serves.values())

    def counters(self, id: int) -> dict[str, int]:
        """The metrics of a replica's consensus process, read from its file without disturbing the
        process."""
        try:
            return dict(Counters.read(self.path(id) / "counters")["consensus"].counters)
        except OSError, ShmError:  # The replica has only just started.
            return {"role": 0, "term": 0, "snapshot_index": 0, "log_first_index": 0}

    def leader(self, among: set[int] | None = None) -> int:
        """Wait for a leader among the running replicas; returns the one with the highest term."""

        def find() -> int:
            running = (among or set(self.replicas)) - self.paused
            seen = {id: self.counters(id) for id in running if self.alive(id)}
            newest = max((counters["term"] for counters in seen.values()), default=0)
            for id, counters in seen.items():
                if counters["role"] == LEADER and counters["term"] == newest:
                    return id
            return 0

        leader: int = wait_until(find, "a leader", self.output)
        return leader

    def alive(self, id: int) -> bool:
        return id in self.replicas and self.replicas[id].process.poll() is None

    def kill(self, id: int) -> None:
        """Kill the supervisor with SIGKILL; the kernel then kills its four processes."""
        self.replicas[id].end()

    def stop(self, id: int) -> int:
        return self.replicas[id].stop()

    def pause(self, id: int) -> None:
        """Stop all five processes with SIGSTOP."""
        self.paused.add(id)
        signalled = self._signal(id, signal.SIGSTOP)
        wait_until_paused(*signalled)

    def resume(self, id: int) -> None:
        """Resume all five processes with SIGCONT."""
        self._signal(id, signal.SIGCONT)
        self.paused.discard(id)

    def _signal(self, id: int, number: int) -> list[int]:
        pids = [*self.replicas[id].status()["pids"].values()]
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        return pids

    def control(self, replica: int, kind: int, **arguments: Any) -> dict[str, Any]:
        """Send an operator's request to one replica's consensus process."""
        with AdminClient(self.serves[replica]) as client:
            answer = client.control(kind, json.dumps(arguments).encode())
        response: dict[str, Any] = json.loads(answer.body)
        return response

    def transfer(self, to: int) -> None:
        """Make this replica the leader. On a busy machine a transfer may time out, or an election
        may overtake it, so the request is repeated."""
        repeat_s = 0.0

        def leads() -> bool:
            nonlocal repeat_s
            leader = self.leader()
            # A request restarts a transfer that is under way.
            if leader != to and time.monotonic() >= repeat_s:
                repeat_s = time.monotonic() + TRANSFER_S
                with contextlib.suppress(OperatorError):
                    self.control(leader, CONTROL_TRANSFER, to=to)
            return leader == to

        wait_until(leads, f"replica {to} leads", self.output)

    def status(self, id: int) -> dict[str, Any]:
        return self.control(id, CONTROL_STATUS)

    def members(self, replica: int, **arguments: Any) -> dict[str, Any]:
        return self.control(replica, CONTROL_MEMBERS, **arguments)

    def join(self, leader: int, **request: Any) -> int:
        """Start a replica with an empty directory and the next free id; the leader adds it as a
        member."""
        membership = self.members(leader)
        id = int(membership["next_id"])
        if id not in self.peers:
            self.assign_ports(id)
        members = {member["id"]: member["address"] for member in membership["members"]}
        identity = member_identity(
            self.app,
            id,
            self.cluster_id,
            members,
            limits=membership["limits"],
            hash_seed=membership["hash_seed"],
            joining=True,
        )
        open_identity(self.path(id), self.app, identity)
        self.start(id)
        added = self.members(leader, operation="add", address=self.peers[id], **request)
        assert added["id"] == id
        return id

    def agree(self) -> tuple[int, int]:
        """Wait until all replicas have applied the same entries and none are pending; returns their
        common (index, digest)."""

        def equal() -> tuple[int, int] | None:
            seen = {
                (status["applied"], status["digest"], status["log"]["last"])
                for status in map(self.status, self.replicas)
            }
            if len(seen) != 1:
                digests = {(applied, digest) for applied, digest, _ in seen}
                assert len(digests) == len(dict(digests)), "digests differ at the same index"
                return None
            applied, digest, last = seen.pop()
            return (applied, digest) if applied == last else None

        agreed: tuple[int, int] = wait_until(equal, "all replicas agree", self.output)
        return agreed

    def output(self) -> str:
        return "\n".join(
            f"--- {id}\n{running.output()[-2000:]}" for id, running in self.replicas.items()
        )

    def end(self) -> None:
        for id in [*self.paused]:
            self.resume(id)
        for running in self.replicas.values():
            running.end()


@contextlib.contextmanager
def cluster(directory: Path, app: str = "counting:app", **config: Any) -> Generator[Cluster]:
    """Run three replicas that accept clients, and kill them when the block exits."""
    running = Cluster(directory, app, **config)
    try:
        running.start_all()
        yield running
    finally:
        running.end()


__all__ = ["DEADLINE_S", "LEADER", "STEADY", "Cluster", "cluster", "time"]
