"""`leftfold import` and `set --from`, compared with a script that passes the same rows to `ask_many`.

Each *way* of loading is a program of its own, which credits or corrects every customer of one
replica once. Its figures include its start. CPU time counts only the program and the replica's
logic process, since the replica's other processes spin while they wait.

    python -m leftfold.tools.benchmarks.load.file_loads [--rows N] [--runs N] [--json]
"""

import json
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from statistics import median
from typing import Any

from ....runtime.client import BlockingClient
from ....runtime.errors import OperatorError
from ....runtime.replica.cpu_time import cpu_time_ns
from ....runtime.supervisor.status_record import read_status
from ...replicas.child_process import Child
from ..measure.report import program
from . import statement_app, statement_script

APP = f"{statement_app.__name__}:app"
FLOOR = "ask_many"
Loads = dict[str, list[dict[str, float]]]
"""The rate and the CPU time per row in each run, by way of loading."""


def measure_loads(rows: int = 200_000, runs: int = 3) -> Loads:
    """Measure each way in turn. Each run has a new replica."""
    loads: Loads = {}
    for _ in range(runs):
        with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
            for name, figures in _run(Path(scratch), rows).items():
                loads.setdefault(name, []).append(figures)
    return loads


def show_loads(loads: Loads) -> None:
    """Print the medians, and their ratios to the medians of `ask_many`."""
    medians = {
        name: (median(run["rate"] for run in runs), median(run["cpu_us"] for run in runs))
        for name, runs in loads.items()
    }
    floor_rate, floor_cpu_us = medians[FLOOR]
    for name, (rate, cpu_us) in medians.items():
        print(
            f"{name:20}{rate:9,.0f} rows/s ({rate / floor_rate:.2f} of {FLOOR}), "
            f"{cpu_us:5.1f} µs of CPU ({cpu_us / floor_cpu_us:.1f} times)"
        )


def _run(directory: Path, rows: int) -> dict[str, dict[str, float]]:
    keys = [f"c{number}" for number in range(rows)]
    _write_files(directory, keys)
    child = Child(APP, directory / "replica")
    try:
        child.start()
        address, logic_pid = (
            f"127.0.0.1:{child.port}",
            read_status(child.directory)["pids"]["logic"],
        )
        _enroll(address, keys)
        ways = _ways(address).items()
        return {name: _measure(arguments, directory, logic_pid, rows) for name, arguments in ways}
    finally:
        child.kill()


def _write_files(directory: Path, keys: list[str]) -> None:
    def write(name: str, lines: Iterable[str]) -> None:
        (directory / name).write_text("".join(f"{line}\n" for line in lines))

    def message(key: str, amount: str) -> str:
        return json.dumps({"key": key, "message": "Customer.credit", "fields": {"amount": amount}})

    amounts = [f"{1 + number % 500}.25" for number in range(len(keys))]
    write("credits.jsonl", map(message, keys, amounts))
    write("credits.csv", ["key,amount", *map("{},{}".format, keys, amounts)])
    write("remarks.csv", ["key,remark", *(f"{key},about {key}" for key in keys)])


def _enroll(address: str, keys: list[str]) -> None:
    enroll: Any = statement_app.Customer.enroll
    with BlockingClient.connect(address) as client:
        client.ask_many(((key, enroll(key[:-1])) for key in keys), deadline_s=600)


def _ways(address: str) -> dict[str, list[str]]:
    """Return the module and arguments of each program. Each fails unless it applies every row."""
    import_ = ["leftfold.tools", "import", APP, "--connect", address, "--from"]
    set_ = ["leftfold.tools", "set", "Customer", "--connect", address, "--from"]
    return {
        FLOOR: [statement_script.__name__, address, "credits.jsonl"],
        "import, JSON Lines": [*import_, "credits.jsonl", "--once"],
        "import, CSV": [*import_, "credits.csv", "--command", "Customer.credit"],
        "set --from": [*set_, "remarks.csv", "--reason", "a trial", "--yes"],
    }


def _measure(arguments: list[str], directory: Path, logic_pid: int, rows: int) -> dict[str, float]:
    def cpu_s() -> float:
        programs = resource.getrusage(resource.RUSAGE_CHILDREN)
        return programs.ru_utime + programs.ru_stime + cpu_time_ns(logic_pid) / 1e9

    began_s, began_cpu_s = time.perf_counter(), cpu_s()
    command = [sys.executable, "-m", *arguments]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OperatorError(f"{' '.join(arguments)} has failed: {done.stderr}")
    rate = rows / (time.perf_counter() - began_s)
    return {"rate": rate, "cpu_us": (cpu_s() - began_cpu_s) / rows * 1e6}


main = program(measure_loads, show_loads)

if __name__ == "__main__":
    main()
