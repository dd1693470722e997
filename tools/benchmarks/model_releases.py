"""The longest wait of a client while a release converts a million objects in one actor.

    python -m leftfold.tools.benchmarks.model_releases [--orders N] [--part PART]... [--json]

Three replicas hold the orders, as objects of a plain class that all share one venue. One client sends
a command to another actor every 10 ms, and its longest time without an answer is reported. It is taken
from the end of a release's rolling restart. Clients and replicas share this machine's cores.

- `attributes`: a release that changes only code, and releases that add, rename or drop an attribute.
  Each is rolled back. In between, a follower is killed before it has a snapshot of the new build, so
  that it has to replay the release. The CPU time that the replay adds to the restart is reported,
  next to the CPU time of only restoring a snapshot.
- `upcasters`: an upcaster replaces the venue of each order. Another cluster runs the same upcaster on
  declared records, each with a venue of its own.
"""

from collections.abc import Sequence
from typing import Annotated, Any

from rich.console import Console
from rich.table import Table

from .measure.report import Directory, Flag, machine, program
from .measure.workers import measured_by

WORKER = f"{__package__}.load.model_releases_worker"
PARTS = "attributes", "upcasters"
CHANGES = {
    "code": "changes only code",
    "add": "adds an attribute",
    "rename": "renames an attribute",
    "drop": "drops an attribute",
}
UPCASTERS = {"declared": "declared records", "shared": "a shared object"}


def run(
    orders: int = 1_000_000,
    parts: Annotated[Sequence[str], Flag("default: both", "--part", PARTS)] = (),
    parent: Directory = None,
) -> dict[str, Any]:
    """Return the milliseconds of each part."""
    results: dict[str, Any] = {"machine": machine(), "orders": orders}
    if "attributes" in (parts or PARTS):
        results["attributes_ms"] = measured_by(WORKER, parent, "attributes", orders)
    if "upcasters" in (parts or PARTS):
        waits = {name: measured_by(WORKER, parent, name, orders) for name in UPCASTERS}
        results["upcasters_ms"] = waits
    return results


def show(results: dict[str, Any]) -> None:
    """Print a table for each part."""
    title = f"The longest wait with {results['orders']:,} orders in one actor"
    if measured := results.get("attributes_ms"):
        caption = f"A restore takes {measured['restore']:,} ms of CPU time."
        columns = "a release that", "the release", "its rollback", "a replay adds, in CPU time"
        table = Table(*columns, title=title, caption=caption)
        for name, change in CHANGES.items():
            times = measured[name].values()
            table.add_row(change, *("" if ms is None else f"{ms:,} ms" for ms in times))
        Console().print(table)
    if measured := results.get("upcasters_ms"):
        table = Table("an upcaster replaces", "the release", title=title)
        for name, replaced in UPCASTERS.items():
            table.add_row(replaced, f"{measured[name]:,} ms")
        Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
