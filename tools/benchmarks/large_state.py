"""A replica with a large state: how long it takes to start, and how a snapshot affects clients.

    python -m leftfold.tools.benchmarks.large_state [--commands N] [--accounts N] [--tail N]
    [--seconds N] [--runs N] [--rate N]... [--part PART]... [--shape SHAPE]... [--json]

log       startup with N commands in the log and no snapshot, compared with the time that the same
          commands took live; and the log's overhead in bytes per command
snapshot  startup from a snapshot of all accounts plus a tail of commands, and when reading the
          snapshot and the log began (the processes start before that)
service   an open loop without a snapshot and with one: client latency, how busy logic was, the
          memory (PSS) of all processes, the duration of the fork, and the steal time; of several
          runs without a snapshot, the table shows the one with the median p99.9. The floor is an
          echo server that syncs each batch, under the same load

The service runs at each `--rate`, or else at half of the peak load and at all of it. The peak is
measured in a closed loop and varies from run to run, so only fixed rates can be compared between
runs. At the peak, logic has no time to catch up, and latency measures the backlog.

The last two parts are measured for one ledger with all accounts (`--shape ledger`) and for an actor per
account (`--shape actors`). Every replica is new, in a temporary directory (`--dir` picks the disk),
and shares the cores with its clients. Nothing passes or fails; the load average is printed too.
"""

import json
import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from operator import itemgetter
from pathlib import Path
from typing import Annotated, Any

from attrs import asdict
from rich.console import Console
from rich.table import Table

from ...runtime.protocol.slots import CONTROL_SNAPSHOT, CONTROL_STATUS
from ...runtime.replica.cpu_time import cpu_time_ns
from ...runtime.supervisor.supervisor import read_status
from ...shm import Counters
from ..replicas.admin_client import AdminClient, address_of
from ..replicas.child_process import Child
from ..replicas.snapshot_request import take_snapshot
from ..terminal.progress_bar import progress
from .load import frames_load as load
from .load.open_loop import OpenLoop
from .measure.memory_use import footprint
from .measure.report import Directory, Flag, machine, program
from .rivals.echo_server import echoed

BLOCK = 1_000_000
"""How many commands are encoded at a time."""
NO_SCHEDULE = ("--snapshot-log-mib", "1000000")
READY_S_MAX = 1800.0
SNAPSHOT_AFTER_S = 5.0
POLL_S = 0.25
FULL_LOAD = 400_000
SHAPES = (load.ONE_LEDGER, load.AN_ACTOR_EACH)
SHAPE_NAMES = ("ledger", "actors")
Results = dict[str, Any]


@contextmanager
def replica(directory: Path) -> Generator[Child]:
    """A replica that takes no automatic snapshots, and is killed at the end of the block."""
    child = Child(load.APP, directory, ready_s_max=READY_S_MAX, options=NO_SCHEDULE)
    child.start()
    try:
        yield child
    finally:
        child.kill()


def recovery(directory: Path) -> Results:
    """The time from the start of the first process until the replica serves, and until reading the
    snapshot and the log began.
    """
    started_s = time.perf_counter()
    with replica(directory) as child:
        results: Results = {"recovery_s": time.perf_counter() - started_s}
        for event in ("restoring", "replaying"):
            if event in child.seen_s:
                results[f"until_{event}_s"] = child.seen_s[event] - started_s
        return results


def from_the_log(parent: Path, commands: int) -> Results:
    """The same commands from clients, and from the log at a start."""
    directory = parent / "replica"
    started_s = time.perf_counter()
    live_s = 0.0
    done = 0
    with replica(directory) as child, progress("live", commands, "commands") as advance:
        empty_s = time.perf_counter() - started_s
        while done < commands:
            block = min(BLOCK, commands - done)
            results = load.throughput("127.0.0.1", child.port, commands=block, prepared=done > 0)
            assert not results["failures"] and not results["refused"], results
            done += results["commands"]
            live_s += results["elapsed_s"]
            advance(done)
    recovery_s = recovery(directory)["recovery_s"]
    command = [sys.executable, "-P", "-m", "leftfold.tools", "log", "stat", str(directory)]
    usage = json.loads(subprocess.check_output([*command, "--json"]))
    return {
        "commands": done,
        "live_s": live_s,
        "live_per_s": done / live_s,
        "recovery_s": recovery_s,
        "recovered_per_s": done / recovery_s,
        "empty_start_s": empty_s,
        "live_over_recovery": live_s / recovery_s,
        "log_bytes_per_command_over_the_body": usage["bytes_per_command_over_the_body"],
        "commands_per_entry": usage["commands"] / usage["entries"]["commands"],
    }


