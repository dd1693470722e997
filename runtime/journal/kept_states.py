"""Keeps the state from before a release that has changed stored values, so that they can be put back.

Logic names such releases, also when it replays one, and always before it begins a later snapshot.
So the journal still has the files, even after a crash. A kept state (kept_files.py) is deleted:

- when its period has ended, or its oldest data is about to outlive `--forget-after`;
- when there are KEPT_STATES_MAX newer ones;
- when the journal will soon need its space.

None of this is replicated, and no failure here stops the replica. The files are handled in the
snapshot writer's thread, in order with its removals of segments and snapshots.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from attrs import define, evolve, field

from ...actors.machine_state.forgetting import Forgetting
from ...shm import Counters
from ..protocol.kept_slots import KEPT_STATES_MAX, AppRelease
from ..replica.clock import Clock
from ..replica.config import NS_PER_S
from . import kept_files
from .journal import Journal
from .kept_files import KeptState
from .snapshot_writer import SnapshotWriter

FORGETTING_MARGIN_SHARE = 20
FORGETTING_MARGIN_NS_MIN = 2 * NS_PER_S
"""A state goes this much before `--forget-after` requires it: the journal looks only once a second,
and the thread may be busy with a snapshot."""
REPORTS_MAX = 64


@define(eq=False)
class KeptStates:
    """The main loop calls the public methods, and the thread runs the private ones."""

    replica: Path
    period_ns: int
    """How long a state is kept after its release; 0 keeps none."""
    forget_after_ns: int
    """This replica's option, which counts while the log has no period; 0 if there is none."""
    clock: Clock
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    forgetting: Forgetting = field(factory=Forgetting, init=False)
    """As logic last reported it."""
    _may_have_files: bool = field(init=False)
    _is_reviewing: bool = field(default=False, init=False)
    _failure: str = field(default="", init=False)
    """Why the last review failed, so that this is reported only once."""
    _reports: deque[dict[str, str]] = field(
        factory=lambda: deque[dict[str, str]](maxlen=REPORTS_MAX), init=False
    )

    def __attrs_post_init__(self) -> None:
        self._may_have_files = (self.replica / kept_files.KEPT_NAME).exists()
        self._publish([], 0)

    def keep(self, release: AppRelease, journal: Journal, writer: SnapshotWriter) -> None:
        """Keep the state from before this release, whose entry is durable."""
        if not self.period_ns:
            return
        snapshots = [each for each in writer.store.kept if each.index < release.index][-1:]
        first = snapshots[0].index + 1 if snapshots else 1
        if journal.first_in_current <= release.index:
            journal.start_segment()  # A recovery may cut the current one short.
        closed = [segment for _, segment in sorted(journal.closed.items())]
        while len(closed) > 1 and closed[1].header.first <= first:
            del closed[0]
        if journal.first_in_current <= release.index:
            self._warn_not_kept(release, "the disk is nearly full")
        elif not closed or closed[0].header.first > first:
            self._warn_not_kept(release, "the leader's snapshot has replaced this replica's log")
        else:
            dates_ns = [closed[0].header.last_time_ns or journal.begin_ns, release.oldest_event_ns]
            if snapshots and self.forgetting.marks:
                dates_ns.append(self.forgetting.oldest_ns_in(snapshots[0].index))
            kept = KeptState(release, min(filter(None, dates_ns), default=release.time_ns))
            files = [each.path for each in snapshots] + [each.extent.path for each in closed]
            writer.run(partial(self._create, kept, files))

    def poll(self, writer: SnapshotWriter, is_short: Callable[[int], bool]) -> None:
        """Have the thread delete what must go. `is_short` says whether the journal needs room, given
        the bytes that only the kept states use."""
        while self._reports:
            self.report(self._reports.popleft())
        if self._may_have_files and not self._is_reviewing:
            self._is_reviewing = True
            writer.run(partial(self._review, is_short))

    def _create(self, kept: KeptState, files: list[Path]) -> None:
        self._may_have_files = True
        kept = evolve(kept, until_ns=self._end_ns(kept))
        try:
            kept_files.remove_incomplete(self.replica)
            if kept.directory_in(self.replica).exists():
                return  # The release was replayed.
            if reason := self._expiry(kept):
                self._warn_not_kept(kept.release, reason)
                return
            kept_files.create_kept(self.replica, kept, files)
            self._reports.append({"notice": f"The {kept} is kept: see `leftfold kept`."})
            self._remove_old()
        except OSError as error:
            self._warn_not_kept(kept.release, f"{error.strerror} ({error.filename})")

    def _review(self, is_short: Callable[[int], bool]) -> None:
        try:
            kept_files.remove_incomplete(self.replica)
            self._remove_old()
            states = kept_files.list_kept(self.replica)
            own_bytes = self._own_bytes(states)
            # One at a time, since the disk is measured again before the next review.
            if own_bytes and is_short(own_bytes):
                self._remove(states.pop(0), "warning", "the journal will soon need its space")
            self._publish(states, own_bytes)
            self._may_have_files = bool(states or own_bytes)
            for kept in states:
                if kept.until_ns != (end_ns := self._end_ns(kept)):
                    directory = kept.directory_in(self.replica)
                    kept_files.write_record(directory, evolve(kept, until_ns=end_ns))
        except OSError as error:
            failure = f"Cannot update {self.replica / kept_files.KEPT_NAME}: {error.strerror}."
            if failure != self._failure:
                self._failure = failure
                self._reports.append({"warning": failure})
        finally:
            self._is_reviewing = False

    def _remove_old(self) -> None:
        states = kept_files.list_kept(self.replica)
        for kept in states[:-KEPT_STATES_MAX]:
            self._remove(kept, "warning", f"only the newest {KEPT_STATES_MAX} are kept")
        for kept in states[-KEPT_STATES_MAX:]:
            if reason := self._expiry(kept):
                self._remove(kept, "notice", reason)

    def _remove(self, kept: KeptState, level: str, reason: str) -> None:
        kept_files.remove_kept(self.replica, kept)
        self._reports.append({level: f"The {kept} is deleted: {reason}."})

    def _end_ns(self, kept: KeptState) -> int:
        end_ns = kept.release.time_ns + self.period_ns
        if forget_ns := self.forgetting.period_ns or self.forget_after_ns:
            margin_ns = max(forget_ns // FORGETTING_MARGIN_SHARE, FORGETTING_MARGIN_NS_MIN)
            end_ns = min(end_ns, kept.oldest_ns + forget_ns - margin_ns)
        return end_ns

    def _expiry(self, kept: KeptState) -> str:
        """Why its time is up; empty if it is not."""
        now_ns = max(self.clock.wall_ns(), self.forgetting.swept.time_ns)
        if now_ns >= kept.release.time_ns + self.period_ns:
            return "the period of --keep-before-release has ended"
        if now_ns >= self._end_ns(kept):
            return "it may hold deleted data that --forget-after has to remove"
        return ""

    def _own_bytes(self, states: list[KeptState]) -> int:
        sizes: dict[int, int] = {}
        for kept in states:
            sizes |= kept_files.file_sizes(kept.directory_in(self.replica))
        shared = kept_files.file_sizes(self.replica)
        return sum(size for inode, size in sizes.items() if inode not in shared)

    def _publish(self, states: list[KeptState], own_bytes: int) -> None:
        """Consensus reports these to other machines, and counts them among the oldest copies."""
        oldest_ns = min((kept.oldest_ns for kept in states), default=0)
        self.counters.counters["kept_bytes"].set(own_bytes)
        self.counters.counters["kept_begin_ms"].set(oldest_ns // 1_000_000)
        indexes = self.counters.words["kept"]
        for at in range(KEPT_STATES_MAX):
            indexes[at] = states[at].release.index if at < len(states) else 0

    def _warn_not_kept(self, release: AppRelease, reason: str) -> None:
        warning = f"The state from before build {release.build} is not kept: {reason}."
        self._reports.append({"warning": warning})
