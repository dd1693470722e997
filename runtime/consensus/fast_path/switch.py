"""Decides whether the loop runs in C or in Python. Only one of them owns the state at a time.

The loop is that of the consensus process (../process.py), and its part in C is the *fast path*. A
*run* is one stay in C.

In a stable term, consensus handles a batch with arithmetic alone. C does this for many iterations,
including the waits and uneventful ticks (leader_loop.h, follower_loop.h). It leaves everything else
untouched: other message kinds, a full ring, housekeeping (five times a second) and elections.
Python then takes the state back for the next iteration. C is used because a freshly woken Python
process has cold caches, so the latency of a single command depends mostly on how many Python
functions it passes through.

`enter` and `leave` in leader.py and follower.py follow two rules: `enter` succeeds only if nothing
unusual is in progress, and `leave` restores exactly the state that Python would have reached. The
tests feed the same input to two replicas, one without C, and compare every byte and field.

If C keeps returning after an iteration or two (for example, because a peer always lags), Python
continues alone for a while, since copying the state would cost more than C saves.

`leftfold run --no-fast-path` runs everything in Python, which helps to isolate a fault.
"""

from attrs import define, field

from ....shm import Waiter
from ..process import Consensus
from .follower import FollowerLoop
from .leader import LeaderLoop

SHORT_RUN_ITERATIONS = 4
"""A run in C of fewer iterations than this does not pay for copying the state."""
SKIPPED_MAX = 31
"""The maximum number of consecutive chances to enter C that Python may skip."""


@define(eq=False)
class FastPath:
    """Runs the common case in C, between iterations in Python."""

    consensus: Consensus
    bell: Waiter
    spin_ns: int
    skipped_max: int = SKIPPED_MAX
    leader_loop: LeaderLoop = field(init=False)
    follower_loop: FollowerLoop = field(init=False)
    _backoff: int = field(default=0, init=False)
    """How many chances to enter C are skipped after a short run; grows with each one."""
    _skips_left: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.leader_loop = LeaderLoop(self.consensus, self.bell)
        self.follower_loop = FollowerLoop(self.consensus, self.bell)

    def run(self) -> bool:
        """Run the loop in C for as long as possible. Returns False if C could not be entered."""
        loop = self.enter()
        if loop is None:
            return False
        loop.run(self.consensus.python_due_ns, self.spin_ns)
        self.leave(loop)
        return True

    def enter(self) -> LeaderLoop | FollowerLoop | None:
        """Hand the state to the loop for this replica's role, if that is possible and pays."""
        consensus = self.consensus
        # `consensus.skips` has nothing to do with `_skips_left`. It notices when the logic process
        # hangs in a command, which an operator may then ask Python to skip.
        if self._skips_left or not consensus.config.fast_path or consensus.skips.is_stalled:
            self._skips_left = max(0, self._skips_left - 1)
            return None
        loop = self.leader_loop if consensus.lifecycle.leader else self.follower_loop
        if not loop.enter():
            return None
        self.bell.watch(consensus.rings.watched_serving)
        return loop

    def leave(self, loop: LeaderLoop | FollowerLoop) -> None:
        """Take the state back after a run."""
        consensus = self.consensus
        loop.leave()
        # A run that housekeeping has cut short is no sign that C does not pay.
        housekeeping_is_due = consensus.clock.monotonic_ns() >= consensus.next_housekeeping_ns
        if loop.iterations < SHORT_RUN_ITERATIONS and not housekeeping_is_due:
            self._backoff = min(2 * self._backoff + 1, self.skipped_max)
        else:
            self._backoff = 0
        self._skips_left = self._backoff
