"""The events of one actor class that browsers may see, as the web server keeps them. No I/O.

The web server subscribes once, however many browsers there are. It keeps what the cluster keeps, so
a browser that comes back gets what it has missed from here. Every browser reads at its own place and
its own pace, and nothing is queued for it. A private event is given only to the callers that it names.

An event is known by its position in the log, and here by its serial number, which has no gaps.
"""

from bisect import bisect_right
from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...actors.private_events import may_receive
from ..protocol import client_frames as frames
from ..protocol.client_frames import BEFORE_ALL, Position

Topic = tuple[int, bytes | None]
"""A message id, and the key of one actor, or None for all."""

SPARE_SHARE = 8
"""Old events are removed when there are this share too many, since that moves all others."""

SCANNED_MAX = 5_000
"""How many events one call of `read` looks at, so that a browser that comes late delays nobody."""


@define(eq=False)
class EventStream:
    """The kept events, oldest first."""

    actor_type: int
    listed: frozenset[int]
    """The message ids that browsers may see."""
    kept_max: int
    kept_bytes_max: int
    position: Position = BEFORE_ALL
    """Of the last event that came, listed or not."""
    floor: Position = BEFORE_ALL
    """Of the last event that is no longer kept."""
    first: int = 0
    """The serial number of the oldest kept event."""
    number: int = 0
    """Of the subscription in the cluster."""
    live: bool = False
    wake: dict[Topic, dict[Any, Callable[[], Any]]] = field(factory=dict[Topic, dict[Any, Any]])
    """Who wants to know of new events, and how to tell."""
    _events: list[tuple[Position, int, bytes, bytes, bytes]] = field(
        factory=list[tuple[Position, int, bytes, bytes, bytes]], init=False
    )
    """Position, message id, key, frame without its audience, audience."""
    _bytes: int = field(default=0, init=False)
    _last_private: int = field(default=-1, init=False)
    """The serial number of the newest private event."""
    _touched: set[Topic] = field(factory=set[Topic], init=False)
    _untold: int = field(default=0, init=False)
    _untold_bytes: int = field(default=0, init=False)
    """Events since everybody was woken."""
    _read: tuple[tuple[Topic, int, int, int, bytes], tuple[bytes, int, int]] | None = field(
        default=None, init=False
    )

    @property
    def end(self) -> int:
        """The serial number of the next event."""
        return self.first + len(self._events)

    # What comes from the cluster

    def take(self, event: frames.EventFrame, frame: bytes) -> None:
        """Keep an event, unless it came already."""
        if event.position <= self.position:
            return
        self.position = event.position
        if event.message_id not in self.listed:
            return
        if event.audience:
            self._last_private = self.end
        self._events.append((event.position, event.message_id, event.key, frame, event.audience))
        self._bytes += len(frame) + len(event.audience)
        self._touched.add((event.message_id, event.key))
        self._touched.add((event.message_id, None))
        self._untold += 1
        self._untold_bytes += len(frame) + len(event.audience)
        if (
            self._untold * SPARE_SHARE >= self.kept_max
            or self._untold_bytes * SPARE_SHARE >= self.kept_bytes_max
        ):
            # So that those whose actors are silent read on, before what they have not read is gone.
            self._touched.update(self.wake)
            self._untold = self._untold_bytes = 0
        spare = 1 + 1 / SPARE_SHARE
        if len(self._events) > self.kept_max * spare or self._bytes > self.kept_bytes_max * spare:
            self._trim()

    def lost(self, floor: Position) -> None:
        """The cluster keeps nothing up to here, and more than what came so far is missing."""
        if floor > self.position:
            self._begin_behind(floor)
            # What is missing takes a serial number, so that a reader who had everything notices.
            self.first += 1
            self._touched.update(self.wake)

    def forget(self) -> None:
        """It is another cluster: its positions mean something else."""
        self._begin_behind(BEFORE_ALL)

    def _begin_behind(self, floor: Position) -> None:
        self.first = self.end
        self._events.clear()
        self._bytes = 0
        self.floor = self.position = floor

    def tell(self) -> None:
        """Wake whoever reads what has come since the last time."""
        touched, self._touched = self._touched, set[Topic]()
        for topic in touched:
            for wake in [*self.wake.get(topic, {}).values()]:
                wake()

    def _trim(self) -> None:
        gone = max(0, len(self._events) - self.kept_max)
        size = self._bytes - sum(len(event[3]) + len(event[4]) for event in self._events[:gone])
        while size > self.kept_bytes_max:
            size -= len(self._events[gone][3]) + len(self._events[gone][4])
            gone += 1
        self.floor = self._events[gone - 1][0]
        self.first += gone
        self._bytes = size
        del self._events[:gone]

    # What browsers read

    def serial_after(self, position: Position) -> int:
        """The first event behind a position."""
        return self.first + bisect_right(self._events, position, key=lambda event: event[0])

    def serial_of_last(self, count: int, topic: Topic, caller: bytes = b"") -> int:
        """Where to begin, to get this many events that there are."""
        at = len(self._events)
        while at and count:
            at -= 1
            count -= self._is_of(at, topic, caller)
        return self.first + at

    def position_before(self, serial: int) -> Position:
        """The position behind which the event with this serial number is the next."""
        at = serial - self.first
        if at >= len(self._events):
            return max(self.position, self.floor)
        return self._events[at - 1][0] if at > 0 else self.floor

    def read(
        self, topic: Topic, serial: int, bytes_max: int, caller: bytes = b""
    ) -> tuple[bytes, int, int]:
        """The frames of a topic from a serial number on, their count, and where to read on.

        Most browsers are at the same place, so the last answer is kept.
        """
        asked = (
            topic,
            serial,
            self.end,
            bytes_max,
            caller if serial <= self._last_private else b"",
        )
        if self._read is not None and self._read[0] == asked:
            return self._read[1]
        found: list[bytes] = []
        size = 0
        at = max(0, serial - self.first)
        limit = min(len(self._events), at + SCANNED_MAX)
        while at < limit and size < bytes_max:
            if self._is_of(at, topic, caller):
                found.append(self._events[at][3])
                size += len(found[-1])
            at += 1
        answer = (b"".join(found), len(found), self.first + at)
        self._read = (asked, answer)
        return answer

    def _is_of(self, at: int, topic: Topic, caller: bytes) -> bool:
        _, message_id, key, _, audience = self._events[at]
        return message_id == topic[0] and topic[1] in (None, key) and may_receive(audience, caller)


