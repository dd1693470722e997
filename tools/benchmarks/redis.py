"""One replica compared with a Redis that syncs before each reply, on one disk in one run.

    python -m leftfold.tools.benchmarks.redis [--commands N] [--singles N] [--runs N] [--clients N]
    [--dir DIR] [--json]

Three servers are measured in rotation: Redis with `appendfsync always`, a replica of the ledger,
and a replica of the cache that serves Redis clients. Each run starts with a different one.

pipelined   commands per second: redis-benchmark's INCR with 128 in flight on each connection, for
            Redis and the cache; for the ledger, transfers in pre-encoded frames
each one    clients with one command in flight each, run by redis-benchmark: Redis and the cache
python      the same, run by one Python program, which also speaks leftfold's protocol: all
            three
client      the rate of one BlockingClient with ask_many

Each part runs for seconds, because the replica needs a few tenths of a second to reassign its
processes to cores when the load changes. Ratios are taken within a run, and their median is shown.
Clients and servers share the machine's cores.
"""

import contextlib
import os
import statistics
import tempfile
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

from attrs import frozen
from rich.console import Console
from rich.table import Table

from ...runtime.errors import OperatorError
from ...runtime.supervisor.supervisor import read_status
from ..replicas.child_process import Child
from ..terminal.progress_bar import progress
from .load import frames_load as load
from .load.closed_loop import run_closed_loop
from .load.resp_load import connect_resp
from .measure.report import Directory, machine, program
from .replica import python_client, sync_alone
from .rivals.redis_server import LOOPBACK, Benchmark, benchmark, missing, synced_server

CACHE_APP = "leftfold.actors.cache:app"
PIPELINE = 128
CLIENTS = 50
REDIS, LEDGER, CACHE = "redis", "ledger", "cache"

Results = dict[str, float]

RATIOS = {
    "transfers_by_redis": ("ledger_pipelined_per_s", "redis_pipelined_per_s"),
    "cache_by_redis": ("cache_pipelined_per_s", "redis_pipelined_per_s"),
    "cache_p50_by_redis": ("cache_each_one_p50_us", "redis_each_one_p50_us"),
    "cache_p99_by_redis": ("cache_each_one_p99_us", "redis_each_one_p99_us"),
    "python_ledger_p50_by_redis": ("ledger_python_p50_us", "redis_python_p50_us"),
    "python_ledger_p99_by_redis": ("ledger_python_p99_us", "redis_python_p99_us"),
    "python_cache_p50_by_redis": ("cache_python_p50_us", "redis_python_p50_us"),
    "python_cache_p99_by_redis": ("cache_python_p99_us", "redis_python_p99_us"),
}
"""The numerator and denominator of each ratio. Above 1 is good for rates and bad for times."""


@frozen
class Sizes:
    """How many commands and clients."""

    commands: int = 2_000_000
    singles: int = 100_000
    clients: int = CLIENTS


@frozen
class Ports:
    """Where the three servers listen."""

    redis: int
    ledger: int
    cache: int


@contextlib.contextmanager
def servers(directory: Path) -> Generator[Ports]:
    """Run all three servers for the duration of the block."""
    server, redis_port = synced_server(directory / REDIS)
    ledger = Child(load.APP, directory / LEDGER)
    cache = Child(CACHE_APP, directory / CACHE, options=("--resp", "0"))
    with contextlib.ExitStack() as running:
        running.enter_context(server)
        for child in (ledger, cache):
            child.start()
            running.callback(child.kill)
        load.prepare(LOOPBACK, ledger.port)
        yield Ports(redis_port, ledger.port, int(read_status(cache.directory)["resp_port"]))


def measure_redis(ports: Ports, sizes: Sizes) -> Results:
    """Measure Redis with redis-benchmark and with our own clients."""
    return _measure_resp(REDIS, ports.redis, sizes)


def measure_cache(ports: Ports, sizes: Sizes) -> Results:
    """The same for the cache."""
    return _measure_resp(CACHE, ports.cache, sizes)


