"""What the console costs until it has indexed a replica's whole log."""

import json
import subprocess
import time
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from ....runtime.errors import OperatorError
from ...replicas.child_process import tied_to_parent
from ..measure.cpu_time import process_tree, tree_cpu_ns
from ..measure.memory_use import pss_bytes
from .costs import LEFTFOLD, Cost

POLL_S = 0.2


def console_cost(project: Path) -> Cost:
    """Measure the console on the replica in `data`. The memory is that of all of the console's
    processes at the end."""
    command = tied_to_parent([*LEFTFOLD, "console", "data", "--port", "0", "--json"])
    with subprocess.Popen(
        command, cwd=project, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as console:
        try:
            assert console.stdout is not None
            if not (ready := console.stdout.readline()):
                raise OperatorError(f"The console exited with code {console.wait()}.")
            while not has_indexed(json.loads(ready)["url"]):
                time.sleep(POLL_S)
            memory_bytes = sum(map(pss_bytes, process_tree(console.pid)))
            return Cost(tree_cpu_ns(console.pid) / 1e9, memory_bytes / 2**20)
        finally:
            console.terminate()


def has_indexed(url: str) -> bool:
    """Return whether the console at this address has indexed the whole log."""
    with build_opener(ProxyHandler({})).open(f"{url}api/overview", b"{}") as response:
        overview: dict[str, Any] = json.load(response)
    if overview.get("error"):
        raise OperatorError(overview["error"])
    return overview.get("indexed_entry", 0) == overview.get("last_entry")
