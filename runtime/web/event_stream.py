"""The events of one actor class that browsers may see, as the web server retains them. No I/O.

The web server subscribes once, however many browsers there are. It retains what the cluster
retains, so a browser that reconnects gets what it has missed from here. Every browser reads at its own
position and pace, and nothing is queued for it. A private event goes only to the callers that it names.

An event is identified by its position in the log, and here by its serial number, which has no gaps.
"""

from bisect import bisect_right
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from attrs import define, field

from ...actors.access.private_events import SEPARATOR, may_receive
from ..protocol import client_frames as frames
from ..protocol.client_frames import BEFORE_ALL, Position

Topic = tuple[int, bytes | None]
"""A message id, and the key of one actor, or None for all."""

SPARE_SHARE = 8
"""Old events are removed only once a limit is exceeded by 1/8, since that moves all the others."""

SCANNED_MAX = 5_000
"""How many events one call of `read` scans, so that a lagging browser delays no other."""

SCANS_KEPT_MAX = 64
"""Readers that have caught up are all at the same position, so one scan serves a whole topic."""


@lru_cache(SCANS_KEPT_MAX)  # The events of one actor mostly have the same audience.
def _callers_of(audience: bytes) -> frozenset[bytes]:
    return frozenset(audience.split(SEPARATOR)[1:-1])


@define(eq=False)
class Scan:
    """Consecutive events of one topic, for all readers at one position."""

    events: list[tuple[bytes, bytes]]
    """The frame and the audience of each."""
    end: int
    """The serial number at which to continue."""
    _all: tuple[bytes, int, int] = field(init=False)
    _callers: dict[bytes, frozenset[bytes]] = field(init=False)
    """By audience."""

    def __attrs_post_init__(self) -> None:
        self._all = b"".join([frame for frame, _ in self.events]), len(self.events), self.end
        self._callers = {audience: _callers_of(audience) for _, audience in self.events if audience}

    def read(self, caller: bytes) -> tuple[bytes, int, int]:
        """Return the frames that a caller may receive, their count, and `end`."""
        for callers in self._callers.values():
            if caller not in callers:
                return self._read_some(caller)
        return self._all

    def _read_some(self, caller: bytes) -> tuple[bytes, int, int]:
        visible = [
            frame
            for frame, audience in self.events
            if not audience or caller in self._callers[audience]
        ]
        return b"".join(visible), len(visible), self.end


