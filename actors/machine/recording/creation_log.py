"""How many actors recent commands have created, for the quotas of web servers.

A web server sees only the actor that a command addresses, its *target*, and cannot always tell
beforehand whether that is new. So all creations are recorded here, by caller. Deletions are
recorded too, since a web server remembers which actors exist. This is not replicated state, but
every replica records it, so a failover loses nothing.

There are three queues: `targets` for the new actors that commands were addressed to, `_records` for
the further actors that their handlers have created, and `deletions`. A command's *position* is its
log index and its ordinal within that entry.
"""

from bisect import bisect_right
from collections import Counter, deque
from collections.abc import Iterable
from itertools import islice

from attrs import define, field

from ...system_messages.web_requests import Creations, actor_hash

RECORDS_MAX = 16_384
REPORTED_MAX = 128
"""The most pairs of a caller and a command in one answer, which has to fit into a frame."""
DELETIONS_MAX = 2_048
"""The most deletions in one answer, which they share with the creations."""

Position = tuple[int, int]
Total = tuple[str, int, int]
"""A caller, a message id, and a number of actors."""


@define
class Record:
    """The actors that one command's handlers have created."""

    position: tuple[int, int]
    caller: str
    message_id: int
    count: int


@define(eq=False)
class CreationLog:
    """The most recent records, in log order."""

    _records: deque[Record] = field(factory=lambda: deque(maxlen=RECORDS_MAX), init=False)
    targets: deque[tuple[Position, str, int]] = field(
        factory=lambda: deque(maxlen=RECORDS_MAX), init=False
    )
    """The position, the caller and the message id of each command whose target was new.
    lifetime_calls.c appends them."""
    deletions: deque[tuple[int, tuple[int, bytes]]] = field(
        factory=lambda: deque(maxlen=DELETIONS_MAX), init=False
    )
    """The recent deletions, each a log index with an actor's type and key. The committer appends
    them."""

    @property
    def last_index(self) -> int:
        """The log index of the newest record, target or deletion, or 0."""
        target_index = created_index = deleted_index = 0
        if self.targets:
            (target_index, _), _, _ = self.targets[-1]
        if self._records:
            created_index, _ = self._records[-1].position
        if self.deletions:
            deleted_index, _ = self.deletions[-1]
        return max(target_index, created_index, deleted_index)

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

    def after(self, position: Position, targets_after: Position | None = None) -> Creations:
        """Return the totals of the records after `position`, and those of the targets after
        `targets_after`, if that is given.

        If not all fit into one answer, the result has the position from which to ask again. Targets
        are far more common, so they get only the room that the records leave.
        """
        first = bisect_right(self._records, position, key=lambda record: record.position)
        records = islice(self._records, first, None)
        rows = ((each.position, (each.caller, each.message_id, each.count)) for each in records)
        counts, more_after = _totals(rows, position, REPORTED_MAX)
        deleted = self._deleted_after(position[0])
        if targets_after is None:
            return Creations(counts, more_after, deleted)
        first = bisect_right(self.targets, targets_after, key=lambda target: target[0])
        rows = ((at, (caller, id, 1)) for at, caller, id in islice(self.targets, first, None))
        targets, more_targets_after = _totals(rows, targets_after, REPORTED_MAX - len(counts))
        return Creations(counts, more_after, deleted, tuple(targets), more_targets_after)

    def _deleted_after(self, index: int) -> tuple[int, ...] | None:
        """Return the hashes of the actors that were deleted after a log index, or None if some may
        have been forgotten."""
        deleted = [actor for at, actor in self.deletions if at > index]
        if len(deleted) >= DELETIONS_MAX:
            return None
        return tuple(actor_hash(*actor) for actor in deleted)


def _totals(
    rows: Iterable[tuple[Position, Total]], after: Position, count_max: int
) -> tuple[list[Total], Position | None]:
    """Add rows up by caller and message id. Also returns the position at which to continue, if any."""
    totals = Counter[tuple[str, int]]()
    more_after = None
    last_counted = after
    for position, (caller, message_id, count) in rows:
        if len(totals) == count_max:
            more_after = last_counted
            break
        totals[caller, message_id] += count
        last_counted = position
    summed = [(caller, message_id, count) for (caller, message_id), count in totals.items()]
    return summed, more_after
