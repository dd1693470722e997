"""Commands a second through the manual's deployment, against Starlette in the web server's place.

    python -m leftfold.tools.benchmarks.deployed [--machines N] [--users N] [--runs N]

The files that `leftfold deploy` generates run the replicas, their web servers and nginx, with TLS
on every connection. Each request has a JWT, and passes a guard. A *front* is nginx with the web
servers behind it. The rival front has Starlette in their place, with the same nginx file, replicas
and login, and it also caches verified tokens. The two fronts take turns. This needs nginx and wrk.
"""

import shutil
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any

from attrs import frozen
from rich.table import Table

from ...runtime.errors import OperatorError
from ..replicas.local_cluster import free_ports
from ..terminal.console import stdout_console
from .load.tally_users import COMMAND, http_load
from .measure.cpu_time import tree_cpu_ns
from .measure.local_deployment import (
    CLIENT_PORT,
    NGINX,
    SITE,
    WEB_PORT,
    LocalDeployment,
    wait_for_port,
)
from .measure.report import Directory, Flag, machine, program
from .rivals.bank_interface import Server
lazy from .load.jwt_login import ISSUER
lazy from .load.token_issuer import token_issuer

LEFTFOLD, STARLETTE = "leftfold web", "Starlette"
LOADS = Path(__file__).parent / "load"
SETTINGS = '[web]\ncaller = "login:who"\nrate = 1_000_000\n'
WARM_UP_S = 2
CONNECT_S = 3
"""The delay before each measurement, which leaves out the first TLS handshakes."""
COLUMNS = {"commands_per_s": "commands/s", "cpu_us": "all servers' µs per command"}


@frozen
class Load:
    """What each front is offered."""

    users: Annotated[int, Flag("how many take turns")] = 64
    connections: int = 64
    seconds: Annotated[int, Flag("for each measurement")] = 3


@frozen
class Front:
    """A running nginx, and all the servers that its requests pass."""

    url: str
    servers: list[Server]

    def cpu_ns(self) -> int:
        """Return the CPU time that the servers have used so far."""
        return sum(tree_cpu_ns(server.process.pid) for server in self.servers)


def _absent() -> dict[str, str]:
    """Say what to install, for each front that cannot be measured."""
    if not (NGINX and shutil.which("wrk")):
        return dict.fromkeys([LEFTFOLD, STARLETTE], "apt install nginx wrk")
    if not all(map(find_spec, ("jwt", "cryptography"))):
        return dict.fromkeys([LEFTFOLD, STARLETTE], "pip install 'pyjwt[crypto]'")
    if not all(map(find_spec, ("starlette", "uvicorn"))):
        return {STARLETTE: "pip install starlette uvicorn"}
    return {}


def write_project(stack: ExitStack, project: Path, users: int) -> list[str]:
    """Write the app, its login and its settings. Returns a token for each user."""
    issuer = stack.enter_context(token_issuer())
    login = (LOADS / "jwt_login.py").read_text()
    (project / "login.py").write_text(login.replace(ISSUER, issuer.url))
    shutil.copy(LOADS / "tally_app.py", project / "tally.py")
    (project / "leftfold.toml").write_text(SETTINGS)
    return [issuer.token_of(str(user)) for user in range(1, users + 1)]


def _start_starlette(stack: ExitStack, deployment: LocalDeployment, port: int) -> list[Server]:
    """Start one Starlette process on each host. uvicorn uses uvloop and httptools, which
    `leftfold web` needs too."""
    folder, hosts = deployment.certificates, deployment.hosts
    replicas = ",".join(f"{host}:{deployment.ports[CLIENT_PORT]}" for host in hosts)
    token = (folder / "gateway.token").read_text().strip()
    uvicorn = ["/usr/bin/env", f"REPLICAS={replicas}", f"AUTHORITY={folder}/ca.pem"]
    uvicorn += [f"TOKEN={token}", sys.executable, "-m", "uvicorn", f"--port={port}"]
    uvicorn += ["--no-access-log", "--timeout-keep-alive=3600"]
    uvicorn += [f"{__package__}.rivals.starlette_service:app"]
    servers: list[Server] = []
    for host in hosts:
        tls = f"--ssl-certfile={folder}/{host}.pem", f"--ssl-keyfile={folder}/{host}.key"
        running = deployment.start(stack, f"uvicorn-{host}", [*uvicorn, f"--host={host}", *tls])
        wait_for_port(running, host, port)
        servers.append(running)
    return servers


