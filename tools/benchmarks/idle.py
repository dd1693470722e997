"""What an idle replica costs: CPU time, wakeups and memory of its processes.

    python -m leftfold.tools.benchmarks.idle [--seconds N] [--app APP] [--json]

CPU time comes from the kernel and covers all threads of all five processes, as a percentage of one
core. The first seconds after startup are excluded, because log segments are preallocated then.
"""

import os
import tempfile
import time
from pathlib import Path
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from ...runtime.replica.topology import PROCESSES
from ..metrics.sample import Window, take_reading
from ..replicas.child_process import Child
from .measure.memory_use import pss_bytes
from .measure.report import Flag, program
from .replica import LEDGER_APP

SETTLE_S = 3.0
CALM_PERCENT = 20.0
SETTLE_S_MAX = 60.0


def run(
    seconds: float = 10.0,
    app: str = LEDGER_APP,
    settle_s: Annotated[float, Flag(name="--settle")] = SETTLE_S,
) -> dict[str, Any]:
    """Start a replica, leave it alone, and take two readings."""
    paths = os.pathsep.join(filter(None, (str(Path.cwd()), os.environ.get("PYTHONPATH"))))
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        child = Child(app, Path(scratch) / "replica", environment={"PYTHONPATH": paths})
        child.start()
        try:
            _settle(child.directory, settle_s)
            before = take_reading(child.directory)
            time.sleep(seconds)
            window = Window(before, take_reading(child.directory))
            pids: dict[str, int] = window.after.status["pids"]
            memory = {name: pss_bytes(pid) for name, pid in pids.items()}
        finally:
            child.kill()
    shares = {name: window.cpu_percent(name) for name in window.after.cpu_ns}
    assert all(share is not None for share in shares.values()), "a process ended"
    return {
        "seconds": round(window.seconds, 2),
        "percent_of_a_core": sum(share or 0.0 for share in shares.values()),
        "percent": shares,
        "wakes_per_s": {name: window.wakes_per_s(name) for name in PROCESSES},
        "pss_bytes": memory,
    }


def _settle(directory: Path, seconds: float) -> None:
    """Wait for startup work to finish: until the processes stay mostly idle for `seconds`."""
    deadline_s = time.monotonic() + SETTLE_S_MAX
    while time.monotonic() < deadline_s:
        before = take_reading(directory)
        time.sleep(seconds)
        window = Window(before, take_reading(directory))
        if sum(window.cpu_percent(name) or 0.0 for name in PROCESSES) < CALM_PERCENT:
            return


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table("process", "of one core", "wakes/s", "PSS")
    for name, share in results["percent"].items():
        wakes = results["wakes_per_s"].get(name)
        table.add_row(
            name,
            f"{share:.2f} %",
            "" if wakes is None else f"{wakes:.1f}",
            f"{results['pss_bytes'][name] / 2**20:.1f} MiB",
        )
    memory = sum(results["pss_bytes"].values()) / 2**20
    table.add_row("all", f"{results['percent_of_a_core']:.2f} %", "", f"{memory:.1f} MiB")
    console = Console()
    console.print(table)
    console.print(f"over {results['seconds']} s")


main = program(run, show)

if __name__ == "__main__":
    main()
