"""The cost of an undeclared model: an order book of plain classes, whose orders are linked.

    python -m leftfold.tools.benchmarks.models [--orders N] [--crowd N] [--json]

*Undeclared* means that no annotation gives the objects' types, so leftfold stores them as a graph.

A command is timed next to the same call in plain Python, in a small book and in a large one. Its
time includes decoding, the session and the reply, in log entries of 100 commands. A snapshot and a
restore are timed next to pickle. These are CPU times, the best of five turns.

Then one replica holds `--crowd` orders, in many actors or in one. The same is repeated with
declared records in place of the plain objects. A client sends a command every 2 ms, and its longest
wait is reported for a snapshot (the median of five) and for a release that changes one line.
"""

from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from .measure.report import Directory, Flag, machine, program
from .measure.workers import measured_by

WORKER = f"{__package__}.load.books_worker"
SMALL_ORDERS, ACTOR_ORDERS = 1_000, 100
KINDS = "declared", "undeclared"
PAUSES = "snapshot", "release"
STEPS = {"snapshot": "a snapshot", "checked_snapshot": "with its check", "restore": "a restore"}


def run(
    orders: Annotated[int, Flag("in the large book")] = 100_000,
    crowd: Annotated[int, Flag("the orders in the replica; 0 leaves that part out")] = 1_000_000,
    parent: Directory = None,
) -> dict[str, Any]:
    """Return the cost of a command by the size of the book, the cost of each step of storing the
    large book, and the waits by the number of actors."""
    spreads = (max(1, crowd // ACTOR_ORDERS), 1) if crowd else ()
    return {
        "machine": machine(),
        "orders": orders,
        "crowd": crowd,
        "command_us": {
            size: measured_by(WORKER, parent, "command", size) for size in (SMALL_ORDERS, orders)
        },
        "storage_ms": measured_by(WORKER, parent, "storage", orders),
        "waits_ms": {
            actors: {kind: measured_by(WORKER, parent, kind, crowd, actors) for kind in KINDS}
            for actors in spreads
        },
    }


def _compared(floor: float, ours: float, unit: str) -> tuple[str, ...]:
    return f"{floor:,.1f} {unit}", f"{ours:,.1f} {unit}", f"{ours / floor:.1f}"


def show(results: dict[str, Any]) -> None:
    """Print a table of CPU times, and one of waits."""
    times = Table("", "plain Python or pickle", "leftfold", "ratio", title="CPU time")
    for size, both in results["command_us"].items():
        row = _compared(both["plain"], both["leftfold"], "µs")
        times.add_row(f"a command, {size:,} orders", *row)
    for step, both in results["storage_ms"].items():
        row = _compared(both["pickle"], both["leftfold"], "ms")
        times.add_row(f"{STEPS[step]}, {results['orders']:,} orders", *row)
    Console().print(times)

    waits = Table("", "actors", *KINDS, title=f"The longest wait with {results['crowd']:,} orders")
    for actors, both in results["waits_ms"].items():
        for step in PAUSES:
            row = (f"{both[kind][step]:,} ms" for kind in KINDS)
            waits.add_row(f"a {step}", f"{actors:,}", *row)
    if waits.rows:
        Console().print(waits)


main = program(run, show)

if __name__ == "__main__":
    main()
