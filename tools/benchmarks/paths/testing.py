"""What an app's own tests cost: a command in `Folded` as its actor grows, and `simulate`.

`Folded` is the in-process state machine for tests. By default it is *strict*: it makes extra checks
that a replica does not.
"""

import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ....actors.testing import Folded
from ..load import holder_app
from .apps import Subject
from .costs import Row, cost_of

HOLDER: Any = holder_app  # Type checkers take its `leftfold` for another package.
RECORDS_PER_COMMAND = 20_000
COMMANDS = 10
IMPORT = "from leftfold.testing import Folded, simulate; from measured import app; Folded(app)"
HISTORIES = 100


def measure_folded(records: int) -> Iterator[Row]:
    """Measure a command in `Folded` at two sizes, so that a sudden slowdown would show."""
    for size in records // 2, records:
        path = f"Folded: a command on {size:,} records"
        yield Row(path, _command_ms(size, strict=True), "ms", "strict=False", _command_ms(size))


def _command_ms(records: int, *, strict: bool = False) -> float:
    holder = Folded(HOLDER.app, strict=strict).at(HOLDER.Holder, "all")
    for first in range(0, records, RECORDS_PER_COMMAND):
        holder.add(min(RECORDS_PER_COMMAND, records - first))
    began_s = time.process_time()
    for _ in range(COMMANDS):
        holder.add(1)
    return (time.process_time() - began_s) / COMMANDS * 1e3


def measure_simulate(project: Path, subject: Subject) -> Iterator[Row]:
    """Measure `simulate`, next to a program that only imports the app and makes a `Folded`."""
    project.mkdir()
    (project / "measured.py").write_text(subject.source)
    floor = cost_of([sys.executable, "-c", IMPORT], project)
    simulating = f"{IMPORT}; simulate(app, histories={HISTORIES})"
    cost = cost_of([sys.executable, "-c", simulating], project)
    yield Row(f"simulate: {HISTORIES} histories", cost.cpu_s, "s", "the imports", floor.cpu_s)
