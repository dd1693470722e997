"""What one page follows: events (page_events.py), live queries, and its own access.

A *page* is a browser's WebSocket. A *live query* is answered again whenever its answer changes. To
follow its *access*, a page asks whether it may send some command or receive some events.

All three share one range of numbers and one limit. Guarantee: each begins with a verdict of the
*gate*, the judge of all requests (access/gate.py).
"""

from __future__ import annotations

from collections.abc import Callable

from attrs import define, field, frozen

from ....actors.protocol.slot_layout import Status
from ....actors.schema.routes import encode_body
from ....actors.system_messages.system_requests import NO_KEY, SYSTEM
from ....actors.system_messages.web_requests import FindActor
from ...protocol.client_frames import KEY_BYTES_MAX, Position
from ..access.gate import Gate
from ..access.gate_requests import GateRequest
from ..access.policy import Policy, Refusal, Verdict
from ..cluster.cluster_calls import ClusterCalls
from ..events.event_feed import EventFeed
from ..events.reader_checks import ReaderChecks
from ..live.live_answers import LiveAnswers, RecentPatches
from ..live.live_queries import LiveQueries, Request
from ..wire.browser_protocol import (
    LIVE,
    PATCHED,
    TOO_MANY_REQUESTS,
    Access,
    Failed,
    Frame,
    Subscribe,
    Violation,
    key_of,
    reply_frame,
)
from .page_arguments import TOO_LARGE
from .page_events import PageEvents
lazy from .browser_connection import BrowserConnection

ERROR_NAMES: dict[int, str] = {
    Status.FORBIDDEN: "Forbidden",
    Status.UNKNOWN_MESSAGE: "UnknownMessage",
    Status.BAD_REQUEST: "BadRequest",
    TOO_MANY_REQUESTS: "TooManyRequests",
}
"""What the script raises for the refusal of a subscription."""


@frozen
class Sources:
    """Where the subscriptions of all pages are served from."""

    calls: ClusterCalls
    feed: EventFeed
    reader_checks: ReaderChecks
    live: LiveQueries
    poll_soon: Callable[[], None]
    patches: RecentPatches = field(factory=RecentPatches, init=False)


@define(eq=False)
class PageSubscriptions:
    """The subscriptions of one WebSocket."""

    page: BrowserConnection
    gate: Gate
    sources: Sources
    events: PageEvents
    answers: LiveAnswers
    live: set[int] = field(factory=set[int], init=False)
    """The numbers of the page's live queries."""

    def limit(self, number: int) -> Refusal | None:
        """Why the page may not subscribe to more, if it may not. Raises Violation."""
        if number in self.live or number in self.events.cursors:
            raise Violation("Two subscriptions have the same number.")
        return self.gate.judge_subscription_count(len(self.events.cursors) + len(self.live))

    async def subscribe(self, message: Subscribe) -> int:
        """Subscribe to events, and return how many retained events the subscription has to scan.
        Raises Violation."""
        return await self.gate.admit(EventSubscription(self, message))

    def watch(self, frame: Frame) -> None:
        """Keep a query live that the gate has permitted. Raises Violation."""
        page, live, number = self.page, self.sources.live, frame.number
        request = Request(
            frame.message_id, frame.version, frame.key, frame.body, page.caller.decode()
        )
        if request.frame_bytes > self.sources.calls.frame_bytes_max:
            page.refuse_query(frame, Refusal(Status.BAD_REQUEST, TOO_LARGE))
        elif refusal := self.limit(number) or self.gate.judge_live_query(page.client, len(live)):
            page.refuse_query(frame, refusal)
        elif not live.watch(page, number, request):
            reason = "The web server has too many live queries."
            page.refuse_query(frame, Refusal(TOO_MANY_REQUESTS, reason))
        else:
            if frame.kind == PATCHED:
                # In this kind of frame, `unanswered` is the number of a live query with a similar
                # answer, on which the first patch may build.
                self.answers.use_patches(number, frame.unanswered)
            self.live.add(number)
            page.client.quota.live_queries += 1
            self.sources.poll_soon()

    def watch_access(self, message: Access) -> None:
        """Tell the page whether it has some access. A verdict that depends on the state becomes a
        live query, and any other is sent once."""
        key = key_of(message.key)
        if len(key) > KEY_BYTES_MAX:
            raise Violation("The key is too long.")
        verdict = self.gate.predict(self.page.client, message.actor, message.message, message.event)
        if verdict is Verdict.UP_TO_REPLICA:
            # Only a replica can run the guard, so follow the system query that does that.
            id = message.message or self.gate.policy.own_guard_of(message.actor, message.event)
            find = FindActor(message.actor, key, id)
            self.watch(Frame(LIVE, SYSTEM, message.number, 0, 0, NO_KEY, encode_body(find)))
        else:
            status = Status.OK if verdict is Verdict.ALLOWED else Status.FORBIDDEN
            self.page.send_frame(reply_frame(LIVE, message.number, (0, 0), status, 0, 0, b""))

    def stop(self, number: int) -> None:
        """End a subscription or a live query, if there is one with this number."""
        if number in self.events.cursors:
            self.events.stop(number)
        elif number in self.live:
            self.live.remove(number)
            self.page.client.quota.live_queries -= 1
            self.answers.forget(number)
            self.sources.live.unwatch(self.page, number)

    def stop_all(self) -> None:
        """End all subscriptions, because the page is gone."""
        for number in [*self.events.cursors, *self.live]:
            self.stop(number)


class EventSubscription(GateRequest[int]):
    """A page's request for events. `Gate.admit` awaits `read`, and then calls `send`."""

    needs_leader = False

    def __init__(self, subscriptions: PageSubscriptions, message: Subscribe) -> None:
        """Raises Violation."""
        super().__init__(subscriptions.page.client)
        self._subscriptions, self._message = subscriptions, message
        self._key = None if message.key is None else key_of(message.key)
        self._first_event: Position | None = None

    def _refusal(self) -> Refusal | None:
        subscriptions, message = self._subscriptions, self._message
        topic = message.actor, message.message, self._key
        if refusal := subscriptions.gate.judge_subscription(self.client, *topic):
            return refusal
        if len(self._key or b"") > KEY_BYTES_MAX:
            return Refusal(
                Status.BAD_REQUEST, f"the key is too long: {KEY_BYTES_MAX:,} bytes are allowed"
            )
        return subscriptions.limit(message.number)

    async def read(self, policy: Policy) -> None:
        """Ask the cluster where the actor's events begin, if the page wants the last few and that
        matters."""
        if self._refusal() is None:
            subscriptions, message = self._subscriptions, self._message
            stream = subscriptions.sources.feed.streams[message.actor]
            self._first_event = await subscriptions.events.first_event(
                message, stream, self._key, subscriptions.page.caller
            )

    def send(self) -> int:
        """Have the gate judge the subscription, and start it. Returns how many retained events it
        has to scan."""
        subscriptions, message, page = self._subscriptions, self._message, self._subscriptions.page
        if refusal := self._refusal():
            page.send_text(Failed(message.number, ERROR_NAMES[refusal.status], refusal.reason))
            return 0
        stream = subscriptions.sources.feed.streams[message.actor]
        return subscriptions.events.subscribe(
            message, stream, self._key, page.caller, self._first_event
        )
