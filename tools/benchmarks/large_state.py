"""A replica with a large state: how long a start takes, and what clients notice of a snapshot.

    python -m leftfold.tools.benchmarks.large_state [--commands N] [--accounts N] [--tail N]
    [--seconds N] [--part PART]... [--json]

log       a start with N commands in the log and no snapshot, beside the time that the same
          commands took when clients sent them; and the log's bytes per command besides the body
snapshot  a start with a snapshot of so many accounts and more commands behind it, and when it began
          to read the snapshot and the log: before that, five interpreters start
service   half of the highest load, in an open loop, without a snapshot and with one: the latency of
          clients, the memory (PSS) of all processes, and how long the call of fork took

The last two are measured for one ledger with all accounts, and for an actor for each account. Every
replica is new, in a temporary directory (`--dir`: on which disk), and shares the cores with its
clients. No threshold decides; the load average is printed beside the figures.
"""

import json
import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any

from attrs import asdict
from rich.console import Console
from rich.table import Table

from ...runtime.protocol.slots import CONTROL_SNAPSHOT, CONTROL_STATUS
from ...shm import Counters
from ..replicas.admin_client import AdminClient, address_of
from ..replicas.child_process import Child
from ..replicas.snapshot_request import take_snapshot
from ..terminal.progress_bar import progress
from .load import frames_load as load
from .load.open_loop import OpenLoop
from .measure.memory_use import footprint
from .measure.report import Directory, Flag, machine, program

APP = "leftfold.actors.ledger:app"
BLOCK = 1_000_000
"""How many commands are encoded at a time."""
NO_SCHEDULE = ("--snapshot-log-mib", "1000000")
READY_S_MAX = 1800.0
SNAPSHOT_AFTER_S = 5.0
LOOK_EVERY_S = 0.25
FULL_LOAD = 400_000
SHAPES = (load.ONE_LEDGER, load.AN_ACTOR_EACH)
Figures = dict[str, Any]


@contextmanager
def replica(directory: Path) -> Generator[Child]:
    """A replica that takes no snapshot by itself, and is killed at the end of the block."""
    child = Child(APP, directory, ready_s_max=READY_S_MAX, options=NO_SCHEDULE)
    child.start()
    try:
        yield child
    finally:
        child.kill()


def recovery(directory: Path) -> Figures:
    """The time from the start of the first process until the replica serves, and until reading the
    snapshot and the log began.
    """
    began_s = time.perf_counter()
    with replica(directory) as child:
        found: Figures = {"recovery_s": time.perf_counter() - began_s}
        for event in ("restoring", "replaying"):
            if event in child.seen_s:
                found[f"until_{event}_s"] = child.seen_s[event] - began_s
        return found


def from_the_log(place: Path, commands: int) -> Figures:
    """The same commands from clients, and from the log at a start."""
    directory = place / "replica"
    began_s = time.perf_counter()
    live_s = 0.0
    done = 0
    with replica(directory) as child, progress("live", commands, "commands") as advance:
        empty_s = time.perf_counter() - began_s
        while done < commands:
            block = min(BLOCK, commands - done)
            found = load.throughput("127.0.0.1", child.port, commands=block, prepared=done > 0)
            assert not found["failures"] and not found["refused"], found
            done += found["commands"]
            live_s += found["elapsed_s"]
            advance(done)
    recovery_s = recovery(directory)["recovery_s"]
    asked = [sys.executable, "-P", "-m", "leftfold.tools", "log", "stat", str(directory)]
    usage = json.loads(subprocess.check_output([*asked, "--json"]))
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


def from_a_snapshot(place: Path, shape: load.Shape, accounts: int, tail: int) -> Figures:
    """Take a snapshot of all accounts, send more transfers, kill -9, and start again."""
    directory = place / "replica"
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


def in_service(place: Path, shape: load.Shape, accounts: int, seconds: int) -> Figures:
    """Half of the highest load, without a snapshot and with one."""
    directory = place / "replica"
    with replica(directory) as child:
        load.prepare("127.0.0.1", child.port, accounts, shape)
        full = load.throughput(
            "127.0.0.1",
            child.port,
            commands=FULL_LOAD,
            accounts=accounts,
            shape=shape,
            prepared=True,
        )
        found: Figures = {"full_load_per_s": full["per_second"]}
        for name, with_snapshot in (("without", False), ("with", True)):
            paced = OpenLoop.connect(
                "127.0.0.1", child.port, shape, accounts, full["per_second"] / 2, seconds
            )
            try:
                with _watched(directory, with_snapshot, min(SNAPSHOT_AFTER_S, seconds / 4)) as seen:
                    latencies = paced.run()
            finally:
                paced.close()
            found[name] = asdict(latencies) | seen
        logic = Counters.read(directory / "counters")["logic"]
        found["fork_ms"] = logic.histograms["fork_ns"].max / 1e6
    found["p999_ratio"] = found["with"]["p999_ms"] / found["without"]["p999_ms"]
    found["pss_ratio"] = found["with"]["pss_bytes_max"] / found["without"]["pss_bytes_max"]
    return found


