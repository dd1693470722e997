"""How many commands a second `simulate` runs, for a small app.

    python -m leftfold.tools.benchmarks.simulation [--app APP] [--histories N] [--runs N] [--json]

The rate is per second of CPU time in the simulating process, and includes generating the commands.
The determinism check runs in other processes, so it shows only in the elapsed time.
"""

import statistics
import time
import warnings
from typing import Any

from ...runtime.builds.load_app import load_app
from ..simulation.simulate import simulate
from ..terminal.console import stdout_console
from .measure.report import machine, program
from .replica import LEDGER_APP


def run(app: str = LEDGER_APP, histories: int = 500, runs: int = 3) -> dict[str, Any]:
    """Commands per second of each run, by CPU time and by elapsed time."""
    loaded = load_app(app)
    with warnings.catch_warnings(action="ignore"):  # One history cannot reach every command.
        simulate(loaded, histories=1, determinism=False)  # Imports Hypothesis.
    rates: dict[str, list[float]] = {"cpu": [], "elapsed": []}
    for seed in range(runs):
        began_s = time.process_time()
        simulation = simulate(loaded, histories=histories, seed=seed)
        rates["cpu"].append(simulation.commands / (time.process_time() - began_s))
        rates["elapsed"].append(simulation.commands / simulation.seconds)
    return {"machine": machine(), "app": app, "commands_per_s": rates}


def show(results: dict[str, Any]) -> None:
    """Print the medians, with their ranges."""
    for clock, rates in results["commands_per_s"].items():
        stdout_console().print(
            f"{statistics.median(rates):,.0f} commands per second of {clock} time "
            f"({min(rates):,.0f} to {max(rates):,.0f})"
        )


main = program(run, show)

if __name__ == "__main__":
    main()
