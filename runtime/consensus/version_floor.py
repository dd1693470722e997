"""Keeps a leader from serving under a cluster version older than OLDEST_LIVE, the *floor*.

A cluster version selects the rules by which entries are applied. Versions below the floor are
supported only for replaying old logs.

Guarantee: until the logic process reports a version at or above the floor, the leader admits no
request, and proposes no entry for timers or jobs. Operators' requests are still answered.

Normally the entry that starts a term reaches the floor at once, since it activates the *offered*
build, the version of the app that the voters were started with (upgrades.py). If the voters offer
different builds, or theirs is refused or withdrawn, the leader logs the active build again, with
its version raised to the floor. If the log names no build, as in a new cluster, there is nothing to
log until the voters agree.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, evolve, field

from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.rules import OLDEST_LIVE
from .upgrades import Upgrades


@define(eq=False)
class VersionFloor:
    """Whether the active cluster version may serve, and how to reach one that may."""

    upgrades: Upgrades
    report: Callable[[dict[str, Any]], None]
    version: int = field(default=OLDEST_LIVE, kw_only=True)
    obstacle: str = field(default="", init=False)
    """Why this leader cannot reach the floor; empty if it has, or may still."""
    _outdated: BuildRecord | None = field(default=None, init=False)
    """The active build, while its version is below the floor."""
    _tried: BuildRecord | None = field(default=None, init=False)
    """The build whose version this term has already tried to raise."""
    _parts: bytes = field(default=b"", init=False)
    """The parts of the active build's record that have arrived so far."""

    @property
    def is_reached(self) -> bool:
        """Whether requests may be admitted."""
        return self.upgrades.active.rules >= self.version

    def take_part(self, part: bytes, *, is_last: bool) -> None:
        """Take a part of the active build's record from logic."""
        self._parts += part
        if is_last:
            self._outdated = BuildRecord.read(self._parts)
            self._parts = b""

    def term_started(self) -> None:
        """Allow another attempt, since an earlier one may have been lost with its term."""
        self._tried = None

    def next_attempt(self) -> bytes | None:
        """Return the body of an UPGRADE entry that keeps the active build and raises its version,
        or None.

        Each build is tried once per term. The caller has checked that no other build is taking
        effect.
        """
        if self.is_reached or self._outdated in (None, self._tried):
            return None
        assert self._outdated is not None
        self._tried = self._outdated
        return self.upgrades.entry_for(evolve(self._outdated, rules=self.version))

    def watch(self, *, is_stuck: bool) -> None:
        """Tell the operator why a leader that has nothing left to propose does not serve."""
        obstacle = self._describe_obstacle() if is_stuck and not self.is_reached else ""
        if obstacle and obstacle != self.obstacle:
            self.report({"warning": obstacle})
        self.obstacle = obstacle

    def _describe_obstacle(self) -> str:
        active = self.upgrades.active
        if not active.names:
            return (
                "The cluster serves no requests until all voters are started with the same build "
                f"of the app: {self.upgrades.differences()}."
            )
        return (
            f"The cluster serves no requests, since its build cannot move from cluster version "
            f"{active.rules} to {self.version}: {active.refusal.removesuffix('.')}. The state is "
            "unchanged. Start all replicas with corrected code."
        )
