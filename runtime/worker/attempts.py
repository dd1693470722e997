"""What a worker keeps of each attempt, from its lease until its task ends. No I/O.

    calling ──the lease ends──► overdue ──HUNG_LEASES──► hung
       │                           │                      │
       └───────────────────────────┴──the function ends───┴──► reporting

An effect that may have killed its workers is tried in a second process (trials.py). Such an attempt
is *delegated* throughout, since that process keeps its own record.
"""

import asyncio
from enum import Enum, auto

from attrs import define, field

from ...actors.effect import Attempt
from ...actors.machine_state.pending_effects import PendingEffect
from .held_leases import HeldLease
from .slots import Slot


class AttemptPhase(Enum):
    """How far an attempt has come. An *attempt* is one call of an effect's function, and its
    *lease* is the time for which the cluster reserves the effect for this worker."""

    CALLING = auto()
    """The attempt's function runs, within the lease."""
    OVERDUE = auto()
    """The function has outlived the lease. The attempt counts as failed, but its result is still used."""
    HUNG = auto()
    """The function has run so long that it no longer counts toward the worker's concurrency (it has
    lost its *slot*). A worker that stops does not wait for it (hung_calls.py)."""
    REPORTING = auto()
    """The function has ended, and the cluster has yet to confirm the report."""
    DELEGATED = auto()
    """The second process makes the attempt, while this one keeps a slot and the lease."""


WITH_SLOT = (AttemptPhase.CALLING, AttemptPhase.OVERDUE, AttemptPhase.DELEGATED)
IN_FUNCTION = (AttemptPhase.CALLING, AttemptPhase.OVERDUE, AttemptPhase.HUNG)


@define(eq=False, kw_only=True)
class LeasedAttempt(Attempt):
    """One attempt. Its function sees only the fields of `Attempt`."""

    lease: HeldLease
    slot: Slot
    phase: AttemptPhase
    task: asyncio.Task[None] = field(init=False)
    """Calls the function, and then reports."""
    awaited: object = field(default=None, init=False)
    """The coroutine of an async function, while it runs."""
    follower: asyncio.Task[None] | None = field(default=None, init=False)
    """The task that takes an overdue attempt through its further phases. It is None if the attempt
    has never been overdue."""

    @property
    def pending(self) -> PendingEffect:
        """The attempt's effect, as it was leased."""
        return self.lease.effect
