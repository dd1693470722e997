"""Decides how much of the history is kept, by its size and age alone.

The *history* consists of the old snapshots and *segments*, or files of the log, that recovery no
longer needs, and that only the tools read (history_files.py). The *journal* is the part of the log
that the replica still uses. A *start* is a point from which the log can be replayed: a snapshot, or
the log's beginning.

The journal and the history share one allowance of space, and the history gets what the journal
leaves. When that is used up, the snapshots that are close to their neighbors are deleted first.
Those are common, since every restart takes a snapshot, and no entry is lost with them. Then the
oldest log is deleted, up to the next snapshot each time, unless it is younger than the age that the
operator has asked for. Whatever the size and the age, the oldest log is deleted:

- when it may hold data that was deleted three quarters of `--forget-after` ago, which is as far as
  the journal itself reaches then;
- when the journal will soon need its space;
- when one of its files has been unreadable for some minutes, since nothing can be trimmed meanwhile.

kept_states.py calls all of this, in the snapshot writer's thread.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from attrs import define, evolve, field, frozen

from ...actors.machine_state.forgetting import Forgetting
from ..protocol.snapshot_file import Owner
from ..replica.config import NS_PER_S
from .history_files import HistoryFiles, link_into_history, read_history_files

FORGETTING_SHARE = 0.75
FORGETTING_MARGIN_NS_MIN = 2 * NS_PER_S
"""A file is deleted at least this long before `--forget-after` requires it, because the journal
looks only once a second, and the thread may be busy with a snapshot."""
CLOSE_SNAPSHOTS_MAX = 32
"""How many snapshots may stay although they are close to their neighbors. The number is limited
because a tool opens them all."""
UNREADABLE_MINUTES_MAX = 10
"""How long a file may stay unreadable before it counts as damaged."""


@frozen
class HistoryLimits:
    """What the operator has asked for."""

    allowance_bytes: int
    """The space for the history and the journal's entries together. 0 keeps no history."""
    age_ns: int
    """The history reaches at least this far back, even beyond the allowance."""
    close_bytes: int
    """A snapshot is close to its neighbors if there is less log than this between them."""


