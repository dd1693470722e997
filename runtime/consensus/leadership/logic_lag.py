"""Measures how far the logic process, which applies the log, is behind, here and on the followers.
No I/O.

If this replica's logic process (*logic*) keeps clients waiting and another's would not, this
replica hands over the lead.

Raft elects by the log alone, so a replica whose logic is stuck can win. Such a leader hands over
once another voter has applied what was committed a moment ago. If no voter has, they are all in the
same slow command or under the same load, and the leader stays.

A follower's progress is read from the checksums of outputs that it sends anyway
(../divergence/outputs.py). So this needs no message of its own, and followers of every release can
take over.

Four things keep leadership steady on a busy machine. Time in which consensus itself did not run is
not counted. Nor is time spent on queries, since the queries would move to the new leader. A leader
that fell behind in its own term gets GRACE_NS to draw level. And if it is slow rather than stuck,
each handover doubles the pause before the next.

Two durations are measured. `lag_ns` is how long the oldest unfinished work has waited, and
`stalled_ns` how long logic has made no progress at all. For a handover, logic is:

    stuck    if `stalled_ns` has reached `stuck_ns`; until the replica serves, `lag_ns` counts
    behind   if it is stuck, or if `lag_ns` has reached SLOW_FACTOR times `stuck_ns`
    slow     if it is behind, but not stuck

A replica that was behind already when it was elected gets neither the grace nor the pause.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from attrs import define, field

from ....raft import Raft, Role
from ...replica.running_command import RunningCommand
from ..member_clocks import duration

STUCK_NS = 2_000_000_000
"""The least time without progress after which a leader hands over."""
STUCK_TIMEOUTS = 2
"""The time without progress, in election timeouts, after which a leader on a slow network hands
over."""
SLOW_FACTOR = 3
"""A leader whose logic is slow but makes progress hands over only when it is this many times as far
behind."""
STALLED_NS = 5_000_000_000
"""The time without progress after which a replica is reported as not serving."""
CAUGHT_UP_NS = 1_000_000_000
"""A follower has caught up if it has applied what was committed this long ago."""
GRACE_NS = 1_000_000_000
RETRY_NS = 1_000_000_000
SLOW_PAUSE_NS, SLOW_PAUSE_NS_MAX = 60_000_000_000, 3_600_000_000_000
"""The first and the longest pause between two handovers for being slow."""
STEP_NS_MAX = 500_000_000
"""The most time that one poll counts. A longer gap means that consensus itself was paused."""
BACKLOG_MAX = 1024


class Work(NamedTuple):
    """An amount of logic's work, in entries and in bytes of the ring `apply`. The bytes include the
    queries."""

    entries: int
    ring_bytes: int

    def covers(self, other: Work) -> bool:
        """Return whether this work reaches at least as far as `other`, in both entries and ring
        bytes."""
        return self.entries >= other.entries and self.ring_bytes >= other.ring_bytes


@define(eq=False)
class LogicLag:
    """How long the oldest work has waited for this replica's logic."""

    running: RunningCommand | None
    """The logic process's status in shared memory, or None if there is no such process, as in
    tests."""
    lag_ns: int = field(default=0, init=False)
    stalled_ns: int = field(default=0, init=False)
    """How long work has waited without any progress."""
    _polled_ns: int | None = field(default=None, init=False)
    _counted_ns: int = field(default=0, init=False)
    """A clock that runs only while a delay can be blamed on logic: not during queries, nor while
    consensus itself is paused."""
    _backlog: deque[tuple[int, Work]] = field(factory=deque[tuple[int, Work]], init=False)
    """The unfinished work, oldest first, as (`_counted_ns` when it was first seen, work)."""
    _seen: object = field(default=None, init=False)
    """The finished work and the running command at the last poll, to detect progress."""

    @property
    def is_stalled(self) -> bool:
        """Whether this replica should be reported as not serving."""
        return self.stalled_ns >= STALLED_NS

    def poll(self, now_ns: int, due: Work, done: Work) -> None:
        """Measure how far the work that is `done` lags behind the work that is `due`. Call this
        several times a second."""
        running_command = self.running and self.running.running()
        is_querying = self.running is not None and self.running.query_number()
        # The part of the time since the last poll that can be blamed on logic.
        step_ns = 0
        if self._polled_ns is not None and not is_querying:
            step_ns = min(now_ns - self._polled_ns, STEP_NS_MAX)
        self._polled_ns = now_ns
        self._counted_ns += step_ns

        backlog = self._backlog
        while backlog and done.covers(backlog[0][1]):
            backlog.popleft()

        # Logic makes progress if it finishes work, or moves on to another command within an entry.
        progress = done, running_command
        if backlog and progress == self._seen:
            self.stalled_ns += step_ns
        else:
            self.stalled_ns = 0
        self._seen = progress

        is_in_backlog = bool(backlog) and backlog[-1][1] == due
        if not done.covers(due) and not is_in_backlog:
            # Bound the list by dropping every other sample.
            if len(backlog) == BACKLOG_MAX:
                backlog = self._backlog = deque(list(backlog)[::2])
            backlog.append((self._counted_ns, due))
        self.lag_ns = self._counted_ns - backlog[0][0] if backlog else 0


