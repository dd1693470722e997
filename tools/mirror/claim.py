"""Decides which of several mirrors writes. It only saves work: writer.py is right with any number.

Each replica may have a mirror beside it, and all of them would write the same PostgreSQL tables.
With a direct connection, the writer holds an advisory lock, which is released if that mirror dies.
PostgreSQL also ends the session of a mirror that is frozen or cut off, after a minute. Behind a
connection pooler, no lock outlasts a transaction, so a mirror stands by for as long as it sees
another one write.
"""

import time

from attrs import define, field

from .session import Session
from .writer import Position

SILENCE_S = 10.0
"""How long the tables must go unwritten before a mirror behind a pooler takes over. The mirror that
writes does so twice a second, even while the cluster is idle.
"""


@define(eq=False)
class Claim:
    """A session's claim to be the mirror's only writer."""

    session: Session
    _has_lock: bool = field(default=False, init=False)
    _batch: str | None = field(default=None, init=False)
    _batch_seen_s: float = field(default=0.0, init=False)

    def take(self, position: Position | None, *, may_skip_wait: bool) -> bool:
        """Return whether this mirror should write now. `position` describes the last batch in the
        tables.

        Behind a pooler, a mirror normally waits until no new batch has appeared for SILENCE_S.
        `may_skip_wait` is for a mirror that has written the last batch itself, or will write only
        once.
        """
        if not self.session.is_pooled:
            self._has_lock = self._has_lock or self.session.try_lock()
            return self._has_lock
        if position is None or position.problem or may_skip_wait:
            return True
        if position.batch != self._batch:
            self._batch, self._batch_seen_s = position.batch, time.monotonic()
        return time.monotonic() - self._batch_seen_s >= SILENCE_S

    def release(self) -> None:
        """Let another mirror take over."""
        if self._has_lock:
            self._has_lock = False
            self.session.unlock()