@define(eq=False)
class Cursor:
    """Where one reader is in a stream. It gives each event of its topic once, or tells of a gap."""

    stream: EventStream
    topic: Topic
    serial: int
    _after: Position | None = None
    """The position that the reader asked for, until the stream has reached it: another web server,
    or the answer to a query, may have been ahead of this stream."""
    caller: bytes = b""

    @classmethod
    def behind(
        cls, stream: EventStream, topic: Topic, after: Position, caller: bytes = b""
    ) -> "Cursor":
        """For the events behind a position."""
        return cls(stream, topic, stream.serial_after(after), after, caller)

    @property
    def has_more(self) -> bool:
        """Whether there are events that it has not looked at."""
        return self.serial < self.stream.end

    def skip_gap(self) -> bool:
        """Go past events that are no longer kept, if there are any. To be called before `read`."""
        stream, after = self.stream, self._after
        if after is None:
            gap = self.serial < stream.first
            self.serial = max(self.serial, stream.first)
            return gap
        self.serial = stream.serial_after(after)
        if after <= stream.position:
            self._after = None
        return after < stream.floor

    def read(self, bytes_max: int) -> tuple[bytes, int]:
        """The next frames, and their count."""
        events, count, self.serial = self.stream.read(
            self.topic, self.serial, bytes_max, self.caller
        )
        return events, count

    def watch(self, wake: Callable[[], Any]) -> None:
        """Call `wake` whenever there may be more to read, until `close`."""
        self.stream.wake.setdefault(self.topic, {})[self] = wake

    def close(self) -> None:
        """Stop watching."""
        waiting = self.stream.wake[self.topic]
        del waiting[self]
        if not waiting:
            del self.stream.wake[self.topic]
