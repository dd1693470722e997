"""What a restored cluster is: the replacement of its original, or a copy beside it.

Both have the original's pending effects and timers, so only an operator can tell them apart. Until one
does, no effect is offered to a worker. A copy's workers use other idempotency keys, which handlers
never see (runtime/worker/standing.py).

`leftfold restore` appends a `Restored` entry to the log (protocol/time_bodies.py). That entry, and no
cluster version, begins all this, since a backup of any version stays at its version for a while. The
logs of earlier releases have no such entry, so they replay as they did.
"""

from typing import Literal

from attrs import evolve, frozen

Purpose = Literal["replacement", "copy"]


@frozen
class Restore:
    """The latest restore in the log."""

    cluster: str
    """The id of the cluster that it has created, in hex."""
    purpose: Purpose | None
    """What the restored cluster is for, or None until an operator has said so."""
    copy_id: str
    """What makes the keys of its effects differ from production's; empty unless it is a copy. The
    replacement of a copy is a copy too, with the same keys."""

    def with_purpose(self, purpose: Purpose | None) -> Restore:
        """Return this restore with the operator's answer recorded."""
        copy_id = self.cluster if purpose == "copy" else self.copy_id
        return evolve(self, purpose=purpose, copy_id=copy_id)
