"""The events reported to a replica's observer: the steps of the algorithm, in order.

    MESSAGE     a peer's message, before it is handled
    DURABLE     the disk has confirmed writes; before anything that waited for them is sent
    APPEND      entries `first` … last were added to the log
    TRUNCATE    entries from `first` on were removed from it
    COMMIT      the commit index has advanced
    ROLE        the role, term or vote has changed
    MEMBERSHIP  the active configuration has changed: appended, rolled back, or from a snapshot
    RESTORE     the log now starts after a received snapshot

Enough to check a trace of real replicas against a specification of Raft. A replica without an
observer pays one comparison for each.
"""

from enum import Enum
from typing import Protocol

from attrs import frozen

from .membership import Membership
from .messages import Message
from .role import Role


class EventKind(Enum):
    """The kind of step; see the module docstring."""

    MESSAGE = "message"
    DURABLE = "durable"
    APPEND = "append"
    TRUNCATE = "truncate"
    COMMIT = "commit"
    ROLE = "role"
    MEMBERSHIP = "membership"
    RESTORE = "restore"


@frozen(kw_only=True)
class Observation:
    """One step, and the replica's state just after it (before it, for MESSAGE)."""

    # `commit`, `last` and `durable` are log indexes. `message` is set for MESSAGE, and `first` for
    # APPEND and TRUNCATE.
    what: EventKind
    id: int
    term: int
    voted_for: int
    role: Role
    commit: int
    last: int
    durable: int
    membership: Membership
    message: Message | None = None
    first: int = 0


class Observer(Protocol):
    """Receives each step synchronously. It must not call back into the replica."""

    def observed(self, observation: Observation) -> None:
        """Receive one step that has just happened."""
        ...