def measure_ledger(ports: Ports, sizes: Sizes) -> Results:
    """Transfers in leftfold's frames."""
    rate = load.throughput(LOOPBACK, ports.ledger, commands=sizes.commands, prepared=True)
    if rate["failures"] or rate["refused"]:
        raise OperatorError(f"The ledger refused transfers: {rate}.")
    connections, replies = load.connect_frames(LOOPBACK, ports.ledger, sizes.clients)
    try:
        each = max(1, sizes.singles // sizes.clients)
        for connection in connections:
            connection.load(
                load.transfers(load.ONE_LEDGER, connection.index, each, load.ACCOUNTS), 1
            )
        curve, per_second = run_closed_loop(LEDGER, connections, replies)
    finally:
        for connection in connections:
            connection.close()
    return {
        "ledger_pipelined_per_s": rate["per_second"],
        "ledger_python_per_s": per_second,
        "ledger_python_p50_us": curve.at(50) / 1e3,
        "ledger_python_p99_us": curve.at(99) / 1e3,
        "python_client_per_s": python_client(ports.ledger, max(1000, sizes.commands // 20)),
    }


def _measure_resp(name: str, port: int, sizes: Sizes) -> Results:
    clients = sizes.clients
    many = benchmark(port, clients=clients, pipeline=PIPELINE, requests=sizes.commands)
    single: Benchmark = benchmark(port, clients=clients, pipeline=1, requests=sizes.singles)
    connections, replies = connect_resp(LOOPBACK, port, clients)
    try:
        for connection in connections:
            connection.load(max(1, sizes.singles // clients), 1)
        curve, per_second = run_closed_loop(name, connections, replies)
    finally:
        for connection in connections:
            connection.close()
    return {
        f"{name}_pipelined_per_s": many.per_second,
        f"{name}_each_one_per_s": single.per_second,
        f"{name}_each_one_p50_us": single.p50_us,
        f"{name}_each_one_p99_us": single.p99_us,
        f"{name}_python_per_s": per_second,
        f"{name}_python_p50_us": curve.at(50) / 1e3,
        f"{name}_python_p99_us": curve.at(99) / 1e3,
    }


def run(sizes: Sizes, runs: int = 5, directory: Directory = None) -> dict[str, Any]:
    """Return the results of all runs. Raises OperatorError if Redis is not installed."""
    if reason := missing():
        raise OperatorError(f"{reason}.")
    parts: list[Callable[[Ports, Sizes], Results]] = [measure_redis, measure_ledger, measure_cache]
    measured: dict[str, list[float]] = {}
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as name:
        root = Path(name)
        with (
            servers(root) as ports,
            progress("comparing with Redis", runs * len(parts), "parts") as done,
        ):
            for at in range(runs):
                results = sync_alone(root)
                for number in range(len(parts)):
                    results |= parts[(at + number) % len(parts)](ports, sizes)
                    done(at * len(parts) + number + 1)
                results |= {
                    name: results[numerator] / results[denominator]
                    for name, (numerator, denominator) in RATIOS.items()
                }
                for name, value in results.items():
                    measured.setdefault(name, []).append(value)
    return {
        "machine": machine(),
        "load_average": round(os.getloadavg()[0], 1),
        "commands": sizes.commands,
        "singles": sizes.singles,
        "clients": sizes.clients,
        "median": {name: statistics.median(values) for name, values in measured.items()},
        "runs": measured,
    }


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    machine = results["machine"]
    console = Console()
    console.print(
        f"{results['commands']:,} pipelined, {results['singles']:,} one at a time of {results['clients']} "
        f"clients; {machine['cores']} cores, Linux {machine['kernel']}, load average "
        f"{results['load_average']}"
    )
    table = Table("metric", "median", "runs")
    for name, values in results["runs"].items():
        shown = _ratio if name in RATIOS else _integer
        table.add_row(name, shown(results["median"][name]), " ".join(map(shown, values)))
    console.print(table)


def _ratio(value: float) -> str:
    return f"{value:.2f} x"


def _integer(value: float) -> str:
    return f"{value:,.0f}"


main = program(run, show)

if __name__ == "__main__":
    main()
