"""From one player's click to the other players, compared with Colyseus and Socket.IO.

    npm install --prefix DIR @colyseus/{core,ws-transport,sdk}@0.18 express \
        socket.io socket.io-client bufferutil
    python -m leftfold.tools.benchmarks.clicks [--npm DIR] [--players N] [--clicks N] [--runs N]

In each system a room counts a click and sends it to all who are in it. The players are that system's
own JavaScript client in Node.js, so the time ends at the page's callback: painting is left out.
Two rooms are measured: one with two players, while all other players are connected and idle, and
one with all players. The systems take turns within a run. leftfold syncs each click to disk first;
the others keep nothing.
"""

import contextlib
import json
import os
import re
import shutil
import statistics
import subprocess
import tempfile
from collections.abc import Generator
from pathlib import Path
from typing import Annotated, Any

from attrs import frozen
from rich.table import Table

from ...runtime.errors import OperatorError
from ..replicas.child_process import Child, tied_to_parent
from ..replicas.web_sidecar import web_sidecar
from ..terminal.console import stdout_console
from .measure.missing_packages import WEB_SERVER, require_modules
from .measure.report import Flag, machine, program

APP = "leftfold.tools.benchmarks.load.click_room:app"
PLAYERS = Path(__file__).parent / "load/click_players.js"
SERVERS = Path(__file__).parent / "rivals/click_servers.js"
PACKAGES = {
    "leftfold": (),
    "Colyseus": (
        *(f"@colyseus/{name}@0.18" for name in ("core", "ws-transport", "sdk")),
        "express",
    ),
    "Socket.IO": ("socket.io", "socket.io-client", "bufferutil"),
}
CROWD_SHARE = 25
"""A divisor: the room with all players gets `--clicks` divided by this number."""
WAIT_S = 600.0


@frozen
class Node:
    """Runs programs in Node.js, with the packages of one directory."""

    program: str
    modules: Path

    @contextlib.contextmanager
    def running(self, *words: object) -> Generator[str]:
        """Run a program for the duration of the block, and yield the first line that it prints."""
        command = [self.program, *map(str, words)]
        environment = os.environ | {"NODE_PATH": str(self.modules), "NODE_ENV": "production"}
        with subprocess.Popen(
            tied_to_parent(command), stdout=subprocess.PIPE, text=True, env=environment
        ) as process:
            try:
                assert process.stdout is not None
                if not (line := process.stdout.readline()):
                    raise OperatorError(f"{words[0]} ended early: see its error above.")
                yield line
            finally:
                process.kill()

    def times_ms(self, system: str, port: int, players: int, clicks: int) -> list[float]:
        """Return the sorted times that the clicks in a new room took to reach the last player."""
        with self.running(PLAYERS, system, port, players, clicks) as line:
            return sorted(json.loads(line))


@contextlib.contextmanager
def _server(node: Node, system: str) -> Generator[int]:
    """Run a new server of this system for the duration of the block, and yield its port."""
    if system != "leftfold":
        with node.running(SERVERS, system) as line:
            yield int(line)
        return
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="leftfold-bench-"))
        child = Child(APP, Path(directory) / "rooms")
        child.start()
        stack.callback(child.kill)
        web = stack.enter_context(web_sidecar(APP, f"127.0.0.1:{child.port}", 0))
        yield web.wait_until_ready(WAIT_S)["address"][1]


def _measure(node: Node, system: str, players: int, clicks: int) -> dict[str, float]:
    with _server(node, system) as port:
        with node.running(PLAYERS, system, port, players, 0):  # These players make no clicks.
            two = node.times_ms(system, port, 2, clicks)
        crowd = node.times_ms(system, port, players, max(1, clicks // CROWD_SHARE))
    return {
        "p50_ms": statistics.median(two),
        "p99_ms": two[len(two) * 99 // 100],
        "to_all_p50_ms": statistics.median(crowd),
    }


def run(
    npm: Annotated[Path, Flag("where node_modules is")] = Path(),
    players: int = 5_000,
    clicks: int = 1_000,
    runs: int = 3,
) -> dict[str, Any]:
    """Return the results of each run by system, and what to install for each absent system."""
    if players < 2 or min(clicks, runs) < 1:
        raise OperatorError("Give at least two players, one click and one run.")
    require_modules(*WEB_SERVER)
    node = Node(shutil.which("node") or "", npm.absolute() / "node_modules")
    absent: dict[str, str] = {}
    for system, packages in PACKAGES.items():
        if not node.program:
            absent[system] = "install Node.js"
        elif not all((node.modules / re.sub(r"@[\d.]+$", "", name)).is_dir() for name in packages):
            absent[system] = f"npm install --prefix DIR {' '.join(packages)}, then --npm DIR"
    results = {system: list[dict[str, float]]() for system in PACKAGES if system not in absent}
    for _ in range(runs):
        for system, samples in results.items():
            samples.append(_measure(node, system, players, clicks))
    return machine() | {"players": players, "clicks": clicks, "runs": results, "absent": absent}


def show(results: dict[str, Any]) -> None:
    """Print the medians of the runs, with their ranges."""
    table = Table("ms", "to one other, p50", "p99", f"to the last of {results['players']:,}, p50")
    for system, runs in results["runs"].items():
        columns = [[samples[name] for samples in runs] for name in runs[0]]
        cells = (f"{statistics.median(ms):.2f} ({min(ms):.2f} to {max(ms):.2f})" for ms in columns)
        table.add_row(system, *cells)
    console = stdout_console()
    console.print(table)
    for system, remedy in results["absent"].items():
        console.print(f"not measured: {system}: {remedy}")


main = program(run, show)

if __name__ == "__main__":
    main()
