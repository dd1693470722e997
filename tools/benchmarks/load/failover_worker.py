"""The process of the benchmark `failover`: it causes the faults, and prints the waits as JSON.

It runs as a script, on whichever release PYTHONPATH names, in a directory of its own. Its arguments
are the number of kills, the number of freezes, and the path of Node.js or nothing.
"""

import importlib
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import leftfold.runtime.web
from leftfold import BlockingClient
from leftfold.runtime.replica.shared_memory import remove_leftovers
from leftfold.runtime.supervisor.status_record import read_status
from leftfold.tools.benchmarks.cluster import Cluster
from leftfold.tools.benchmarks.fix import VENUE, Load
from leftfold.tools.replicas.local_cluster import Layout, Members
from leftfold.tools.replicas.sidecar import Sidecar

APP = "failover_app:app"
SOURCE = """
from click_room import Click, Clicked, CountOf, Room
from fix_app import Member
from leftfold import App

app = App(actors=[Room, Member], name="failover", web=[Click, Clicked, CountOf])
"""
LOAD = Path(__file__).parent
CALM_S = (1.2, 1.5)
"""The range of the pause between two faults. It varies, so that faults do not lock onto any
timer."""
PAUSE_S, PATIENCE_S = 0.01, 60.0

Callers = dict[str, Callable[[], object]]
"""Functions that each send one command and wait for the reply, by the name of their row."""


def start_cluster(stack: ExitStack) -> Cluster:
    """Write the app into the current directory, and start three replicas of it."""
    for name in ("click_room.py", "fix_app.py"):
        shutil.copy(LOAD / name, name)
    Path("failover_app.py").write_text(SOURCE)
    sys.path.insert(0, "")
    members = Members(Layout.bootstrap(Path("cluster").absolute(), APP, 3, 0))
    for replica in members.layout.replicas.values():
        stack.callback(remove_leftovers, replica.directory)
    stack.callback(members.kill)
    for id in members.layout.replicas:
        members.start(id)
    members.wait_ready()
    return Cluster(members)


def start_servers(stack: ExitStack, cluster: Cluster, node: str) -> Callers:
    """Connect a FIX counterparty (a *member*) through an acceptor. If there is a Node.js, also
    connect a page, which is the browser's client, through a web server."""

    def port_of(*arguments: str) -> int:
        addresses = ",".join(f"{host}:{port}" for host, port in cluster.layout.addresses)
        server = Sidecar([*arguments, APP, f"--connect={addresses}", "--port=0"])
        return stack.enter_context(server).wait_until_ready()["address"][1]

    address = "127.0.0.1", port_of("fix", f"--comp-id={VENUE}")
    member = Load(stack.enter_context(socket.create_connection(address, PATIENCE_S)))
    member.log_on()
    callers: Callers = {"member": lambda: member.round_trips_us(1)}
    if not node:
        return callers
    script = next(Path(leftfold.runtime.web.__file__).parent.rglob("leftfold.js"))
    port = port_of("web", "--caller=click_room:who", "--rate=1000")
    command = [
        node,
        "--no-warnings",
        LOAD / "failover_page.js",
        str(port),
        script,
    ]
    pipes = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    page = stack.enter_context(pipes)
    stack.callback(page.kill)

    def click() -> None:
        assert page.stdin is not None and page.stdout is not None
        page.stdin.write(b"\n")
        if not page.stdout.readline():
            sys.exit("The page has exited: see its error above.")

    return {"page": click} | callers


def measure(
    cluster: Cluster, callers: Callers, fault: signal.Signals, count: int
) -> dict[str, list[float]]:
    """Send the leader this signal `count` times, and return each caller's sorted waits in
    milliseconds."""

    def answered_s(call: Callable[[], object]) -> float:
        call()
        return time.monotonic()

    waits_ms: dict[str, list[float]] = {}
    with ThreadPoolExecutor() as pool:
        for _ in range(count):
            end_s = time.monotonic() + random.uniform(*CALM_S)
            while time.monotonic() < end_s:
                list(pool.map(answered_s, callers.values()))
                list(cluster.members.wait(PAUSE_S))
            leader, term = cluster.leader(), cluster.term()
            member = cluster.members.members[leader]
            assert member.process is not None
            pids = [member.process.pid, *read_status(member.replica.directory)["pids"].values()]
            for pid in pids:
                # A replica's four processes may already have died with their supervisor.
                with suppress(ProcessLookupError):
                    os.kill(pid, fault)
            began_s = time.monotonic()
            for name, end_s in zip(callers, pool.map(answered_s, callers.values()), strict=True):
                waits_ms.setdefault(name, []).append(round(1e3 * (end_s - began_s), 1))
            assert cluster.term() > term, "the fault has caused an election"
            if fault == signal.SIGKILL:
                cluster.kill(leader)
                cluster.members.start(leader)
            else:
                for pid in reversed(pids):
                    os.kill(pid, signal.SIGCONT)
            cluster.catch_up(leader)
    return {name: sorted(each) for name, each in waits_ms.items()}


def main(kills: str, freezes: str, node: str) -> None:
    """Print the waits by row."""
    with ExitStack() as stack:
        cluster = start_cluster(stack)
        app: Any = importlib.import_module("click_room")
        client = stack.enter_context(BlockingClient.connect(cluster.layout.addresses))

        def click() -> None:
            client.ask("client", app.Click(1))

        waits_ms = measure(cluster, {"killed": click}, signal.SIGKILL, int(kills))
        if int(freezes):
            callers: Callers = {"client": click, **start_servers(stack, cluster, node)}
            waits_ms |= measure(cluster, callers, signal.SIGSTOP, int(freezes))
    print(json.dumps(waits_ms))


if __name__ == "__main__":
    main(*sys.argv[1:])
