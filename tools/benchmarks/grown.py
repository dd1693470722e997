"""The longest wait of a client while a grown app goes through ordinary changes.

    python -m leftfold.tools.benchmarks.grown [--accounts N] [--baseline DIRECTORY] [--step STEP]...

Three replicas hold accounts with two indexes and a timer each, and a fifth as many carts with nested
dataclasses and enums. One client sends a command every 2 ms, and its longest time without an answer
is reported for each step. A release is a rolling restart, and builds on the releases before it.
Clients and replicas share this machine's cores.

Two steps need time to pass: the expiry of sessions, and the *sweep* that erases their old replies.
A cluster cannot be made an hour older, so these are timed on a state machine in this process. It
has one session for each account, up to the limit on sessions.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from ...actors.examples.ledger import Deposit
from ...actors.examples.ledger import app as ledger
from ...actors.limits import SECOND_NS, Limits
from ...actors.protocol.slot_layout import EntryKind
from ...actors.protocol.time_bodies import Sweep
from ...actors.testing import Folded
from ...runtime.errors import OperatorError
from .measure.report import Directory, Flag, check_baseline, machine, program

STEPS = {
    "idle": "nothing happens",
    "timers": "all timers are restarted twice",
    "deletion": "the first deletion of an actor",
    "churn": "half of the accounts are deleted and created again",
    "due": "all timers fall due together",
    "effects": "a tenth of the accounts start an effect, which stays pending",
    "snapshot": "a snapshot",
    "code": "a release that changes one line",
    "rollback": "a rollback of a release that adds a field, and its return",
    "index": "a release that adds an index",
    "upcaster": "a release with an upcaster",
    "migration": "a release with a migration that sets one field",
}
TITLES = STEPS | {
    "sweep": "a sweep erases a reply in each session",
    "sessions": "all sessions expire together",
    "restart": "(a restarted replica is ready after)",
}
WORKER = Path(__file__).parent / "load" / "grown_worker.py"


def cluster_waits(
    release: Path | None, accounts: int, steps: Sequence[str], parent: Path | None
) -> dict[str, int]:
    """Measure the longest wait of each step, in milliseconds. `release` is the directory of another
    leftfold, or None for this one."""
    paths = [release and release.absolute(), os.environ.get("PYTHONPATH")]
    environment = os.environ | {
        "PYTHONPATH": os.pathsep.join(str(path) for path in paths if path),
    }
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        worker = subprocess.run(
            [sys.executable, "-P", WORKER, str(accounts), *steps],
            cwd=directory,
            env=environment,
            stdout=subprocess.PIPE,
            check=False,
        )
    if worker.returncode:
        raise OperatorError(f"The run on {release or 'this release'} has failed.")
    return json.loads(worker.stdout)


def session_waits(count: int) -> dict[str, int]:
    """Return the CPU milliseconds of a sweep, and of the longest entry that expires sessions."""
    fold = Folded(ledger, strict=False)
    # Ignore the warning that the sessions approach their limit.
    with warnings.catch_warnings(action="ignore"):
        for number in range(min(count, Limits().sessions_max - 1)):
            fold.ask("a", Deposit("a", 1), caller=str(number))
            fold.log.clear()
    sweep = Sweep(60 * SECOND_NS).encode()
    state = fold.machine.state

    def entry_ms(seconds: int, body: bytes = b"") -> int:
        """Apply an entry that advances log time by `seconds`, and return its CPU time."""
        began_ns, time_ns = time.thread_time_ns(), state.time_ns + seconds * SECOND_NS
        fold.machine.apply_entry(state.index + 1, time_ns, EntryKind.TIME, body)
        return round((time.thread_time_ns() - began_ns) / 1e6)

    entry_ms(0, sweep)
    waits = {"sweep": entry_ms(60, sweep), "sessions": entry_ms(7_200)}
    # One entry may expire only some of the sessions, so go on until none is left.
    while state.sessions:
        waits["sessions"] = max(waits["sessions"], entry_ms(0))
    return waits


def run(
    accounts: int = 500_000,
    baseline: Annotated[Path | None, Flag("a directory with another release's package")] = None,
    steps: Annotated[Sequence[str], Flag("default: all", "--step", [*STEPS, "sessions"])] = (),
    parent: Directory = None,
) -> dict[str, Any]:
    """Return the longest wait of each step in milliseconds, by release."""
    check_baseline(baseline)
    waits = {"this": cluster_waits(None, accounts, steps or [*STEPS], parent)}
    if not steps or "sessions" in steps:
        waits["this"] |= session_waits(accounts)
    if baseline is not None:
        waits["baseline"] = cluster_waits(baseline, accounts, steps or [*STEPS], parent)
    return {"machine": machine(), "accounts": accounts, "waits_ms": waits}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    waits = results["waits_ms"]
    table = Table("step", *waits, title=f"The longest wait with {results['accounts']:,} accounts")
    for name, title in TITLES.items():
        if name in waits["this"]:
            table.add_row(
                title, *(f"{ms[name]:,} ms" if name in ms else "" for ms in waits.values())
            )
    Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
