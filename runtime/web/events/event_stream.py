"""The events of one actor class that browsers may see, as the web server retains them. No I/O.

The web server subscribes once, however many browsers there are. It retains what the cluster
retains, so a browser that reconnects gets what it has missed from here. Every browser reads at its own
position and pace, and nothing is queued for it. A private event goes only to the callers that it names.

An event's *audience* is the callers who may read it. It is stored with the event, as bytes that are
empty for a public event (actors/access/private_events.py). Two kinds of events also need a *check*,
in which a replica confirms that the reader is in the actor's audience now (reader_checks.py):

- An event that stores the callers whom the actor's class named when it was emitted
  (`is_from_class`). It is checked unless the reader was already subscribed at that time.
- An event of a class with `audience="current"`, which stores no callers (CURRENT_AUDIENCE). It is
  always checked. It must also come from the actor that has its key now, and not from a deleted one.

If the check gives no verdict, the event is *doubtful*, and is withheld. A reader whom the event
names is told of a gap. Other readers are told nothing, since they might be outsiders.

An event is identified by its position in the log, and here by its serial number, which has no gaps.
Its *origin* is the key of its actor, together with the caller who caused it, if the event stores
one. A *topic* is what a reader subscribes to.

The `EventStream` holds the events. Each reader has a `Cursor`, which takes the next events of its
topic as a `Scan`, shared with all readers at that point, and filters them for its caller. A read
that needs a check takes two calls: the first asks a replica and returns nothing, and the second,
after the reader is woken, returns the events that have passed.
"""

from bisect import bisect_right
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any

from attrs import define, field

from ....actors.access.private_events import (
    CURRENT_AUDIENCE,
    SEPARATOR,
    is_from_class,
    may_receive,
    sender_in,
    without_sender,
)
from ...protocol import client_frames as frames
from ...protocol.client_frames import BEFORE_ALL, Position
from .reader_checks import GuardName, Origin, Question, ReaderChecks, Verdicts

Topic = tuple[int, bytes | None]
"""A message id, and the key of one actor, or None for all."""

SPARE_SHARE = 8
"""Old events are removed only once a limit is exceeded by 1/8, since each removal from the front of
the list moves all the remaining events."""

SCANNED_MAX = 5_000
"""How many events one call of `read` scans, so that a lagging browser delays no other."""

SCANS_KEPT_MAX = 64
"""The most scans that are cached. Readers that have caught up are all at the same position, so one
scan serves a whole topic."""


@lru_cache(SCANS_KEPT_MAX)  # The events of one actor mostly have the same audience.
def _callers_of(audience: bytes) -> frozenset[bytes]:
    return frozenset(audience.split(SEPARATOR)[1:-1])


def _is_of_current_actor(position: Position, first_event: Position | None) -> bool:
    """Return whether an event comes from the actor that has its key now. `first_event` is the
    position of that actor's first event that stores no callers. Earlier ones are from a deleted
    actor with the same key."""
    return first_event is not None and position >= first_event


def _passes_check(position: Position, origin: Origin, audience: bytes, verdicts: Verdicts) -> bool:
    if audience == CURRENT_AUDIENCE:
        return _is_of_current_actor(position, verdicts.admitting.get(origin))
    return origin in verdicts.admitting