@define(eq=False)
class EventStream:
    """The retained events, oldest first."""

    actor_type: int
    listed: frozenset[int]
    """The message ids that browsers may see."""
    kept_max: int
    kept_bytes_max: int
    position: Position = BEFORE_ALL
    """All events up to here have been received, listed or not."""
    floor: Position = BEFORE_ALL
    """The position of the last event that is no longer retained."""
    first: int = field(default=0, init=False)
    """The serial number of the oldest retained event."""
    end: int = field(default=0, init=False)
    """The serial number of the next event."""
    number: int = 0
    """The number of the subscription in the cluster."""
    live: bool = False
    wake: dict[Topic, dict[Any, Callable[[], Any]]] = field(factory=dict[Topic, dict[Any, Any]])
    """By topic, the readers and the functions that wake them."""
    announced: int = field(default=0, init=False)
    """The readers have been woken for all events before this serial number."""
    _events: list[tuple[Position, int, bytes, bytes, bytes]] = field(
        factory=list[tuple[Position, int, bytes, bytes, bytes]], init=False
    )
    """Position, message id, key, frame without its audience, audience."""
    _bytes: int = field(default=0, init=False)
    _touched: set[Topic] = field(factory=set[Topic], init=False)
    _unannounced: int = field(default=0, init=False)
    _unannounced_bytes: int = field(default=0, init=False)
    """The events since all readers were last woken."""
    _scans: dict[tuple[Topic, int, int], Scan] = field(factory=dict, init=False)
    """By the arguments of `read`, until the events change."""

    # From the cluster

    def take(self, event: frames.EventFrame, frame: bytes) -> None:
        """Retain an event, unless it is a duplicate."""
        if event.position <= self.position:
            return
        self.position = event.position
        if event.message_id not in self.listed:
            return
        self._scans.clear()
        self.end += 1
        self._events.append((event.position, event.message_id, event.key, frame, event.audience))
        self._bytes += len(frame) + len(event.audience)
        self._touched.add((event.message_id, event.key))
        self._touched.add((event.message_id, None))
        self._unannounced += 1
        self._unannounced_bytes += len(frame) + len(event.audience)
        if (
            self._unannounced * SPARE_SHARE >= self.kept_max
            or self._unannounced_bytes * SPARE_SHARE >= self.kept_bytes_max
        ):
            # Let the readers of quiet actors advance before their position is trimmed away.
            self._touched.update(self.wake)
            self._unannounced = self._unannounced_bytes = 0
        spare = 1 + 1 / SPARE_SHARE
        if len(self._events) > self.kept_max * spare or self._bytes > self.kept_bytes_max * spare:
            self._trim()

    def lost(self, floor: Position) -> None:
        """The cluster retains nothing up to `floor`, so events may have been missed."""
        if floor > self.position:
            self._start_after(floor)
            # The gap takes a serial number, so that a reader who was up to date notices it.
            self.first += 1
            self.end += 1
            self._touched.update(self.wake)

    def forget(self) -> None:
        """It is another cluster: its positions mean something else."""
        self._start_after(BEFORE_ALL)

    def _start_after(self, floor: Position) -> None:
        self.first = self.end
        self._events.clear()
        self._scans.clear()
        self._bytes = 0
        self.floor = self.position = floor

    def wake_readers(self) -> None:
        """Wake the readers of the events that have arrived since the last call."""
        touched, self._touched, end = self._touched, set[Topic](), self.end
        for topic in touched:
            for wake in [*self.wake.get(topic, {}).values()]:
                wake()
        self.announced = end

    def _trim(self) -> None:
        removed = max(0, len(self._events) - self.kept_max)
        size = self._bytes - sum(len(event[3]) + len(event[4]) for event in self._events[:removed])
        while size > self.kept_bytes_max:
            size -= len(self._events[removed][3]) + len(self._events[removed][4])
            removed += 1
        self.floor = self._events[removed - 1][0]
        self.first += removed
        self._bytes = size
        del self._events[:removed]

    # What browsers read

    def serial_after(self, position: Position) -> int:
        """The serial number of the first event after a position."""
        return self.first + bisect_right(self._events, position, key=lambda event: event[0])

    def serial_of_last(self, count: int, topic: Topic, caller: bytes = b"") -> int:
        """The serial number from which to read the last `count` events of a topic."""
        at = len(self._events)
        while at and count:
            at -= 1
            count -= self._matches(at, topic, caller)
        return self.first + at

    def position_before(self, serial: int) -> Position:
        """The position just before the event with this serial number."""
        at = serial - self.first
        if at >= len(self._events):
            return max(self.position, self.floor)
        return self._events[at - 1][0] if at > 0 else self.floor

    def read(
        self, topic: Topic, serial: int, bytes_max: int, caller: bytes = b""
    ) -> tuple[bytes, int, int]:
        """The frames of a topic from a serial number on, their count, and where to continue."""
        scan = self._scans.get((topic, serial, bytes_max))
        if scan is None:
            if len(self._scans) >= SCANS_KEPT_MAX:
                self._scans.clear()
            scan = self._scans[topic, serial, bytes_max] = self._scan(topic, serial, bytes_max)
        return scan.read(caller)

    def _scan(self, topic: Topic, serial: int, bytes_max: int) -> Scan:
        matching: list[tuple[bytes, bytes]] = []
        audiences: set[bytes] = set()
        size = 0
        at = max(0, serial - self.first)
        limit = min(len(self._events), at + SCANNED_MAX)
        while at < limit and size < bytes_max:
            _, message_id, key, frame, audience = self._events[at]
            if message_id == topic[0] and topic[1] in (None, key):
                matching.append((frame, audience))
                size += len(frame)
                if audience not in audiences:  # Each has to be decoded, so it counts too.
                    audiences.add(audience)
                    size += len(audience)
            at += 1
        return Scan(matching, self.first + at)

    def _matches(self, at: int, topic: Topic, caller: bytes) -> bool:
        _, message_id, key, _, audience = self._events[at]
        return message_id == topic[0] and topic[1] in (None, key) and may_receive(audience, caller)


