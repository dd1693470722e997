"""Decides when the states are compared, other than before the leader's regular snapshots.

The replicas' states are compared at a CHECK entry, where each replica computes a digest of its
state. A quiet cluster may go for months without a regular snapshot. So a comparison is also due:

- a day after the last, if any entry was applied since;
- when a replica with another Python or other libraries begins to serve, and again after new entries
  for as long as that lasts. The pauses grow with that time, and with the time that a digest takes;
- when that replica serves with the leader's versions again;
- a minute after a restart, which forgets all of the above.

Followers keep track too, since a rolling restart makes one of them the leader.

A replica's *installation* is its versions of leftfold, Python and the libraries.
"""

from collections.abc import Collection, Mapping

from attrs import define, field

from ...protocol.release import Installation
from ...replica.config import NS_PER_S

DAY_NS = 86_400 * NS_PER_S
AFTER_RESTART_NS = 60 * NS_PER_S
PAUSE_NS_MIN, PAUSE_NS_MAX = NS_PER_S, 600 * NS_PER_S
AGE_SHARE = 4
"""A pause is the time for which the installations have differed, divided by this number, and kept
between PAUSE_NS_MIN and PAUSE_NS_MAX."""
DIGEST_FACTOR = 5
"""A pause is always at least this many times as long as the last digest took."""


@define(eq=False)
class CheckSchedule:
    """When the states were last compared, and which replicas may have drifted apart since."""

    own: Installation = field(factory=Installation)
    linked: Mapping[int, Installation] = field(factory=dict[int, Installation])
    """The installation of each connected peer, by id."""
    has_restarted: bool = False
    """Whether this replica was started with a log, and has proposed no comparison since."""
    _checked_index: int = field(default=0, init=False)
    _checked_ns: int | None = field(default=None, init=False)
    _different: set[int] = field(factory=set[int], init=False)
    """The linked replicas whose installation differs from this one's."""
    _different_since_ns: int = field(default=0, init=False)
    _unchecked: set[int] = field(factory=set[int], init=False)
    """The replicas that have entered or left `_different` since this replica last had them
    compared."""

    def poll(self, now_ns: int) -> None:
        """Look at the installations of the linked replicas."""
        if self._checked_ns is None:
            self._checked_ns = now_ns
        different = {id for id, theirs in self.linked.items() if theirs.differs_from(self.own)}
        if different != self._different:
            self._unchecked |= different ^ self._different
            self._different, self._different_since_ns = different, now_ns

    def is_due(self, now_ns: int, applied: int, serving: Collection[int], digest_ns: int) -> bool:
        """Return whether the leader should propose a CHECK. `serving` are the peers that would take
        part, and `digest_ns` is how long the last digest took."""
        if self._checked_ns is None or not serving:
            return False
        if not self._unchecked.isdisjoint(serving):
            pause_ns = PAUSE_NS_MIN
        elif applied <= self._checked_index:
            return False
        elif self._different:
            age_ns = now_ns - self._different_since_ns
            pause_ns = min(max(PAUSE_NS_MIN, age_ns // AGE_SHARE), PAUSE_NS_MAX)
        else:
            pause_ns = AFTER_RESTART_NS if self.has_restarted else DAY_NS
        return now_ns - self._checked_ns >= max(pause_ns, DIGEST_FACTOR * digest_ns)

    def proposed(self, index: int, now_ns: int, serving: Collection[int]) -> None:
        """Record that this leader has proposed a CHECK, in which the `serving` peers take part."""
        self._unchecked.difference_update(serving)
        self.has_restarted = False
        self.digested(index, now_ns)

    def digested(self, index: int, now_ns: int) -> None:
        """Record that this replica has computed its digest for a CHECK of any leader."""
        self._checked_index, self._checked_ns = max(self._checked_index, index), now_ns
