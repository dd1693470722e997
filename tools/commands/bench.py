"""`leftfold bench`: measure a ring and a replica on this machine, against other installed systems.

Without a subcommand it gives an overview. `ring` and `replica` measure throughput, and then latency
in an open loop: each message has a scheduled time, and its latency counts from then rather than
from when it could be sent. This avoids coordinated omission
(tools/benchmarks/measure/ring_latency.py, tools/benchmarks/load/open_loop.py). Systems that are not
installed are listed, with how to install them. The other benchmarks are programs in a clone:
python -m leftfold.tools.benchmarks.NAME
"""

import json as json_module
import os
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Any

from cyclopts import App as Commands
from rich.table import Table

from ...runtime.errors import OperatorError
from ..benchmarks import accounts as bench_accounts
from ..benchmarks import bank as bench_bank
from ..benchmarks import clients as bench_clients
from ..benchmarks import cluster as bench_cluster
from ..benchmarks import ring as bench_ring
from ..benchmarks.load import frames_load as load
from ..benchmarks.load.open_loop import OpenLoop
from ..benchmarks.measure import ring_latency
from ..benchmarks.measure.report import machine, print_report
from ..benchmarks.replica import sync_alone
from ..benchmarks.rivals.redis_server import LOOPBACK, benchmark, missing, synced_server
from ..metrics.durations import format_ns
from ..metrics.percentile_curves import Curve, plot, shown_percents, svg_of
from ..replicas.child_process import Child
from ..terminal.console import stdout_console
from ..terminal.option_ranges import between
from ..terminal.progress_bar import progress
from ..terminal.spellings import Directory

Rate = Annotated[float, between(1, 1_000_000)]
Count = Annotated[int, between(1, 10**12)]
Runs = Annotated[int, between(1, 1000)]

# The load under which Redis is fastest.
CLIENTS, PIPELINE = 50, 128

# The overview: sized for a minute on two cores.
BANK_ACCOUNTS, BANK_S = 100_000, 0.7
ACCOUNTS = (1_000, 1_000_000)
TRANSFERS = 200_000
ROUND_S, ROUNDS = 0.12, 3
SINGLES = 1_000


def overview(*, directory: Directory = None, json: bool = False) -> None:
    """Benchmark an app through the clients, a saturated replica and a cluster, in about a minute.

    Parameters
    ----------
    directory
        An existing directory on the disk to measure. The benchmark's logs are removed afterwards.
    json
        Print one JSON object.
    """
    _require_writable(directory)
    redis_remedy = missing()  # What to install, or None.
    overall: dict[str, Any] = {"absent": {"redis": redis_remedy} if redis_remedy else {}}

    def report(name: str, title: str, show: Callable[[Any], None], measured: Any) -> None:
        overall[name] = measured
        if not json:
            print(f"\n{title}", flush=True)
            show(measured)

    title = f"Through the Python clients: an actor for each of {BANK_ACCOUNTS:,} accounts"
    results = bench_bank.run(BANK_ACCOUNTS, BANK_S, 1, directory=directory)
    report("bank", title, bench_bank.show, results)
    measured = bench_accounts.run(ACCOUNTS, TRANSFERS, 1, directory=directory)
    report(
        "accounts",
        "From a load generator: all accounts in one actor",
        bench_accounts.show,
        measured,
    )
    if redis_remedy:
        print(f"Skipping the many-clients benchmark: {redis_remedy}.", file=sys.stderr)
    else:
        measured = bench_clients.run(ROUND_S, ROUNDS, directory)
        report("clients", "SET, compared with a Redis that syncs", bench_clients.show, measured)
    print("Measuring three replicas.", file=sys.stderr)
    sizes = bench_cluster.Sizes(commands=0, singles=SINGLES, kills=0, calm_s=0, away=0)
    measured = bench_cluster.run(["latency"], 1, sizes, directory)
    report(
        "cluster", "Three replicas on this machine, one command in flight", _show_cluster, measured
    )
    if json:
        _print_json(overall)


