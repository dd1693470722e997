"""How long clients wait when the leader of three replicas is killed or frozen.

    python -m leftfold.tools.benchmarks.failover [--kills N] [--freezes N] [--baseline DIRECTORY]

Each client sends one command right after the fault, and waits for the reply. A kill is SIGKILL for
all of the leader's processes, and is timed with a blocking Python client. A freeze is SIGSTOP,
which looks like a partition or a power cut. A freeze is also timed with a page (the browser's
client, leftfold.js, run in Node.js) and with a FIX counterparty, called a *member*.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from ...runtime.errors import OperatorError
from ...runtime.replica.config import ELECTION_MS
from .measure.missing_packages import WEB_SERVER, require_modules
from .measure.report import Directory, Flag, check_baseline, machine, program

WORKER = Path(__file__).parent / "load" / "failover_worker.py"
TITLES = {
    "killed": "killed: a Python client",
    "client": "frozen: a Python client",
    "page": "frozen: a page",
    "member": "frozen: a FIX member",
}


def waits_ms(
    release: Path | None, kills: int, freezes: int, parent: Path | None
) -> dict[str, list[float]]:
    """Measure the waits for each key of TITLES, in ascending order. `release` is the directory of
    another leftfold, or None for this one."""
    paths = [release and release.absolute(), os.environ.get("PYTHONPATH")]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(str(path) for path in paths if path)}
    with tempfile.TemporaryDirectory(dir=parent, prefix="leftfold-bench-") as directory:
        worker = subprocess.run(
            [sys.executable, "-P", WORKER, str(kills), str(freezes), shutil.which("node") or ""],
            cwd=directory,
            env=environment,
            stdout=subprocess.PIPE,
            check=False,
        )
    if worker.returncode:
        raise OperatorError(f"The run on {release or 'this release'} has failed.")
    return json.loads(worker.stdout)


def run(
    kills: int = 20,
    freezes: int = 15,
    baseline: Annotated[Path | None, Flag("a directory with another release's package")] = None,
    parent: Directory = None,
) -> dict[str, Any]:
    """Return the waits in milliseconds, by release and by row of the table."""
    check_baseline(baseline)
    require_modules(*WEB_SERVER)
    waits = {"this": waits_ms(None, kills, freezes, parent)}
    if baseline is not None:
        waits["baseline"] = waits_ms(baseline, kills, freezes, parent)
    return {"machine": machine(), "election_ms": ELECTION_MS, "waits_ms": waits}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    waits: dict[str, dict[str, list[float]]] = results["waits_ms"]
    table = Table(
        "the leader is",
        *waits,
        title="The median wait, and the worst",
        caption=f"The election timeout is {results['election_ms']} ms.",
    )
    for name in waits["this"]:
        rows = (release[name] for release in waits.values())
        table.add_row(TITLES[name], *(f"{median(ms):,.0f}; {max(ms):,.0f} ms" for ms in rows))
    Console().print(table)
    if "client" in waits["this"] and "page" not in waits["this"]:
        print("Not installed, so no page was measured: Node.js.")


main = program(run, show)

if __name__ == "__main__":
    main()
