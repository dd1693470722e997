"""Whether the index is behind a running replica, judged without the indexer's help.

The console shows a log from an *index*, which a separate process, the indexer, builds by replaying
it. The indexer knows the log only as it last read it, and one slow handler can keep it from reading
or reporting for long. So the server notes what the replica has acknowledged, and compares.
"""

import time
from pathlib import Path

from attrs import define, field

from ...runtime.replica.acknowledged import Acknowledged
from ..replicas.admin_client import is_running

GRACE_S = 1.0
"""How long an entry may be missing before the index counts as behind. An indexer that keeps up
needs half of this time.
"""
AHEAD_MAX = 1 << 30
"""The most entries that the replica is assumed to be ahead. It stores only the low 32 bits of the
acknowledged index, and this bound decides the rest.
"""


@define(eq=False)
class IndexLag:
    """Compares the index with what the replica has acknowledged. `sample` runs on the main thread,
    and `last_entry` on any.
    """

    directory: Path
    _due: Acknowledged = field(factory=Acknowledged, init=False)
    """What the replica had acknowledged at least GRACE_S ago."""
    _newest: Acknowledged = field(factory=Acknowledged, init=False)
    _sampled_s: float = field(default=0.0, init=False)

    def sample(self) -> None:
        """Note what the replica has acknowledged. Call this several times a second. Nothing is due
        from a stopped replica, since the indexer then reads its whole log.
        """
        if (now_s := time.monotonic()) - self._sampled_s < GRACE_S:
            return
        self._sampled_s = now_s
        if is_running(self.directory):
            self._due, self._newest = self._newest, Acknowledged.read(self.directory)
        else:
            self._due = self._newest = Acknowledged()

    def last_entry(self, indexed: int, known: int) -> int:
        """Return the entry that the index has yet to reach, or `indexed` if it is not behind.
        `indexed` is the last entry in the index, and `known` the last that the indexer has seen in
        the log.
        """
        if known == indexed and not self._due.reaches(indexed + 1):
            return indexed
        return max(known, self._newest.index_up_to(indexed + AHEAD_MAX))
