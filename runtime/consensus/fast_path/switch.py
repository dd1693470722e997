"""Decides whether the next turns run in C or in Python. Only one of them has the state at a time.

While nothing changes in a term, consensus handles a batch by arithmetic alone. C does this for many
turns, including the waits and the quiet ticks: leader_turns.h is for a leader, follower_turns.h for
a follower. C leaves everything else untouched: a message of another kind, a ring without room,
housekeeping (five times a second), elections. Then Python takes the state back and does the next
turn. A Python process that was woken finds its caches cold, so the cost of a single command depends
above all on how many Python functions it passes.

`enter` and `leave` in leader.py and follower.py have two rules: `enter` succeeds only if nothing
unusual is going on, and `leave` restores exactly the state that Python's own turns would have
reached. The tests send two replicas the same input, one of them without C, and compare every byte
and every field.

If C returns again and again after a turn or two (for commands mixed with queries, or a peer that is
always behind), Python continues alone for a while: copying the state would cost more than C saves.

`leftfold run --no-fast-path` leaves every turn to Python, which helps to locate a fault.
"""

from attrs import define, field

from ....shm import Waiter
from ..process import Consensus
from .follower import FollowerTurns
from .leader import LeaderTurns

SHORT_TURNS = 4
"""A run in C of fewer turns than this saves less than copying the state costs."""
PASSED_MAX = 31
"""How many occasions in a row Python may pass over at most."""


@define(eq=False)
class FastPath:
    """Runs ordinary turns in C, between two turns in Python."""

    consensus: Consensus
    bell: Waiter
    spin_ns: int
    passed_max: int = PASSED_MAX
    leader_turns: LeaderTurns = field(init=False)
    follower_turns: FollowerTurns = field(init=False)
    _passed: int = field(default=0, init=False)
    """How many occasions to use C are passed over after a short run; more after each further short
    one."""
    _passing: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.leader_turns = LeaderTurns(self.consensus, self.bell)
        self.follower_turns = FollowerTurns(self.consensus, self.bell)

    def run(self) -> bool:
        """Run turns and waits in C for as long as the turns are ordinary. Returns False if Python
        must do the next turn."""
        consensus = self.consensus
        if self._passing or not consensus.config.fast_path or consensus.skips.is_stalled:
            self._passing = max(0, self._passing - 1)
            return False
        turns = self.leader_turns if consensus.leader else self.follower_turns
        if not turns.enter():
            return False
        self.bell.watch(consensus.watched_serving)
        turns.run(consensus.next_housekeeping_ns, self.spin_ns)
        turns.leave()
        due = consensus.clock.monotonic_ns() >= consensus.next_housekeeping_ns
        short = turns.turned < SHORT_TURNS and not due
        self._passed = min(2 * self._passed + 1, self.passed_max) if short else 0
        self._passing = self._passed
        return True