@define(eq=False)
class KeptHistory:
    """One replica's history. The methods raise OSError."""

    replica: Path
    owner: Owner
    limits: HistoryLimits
    size_bytes: int = field(default=0, init=False)
    _files: HistoryFiles = field(factory=lambda: HistoryFiles([], [], []), init=False)
    _own_files: object = field(default=None, init=False)
    """The argument of the last reload, or None to force the next one."""
    _is_thin: bool = field(default=True, init=False)
    """Whether no snapshot is close to its neighbors."""
    _unreadable_ns: int | None = field(default=None, init=False)
    """Since when the files cannot be read."""

    def add(self, files: Sequence[Path]) -> None:
        """Keep these segments or snapshots, which the journal is about to remove."""
        if self.limits.allowance_bytes:
            self._own_files = None
            link_into_history(self.replica, files)

    def reload_if_changed(self, own_files: object, now_ns: int) -> None:
        """Read which files there are. `own_files` changes whenever the journal has removed one of
        its own."""
        if own_files == self._own_files:
            return
        self._files = self._read(now_ns)
        self.size_bytes, self._is_thin = self._files.size_bytes, False
        crowded = self._crowded_snapshots()
        while len(crowded) > CLOSE_SNAPSHOTS_MAX:
            self._remove_start(crowded[0])
            crowded = self._crowded_snapshots()
        self._own_files = own_files

    def remove_useless(self) -> None:
        """Delete the files that nothing can replay. If one cannot be deleted, the others still are,
        and then the first error is raised."""
        failures: list[OSError] = []
        for path in tuple(self._files.useless):
            try:
                path.unlink(missing_ok=True)
                self._files.useless.remove(path)
            except OSError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    def fit(self, journal_bytes: int) -> None:
        """Delete what exceeds the allowance, unless it is needed to reach back by the requested
        age.

        That age is counted from the newest snapshot and not from now, so that neither an outage nor
        a wrong clock uses it up.
        """
        starts, limits = self._files.starts, self.limits
        # Delete close snapshots first, and then the oldest start. Stop if, without that start, the
        # history would not reach back by the requested age.
        while self.size_bytes > max(0, limits.allowance_bytes - journal_bytes):
            crowded = [] if self._is_thin else self._crowded_snapshots()
            self._is_thin = not crowded
            if crowded:
                self._remove_start(crowded[0])
                continue
            if limits.age_ns and len(starts) > 1:
                reach_without_oldest_ns = starts[-1].time_ns - starts[1].time_ns
                if reach_without_oldest_ns < limits.age_ns:
                    return
            self._remove_start(0)

    def forget(self, forgetting: Forgetting, period_ns: int, now_ns: int) -> None:
        """Delete what `--forget-after` requires, given its period of `period_ns`."""
        age_ns = min(int(FORGETTING_SHARE * period_ns), period_ns - FORGETTING_MARGIN_NS_MIN)
        until_ns = now_ns - age_ns
        while self.size_bytes and self.oldest_ns(forgetting) <= until_ns:
            self._remove_start(0)

    def make_room(self, missing_bytes: int) -> None:
        """Delete the oldest files, until this much space is free or none is left."""
        while self.size_bytes and missing_bytes > 0:
            missing_bytes -= self._remove_start(0)

    def oldest_ns(self, forgetting: Forgetting) -> int:
        """Return a log time such that the files hold nothing that was deleted before it. The result
        is 0 if there are no files, or if nothing is known."""
        if not self.size_bytes:
            return 0
        start = self._files.starts[0]
        # A *sweep* is the pass over all actors that removes what `--forget-after` has expired.
        # `forgetting.marks` dates the recent sweeps. A start at index 0 has no snapshot, so only
        # its log counts.
        if not start.index or not forgetting.marks:
            return start.segment_ns
        if start.index < forgetting.marks[0].index:
            # Until the first sweep, the state could hold events and replies of any age.
            return 0
        return min(start.segment_ns, forgetting.oldest_ns_in(start.index))

    def _read(self, now_ns: int) -> HistoryFiles:
        """Read the files' headers. An unreadable file raises OSError for UNREADABLE_MINUTES_MAX,
        and then counts as damaged."""
        try:
            files = read_history_files(self.replica, self.owner)
        except FileNotFoundError:
            raise
        except OSError:
            self._unreadable_ns = min(self._unreadable_ns or now_ns, now_ns)
            if now_ns - self._unreadable_ns < UNREADABLE_MINUTES_MAX * 60 * NS_PER_S:
                raise
            files = read_history_files(self.replica, self.owner, give_up=True)
        self._unreadable_ns = None
        return files

    def _crowded_snapshots(self) -> list[int]:
        """Return the positions in `starts` of the snapshots that lie close to others. The least
        useful comes first: the one whose neighbors are closest in time."""
        starts = self._files.starts
        spans: list[tuple[int, int]] = []
        for at in range(1, len(starts) - 1):
            before, after = starts[at - 1], starts[at + 1]
            # `log_bytes` is the size of the log from a start on, so it is less for a later start.
            bytes_between = before.log_bytes - after.log_bytes
            if starts[at].snapshot and bytes_between < self.limits.close_bytes:
                spans.append((after.time_ns - before.time_ns, at))
        return [at for _, at in sorted(spans)]

    def _remove_start(self, at: int) -> int:
        """Delete a start, and the segments that no other needs. Returns the space that this frees."""
        starts, segments = self._files.starts, self._files.segments
        start = starts[at]
        freed_bytes = self._unlink(start.snapshot, start.snapshot_bytes) if start.snapshot else 0
        starts[at] = evolve(start, snapshot=None, snapshot_bytes=0)
        remaining_starts = starts[:at] + starts[at + 1 :]
        while segments and (
            not remaining_starts or segments[0].id < remaining_starts[0].segment_id
        ):
            freed_bytes += self._unlink(segments[0].path, segments[0].size_bytes)
            del segments[0]
        # Remove this last. If a segment cannot be deleted, the start still tells how old it is.
        del starts[at]
        return freed_bytes

    def _unlink(self, path: Path, size_bytes: int) -> int:
        """Delete a file, and return the space that this frees. That is 0 if a kept state links to
        the file too."""
        is_shared = False
        with suppress(FileNotFoundError):  # An operator may delete the history at any time.
            is_shared = path.stat().st_nlink > 1
            path.unlink()
        self.size_bytes -= size_bytes
        return 0 if is_shared else size_bytes
