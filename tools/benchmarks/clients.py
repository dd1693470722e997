"""SETs per second by client count and pipeline depth, compared with a Redis that syncs.

    python -m leftfold.tools.benchmarks.clients [--seconds N] [--runs N] [--dir DIR]
    [--slower-ms N] [--clients-max N] [--json]

redis-benchmark loads the servers alternately, with 100,000 random keys. A calibration run finds how
many requests each server needs to fill the time. The reported ratio is the median over paired runs.

A Redis without a log shows the most that the clients can send. It runs right after the replica,
which preallocates its next files meanwhile, so that the syncing Redis has the disk to itself.
"""

import itertools
import tempfile
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from rich.table import Table

from ...runtime.errors import OperatorError
from ...runtime.supervisor.status_record import read_status
from ..replicas.child_process import Child
from ..terminal.console import stdout_console
from ..terminal.progress_bar import progress
from .measure.report import Directory, Flag, machine, program
from .measure.slow_disk import slower_syncs
from .replica import sync_alone
from .rivals.redis_server import benchmark, missing, synced_server

CACHE_APP = "leftfold.actors.cache:app"
LOADS = tuple(itertools.product((1, 50, 500), (1, 16, 128)))
"""Clients, and the commands that each has in flight."""
KEYS = 100_000
WARM_UP_S, WARM_UP_RUNS = 0.2, 4


@contextmanager
def _servers(directory: Path) -> Generator[dict[str, int]]:
    """Run both servers that sync, and yield their ports by name."""
    redis, redis_port = synced_server(directory / "redis")
    cache = Child(CACHE_APP, directory / "cache", options=("--resp", "0"))
    with redis:
        cache.start()
        try:
            yield {"redis": redis_port, "leftfold": int(read_status(cache.directory)["resp_port"])}
        finally:
            cache.kill()


def run(
    seconds: float = 1.5,
    runs: int = 3,
    directory: Directory = None,
    slower_ms: Annotated[float, Flag("added to each sync of both")] = 0,
    clients_max: Annotated[int, Flag("leave out the loads with more clients")] = 500,
    *,
    loads: Sequence[tuple[int, int]] = LOADS,
) -> dict[str, Any]:
    """Return the rates of every run, by load."""
    if reason := missing():
        raise OperatorError(f"{reason}.")
    loads = [(clients, pipeline) for clients, pipeline in loads if clients <= clients_max]
    rows: list[dict[str, Any]] = []
    with (
        tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch,
        slower_syncs(slower_ms, Path(scratch)),
        _servers(Path(scratch)) as ports,
        progress("measuring", len(loads), "loads") as advance,
    ):
        unlogged, unlogged_port = synced_server(Path(scratch) / "unlogged", logs=False)
        ports_by_name = ports | {"unlogged": unlogged_port}
        with unlogged:
            # A new replica fills its first files with zeros, which would slow down both servers.
            _measure(ports_by_name, 1, 16, min(seconds, WARM_UP_S), WARM_UP_RUNS)
            for clients, pipeline in loads:
                rates = _measure(ports_by_name, clients, pipeline, seconds, runs)
                rows.append({"clients": clients, "pipeline": pipeline} | rates)
                advance(len(rows))
        return {"machine": machine(), "slower_ms": slower_ms, "rows": rows} | sync_alone(
            Path(scratch)
        )


def _measure(
    ports: dict[str, int], clients: int, pipeline: int, seconds: float, runs: int
) -> dict[str, list[float]]:
    """Return each server's rate in each run. An extra first run is not reported: it only finds
    how many requests will fill `seconds`."""
    rates: dict[str, list[float]] = {name: [] for name in ports}
    for _ in range(1 + runs):
        for name, samples in rates.items():
            # The first run guesses a number. Later runs go by the best rate so far.
            requests = (
                round(max(samples) * seconds)
                if samples
                else min(100 + 10 * clients * pipeline, 30_000)
            )
            result = benchmark(
                ports[name],
                clients=clients,
                pipeline=pipeline,
                requests=max(2 * clients * pipeline, requests),
                test="SET",
                keys=KEYS,
            )
            samples.append(result.per_second)
    return {name: samples[1:] for name, samples in rates.items()}


def show(results: dict[str, Any]) -> None:
    """Print the medians."""
    table = Table(
        "clients", "in flight each", "Redis /s", "leftfold /s", "ratio", "Redis, no log", box=None
    )
    for row in results["rows"]:
        ratios = (
            median(a / b for a, b in zip(row[name], row["redis"], strict=True))
            for name in ("leftfold", "unlogged")
        )
        numbers = row["clients"], row["pipeline"], median(row["redis"]), median(row["leftfold"])
        table.add_row(
            *(f"{number:,.0f}" for number in numbers), *(f"{ratio:.2f}" for ratio in ratios)
        )
    stdout_console().print(
        table, f"A sync of this disk takes {results['fdatasync_p50_us']:.0f} µs."
    )
    if results["slower_ms"]:
        stdout_console().print(f"Both servers waited {results['slower_ms']:g} ms longer for each.")


main = program(run, show)

if __name__ == "__main__":
    main()