@define(eq=False)
class Cursor:
    """One reader's position in a stream. It returns each event of its topic once, or reports a gap."""

    stream: EventStream
    topic: Topic
    serial: int
    _after: Position | None = None
    """The position that the reader asked for, until the stream has reached it: another web server,
    or the answer to a query, may have been ahead of this stream."""
    caller: bytes = b""
    _reported: Position = field(default=BEFORE_ALL, init=False)
    _wake: Callable[[], Any] | None = field(default=None, init=False)
    _is_idle: bool = field(default=False, init=False)
    """Whether it has read to the end, and has not been woken since. Then the events that were
    announced meanwhile belong to other topics, and need no scan."""

    @classmethod
    def after(
        cls, stream: EventStream, topic: Topic, after: Position, caller: bytes = b""
    ) -> "Cursor":
        """A cursor for the events after a position."""
        return cls(stream, topic, stream.serial_after(after), after, caller)

    @property
    def has_more(self) -> bool:
        """Whether there are events that it has not scanned."""
        return self.serial < self.stream.end

    def skip_gap(self) -> bool:
        """Skip the events that are no longer retained; whether there were any. Call it before `read`."""
        stream, after = self.stream, self._after
        if after is None:
            gap = self.serial < stream.first
            if gap:
                self.serial = stream.first
            return gap
        self.serial = stream.serial_after(after)
        if after <= stream.position:
            self._after = None
        return after < stream.floor

    def read(self, bytes_max: int) -> tuple[bytes, int]:
        """The next frames, and their count."""
        if self._is_idle:
            self._skip_other_topics()
        events, count, self.serial = self.stream.read(
            self.topic, self.serial, bytes_max, self.caller
        )
        self._note_if_idle()
        return events, count

    def new_position(self) -> Position | None:
        """The position up to which all events have been read; None unless it has advanced since the
        last call. It never passes a gap that `skip_gap` has yet to report."""
        stream, serial = self.stream, self.serial
        if self._after is not None:
            if not stream.floor <= self._after <= stream.position:
                return None
            serial = stream.serial_after(self._after)
        elif self._is_idle:
            serial = max(serial, stream.announced)
        if serial < stream.first or (position := stream.position_before(serial)) <= self._reported:
            return None
        self._reported = position
        return position

    def watch(self, wake: Callable[[], Any]) -> None:
        """Call `wake` whenever there may be more to read, until `close`."""
        self.stream.wake.setdefault(self.topic, {})[self] = self._woken
        self._wake = wake
        self._note_if_idle()

    def _woken(self) -> None:
        assert self._wake is not None
        if self._is_idle:
            self._skip_other_topics()
            self._is_idle = False
        self._wake()

    def _note_if_idle(self) -> None:
        self._is_idle = self._wake is not None and self._after is None and not self.has_more

    def _skip_other_topics(self) -> None:
        self.serial = max(self.serial, self.stream.announced)

    def close(self) -> None:
        """Stop watching."""
        self._wake, self._is_idle = None, False
        waiting = self.stream.wake[self.topic]
        del waiting[self]
        if not waiting:
            del self.stream.wake[self.topic]
