"""Reconstructs the path of one log entry through the processes of a cluster, for `leftfold trace`.

A replica's processes pass work to each other through *rings* in shared memory. The consumer of each
ring keeps a *trail*: the times at which it took and released its latest batches
(runtime/metrics/hop_times.py). A *hop* is one process's handling of the batch that carried the
entry. The leader *sequences* an entry when it gives it an index in the log.

The path begins when the leader's gateway has read the entry's first command, and ends when that
gateway has the reply. Replicas on other machines have different clocks, so their hops cannot be
placed. The leader's trails still show when the entry left and when it was acknowledged.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from math import inf
from pathlib import Path

from attrs import frozen
from rich.table import Table

from ...runtime.metrics import entry_times, hop_times
from ...runtime.metrics.hop_times import Row
from ...shm import Counters, ShmError
from .durations import format_ns

# For each ring, the process that reads it, and what that process does with the entry.
LEADER_STEPS = {
    "ingress": ("consensus", "sequences it"),
    "send": ("gateway", "sends it to followers"),
    "persist": ("journal", "writes and syncs it"),
    "receive": ("consensus", "has a follower's answer"),
    "apply": ("logic", "applies it"),
    "egress": ("gateway", "has the reply"),
}
FOLLOWER_STEPS = {
    "receive": ("consensus", "appends it"),
    "persist": ("journal", "writes and syncs it"),
    "send": ("gateway", "answers the leader"),
}
FOLLOWER_LAG_MAX_NS = 1_000_000_000
"""A follower that is later than this has caught up by other means, or has a different clock."""
BAR_WIDTH = 16


@frozen
class Hop:
    """What one process did with the entry."""

    replica: str
    process: str
    step: str
    at_ns: int
    """When the process took the batch, counted from the beginning of the entry's path."""
    took_ns: int


@frozen
class Trails:
    """What one replica has recorded."""

    directory: Path
    rows: dict[str, list[Row]]
    sequenced_ns: dict[int, int]
    """When each of the last entries with commands was sequenced by this replica as leader, by
    index."""

    def row_of(self, ring: str, index: int) -> Row | None:
        """The batch that carried the entry through a ring, if it is known."""
        rows = self.rows[ring]
        # Commands in this ring have no index yet, so their batch is the one that was taken nearest
        # to the time of sequencing. In other rings, it is the first batch that reaches the index.
        if ring == "ingress":
            at_ns = self.sequenced_ns[index]
            at = bisect_left(rows, at_ns, key=lambda row: row.taken_ns)
            near = rows[max(0, at - 1) : at + 1]
            match = min(near, key=lambda row: abs(row.taken_ns - at_ns), default=None)
        else:
            at = bisect_left(rows, index, key=lambda row: row.number)
            match = rows[at] if at < len(rows) else None
        # `at` is 0 if no earlier row precedes the match. In a full trail, such a match proves
        # nothing, since the right row may have been overwritten.
        is_full = len(rows) >= hop_times.ROWS - 1
        return None if at == 0 and is_full else match

    def span_ns(self, index: int) -> tuple[int, int] | None:
        """The start and end time of an entry that this replica sequenced."""
        if index not in self.sequenced_ns:
            return None
        ingress, applied, egress = (
            self.row_of(ring, index) for ring in ("ingress", "apply", "egress")
        )
        if not (ingress and applied and egress) or ingress.taken_ns > applied.taken_ns:
            return None
        # The reply to a resent command carries the original index, and so has no row of its own.
        # A row with a later index can be this entry's only if it covers the next entry too, which
        # must then have been sequenced before this one was applied.
        if egress.number != index and self.sequenced_ns.get(index + 1, inf) > applied.released_ns:
            return None
        return ingress.written_ns or ingress.taken_ns, egress.released_ns


def read_trails(directories: Iterable[Path]) -> list[Trails]:
    """The trails of the replicas that have any."""
    trails: list[Trails] = []
    for directory in directories:
        try:
            processes = Counters.read(directory / "counters").values()
            words = {name: table for process in processes for name, table in process.words.items()}
            rows = {
                ring: hop_times.rows_in(words[hop_times.table_name_of(ring)])
                for ring in hop_times.RINGS
            }
        except OSError, ShmError, KeyError:
            continue
        trails.append(Trails(directory, rows, entry_times.sequenced_ns(words)))
    return trails


def hops_of(replicas: Sequence[Trails], index: int) -> list[Hop]:
    """The hops of an entry in chronological order; empty if they are no longer known."""
    # Only a replica that has sequenced the entry, as the leader, knows its start and end time.
    leaders_by_span = {span: trails for trails in replicas if (span := trails.span_ns(index))}
    if not leaders_by_span:
        return []
    begin_ns, end_ns = max(
        leaders_by_span
    )  # A later leader may have given the index to another entry.
    hops: list[Hop] = []
    for replica in replicas:
        steps = LEADER_STEPS if replica is leaders_by_span[begin_ns, end_ns] else FOLLOWER_STEPS
        for ring, (process, step) in steps.items():
            row = replica.row_of(ring, index)
            if row is not None and begin_ns <= row.taken_ns <= end_ns + FOLLOWER_LAG_MAX_NS:
                at_ns = row.taken_ns - begin_ns
                took_ns = row.released_ns - row.taken_ns
                hops.append(Hop(replica.directory.resolve().name, process, step, at_ns, took_ns))
    return sorted(hops, key=lambda hop: hop.at_ns)


def by_duration(replicas: Sequence[Trails]) -> list[tuple[int, int]]:
    """Return (duration in nanoseconds, index) for each entry whose path is known, fastest first."""
    spans = ((trails.span_ns(index), index) for trails in replicas for index in trails.sequenced_ns)
    return sorted((span[1] - span[0], index) for span, index in spans if span)


def waterfall(hops: Sequence[Hop]) -> Table:
    """A line and a bar for each hop."""
    table = Table("after", "for", "", "", box=None, pad_edge=False, padding=(0, 1, 0, 0))
    end_ns = max(hop.at_ns + hop.took_ns for hop in hops) + 1
    for hop in hops:
        begin, end = (ns * BAR_WIDTH // end_ns for ns in (hop.at_ns, hop.at_ns + hop.took_ns))
        bar = ("." * begin + "#" * (end + 1 - begin)).ljust(BAR_WIDTH, ".")
        label = f"{hop.replica}: {hop.process} {hop.step}"
        table.add_row(format_ns(hop.at_ns), format_ns(hop.took_ns), bar, label)
    return table