def ring(
    *,
    messages: Count = bench_ring.MESSAGES,
    native_messages: Count = bench_ring.NATIVE_MESSAGES,
    runs: Runs = 3,
    rate: Rate = 5_000,
    seconds: Annotated[float, between(0.01, 3600)] = 4.0,
    svg: Path | None = None,
    json: bool = False,
) -> None:
    """Benchmark a ring buffer between two processes, and compare it with other queues.

    Parameters
    ----------
    messages
        How many messages the Python processes exchange in the throughput test.
    native_messages
        How many messages the C processes, and the Disruptor's threads, exchange.
    runs
        The number of throughput runs; the medians are shown.
    rate
        Messages per second in the latency test, sent on a fixed schedule (open loop).
    seconds
        How long the latency of each system is measured.
    svg
        Write the percentile curves to this file.
    json
        Print the results as JSON.
    """
    with progress("throughput", runs, "runs") as advance:
        results = bench_ring.run(messages, runs, native_messages, done=advance)
    systems = ring_latency.systems()
    curves: list[Curve] = []
    with progress("latency", len(systems), "systems") as advance:
        for system in systems:
            curves.append(ring_latency.measure(system, rate, max(1, int(rate * seconds))))
            advance(len(curves))
    title = f"From process to process, {rate:,.0f} messages a second"
    _write_svg(svg, curves, title)
    if json:
        _print_json(results | _latency(curves, rate, seconds))
        return
    bench_ring.show(results)
    _show(curves, title)


def replica(
    *,
    commands: Count = 500_000,
    rate: Rate = 5_000,
    seconds: Annotated[int, between(1, 3600)] = 10,
    directory: Directory = None,
    svg: Path | None = None,
    json: bool = False,
) -> None:
    """Benchmark a replica against a Redis server that syncs before each reply.

    Parameters
    ----------
    commands
        How many commands the throughput test sends.
    rate
        Commands per second in the latency test, sent on a fixed schedule (open loop).
    seconds
        How long the latency is measured.
    directory
        An existing directory on the disk to measure; the logs are removed afterwards.
    svg
        Write the percentile curves to this file.
    json
        Print the results as JSON.
    """
    _require_writable(directory)
    results: dict[str, Any] = {
        "machine": machine() | {"load_average": round(os.getloadavg()[0], 1)},
        "commands": commands,
        "per_second": {},
    }
    curves: list[Curve] = []
    with (
        tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch,
        progress("a replica", 3, "parts") as advance,
    ):
        results |= sync_alone(Path(scratch))
        advance(1)
        rates = results["per_second"]
        rates["leftfold"] = _measure_ledger(Path(scratch), commands, rate, seconds, curves)
        advance(2)
        redis_remedy = missing()
        results["absent"] = {"redis": redis_remedy} if redis_remedy else {}
        if redis_remedy is None:
            rates["redis"] = _measure_redis(Path(scratch), commands, rate, seconds, curves)
        advance(3)
    title = f"A durable command, {rate:,.0f} a second"
    _write_svg(svg, curves, title)
    if json:
        _print_json(results | _latency(curves, rate, seconds))
        return
    console = stdout_console()
    table = Table("pipelined", "commands/s")
    for name, per_second in results["per_second"].items():
        table.add_row(name, f"{per_second:,.0f}")
    console.print(table)
    for name, reason in results["absent"].items():
        console.print(f"not measured: {name}: {reason}")
    _show(curves, title)
    console.print(
        f"fdatasync of 4 KiB alone: p50 {results['fdatasync_p50_us']:,.0f} µs, "
        f"p99 {results['fdatasync_p99_us']:,.0f} µs"
    )


def bank(
    *,
    accounts: Annotated[int, between(1, 10**7)] = BANK_ACCOUNTS,
    seconds: Annotated[float, between(0.01, 600)] = 2.0,
    runs: Runs = 1,
    directory: Directory = None,
    json: bool = False,
) -> int:
    """Benchmark an app with one actor per account, through the asyncio and blocking clients.

    Parameters
    ----------
    accounts
        The number of accounts.
    seconds
        How long each workload runs.
    runs
        The number of runs; the medians are shown.
    directory
        An existing directory on the disk to measure; the logs are removed afterwards.
    json
        Print one JSON object.
    """
    _require_writable(directory)
    results = bench_bank.run(accounts, seconds, runs, directory=directory)
    print_report(results, bench_bank.show, as_json=json)
    return 0


def accounts(
    *,
    commands: Annotated[int, between(1_000, 10**8)] = 500_000,
    runs: Runs = 1,
    directory: Directory = None,
    json: bool = False,
) -> int:
    """Benchmark durable transfers and crash recovery, with a thousand to a million accounts.

    Parameters
    ----------
    commands
        How many transfers to send for each number of accounts.
    runs
        The number of runs; the median is shown.
    directory
        An existing directory on the disk to measure; the logs are removed afterwards.
    json
        Print one JSON object.
    """
    _require_writable(directory)
    print_report(
        bench_accounts.run(bench_accounts.SIZES, commands, runs, directory=directory),
        bench_accounts.show,
        as_json=json,
    )
    return 0


