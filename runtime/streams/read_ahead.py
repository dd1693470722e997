"""The events that an exporter has read from the cluster, and has yet to write. No I/O.

Each read waits behind the clients' work at a busy leader. If each read fetched only what the sink
takes in one write, an export would fall behind during a peak. So a read fetches many such batches,
which are then written one at a time.
"""

from collections import deque

from attrs import define, field

from ...actors.limits import OUTSIDE_BYTES_MAX
from ...actors.protocol.slot_layout import EVENT, RawEvent, events_of
from ..protocol.client_frames import Position
from .stream import BATCH_MAX


@define(eq=False)
class ReadAhead:
    """The events of the last read that have not been taken yet."""

    _after: Position | None = field(default=None, init=False)
    """The position of the last event that `take_batch` has handed out, which the buffered events
    follow. It is None before the first batch, and after an empty one."""
    _events: deque[RawEvent] = field(factory=deque[RawEvent], init=False)

    def has_events_after(self, position: Position) -> bool:
        """Return whether the buffered events follow this position. They do not if only a part of
        the last batch was written."""
        return bool(self._events) and position == self._after

    def fill(self, run: bytes) -> None:
        """Replace the buffered events with the events of a new read."""
        self._events = deque(events_of(run))

    def take_batch(self) -> list[RawEvent]:
        """Take the next events: as many as fit into one write, but at least one if there are
        any."""
        batch: list[RawEvent] = []
        room = OUTSIDE_BYTES_MAX
        while self._events and len(batch) < BATCH_MAX:
            event = self._events[0]
            room -= EVENT.size + len(event.key) + len(event.body)
            if room < 0 and batch:
                break
            batch.append(self._events.popleft())
        self._after = batch[-1].position if batch else None
        return batch
