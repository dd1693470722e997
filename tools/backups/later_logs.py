"""Finds the logs that go on after a restored point, and replays what they have beyond it.

A restore uses these logs to reach a point after its backup's end, and to list what it forgets
(forgotten.py). They come from surviving data directories and from newer backups.

A log may end in uncommitted entries that a later leader has replaced. So the most up-to-date log is
read first, and each of the others only for the entries before those that are already covered. A
backup of a series is fetched only if it is needed, and only one is on disk at a time. A log that
cannot be read or replayed leaves a gap and a warning.

A *series* is a folder or bucket with many backups (series.py). The class `History` is an opened
log. A log's *lineage* tells it from unrelated logs with the same cluster id (histories.py).
"""

import heapq
import signal
import tempfile
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing
from datetime import datetime
from pathlib import Path
from typing import BinaryIO

from attrs import define, field

from ...runtime.errors import OperatorError
from ..history.comparing import worker
from ..history.comparing.digest_worker import STUCK_S
from ..history.log_reader import History
from ..terminal.progress_bar import progress
from .forgotten_lines import WorkerLine, decode_line
from .histories import Lineage, lineage_of
from .opening import is_series, list_series, logs_at, open_log
from .series import StoredBackup, choose

ENTRY_LINE = b'{"kind":"entry"'
"""How the worker's last line for each entry begins."""


