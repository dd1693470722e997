"""Streams events to HTTP clients. A *gap* is a part of the stream whose events are no longer
retained.

Guarantees: a client gets each event once and in order, or is told of the gap. A stream ends with its
login, and with the policy that admitted it. An EventSource keeps reconnecting unless it is refused for
good.

`admit` takes a request through the gate (access/gate.py), and `serve` then writes the events that a
cursor reads from the web server's retained ones (events/event_stream.py). Each event has an id,
`CLUSTER:INDEX.ORDINAL.NUMBER`, which gives its position in the log. A browser's EventSource sends
the last id when it reconnects, and the stream resumes there.
"""

import asyncio
import contextlib
import re
from collections.abc import Callable
from functools import cached_property
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import parse_qs, unquote

from attrs import define, field

from ....actors.codec.json_values import encode_json
from ....actors.protocol.failure import describe_error
from ...protocol import client_frames as frames
from ...protocol.client_frames import BEFORE_ALL, Position
from ...protocol.restore_point import last_shared_index
from ..access.client import Client
from ..access.gate import Gate
from ..access.gate_requests import GateRequest
from ..access.logins import LoginWatch
from ..access.policy import Policy
from ..cluster.cluster_calls import ANSWER_S_MAX
from ..cluster.cluster_link import ClusterLink
from ..events.event_feed import EventFeed
from ..events.event_stream import Cursor
from ..events.reader_checks import ReaderChecks
from ..messages.exposure import Unreadable
from ..pages.page_events import RUN_BYTES_MAX
from ..time_limit import TimeLimit
from ..wire.http_messages import Problem, Request, Response, no_cluster
from .http_access import log_in, refused
from .json_requests import key_of

QUIET_S = 15.0
"""After this long without an event, a comment is sent so that proxies keep the connection open."""
GAP = b"event: gap\ndata: null\n\n"
EVENT_STREAM = "text/event-stream"
TEMPORARY = HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE
UNKNOWN_ID = b"id: unknown\n\n"
"""An event id that is not a position, so that a client which resumes from it is told of a gap."""


@define(eq=False)
class Wakeup:
    """What a stream of server-sent events waits for."""

    arrived: asyncio.Event = field(factory=asyncio.Event)
    is_progress_due: bool = False

    def report_progress(self) -> None:
        """Have the stream send its position as an id without data, if it has advanced."""
        self.is_progress_due = True
        self.arrived.set()


class Permitted(NamedTuple):
    """A subscription that the gate has let pass."""

    client: Client
    actor_type: int
    message_id: int
    key: bytes | None


class StreamRequest(GateRequest[Permitted]):
    """A request for server-sent events."""

    needs_leader = False

    def __init__(self, gate: Gate, client: Client, request: Request, names: list[str]) -> None:
        super().__init__(client)
        self._gate, self._request, self._names = gate, request, names
        self._has_waited = not gate.is_ready(self.needs_leader)

    async def read(self, policy: Policy) -> None:
        """Check the login again if the request has waited. It may have ended meanwhile, and the
        stream would begin by sending past events."""
        if self._has_waited:
            self.client = await log_in(self._gate, self._request, is_charged=False)
        self._has_waited = True  # Only a wait leads to another pass.

    def send(self) -> Permitted:
        """Find the events that the path names, and have the gate judge the subscription. Raises
        Problem."""
        exposure, names = self._gate.exposure, self._names
        actor, event = exposure.current_names(unquote(names[0]), unquote(names[-1]))
        if len(names) not in (2, 3) or (actor, event) not in exposure.events:
            detail = f"{actor} has no event {event}: see /openapi.json."
            raise Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", detail)
        actor_type, id = exposure.events[actor, event]
        kind = exposure.app.actor_types[actor_type].key
        key = key_of(kind, names[1]) if len(names) == 3 else None
        if refusal := self._gate.judge_subscription(self.client, actor_type, id, key):
            raise refused(refusal)
        return Permitted(self.client, actor_type, id, key)


