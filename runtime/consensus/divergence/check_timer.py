"""Tells a leader when the digests that are missing for a CHECK entry are overdue.

At a CHECK entry, every replica computes a digest (a checksum) of its state. The larger the state,
the longer that takes, and a replica skips every further CHECK that it applies in the meantime. A
fixed timeout would therefore repeat the entry while some replicas are still busy, and they might
never all digest the same entry. So the timer starts when the leader's own digest has ended, and
runs for a multiple of the time that this took. Each repetition doubles the wait, in case a follower
is much slower.
"""

from attrs import define, field

PATIENCE_NS_MIN = 3_000_000_000
PATIENCE_FACTOR = 2


@define(eq=False)
class CheckTimer:
    """Times the wait for the digests of a CHECK entry."""

    repetitions: int = field(default=0, init=False)
    """How many CHECK entries this leader has repeated since its last scheduled one."""
    took_ns: int = field(default=0, init=False)
    """How long the leader waited for its last digest."""
    _began_ns: int | None = field(default=None, init=False)
    """When the leader began to wait for its own digest, or None if it is not waiting."""
    _due_ns: int = field(default=0, init=False)

    @property
    def is_running(self) -> bool:
        """Whether the leader is waiting for its own digest."""
        return self._began_ns is not None

    def began(self, now_ns: int) -> None:
        """Record that the leader has proposed a CHECK."""
        if self._began_ns is None:
            self._began_ns = now_ns

    def ended(self, now_ns: int) -> None:
        """Start the timer, because the leader's child process has finished a digest or has failed.
        The digest may be for this CHECK or for an earlier one."""
        self.took_ns = 0 if self._began_ns is None else now_ns - self._began_ns
        patience_ns = max(PATIENCE_NS_MIN, PATIENCE_FACTOR * self.took_ns)
        self._began_ns, self._due_ns = None, now_ns + (patience_ns << self.repetitions)

    def has_expired(self, now_ns: int) -> bool:
        """Return whether all replicas have had time for the last CHECK."""
        return self._began_ns is None and now_ns >= self._due_ns
