"""Fits the election timeout to the network and the disks, or tells the operator that it does not fit.

Each replica derives its own timeout, unless the operator has set one. The timeouts need not agree:
timing affects only how soon a leader is elected. Clients learn the timeout from the *roster*, the
list of members that the replicas send them (../member_addresses.py).
"""

from collections.abc import Callable
from math import ceil
from statistics import median_low
from typing import Any

from attrs import define, evolve, field

from ....raft import Raft
from ...replica.config import ELECTION_MS, NS_PER_MS, NS_PER_S, ReplicaConfig
from ..network import Network

EXCHANGES_NEEDED = 2
"""How many exchanges must fit into an election timeout. An exchange is a round trip and a sync, and
a transfer of leadership takes two."""
EXCHANGES_ALLOWED = 2 * EXCHANGES_NEEDED
"""How many exchanges a derived timeout allows for, which leaves room for a lost packet."""
STEP_MS = 60
"""The timeout changes in steps, so that jitter rarely sends every client a new roster."""
DERIVED_MS_MAX = 3_000
"""The longest derived timeout. One stalled sync must not put off the next election for long."""
MISFIT_NS = 5 * NS_PER_S
"""A timeout that is too short is reported after this long, since a brief stall looks the same."""
FAILED_TERMS_MAX = 5
"""A warning is due after this many terms without a commit. Split votes alone are very unlikely to
waste so many in a row."""


@define(eq=False)
class ElectionTimeout:
    """The election timeout of this replica. `poll` is called several times a second."""

    raft: Raft
    network: Network
    config: ReplicaConfig
    tick_ns: int
    report: Callable[[dict[str, Any]], None]
    current_ms: int = field(init=False)
    _fitted_ns: int = field(default=0, init=False)
    """When the timeout was last long enough."""
    _is_misfit_reported: bool = field(default=False, init=False)
    _commit: int = field(default=0, init=False)
    _failed_terms: set[int] = field(factory=set[int], init=False)
    """The terms that this replica has seen since the commit index became `_commit`."""

    def __attrs_post_init__(self) -> None:
        self.current_ms = self.config.first_election_ms

    @property
    def is_derived(self) -> bool:
        """Whether the operator has left the timeout to the replica."""
        return not self.config.election_ms

    def poll(self, now_ns: int) -> None:
        """Follow the measurements, and warn if the timeout is too short for them."""
        if self.is_derived:
            derived_ms = min(self._fitting_ms(), DERIVED_MS_MAX)
            self._set(max(self.config.first_election_ms, derived_ms))
        self._check_fit(now_ns)
        self._check_elections()

    def _set(self, timeout_ms: int) -> None:
        if timeout_ms != self.current_ms:
            self.current_ms = timeout_ms
            ticks = timeout_ms * NS_PER_MS // self.tick_ns
            self.raft.retune(evolve(self.raft.config, election_ticks=ticks))

    def _round_trip_ms(self) -> float:
        """Return the round trip to the farthest voter, which is needed as soon as a nearer one
        fails."""
        voters = self.raft.membership.electors
        return max(map(self.network.round_trip_ns, voters), default=0) / NS_PER_MS

    def _sync_ms(self) -> float:
        """Return the time of a sync: the voters' median, or the longest while there is no leader.

        An election may have to wait for the slowest disk. But while there is a leader, that disk
        must not lengthen the timeout, since the failure to be noticed may be that very disk's.
        """
        syncs_ns = [self.network.sync_ns(id) for id in self.raft.membership.electors] or [0]
        sync_ns = median_low(syncs_ns) if self.raft.leader_id else max(syncs_ns)
        return sync_ns / NS_PER_MS

    def _exchange_ms(self) -> float:
        return self._round_trip_ms() + self._sync_ms()

    def _fitting_ms(self) -> int:
        steps = ceil(EXCHANGES_ALLOWED * self._exchange_ms() / STEP_MS)
        return max(ELECTION_MS, steps * STEP_MS)

    def _check_fit(self, now_ns: int) -> None:
        """Warn once if the timeout has been too short for MISFIT_NS, counted from the first poll at
        the earliest."""
        fits = self.current_ms >= EXCHANGES_NEEDED * self._exchange_ms()
        if fits or not self._fitted_ns:
            self._fitted_ns = now_ns
            self._is_misfit_reported = False
        elif now_ns - self._fitted_ns >= MISFIT_NS and not self._is_misfit_reported:
            self._is_misfit_reported = True
            self._warn(f"The election timeout of {self.current_ms} ms is too short.")

    def _check_elections(self) -> None:
        """Warn once if term after term passes without a commit."""
        if self.raft.commit != self._commit:
            self._commit = self.raft.commit
            self._failed_terms.clear()
        if len(self._failed_terms) > FAILED_TERMS_MAX:
            return  # These failed elections have already been reported.
        self._failed_terms.add(self.raft.term)
        if len(self._failed_terms) > FAILED_TERMS_MAX:
            self._warn(f"Elections keep failing with a timeout of {self.current_ms} ms.")

    def _warn(self, problem: str) -> None:
        measured = (
            f"A round trip to the farthest voter takes {self._round_trip_ms():.0f} ms, "
            f"and a sync {self._sync_ms():.0f} ms."
        )
        advised_ms = max(self._fitting_ms(), 2 * self.current_ms)
        remedy = f"Restart each replica with --election-ms {advised_ms}"
        if not self.is_derived:
            remedy += ", or with --election-ms 0 to let it choose"
        self.report({"warning": f"{problem} {measured} {remedy}."})
