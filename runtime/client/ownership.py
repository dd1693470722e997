"""Which process a client's session belongs to, and who may know its id.

Only one process may number a session's requests, so a forked child leaves the session that it has
inherited before it uses or reports it. Forks are noticed by the process id, since a server that
forks in C may skip Python's hooks.
"""

import os
from collections.abc import Callable

from attrs import define, field

from .transport.turns import Turns


@define(eq=False)
class Ownership:
    """The process that owns a client's session. Any thread may use this object."""

    is_id_known: bool = False
    """Whether the program has read `session_id`, so that another process may resume the session."""
    _process: int = field(factory=os.getpid)
    _locks: dict[int, Turns] = field(factory=dict[int, Turns])
    """A lock for each process id, since a thread of the parent may have held its lock during the
    fork."""

    @property
    def lock(self) -> Turns:
        """The lock that is held while the client replaces its session's id of its own accord.
        Nothing may wait while holding it."""
        return self._locks.setdefault(os.getpid(), Turns())

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child that still has its parent's session."""
        return self._process != os.getpid()

    def reveal_id(self) -> None:
        """Record that the program is about to read the session's id. Call this first, since another
        thread may be drawing a new id."""
        if not self.is_id_known:
            self.lock.run(lambda: setattr(self, "is_id_known", True))

    def take_over(self, leave_parent: Callable[[], None]) -> None:
        """Call `leave_parent`, unless another thread of this child was first."""

        def once() -> None:
            if self.is_inherited:
                leave_parent()
                self.is_id_known = False
                # This comes last, so that an interrupted change is repeated.
                self._process = os.getpid()

        self.lock.run(once)