@define(eq=False)
class Scan:
    """Consecutive events of one topic, for all readers at one position."""

    events: list[tuple[int, Position, Origin, bytes, bytes]]
    """The serial number, the position, the origin, the frame and the audience of each."""
    end: int
    """The serial number at which to continue."""
    has_current_audience: bool = field(init=False)
    _all: tuple[bytes, int, int] = field(init=False)
    """The result of `read` for a caller who is in every audience."""
    _callers: dict[bytes, frozenset[bytes]] = field(init=False)
    """The callers in each audience, by the audience's bytes."""

    def __attrs_post_init__(self) -> None:
        self._all = (
            b"".join([frame for _, _, _, frame, _ in self.events]),
            len(self.events),
            self.end,
        )
        audiences = {audience for _, _, _, _, audience in self.events if audience}
        self._callers = {audience: _callers_of(audience) for audience in audiences}
        self.has_current_audience = CURRENT_AUDIENCE in audiences

    def to_check(self, caller: bytes, history_end: int) -> dict[int, Origin]:
        """Return the origins of the events that a caller gets only after a check, by serial number.
        The events before `history_end` may be older than the caller's subscription."""
        return {
            serial: origin
            for serial, _, origin, _, audience in self.events
            if audience == CURRENT_AUDIENCE
            or (serial < history_end and is_from_class(audience) and self._names(audience, caller))
        }

    def read(self, caller: bytes) -> tuple[bytes, int, int]:
        """Return the frames whose stored audience has the caller, their count, and `end`."""
        for callers in self._callers.values():
            if caller not in callers:
                return self.read_checked(caller, {}, Verdicts())
        return self._all

    def read_checked(
        self, caller: bytes, checked: dict[int, Origin], verdicts: Verdicts
    ) -> tuple[bytes, int, int]:
        """Read events as `read` does, but let a checked event pass only if its origin admits the
        caller."""
        visible: list[bytes] = []
        for serial, position, origin, frame, audience in self.events:
            if serial in checked:
                is_visible = _passes_check(position, origin, audience, verdicts)
            else:
                is_visible = self._names(audience, caller)
            if is_visible:
                visible.append(frame)
        return b"".join(visible), len(visible), self.end

    def has_doubtful(self, checked: dict[int, Origin], verdicts: Verdicts, first: int) -> bool:
        """Whether a checked event from this serial number on names the caller, and has no verdict."""
        return any(
            checked.get(serial) in verdicts.doubtful
            for serial, _, _, _, audience in self.events
            if serial >= first and audience != CURRENT_AUDIENCE
        )

    def _names(self, audience: bytes, caller: bytes) -> bool:
        """Return whether a stored audience includes the caller. An empty one includes everybody."""
        return not audience or caller in self._callers[audience]


