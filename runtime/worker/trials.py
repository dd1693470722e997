"""Decides when a worker runs an effect alone, because it may be what kills workers. No I/O.

The cluster names such *suspects*: effects whose last two leases ended without a word from their
workers. A worker runs one at a time, so two never take each other down. It also lets its other attempts
end first, and starts no new ones meanwhile, but each for at most PATIENCE_S. After a trial, other
effects get as much time as it took. They also go first when a worker starts.
"""

from collections.abc import Sequence

from attrs import define, field

PATIENCE_S = 10.0


@define(eq=False)
class Trials:
    """Times are those of a monotonic clock."""

    running: str = field(default="", init=False)
    """The key of the suspect that is running."""
    _began_s: float | None = field(default=None, init=False)
    """When the worker stopped taking other effects."""
    _alone_until_s: float = field(default=0.0, init=False)
    _others_until_s: float = field(default=0.0, init=False)

    def let_others_go_first(self, now_s: float) -> None:
        """The worker is starting. If it began with a trial that kills it, no other effect would ever
        run, however often it was restarted."""
        self._others_until_s = now_s + PATIENCE_S

    def choose(self, suspects: Sequence[str], has_others: bool, busy: int, now_s: float) -> str:
        """The suspect to start now, if any. `has_others`: whether other effects are ready. `busy`:
        how many attempts are running."""
        if self.running:
            return ""
        if not suspects or (has_others and now_s < self._others_until_s):
            self._began_s = None
            return ""
        self._began_s = now_s if self._began_s is None else self._began_s
        if busy and now_s < self._began_s + PATIENCE_S:
            return ""
        self.running, self._alone_until_s = suspects[0], now_s + PATIENCE_S
        return self.running

    def holds_back_others(self, now_s: float) -> bool:
        """Whether no other effect may start now."""
        return now_s < self._alone_until_s if self.running else self._began_s is not None

    def end(self, key: str, now_s: float) -> None:
        """An attempt has ended, or has outlived its lease."""
        if key == self.running and self._began_s is not None:
            self._others_until_s = now_s + min(now_s - self._began_s, 2 * PATIENCE_S)
            self.running, self._began_s = "", None
