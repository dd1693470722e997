"""The template of a replica's four processes: it imports what they need, forks them, and exits.

The supervisor starts it as a separate program (forked_process.py). Each fork continues in
child_main.py. Nothing is imported here until garbage collection is off: collections would take a
fifth of the import time, and find nothing.
"""

import gc
import importlib
import json
import os
import sys
import time
import traceback
from typing import Any, NoReturn

from ..start_time import cache_methods

MODULES = (
    "supervisor.child_main",
    *("gateway.process", "gateway.listeners"),
    *("consensus.startup", "consensus.fast_path.switch"),
    *("journal.startup", "logic.startup"),
)
"""What the four processes import, below `runtime`."""
FOR_PEERS = "gateway.peers.links"


def fork_all() -> None:
    """Import what the processes need, fork them, and print their process ids (forked_process.py)."""
    gc.disable()
    cache_methods()
    from .forked_process import VARIABLE

    processes: dict[str, dict[str, Any]] = json.loads(os.environ.pop(VARIABLE))
    has_peers = any(spec["config"]["peer_address"] for spec in processes.values())
    for name in (*MODULES, FOR_PEERS) if has_peers else MODULES:
        importlib.import_module(f"leftfold.runtime.{name}")
    gc.freeze()  # So collections do not copy the pages that the processes share.
    descriptors = {descriptor for spec in processes.values() for descriptor in spec["descriptors"]}
    template = os.getpid()
    pids: list[int] = []
    for role, spec in processes.items():
        pid = os.fork()
        if not pid:
            gc.enable()
            _begin(spec, descriptors, template)
            _end(role, spec)
        pids.append(pid)
    os.write(1, " ".join(map(str, pids)).encode())
    os._exit(0)


def _begin(spec: dict[str, Any], descriptors: set[int], template: int) -> None:
    """Close the other processes' descriptors, and wait until the supervisor is the parent."""
    from ...shm import die_with_parent

    os.setsid()
    for standard in (1, 2):
        os.dup2(spec["printing"], standard)
    for descriptor in descriptors - set(spec["descriptors"]):
        os.close(descriptor)
    os.close(spec["printing"])
    while os.getppid() == template:
        time.sleep(0.0005)
    die_with_parent(spec["supervisor"])


def _end(role: str, spec: dict[str, Any]) -> NoReturn:
    """Run main(), and exit without the interpreter's cleanup.

    The cleanup unmaps the rings in no particular order, while C still has pointers into them. The
    process could crash, and that would hide its report or traceback. main() has already closed
    whatever must be closed.
    """
    from .child_main import main

    status = 1
    try:
        status = main(role, spec)
    except BaseException:  # noqa: BLE001 - any exception is printed
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


if __name__ == "__main__":
    fork_all()