@define(eq=False)
class LaterLogs:
    """The logs of the cluster whose backup is restored to entry `index`."""

    backup: History
    index: int
    key_files: Sequence[Path]
    stack: ExitStack
    """Closes the logs and the temporary files."""
    last: int = field(default=0, init=False)
    """The last entry that any of them is known to have."""
    warnings: list[str] = field(factory=list[str], init=False)
    _opened: list[History] = field(factory=list[History], init=False)
    """The logs of data directories and of single backups, which stay open."""
    _series_backups: dict[StoredBackup, str] = field(factory=dict[StoredBackup, str], init=False)
    """The newer backups in a series, which are fetched on demand. Each maps to its location."""

    def add(self, location: str) -> None:
        """Add the logs at a location: a data directory, a backup, or a series of backups. Raises
        OperatorError.
        """
        cluster, lineage = self.backup.identity.cluster_id, lineage_of(self.backup)
        if is_series(location):
            series = list_series(location, cluster.hex())
            self._series_backups |= {
                stored: location
                for stored in series
                if stored.last > lineage.last and lineage.may_share_history(stored.lineage)
            }
            return
        for path in logs_at(location):
            history = self.stack.enter_context(open_log(path, self.key_files, reach=self.index + 1))
            if history.identity.cluster_id != cluster:
                raise OperatorError(
                    f"{path} is of cluster {history.identity.cluster_id.hex()}, and the backup of "
                    f"{cluster.hex()}. Give --later only logs of the backup's cluster."
                )
            if _is_of_another_history(history, lineage):
                raise OperatorError(
                    f"{path} has the backup's cluster id, but another history: one of the two was "
                    "started with empty directories. Give --later only logs of the backup's history."
                )
            self._opened.append(history)

    def continuations(self, moment: int | datetime) -> Iterator[History]:
        """Yield the logs that may reach a moment after the backup's end: first the opened logs, the
        most up-to-date first, and then the best backup of a series.
        """
        yield from sorted(self._opened, key=_end_of, reverse=True)
        newer = sorted(self._series_backups, key=lambda stored: stored.last)
        if isinstance(moment, datetime):
            newer = [stored for stored in newer if stored.begins <= moment]
        if newer:
            stored = choose(newer, moment)
            yield self.stack.enter_context(
                open_log(self._series_backups[stored], self.key_files, stored)
            )

    def restore_from(self, log: History, index: int) -> None:
        """Move the restored point to entry `index` of a later log, which takes the backup's
        place."""
        self._opened = [opened for opened in (self.backup, *self._opened) if opened is not log]
        self._series_backups = {
            stored: location
            for stored, location in self._series_backups.items()
            if stored.last > log.last
        }
        self.backup, self.index = log, index

    def lines(self) -> Iterator[WorkerLine]:
        """Replay the logs, and yield the lines of forgotten_worker.py in the order of the
        entries.

        For example, the restored point is entry 100, a data directory can replay entries 181 to
        250, and a newer backup 91 to 200. The directory gives 181 to 250, and then the backup 101
        to 180. Each part goes into a temporary file, and the files are read in reverse.
        """
        parts: list[BinaryIO] = []
        # The logs are replayed from the newest back. The entries after `listed_after` are covered.
        listed_after: int | None = None
        with closing(self._fetch_each()) as fetched:
            opened = sorted([*self._opened, self.backup], key=_end_of, reverse=True)
            for history in heapq.merge(opened, fetched, key=_end_of, reverse=True):
                last = history.last if listed_after is None else min(history.last, listed_after)
                self.last = max(self.last, last)
                # A replay needs a state to start from. `earliest` is the log's first such state.
                if history.earliest is None:
                    continue
                after = max(history.earliest, self._last_shared(history))
                if after < last:
                    parts.append(self._replay(history, after, last))
                listed_after = after if listed_after is None else min(after, listed_after)
                if listed_after <= self.index:
                    break
        for part in reversed(parts):
            part.seek(0)
            yield from map(decode_line, part)

    def _fetch_each(self) -> Generator[History]:
        """The newer backups, newest first. Each is removed when the next is asked for."""
        for stored in sorted(self._series_backups, key=lambda stored: stored.last, reverse=True):
            try:
                with open_log(self._series_backups[stored], self.key_files, stored) as history:
                    yield history
            except (OperatorError, OSError) as error:
                self.last = max(self.last, stored.last)
                self.warnings.append(f"The backup {stored.name} was not read: {error}")

    def _last_shared(self, history: History) -> int:
        """Return the last entry, up to the restored point, on which this log agrees with the
        backup. It is earlier than that point if the backup has entries that this log has replaced.
        """
        index = min(self.index, history.last)
        while _differ_at(index, self.backup, history):
            index -= 1
        return index

    def _replay(self, history: History, after: int, last: int) -> BinaryIO:
        """Return a file with the lines of these entries, as far as they can be replayed."""
        assert after < last <= history.last
        part = self.stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - the stack closes it.
        arguments = str(history.directory), str(after), str(last)
        entries_done = 0
        with (
            tempfile.TemporaryFile() as errors,
            worker.start(
                "forgotten_worker",
                history.identity,
                Path(),
                errors.fileno(),
                *arguments,
                folder="backups",
            ) as process,
            progress("listing what is forgotten", last - after, "entries") as advance,
        ):
            assert process.stdout is not None
            for line in process.stdout:
                if line.endswith(b"\n"):  # The worker may die at any byte.
                    part.write(line)
                    if line.startswith(ENTRY_LINE):
                        entries_done += 1
                    advance(entries_done)
            if process.wait():
                errors.seek(0)
                reason = worker.error_text(process, errors.read()).splitlines()[-1]
                if process.returncode == -signal.SIGALRM:
                    reason = f"a handler has not returned within {STUCK_S} s"
                failed_index = after + entries_done + 1
                self.warnings.append(f"Entry {failed_index} cannot be replayed: {reason}")
        return part


def _is_of_another_history(log: History, lineage: Lineage) -> bool:
    try:
        return not lineage.may_share_history(lineage_of(log))
    except OperatorError:  # This log's replay fails too, and leaves a gap.
        return False


def _differ_at(index: int, *logs: History) -> bool:
    """Return whether these logs have different entries at this index. In Raft, two entries with the
    same index and term are the same."""
    terms = {entry.term for log in logs for entry, _ in log.entries(index, index)}
    return len(terms) > 1


def _end_of(history: History) -> tuple[int, int]:
    """Return the key by which Raft compares how up-to-date logs are: the last term, then the last
    index.
    """
    return history.log_index.last_term, history.last