@define(eq=False, slots=False)
class ServerSentEvents:
    """Serves the streams of all clients."""

    gate: Gate
    link: ClusterLink
    feed: EventFeed
    reader_checks: ReaderChecks
    warn: Callable[[str], None]
    open: dict[Callable[[], None], Wakeup] = field(factory=dict, init=False)
    """The streams, by the function that closes each."""

    @cached_property
    def _time_limit(self) -> TimeLimit:
        return TimeLimit(ANSWER_S_MAX)

    async def admit(self, request: Request, names: list[str]) -> Permitted:
        """Take a request through the gate. `serve` must follow without a wait. Raises Problem."""
        client = await log_in(self.gate, request)
        try:
            with self._time_limit:
                return await self.gate.admit(StreamRequest(self.gate, client, request, names))
        except TimeoutError:
            raise no_cluster(self.link.disconnect_reason) from None

    async def serve(self, request: Request, permitted: Permitted) -> Response | None:
        """Send the events from now on, or after the last one that the client has. Raises Problem."""
        gate, client = self.gate, permitted.client
        response = Response(HTTPStatus.OK, b"", EVENT_STREAM, {"X-Accel-Buffering": "no"})
        if request.method == "HEAD":
            return response
        cursor, after, has_gap = self._cursor(request, permitted)
        if refusal := gate.connect(client):
            raise refused(refusal)
        with contextlib.suppress(TimeoutError, ConnectionError), contextlib.ExitStack() as cleanup:
            cleanup.callback(gate.disconnect, client)
            async with asyncio.timeout(None) as streaming:
                # This timeout has no deadline. It serves to cancel the stream from outside: `end`
                # makes it expire, and the TimeoutError is suppressed above.
                def end(_why: str = "") -> None:
                    if not streaming.expired():
                        streaming.reschedule(0)

                watch = LoginWatch(gate.logins, client.token, client.request, client.principal, end)
                watch.start()
                cleanup.callback(watch.stop)
                wakeup = self.open[end] = Wakeup()
                cleanup.callback(self.open.pop, end)
                request.connection.start_stream(request, response)
                await self._stream(request, cursor, wakeup, after, has_gap)
        return None

    def _cursor(self, request: Request, permitted: Permitted) -> tuple[Cursor, Position, bool]:
        """Return the cursor from which a stream reads, the position after which it begins, and
        whether the client has missed events before that."""
        client, actor_type, id, key = permitted
        stream = self.feed.streams[actor_type]
        after, has_gap = _resumption(_last_id(request), self.link.cluster)
        after = after or stream.position
        caller = client.principal.caller.encode()
        return Cursor.after(stream, (id, key), after, caller, self.reader_checks), after, has_gap

    async def _stream(
        self,
        request: Request,
        cursor: Cursor,
        wakeup: Wakeup,
        after: Position,
        has_gap: bool,
    ) -> None:
        """Write events until cancelled. Each round collects a gap, events and progress, and sends
        them. With nothing to send, it lets other tasks run if the cursor has more to scan, and
        otherwise waits for an event."""
        arrived = wakeup.arrived
        cursor.watch(arrived.set)
        try:
            # The browser remembers an id without data, so it resumes here even before any event.
            text = b": connected\n" + self._id(after) + (GAP if has_gap else b"\n")
            while True:
                arrived.clear()
                if cursor.skip_gap():
                    text += self._id(cursor.position) + GAP
                event_frames, _ = cursor.read(RUN_BYTES_MAX)
                text += self._texts(event_frames)
                if wakeup.is_progress_due and (position := cursor.new_position()):
                    text += self._id(position) + b"\n"
                wakeup.is_progress_due = False
                if text:
                    async with asyncio.timeout(self.gate.limits.slow_s_max):
                        await request.connection.stream(text)
                    text = b""
                elif cursor.has_more:
                    await asyncio.sleep(0)
                else:
                    try:
                        async with asyncio.timeout(QUIET_S):
                            await arrived.wait()
                    except TimeoutError:
                        text = b":\n\n"
        finally:
            cursor.close()

    def _id(self, position: Position) -> bytes:
        """Return the `id:` line for a position. It names the cluster too, since a position means
        nothing in another one."""
        return b"id: %s:%d.%d.%d\n" % (self.link.cluster[:8].encode(), *position)

    def _texts(self, event_frames: bytes) -> bytes:
        """Turn frames into server-sent events. One that cannot be decoded becomes a gap."""
        exposure, chunks = self.gate.exposure, list[bytes]()
        for event in frames.Decoder().receive(event_frames):
            assert isinstance(event, frames.EventFrame)
            key = exposure.app.decode_key(event.actor_type, event.key)
            try:
                message = exposure.json_of(event.message_id, event.version, event.body)
            except Unreadable as error:
                self.warn(
                    f"An event {error} of entry {event.position[0]} does not fit its class, so "
                    f"server-sent events have a gap there: {describe_error(error.__cause__ or error)}"
                )
                chunks.append(self._id(event.position) + GAP)
                continue
            data = b'{"key":%s,"event":%s}' % (encode_json(key), message)
            chunks.append(self._id(event.position) + b"data: %s\n\n" % data)
        return b"".join(chunks)


def refusal_of_stream(request: Request, problem: Problem) -> Response:
    """Return the response that refuses a stream.

    An EventSource gives up after any status but 200. So if the problem may be temporary, it gets a
    stream that ends at once, and reconnects.
    """
    is_event_source = request.method == "GET" and request.header_list("Accept") == EVENT_STREAM
    if not is_event_source or problem.status not in TEMPORARY:
        return problem.response()
    # No blank line follows this comment, since that would make some clients forget their last id.
    text = b": %s\n" % problem.response().body
    # After a 200, the client believes that it is subscribed. Without an id, it would reconnect from
    # "now" and silently miss the events in between. With UNKNOWN_ID, it is told of that gap.
    if not _last_id(request):
        text += UNKNOWN_ID
    return Response(HTTPStatus.OK, text, EVENT_STREAM, problem.headers)


def _last_id(request: Request) -> str:
    """Return the id of the last event that the client has, from its header or else from the URL.
    The header is the newer of the two: an EventSource reconnects with its first URL."""
    *_, parameter = parse_qs(request.query_string).get("after", [""])
    return request.headers.get("Last-Event-ID") or parameter


def _resumption(last_id: str, cluster: str) -> tuple[Position | None, bool]:
    """Return the position after which to continue, or None for now, and whether that leaves a gap.
    Another cluster's id counts only as far as the two logs are the same."""
    prefix, _, numbers = last_id.partition(":")
    try:
        index, ordinal, number = map(int, numbers.split("."))
    except ValueError:
        return None, bool(last_id)
    # Find the index up to which this cluster's log is known to equal the log of the id's cluster.
    if prefix == cluster[:8]:
        shared_index = index
    elif re.fullmatch("[0-9a-f]{8}", prefix):  # This cluster may have been restored from that one.
        shared_index = last_shared_index(bytes.fromhex(cluster), bytes.fromhex(prefix))
    else:
        shared_index = 0
    if index > shared_index:
        if not shared_index:
            return BEFORE_ALL, True
        return (shared_index, frames.END_OF_INDEX, frames.END_OF_INDEX), True
    return (index, ordinal, number), False
