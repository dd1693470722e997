"""Leaves a follower time to catch up while the leader is overloaded. No I/O.

A follower that is as fast as a saturated leader never draws level, so after a restart it could
neither take over nor finish a release. While a follower lags, the leader gives commands only the
fraction SHARE of its time. The time that this leaves free is the *headroom*. Queries may use the
rest, since followers do not run them.

Headroom is rationed (RATION_NS), so a follower that is simply too slow costs only a few percent of
the throughput in the long run.
"""

from collections import deque
from collections.abc import Mapping

from attrs import define, field

from ....raft import Raft
from ...replica.config import NS_PER_MS, NS_PER_S

SHARE = 0.75
LAGGING_NS = 1_200 * NS_PER_MS
LEVEL_NS = 600 * NS_PER_MS
"""Headroom begins when a follower lacks what was committed LAGGING_NS ago. It ends once the
follower has what was committed LEVEL_NS ago."""
RATION_NS = 300 * NS_PER_S
"""The longest time for which headroom is given at a stretch. Catching up takes about five times the
downtime, and a release restarts each replica in turn."""
REFILL_RATE = 0.1
"""The ration grows back at this rate."""
BURST_NS = 50 * NS_PER_MS
"""The size of the token bucket: how much unused time commands may save up."""


@define(eq=False)
class Headroom:
    """A token bucket for commands, which applies only while a follower needs it."""

    raft: Raft
    applied: Mapping[int, int]
    """The last entry that each follower is known to have applied. A follower that is still
    replaying its log is missing here."""
    is_given: bool = field(default=False, init=False)
    _commits: deque[tuple[int, int]] = field(factory=deque[tuple[int, int]], init=False)
    """Recent samples of (time, commit index), as far back as is needed."""
    _ration_ns: int = field(default=RATION_NS, init=False)
    _free_from_ns: int = field(default=0, init=False)
    """When the commands admitted so far will have had their share of time."""

    def poll(self, now_ns: int, commit_ns: int, *, is_overloaded: bool) -> None:
        """Decide whether a lagging follower gets headroom. Call this several times a second.

        What the leader knows about a follower is `commit_ns` old.
        """
        commits = self._commits
        # The ration shrinks while headroom is given, and otherwise grows back.
        step_ns = now_ns - commits[-1][0] if commits else 0
        change_ns = -step_ns if self.is_given else round(REFILL_RATE * step_ns)
        self._ration_ns = min(self._ration_ns + change_ns, RATION_NS)
        commits.append((now_ns, self.raft.commit))
        # Drop old samples, but keep one that is old enough for the longest lag.
        while len(commits) > 1 and commits[1][0] <= now_ns - commit_ns - LAGGING_NS:
            commits.popleft()
        # Once headroom is given, the follower must come closer than LAGGING_NS to end it.
        lag_ns = commit_ns + (LEVEL_NS if self.is_given else LAGGING_NS)
        self.is_given = is_overloaded and self._ration_ns > 0 and self._is_behind(now_ns - lag_ns)

    def _is_behind(self, then_ns: int) -> bool:
        """Return whether a responsive follower has yet to apply what was committed at `then_ns`."""
        commit = max((commit for at_ns, commit in self._commits if at_ns <= then_ns), default=0)
        return any(
            self.applied.get(id, 0) < commit and progress.is_heard(self.raft.config.election_ticks)
            for id, progress in self.raft.progress.items()
        )

    def limit_ns(self, room_ns: int, now_ns: int) -> int:
        """Return how much of `room_ns`, the room for more work, may be used now."""
        return min(room_ns, now_ns - self._free_from_ns) if self.is_given else room_ns

    def spend(self, commands_ns: int, now_ns: int) -> None:
        """Charge the bucket for admitted commands that will take `commands_ns`."""
        if self.is_given:
            begin_ns = max(self._free_from_ns, now_ns - BURST_NS)
            self._free_from_ns = begin_ns + round(commands_ns / SHARE)
