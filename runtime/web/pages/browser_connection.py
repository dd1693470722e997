"""One browser's WebSocket: its greeting, its session, and how fast it is read and written to.

Such a connection is called a *page*. It judges nothing itself. Frames go through page_calls.py, and
subscriptions through page_subscriptions.py, which both ask the *gate*, the judge of all requests
(access/gate.py).

Guarantees: a message that /leftfold.js would never send closes the connection, with the reason. A
browser that sends too fast is throttled. A browser that reads too slowly gets no more events until
it has caught up, and is not read meanwhile; events are not queued for it (event_stream.py), and the
cluster's window bounds its replies.

`serve` greets the page, and then reads its messages until the connection ends. Output is queued,
and `flush` sends it in this order: replies, live answers, Synced, events. A *live answer* is
a new answer to a query that the page follows, and Synced says up to which log index those answers
are current. The classes of the messages are in wire/browser_protocol.py.

A page has three ids. `session` is what the browser calls its current session, `address` is that
session's id in the cluster, and `visitor` is the session of its Hello. A *will* is a command that
runs once its sender has left.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from time import monotonic_ns
from typing import Any

from aiohttp import WSCloseCode, WSMsgType

from ....actors.protocol.slot_layout import HEADER, SlotType
from ....actors.system_messages.web_requests import Outcome
from ...client import tracing
from ...client.refusals import ANSWERS_UNREAD
from ...protocol import client_frames as frames
from ...serving.token_bucket import Bucket
from ..access.client import Client
from ..access.gate import Gate
from ..access.logins import LoginFailed, LoginRequest, LoginWatch
from ..access.policy import Refusal
from ..access.quotas import BYTES_PER_REQUEST, HOUR_S
from ..live.live_answers import LiveAnswers
from ..load.dense_bodies import DENSE_VALUES
from ..wire.browser_protocol import (
    LIVE,
    TOO_MANY_REQUESTS,
    Access,
    Behind,
    FollowBuilds,
    Frame,
    Hello,
    Page,
    Refused,
    Renew,
    Stop,
    Subscribe,
    Sync,
    Synced,
    Token,
    UseSession,
    Violation,
    decoded,
    hello_of,
    reply_frame,
    session_of,
    text_of,
)
from .open_pages import OpenPages
from .page_calls import PageCalls
from .page_events import PageEvents
from .page_failures import PageFailures
from .page_requests import PageRequests
from .page_spans import PageSpans
from .page_subscriptions import PageSubscriptions, Sources
from .page_times import PageTimes
from .presence import owner_of, page_owners
from .websocket import WebSocket

FRAMES_PER_STEP = 256
BYTES_PER_TURN = 8 * 1024
"""After reading this much, a page lets others run. Receiving a buffered message does not yield."""
SCANNED_PER_REQUEST = 2_000
"""A subscription that goes back this many events counts as one more request."""
SESSION_CHANGES_PER_HOUR_MAX = 10
"""The limit on one connection's changes of session, since an anonymous client may have no other
quota. A page needs two or three."""


class BrowserConnection:
    """Serves one WebSocket."""

    # Slots save memory: Python stores an instance with more than 30 attributes in a large
    # dictionary of its own.
    __slots__ = (
        *("_gate", "_pages", "_calls", "_sources", "socket", "_request", "_flush_soon"),
        *("client", "caller", "_login", "is_revoked", "presence_owners", "follows_builds"),
        *("visitor", "session", "address", "_session_changes"),
        *("requests", "failures", "spans", "_times", "events", "_answers", "subscriptions"),
        *("_out", "_sync", "_reads_slowly", "_is_late", "_closing", "_reading"),
    )

    client: Client
    """Set by the greeting, before anything else is read."""

    def __init__(
        self,
        gate: Gate,
        pages: OpenPages,
        calls: PageCalls,
        sources: Sources,
        socket: WebSocket,
        request: LoginRequest,
    ) -> None:
        self._gate, self._pages, self._calls, self._sources = gate, pages, calls, sources
        self.socket, self._request = socket, request
        self._flush_soon = partial(pages.flush_soon, self)
        socket.on_writable = self._flush_soon
        self.caller = b""
        self.visitor = b""
        """The session that the Hello has named. A page names the same one on each connection, even
        if it has since moved to another session, so it identifies a page without a login."""
        self.session = b""
        self.address = b""
        """The id that the page's session has in the cluster. It differs for each caller, so that a
        user who logs in on somebody else's page does not continue that user's session."""
        self._session_changes = Bucket(
            SESSION_CHANGES_PER_HOUR_MAX, SESSION_CHANGES_PER_HOUR_MAX / HOUR_S
        )
        self.presence_owners: tuple[bytes, bytes] | None = None
        """The two ids that own the wills of this page's presence: one while the page is there, and
        one once it has gone (`page_owners`). It is None until the page has named itself."""
        self.follows_builds = False
        self.is_revoked = False
        self.requests = PageRequests(pages.overload.pages, calls.link.send)
        self.failures = PageFailures()
        self.spans = PageSpans() if tracing.is_on() else None
        self._times = PageTimes(pages.metrics)
        self.events = PageEvents(socket, self.send_text, self._flush_soon, sources.reader_checks)
        self._answers = LiveAnswers(sources.patches)
        self.subscriptions = PageSubscriptions(self, gate, sources, self.events, self._answers)
        self._login: LoginWatch | None = None
        self._out: list[bytes] = []
        """The frames that wait for the next flush."""
        self._sync: tuple[int, int] | None = None
        """The lowest and the highest log index that the page waits for its live queries to
        reach."""
        self._reads_slowly = False
        """Whether events wait because the browser has not read the earlier output."""
        self._is_late = False
        """Whether an overload delays the page's requests."""
        self._closing: tuple[WSCloseCode, str] | None = None
        """The code and the reason with which to close, once the connection has been refused."""
        self._reading: asyncio.Timeout | None = None
        """A timeout without a deadline, through which `refuse` interrupts the reading."""

    async def serve(self, on_admitted: Callable[[], None] = lambda: None) -> None:
        """Read until the connection ends, or is refused."""
        # The TimeoutError is how `refuse` interrupts the reading.
        with contextlib.suppress(TimeoutError), contextlib.ExitStack() as cleanup:
            async with asyncio.timeout(None) as self._reading:
                try:
                    if self._closing is None and await self._greet(cleanup):
                        on_admitted()
                        await self._read()
                except Violation as violation:
                    self.refuse(str(violation))
                finally:
                    self._reading = None
        await self.socket.close(*(self._closing or (WSCloseCode.OK, "")))

    def refuse(self, reason: str, *, again: bool = False, login: bool = False) -> None:
        """Close the connection with this reason. With `again`, the page reconnects."""
        if self._closing is None:
            self.send_text(Refused(reason, "later" if again else "never", login))
            self._closing = (
                WSCloseCode.TRY_AGAIN_LATER if again else WSCloseCode.POLICY_VIOLATION,
                reason,
            )
            if self._reading is not None:
                self._reading.reschedule(0)

    def revoke(self, reason: str) -> None:
        """Pass nothing more on, as when the login or the policy has ended. The page sends the
        requests that are held back again on a new connection."""
        self.is_revoked = True
        self.requests.withdraw()
        self.refuse(reason, again=True)

    @property
    def is_closing(self) -> bool:
        """Whether the connection has been refused."""
        return self._closing is not None

    # The greeting

    async def _greet(self, cleanup: contextlib.ExitStack) -> bool:
        """Handle the Hello. Returns whether the page is admitted."""
        gate, loop = self._gate, asyncio.get_running_loop()
        late = "The browser did not name its session in time."
        timer = loop.call_later(gate.limits.hello_s_max, lambda: self.refuse(late, again=True))
        try:
            first = await self._receive()
        finally:
            timer.cancel()
        if first is None:
            return False
        hello, session = hello_of(first)
        try:
            client = await gate.log_in(hello.token, self._request, session.hex(), is_page=True)
        except LoginFailed as failed:
            self.refuse(str(failed), again=True)
            return False
        if client is None:
            reason = "The token is not accepted." if hello.token else "A token is needed."
            self.refuse(reason, login=True)
            return False
        if refusal := gate.connect(client):
            self.refuse(refusal.reason, again=refusal.status == TOO_MANY_REQUESTS)
            return False
        cleanup.callback(gate.disconnect, client)
        self.client, self.caller = client, client.principal.caller.encode()
        if not self._take_session(session):
            return False
        self.visitor = session
        self._enter(session)
        self._login = LoginWatch(
            gate.logins,
            hello.token,
            self._request,
            client.principal,
            self.revoke,
            lambda: self.send_text(Renew()),
        )
        self._login.start()
        cleanup.callback(self._login.stop)
        cleanup.callback(self._leave)
        cleanup.enter_context(self._pages.silence.watching(self.socket))
        self._pages.greeted(self)
        return True

    def _take_session(self, session: bytes) -> bool:
        """Charge a session to the client's quota. If that is used up, close the connection and
        return False."""
        if refusal := self._gate.take_session(self.client, session):
            self.refuse(refusal.reason, again=True)
        return refusal is None

    def _enter(self, session: bytes) -> None:
        self.session, self.address = session, self.client.principal.address_of(session)

    @property
    def owner(self) -> bytes:
        """The owner of the page's wills."""
        return owner_of(self.caller, self.visitor)

    def _leave(self) -> None:
        self.requests.leave()
        self._times.abandon()
        self.subscriptions.stop_all()
        if self.presence_owners is not None:
            self._pages.presence.disconnect(self.presence_owners[0])
        if self.spans is not None:
            self.spans.end(self._out)
            self.spans.close()
        self._pages.closed(self)

    # Input from the browser.

    async def _receive(self) -> str | bytes | None:
        message = await self.socket.receive()
        return message if self._closing is None else None

    async def _read(self) -> None:
        turn_bytes = 0
        while (message := await self._receive()) is not None:
            if isinstance(message, str):
                await self._spend(await self._take_text(message))
                continue
            read_ns = monotonic_ns()
            requests = self._calls.frames_in(self, message)
            self._times.begin(requests, read_ns)
            for at in range(0, len(requests), FRAMES_PER_STEP):
                batch = requests[at : at + FRAMES_PER_STEP]
                # Large answers since the last request may have overdrawn the caller's rate.
                # Charging nothing more tells how long to wait for that.
                if wait_s := self.charge_answer(0):
                    await asyncio.sleep(wait_s)
                await self._calls.take(self, batch, may_be_dense=len(message) > DENSE_VALUES)
                await self._spend(sum(1 + len(frame.body) // BYTES_PER_REQUEST for frame in batch))
            if not requests:
                await self._spend(1)
            turn_bytes += len(message)
            if turn_bytes >= BYTES_PER_TURN:
                turn_bytes = 0
                await asyncio.sleep(0)

    async def _spend(self, count: int) -> None:
        """Count requests, and wait until the caller, the browser and the cluster have room for more."""
        if wait_s := self._gate.throttle(self.client, count):
            await asyncio.sleep(wait_s)
        if self.socket.draining is not None:
            await asyncio.shield(self.socket.draining)
        if not self._calls.writable.is_set():
            await self._calls.writable.wait()

    async def _take_text(self, text: str) -> int:
        """Handle a text message, and return how many requests it counts as."""
        match message := decoded(text):
            case Subscribe():
                return 1 + await self.subscriptions.subscribe(message) // SCANNED_PER_REQUEST
            case Access():
                self.subscriptions.watch_access(message)
            case Stop(number):
                self.subscriptions.stop(number)
            case Token(token):
                assert self._login is not None
                self._login.renew(token)
            case Sync(index):
                low, high = self._sync or (index, index)
                self._sync = min(low, index), max(high, index)
                self._pages.syncing.add(self)
                self._sources.poll_soon()
                self._flush_soon()
            case UseSession(id):
                self._use_session(session_of(id))
            case Page(id):
                self._name_page(id.encode())
            case FollowBuilds():
                self.follows_builds = True
                self._pages.send_build(self)
            case Hello():
                raise Violation("Only the first message may name the session: use /leftfold.js.")
        return 1

    def _use_session(self, session: bytes) -> None:
        """Continue in another session, because the page's session has expired, or may have. Its
        subscriptions go on as they are."""
        if not self._session_changes.take(asyncio.get_running_loop().time()):
            self.refuse("This connection has changed its session too often.", again=True)
            return
        if not self._take_session(session):
            return
        self.requests.leave()  # What is held back belongs to the former session.
        former = self.address
        self._enter(session)
        self.failures = PageFailures()
        self._pages.moved(self, former)
        self.send_text(UseSession(session.hex()))
        self._times.abandon()

    def _name_page(self, id: bytes) -> None:
        """Take the id by which a page is recognized after a reload, and derive the owners of its
        presence from it (presence.py)."""
        if self.presence_owners is not None:
            raise Violation("This connection has already named its page.")
        # Without a caller, only the visitor connects a page with the one before the reload.
        self.presence_owners = page_owners(self.caller, id if self.caller else self.visitor)
        present, _ = self.presence_owners
        self._pages.presence.connect(present)
        # The cluster keeps a presence as long as a session, so it counts against the same quota. If
        # that is used up, this call closes the connection.
        self._take_session(present)

    # To the browser

    def send_frame(self, frame: bytes) -> None:
        """Send a frame with the next flush."""
        self._out.append(frame)
        self._flush_soon()

    def send_reply(self, frame: bytes) -> None:
        """Send the reply to a command. If the web server has refused the command, the cluster got
        an empty one in its place (page_calls.py), and the page gets the web server's error."""
        self.send_frame(self.failures.explained(frame))

    def send_query_answer(self, frame: bytes) -> None:
        """Send the answer to a query. If it is large, and the browser has yet to read earlier output,
        the page is told to ask again."""
        if len(frame) >= BYTES_PER_REQUEST:
            self.charge_answer(len(frame))
            if not self._has_room:
                # The tag holds the refused type and the reason. Session and number are copied from
                # the answer, which has them at the same place.
                size, tag = frames.REFUSED.size, SlotType.QUERY << 8 | ANSWERS_UNREAD
                frame = HEADER.pack(size, SlotType.REFUSED, tag) + frame[HEADER.size : size]
        self.send_frame(frame)

    def refuse_query(self, frame: Frame, refusal: Refusal, details: bytes = b"") -> None:
        """Answer a query or a live query with an error."""
        kind = SlotType.ANSWER if frame.kind == SlotType.QUERY else LIVE
        status, reason, _ = refusal
        answer = reply_frame(kind, frame.number, (0, 0), status, 0, 0, reason.encode())
        self.send_frame(answer + details)

    def charge_answer(self, size: int) -> float:
        """Count a large answer against the caller's rate. Returns the seconds until it is paid for."""
        return self._gate.throttle(self.client, size // BYTES_PER_REQUEST)

    def send_answers(self, answers: dict[int, tuple[int, Outcome] | bytes]) -> None:
        """Send answers of live queries in one message, unless newer ones come before the flush."""
        for number, answer in answers.items():
            self._answers.add(number, answer)
        self._flush_soon()

    def send_text(self, message: Any) -> None:
        """Send a text message, before any frame that is queued later."""
        self._send_out()
        self._send(WSMsgType.TEXT, text_of(message))

    def set_late(self, is_late: bool) -> None:
        """Tell the page whether an overload delays its replies or its live queries."""
        self._is_late = is_late
        self.send_text(Behind(is_late or self._reads_slowly))

    def flush(self) -> None:
        """Send the queued output, and events as far as the browser has room for them."""
        self.socket.cork()
        try:
            self._send_pending()
        finally:
            self.socket.uncork()

    def _send_pending(self) -> None:
        """Send the queued frames. Send the rest only if the socket is not `draining`, which means
        that the browser has too much unread output. Behind tells the page when events begin to wait
        for that reason, and when they no longer do."""
        if self._out:  # Most pages that get an event have nothing else.
            self._send_out()
        if self.socket.draining is not None:
            if not self._reads_slowly and self.events.has_more:
                self._reads_slowly = True
                self.send_text(Behind(True))
            return
        if self._answers:
            self._send(WSMsgType.BINARY, self._answers.take())
        if self._sync is not None:
            self._send_synced(*self._sync)
        if self._closing is None:
            self.events.send()
        if self._reads_slowly and self._has_room and not self.events.has_more:
            self._reads_slowly = False
            self.send_text(Behind(self._is_late))

    def _send_synced(self, low: int, high: int) -> None:
        """Tell the page up to which log index its live queries are current, if that is one that it
        waits for."""
        current_index = self._sources.live.confirm(self) if self.subscriptions.live else high
        if current_index >= low:
            self.send_text(Synced(current_index))
            self._sync = (current_index + 1, high) if current_index < high else None
        if self._sync is None:
            self._pages.syncing.discard(self)

    @property
    def _has_room(self) -> bool:
        return self.socket.draining is None

    def _send_out(self) -> None:
        """Send the queued frames as one message, and end their spans and their timing."""
        if self._out:
            out, self._out = self._out, []
            if self.spans is not None:
                self.spans.end(out)
            if self._closing is None:
                self.socket.send(WSMsgType.BINARY, b"".join(out))
                self._times.end(out)

    def _send(self, kind: WSMsgType, message: bytes) -> None:
        if self._closing is None:
            self.socket.send(kind, message)