@define(eq=False)
class CatchUp:
    """The extent of the events that were fetched after an outage of the cluster's connection.

    A reader may subscribe during an outage. The events that the stream fetches afterwards are then
    new to the stream, but may be older than the subscription, so they are checked as past events.

    The stream cannot tell when exactly an outage began. So all readers who subscribe between two
    contacts with the cluster share one `CatchUp`, whose `end` stays 0 while the stream is live.
    """

    end: int = 0
    """The serial number after the last of those events."""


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
    catch_up: CatchUp = field(factory=CatchUp, init=False)
    """The catch-up of the readers who have subscribed since the last `note_contact`."""
    with_own_guard: set[int] = field(factory=set[int], init=False)
    """The ids of the events whose guard differs from their class's."""
    has_current_audience: bool = field(default=False, init=False)
    """Whether any event has stored no callers."""
    number: int = 0
    """The number of the subscription in the cluster."""
    live: bool = False
    """Whether all past events have arrived, so that the next ones are new."""
    wake: dict[Topic, dict[Any, Callable[[], Any]]] = field(factory=dict[Topic, dict[Any, Any]])
    """The readers of each topic, and the functions that wake them."""
    announced: int = field(default=0, init=False)
    """The readers have been woken for all events before this serial number."""
    _events: list[tuple[Position, int, Origin, bytes, bytes]] = field(
        factory=list[tuple[Position, int, Origin, bytes, bytes]], init=False
    )
    """Each event's position, message id, origin (key and sender), frame without its audience, and
    audience without its sender."""
    _bytes: int = field(default=0, init=False)
    _touched: set[Topic] = field(factory=set[Topic], init=False)
    """The topics whose readers `wake_readers` has yet to wake."""
    _unannounced: int = field(default=0, init=False)
    """The number of events that have arrived since all readers were last woken."""
    _unannounced_bytes: int = field(default=0, init=False)
    """The size of the events that have arrived since all readers were last woken."""
    _scans: dict[tuple[Topic, int, int], Scan] = field(factory=dict, init=False)
    """The cached scans, by the arguments of `scan`. They are valid until the events change."""

    # Input from the cluster.

    def take(self, event: frames.EventFrame, frame: bytes) -> None:
        """Retain an event, unless it is a duplicate."""
        if event.position <= self.position:
            return
        self.position = event.position
        if event.message_id not in self.listed:
            return
        self._scans.clear()
        self.end += 1
        self.has_current_audience |= event.audience == CURRENT_AUDIENCE
        if not self.live:
            self.catch_up.end = self.end
        origin, audience = (event.key, sender_in(event.audience)), without_sender(event.audience)
        self._events.append((event.position, event.message_id, origin, frame, audience))
        size_bytes = len(frame) + len(audience)
        self._bytes += size_bytes
        self._touched.add((event.message_id, event.key))
        self._touched.add((event.message_id, None))
        self._unannounced += 1
        self._unannounced_bytes += size_bytes
        if (
            self._unannounced * SPARE_SHARE >= self.kept_max
            or self._unannounced_bytes * SPARE_SHARE >= self.kept_bytes_max
        ):
            # Let the readers of quiet actors advance before their position is trimmed away.
            self._touched.update(self.wake)
            self._unannounced = self._unannounced_bytes = 0
        slack = 1 + 1 / SPARE_SHARE
        if len(self._events) > self.kept_max * slack or self._bytes > self.kept_bytes_max * slack:
            self._trim()

    def guard_of(self, message_id: int) -> GuardName:
        """The guard that a replica has to ask about the readers of this event."""
        return self.actor_type, message_id if message_id in self.with_own_guard else 0

    def note_contact(self) -> None:
        """Record that the cluster has just answered, which shows that the present readers
        subscribed before any outage."""
        if self.live:
            self.catch_up = CatchUp()

    def lost(self, floor: Position) -> None:
        """Record that the cluster retains nothing up to `floor`, so that events may have been
        missed."""
        if floor > self.position:
            self._start_after(floor)
            # The gap takes a serial number, so that a reader who was up to date notices it.
            self.first += 1
            self.end += 1
            self._touched.update(self.wake)

    def forget(self) -> None:
        """Forget all events after a move to another cluster, whose positions mean something
        else."""
        self._start_after(BEFORE_ALL)

    def _start_after(self, floor: Position) -> None:
        self.first = self.end
        self._events.clear()
        self._scans.clear()
        self._bytes = 0
        self.floor = self.position = floor

    def wake_readers(self) -> None:
        """Wake the readers of the events that have arrived since the last call."""
        touched, self._touched = self._touched, set[Topic]()
        end = self.end
        for topic in touched:
            for wake in [*self.wake.get(topic, {}).values()]:
                wake()
        self.announced = end

    def _trim(self) -> None:
        """Remove the oldest events, until the rest are within both limits."""
        removed_count = max(0, len(self._events) - self.kept_max)
        kept_bytes = self._bytes
        for _, _, _, frame, audience in self._events[:removed_count]:
            kept_bytes -= len(frame) + len(audience)
        while kept_bytes > self.kept_bytes_max:
            _, _, _, frame, audience = self._events[removed_count]
            kept_bytes -= len(frame) + len(audience)
            removed_count += 1
        last_removed_position, _, _, _, _ = self._events[removed_count - 1]
        self.floor = last_removed_position
        self.first += removed_count
        self._bytes = kept_bytes
        del self._events[:removed_count]

    # What browsers read

    def serial_after(self, position: Position) -> int:
        """The serial number of the first event after a position."""
        return self.first + bisect_right(self._events, position, key=lambda event: event[0])

    def serial_of_last(
        self, count: int, topic: Topic, caller: bytes = b"", first_event: Position | None = None
    ) -> int:
        """Return the serial number from which to read the last `count` events of a topic.

        Events that store no callers count only from `first_event` on. Only a member of the audience
        is given a `first_event`, since the events' positions would show that the actor exists.
        """
        at = len(self._events)
        while at and count:
            at -= 1
            if self._matches(at, topic, caller, first_event):
                count -= 1
        return self.first + at

    def position_before(self, serial: int) -> Position:
        """The position just before the event with this serial number."""
        at = serial - self.first
        if at >= len(self._events):
            return max(self.position, self.floor)
        return self._events[at - 1][0] if at > 0 else self.floor

    def scan(self, topic: Topic, serial: int, bytes_max: int) -> Scan:
        """The next events of a topic, from a serial number on."""
        scan = self._scans.get((topic, serial, bytes_max))
        if scan is None:
            if len(self._scans) >= SCANS_KEPT_MAX:
                self._scans.clear()
            scan = self._scans[topic, serial, bytes_max] = self._scan(topic, serial, bytes_max)
        return scan

    def _scan(self, topic: Topic, serial: int, bytes_max: int) -> Scan:
        matching: list[tuple[int, Position, Origin, bytes, bytes]] = []
        audiences: set[bytes] = set()
        topic_id, topic_key = topic
        size = 0
        at = max(0, serial - self.first)
        limit = min(len(self._events), at + SCANNED_MAX)
        while at < limit and size < bytes_max:
            position, message_id, origin, frame, audience = self._events[at]
            key, _ = origin
            if message_id == topic_id and topic_key in (None, key):
                matching.append((self.first + at, position, origin, frame, audience))
                size += len(frame)
                # Each new audience has to be decoded, so its size counts too.
                if audience not in audiences:
                    audiences.add(audience)
                    size += len(audience)
            at += 1
        return Scan(matching, self.first + at)

    def _matches(self, at: int, topic: Topic, caller: bytes, first_event: Position | None) -> bool:
        """Return whether `_events[at]` belongs to the topic, and counts for this caller."""
        position, message_id, (key, _), _, audience = self._events[at]
        topic_id, topic_key = topic
        if message_id != topic_id or topic_key not in (None, key):
            return False
        if audience == CURRENT_AUDIENCE:
            return _is_of_current_actor(position, first_event)
        return may_receive(audience, caller)