def clients(
    *,
    seconds: Annotated[float, between(0.01, 600)] = 1.0,
    runs: Runs = 1,
    directory: Directory = None,
    json: bool = False,
) -> int:
    """Benchmark SET with 1 to 500 clients, compared with a Redis that syncs before each reply.

    Parameters
    ----------
    seconds
        How long each of the nine workloads runs on each server.
    runs
        The number of runs; the median is shown.
    directory
        An existing directory on the disk to measure. The benchmark's logs are removed afterwards.
    json
        Print one JSON object.
    """
    _require_writable(directory)
    print_report(bench_clients.run(seconds, runs, directory), bench_clients.show, as_json=json)
    return 0


def _require_writable(directory: Path | None) -> None:
    if directory is None:
        return
    if not directory.is_dir():
        raise OperatorError(f"{directory} is not a directory: name an existing one.")
    try:
        os.rmdir(tempfile.mkdtemp(dir=directory))
    except OSError as error:
        raise OperatorError(f"Cannot write to {directory}: {error.strerror}.") from None


def _show_cluster(results: dict[str, Any]) -> None:
    table = Table("", "p50", "p99", box=None)
    for name, latency in results["latency"][0].items():
        label = "PySyncObj, which does not sync" if name == "pysyncobj" else name
        table.add_row(label, f"{latency['p50_us']:,.0f} µs", f"{latency['p99_us']:,.0f} µs")
    stdout_console().print(table)
    if results["absent"]:
        print(f"Not installed, not measured: {', '.join(results['absent'])}.")


def _measure_ledger(
    directory: Path, commands: int, rate: float, seconds: int, curves: list[Curve]
) -> float:
    """Return a replica's peak transfers per second, and append its latencies to `curves`."""
    child = Child(load.APP, directory / "ledger")
    child.start()
    try:
        peak = load.throughput(LOOPBACK, child.port, commands=commands)
        if peak["failures"] or peak["refused"]:
            raise OperatorError(f"The ledger refused transfers: {peak}.")
        open_loop = OpenLoop.connect(LOOPBACK, child.port, load.ACCOUNTS, rate, seconds)
        curves.append(_curve("leftfold, transfers", open_loop))
    finally:
        child.kill()
    return peak["per_second"]


def _measure_redis(
    directory: Path, commands: int, rate: float, seconds: int, curves: list[Curve]
) -> float:
    """Return Redis's peak commands per second, and append its latencies to `curves`."""
    server, port = synced_server(directory / "redis")
    with server:
        peak = benchmark(port, clients=CLIENTS, pipeline=PIPELINE, requests=commands)
        curves.append(_curve("Redis, INCR", OpenLoop.connect_resp(LOOPBACK, port, rate, seconds)))
    return peak.per_second


def _curve(name: str, open_loop: OpenLoop) -> Curve:
    try:
        open_loop.run()
    finally:
        open_loop.close()
    return Curve(name, sorted(open_loop.took_ns))


def _latency(curves: Sequence[Curve], rate: float, seconds: float) -> dict[str, Any]:
    latency = {curve.name: curve.percentiles() for curve in curves}
    return {"rate_per_s": rate, "seconds": seconds, "latency": latency}


def _show(curves: Sequence[Curve], title: str) -> None:
    console = stdout_console()
    percents = shown_percents(min(len(curve.values) for curve in curves))
    console.print(f"{title}; latency from each scheduled send:")
    table = Table("latency", *(f"p{percent:g}" for percent in percents), "max")
    for curve in curves:
        values = [*map(curve.at, percents), curve.values[-1]]
        table.add_row(curve.name, *map(format_ns, values))
    console.print(table)
    sys.stdout.write(plot(curves) + "\n")


def _write_svg(path: Path | None, curves: Sequence[Curve], title: str) -> None:
    if path is None:
        return
    try:
        path.write_text(svg_of(curves, title))
    except OSError as error:
        raise OperatorError(f"Cannot write {path}: {error.strerror}.") from None


def _print_json(results: dict[str, Any]) -> None:
    print(json_module.dumps(results, indent=2))


benches = Commands(name="bench")
benches.default(overview)
benches.command(bank)
benches.command(ring)
benches.command(replica)
benches.command(accounts)
benches.command(clients)
