"""How long the console's index and three clicks take on a long log, for each style of app.

    python -m leftfold.tools.benchmarks.console [--commands N] [--actors N] [--runs N]
    [--baseline DIR] [--json]

The clicks lead from a balance to a command: open an actor, click its field, and go to the previous
change. Each is timed as the HTTP requests that the page makes for it, so painting is left out. Each
run looks at another actor, at another position in the log. `--baseline` names a directory with another
release, such as an unpacked wheel, which writes and indexes a log of its own.
"""

import json
import statistics
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Annotated, Any

from rich.table import Table

from ...runtime.errors import OperatorError
from ..replicas.sidecar import Sidecar
from ..terminal.console import stdout_console
from .load.logs import AMOUNT, LOGS, Log, key_of, write_log
from .measure.report import Flag, check_baseline, machine, program

POLL_S = 0.1


def _api(url: str, route: str, **arguments: object) -> dict[str, Any]:
    with urllib.request.urlopen(f"{url}api/{route}", json.dumps(arguments).encode()) as response:
        return json.load(response)


def _wait_for_index(url: str) -> int:
    """The number of steps, once all are indexed."""
    while True:
        overview = _api(url, "overview")
        if "error" in overview:
            raise OperatorError(overview["error"])
        if overview.get("indexed_entry", -1) == overview.get("last_entry"):
            return overview["steps"]
        time.sleep(POLL_S)


def _click_through(url: str, log: Log, key: str, at: int) -> dict[str, float]:
    """Seconds for each click."""
    actor = {"actor": log.actor, "key": key}
    began_s = time.perf_counter()
    _api(url, "actors", at=at)
    _api(url, "actor", at=at, path=[], **actor)
    _api(url, "steps", at=at, **actor)
    seconds = {"open an actor": time.perf_counter() - began_s}
    for click in ("click a field", "previous change"):
        began_s = time.perf_counter()
        change: dict[str, Any] = {"resume": at}
        while "resume" in change:
            change = _api(url, "change", at=change["resume"], path=[log.field], **actor)
        assert int(change["text"]) == int(change["was"]) + AMOUNT, change
        _api(url, "explain", step=change["step"])
        seconds[click], at = time.perf_counter() - began_s, change["step"] - 1
    return seconds


def run(
    commands: int = 1_000_000,
    actors: int = 10_000,
    runs: int = 10,
    baseline: Annotated[Path | None, Flag("an unpacked release to compare with")] = None,
) -> dict[str, Any]:
    """Seconds for indexing, and for each click of each run. Those of the plain app are in `plain`."""
    if min(actors, runs) < 1 or commands < 8 * actors:
        raise OperatorError("Give at least one run, one actor, and eight commands per actor.")
    check_baseline(baseline)
    messages, plain = (_compare(log, commands, actors, runs, baseline) for log in LOGS.values())
    return {"machine": machine(), "commands": commands, **messages, "plain": plain}


def _compare(
    log: Log, commands: int, actors: int, runs: int, baseline: Path | None
) -> dict[str, Any]:
    results = _measure(log, commands, actors, runs, None)
    if baseline is not None:
        results["baseline"] = _measure(log, commands, actors, runs, baseline)
    return results


def _measure(
    log: Log, commands: int, actors: int, runs: int, release: Path | None
) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        directory, environment = write_log(log, Path(scratch) / "log", commands, actors, release)
        began_s = time.perf_counter()
        with Sidecar(["console", str(directory), "--port=0"], environment=environment) as console:
            url = console.wait_until_ready()["url"]
            steps = _wait_for_index(url)
            indexing_s = time.perf_counter() - began_s
            clicks = [
                _click_through(url, log, key_of(n * actors // runs), steps - n * steps // runs // 2)
                for n in range(runs)
            ]
    return {"indexing_s": indexing_s, "runs": clicks}


def show(results: dict[str, Any]) -> None:
    """Print a table for each style."""
    for style, of_style in zip(LOGS, (results, results["plain"]), strict=True):
        table = Table(f"{results['commands']:,} commands, {style}", "median", "slowest")
        table.add_row("indexing", f"{of_style['indexing_s']:.1f} s")
        if other := of_style.get("baseline"):
            ratio = other["indexing_s"] / of_style["indexing_s"]
            table.add_row(
                "  the baseline", f"{other['indexing_s']:.1f} s", f"{ratio:.1f} times as long"
            )
        for click in of_style["runs"][0]:
            ms = [1e3 * seconds[click] for seconds in of_style["runs"]]
            table.add_row(click, f"{statistics.median(ms):.0f} ms", f"{max(ms):.0f} ms")
        stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