def start_fronts(stack: ExitStack, project: Path, machines: int) -> dict[str, Front]:
    """Deploy a project, and Starlette beside it if that is installed."""
    deployment = LocalDeployment.write(
        project, "tally:app", machines, "--site", SITE, "--backup=beside-data"
    )
    replicas = deployment.start_replicas(stack)
    nginx, url = deployment.start_nginx(stack, int(deployment.ports[WEB_PORT]))
    fronts = {LEFTFOLD: Front(url, [nginx, *replicas])}
    if STARLETTE not in _absent():
        [service_port] = free_ports("127.0.0.1", 1)
        services = _start_starlette(stack, deployment, service_port)
        nginx, url = deployment.start_nginx(stack, service_port)
        fronts[STARLETTE] = Front(url, [nginx, *services, *replicas])
    return fronts


def measure(front: Front, tokens: list[str], connections: int, seconds: int) -> dict[str, float]:
    """Load a front, and return a value for each of COLUMNS. Raises OperatorError on failures."""
    load_s = CONNECT_S + seconds + 1
    # When all connect at once, a connection's first request may outlast nginx's connect timeout.
    failures_max = connections
    with http_load(front.url, COMMAND, tokens, connections, load_s, failures_max) as load:
        time.sleep(CONNECT_S)
        began_s, count_before, before_ns = time.monotonic(), load.count(), front.cpu_ns()
        time.sleep(seconds)
        ended_s, count_after, after_ns = time.monotonic(), load.count(), front.cpu_ns()
    commands = count_after - count_before
    if not commands:
        raise OperatorError("Hardly any request was answered: is the machine busy?")
    return {
        "commands_per_s": commands / (ended_s - began_s),
        "cpu_us": (after_ns - before_ns) / 1e3 / commands,
    }


def warm_up(front: Front, tokens: list[str]) -> None:
    """Have the front fetch the provider's key, verify the tokens and create the actors."""
    with http_load(front.url, COMMAND, tokens, 1, WARM_UP_S):
        pass


def run(
    load: Load,
    machines: Annotated[int, Flag("each has a replica and a web server")] = 3,
    runs: int = 5,
    directory: Directory = None,
) -> dict[str, Any]:
    """Return the results of each run by front, and what to install for each absent front."""
    if min(load.users, load.connections, load.seconds, machines, runs) < 1:
        raise OperatorError("Users, connections, seconds, machines and runs must be above 0.")
    results: dict[str, list[dict[str, float]]] = {}
    report = {"machine": machine(), "runs": results, "absent": _absent()}
    if LEFTFOLD in report["absent"]:
        return report
    with ExitStack() as stack:
        scratch = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        project = Path(stack.enter_context(scratch)).absolute()
        tokens = write_project(stack, project, load.users)
        fronts = start_fronts(stack, project, machines)
        for front in fronts.values():
            warm_up(front, tokens)
        for _ in range(runs):
            for name, front in fronts.items():
                measured = measure(front, tokens, load.connections, load.seconds)
                results.setdefault(name, []).append(measured)
    return report


def show(results: dict[str, Any]) -> None:
    """Print the medians of the runs, and of their ratios."""
    table = Table("behind nginx", *COLUMNS.values())
    for name, runs in results["runs"].items():
        medians = (statistics.median(each[column] for each in runs) for column in COLUMNS)
        table.add_row(name, *(f"{median:,.0f}" for median in medians))
    console = stdout_console()
    console.print(table)
    for name, remedy in results["absent"].items():
        console.print(f"not measured: {name}: {remedy}")
    if not results["absent"]:
        pairs = zip(results["runs"][LEFTFOLD], results["runs"][STARLETTE], strict=True)
        ratios = [ours["commands_per_s"] / theirs["commands_per_s"] for ours, theirs in pairs]
        console.print(
            f"{LEFTFOLD} has {statistics.median(ratios):.2f} times the rate of {STARLETTE} "
            f"({min(ratios):.2f} to {max(ratios):.2f})."
        )


main = program(run, show)

if __name__ == "__main__":
    main()
