"""Three replicas as they are deployed, with TLS: against the same without TLS, and against
PostgreSQL with TLS and two synchronous standbys.

    python -m leftfold.tools.benchmarks.secure [--accounts N] [--seconds S] [--kills N]
    [--baseline DIR] [--dir DIR] [--json]

The replicas run the files of `leftfold deploy systemd` on loopback, with tokens and without backups.
The command is the transfer of alternatives.py, from one asyncio process. PostgreSQL is measured with
two sizes of its pool, and the faster one counts. `--baseline` names a directory with another
release, which is then compared with this one without TLS.

The systems take short turns, one each per round. A figure is the median over a system's turns. A
ratio is computed within each round, and the median over the rounds is reported.
"""

import sys
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from attrs import frozen
from rich.table import Table

from ..terminal.console import stdout_console
from .load.bank_client import Results
from .measure.contenders import Cluster, Contender, start_postgresql
from .measure.report import Directory, Flag, check_baseline, machine, program
from .rivals import postgresql_bank

TLS, PLAIN, BASELINE, POSTGRESQL = "TLS", "no TLS", "baseline, no TLS", "PostgreSQL"
POOLS = (16, 64)
TURN_S = 0.2

type Turns = dict[str, list[Results]]
"""The results of each system's turns."""


@frozen
class Load:
    """What each system's client does."""

    calls: str
    """A method of the drivers in load/turn_client.py."""
    tasks: int


LOADS = {
    "1 task": Load("transfers", 1),
    "64 tasks": Load("transfers", 64),
    "1,000 tasks": Load("transfers", 1000),
    "1 query": Load("queries", 1),
}


def _take_turns(systems: Mapping[str, Contender], load: Load, seconds: float) -> Turns:
    turn_s = min(TURN_S, seconds)
    for system in systems.values():
        system.turn(load.calls, load.tasks, turn_s)  # A warm-up.
    turns: Turns = {name: [] for name in systems}
    order = [*systems]
    for _ in range(round(seconds / turn_s)):
        for name in order:
            turns[name].append(systems[name].turn(load.calls, load.tasks, turn_s))
        # Alternate the order, so that no system always goes first.
        order.reverse()
    return turns


def _measure(
    clusters: Mapping[str, Contender], rivals: Mapping[str, Contender], seconds: float
) -> dict[str, Turns]:
    for system in (*clusters.values(), *rivals.values()):
        system.wait_until_disk_is_idle()
    results: dict[str, Turns] = {}
    for name, load in LOADS.items():
        print(f"Measuring {name}: {' and '.join(clusters)}.", file=sys.stderr)
        systems = {**clusters, **rivals} if load.calls == "transfers" else clusters
        results[name] = _take_turns(systems, load, seconds)
    return results


def _kill_leaders(clusters: Mapping[str, Cluster], kills: int) -> dict[str, list[float]]:
    print("Killing leaders.", file=sys.stderr)
    waits_ms: dict[str, list[float]] = {name: [] for name in clusters}
    for _ in range(kills):
        for name, cluster in clusters.items():
            waits_ms[name].append(cluster.wait_ms_after_kill())
        for cluster in clusters.values():
            cluster.restart_killed()
        for cluster in clusters.values():
            cluster.wait_until_settled()
    return waits_ms


