"""The web server's subscriptions to the cluster: one for each actor type whose events pages may see.

The feed starts paused. It pauses again at an event that the web server's build of the app cannot
read. No page may move past that event before the web server has had the chance to load the build
that wrote it. It also pauses at each activation of a build, and on each new connection, which may
have missed one. Otherwise a page could get an event that neither build would give it: the old build
might expose the event to the web, and the new build put the page's caller in its audience.

A stream goes through three states: unsubscribed (its `number` is 0), catching up, and `live`. The
cluster answers a subscription with `Subscribed`, which says how many past (*retained*) events
follow it. If that answer is partial, the stream subscribes again from where it ended. Otherwise the
stream is live, and takes new events as they come.
"""

import asyncio
import secrets
from collections.abc import Callable

from attrs import define, field

from ...protocol import client_frames as frames
from ..access.policy import Policy
from ..cluster.cluster_calls import RETRY_S
from ..config import WebConfig
from ..messages.exposure import Unreadable
from .event_stream import EventStream


@define(eq=False)
class EventFeed:
    """Fills the streams of one build."""

    policy: Policy
    config: WebConfig
    send: Callable[[bytes], None]
    may_skip: Callable[[int, Unreadable], bool]
    """Whether an unreadable event of this index has to be skipped; if not, a newer build may read it."""
    caught_up: Callable[[], None]
    """Called whenever all streams have all retained events."""
    progressed: asyncio.Event = field(factory=asyncio.Event, init=False)
    """Set when the cluster has reported progress, which readers should hear of too."""
    session: bytes = field(factory=lambda: secrets.token_bytes(16), init=False)
    streams: dict[int, EventStream] = field(factory=dict[int, EventStream], init=False)
    is_paused: bool = field(default=True, init=False)
    _retained: EventStream | None = field(default=None, init=False)
    """The stream whose past events are arriving, in answer to its subscription."""
    _retained_left: int = field(default=0, init=False)
    """How many events of that answer have yet to arrive."""
    _is_partial: bool = field(default=False, init=False)
    """Whether the cluster has more past events than that answer holds, so that the stream has to
    subscribe again."""
    _last_number: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.start_over()

    def start_over(self) -> None:
        """Start again with empty streams, for another policy or cluster."""
        self.pause()
        limits = self.config.limits
        # `needs_key` has an item for every event that is served. Group their ids by actor type.
        listed: dict[int, frozenset[int]] = {}
        for actor_type, id in self.policy.needs_key:
            listed[actor_type] = listed.get(actor_type, frozenset()) | {id}
        self.streams = {
            actor_type: EventStream(
                actor_type, ids, limits.events_kept_max, limits.events_kept_bytes_max
            )
            for actor_type, ids in listed.items()
        }
        for actor_type, id in self.policy.event_guards:
            self.streams[actor_type].with_own_guard.add(id)

    def pause(self) -> None:
        """Accept no events until `resume`."""
        self.is_paused, self._retained = True, None
        for stream in self.streams.values():
            self._unsubscribe(stream)

    def resume(self) -> None:
        """Subscribe after the last event of each stream."""
        self.is_paused = False
        for stream in self.streams.values():
            self._subscribe(stream)
        if not self.streams:
            self.caught_up()

    def reconnected(self) -> None:
        """Pause after a new connection to the cluster, which may have missed an activation."""
        self._retained_left = 0
        self.pause()

    def note_contact(self) -> None:
        """Record that the cluster has just answered a query."""
        for stream in self.streams.values():
            stream.note_contact()

    def _unsubscribe(self, stream: EventStream) -> None:
        if stream.number:
            self.send(frames.unsubscribe(self.session, stream.number))
        stream.number, stream.live = 0, False

    def _subscribe(self, stream: EventStream) -> None:
        self._unsubscribe(stream)
        self._last_number += 1
        stream.number = self._last_number
        wanted = self.session, stream.number, stream.position, stream.actor_type
        self.send(frames.subscribe(*wanted, all_private=self.config.caller_of is not None))

    def _retry(self, number: int) -> None:
        if (stream := self._stream_of(number)) is not None:
            self._subscribe(stream)

    def _stream_of(self, number: int) -> EventStream | None:
        return next((stream for stream in self.streams.values() if stream.number == number), None)

    def take(self, frame: frames.Frame) -> None:
        """Handle an event, a report of progress, or the answer to a subscription."""
        match frame:
            case frames.EventFrame():
                self._take_event(frame)
            case frames.Progress():
                for stream in self.streams.values():
                    if stream.live:
                        stream.position = max(stream.position, frame.position)
                self.progressed.set()
            case frames.Refused():
                asyncio.get_running_loop().call_later(RETRY_S, self._retry, frame.request)
            case frames.Lost():
                if (stream := self._stream_of(frame.request)) is not None:
                    stream.lost(frame.floor)
            case frames.Subscribed():
                self._retained, self._retained_left = self._stream_of(frame.request), frame.count
                self._is_partial = frame.partial
                if not frame.count:
                    self._end_retained()
            case _:
                pass

    def _take_event(self, event: frames.EventFrame) -> None:
        """Handle a new event, or else one of the past events that `Subscribed` has announced. Those
        are counted even if their stream no longer wants them, to know where they end."""
        stream = self.streams.get(event.actor_type)
        if not self._retained_left:
            if stream is not None and stream.live:
                self._keep(stream, event)
            return
        self._retained_left -= 1
        if stream is not None and stream is self._retained:
            self._keep(stream, event)
        if not self._retained_left:
            self._end_retained()

    def _keep(self, stream: EventStream, event: frames.EventFrame) -> None:
        """Add an event to its stream, in the form in which pages get it."""
        frame = b""
        try:
            if event.message_id in stream.listed:
                if (audience := self.policy.audience_of(event)) is None:
                    # Nobody can tell who may read this event, so the stream restarts after a gap.
                    stream.lost(event.position)
                    return
                event.audience = audience
                frame = self.policy.exposure.event_frame(event)
        except Unreadable as error:
            if not self.may_skip(event.position[0], error):
                self.pause()
                return
            # No stream lists this id, so the event only advances the position.
            event.message_id = 0
        stream.take(event, frame)

    def _end_retained(self) -> None:
        """Handle the end of the answer to a subscription: ask for more, or count the stream as
        live."""
        stream, self._retained = self._retained, None
        if stream is None:
            return
        if self._is_partial:
            self._subscribe(stream)
            return
        stream.live = True
        if all(other.live for other in self.streams.values()):
            self.caught_up()
