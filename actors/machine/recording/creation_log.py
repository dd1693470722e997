"""How many actors the handlers of recent commands have created, for the quotas of web servers.

A web server sees only the actor that a command addresses, so the others are recorded here, by caller.
This is not replicated state, but every replica records it, so a failover loses nothing.
"""

from bisect import bisect_right
from collections import Counter, deque
from itertools import islice

from attrs import define, field

from ...system_messages.web_requests import Creations

RECORDS_MAX = 16_384
REPORTED_MAX = 128
"""Pairs of a caller and a command in one answer, which has to fit into a frame."""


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

    @property
    def last_index(self) -> int:
        """The log index of the newest record, or 0."""
        return self._records[-1].position[0] if self._records else 0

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
        counts = Counter[tuple[str, int]]()
        for record in islice(self._records, first, None):
            if len(counts) == REPORTED_MAX:
                return Creations([(*name, count) for name, count in counts.items()], position)
            counts[record.caller, record.message_id] += record.count
            position = record.position
        return Creations([(*name, count) for name, count in counts.items()], None)