@define(eq=False)
class LagHandover:
    """Hands over the lead when this replica's logic keeps clients waiting."""

    raft: Raft
    lag: LogicLag
    applied: Mapping[int, int]
    """The last entry that each follower is known to have applied. Only a leader knows this."""
    stuck_ns: int
    report: Callable[[dict[str, Any]], None]
    _commits: deque[tuple[int, int]] = field(factory=deque[tuple[int, int]], init=False)
    """Samples of (time, commit index), reaching back by `stuck_ns`."""
    _was_behind: bool = field(default=False, init=False)
    """Whether logic was behind before this replica was elected, and has been since."""
    _overtaken_ns: int | None = field(default=None, init=False)
    """Since when this leader has been behind while some follower had caught up."""
    _retry_ns: int = field(default=0, init=False)
    """The earliest time for any further handover."""
    _slow_retry_ns: int = field(default=0, init=False)
    """The earliest time for a further handover for being slow. `_slow_pause_ns` is the next
    pause."""
    _slow_pause_ns: int = field(default=SLOW_PAUSE_NS, init=False)
    _reported_term: int = field(default=0, init=False)

    def poll(self, now_ns: int, *, is_serving: bool) -> None:
        """Hand over the lead if logic lags here and not elsewhere. Call this after each poll of
        `lag`."""
        raft, lag, commits = self.raft, self.lag, self._commits
        commits.append((now_ns, raft.commit))
        while len(commits) > 1 and commits[1][0] <= now_ns - self.stuck_ns:
            commits.popleft()
        waited_ns = lag.stalled_ns if is_serving else lag.lag_ns
        is_stuck = waited_ns >= self.stuck_ns
        is_behind = is_stuck or lag.lag_ns >= SLOW_FACTOR * self.stuck_ns
        leads = raft.role is Role.LEADER
        if not is_behind:
            self._was_behind = False
        elif not leads:
            self._was_behind = True
        caught_up = self._caught_up(now_ns) if leads and is_behind else None
        if not caught_up:
            self._overtaken_ns = None
            return
        if self._overtaken_ns is None:
            self._overtaken_ns = now_ns
        if now_ns < self._retry_ns:
            return
        fell_behind_as_leader = not self._was_behind
        if fell_behind_as_leader and now_ns - self._overtaken_ns < GRACE_NS:
            return
        if fell_behind_as_leader and not is_stuck:  # Logic is only slow, so the pause applies.
            if now_ns < self._slow_retry_ns:
                return
            self._slow_retry_ns = now_ns + self._slow_pause_ns
            self._slow_pause_ns = min(2 * self._slow_pause_ns, SLOW_PAUSE_NS_MAX)
        self._hand_over(caught_up, now_ns)

    def fit(self, election_ns: int) -> None:
        """Follow a change of the election timeout."""
        self.stuck_ns = max(STUCK_NS, STUCK_TIMEOUTS * election_ns)

    @property
    def lagging(self) -> frozenset[int]:
        """The followers that lag too, and would only hand leadership back to this leader. They
        have not applied what was committed `stuck_ns` ago."""
        commit = self._commits[0][1] if self._commits else 0
        return frozenset(id for id, applied in self.applied.items() if applied < commit)

    def successor(self) -> int:
        """Return the voter that should lead next: a lagging one only if no other responds. 0 if
        none."""
        raft = self.raft
        target = raft.best_transfer_target(self.lagging)
        is_heard = target and raft.progress[target].is_heard(raft.config.election_ticks)
        return target if is_heard else raft.best_transfer_target()

    def _caught_up(self, now_ns: int) -> frozenset[int]:
        """Return the responsive followers that have applied what was committed CAUGHT_UP_NS ago."""
        raft = self.raft
        earlier = [commit for at_ns, commit in self._commits if at_ns <= now_ns - CAUGHT_UP_NS]
        needed_index = earlier[-1] if earlier else raft.commit
        return frozenset(
            id
            for id, progress in raft.progress.items()
            if self.applied.get(id, 0) >= needed_index
            and progress.is_heard(raft.config.election_ticks)
        )

    def _hand_over(self, caught_up: frozenset[int], now_ns: int) -> None:
        raft = self.raft
        excluded = raft.membership.voters - caught_up
        target = raft.best_transfer_target(excluded)
        if not target or not raft.transfer(target):
            return
        self._retry_ns = now_ns + RETRY_NS
        if self._reported_term != raft.term:
            self._reported_term = raft.term
            behind = f"This replica's logic is {duration(self.lag.lag_ns)} behind"
            self.report({"warning": f"{behind}: replica {target} takes over as the leader."})