@contextmanager
def _watched(directory: Path, with_snapshot: bool, after_s: float) -> Generator[Figures]:
    """Observe the replica from a process of its own; the result is filled in at the end of the
    block.
    """
    context = multiprocessing.get_context("spawn")
    here, there = context.Pipe()
    process = context.Process(
        target=_watch, args=(directory, with_snapshot, after_s, there), daemon=True
    )
    process.start()
    there.close()  # So `recv` raises if the process ends.
    seen: Figures = {}
    try:
        here.recv()
        yield seen
        here.send(None)
        seen.update(here.recv())
    finally:
        process.join(READY_S_MAX)


def _watch(directory: Path, with_snapshot: bool, after_s: float, connection: Any) -> None:
    address = address_of(directory)
    assert address is not None
    most = footprint(directory)
    connection.send(None)
    began_s = time.monotonic()
    asked_s = taken_s = 0.0
    index = 0
    with AdminClient(address) as client:
        # On busy cores a snapshot may outlast the load; `snapshot_s` shows that.
        while not connection.poll() or (with_snapshot and not taken_s):
            time.sleep(LOOK_EVERY_S)
            most = max(most, footprint(directory))
            now_s = time.monotonic()
            if with_snapshot and not asked_s and now_s - began_s >= after_s:
                index = json.loads(client.control(CONTROL_SNAPSHOT).body)["index"]
                asked_s = now_s
            elif asked_s and not taken_s:
                state = json.loads(client.control(CONTROL_STATUS).body)["snapshot"]
                if state["index"] >= index:
                    taken_s = now_s
                assert now_s - asked_s < READY_S_MAX, "the snapshot does not end"
    connection.send({"pss_bytes_max": most, "snapshot_s": taken_s - asked_s})


PARTS = ("log", "snapshot", "service")


def run(
    commands: int = 10_000_000,
    accounts: int = 1_000_000,
    tail: int = 100_000,
    seconds: int = 60,
    wanted: Annotated[Sequence[str], Flag("only these", "--part", PARTS)] = PARTS,
    directory: Directory = None,
) -> Figures:
    """Measure all parts that are wanted."""
    found: Figures = {
        "machine": machine(),
        "load_average_before": os.getloadavg()[0],
        "accounts": accounts,
    }
    parts: list[tuple[str, str, Callable[[Path], Figures]]] = []
    if "log" in wanted:
        parts.append(("log", "", lambda place: from_the_log(place, commands)))
    for shape in SHAPES:
        if "snapshot" in wanted:
            parts.append(
                (
                    "snapshot",
                    shape.name,
                    lambda place, shape=shape: from_a_snapshot(place, shape, accounts, tail),
                )
            )
        if "service" in wanted:
            parts.append(
                (
                    "service",
                    shape.name,
                    lambda place, shape=shape: in_service(place, shape, accounts, seconds),
                )
            )
    for part, shape, measure in parts:
        print(f"{part} {shape}".strip(), file=sys.stderr, flush=True)
        with tempfile.TemporaryDirectory(dir=directory) as place:
            figures = measure(Path(place))
        found.setdefault(part, {}).update({shape: figures} if shape else figures)
    found["load_average_after"] = os.getloadavg()[0]
    return found


def show(found: Figures) -> None:
    """Print the tables."""
    console = Console()
    console.print(
        f"{found['machine']}, {found['accounts']:,} accounts; load average "
        f"{found['load_average_before']:.1f} before, {found['load_average_after']:.1f} after"
    )
    if "log" in found:
        table = Table("from the log alone", "")
        for name, value in found["log"].items():
            table.add_row(name, f"{value:,.2f}")
        console.print(table)
    if "snapshot" in found:
        _show_shapes(console, "from a snapshot and a tail", found["snapshot"])
    if "service" in found:
        for shape, figures in found["service"].items():
            table = Table(f"in service: {shape}", "without", "with a snapshot")
            for name in figures["without"]:
                table.add_row(
                    name, *(f"{figures[window][name]:,.2f}" for window in ("without", "with"))
                )
            table.add_row("p99.9, and PSS, relatively", "", _ratios(figures))
            table.add_row("fork_ms", "", f"{figures['fork_ms']:,.2f}")
            table.add_row("full load per s", f"{figures['full_load_per_s']:,.0f}", "")
            console.print(table)


def _ratios(figures: Figures) -> str:
    return f"{figures['p999_ratio']:.2f} x, {figures['pss_ratio']:.2f} x"


def _show_shapes(console: Console, title: str, shapes: Figures) -> None:
    table = Table(title, *shapes)
    for name in next(iter(shapes.values())):
        table.add_row(name, *(f"{figures[name]:,.2f}" for figures in shapes.values()))
    console.print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
