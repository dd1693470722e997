"""Commands and queries a second through one web server, against servers that users would write.

    python -m leftfold.tools.benchmarks.web_rates [--users N] [--connections N] [--runs N]

Each request has a login and passes a guard. A *front* is one HTTP server process. Behind it is its
*store*: one replica, or a Redis that also syncs before it replies. The fronts take turns. This
needs wrk.
"""

import shutil
import statistics
import sys
import tempfile
from contextlib import ExitStack, chdir
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any

import uvloop
from attrs import frozen
from rich.table import Table

from ...runtime.errors import OperatorError
from ..replicas.child_process import Child, tied_to_parent
from ..replicas.local_cluster import free_ports
from ..replicas.web_sidecar import web_sidecar
from ..terminal.console import stdout_console
from .load.tally_users import COMMAND, QUERY, http_rate, page_rate
from .measure.cpu_time import tree_cpu_ns
from .measure.local_deployment import wait_for_port
from .measure.report import Directory, Flag, machine, program
from .rivals import redis_server
from .rivals.bank_interface import server

APP = "tally:app"
HTTP, PAGES, REDIS = "leftfold web", "leftfold web, from pages", "Starlette with Redis"
LOGINS = {HTTP: "tally:who", "leftfold web, login in a thread": "tally:who_in_thread"}
RIVALS = {"Starlette": "starlette", "FastAPI": "fastapi", REDIS: "starlette_with_redis"}
COLUMNS = {
    "commands_per_s": "commands/s",
    "queries_per_s": "queries/s",
    "store_us": "the store's µs per command",
}


@frozen
class Load:
    """What each front is offered."""

    users: Annotated[int, Flag("how many take turns over HTTP")] = 64
    connections: int = 64
    seconds: Annotated[int, Flag("for each measurement")] = 2


@frozen
class Front:
    """A running server, and the process that stores its data."""

    port: int
    store_pid: int


def _absent() -> dict[str, str]:
    """Say what to install, for each front that cannot be measured."""
    if not shutil.which("wrk"):
        return dict.fromkeys([*LOGINS, *RIVALS], "apt install wrk")
    if not all(map(find_spec, ("fastapi", "uvicorn"))):
        return dict.fromkeys(RIVALS, "pip install fastapi uvicorn")
    if not all(map(find_spec, ("redis", "hiredis"))):
        return {REDIS: "pip install redis hiredis"}
    remedy = redis_server.missing()
    return {REDIS: remedy} if remedy else {}


def _start_rival(stack: ExitStack, factory: str, store_port: int) -> int:
    """Start a rival front under uvicorn, and return its port."""
    [port] = free_ports("127.0.0.1", 1)
    command = ["/usr/bin/env", f"STORE=127.0.0.1:{store_port}", sys.executable, "-m", "uvicorn"]
    command += ["--factory", f"{__package__}.rivals.asgi_fronts:{factory}", "--port", str(port)]
    command += ["--no-access-log"]
    running = stack.enter_context(server(tied_to_parent(command), Path.cwd() / f"{factory}.log"))
    wait_for_port(running, "127.0.0.1", port)
    return port


def _start_fronts(stack: ExitStack, absent: dict[str, str]) -> dict[str, Front]:
    """Start the stores and each front that is not absent. The replica runs a copy of the app
    outside of leftfold's package, so that the app is treated as a user's code."""
    shutil.copy(Path(__file__).parent / "load/tally_app.py", "tally.py")
    replica = Child(APP, Path.cwd() / "replica")
    replica.start()
    stack.callback(replica.kill)
    fronts: dict[str, Front] = {}
    for name, login in LOGINS.items():
        options = ["--caller", login, "--rate", "1000000"]
        web = stack.enter_context(web_sidecar(APP, f"127.0.0.1:{replica.port}", 0, None, options))
        _, port = web.wait_until_ready()["address"]
        fronts[name] = Front(port, replica.process.pid)
    fronts[PAGES] = fronts[HTTP]
    for name, factory in RIVALS.items():
        if name in absent:
            continue
        store_port, store_pid = replica.port, replica.process.pid
        if name == REDIS:
            redis, store_port = redis_server.synced_server(Path.cwd() / "redis")
            store_pid = int(stack.enter_context(redis).info("server", "process_id"))
        fronts[name] = Front(_start_rival(stack, factory, store_port), store_pid)
    return {name: front for name, front in fronts.items() if name not in absent}


def _measure(name: str, front: Front, load: Load) -> dict[str, float]:
    if name == PAGES:
        return {"commands_per_s": uvloop.run(page_rate(front.port, load.connections, load.seconds))}
    before_ns = tree_cpu_ns(front.store_pid)
    commands_per_s = http_rate(front.port, COMMAND, load.users, load.connections, load.seconds)
    store_ns = tree_cpu_ns(front.store_pid) - before_ns
    commands = max(1, int(commands_per_s * load.seconds))
    users = min(load.users, max(1, commands // 2))  # Use only the users whose actors exist by now.
    return {
        "commands_per_s": commands_per_s,
        "queries_per_s": http_rate(front.port, QUERY, users, load.connections, load.seconds),
        "store_us": store_ns / 1e3 / commands,
    }


def run(load: Load, runs: int = 3, directory: Directory = None) -> dict[str, Any]:
    """Return the results of each run by front, and what to install for each absent front."""
    if min(load.users, load.connections, load.seconds, runs) < 1:
        raise OperatorError("Users, connections, seconds and runs must be above 0.")
    absent = _absent()
    results: dict[str, list[dict[str, float]]] = {}
    with ExitStack() as stack:
        scratch = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        stack.enter_context(chdir(stack.enter_context(scratch)))
        fronts = _start_fronts(stack, absent)
        for _ in range(runs):
            for name, front in fronts.items():
                results.setdefault(name, []).append(_measure(name, front, load))
    return {"machine": machine(), "runs": results, "absent": absent}


def show(results: dict[str, Any]) -> None:
    """Print the medians of the runs."""
    table = Table("front", *COLUMNS.values())
    for name, runs in results["runs"].items():
        measured = [column for column in COLUMNS if column in runs[0]]
        medians = [statistics.median(each[column] for each in runs) for column in measured]
        table.add_row(name, *(f"{median:,.0f}" for median in medians))
    console = stdout_console()
    console.print(table)
    for name, remedy in results["absent"].items():
        console.print(f"not measured: {name}: {remedy}")


main = program(run, show)

if __name__ == "__main__":
    main()
