"""The systems of the benchmark `secure`. Each has its own servers and its own client process
(load/turn_client.py). The systems are measured in short *turns*, one system at a time, and a client
is idle between its turns."""

import asyncio
import json
import sys
import time
from contextlib import AsyncExitStack, ExitStack, suppress
from pathlib import Path
from typing import Any, Self

from attrs import define

from ..load import plain_bank_app, turn_client
from ..load.bank_client import Results, account_names
from ..rivals.bank_interface import Server
from ..rivals.postgresql_standbys import replicated_database
from .client_processes import ClientProcess, instruct, read_answer, start_client
from .cpu_time import process_tree, tree_cpu_ns
from .local_deployment import CLIENT_PORT, LocalDeployment

REPLICAS = 3
RAMP_S = 0.02
"""The warm-up before each turn, so that the servers are awake."""
POLL_S = 0.3
IDLE_BYTES_MAX = 100_000
SETTLE_S_MAX = 10


@define(eq=False)
class Contender:
    """Servers, and the process that calls them."""

    servers: list[Server]
    client: ClientProcess

    def turn(self, calls: str, tasks: int, seconds: float) -> Results:
        """Let the client make `calls` ("transfers" or "queries") from this many tasks. Returns the
        rate, the latencies, and the CPU time per call in the client and in the servers."""
        self._tell_client(calls, tasks, min(RAMP_S, seconds))
        before_ns = self._cpu_ns()
        results = self._tell_client(calls, tasks, seconds)
        return results | {"servers_us": (self._cpu_ns() - before_ns) / results["calls"] / 1e3}

    def wait_until_disk_is_idle(self) -> None:
        """Wait until the servers have almost stopped writing. A new replica first fills its log
        files with zeros, which would slow the syncs of the other systems."""
        end_s = time.monotonic() + SETTLE_S_MAX
        while time.monotonic() < end_s:
            before_bytes = self._written_bytes()
            time.sleep(POLL_S)
            if self._written_bytes() - before_bytes < IDLE_BYTES_MAX:
                return

    def _tell_client(self, *instruction: object) -> Any:
        """Send the client process an instruction, and wait for its answer."""
        instruct(self.client, instruction)
        return read_answer(self.client)

    def _cpu_ns(self) -> int:
        return sum(tree_cpu_ns(server.process.pid) for server in self.servers)

    def _written_bytes(self) -> int:
        total = 0
        for pid in (pid for server in self.servers for pid in process_tree(server.process.pid)):
            with suppress(OSError):
                lines = Path(f"/proc/{pid}/io").read_text().splitlines()
                total += int(dict(line.split(": ") for line in lines)["write_bytes"])
        return total


@define(eq=False)
class Cluster(Contender):
    """Three replicas as `leftfold deploy systemd` sets them up, but without backups."""

    deployment: LocalDeployment
    stack: ExitStack
    leftfold: list[str]
    """The command line that runs this cluster's release of `leftfold`."""

    @classmethod
    def start(
        cls, stack: ExitStack, project: Path, accounts: int, *, has_tls: bool, release: Path | None
    ) -> Self:
        """Deploy the bank in the new directory `project`, and start its replicas and its client.
        `release` is the directory of another leftfold to use. Raises OperatorError."""
        project.mkdir()
        Path(plain_bank_app.__file__).copy(project / "bank.py")
        deployment = LocalDeployment.write(project, "bank:app", REPLICAS, "--backup=beside-data")
        deployment.omit_settings("backup")
        options = {"token": (deployment.certificates / "gateway.token").read_text().strip()}
        if has_tls:
            options["authority"] = str(deployment.certificates / "ca.pem")
        else:
            deployment.omit_settings("tls-")
        python = _python(release)
        leftfold = [*python, "-m", "leftfold.tools"]
        replicas = deployment.start_replicas(stack, leftfold)
        addresses = [f"{host}:{deployment.ports[CLIENT_PORT]}" for host in deployment.hosts]
        target = {"accounts": accounts, "addresses": addresses, "options": options}
        client = _start_client(stack, python, project, target)
        cluster = cls(replicas, client, deployment, stack, leftfold)
        # A replica's id decides which of the others shares its core. Make replica 1, which has the
        # index 0, the leader of every cluster, so that the clusters are comparable.
        leader_index = cluster._find_leader()
        if leader_index != 0:
            deployment.transfer(deployment.hosts[leader_index], 1, leftfold)
        return cluster

    def wait_ms_after_kill(self) -> float:
        """Kill the leader, and return how long a command then takes."""
        leader = self.servers[self._find_leader()].process
        wait_ms = self._tell_client("wait_ms_after_kill", [*process_tree(leader.pid)])
        leader.wait()
        return wait_ms

    def restart_killed(self) -> None:
        """Start the replica that was killed."""
        for index, host in enumerate(self.deployment.hosts):
            if self.servers[index].process.poll() is not None:
                self.servers[index] = self.deployment.start_replica(self.stack, host, self.leftfold)

    def wait_until_settled(self) -> None:
        """Wait until all replicas are ready, and have nothing more to write."""
        for host, replica in zip(self.deployment.hosts, self.servers, strict=True):
            self.deployment.wait_until_ready(replica, host)
        self.wait_until_disk_is_idle()

    def _find_leader(self) -> int:
        """Wait for a leader, and return its index in `servers`."""

        async def find() -> int:
            for index, host in enumerate(self.deployment.hosts):
                with suppress(OSError):
                    self.deployment.probe(host, "/leader")
                    return index
            raise ConnectionError("no replica leads")

        return asyncio.run(self.servers[0].once_ready(find, ConnectionError))


def start_postgresql(
    stack: ExitStack,
    cluster: Cluster,
    accounts: int,
    pools: tuple[int, ...],
    directory: Path | None,
) -> list[Contender]:
    """Start one primary with the cluster's certificate, and a client for each size of the pool."""
    # The database is an async context manager and the caller is not async, so keep an event loop
    # open until `stack` has closed the database.
    runner, servers_stack = stack.enter_context(asyncio.Runner()), AsyncExitStack()
    stack.callback(lambda: runner.run(servers_stack.aclose()))
    deployment = cluster.deployment
    database = replicated_database(account_names(accounts), deployment.certificates, directory)
    url, servers = runner.run(servers_stack.enter_async_context(database))
    targets = ({"accounts": accounts, "url": url, "connections": pool} for pool in pools)
    clients = (_start_client(stack, _python(None), deployment.project, each) for each in targets)
    return [Contender(servers, client) for client in clients]


def _python(release: Path | None) -> list[str]:
    """Return the command line of a Python that imports leftfold from `release`, if one is given."""
    environment = [] if release is None else ["/usr/bin/env", f"PYTHONPATH={release.absolute()}"]
    return [*environment, sys.executable, "-P"]


def _start_client(
    stack: ExitStack, python: list[str], project: Path, target: dict[str, Any]
) -> ClientProcess:
    client = start_client(stack, [*python, turn_client.__file__, json.dumps(target)], project)
    read_answer(client)  # The client says that it has connected.
    return client