def run(
    accounts: int = 100_000,
    seconds: Annotated[float, Flag("of each load, for each system")] = 3.0,
    kills: Annotated[int, Flag("of each cluster's leader")] = 9,
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
    directory: Directory = None,
) -> dict[str, Any]:
    """Run the benchmark, and return all turns by load and system, and the waits after the kills."""
    check_baseline(baseline)
    report: dict[str, Any] = {"machine": machine(), "absent": postgresql_bank.missing()}
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:

        def start(stack: ExitStack, name: str) -> Cluster:
            project = Path(tempfile.mkdtemp(dir=scratch), "project").absolute()
            release = baseline if name == BASELINE else None
            return Cluster.start(stack, project, accounts, has_tls=name == TLS, release=release)

        with ExitStack() as stack:
            clusters = {name: start(stack, name) for name in (TLS, PLAIN)}
            with ExitStack() as rivals_stack:
                rivals: dict[str, Contender] = {}
                if not report["absent"]:
                    pools = start_postgresql(
                        rivals_stack, clusters[TLS], accounts, POOLS, directory
                    )
                    rivals = {
                        f"{POSTGRESQL}, pool of {size}": pool
                        for size, pool in zip(POOLS, pools, strict=True)
                    }
                report["loads"] = _measure(clusters, rivals, seconds)
            report["waits_ms"] = _kill_leaders(clusters, kills)
        if baseline is not None:
            # Start our cluster anew as well, so that both have the same history.
            with ExitStack() as stack:
                clusters = {name: start(stack, name) for name in (PLAIN, BASELINE)}
                report["releases"] = _measure(clusters, {}, seconds)
    return report


def _median(turns: list[Results], key: str) -> float:
    return median(turn[key] for turn in turns)


def _ratio(turns: Turns, key: str, system: str, other: str) -> float:
    """Return the median over the rounds of one figure of `system`, divided by that of `other`."""
    pairs = zip(turns[system], turns[other], strict=True)
    return median(ours[key] / theirs[key] for ours, theirs in pairs)


def _against_postgresql(turns: Turns) -> float | None:
    """Return our rate as a multiple of the faster pool's, or None without PostgreSQL."""
    pools = [name for name in turns if name.startswith(POSTGRESQL)]
    return min((_ratio(turns, "per_s", TLS, pool) for pool in pools), default=None)


def _figures(loads: dict[str, Turns]) -> Table:
    table = Table("", "", "per second", "p50 / p99 ms", "servers' µs", "client's µs", box=None)
    for load, systems in loads.items():
        for system, turns in systems.items():
            table.add_row(
                load,
                system,
                f"{_median(turns, 'per_s'):,.0f}",
                f"{_median(turns, 'p50_us') / 1e3:.2f} / {_median(turns, 'p99_us') / 1e3:.2f}",
                f"{_median(turns, 'servers_us'):.1f}",
                f"{_median(turns, 'client_us'):.1f}",
            )
    return table


def _ratios(report: dict[str, Any]) -> Table:
    # Both hold the turns of each load. `releases` is empty without --baseline.
    loads = report["loads"].values()
    releases = report.get("releases", {}).values()
    rows = {
        "servers' CPU time, TLS against none": [
            _ratio(each, "servers_us", TLS, PLAIN) for each in loads
        ],
        "rate, TLS against none": [_ratio(each, "per_s", TLS, PLAIN) for each in loads],
        "rate with TLS, against PostgreSQL": [_against_postgresql(each) for each in loads],
        "rate without TLS, against the baseline": [
            _ratio(each, "per_s", PLAIN, BASELINE) for each in releases
        ],
        "servers' CPU time, likewise": [
            _ratio(each, "servers_us", PLAIN, BASELINE) for each in releases
        ],
    }
    table = Table("Ratios", *LOADS, box=None)
    for name, ratios in rows.items():
        if any(ratios):
            table.add_row(name, *(f"{ratio:.2f}" if ratio else "" for ratio in ratios))
    return table


def show(report: dict[str, Any]) -> None:
    """Print each system's figures, their ratios, and the waits."""
    console = stdout_console()
    console.print(_figures(report["loads"]))
    print()
    console.print(_ratios(report))
    waits_ms = report["waits_ms"]
    if waits_ms[TLS]:
        print("\nA client's wait after the leader is killed:")
        for name, waits in waits_ms.items():
            print(f"  {name}: {median(waits):.0f} ms ({min(waits):.0f} to {max(waits):.0f})")
        print(f"  TLS against none: {median(waits_ms[TLS]) / median(waits_ms[PLAIN]):.2f}")
    if report["absent"]:
        print(f"Not measured: {POSTGRESQL}: {report['absent']}.")


main = program(run, show)

if __name__ == "__main__":
    main()
