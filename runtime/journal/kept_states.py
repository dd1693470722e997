"""Keeps what recovery does not need: the states from before releases, and the history.

The *history* is the older log, which only the tools read. This module runs in the *journal*
process, which stores the log in files called *segments*. *Logic* is the process that runs the app.
A *review* is one pass over the kept files, which deletes what must go.

If a release of the app has changed stored values, the state from before it lets an operator put
them back. The logic process tells the journal about each such release, even when it only replays
the release, and always before it begins a later snapshot. So the journal still has the files that
it needs, even after a crash. A kept state (kept_files.py) is deleted:

- when its period has ended, or its oldest data is about to outlive `--forget-after`;
- when the journal will soon need its space, and deleting the history (kept_history.py) was not enough.

Kept states and the history both consist of hard links, and may share files. None of this is
replicated, and no failure here stops the replica. The files are handled in the snapshot writer's
thread, in order with its removals of segments and snapshots.

`keep` chooses the files of a new kept state, and has the thread link them (`_create`). `poll` has
the thread do a review (`_review`). The thread queues its messages in `_reports` for `poll` to send.
"""

import os
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from attrs import define, evolve, field

from ...actors.machine_state.forgetting import Forgetting
from ...shm import Counters
from ..protocol.kept_slots import KEPT_INDEXES_MAX, AppRelease, KeepingObstacle
from ..replica.clock import Clock
from . import kept_files
from .journal import Journal
from .kept_files import KeptState
from .kept_history import FORGETTING_MARGIN_NS_MIN, UNREADABLE_MINUTES_MAX, KeptHistory
from .snapshot_writer import SnapshotWriter

FORGETTING_MARGIN_SHARE = 20
"""A state is deleted 1/N of the period earlier than `--forget-after` requires."""
REPORTS_MAX = 64