def from_a_snapshot(parent: Path, shape: load.Shape, accounts: int, tail: int) -> Results:
    """Take a snapshot of all accounts, send more transfers, kill -9, and start again."""
    directory = parent / "replica"
    with replica(directory) as child:
        load.prepare("127.0.0.1", child.port, accounts, shape)
        address = address_of(directory)
        assert address is not None
        with AdminClient(address, deadline_s=READY_S_MAX) as client:
            taken = take_snapshot(client, directory)
        load.throughput(
            "127.0.0.1",
            child.port,
            commands=tail,
            accounts=accounts,
            shape=shape,
            prepared=True,
        )
    return {
        "snapshot_s": taken["seconds"],
        "snapshot_bytes": taken["bytes"],
        "tail": tail,
        **recovery(directory),
    }


def in_service(
    parent: Path,
    shape: load.Shape,
    accounts: int,
    seconds: int,
    runs: int,
    rates: Sequence[float] = (),
) -> Results:
    """At each rate: `runs` times without a snapshot, then the echo server, then once with a
    snapshot. The first rate's results are at the top level.
    """
    directory = parent / "replica"
    with replica(directory) as child:
        load.prepare("127.0.0.1", child.port, accounts, shape)
        peak_per_s = load.throughput(
            "127.0.0.1",
            child.port,
            commands=FULL_LOAD,
            accounts=accounts,
            shape=shape,
            prepared=True,
        )["per_second"]
        logic_pid: int = read_status(directory)["pids"]["logic"]

        def paced(per_second: float) -> "closing[OpenLoop]":
            return closing(
                OpenLoop.connect("127.0.0.1", child.port, shape, accounts, per_second, seconds)
            )

        def at(per_second: float) -> Results:
            windows: list[Results] = []
            for _ in range(runs):
                with paced(per_second) as loop:
                    windows.append(_measure(loop, _no_snapshot(directory), logic_pid))
            with paced(per_second) as loop:
                with echoed(loop, parent) as echo:
                    floor = _measure(echo, nullcontext({}))
                after_s = min(SNAPSHOT_AFTER_S, seconds / 4)
                return {
                    "floor": floor,
                    "runs": windows,
                    "without": sorted(windows, key=itemgetter("p999_ms"))[runs // 2],
                    "with": _measure(loop, _snapshot(directory, after_s), logic_pid),
                }

        first, *others = map(at, rates or (peak_per_s / 2, peak_per_s))
        results: Results = {"full_load_per_s": peak_per_s, **first, "other_rates": others}
        logic = Counters.read(directory / "counters")["logic"]
        results["fork_ms"] = logic.histograms["fork_ns"].max / 1e6
    results["p999_ratio"] = results["with"]["p999_ms"] / results["without"]["p999_ms"]
    results["pss_ratio"] = results["with"]["pss_bytes_max"] / results["without"]["pss_bytes_max"]
    return results


def _measure(
    loop: OpenLoop, meanwhile: AbstractContextManager[Results], logic_pid: int = 0
) -> Results:
    busy: Results = {}
    with meanwhile as observed:
        before_ns = cpu_time_ns(logic_pid)
        latencies = loop.run()
        if logic_pid:
            busy["logic_busy_percent"] = (
                100 * (cpu_time_ns(logic_pid) - before_ns) / loop.elapsed_ns
            )
    return asdict(latencies) | busy | {"steal_percent": loop.steal_percent} | observed


@contextmanager
def _no_snapshot(directory: Path) -> Generator[Results]:
    """Read the memory only after the block, because reading it takes a core for milliseconds."""
    observed: Results = {}
    yield observed
    observed.update(pss_bytes_max=footprint(directory), snapshot_s=0.0)


@contextmanager
def _snapshot(directory: Path, after_s: float) -> Generator[Results]:
    """Have a separate process request a snapshot and watch the memory; the result is filled in at
    the end of the block.
    """
    context = multiprocessing.get_context("spawn")
    here, there = context.Pipe()
    process = context.Process(target=_watch_snapshot, args=(directory, after_s, there), daemon=True)
    process.start()
    there.close()  # So `recv` raises if the process ends.
    observed: Results = {}
    try:
        here.recv()
        yield observed
        here.send(None)
        observed.update(here.recv())
    finally:
        process.join(READY_S_MAX)


def _watch_snapshot(directory: Path, after_s: float, connection: Any) -> None:
    address = address_of(directory)
    assert address is not None
    peak_bytes = footprint(directory)
    connection.send(None)
    started_s = time.monotonic()
    requested_s = taken_s = 0.0
    index = 0
    with AdminClient(address) as client:
        # On busy cores a snapshot may outlast the load; `snapshot_s` shows that.
        while not connection.poll() or not taken_s:
            time.sleep(POLL_S)
            peak_bytes = max(peak_bytes, footprint(directory))
            now_s = time.monotonic()
            if not requested_s and now_s - started_s >= after_s:
                index = json.loads(client.control(CONTROL_SNAPSHOT).body)["index"]
                requested_s = now_s
            elif requested_s and not taken_s:
                state = json.loads(client.control(CONTROL_STATUS).body)["snapshot"]
                if state["index"] >= index:
                    taken_s = now_s
                assert now_s - requested_s < READY_S_MAX, "the snapshot never finished"
    connection.send({"pss_bytes_max": peak_bytes, "snapshot_s": taken_s - requested_s})


PARTS = ("log", "snapshot", "service")


def run(
    commands: int = 10_000_000,
    accounts: int = 1_000_000,
    tail: int = 100_000,
    seconds: int = 60,
    wanted: Annotated[Sequence[str], Flag("only these", "--part", PARTS)] = PARTS,
    directory: Directory = None,
    shapes: Annotated[Sequence[str], Flag("only these", "--shape", SHAPE_NAMES)] = SHAPE_NAMES,
    runs: Annotated[int, Flag("how often to measure the service without a snapshot")] = 1,
    rates: Annotated[Sequence[int], Flag("commands per second in service", "--rate")] = (),
) -> Results:
    """Measure the selected parts."""
    results: Results = {
        "machine": machine(),
        "load_average_before": os.getloadavg()[0],
        "accounts": accounts,
    }
    parts: list[tuple[str, str, Callable[[Path], Results]]] = []
    if "log" in wanted:
        parts.append(("log", "", lambda parent: from_the_log(parent, commands)))
    for shape in (SHAPES[SHAPE_NAMES.index(name)] for name in shapes):
        if "snapshot" in wanted:
            parts.append(
                (
                    "snapshot",
                    shape.name,
                    lambda parent, shape=shape: from_a_snapshot(parent, shape, accounts, tail),
                )
            )
        if "service" in wanted:
            parts.append(
                (
                    "service",
                    shape.name,
                    lambda parent, shape=shape: in_service(
                        parent, shape, accounts, seconds, runs, rates
                    ),
                )
            )
    for part, shape, measure in parts:
        print(f"{part} {shape}".strip(), file=sys.stderr, flush=True)
        with tempfile.TemporaryDirectory(dir=directory) as parent:
            result = measure(Path(parent))
        results.setdefault(part, {}).update({shape: result} if shape else result)
    results["load_average_after"] = os.getloadavg()[0]
    return results


def show(results: Results) -> None:
    """Print the tables."""
    console = Console()
    console.print(
        f"{results['machine']}, {results['accounts']:,} accounts; load average "
        f"{results['load_average_before']:.1f} before, {results['load_average_after']:.1f} after"
    )
    if "log" in results:
        table = Table("from the log alone", "")
        for name, value in results["log"].items():
            table.add_row(name, f"{value:,.2f}")
        console.print(table)
    if "snapshot" in results:
        _show_shapes(console, "from a snapshot and a tail", results["snapshot"])
    if "service" in results:
        for shape, result in results["service"].items():
            for windows in (result, *result["other_rates"]):
                share = windows["without"]["per_second"] / result["full_load_per_s"]
                title = f"{shape}, {share:.0%} of the peak"
                table = Table(title, "echo server", "without", "with a snapshot")
                columns = [windows[window] for window in ("floor", "without", "with")]
                for name in windows["without"]:
                    table.add_row(name, *(f"{c[name]:,.2f}" if name in c else "" for c in columns))
                console.print(table)
            table = Table(f"in service: {shape}", "")
            table.add_row("p99.9 and PSS ratios at the first rate", _ratios(result))
            table.add_row("fork_ms", f"{result['fork_ms']:,.2f}")
            table.add_row("full load per s", f"{result['full_load_per_s']:,.0f}")
            console.print(table)
            each = (
                f"{run['p999_ms']:.1f} ms ({run['steal_percent']:.1f}%)" for run in result["runs"]
            )
            console.print(f"p99.9 (steal time) of each run without a snapshot: {', '.join(each)}")


def _ratios(result: Results) -> str:
    return f"{result['p999_ratio']:.2f} x, {result['pss_ratio']:.2f} x"


def _show_shapes(console: Console, title: str, shapes: Results) -> None:
    table = Table(title, *shapes)
    for name in next(iter(shapes.values())):
        table.add_row(name, *(f"{result[name]:,.2f}" for result in shapes.values()))
    console.print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
