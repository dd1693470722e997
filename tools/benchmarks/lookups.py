"""`find` and `count` among many actors, next to SQLite in memory with the same indexes.

    python -m leftfold.tools.benchmarks.lookups [--loans N] [--rounds N] [--json]

Each lookup runs inside a query, on a state machine that is set up as in a replica. The cost of a
query without a lookup is subtracted. SQLite runs a cached statement through `sqlite3`, and fetches
only the keys. The two take turns with the same random values, and must give the same results. Times
are medians of CPU time.
"""

import gc
import sqlite3
from contextlib import closing
from random import Random
from statistics import geometric_mean, median
from time import thread_time_ns
from typing import Annotated, Any, NamedTuple

from rich.table import Table

from ...runtime.errors import OperatorError
from ..terminal.console import stdout_console
from .measure.report import Flag, machine, program
from .mixes.loans import KINDS, NO_LOOKUP, Desk, Loan, Status, tags_of
from .mixes.machine_side import MachineSide

LOANS_MIN, LOANS_MAX = 2_000, 100_000
"""The range of the number of loans: enough for one branch, and at most as many as a lookup may
scan."""
BATCH = 1_000
CHECKED_CALLS = 10
INDEXES = "member", "book", "branch", "status", "due", "branch, due"


class Values(NamedTuple):
    """The field values of a loan, or of a lookup."""

    member: str
    book: str
    branch: str
    due: int


class Contest:
    """A comparison of lookups over identical loans, in a state machine and in SQLite."""

    def __init__(self, database: sqlite3.Connection, loans: int) -> None:
        self._database, self._loans = database, loans
        self._side, self._rng = MachineSide("loans"), Random(1)

    def fill(self) -> None:
        """Create the loans and the indexes."""
        database, rng = self._database, self._rng
        columns = "key TEXT PRIMARY KEY, member, book, branch, due, status, fine, renewed"
        database.execute(f"CREATE TABLE loans ({columns}) WITHOUT ROWID")
        self._side.ask("fill", [(Desk, "desk", "ann", "open")])
        for first in range(0, self._loans, BATCH):
            rows: list[tuple[Any, ...]] = []
            for number in range(first, min(first + BATCH, self._loans)):
                others = rng.choice([*Status]).value, rng.randrange(1000), rng.random() < 0.3
                rows.append((f"loan-{number:06}", *self._draw(), *others))
            self._side.ask("fill", [(Loan, key, "ann", "put", *fields) for key, *fields in rows])
            database.executemany("INSERT INTO loans VALUES (?, ?, ?, ?, ?, ?, ?, ?)", rows)
        database.execute(
            "CREATE TABLE tags (tag, due, key, PRIMARY KEY (tag, due, key)) WITHOUT ROWID"
        )
        loans = database.execute("SELECT book, fine, due, key FROM loans").fetchall()
        tags = ((tag, due, key) for book, fine, due, key in loans for tag in tags_of(book, fine))
        database.executemany("INSERT INTO tags VALUES (?, ?, ?)", tags)
        for number, fields in enumerate(INDEXES):
            database.execute(f"CREATE INDEX index_{number} ON loans ({fields})")
        database.execute("ANALYZE")

    def measure(self, kind: str, rounds: int) -> dict[str, float]:
        """Check some results of this kind of lookup, and then time it."""
        calls, sql = KINDS[kind].calls, KINDS[kind].sql
        for values in (self._draw() for _ in range(min(calls, CHECKED_CALLS))):
            rows = self._database.execute(sql, values._asdict())
            self._ours_ns(kind, [values], expected=[str(first) for (first,) in rows])
        ours, theirs = list[float](), list[float]()
        for _ in range(rounds):
            batch = [self._draw() for _ in range(calls)]
            idle_ns = self._ours_ns("", batch * (NO_LOOKUP.calls // calls))
            ours.append(max(self._ours_ns(kind, batch) - idle_ns, 1))
            theirs.append(self._theirs_ns(sql, batch))
        ratio = median(one / other for one, other in zip(ours, theirs, strict=True))
        return {"cpu_ns": median(ours), "sqlite_cpu_ns": median(theirs), "ratio": ratio}

    def _draw(self) -> Values:
        draw, loans = self._rng.randrange, self._loans
        member, book, branch = draw(loans // 10), draw(loans // 100), draw(loans // LOANS_MIN)
        return Values(f"m{member}", f"b{book}", f"r{branch}", draw(10**7))

    def _ours_ns(self, kind: str, batch: list[Values], expected: list[str] | None = None) -> float:
        """Return the CPU time of one query. The kind "" makes no lookup. With `expected`, the query
        also checks its result."""
        self._side.cpu_ns.clear()
        calls = [(Desk, "desk", "ann", "look", kind, *values, expected) for values in batch]
        self._side.query(kind, calls)
        return self._side.cpu_ns[kind] / len(batch)

    def _theirs_ns(self, sql: str, batch: list[Values]) -> float:
        execute, parameters = self._database.execute, [values._asdict() for values in batch]
        began_ns = thread_time_ns()
        for each in parameters:
            execute(sql, each).fetchall()
        return (thread_time_ns() - began_ns) / len(batch)


def run(
    loans: Annotated[int, Flag("actors, and rows")] = LOANS_MAX,
    rounds: Annotated[int, Flag("turns for each kind of lookup")] = 9,
) -> dict[str, Any]:
    """Run the benchmark, and return the CPU time of each kind of lookup on each side, and their
    ratio."""
    if rounds < 1 or not LOANS_MIN <= loans <= LOANS_MAX:
        raise OperatorError(f"--rounds is at least 1, and --loans is {LOANS_MIN} to {LOANS_MAX}.")
    gc.disable()  # A replica disables the collector too.
    try:
        with closing(sqlite3.connect(":memory:")) as database:
            contest = Contest(database, loans)
            contest.fill()
            kinds = {kind: contest.measure(kind, rounds) for kind in KINDS}
    finally:
        gc.enable()
    return {
        "machine": machine(),
        "sqlite": sqlite3.sqlite_version,
        "kinds": kinds,
        "mean_ratio": geometric_mean(result["ratio"] for result in kinds.values()),
    }


def show(results: dict[str, Any]) -> None:
    """Print a row for each kind of lookup, and the geometric mean of the ratios."""
    table = Table("lookup", "µs", f"SQLite {results['sqlite']} µs", "x SQLite", box=None)
    for kind, result in results["kinds"].items():
        times = (f"{result[side] / 1e3:,.1f}" for side in ("cpu_ns", "sqlite_cpu_ns"))
        table.add_row(kind, *times, f"{result['ratio']:.1f}")
    table.add_row("geometric mean", "", "", f"{results['mean_ratio']:.2f}")
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
