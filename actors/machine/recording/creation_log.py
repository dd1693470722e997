"""How many actors the handlers of recent commands have created, for the quotas of web servers.

A web server sees only the actor that a command addresses, so the others are recorded here, by caller.
So are deletions, since a web server remembers which actors exist.
This is not replicated state, but every replica records it, so a failover loses nothing.
"""

from bisect import bisect_right
from collections import Counter, deque
from itertools import islice

from attrs import define, field

from ...system_messages.web_requests import Creations, actor_hash

RECORDS_MAX = 16_384
REPORTED_MAX = 128
"""Pairs of a caller and a command in one answer, which has to fit into a frame."""
DELETIONS_MAX = 2_048
"""They have to fit into the same answer."""


@define
class Record:
    """The actors that one command has created."""

    position: tuple[int, int]
    caller: str
    message_id: int
    count: int


@define(eq=False)
class CreationLog:
    """The most recent records, in log order."""

    _records: deque[Record] = field(factory=lambda: deque(maxlen=RECORDS_MAX), init=False)
    deletions: deque[tuple[int, tuple[int, bytes]]] = field(
        factory=lambda: deque(maxlen=DELETIONS_MAX), init=False
    )
    """Each is a log index, and an actor's type and key. The committer appends them."""

    @property
    def last_index(self) -> int:
        """The log index of the newest record or deletion, or 0."""
        created_index = self._records[-1].position[0] if self._records else 0
        deleted_index = self.deletions[-1][0] if self.deletions else 0
        return max(created_index, deleted_index)

    def add(self, position: tuple[int, int], caller: str, message_id: int) -> None:
        """Count an actor that the running command has created."""
        if self._records and self._records[-1].position == position:
            self._records[-1].count += 1
        else:
            self._records.append(Record(position, caller, message_id, 1))

    def undo(self) -> None:
        """Roll back the last `add`."""
        self._records[-1].count -= 1
        if not self._records[-1].count:
            self._records.pop()

    def after(self, position: tuple[int, int]) -> Creations:
        """The totals of the records after a position, as many as fit into one answer."""
        first = bisect_right(self._records, position, key=lambda record: record.position)
        deleted = self._deleted_after(position[0])
        more_after = None
        counts = Counter[tuple[str, int]]()
        for record in islice(self._records, first, None):
            if len(counts) == REPORTED_MAX:
                more_after = position
                break
            counts[record.caller, record.message_id] += record.count
            position = record.position
        return Creations([(*name, count) for name, count in counts.items()], more_after, deleted)

    def _deleted_after(self, index: int) -> tuple[int, ...] | None:
        deleted = [actor for at, actor in self.deletions if at > index]
        if len(deleted) >= DELETIONS_MAX:
            return None
        return tuple(actor_hash(*actor) for actor in deleted)