@define(eq=False)
class KeptStates:
    """The main loop calls `keep` and `poll`, and the thread runs the other methods."""

    replica: Path
    period_ns: int
    """How long a state is kept after its release; 0 keeps none."""
    forget_after_ns: int
    """This replica's option, which counts while the log has no period; 0 if there is none."""
    history: KeptHistory
    clock: Clock
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    forgetting: Forgetting = field(factory=Forgetting, init=False)
    """The period of `--forget-after`, and the dates of the *sweeps*, which are the entries that
    remove expired data from the state. Logic reports both."""
    _may_have_files: bool = field(init=False)
    """False as long as nothing has ever been kept, so that no review is needed."""
    _states: list[KeptState] = field(factory=list[KeptState], init=False)
    _own_bytes: int = field(default=0, init=False)
    """The size of the kept states' files that neither the journal nor the history has."""
    _listed: object = field(default=None, init=False)
    """What the files were like when they were last read, or None to have them read again. A review
    follows each MiB of log, so it reads them again only if this has changed."""
    _is_reviewing: bool = field(default=False, init=False)
    _warnings: set[object] = field(factory=set[object], init=False)
    """The warnings that each review would repeat. There is one for each kind of error at most."""
    _reports: deque[dict[str, str]] = field(
        factory=lambda: deque[dict[str, str]](maxlen=REPORTS_MAX), init=False
    )

    def __attrs_post_init__(self) -> None:
        self._may_have_files = self._directory.exists()
        self._publish()

    def keep(self, release: AppRelease, journal: Journal, writer: SnapshotWriter) -> None:
        """Keep the state from before this release, whose entry is durable."""
        if not self.period_ns:
            return
        # The state is the last snapshot before the release, and the log from that snapshot on.
        earlier = [stored for stored in writer.store.regular if stored.index < release.index]
        snapshot = earlier[-1] if earlier else None
        first_needed = 1 if snapshot is None else snapshot.index + 1
        if journal.first_in_current <= release.index:
            # Link only closed segments, since a recovery may truncate the current one.
            journal.start_segment()
        closed = [segment for _, segment in sorted(journal.closed.items())]
        # Drop the segments that end before the entry `first_needed`.
        while len(closed) > 1 and closed[1].header.first <= first_needed:
            del closed[0]
        if journal.first_in_current <= release.index:
            # `start_segment` has not begun a new segment.
            self._warn_not_kept(release, "the disk is nearly full")
        elif not closed or closed[0].header.first > first_needed:
            self._warn_not_kept(release, "the leader's snapshot has replaced this replica's log")
        else:
            # Find how far back the data in these files may reach, for `--forget-after`. A time of 0
            # is unknown.
            dates_ns = [closed[0].header.last_time_ns or journal.begin_ns, release.oldest_event_ns]
            if snapshot is not None and self.forgetting.marks:
                dates_ns.append(self.forgetting.oldest_ns_in(snapshot.index))
            oldest_ns = min(filter(None, dates_ns), default=release.time_ns)
            kept = KeptState(release, oldest_ns)
            files: list[Path] = [] if snapshot is None else [snapshot.path]
            files += [segment.extent.path for segment in closed]
            writer.run(partial(self._create, kept, files))

    def poll(
        self, journal: Journal, writer: SnapshotWriter, missing_bytes: Callable[[int], int]
    ) -> None:
        """Have the thread delete what must go. `missing_bytes` says how much room the journal lacks,
        given the bytes that only the kept files use."""
        # Publish what would keep this replica from saving the state, if a release came now.
        obstacle = KeepingObstacle.DISK_SHORT if missing_bytes(0) else KeepingObstacle.NONE
        if not self.period_ns:
            obstacle = KeepingObstacle.TURNED_OFF
        self.counters.words["keeping_obstacle"][0] = obstacle
        while self._reports:
            self.report(self._reports.popleft())
        if self._may_have_files and not self._is_reviewing:
            self._is_reviewing = True
            first_id = min(journal.closed, default=journal.current.header.segment_id)
            # This value is only compared: it changes when the replica has removed one of its files.
            own_files = first_id, writer.store.kept
            writer.run(partial(self._review, own_files, journal.written_bytes, missing_bytes))

    def add_to_history(self, files: Sequence[Path]) -> None:
        """Add to the history the segments or snapshots that the journal is about to remove."""
        self._may_have_files, self._listed = True, None
        try:
            self.history.add(files)
        except OSError as error:
            self._warn_once(f"Cannot keep the history in {self._directory}: {error.strerror}.")

    @property
    def _directory(self) -> Path:
        return self.replica / kept_files.KEPT_NAME

    def _create(self, kept: KeptState, files: list[Path]) -> None:
        self._may_have_files, self._listed = True, None
        kept = evolve(kept, until_ns=self._end_ns(kept))
        try:
            kept_files.remove_incomplete(self.replica)
            if kept.directory_in(self.replica).exists():
                return  # The state is already kept, and the release was only replayed.
            if reason := self._expiry(kept):
                self._warn_not_kept(kept.release, reason)
                return
            kept_files.create_kept(self.replica, kept, files)
            self._reports.append({"notice": f"The {kept} is kept: see `leftfold kept`."})
        except OSError as error:
            self._warn_not_kept(kept.release, f"{error.strerror} ({error.filename})")

    def _review(
        self, own_files: object, journal_bytes: int, missing_bytes: Callable[[int], int]
    ) -> None:
        try:
            # Run each step on its own, so that a failure of one does not make the files of another
            # outlive their period.
            for step in (
                partial(self._review_history, own_files, journal_bytes),
                self.history.remove_useless,
                partial(self._review_states, own_files),
                partial(self._make_room, missing_bytes),
            ):
                try:
                    step()
                except FileNotFoundError:  # An operator or the main loop has just removed a file.
                    self._listed = None
                except OSError as error:
                    self._warn_once(f"Cannot update {self._directory}: {error.strerror}.")
            self._publish()
        finally:
            self._is_reviewing = False

    def _review_history(self, own_files: object, journal_bytes: int) -> None:
        history = self.history
        try:
            history.reload_if_changed(own_files, self.clock.wall_ns())
        except FileNotFoundError:
            raise
        except OSError as error:
            self._warn_once(
                f"Cannot trim the history: {error.strerror} ({error.filename}). A file that stays "
                f"unreadable for {UNREADABLE_MINUTES_MAX} minutes is deleted, with the log before it.",
                kind=("trim", error.errno),
            )
            return
        if self._forget_ns:
            history.forget(self.forgetting, self._forget_ns, self._now_ns())
        history.fit(journal_bytes)

    def _review_states(self, own_files: object) -> None:
        """Delete the kept states that have expired, and update the recorded end of the others,
        which moves when an option changes."""
        names = set(os.listdir(self._directory)) if self._directory.exists() else None
        listed = (own_files, names, self.history.size_bytes)
        if listed != self._listed:
            kept_files.remove_incomplete(self.replica)
            self._states = kept_files.list_kept(self.replica)
            self._own_bytes, self._listed = self._count_own_bytes(), listed
        for kept in tuple(self._states):
            if reason := self._expiry(kept):
                self._remove(kept, "notice", reason)
        for kept in self._states:
            end_ns = self._end_ns(kept)
            if kept.until_ns != end_ns:
                self._listed = None
                directory = kept.directory_in(self.replica)
                kept_files.write_record(directory, evolve(kept, until_ns=end_ns))

    def _make_room(self, missing_bytes: Callable[[int], int]) -> None:
        """Free some space if the journal needs it. Take only one step, since the disk is measured
        again before the next review."""
        missing = missing_bytes(self._own_bytes + self.history.size_bytes)
        if missing and self.history.size_bytes:
            self.history.make_room(missing)
            self._warn_once("The history is shortened: the journal will soon need its space.")
        elif missing and self._own_bytes and self._states:
            self._remove(self._states[0], "warning", "the journal will soon need its space")

    def _remove(self, kept: KeptState, level: str, reason: str) -> None:
        self._listed = None
        kept_files.remove_kept(self.replica, kept)
        self._states.remove(kept)
        self._reports.append({level: f"The {kept} is deleted: {reason}."})

    @property
    def _forget_ns(self) -> int:
        return self.forgetting.period_ns or self.forget_after_ns

    def _now_ns(self) -> int:
        """Return the time, but none before the last sweep, in case this clock is behind."""
        return max(self.clock.wall_ns(), self.forgetting.swept.time_ns)

    def _end_ns(self, kept: KeptState) -> int:
        """Return when a kept state must be deleted."""
        end_ns = kept.release.time_ns + self.period_ns
        if forget_ns := self._forget_ns:
            margin_ns = max(forget_ns // FORGETTING_MARGIN_SHARE, FORGETTING_MARGIN_NS_MIN)
            end_ns = min(end_ns, kept.oldest_ns + forget_ns - margin_ns)
        return end_ns

    def _expiry(self, kept: KeptState) -> str:
        """Return why a kept state has expired, or "" if it has not."""
        now_ns = self._now_ns()
        if now_ns >= kept.release.time_ns + self.period_ns:
            return "the period of --keep-before-release has ended"
        if now_ns >= self._end_ns(kept):
            return "it may hold deleted data that --forget-after has to remove"
        return ""

    def _count_own_bytes(self) -> int:
        sizes: dict[int, int] = {}
        for kept in self._states:
            sizes |= kept_files.file_sizes(kept.directory_in(self.replica))
        shared = kept_files.file_sizes(self.replica)
        return sum(size for inode, size in sizes.items() if inode not in shared)

    def _publish(self) -> None:
        """Publish the sizes and dates of what is kept. Consensus reports them to other machines,
        and counts them among the oldest copies of deleted data."""
        counters, history = self.counters.counters, self.history
        oldest_ns = min((kept.oldest_ns for kept in self._states), default=0)
        counters["kept_bytes"].set(self._own_bytes if self._states else 0)
        counters["kept_begin_ms"].set(oldest_ns // 1_000_000)
        counters["history_bytes"].set(history.size_bytes)
        counters["history_begin_ms"].set(history.oldest_ns(self.forgetting) // 1_000_000)
        indexes, newest = self.counters.words["kept"], self._states[-KEPT_INDEXES_MAX:]
        for at in range(KEPT_INDEXES_MAX):
            indexes[at] = newest[at].release.index if at < len(newest) else 0

    def _warn_once(self, warning: str, kind: object = None) -> None:
        """Warn unless this `kind` of warning was given before. By default the text is the kind."""
        key = kind or warning
        if key not in self._warnings:
            self._warnings.add(key)
            self._reports.append({"warning": warning})

    def _warn_not_kept(self, release: AppRelease, reason: str) -> None:
        warning = f"The state from before build {release.build} is not kept: {reason}."
        self._reports.append({"warning": warning})
