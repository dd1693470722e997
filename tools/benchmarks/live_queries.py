"""From a click to its event and to a live query's new answer: with idle live queries, and without.

    python -m leftfold.tools.benchmarks.live_queries [--idle N] [--clicks N] [--baseline DIR]

Each case has its own replica, web server and /leftfold.js. One Node.js process clicks on them in
turn, so that changes in the machine's speed affect all alike. Two equal servers still differ by a
few percent, so the idle queries move to the other one halfway through. They belong to a separate
client process, ten to each user.
"""

import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path
from typing import Annotated, Any

from rich.table import Table

from ...runtime.errors import OperatorError
from ..replicas.child_process import Child, tied_to_parent
from ..terminal.console import stdout_console
from .clicks import Node
from .measure.report import Flag, machine, program

LOAD = Path(__file__).parent / "load"
PLAYERS, APP = LOAD / "live_players.js", "click_room:app"


@contextlib.contextmanager
def _server(release: Path | None) -> Generator[str]:
    """A new web server with its own replica, as PORT:SCRIPT."""
    with contextlib.ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="leftfold-bench-"))
        shutil.copy(LOAD / "click_room.py", scratch)  # Another release has its own copy.
        environment = {"PYTHONPATH": f"{release.absolute()}:{scratch}" if release else scratch}
        child = Child(APP, Path(scratch) / "rooms", environment=environment)
        child.start()
        stack.callback(child.kill)
        command = [sys.executable, "-P", "-m", "leftfold.tools", "web", APP, "--port=0"]
        command += [f"--connect=127.0.0.1:{child.port}", "--caller=click_room:who"]
        web = stack.enter_context(
            subprocess.Popen(
                tied_to_parent(command),
                env=os.environ | environment,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        stack.callback(web.kill)
        ready = next((line for line in web.stdout or () if "Ready on " in line), None)
        if ready is None:
            raise OperatorError("The web server exited early: see its error above.")
        # Each case gets a copy of its release's script, so that the JIT warms all of them equally.
        package = release / "leftfold" if release else Path(__file__).parents[2]
        folder = next((package / "runtime/web").rglob("leftfold.js")).parent
        scripts = shutil.copytree(folder, Path(scratch) / "scripts")
        yield f"{ready.partition(',')[0].rpartition(':')[2]}:{scripts}/leftfold.js"


def run(
    idle: int = 10_000,
    clicks: int = 200,
    baseline: Annotated[Path | None, Flag("holds another release's leftfold package")] = None,
) -> dict[str, Any]:
    """The median latencies of each case."""
    node = Node(shutil.which("node") or "", LOAD)
    if not node.program:
        return machine() | {"cases": {}}
    if idle < 1 or clicks < 2:
        raise OperatorError("Give at least one idle query and two clicks.")
    if baseline and not (baseline / "leftfold").is_dir():
        raise OperatorError(f"{baseline} does not hold a leftfold package.")
    cases = ["alone", f"with {idle:,} idle queries", *(["baseline, alone"] if baseline else [])]
    times: dict[str, list[list[float]]] = {case: [] for case in cases}
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(_server(None)) for _ in range(2)]
        servers += [stack.enter_context(_server(baseline))] if baseline else []
        for _ in range(2):
            with (
                node.running(PLAYERS, "idle", idle, servers[1]),
                node.running(PLAYERS, "active", clicks // 2, *servers) as line,
            ):
                for case, pairs in zip(cases, json.loads(line), strict=True):
                    times[case] += pairs
            servers[0], servers[1] = servers[1], servers[0]
    medians = {
        case: {
            "event_p50_ms": statistics.median(event for event, _ in pairs),
            "live_p50_ms": statistics.median(live for _, live in pairs),
        }
        for case, pairs in times.items()
    }
    return machine() | {"cases": medians}


def show(results: dict[str, Any]) -> None:
    """Print each case, and how it differs from the first."""
    if not results["cases"]:
        stdout_console().print("not measured: install Node.js")
        return
    alone = results["cases"]["alone"]
    table = Table("from a click, p50", "to its event", "to the live query's answer")
    for case, medians in results["cases"].items():
        cells = (f"{ms:.2f} ms ({ms / alone[name] - 1:+.0%})" for name, ms in medians.items())
        table.add_row(case, *cells)
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
