"""Streams events to HTTP clients.

Guarantees: a client gets each event once and in order, or is told of the gap. A stream ends with its
login, and with the policy that admitted it.
"""

import asyncio
import contextlib
import re
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import unquote

from attrs import define, field

from ...actors.codec.json_values import encode_json
from ...actors.protocol.failure import describe_error
from ..protocol import client_frames as frames
from ..protocol.client_frames import BEFORE_ALL, Position
from ..protocol.restore_point import last_shared_index
from .event_stream import Cursor
from .exposure import Unreadable
from .http_messages import Problem, Request, Response, too_many
from .json_requests import key_of, refused
from .logins import LoginWatch
from .page_events import RUN_BYTES_MAX
from .principal import Principal
from .user_reserve import NO_ROOM_FOR_GUESTS

if TYPE_CHECKING:
    from .http_api import Client
    from .process import WebServer

QUIET_S = 15.0
"""After this long without an event, a comment is sent so that proxies keep the connection open."""
GAP = b"event: gap\ndata: null\n\n"


@define(eq=False)
class Wakeup:
    """What a stream of server-sent events waits for."""

    arrived: asyncio.Event = field(factory=asyncio.Event)
    is_progress_due: bool = False

    def report_progress(self) -> None:
        """Have the stream send its position as an id without data, if it has advanced."""
        self.is_progress_due = True
        self.arrived.set()


class ServerSentEvents:
    """Serves the streams of all clients."""

    def __init__(self, server: "WebServer") -> None:
        self._server = server

    async def serve(self, request: Request, names: list[str], client: "Client") -> Response | None:
        """Send the events from now on, or after the last one that the client has. Raises Problem."""
        server = self._server
        principal, account = client.principal, client.account
        cursor, after, has_gap = self._cursor(request, names, principal)
        response = Response(HTTPStatus.OK, b"", "text/event-stream", {"X-Accel-Buffering": "no"})
        if request.method == "HEAD":
            return response
        if not server.has_connection_for(principal):
            raise too_many(NO_ROOM_FOR_GUESTS, 5)
        quota = server.quotas.connect(account)
        if quota is None:
            raise too_many("This caller has too many connections.", 5)
        with contextlib.suppress(TimeoutError, ConnectionError), contextlib.ExitStack() as cleanup:
            cleanup.callback(server.quotas.disconnect, account, quota)
            async with asyncio.timeout(None) as streaming:

                def end(_why: str = "") -> None:
                    if not streaming.expired():
                        streaming.reschedule(0)

                watch = LoginWatch(server.logins, client.token, client.request, principal, end)
                watch.start()
                cleanup.callback(watch.stop)
                wakeup = Wakeup()
                server.streams[end] = wakeup.report_progress
                cleanup.callback(server.streams.pop, end)
                request.connection.start_stream(request, response)
                await self._stream(request, cursor, wakeup, after, has_gap)
        return None

    def _cursor(
        self, request: Request, names: list[str], principal: Principal
    ) -> tuple[Cursor, Position, bool]:
        server = self._server
        actor, event = server.exposure.current_names(unquote(names[0]), unquote(names[-1]))
        if len(names) not in (2, 3) or (actor, event) not in server.exposure.events:
            detail = f"{actor} has no event {event}: see /openapi.json."
            raise Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", detail)
        actor_type, id = server.exposure.events[actor, event]
        kind = server.exposure.app.actor_types[actor_type].key
        key = key_of(kind, names[1]) if len(names) == 3 else None
        if refusal := server.policy.check_subscription(principal, actor_type, id, key):
            raise refused(refusal)
        stream = server.feed.streams[actor_type]
        after, has_gap = _resumption(request.headers.get("Last-Event-ID", ""), server.cluster)
        after = after or stream.position
        caller = principal.caller.encode()
        return Cursor.after(stream, (id, key), after, caller, server.reader_checks), after, has_gap

    async def _stream(
        self,
        request: Request,
        cursor: Cursor,
        wakeup: Wakeup,
        after: Position,
        has_gap: bool,
    ) -> None:
        arrived = wakeup.arrived
        cursor.watch(arrived.set)
        try:
            # The browser remembers an id without data, so it resumes here even before any event.
            text = b": connected\n" + self._id(after) + (GAP if has_gap else b"\n")
            while True:
                arrived.clear()
                if cursor.skip_gap():
                    text += self._id(cursor.stream.floor) + GAP
                text += self._texts(cursor.read(RUN_BYTES_MAX)[0])
                if wakeup.is_progress_due and (position := cursor.new_position()):
                    text += self._id(position) + b"\n"
                wakeup.is_progress_due = False
                if text:
                    # Under Python 3.11, `wait_for` could swallow the cancellation that ends a stream.
                    async with asyncio.timeout(self._server.limits.slow_s_max):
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
        return b"id: %s:%d.%d.%d\n" % (self._server.cluster[:8].encode(), *position)

    def _texts(self, run: bytes) -> bytes:
        exposure, chunks = self._server.exposure, list[bytes]()
        for event in frames.Decoder().receive(run):
            assert isinstance(event, frames.EventFrame)
            key = exposure.app.decode_key(event.actor_type, event.key)
            try:
                message = exposure.json_of(event.message_id, event.version, event.body)
            except Unreadable as error:
                self._server.warn(
                    f"An event {error} of entry {event.position[0]} does not fit its class, so "
                    f"server-sent events have a gap there: {describe_error(error.__cause__ or error)}"
                )
                chunks.append(self._id(event.position) + GAP)
                continue
            data = b'{"key":%s,"event":%s}' % (encode_json(key), message)
            chunks.append(self._id(event.position) + b"data: %s\n\n" % data)
        return b"".join(chunks)


def _resumption(last_id: str, cluster: str) -> tuple[Position | None, bool]:
    """After which position to continue, where None means from now on, and whether that is a gap.
    Another cluster's id counts only as far as the two logs are the same."""
    prefix, _, numbers = last_id.partition(":")
    try:
        index, ordinal, number = map(int, numbers.split("."))
    except ValueError:
        return None, bool(last_id)
    shared = index if prefix == cluster[:8] else 0
    if prefix != cluster[:8] and re.fullmatch("[0-9a-f]{8}", prefix):
        shared = last_shared_index(bytes.fromhex(cluster), bytes.fromhex(prefix))
    if index > shared:
        return (shared, frames.END_OF_INDEX, frames.END_OF_INDEX) if shared else BEFORE_ALL, True
    return (index, ordinal, number), False
