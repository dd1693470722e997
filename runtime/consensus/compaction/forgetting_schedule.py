"""Makes a replica forget deleted data within a period (`--forget-after`), and reports if it cannot.

Deleting an actor leaves copies of its data in retained events and replies, in the log and in
snapshots. This file schedules the work that replaces all of them in time. *Logic* is the process
that holds the state, and the *journal* the one that writes the disk.

The leader writes *sweeps*: entries that put the period into the log, and remove old events and
replies from the state (actors/machine/sweeps.py). Each replica then follows the log's period,
whatever its own option says: it takes snapshots by time, and starts a new file of the log (a
*segment*) with each, so that the usual compaction removes the older files. The delays add up, to
about three quarters of the period:

    events and replies stay in the state        1/4, and up to 1/16 until a sweep finds them
    the older of two snapshots holds that state  2 x 3/16 at most

Files that are older than that, after an outage or a jump of the clock, are replaced at once. Nothing
here removes a file: the journal does, and only when it has verified two newer snapshots.

A *copy* is something that may still contain deleted data, and its time says how far back it
reaches: data that was deleted after that time may be in it. The second half of this file finds the
oldest copy and what keeps it, for the metrics and `leftfold status`. Most times are *log time*, the
leader's clock as the entries record it.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from attrs import define, field

from ....actors.machine_state.forgetting import MARKS_PER_PERIOD, Forgetting
from ....actors.protocol.time_bodies import Sweep
from ....raft import Raft
from ....shm import Counters
from ...protocol import slots
from ...protocol.forgetting_slots import pack_new_segment
from ...protocol.oldest_copy import Keeper
from ...replica.clock import Clock
from ...replica.config import NS_PER_S
from .log_compaction import LogCompaction

SWEEP_NS_MAX = 300 * NS_PER_S
JUMP_NS_MIN = NS_PER_S
"""An idle leader sweeps only a few times a second, however short the period is."""
SNAPSHOTS_PER_PERIOD = 8
LATE_SHARE = 0.8
"""A file that reaches back further than this share of the period must go now."""


class Copy(NamedTuple):
    """The oldest copy of deleted data that one *keeper* still has. A keeper is whatever holds on to
    data, such as the log or a snapshot."""

    time_ns: int
    keeper: Keeper
    detail: str = ""


@define(eq=False)
class ForgettingSchedule:
    """Schedules the sweeps, snapshots and segments by which old data ages out."""

    raft: Raft
    compaction: LogCompaction
    clock: Clock
    counters: Counters
    journal_counters: Mapping[str, Any]
    report: Callable[[dict[str, Any]], None]
    wanted_ns: int | None
    """The period that this replica sets when it leads: 0 for none, or None to keep the log's
    period."""
    state: Forgetting = field(factory=Forgetting, init=False)
    """The state of forgetting, as logic last reported it. `state.swept` describes the last sweep:
    its `time_ns` is when it ran, and its `oldest_ns` how far back the state reached afterwards."""
    _proposed: int = field(default=0, init=False)
    """The index of the last sweep that this replica proposed."""
    _snapshot_ns: int = field(default=0, init=False)
    """The log time at which the last snapshot was requested."""

    def take(self, state: Forgetting) -> None:
        """Take the state that logic reports after it has applied a sweep, or restored a
        snapshot."""
        if state.expired != self.state.expired and state.period_ns:
            self.report({"expired_ns": state.expired.time_ns})
        self.state = state

    @property
    def period_ns(self) -> int:
        """The period in effect, or else the one that this replica waits for; 0 if there is none."""
        return self.state.period_ns or self.wanted_ns or 0

    @property
    def _sweep_interval_ns(self) -> int:
        return min(self.period_ns // MARKS_PER_PERIOD, SWEEP_NS_MAX)

    def sweep(self, log_ns: int, propose: Callable[[Sweep], int]) -> None:
        """Propose a sweep, if this leader has one due. `propose` returns the entry's index, or
        0."""
        state, raft = self.state, self.raft
        period_ns = state.period_ns if self.wanted_ns is None else self.wanted_ns
        # Wait until the last sweep is applied, since `state` is out of date before then.
        if raft.applied_index < min(self._proposed, raft.log.last):
            return
        is_interval_over = period_ns and log_ns - state.swept.time_ns >= self._sweep_interval_ns
        if period_ns != state.period_ns or is_interval_over:
            ticks = raft.config.election_ticks
            absent = sorted(id for id, peer in raft.progress.items() if not peer.is_heard(ticks))
            oldest_ns = min((copy.time_ns for copy in self._own_copies()), default=0)
            self._proposed = propose(Sweep(period_ns, oldest_ns, tuple(absent)))

    def poll(self, *, may_snapshot: bool) -> None:
        """Request a snapshot if one is due, and publish the date of the oldest copy."""
        period_ns, now_ns = self.state.period_ns, self.raft.log.last_time_ns
        late_ns = now_ns - int(LATE_SHARE * period_ns) if period_ns else 0
        files = self._files() if period_ns else []
        # If the log reaches back too far, it is discarded even if a slow peer needs it. That peer
        # gets a snapshot instead.
        self.compaction.is_log_too_old = any(
            copy.keeper is Keeper.LOG and copy.time_ns < late_ns for copy in files
        )
        # After a jump of log time, a snapshot is of use only once the next sweep is in it.
        gap_ns_max = max(2 * self._sweep_interval_ns, JUMP_NS_MIN)
        is_swept = now_ns - self.state.swept.time_ns <= gap_ns_max
        if period_ns and may_snapshot and is_swept:
            # If a file is too old, and a new snapshot would not reach back as far, replace the file
            # soon. Otherwise keep to the regular interval.
            replace_before_ns = min(late_ns, self.state.swept.oldest_ns)
            if any(copy.time_ns < replace_before_ns for copy in files):
                self._snapshot_after(self._sweep_interval_ns // 2)
            else:
                # `share` is a factor from 1 to 1.5, which keeps the replicas from all taking their
                # snapshots at once.
                self._snapshot_after(
                    int(period_ns / SNAPSHOTS_PER_PERIOD * self.compaction.share())
                )
        copy, counters = self.oldest_copy(), self.counters.counters
        counters["forget_after_s"].set(self.period_ns // NS_PER_S)
        counters["oldest_copy_s"].set(copy.time_ns // NS_PER_S if copy else 0)
        counters["oldest_copy_keeper"].set(copy.keeper if copy else 0)

    def _snapshot_after(self, interval_ns: int) -> None:
        """Request a snapshot and a new segment, if the last such request is at least `interval_ns`
        old."""
        compaction, now_ns = self.compaction, self.raft.log.last_time_ns
        snapshots, journal = compaction.snapshots, compaction.journal
        if now_ns - self._snapshot_ns < interval_ns or snapshots.busy:
            return
        has_new_entries = compaction.feed.fed > snapshots.taken
        if has_new_entries and journal.room() >= 4 * slots.ENTRY_OVERHEAD_BYTES:
            self._snapshot_ns = now_ns
            journal.write(pack_new_segment())
            snapshots.want(slots.BY_SCHEDULE)

    # The oldest copy

    def oldest_copy(self) -> Copy | None:
        """Return the date of the oldest copy of deleted data and what keeps it, or None without a
        period.

        If a copy is overdue, the result names the root cause, such as an exporter that is behind,
        rather than the files that are old as a consequence.
        """
        copies = self._copies()
        if not copies:
            return None
        # Copies compare by time. The keeper is that of the oldest cause, if there is one, and the
        # time is always that of the oldest copy.
        blamed = min(self._causes(copies) or copies)
        oldest = min(copies)
        return blamed._replace(time_ns=oldest.time_ns)

    def _copies(self) -> list[Copy]:
        """Return this replica's copies, and one for each member that the leader cannot reach."""
        absent = self.state.absent.items() if self.period_ns else ()
        return self._own_copies() + [
            Copy(time_ns, Keeper.ABSENT_MEMBER, f"replica {id}") for id, time_ns in absent
        ]

    def _causes(self, copies: list[Copy]) -> list[Copy]:
        """Return the overdue copies that only an operator can remove, oldest first."""
        overdue_ns = self.clock.wall_ns() - self.period_ns
        # The keepers that come after LOG in the enum are those that need an operator.
        return sorted(
            copy for copy in copies if copy.keeper > Keeper.LOG and copy.time_ns < overdue_ns
        )

    def status(self) -> dict[str, Any] | None:
        """Describe the oldest copy of deleted data, for `leftfold status`."""
        copy = self.oldest_copy()
        if copy is None:
            return None
        return {
            "period_s": self.period_ns // NS_PER_S,
            "oldest_copy_s": copy.time_ns // NS_PER_S,
            "overdue": copy.time_ns < self.clock.wall_ns() - self.period_ns,
            "kept_by": copy.keeper.label,
            "detail": copy.detail,
            "also_kept_by": [
                {"kept_by": other.keeper.label, "detail": other.detail}
                for other in self._causes(self._copies())[1:]
            ],
        }

    def _own_copies(self) -> list[Copy]:
        """Return the oldest copy that each keeper on this replica holds."""
        state = self.state
        if not state.period_ns:
            # If this replica wants a period that no sweep has put into the log yet, nothing has
            # been forgotten so far.
            return [Copy(self._log_begin_ns(), Keeper.STALLED_LOG)] if self.period_ns else []
        # The state's oldest data is blamed on the first of these obstacles that exists. The log
        # counts as stalled if no sweep has been applied for a while.
        keeper, detail = Keeper.STATE, ""
        if self.clock.wall_ns() - state.swept.time_ns > state.period_ns // SNAPSHOTS_PER_PERIOD:
            keeper = Keeper.STALLED_LOG
        elif state.exporter:
            keeper, detail = Keeper.EXPORTER, state.exporter
        elif state.parked_timer:
            keeper, detail = Keeper.PARKED_TIMER, f"id {state.parked_timer}"
        elif state.dropped_item:
            keeper, detail = Keeper.DROPPED_ITEM, f"id {state.dropped_item}"
        elif state.given_up_effect:
            keeper = Keeper.GIVEN_UP_EFFECT
        copies = [Copy(state.swept.oldest_ns, keeper, detail), *self._files()]
        if kept_ms := self.journal_counters["kept_begin_ms"].value:
            copies.append(Copy(kept_ms * (NS_PER_S // 1_000), Keeper.KEPT_STATE))
        if history_ms := self.journal_counters["history_begin_ms"].value:
            copies.append(Copy(history_ms * (NS_PER_S // 1_000), Keeper.LOG, "its history"))
        # While the log is stalled, no new snapshot can replace the old files either.
        if keeper is Keeper.STALLED_LOG:
            return [min(copies)._replace(keeper=keeper)]
        return copies

    def _files(self) -> list[Copy]:
        """Return how far back the log and the oldest snapshot reach."""
        failure = "the last snapshot failed" if self.compaction.snapshots.failure else ""
        copies = [Copy(self._log_begin_ns(), Keeper.LOG, failure)]
        if index := self.journal_counters["oldest_snapshot_index"].value:
            copies.append(Copy(self.state.oldest_ns_in(index), Keeper.SNAPSHOT, failure))
        return copies

    def _log_begin_ns(self) -> int:
        begin_ns: int = self.journal_counters["log_begin_ms"].value * (NS_PER_S // 1_000)
        return begin_ns or self.raft.log.last_time_ns or self.clock.wall_ns()