@define(eq=False)
class Cursor:
    """One reader's position in a stream. It returns each event of its topic once, or reports a gap."""

    stream: EventStream
    topic: Topic
    serial: int
    """The serial number of the next event to scan."""
    _after: Position | None = None
    """The position that the reader asked for, until the stream has reached it: another web server,
    or the answer to a query, may have been ahead of this stream."""
    caller: bytes = b""
    checks: ReaderChecks | None = None
    """The checks of this reader's access. Without them, the reader gets no event that needs a
    check."""
    _history_end: int = field(init=False)
    """The end of the stream when the reader subscribed."""
    _first_owed: int = field(init=False)
    """The serial number from which the reader expects every event, and is told of a gap if one is
    withheld. A reader who asked for "the last few" events is owed only new ones."""
    _catch_up: CatchUp = field(init=False)
    _is_checking: bool = field(default=False, init=False)
    _checked: tuple[bytes, int, int] | None = field(default=None, init=False)
    """The frames that have passed a check, their count, and the serial number after them. They stay
    here until `read` returns them."""
    _has_doubtful: bool = field(default=False, init=False)
    """Whether that result lacks an event because the check gave no verdict. It is reset once the
    gap is reported."""
    _reported: Position = field(default=BEFORE_ALL, init=False)
    """The last position that `new_position` has returned."""
    _wake: Callable[[], Any] | None = field(default=None, init=False)
    _is_idle: bool = field(default=False, init=False)
    """Whether the cursor has read to the end, and has not been woken since. Then the events that
    were announced meanwhile belong to other topics, and need no scan."""

    def __attrs_post_init__(self) -> None:
        self._history_end, self._catch_up = self.stream.end, self.stream.catch_up
        self._first_owed = self.stream.end if self._after is None else 0

    @classmethod
    def after(
        cls,
        stream: EventStream,
        topic: Topic,
        after: Position,
        caller: bytes = b"",
        checks: ReaderChecks | None = None,
    ) -> Cursor:
        """A cursor for the events after a position."""
        return cls(stream, topic, stream.serial_after(after), after, caller, checks)

    @property
    def has_more(self) -> bool:
        """Whether there are events that the cursor can scan now."""
        return self.serial < self.stream.end and not self._is_checking

    @property
    def position(self) -> Position:
        """Where the reader resumes after a gap."""
        return self.stream.position_before(self.serial)

    def skip_gap(self) -> bool:
        """Return whether the reader misses events here, and move past them. Call this before
        `read`.

        Events are missed if they are no longer retained, or if their check gave no verdict.
        """
        stream, after = self.stream, self._after
        # A check holds on to its events, even if the stream has dropped them meanwhile. They come
        # first, so for now the only possible gap is an event that got no verdict.
        if self._is_checking or self._checked:
            has_gap, self._has_doubtful = self._has_doubtful, False
            return has_gap
        if after is None:
            has_gap = self.serial < stream.first
            if has_gap:
                self.serial = stream.first
            return has_gap
        # The reader has named a position, which the stream may not have reached yet. Look it up
        # anew until the stream has; from then on the serial number suffices.
        self.serial = stream.serial_after(after)
        if after <= stream.position:
            self._after = None
        return after < stream.floor

    def read(self, bytes_max: int) -> tuple[bytes, int]:
        """The next frames, and their count. If they need a check, the reader is woken for them."""
        if self._is_checking:
            return b"", 0
        if self._is_idle:
            self._skip_other_topics()
        events, count, self.serial = self._checked or self._scan(bytes_max)
        self._checked = None
        self._note_if_idle()
        return events, count

    def _scan(self, bytes_max: int) -> tuple[bytes, int, int]:
        """Return the next frames, their count, and the serial number after them. If they need a
        check, ask for it and return nothing for now."""
        stream, serial = self.stream, self.serial
        scan = stream.scan(self.topic, serial, bytes_max)
        # *History* is the events that may have been emitted before the reader subscribed.
        is_history = serial < self._history_end or serial < self._catch_up.end
        may_need_check = is_history or scan.has_current_audience
        if not self.caller or not may_need_check:  # No audience names a reader without a name.
            return scan.read(self.caller)
        to_check = scan.to_check(self.caller, max(self._history_end, self._catch_up.end))
        if not to_check or self.checks is None:  # Empty verdicts let no checked event pass.
            return scan.read_checked(self.caller, to_check, Verdicts())
        answer = partial(self._end_check, scan, to_check)
        message_id, _ = self.topic
        guard = stream.guard_of(message_id)
        question = Question(self.caller.decode(), guard, {*to_check.values()}, answer)
        self._is_checking = True
        self.checks.ask(self, question)
        return b"", 0, serial

    def _end_check(self, scan: Scan, checked: dict[int, Origin], verdicts: Verdicts) -> None:
        """Keep the events that the verdicts let pass, and wake the reader to fetch them."""
        self._is_checking = False
        self._checked = scan.read_checked(self.caller, checked, verdicts)
        if verdicts.doubtful:
            self._has_doubtful = scan.has_doubtful(checked, verdicts, self._first_owed)
        if self._wake is not None:
            self._wake()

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
        if serial < stream.first:  # There is a gap to report first.
            return None
        position = stream.position_before(serial)
        if position <= self._reported:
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
        is_at_end = self._after is None and self.serial >= self.stream.end
        self._is_idle = is_at_end and self._wake is not None

    def _skip_other_topics(self) -> None:
        """Move an idle cursor past the announced events. Any of its topic would have woken it."""
        if self.serial < self.stream.announced:  # noqa: PLR1730 (`max` is slower, for each reader)
            self.serial = self.stream.announced

    def close(self) -> None:
        """Stop watching."""
        self._wake, self._is_idle = None, False
        if self.checks is not None:
            self.checks.withdraw(self)
        waiting = self.stream.wake[self.topic]
        del waiting[self]
        if not waiting:
            del self.stream.wake[self.topic]
