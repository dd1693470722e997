"""The template of a replica's four processes: it imports what they need, forks them, and ends.

The supervisor starts it as a program of its own (forked_process.py). Each fork goes on in
child_main.py. Nothing is imported here before garbage collection is off: collections would take a
fifth of the time of the imports, and find nothing.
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
    *("gateway.process", "gateway.listeners", "gateway.peers.links"),
    *("consensus.startup", "consensus.fast_path.switch"),
    *("journal.process", "journal.journal", "journal.snapshot_store", "journal.disk_space"),
    *("logic.process", "logic.build_check", "logic.build_loader", "logic.load_app"),
    *("logic.digest_child", "logic.snapshot_child"),
)
"""What the four processes import, below `runtime`."""


def fork_all() -> None:
    """Import what the processes need, fork them, and print their process ids (forked_process.py)."""
    gc.disable()
    cache_methods()
    from .forked_process import VARIABLE

    processes: dict[str, dict[str, Any]] = json.loads(os.environ.pop(VARIABLE))
    for name in MODULES:
        importlib.import_module(f"leftfold.runtime.{name}")
    gc.freeze()  # So collections do not copy the pages that the processes share.
    descriptors = {each for given in processes.values() for each in given["descriptors"]}
    template = os.getpid()
    pids: list[int] = []
    for role, given in processes.items():
        pid = os.fork()
        if not pid:
            gc.enable()
            _begin(given, descriptors, template)
            _end(role, given)
        pids.append(pid)
    os.write(1, " ".join(map(str, pids)).encode())
    os._exit(0)


def _begin(given: dict[str, Any], descriptors: set[int], template: int) -> None:
    """Keep one process's descriptors alone, and wait until the supervisor is the parent."""
    from ...shm import die_with_parent

    os.setsid()
    for standard in (1, 2):
        os.dup2(given["printing"], standard)
    for descriptor in descriptors - set(given["descriptors"]):
        os.close(descriptor)
    os.close(given["printing"])
    while os.getppid() == template:
        time.sleep(0.0005)
    die_with_parent(given["supervisor"])


def _end(role: str, given: dict[str, Any]) -> NoReturn:
    """Run main(), and exit without the interpreter's cleanup.

    The cleanup unmaps the rings in no particular order, while C still has pointers into them. The
    process could crash, and that would hide its report or traceback. main() has already closed
    whatever must be closed.
    """
    from .child_main import main

    status = 1
    try:
        status = main(role, given)
    except BaseException:  # noqa: BLE001 - any exception is printed
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


if __name__ == "__main__":
    fork_all()
