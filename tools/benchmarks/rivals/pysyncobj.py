"""Three local PySyncObj processes to compare with a cluster: a ledger in a list, with transfers as
replicated calls.

The client runs inside the leader's process, which saves PySyncObj a network hop: each reply's
callback sends the next command. PySyncObj never syncs to disk, with or without a journal. Run as a
program with its settings as JSON, this file is one node; the leader prints its results as one JSON
line.
"""

import contextlib
import importlib
import json
import os
import selectors
import subprocess
import sys
import time
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from attrs import define, field

from ....runtime.errors import OperatorError
from ....shm import die_with_parent
from ...replicas.local_cluster import free_ports

NODES = 3
READY_S = 60.0
RUN_S = 600.0
TICK_S = 0.05
ACCOUNTS = 1000
OPENING_CENTS = 10**9


def is_installed() -> bool:
    """Tell whether PySyncObj can be imported."""
    return find_spec("pysyncobj") is not None


def measure(
    directory: Path, *, commands: int, window: int, batched: bool, journal: bool
) -> list[int]:
    """Have the leader apply this many transfers, with up to `window` in flight. Returns each
    latency in ns, followed by the total time.
    """
    hosts = [f"127.0.0.{number + 2}" for number in range(NODES)]
    addresses = [f"{host}:{free_ports(host, 1)[0]}" for host in hosts]
    directory.mkdir(parents=True)
    processes: list[subprocess.Popen[bytes]] = []
    try:
        for number in range(NODES):
            settings = {
                "parent": os.getpid(),
                # The node's own address comes first.
                "addresses": [*addresses[number:], *addresses[:number]],
                "journal": str(directory / f"journal-{number}") if journal else None,
                "batched": batched,
                "commands": commands,
                "window": window,
            }
            with (directory / f"output-{number}.txt").open("wb") as output:
                processes.append(
                    subprocess.Popen(
                        [
                            sys.executable,
                            "-P",
                            "-m",
                            "leftfold.tools.benchmarks.rivals.pysyncobj",
                            json.dumps(settings),
                        ],
                        stdin=subprocess.DEVNULL,
                        stdout=subprocess.PIPE,
                        stderr=output,
                        process_group=0,
                    )
                )
        return _first_line(processes)
    finally:
        for process in processes:
            if process.poll() is None:
                process.kill()
            process.wait()
            if process.stdout is not None:
                process.stdout.close()


def _first_line(processes: list[subprocess.Popen[bytes]]) -> list[int]:
    """Wait for the line of results. Only the leader prints one, and any node may be the leader."""
    with selectors.DefaultSelector() as selector:
        for process in processes:
            assert process.stdout is not None
            selector.register(process.stdout, selectors.EVENT_READ, process)
        ready = selector.select(READY_S + RUN_S)
        if not ready:
            raise OperatorError("PySyncObj did not finish in time.")
        key, _ = ready[0]
        line: bytes = key.data.stdout.readline()  # `data` is the node's process.
    if not line:
        raise OperatorError("A PySyncObj node exited before it had measured anything.")
    times_ns: list[int] = json.loads(line)
    return times_ns


@define(eq=False)
class LeaderClient:
    """The client inside the leader's process."""

    node: Any
    commands: int
    sent: int = 0
    took_ns: list[int] = field(factory=list[int])
    failure: str = ""

    def ask(self) -> None:
        """Send one more command, if there is one left."""
        if self.sent < self.commands and not self.failure:
            source = self.sent * 7 % ACCOUNTS
            self.sent += 1
            began_ns = time.perf_counter_ns()

            def answered(result: Any, error: Any) -> None:
                if error or not result:
                    self.failure = f"PySyncObj refused a transfer: {error}."
                self.took_ns.append(time.perf_counter_ns() - began_ns)
                self.ask()

            self.node.transfer(source, (source + 1) % ACCOUNTS, 1, callback=answered)


def _node(settings: dict[str, Any]) -> Any:
    pysyncobj: Any = importlib.import_module("pysyncobj")

    class SyncLedger(pysyncobj.SyncObj):
        def __init__(self, own: str, others: list[str], conf: Any) -> None:
            super().__init__(own, others, conf)  # pyright: ignore[reportUnknownMemberType]
            self.balances = [OPENING_CENTS] * ACCOUNTS

        @pysyncobj.replicated
        def transfer(self, source: int, target: int, cents: int) -> tuple[int, int] | None:
            balances = self.balances
            if balances[source] < cents:
                return None
            balances[source] -= cents
            balances[target] += cents
            return balances[source], balances[target]

    conf = pysyncobj.SyncObjConf(
        autoTick=False, appendEntriesUseBatch=settings["batched"], journalFile=settings["journal"]
    )
    own, *others = settings["addresses"]
    return SyncLedger(own, others, conf)


def main() -> None:
    """Run one node until it is killed. The node that becomes the leader also measures."""
    settings: dict[str, Any] = json.loads(sys.argv[1])
    die_with_parent(settings["parent"])
    node = _node(settings)

    def is_leader() -> bool:
        linked = all(node.isNodeConnected(other) for other in node.otherNodes)
        return bool(node.isReady() and linked and node._isLeader())

    while not is_leader():
        node.doTick(TICK_S)
    client = LeaderClient(node, settings["commands"])
    began_ns = time.perf_counter_ns()
    for _ in range(settings["window"]):
        client.ask()
    while len(client.took_ns) < settings["commands"] and not client.failure:
        node.doTick(TICK_S)
    elapsed_ns = time.perf_counter_ns() - began_ns
    if client.failure:
        raise OperatorError(client.failure)
    sys.stdout.write(json.dumps([*client.took_ns, elapsed_ns]) + "\n")
    sys.stdout.flush()
    # Keep running until the parent has read the results, and kills all nodes.
    while True:
        node.doTick(TICK_S)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        main()
