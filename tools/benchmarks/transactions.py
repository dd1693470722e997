"""What transactions cost: CPU time and memory compared with another release, and a large rollback.

    python -m leftfold.tools.benchmarks.transactions [--baseline DIR] [--runs N] [--json]

Each app is copied out of the package, so that both releases treat it as any user's app. One process
per release applies the same entries (load/machine_worker.py). They alternate entry by entry on one
core, so that noise hits both, and a ratio is the median over all pairs of entries.
"""

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from ...actors import ledger
from ...runtime.errors import OperatorError
from .load import plain_bank_app
from .measure.report import Flag, check_baseline, machine, program
from .plain import Driver

LOAD = Path(__file__).with_name("load")
ACTIVE_ACCOUNTS = 1_000
"""So few that all stay in the CPU's cache: cache misses would hide the cost."""
TIMED = {
    "deposits": "the bank: a deposit",
    "transfers": "the bank: a transfer with a send and an event",
    "ledger": "the ledger: a transfer",
    "exchange": "the exchange: an order or a cancellation",
}
WEIGHED = {"deposits": "an account as an actor", "ledger": "an account in the ledger"}
Worker = tuple[float, Callable[[], float]]
"""Its bytes per account, and a function that applies an entry."""


def _copy_apps(bundled: Path, directory: Path) -> Path:
    """Copy a release's apps. Relative imports of its API become absolute, as in a user's code."""
    (directory / "user_exchange").mkdir(parents=True)
    shutil.copy(LOAD / "bank_app.py", directory / "user_bank.py")
    for source in (bundled / "ledger.py", *bundled.glob("exchange/*.py")):
        path = source.relative_to(bundled)
        relative = "from " + "." * len(path.parts)
        text = source.read_text().replace(relative, "from leftfold.actors.")
        (directory / f"user_{path}").write_text(text.replace("actors. import", "actors import"))
    return directory


@contextmanager
def _worker(paths: list[Path], workload: str, accounts: int) -> Generator[Worker]:
    with subprocess.Popen(
        [sys.executable, "-P", str(LOAD / "machine_worker.py"), workload, str(accounts)],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(map(str, paths))},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        os.sched_setaffinity(process.pid, {max(os.sched_getaffinity(0))})

        def receive() -> float:
            assert process.stdout is not None
            if not (line := process.stdout.readline()):
                raise OperatorError("The benchmark's worker failed; its error is above.")
            return float(line)

        def apply_entry() -> float:
            print(file=process.stdin, flush=True)
            return receive()

        yield receive(), apply_entry


def measure_cpu(
    releases: dict[str, list[Path]], workload: str, entries: int, runs: int
) -> dict[str, float]:
    """Nanoseconds per command for each release. Each run has new processes, whose layouts differ."""
    samples: dict[str, list[float]] = {name: [] for name in releases}
    for _ in range(runs):
        with ExitStack() as stack:
            workers = {
                name: stack.enter_context(_worker(paths, workload, ACTIVE_ACCOUNTS))[1]
                for name, paths in releases.items()
            }
            for name, apply_entry in entries * [*workers.items()]:
                samples[name].append(apply_entry())
    results = {name: statistics.median(values) for name, values in samples.items()}
    if "other" in samples:
        pairs = zip(samples["this"], samples["other"], strict=True)
        results["ratio"] = statistics.median(this / other for this, other in pairs)
    return results


def measure_memory(
    releases: dict[str, list[Path]], workload: str, accounts: int
) -> dict[str, float]:
    """Resident bytes per account for each release."""
    results: dict[str, float] = {}
    for name, paths in releases.items():
        with _worker(paths, workload, accounts) as (results[name], _):
            pass
    if results.get("other"):
        results["ratio"] = results["this"] / results["other"]
    return results


def measure_rollback(keys: int) -> list[float]:
    """Nanoseconds of commands that each delete a random key from a large Table and are rejected."""
    driver, rng, holder = Driver(plain_bank_app.app), Random(1), plain_bank_app.Holder
    driver.apply([("large", holder.fill_table(keys))])
    commands = (holder.delete_and_reject(rng.randrange(keys)) for _ in range(1_000))
    return sorted(driver.apply([("large", command)]) for command in commands)


def run(
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
    runs: int = 3,
    entries: Annotated[int, Flag("in each run, of 500 commands")] = 100,
    accounts: Annotated[int, Flag("for the memory and the rollback")] = 1_000_000,
) -> dict[str, Any]:
    """All measurements."""
    check_baseline(baseline)
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as directory:
        releases = {"this": [_copy_apps(Path(ledger.__file__).parent, Path(directory, "this"))]}
        if baseline is not None:
            apps = _copy_apps(baseline / "leftfold/actors", Path(directory, "other"))
            releases["other"] = [apps, baseline]
        cpu_ns = {name: measure_cpu(releases, name, entries, runs) for name in TIMED}
        resident = {name: measure_memory(releases, name, accounts) for name in WEIGHED}
    rollbacks_ns = measure_rollback(accounts)
    return {
        "machine": machine(),
        "accounts": accounts,
        "cpu_ns": cpu_ns,
        "resident_bytes": resident,
        "rollback_ns": {"median": statistics.median(rollbacks_ns), "max": rollbacks_ns[-1]},
    }


def show(report: dict[str, Any]) -> None:
    """Print the table."""
    console, table = Console(), Table("", "this release", "the other", "ratio")
    console.print(f"{report['machine']['cores']} cores")
    for part, titles, unit in (("cpu_ns", TIMED, "ns"), ("resident_bytes", WEIGHED, "bytes")):
        for name, title in titles.items():
            row = report[part][name]
            cells = [f"{row[side]:,.0f} {unit}" for side in ("this", "other") if side in row]
            table.add_row(title, *cells, f"{row['ratio']:.2f}" if "ratio" in row else "")
    console.print(table)
    median_us, max_us = (report["rollback_ns"][name] / 1e3 for name in ("median", "max"))
    console.print(
        f"a command whose deletion from a Table of {report['accounts']:,} keys is rolled back: "
        f"median {median_us:.0f} µs, at most {max_us:.0f} µs"
    )


main = program(run, show)

if __name__ == "__main__":
    main()
