"""Finds how fresh a mirror's copy of the state is: the latest moment up to which it lacks no
change.

The copy is always complete up to the time of its last entry. On an idle cluster that time grows old
although nothing is missing. So the present counts instead, but only while the replica is *in
touch*: it demonstrably runs, has a leader, and keeps up with it.
"""

import time
from pathlib import Path

from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.replica.config import NS_PER_S
from ...runtime.replica.topology import CONSENSUS
from ...runtime.supervisor.status_record import read_status
from ..replicas.health import health_while_running
from ..replicas.status_file import read_process

YIELD_AFTER_S = 5.0
"""How long a replica may be out of touch before its mirror lets a standby take over. An election is
shorter."""


@define(eq=False)
class Freshness:
    """Tracks whether a replica is in touch. Call `observe` before each reading of the log."""

    directory: Path
    _observed_s: float = field(default=0.0, init=False)
    """The monotonic time of the last call of `observe`."""
    _in_touch_s: float = field(factory=time.monotonic, init=False)
    """The monotonic time at which the replica was last in touch."""
    _trouble: str = field(default="", init=False)
    """Why the replica was out of touch at the last observation; empty if it was in touch."""
    _activity: object = field(default=None, init=False)
    """Counters of the consensus process, as last observed. They keep changing while it runs."""
    _time_ns: int = field(default=0, init=False)
    """The argument of the last call of `complete_at_s`."""

    def observe(self) -> None:
        """Note whether the replica is in touch with its cluster now."""
        self._observed_s = time.monotonic()
        self._trouble = self._find_trouble()
        if not self._trouble:
            self._in_touch_s = self._observed_s

    @property
    def problem(self) -> str:
        """Why the replica has been out of touch for long; empty if it has not."""
        if self._observed_s - self._in_touch_s < YIELD_AFTER_S:
            return ""
        return f"The replica in {self.directory} is not serving: {self._trouble}."

    def complete_at_s(self, time_ns: int) -> float:
        """Return the moment, on the monotonic clock, up to which the entries are complete, given
        the time of the last entry that was read."""
        is_idle = time_ns == self._time_ns
        self._time_ns = time_ns
        if is_idle and not self._trouble:
            return self._observed_s
        # Use the last entry's time even while entries keep arriving, since a slow follower's
        # entries are already old when they arrive.
        # The entry's time is on the wall clock, so go back by its age on the monotonic clock.
        return time.monotonic() - max(0.0, time.time() - time_ns / NS_PER_S)

    def _find_trouble(self) -> str:
        consensus = read_process(self.directory, CONSENSUS)
        if consensus is None:
            return "it has not started"
        # The consensus process wakes up for its timers even when idle, and its "doorbell" counters
        # count that. Unlike a process id, this activity is visible from another container, and
        # tells a frozen replica from a running one.
        before = self._activity
        self._activity = consensus.words.get("doorbell"), consensus.counters.get("commit_index")
        if before in (None, self._activity):
            return "it is stopped or frozen"
        try:
            health = health_while_running(self.directory, read_status(self.directory))
        except OperatorError as error:
            return str(error)
        if not health.is_serving:
            return health.description
        is_behind = health.declines_entries or consensus.counters.get("snapshot_incoming_bytes")
        return "it is not keeping up with its leader" if is_behind else ""
