"""The process that runs one app for the benchmark ../untuned.py.

    python worker.py floor|machine APP PER_DAY DAYS

`floor` runs the app on bare objects, and `machine` on a state machine. For each line of input, the
process runs a simulated day, and prints the calls and the CPU time of its steps. At the end it
prints a checksum of the state. It uses whichever release of leftfold PYTHONPATH names, but always
the apps and the calls of this folder.
"""

import gc
import json
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

BENCHMARKS = "leftfold.tools.benchmarks"


def _own(name: str) -> Any:
    return import_module(f"{BENCHMARKS}.mixes.{name}")


def _days(side: Any, app: str, per_day: int, days: int) -> Iterator[str]:
    """Run one day after another, and yield the report of each."""
    mix = _own("days").MIXES[app](side)
    mix.set_up()
    for day in range(days):
        side.calls.clear()
        side.cpu_ns.clear()
        mix.run_day(day, range(day * per_day, (day + 1) * per_day))
        yield json.dumps({"calls": side.calls, "cpu_ns": side.cpu_ns})


def _floor(app: str, per_day: int, days: int) -> Any:
    """Make the side with bare objects. A rehearsal first records the answers of its lookups."""
    new_side, recorder = _own("floor_side").FloorSide, _own("stand_ins").Recorder()
    rehearsal = new_side(app)
    recorder.attach(rehearsal.app.Actor)
    for _ in _days(rehearsal, app, per_day, days):
        pass
    return new_side(app, recorder.answers)


def main() -> None:
    import_module(BENCHMARKS).__path__.insert(0, str(Path(__file__).parents[1]))
    kind, app = sys.argv[1:3]
    per_day, days = map(int, sys.argv[3:])
    side = _floor(app, per_day, days) if kind == "floor" else _own("machine_side").MachineSide(app)
    gc.collect()
    gc.disable()  # A replica disables the collector too.
    reports = _days(side, app, per_day, days)
    for _ in sys.stdin:
        print(next(reports), flush=True)
    print(side.checksum())


if __name__ == "__main__":
    main()
