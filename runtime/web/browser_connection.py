"""One browser's WebSocket.

Guarantees: a request reaches the cluster only if the policy lets it pass, in a session of the
principal, as a valid frame. A request that exceeds a limit fails without affecting others; a message that
/leftfold.js would never send closes the connection, with the reason. A browser that sends too fast is
throttled. One that reads too slowly gets no more events until it has caught up, and is not read
meanwhile; events are not queued for it (event_stream.py), and the cluster's window bounds its replies.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, cast

from aiohttp import WSCloseCode, WSMsgType
from attrs import evolve

from ...actors.message import message_version
from ...actors.post import EncodedCommand
from ...actors.protocol.slot_layout import (
    COMMAND,
    HEADER,
    STAMPED_UNANSWERED_MAX,
    WITHOUT_CALLER,
    SessionKind,
    SlotType,
    Status,
)
from ...actors.schema.routes import Route, encode_body
from ...actors.system_messages.access_requests import FindSession, SessionOwner
from ...actors.system_messages.system_requests import NO_KEY, SYSTEM
from ...actors.system_messages.web_requests import FindActor, Outcome, SetWill
from ..client import tracing
from ..client.refusals import ANSWERS_UNREAD, MEMORY_FULL
from ..protocol import client_frames as frames
from ..serving.token_bucket import Bucket
from .actor_quota import Denied
from .browser_protocol import (
    ABSENT,
    CANCEL_WILL,
    LIVE,
    PATCHED,
    PRESENT,
    TOO_MANY_REQUESTS,
    WILL,
    Access,
    Behind,
    Failed,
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
    frames_of,
    hello_of,
    key_of,
    rejection_frame,
    reply_frame,
    session_of,
    text_of,
)
from .cluster_calls import NO_ROOM
from .dense_bodies import DENSE_VALUES, are_dense
from .live_answers import LiveAnswers
from .live_queries import Request
from .logins import LoginFailed, LoginRequest, LoginWatch
from .page_arguments import TOO_LARGE, CheckedFrames, checked_frame, checked_frames, needs_check
from .page_events import PageEvents
from .page_failures import PageFailures
from .page_requests import PageRequests
from .page_spans import PageSpans
from .policy import Refusal, Verdict
from .presence import owner_of, page_owners
from .principal import Principal
from .quotas import BYTES_PER_REQUEST, HOUR_S
from .user_reserve import NO_ROOM_FOR_GUESTS, UNMARKED_WILL
from .websocket import WebSocket

if TYPE_CHECKING:
    from .process import WebServer

SESSION = slice(8, 24)
SESSIONLESS = SlotType.PING, LIVE, PATCHED
"""The frames that do not reach the cluster in the page's session."""
NUMBERED = SlotType.COMMAND, WILL, CANCEL_WILL, PRESENT, ABSENT
"""The frames that become commands of that session."""
QUERIES = SlotType.QUERY, LIVE, PATCHED
WITH_ARGUMENTS = {*NUMBERED, *QUERIES} - {CANCEL_WILL}
FRAMES_PER_STEP = 256
BYTES_PER_TURN = 8 * 1024
"""After reading this much, a page lets others run. Receiving a buffered message does not yield."""
SCANNED_PER_REQUEST = 2_000
"""A subscription that goes back this many events counts as one more request."""
TOO_MANY_PAGES = "This user has opened too many pages within an hour."
FOREIGN_SESSION = "This session belongs to another user."
SESSION_CHANGES_PER_HOUR_MAX = 10
"""For one connection, since a stranger may have no other quota. A page needs two or three."""


