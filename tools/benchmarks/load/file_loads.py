"""`leftfold import` and `set --from`, compared with a script that passes the same rows to `ask_many`.

Each way reads its file, and deposits into or corrects as many accounts of one replica. The commands run
in this process, so no figure includes a program's start. CPU time is that of both sides.
"""

import contextlib
import io
import json
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any

import msgspec

from ....runtime.client import BlockingClient
from ...commands.import_ import import_
from ...commands.set import set as set_
from ...replicas.child_process import Child
from ..measure.cpu_time import tree_cpu_ns
from . import plain_bank_app

APP = f"{plain_bank_app.__name__}:app"
FLOOR = "ask_many"
Loads = dict[str, list[dict[str, float]]]
"""By way of loading: the rate and the CPU time for each row, in each run."""


def measure_loads(directory: Path, rows: int, runs: int) -> Loads:
    """Measure each way in turn, on a new replica in this directory."""
    child = Child(APP, directory / "bank")
    loads: Loads = {}
    try:
        child.start()
        for run in range(runs):
            for name, load in _ways(directory / f"run-{run}", child.port, rows).items():
                began_s, began_cpu_ns = time.perf_counter(), _cpu_ns(child)
                with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())):
                    load()
                rate = rows / (time.perf_counter() - began_s)
                cpu_us = (_cpu_ns(child) - began_cpu_ns) / rows / 1e3
                loads.setdefault(name, []).append({"rate": rate, "cpu_us": cpu_us})
    finally:
        child.kill()
    return loads


def show_loads(loads: Loads) -> None:
    """Print the medians, and their ratios to those of `ask_many`."""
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


def _cpu_ns(child: Child) -> int:
    return time.process_time_ns() + tree_cpu_ns(child.process.pid)


def _ways(directory: Path, port: int, rows: int) -> dict[str, Callable[[], object]]:
    """Write the files. Each way of depositing gets accounts of its own."""
    directory.mkdir()
    connect, letters = f"127.0.0.1:{port}", directory / "letters"

    def write(name: str, header: str, line: Callable[[str], str], accounts: str) -> Path:
        keys = (f"{directory.name}-{accounts}-{number}" for number in range(rows))
        (directory / name).write_text(header + "".join(f"{line(key)}\n" for key in keys))
        return directory / name

    def message(key: str) -> str:
        return json.dumps({"key": key, "message": "Account.deposit", "fields": {"cents": 5}})

    script = write("script.jsonl", "", message, "a")
    lines = write("deposits.jsonl", "", message, "b")
    table = write("deposits.csv", "key,cents\n", lambda key: f"{key},5", "c")
    fixes = write("fixes.csv", "key,cents,if cents\n", lambda key: f"{key},7,5", "a")

    def ask_many() -> None:
        deposit: Any = plain_bank_app.Account.deposit
        with BlockingClient("127.0.0.1", port) as client, script.open("rb") as file:
            parsed = map(msgspec.json.decode, file)
            client.ask_many((each["key"], deposit(**each["fields"])) for each in parsed)

    def load(path: Path, command: str = "") -> None:
        import_(
            APP,
            address=str(path),
            connect=connect,
            command=command,
            dead_letters=letters,
            once=True,
        )

    return {
        FLOOR: ask_many,
        "import, JSON Lines": lambda: load(lines),
        "import, CSV": lambda: load(table, "Account.deposit"),
        "set --from": lambda: set_(
            "Account", reason="a trial", from_=fixes, yes=True, connect=connect
        ),
    }
