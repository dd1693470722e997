"""The times at which each of the last entries was sequenced, durable and applied.

`leftfold trace` shows them for one command. An entry is *sequenced* when it gets its index in the
log. *Consensus*, the process that runs Raft, writes one row for each entry into a table in the
metrics file:

    row = index % ROWS:   index u64 | sequenced at u64 | reached at u64   (monotonic clock)

It clears the index first and writes it last. So a reader that finds the same index before and after
it has read the times knows that they belong together.
"""

from collections.abc import Mapping
from typing import cast

from attrs import define

from ...shm import Counters, Histogram

ROWS = 2048
WORDS = 3 * ROWS
TRACED_HISTOGRAMS = ("sequenced_to_durable_ns", "sequenced_to_applied_ns")
"""The histograms of consensus that have such a table. `table_name_of` returns the table's name."""


def table_name_of(histogram: str) -> str:
    """Return the name of a histogram's table."""
    return f"{histogram.removesuffix('_ns')}_trail"


@define(eq=False)
class EntryTimes(Histogram):
    """A histogram that also writes the times of each entry into a table."""

    rows: memoryview

    def note(self, index: int, since_ns: int, at_ns: int) -> None:
        """Write the row of an entry: it was sequenced at `since_ns`, and durable or applied at
        `at_ns`."""
        rows, row = self.rows, index % ROWS * 3
        rows[row] = 0
        rows[row + 1], rows[row + 2] = since_ns, at_ns
        rows[row] = index


def follow(counters: Counters) -> None:
    """Make the histograms in TRACED_HISTOGRAMS write their tables from now on."""
    histograms = cast("dict[str, Histogram]", counters.histograms)
    for name in TRACED_HISTOGRAMS:
        plain = histograms[name]
        histograms[name] = EntryTimes(
            plain.words, plain.pinned, counters.words[table_name_of(name)]
        )


def took_ns(words: tuple[int, ...], index: int) -> int | None:
    """Return how long an entry took, or None if the table no longer has it."""
    stored_index, since_ns, at_ns = words[index % ROWS * 3 : index % ROWS * 3 + 3]
    return at_ns - since_ns if stored_index == index else None


def sequenced_ns(words: Mapping[str, tuple[int, ...]]) -> dict[int, int]:
    """Return when each of the last applied entries was sequenced, given the tables of consensus."""
    rows = words[table_name_of(TRACED_HISTOGRAMS[-1])]
    return {index: at_ns for index, at_ns in zip(rows[::3], rows[1::3], strict=True) if index}