class BrowserConnection:
    """Serves one WebSocket."""

    _principal: Principal
    """Set by the greeting, before anything else is read."""

    def __init__(self, server: "WebServer", socket: WebSocket, request: LoginRequest) -> None:
        self.server, self.socket, self._request = server, socket, request
        self._flush_soon = partial(server.flush_soon, self)
        socket.on_writable = self._flush_soon
        self.visitor = b""
        """The session of the Hello, which a page repeats on each connection, whichever it uses."""
        self.session = b""
        self.address = b""
        """The session in the cluster. It differs for each caller, so that a user who logs in
        on somebody else's page does not continue that user's session."""
        self._has_used_alias = False
        self._mark = 0
        """WITHOUT_CALLER keeps the commands of a guest without an alias out of a user's session."""
        self._session_changes = Bucket(
            SESSION_CHANGES_PER_HOUR_MAX, SESSION_CHANGES_PER_HOUR_MAX / HOUR_S
        )
        self.caller = b""
        self.follows_builds = False
        self.events = PageEvents(socket, self.send_text, self._flush_soon, server.reader_checks)
        self.requests = PageRequests(server.overload.pages, server.link.send)
        self.live: set[int] = set()
        self._quota = server.quotas.of("")
        self._account = ""
        self._page: tuple[bytes, bytes] | None = None
        """See `page_owners`."""
        self._login: LoginWatch | None = None
        self._out: list[bytes] = []
        self._answers = LiveAnswers(server.patches)
        self._failures = PageFailures()
        self._sync: tuple[int, int] | None = None
        """The lowest and the highest index that the page waits for."""
        self._spans = PageSpans() if tracing.is_on() else None
        self._reads_slowly = False
        self._is_late = False
        self._closing: tuple[WSCloseCode, str] | None = None
        self._reading: asyncio.Timeout | None = None

    async def serve(self, on_admitted: Callable[[], None] = lambda: None) -> None:
        """Read until the connection ends, or is refused."""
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
        """The login or the policy has ended. The requests that are held back were admitted under it,
        so the page has to send them again on a new connection."""
        self.requests.withdraw()
        self.refuse(reason, again=True)

    # The greeting

    async def _greet(self, cleanup: contextlib.ExitStack) -> bool:
        """Handle the Hello. Returns whether the page is admitted."""
        server, loop = self.server, asyncio.get_running_loop()
        late = "The browser did not name its session in time."
        timer = loop.call_later(server.limits.hello_s_max, lambda: self.refuse(late, again=True))
        try:
            first = await self._receive()
        finally:
            timer.cancel()
        if first is None:
            return False
        hello, session = hello_of(first)
        try:
            principal = await server.logins.check(hello.token, self._request)
        except LoginFailed as failed:
            self.refuse(str(failed), again=True)
            return False
        if principal is None:
            reason = "The token is not accepted." if hello.token else "A token is needed."
            self.refuse(reason, login=True)
            return False
        if not server.has_connection_for(principal):
            self.refuse(NO_ROOM_FOR_GUESTS, again=True)
            return False
        self._principal, self._account = principal, principal.account(session.hex())
        quota = server.quotas.connect(self._account)
        if quota is None:
            self.refuse("This user has too many connections.", again=True)
            return False
        cleanup.callback(server.quotas.disconnect, self._account, quota)
        if not quota.take_session(session, loop.time()):
            self.refuse(TOO_MANY_PAGES, again=True)
            return False
        self._quota, self.caller = quota, principal.caller.encode()
        self.visitor = session
        self._enter(session)
        self._login = LoginWatch(
            server.logins,
            hello.token,
            self._request,
            principal,
            self.revoke,
            lambda: self.send_text(Renew()),
        )
        self._login.start()
        cleanup.callback(self._login.stop)
        cleanup.callback(self._leave)
        cleanup.enter_context(server.silence.watching(self.socket))
        server.greeted(self)
        return True

    def _enter(self, session: bytes) -> None:
        self.session, self.address = session, self._principal.address_of(session)
        self._has_used_alias = False
        self._mark = 0

    async def _check_session(self) -> None:
        """Ask whether a guest's session has its alias. This is done for each batch, since an older
        web server's OPEN may be under way. A replica before 0.8.0 cannot tell. Raises Violation."""
        _, owner = await self.server.calls.system_query(FindSession(self.session))
        owner = owner or SessionOwner(has_caller=False)
        if owner.has_caller:
            raise Violation(FOREIGN_SESSION)
        self._mark = WITHOUT_CALLER if owner.checks_marks else 0
        if self.address == self.session or self._closing is not None:
            return
        if owner.uses_alias:
            self._has_used_alias = True
        elif self._has_used_alias:  # The answers that are under way would be lost.
            self.refuse("This session has moved.", again=True)
        else:
            self._leave_alias()

    def _leave_alias(self) -> None:
        """Use the id that the guest has chosen, as older web servers do. Raises Violation."""
        holder = self.server.browsers.get(self.session)
        if holder is not None and holder.caller:
            raise Violation(FOREIGN_SESSION)
        alias, self.address = self.address, self.session
        self.server.moved(self, alias)

    @property
    def owner(self) -> bytes:
        """The owner of the page's wills."""
        return owner_of(self.caller, self.visitor)

    def _leave(self) -> None:
        for number in [*self.events.cursors, *self.live]:
            self._stop(number)
        if self._page is not None:
            self.server.presence.disconnect(self._page[0])
        if self._spans is not None:
            self._spans.end(self._out)
            self._spans.close()
        self.server.closed(self)

    # From the browser

    async def _receive(self) -> str | bytes | None:
        message = await self.socket.receive()
        return message if self._closing is None else None

    async def _read(self) -> None:
        turn_bytes = 0
        while (message := await self._receive()) is not None:
            if isinstance(message, str):
                await self._spend(await self._take_text(message))
                continue
            key_bytes_max = self.server.calls.key_bytes_max
            requests = frames_of(message, self.session, self._frame_bytes_max, key_bytes_max)
            for at in range(0, len(requests), FRAMES_PER_STEP):
                step = requests[at : at + FRAMES_PER_STEP]
                ready = await self._check_if_dense(step) if len(message) > DENSE_VALUES else {}
                await self._take_frames(step, ready)
            if not requests:
                await self._spend(1)
            turn_bytes += len(message)
            if turn_bytes >= BYTES_PER_TURN:
                turn_bytes = 0
                await asyncio.sleep(0)

    async def _spend(self, count: int) -> None:
        """Count requests, and wait until the caller, the browser and the cluster have room for more."""
        if wait_s := self._quota.requests.borrow(count, asyncio.get_running_loop().time()):
            await asyncio.sleep(wait_s)
        if self.socket.draining is not None:
            await asyncio.shield(self.socket.draining)
        await self.server.writable.wait()

    async def _take_text(self, text: str) -> int:
        """Returns how many requests it counts as."""
        match message := decoded(text):
            case Subscribe():
                return 1 + await self._subscribe(message) // SCANNED_PER_REQUEST
            case Access():
                self._watch_access(message)
            case Stop(number):
                self._stop(number)
            case Token(token):
                assert self._login is not None
                self._login.renew(token)
            case Sync(index):
                low, high = self._sync or (index, index)
                self._sync = min(low, index), max(high, index)
                self.server.syncing.add(self)
                self.server.poll_soon()
                self._flush_soon()
            case UseSession(id):
                self._use_session(session_of(id))
            case Page(id):
                self._name_page(id.encode())
            case FollowBuilds():
                self.follows_builds = True
                self.server.send_build(self)
            case Hello():
                raise Violation("Only the first message may name the session: use /leftfold.js.")
        return 1

    def _use_session(self, session: bytes) -> None:
        """The page's session has expired, or may have. All else goes on as it is."""
        now_s = asyncio.get_running_loop().time()
        if not self._session_changes.take(now_s):
            self.refuse("This connection has changed its session too often.", again=True)
            return
        if not self._quota.take_session(session, now_s):
            self.refuse(TOO_MANY_PAGES, again=True)
            return
        former = self.address
        self._enter(session)
        self._failures = PageFailures()
        self.server.moved(self, former)
        self.send_text(UseSession(session.hex()))

    def _name_page(self, id: bytes) -> None:
        if self._page is not None:
            raise Violation("This connection has already named its page.")
        # Without a caller, only the visitor connects a page with the one before the reload.
        self._page = page_owners(self.caller, id if self.caller else self.visitor)
        self.server.presence.connect(self._page[0])
        if not self._quota.take_session(self._page[0], asyncio.get_running_loop().time()):
            self.refuse(TOO_MANY_PAGES, again=True)

    async def _check_if_dense(self, requests: list[Frame]) -> CheckedFrames:
        """Check the arguments in a thread, if they have very many values. This admits nothing,
        since the login or the policy may end meanwhile."""
        await self.server.has_policy.wait()
        if not are_dense(frame.body for _, frame in self._costly(requests)):
            return {}

        def check() -> CheckedFrames:  # It uses the build that is served when its turn has come.
            return checked_frames(self._costly(requests), self._frame_bytes_max)

        return await self.server.dense_bodies.read(check, self._principal.caller)

    def _costly(self, requests: list[Frame]) -> list[tuple[Route, Frame]]:
        """The allowed requests whose check may visit each value."""
        calls = [(self._route(frame), frame) for frame in requests if frame.kind in WITH_ARGUMENTS]
        return [
            (route, frame)
            for route, frame in calls
            if isinstance(route, Route) and needs_check(route)
        ]

    def _route(self, frame: Frame) -> Route | Refusal:
        policy, id = self.server.policy, frame.message_id
        is_command = frame.kind not in QUERIES
        routes = policy.exposure.commands if is_command else policy.exposure.queries
        return policy.check_call(self._principal, id, is_command=is_command) or routes[id]

    def _checked(self, route: Route, frame: Frame, ready: CheckedFrames) -> Frame | Outcome:
        """A release has new routes, so nothing that the former build has checked is used."""
        if ready and (route, frame) in ready:
            return ready[route, frame]
        return checked_frame(route, frame, self._frame_bytes_max)

    async def _take_frames(self, requests: list[Frame], ready: CheckedFrames) -> None:
        server = self.server
        denied: Denied = set()
        await self._wait_for_policy(requests)
        # Large answers may have arrived since the last request.
        if wait_s := self.charge_answer(0):
            await asyncio.sleep(wait_s)
        if self._spans is not None:
            for frame in requests:
                self._spans.begin(server.exposure, frame.kind, frame.message_id, frame.number)
        if self._account:
            commands = server.exposure.commands
            sent = {
                (commands[frame.message_id], frame.key)
                for frame in requests
                if frame.kind in (SlotType.COMMAND, WILL, PRESENT, ABSENT)
                and frame.message_id in commands
            }
            if unknown := server.actor_quota.unknown(sent):
                denied = await server.actor_quota.charge_page(
                    self._quota, self.caller.decode(), unknown, has_leader=server.link.connected
                )
        if server.reserve.applies_to(self._principal):
            await self._make_way_for_users(requests)
        is_doubtful = self._principal.may_have_older_address(self.session)
        if is_doubtful and any(frame.kind not in SESSIONLESS for frame in requests):
            await self._check_session()
        await self._wait_for_policy(requests)  # The waits above may have spanned an outage.
        if self._closing is None:
            forwarded = [self._pass_on(frame, denied, ready) for frame in requests]
            await self.requests.forward(forwarded, self._account or self)
        await self._spend(sum(1 + len(frame.body) // BYTES_PER_REQUEST for frame in requests))

    async def _wait_for_policy(self, requests: list[Frame]) -> None:
        has_policy = self.server.has_policy
        if not has_policy.is_set() and any(frame.kind != SlotType.PING for frame in requests):
            await has_policy.wait()

    async def _make_way_for_users(self, requests: list[Frame]) -> None:
        """Wait until a guest's commands can be judged by a recent usage, and judge its session."""
        server = self.server
        if sizes := [len(frame.body) for frame in requests if frame.kind in NUMBERED]:
            await self._wait_for_policy(requests)  # Places would expire during this wait.
            await server.guest_window.enter(self.session, sizes)
        if any(map(_opens_lasting_session, requests)):
            server.poll_soon()
            if server.reserve.refuses_lasting_session(self._principal):
                self.refuse(NO_ROOM_FOR_GUESTS, again=True)

    def _pass_on(self, frame: Frame, denied: Denied, ready: CheckedFrames) -> bytes:
        """The frame to forward to the cluster. The caller is set here, whatever the browser claims."""
        kind, id, body = frame.kind, frame.message_id, frame.body
        if kind == SlotType.PING:
            self.send_frame(HEADER.pack(HEADER.size + len(body), SlotType.PONG, id) + body)
        elif kind == SlotType.OPEN:
            return frames.open_session(self.address, self.caller, frame.session_kind, frame.number)
        elif kind == SlotType.CLOSE:
            return frames.close_session(self.address)
        elif kind not in QUERIES:
            return self._command(frame, denied, ready)
        else:
            return self._query(frame, ready)
        return b""

    def _query(self, frame: Frame, ready: CheckedFrames) -> bytes:
        if isinstance(route := self._route(frame), Refusal):
            self._fail_query(frame, *route)
        elif isinstance(checked := self._checked(route, frame, ready), Outcome):
            self._fail_query(frame, *self._failure(checked))
        elif frame.kind != SlotType.QUERY:
            self._watch(checked)
        else:
            _, id, number, _, version, key, body = checked
            stamp = self.server.policy.stamps[id]
            return frames.query(id, self.address, number, key, body, version, self.caller, stamp)
        return b""

    @property
    def _frame_bytes_max(self) -> int:
        return self.server.calls.frame_bytes_max - len(self.caller)

    def _failure(self, outcome: Outcome) -> tuple[int, str, bytes]:
        status, body = outcome.status, outcome.body
        details = rejection_frame(self.server.exposure.rejection(status, body))
        return status, self.server.reason(status, body).decode(), details

    def _command(self, frame: Frame, denied: Denied, ready: CheckedFrames) -> bytes:
        kind, id, number, unanswered, version, key, body = frame
        if self.server.reserve.needs_confirmation(self._principal, unanswered):
            self.server.guest_window.answered(self.session)
            status = Status.WINDOW_EXCEEDED
            self.send_frame(reply_frame(SlotType.REPLY, number, (0, 0), status, 0, 0, b""))
            return b""
        if isinstance(route := self._route(frame), Refusal):
            return self._fail_command(frame, *route)
        runs_later = kind in (WILL, PRESENT)
        is_marked = id in self.server.policy.leaving
        if runs_later and self.server.reserve.refuses_will(self._principal, is_marked=is_marked):
            return self._fail_command(frame, Status.FORBIDDEN, UNMARKED_WILL)
        if kind != CANCEL_WILL:
            is_leaving = is_marked and not runs_later
            if not self.server.admit_command(self._principal, is_leaving=is_leaving):
                return self._fail_command(frame, TOO_MANY_REQUESTS, NO_ROOM_FOR_GUESTS)
            if isinstance(checked := self._checked(route, frame, ready), Outcome):
                return self._fail_command(frame, *self._failure(checked))
            version, body = checked.version, checked.body
        is_overdrawn = kind != CANCEL_WILL and self.server.actor_quota.is_overdrawn(
            self._quota, route
        )
        if is_overdrawn or (route.message_id, key) in denied:
            reason = "this user has created too many actors: try again later"
            return self._fail_command(frame, TOO_MANY_REQUESTS, reason)
        stamp = self.server.policy.stamps[id]
        if kind != SlotType.COMMAND:
            command = EncodedCommand(cast(Any, route.actor.key.__name__), key, id, version, body)
            will = self.server.presence.will_for(kind, command, self.owner, self._page)
            will = evolve(will, stamp=stamp)
            if runs_later:
                self.server.presence.expect_will(will.owner)
            id, version, key, body = SYSTEM, message_version(SetWill), NO_KEY, encode_body(will)
            if COMMAND.size + len(body) > self.server.calls.frame_bytes_max:
                return self._fail_command(frame, Status.BAD_REQUEST, TOO_LARGE)
        # A larger count would let the page choose its own stamp.
        unanswered = min(unanswered, STAMPED_UNANSWERED_MAX) | self._mark | stamp
        return frames.command(id, self.address, number, unanswered, key, body, version)

    def _fail_command(self, frame: Frame, status: int, reason: str, details: bytes = b"") -> bytes:
        """A session's numbers have no gaps, so an empty command takes this one's place. If another
        web server has passed the real one on before, the cluster repeats its reply."""
        self._failures.add(frame.number, status, reason, details)
        unanswered = frame.unanswered | self._mark
        return frames.command(SYSTEM, self.address, frame.number, unanswered, NO_KEY, b"")

    def take_refusal(self, refused: bytes) -> None:
        """The page retries a refused request, except that full memory fails a command."""
        refusal = frames.decode(refused)
        assert isinstance(refusal, frames.Refused)
        if refusal.reason != MEMORY_FULL or self.server.welcome is None:
            self.send_frame(refused)
            return
        number = refusal.request
        unanswered = min(number, self.server.welcome.window)  # This confirms no reply.
        frame = Frame(SlotType.COMMAND, SYSTEM, number, unanswered, 0, NO_KEY, b"")
        self.server.link.send(self._fail_command(frame, HTTPStatus.INSUFFICIENT_STORAGE, NO_ROOM))

    def _fail_query(self, frame: Frame, status: int, reason: str, details: bytes = b"") -> None:
        kind = SlotType.ANSWER if frame.kind == SlotType.QUERY else LIVE
        answer = reply_frame(kind, frame.number, (0, 0), status, 0, 0, reason.encode())
        self.send_frame(answer + details)

    # Subscriptions

    def _limit_reason(self, number: int) -> str:
        """Why the page may not subscribe to more, if it may not. Raises Violation."""
        if number in self.live or number in self.events.cursors:
            raise Violation("Two subscriptions have the same number.")
        count_max = self.server.limits.subscriptions_max
        if len(self.events.cursors) + len(self.live) >= count_max:
            return f"A page has at most {count_max} subscriptions and live queries."
        return ""

    def _watch(self, frame: Frame) -> None:
        server, number = self.server, frame.number
        request = Request(
            frame.message_id, frame.version, frame.key, frame.body, self.caller.decode()
        )
        count_max = server.limits.caller_live_queries_max
        if request.frame_bytes > server.calls.frame_bytes_max:
            self._fail_query(frame, Status.BAD_REQUEST, TOO_LARGE)
        elif reason := self._limit_reason(number):
            self._fail_query(frame, TOO_MANY_REQUESTS, reason)
        elif self._quota.live_queries >= count_max:
            self._fail_query(
                frame, TOO_MANY_REQUESTS, f"A user has at most {count_max} live queries."
            )
        elif server.reserve.refuses_another(
            self._principal, len(server.live), server.live.count_max
        ):
            self._fail_query(frame, TOO_MANY_REQUESTS, NO_ROOM_FOR_GUESTS)
        elif not server.live.watch(self, number, request):
            self._fail_query(frame, TOO_MANY_REQUESTS, "The web server has too many live queries.")
        else:
            if frame.kind == PATCHED:
                self._answers.use_patches(number, frame.unanswered)
            self.live.add(number)
            self._quota.live_queries += 1
            server.poll_soon()

    def _watch_access(self, message: Access) -> None:
        """A verdict that depends on the state is a live query; any other is sent once."""
        policy, key = self.server.policy, key_of(message.key)
        if len(key) > frames.KEY_BYTES_MAX:
            raise Violation("The key is too long.")
        if not message.message:
            verdict = policy.may_receive(self._principal, message.actor)
        elif message.message in policy.commands:
            verdict = policy.may_call(self._principal, message.message)
        else:
            verdict = Verdict.REFUSED
        find = FindActor(message.actor, key, message.message)
        if verdict is Verdict.UP_TO_REPLICA:
            self._watch(Frame(LIVE, SYSTEM, message.number, 0, 0, NO_KEY, encode_body(find)))
        else:
            status = Status.OK if verdict is Verdict.ALLOWED else Status.FORBIDDEN
            self.send_frame(reply_frame(LIVE, message.number, (0, 0), status, 0, 0, b""))

    async def _subscribe(self, message: Subscribe) -> int:
        """Returns how many retained events the subscription has to scan."""
        key = None if message.key is None else key_of(message.key)
        topic = message.actor, message.message, key
        if refusal := self.server.policy.check_subscription(self._principal, *topic):
            name = "Forbidden" if refusal.status == Status.FORBIDDEN else "UnknownMessage"
            self.send_text(Failed(message.number, name, refusal.reason))
            return 0
        if len(key or b"") > frames.KEY_BYTES_MAX:
            self.send_text(Failed(message.number, "BadRequest", "the key is too long"))
            return 0
        if reason := self._limit_reason(message.number):
            self.send_text(Failed(message.number, "TooManyRequests", reason))
            return 0
        stream = self.server.feed.streams[message.actor]
        return await self.events.subscribe(message, stream, key, self.caller)

    def _stop(self, number: int) -> None:
        if number in self.events.cursors:
            self.events.stop(number)
        elif number in self.live:
            self.live.remove(number)
            self._quota.live_queries -= 1
            self._answers.forget(number)
            self.server.live.unwatch(self, number)

    # To the browser

    def send_frame(self, frame: bytes) -> None:
        """Send a frame with the next flush."""
        self._out.append(frame)
        self._flush_soon()

    def send_reply(self, frame: bytes) -> None:
        """Send the reply to a command; for a placeholder, the withheld command's error."""
        self.send_frame(self._failures.explained(frame))

    def send_query_answer(self, frame: bytes) -> None:
        """Send the answer to a query. If it is large, and the browser has yet to read earlier output,
        the page is told to ask again."""
        if len(frame) >= BYTES_PER_REQUEST:
            self.charge_answer(len(frame))
            if not self._has_room:
                size, tag = frames.REFUSED.size, SlotType.QUERY << 8 | ANSWERS_UNREAD
                frame = HEADER.pack(size, SlotType.REFUSED, tag) + frame[HEADER.size : size]
        self.send_frame(frame)

    def charge_answer(self, size: int) -> float:
        """Count a large answer against the caller's rate. Returns the seconds until it is paid for."""
        return self._quota.charge_bytes(size, asyncio.get_running_loop().time())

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
        valid = self.server.live.confirm(self) if self.live else high
        if valid >= low:
            self.send_text(Synced(valid))
            self._sync = (valid + 1, high) if valid < high else None
        if self._sync is None:
            self.server.syncing.discard(self)

    @property
    def _has_room(self) -> bool:
        return self.socket.draining is None

    def _send_out(self) -> None:
        if self._out:
            out, self._out = self._out, []
            if self._spans is not None:
                self._spans.end(out)
            self._send(WSMsgType.BINARY, b"".join(out))

    def _send(self, kind: WSMsgType, message: bytes) -> None:
        if self._closing is None:
            self.socket.send(kind, message)


def _opens_lasting_session(frame: Frame) -> bool:
    return frame.kind == SlotType.OPEN and frame.session_kind != SessionKind.EVICTABLE
