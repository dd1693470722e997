"""The web server's process: one event loop, and what all browsers share.

`WebServer.run` serves until it is cancelled; routes.py has the routes. One task polls the cluster for
changes, shortly after a reply or an event and otherwise at an interval. Its answer says which live
queries to rerun, and whether another build of the app is active.
"""

import asyncio
import contextlib
import secrets
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import msgspec

from ...actors.app import App
from ...actors.message_sizes import batch_bytes
from ...actors.protocol.failure import describe_error
from ...actors.protocol.rejection import without_details
from ...actors.protocol.slot_layout import REPLY, SlotType, Status
from ...actors.system_messages.access_requests import ReadAccessRules
from ...actors.system_messages.web_requests import Outcome, ReadChanges, SharedUsage, WebLoad
from ..client.reconnecting.reconnect import Addresses, parse
from ..client.transport.credentials import accepts_older_members
from ..client.transport.greeting import Trust
from ..errors import OperatorError
from ..protocol import client_frames as frames
from ..serving.certificate import Certificate
from ..serving.token_bucket import Bucket
from .active_build import ActiveBuild
from .actor_quota import ActorQuota
from .browser_connection import SESSION, BrowserConnection
from .browser_protocol import LIVE, Build, Lost, Welcome, rejection_frame, reply_frame
from .cluster_calls import ClusterCalls
from .cluster_link import ClusterLink
from .config import WebConfig
from .dense_bodies import DenseBodies
from .event_feed import EventFeed
from .exposure import INTERNAL_ERROR, DeclaredOutcome, Exposure, Unreadable, is_internal
from .guest_window import GuestWindow
from .live_answers import RecentPatches
from .live_queries import INTERVAL_S, LiveQueries
from .logins import Logins
from .overload import Overload
from .policy import Policy
from .ports import listening
from .presence import Presence
from .principal import Principal
from .quotas import Quotas
from .reader_checks import ReaderChecks
from .routes import Routes
from .short_pauses import collect_in_steps
from .user_reserve import NO_ROOM_FOR_GUESTS, UserReserve
from .websocket import SilenceWatch

K = TypeVar("K")
POLL_MIN_S, POLL_STALE_S, POLL_IDLE_S = 0.004, 0.01, 0.25
"""The poll interval: its minimum, and its maximum with a stale live query and with no live query."""
POLL_DELAY_S = 0.002
"""From a reply or an event to the poll. The poll wakes the replica's processes, which on a small
machine would take the CPU from the proxy or browser that is about to read that reply. uvloop
may run a timer up to a millisecond early."""
PROGRESS_READERS, PROGRESS_PAUSE_S = 100, 0.05
"""How many readers of events hear of progress at a time, and the pause after them."""
PROGRESS_MIN_S = 0.5
"""The shortest pause before they hear of it again."""
ANSWERS = SlotType.REPLY, SlotType.ANSWER
FOR_THE_FEED = SlotType.EVENT, SlotType.PROGRESS
UNREADABLE = b"the web server cannot decode the reply: restart it with the active build of the app"


class WebServer:
    """What all browsers share: the connection to the cluster, the events, the live queries."""

    def __init__(self, config: WebConfig, app: App) -> None:
        """Raises OperatorError."""
        self.config, self.limits = config, config.limits
        self.policy = Policy.of(Exposure(app), config.default_allow)
        addresses = Addresses([*parse(config.connect)], trust=Trust(accepts_older_members()))
        is_public = bool(config.trusted_proxies)
        self.link = ClusterLink(addresses, config.credentials, self, is_public=is_public)
        self.calls = ClusterCalls(self.link.send)
        self.feed = EventFeed(self.policy, config, self.link.send, self.may_skip, self._caught_up)
        self.reader_checks = ReaderChecks(self.calls, self.warn)
        self.live = LiveQueries(
            secrets.token_bytes(16),
            self.link.send,
            self._send_live,
            self.limits.live_queries_max,
            charge=BrowserConnection.charge_answer,
            convert=lambda outcome: self.exposure.declared(outcome),
            stamp_of=lambda message_id: self.policy.stamps.get(message_id, 0),
        )
        self.silence = SilenceWatch(self.limits)
        self.patches = RecentPatches()
        self.logins = Logins(config, self.warn)
        self.quotas = Quotas(self.limits)
        self.actor_quota = ActorQuota(self.calls, self.quotas)
        self.reserve = UserReserve(self.limits.user_reserve_percent, self.warn)
        self.guest_window = GuestWindow()
        self.dense_bodies = DenseBodies(self.reserve)
        self.presence = Presence(self.calls, config.grace_s, on_lapse=self._welcome_all)
        self.welcome: frames.Welcome | None = None
        """From the last connection to the cluster."""
        self._has_leader = False
        """Whether a request was answered on this connection. A follower accepts the connection too,
        so pages are not welcomed before that."""
        self.caught_up = asyncio.Event()
        """Set once the events that the cluster has retained are here. Browsers wait for it: to one
        that subscribes from now on they would look new."""
        self.has_policy = asyncio.Event()
        """Set once the policy has been compared with the cluster's build on this connection."""
        self.writable = asyncio.Event()
        """Set while the cluster accepts more requests."""
        self.writable.set()
        self.browsers: dict[bytes, BrowserConnection] = {}
        """The greeted connections, by session in the cluster."""
        self._visitors: dict[tuple[bytes, bytes], BrowserConnection] = {}
        """The greeted connections, by caller and visitor."""
        self.overload = Overload(self.calls, self.live, self.browsers)
        self.syncing: set[BrowserConnection] = set()
        """The browsers that wait for their live queries to reach an index."""
        self.streams: dict[Callable[[], None], Callable[[], None]] = {}
        """For each open stream of server-sent events, the function that closes it, and the one that
        has it report its progress."""
        self._builds = ActiveBuild(
            app, config.app, self.calls, config.app_build, config.app_directory
        )
        self._build: int | None = None
        """The checksum of the build that was active at `_checked_index`."""
        self._checked_index = 0
        self._activation_index = 0
        """That of the last activation that the current connection to the cluster has reported."""
        self._newest_index = 0
        """The newest log index that the current connection to the cluster has reported. By it, a page
        tells its own replies from those that a duplicate of its tab has left in the session."""
        self._has_withheld = False
        """Whether a reply was dropped because a newer build may have written it."""
        self._unreadable: set[str] = set()
        self._poll = asyncio.Event()
        self._delayed_poll: asyncio.TimerHandle | None = None
        self._polled = asyncio.Event()
        self._warnings = Bucket(20, 1)
        self._to_flush: dict[BrowserConnection, None] = {}
        self._is_flush_due = False
        self._routes = Routes(self)

    def warn(self, message: str) -> None:
        """Tell the operator, but not so often that clients could fill the log."""
        if self._warnings.take(asyncio.get_running_loop().time()):
            with contextlib.suppress(OSError):
                print(message, file=sys.stderr, flush=True)

    @property
    def exposure(self) -> Exposure:
        """The messages of the build that is served."""
        return self.policy.exposure

    @property
    def cluster(self) -> str:
        """The cluster's id; empty until a replica has answered."""
        return self.welcome.cluster_id.hex() if self.welcome else ""

    # For the connections

    def has_connection_for(self, principal: Principal) -> bool:
        """Whether the reserve leaves this principal another WebSocket or stream of events."""
        count = len(self.browsers) + len(self.streams)
        return not self.reserve.refuses_another(principal, count, self.limits.connections_max)

    def admit_command(self, principal: Principal, *, is_leaving: bool) -> bool:
        """Whether the reserve lets a command pass. While guests write, the usage is polled often."""
        if not self.reserve.applies_to(principal):
            return True
        if self.reserve.refuses_command(principal, is_leaving=is_leaving):
            return False
        self.poll_soon()
        return True

    def greeted(self, connection: BrowserConnection) -> None:
        """A browser has named its session. Any earlier connection of that page is closed."""
        _take_over(self._visitors, (connection.caller, connection.visitor), connection)
        _take_over(self.browsers, connection.address, connection)
        self.presence.connect(connection.owner)
        if not self._has_leader:
            connection.send_text(Lost(self.link.disconnect_reason, connection.caller.decode()))
        elif self.caught_up.is_set():
            self._send_welcome(connection)

    def moved(self, connection: BrowserConnection, former_address: bytes) -> None:
        """A browser goes on in another session."""
        connection.requests.leave()
        self._detach(former_address, connection)
        _take_over(self.browsers, connection.address, connection)

    def closed(self, connection: BrowserConnection) -> None:
        """A connection that was greeted is gone."""
        self.presence.disconnect(connection.owner)
        self.syncing.discard(connection)
        self.overload.closed(connection)
        _release(self._visitors, (connection.caller, connection.visitor), connection)
        self._detach(connection.address, connection)

    def _detach(self, address: bytes, connection: BrowserConnection) -> None:
        """The gateway has room for only so many routes, and would keep this one as long as the link."""
        _release(self.browsers, address, connection)
        if address not in self.browsers:
            self.link.send(frames.detach(address), is_answered=False)

    def flush_soon(self, connection: BrowserConnection) -> None:
        """Send a browser's queued output at the end of this loop iteration."""
        if not self._is_flush_due:
            self._is_flush_due = True
            asyncio.get_running_loop().call_soon(self._flush)
        self._to_flush[connection] = None

    def _flush(self) -> None:
        waiting, self._to_flush, self._is_flush_due = self._to_flush, {}, False
        for connection in waiting:
            connection.flush()

    def poll_soon(self) -> None:
        """Ask the cluster for changes without waiting for the interval."""
        self._poll.set()

    def _end_poll_delay(self) -> None:
        self._delayed_poll = None
        self.poll_soon()

    # Replies as clients may see them

    def reason(self, status: int, text: bytes) -> bytes:
        """Why a request failed. The text of an exception goes to the operator instead."""
        text = without_details(text)
        if not is_internal(status, text):
            return text
        self.warn(f"A request failed: {text.decode(errors='replace')!r}")
        return INTERNAL_ERROR

    def may_skip(self, index: int, error: Unreadable) -> bool:
        """Whether to skip a message that cannot be decoded. If a newer build might decode it, poll."""
        if index > self._checked_index:
            self._has_withheld = True
            self.poll_soon()
            return False
        if str(error) not in self._unreadable:
            self._unreadable.add(str(error))
            self.warn(
                f"Message {error} cannot be decoded here, so pages do not get it. If the app was "
                "upgraded, restart the web server with its new code. Otherwise it holds a wrong "
                f"value: {describe_error(error.__cause__ or error)}"
            )
        return True

    async def check_build(self, index: int) -> None:
        """Wait until the build that was active at this index is loaded, or has failed to load."""
        while index > self._checked_index:
            self.poll_soon()
            await self._polled.wait()

    def _visible(
        self, kind: int, number: int, position: tuple[int, int], outcome: Outcome
    ) -> bytes | None:
        """A reply for a page; None if it has to wait for a newer build."""
        status, id, body = outcome.status, outcome.message_id, outcome.body
        try:
            body = (
                self.reason(status, body)
                if status
                else self.exposure.current(id, outcome.version, body)
            )
        except Unreadable as error:
            if not self.may_skip(position[0], error):
                return None
            status, id, body = Status.ANSWER_FORGOTTEN, 0, UNREADABLE
        version = self.exposure.app.versions.get(id, 0)
        frame = reply_frame(kind, number, position, status, id, version, body)
        return frame + rejection_frame(self.exposure.rejection(status, outcome.body))

    def _send_live(
        self, connection: BrowserConnection, outcomes: dict[int, Outcome], index: int
    ) -> bool:
        """Send a page all of these answers; or none, if something has to wait for a newer build.
        An answer must not overtake the withheld reply to a command that it reflects."""
        if self._has_withheld:
            return False
        answers: dict[int, tuple[int, Outcome] | bytes] = {}
        for number, outcome in outcomes.items():
            if isinstance(outcome, DeclaredOutcome):
                answers[number] = index, outcome
            elif frame := self._visible(LIVE, number, (index, 0), outcome):
                answers[number] = frame
            else:
                return False
        connection.send_answers(answers)
        return True

    # From the cluster

    def cluster_connected(self, welcome: frames.Welcome) -> None:
        """Continue everything on the new connection."""
        if self.welcome is not None and self.welcome.cluster_id != welcome.cluster_id:
            self._checked_index = self.live.results.index = 0
            self.actor_quota.reset()
            self._routes.cluster_replaced()
            self._build = None  # Even the same build may have other ids there.
            self._start_over("The web server is now connected to another cluster.")
        elif self.welcome is not None:  # While a replica replays its log, it announces too little.
            welcome.frame_bytes_max = max(welcome.frame_bytes_max, self.calls.frame_bytes_max)
        self.welcome, self.calls.frame_bytes_max = welcome, welcome.frame_bytes_max
        self.live.frame_bytes_max = batch_bytes(welcome.frame_bytes_max)
        self._newest_index = self._activation_index = 0
        self.link.send(frames.follow_activations(), is_answered=False)  # It must precede the poll.
        self.has_policy.clear()
        self.writable.set()
        self.live.restart()
        self.overload.reconnected()
        self.calls.send_all()
        self.feed.reconnected()
        self.poll_soon()  # Its answer shows that this replica is the leader.

    def _raise_frame_limit(self, limit: frames.Frame) -> None:
        assert isinstance(limit, frames.FrameLimit)
        if limit.frame_bytes_max > self.calls.frame_bytes_max:
            self.calls.frame_bytes_max = limit.frame_bytes_max
            self._welcome_all()  # That is how pages learn of it.

    def _pause_events(self, activation: frames.Activation) -> None:
        self._activation_index = activation.index
        self.feed.pause()
        self.poll_soon()

    def _caught_up(self) -> None:
        if not self.caught_up.is_set():
            self.caught_up.set()
            self._welcome_all()

    def _welcome_all(self) -> None:
        if self._has_leader and self.caught_up.is_set():
            self.presence.all_enter_again()
            for connection in [*self.browsers.values()]:
                self._send_welcome(connection)

    def _send_welcome(self, connection: BrowserConnection) -> None:
        assert self.welcome is not None
        limits = self.welcome.window, self.calls.frame_bytes_max
        schema, caller = msgspec.Raw(self.exposure.schema), connection.caller.decode()
        connection.send_text(Welcome(self.cluster, *limits, schema, caller, self._newest_index))

    def send_build(self, connection: BrowserConnection) -> None:
        """Tell a page which build is active, if it has asked and that is known."""
        if connection.follows_builds and self._build is not None:
            connection.send_text(Build(self._build))

    def cluster_lost(self, reason: str) -> None:
        """There is no connection to the cluster. Pages hear of it once for each outage."""
        self.writable.set()
        if self._has_leader:
            self._has_leader = False
            for connection in [*self.browsers.values()]:
                connection.send_text(Lost(reason, connection.caller.decode()))

    def cluster_writable(self, writable: bool) -> None:
        """Read browsers only while the cluster accepts more requests."""
        if writable:
            self.writable.set()
        else:
            self.writable.clear()

    def cluster_sent(self, received: list[tuple[int, bytes]]) -> None:
        """Pass each frame on to its recipient."""
        if not self._has_leader and any(kind in ANSWERS for kind, _ in received):
            self._has_leader = True
            for kind, frame in received:
                if kind in ANSWERS:
                    *_, index, _, _, _ = REPLY.unpack_from(frame)
                    self._newest_index = max(self._newest_index, index)
            self._welcome_all()
        # The batch is flushed as soon as it is complete: waiting for the loop would add latency.
        self._is_flush_due = True
        try:
            has_changed, has_live_answers = self._dispatch(received)
        finally:
            self._flush()
        if has_live_answers:
            self._run_live()
        if has_changed and self.live and self._delayed_poll is None:
            later = asyncio.get_running_loop().call_later
            self._delayed_poll = later(POLL_DELAY_S, self._end_poll_delay)

    def _dispatch(self, received: list[tuple[int, bytes]]) -> tuple[bool, bool]:
        """Returns whether there was an event or a reply, and whether a live query was answered."""
        has_changed = has_live_answers = False
        for kind, frame in received:
            session = frame[SESSION]
            has_changed |= kind in (SlotType.EVENT, SlotType.REPLY)
            if kind == SlotType.QUEUED:
                self.overload.take(frames.decode(frame))
            elif kind == SlotType.FRAME_LIMIT:
                self._raise_frame_limit(frames.decode(frame))
            elif kind == SlotType.BUILD:
                self._pause_events(frames.Activation.unpack(frame))
            elif kind in FOR_THE_FEED or session == self.feed.session:
                self.feed.take(frames.decode(frame))
            elif session == self.live.session:
                self.live.take(frames.decode(frame), asyncio.get_running_loop().time())
                has_live_answers = True
            elif (connection := self.browsers.get(session)) is None:
                self.calls.take(kind, frame)
            elif kind == SlotType.REFUSED:
                connection.take_refusal(frame)
                connection.requests.answered()
            else:
                self._send_reply(connection, kind, frame)
                connection.requests.answered()
        for stream in self.feed.streams.values():
            stream.wake_readers()
        return has_changed, has_live_answers

    def _send_reply(self, connection: BrowserConnection, kind: int, frame: bytes) -> None:
        _, _, id, _, number, index, ordinal, status, version = REPLY.unpack_from(frame)
        self._newest_index = max(self._newest_index, index)
        if self.reserve.percent and not connection.caller and kind == SlotType.REPLY and number:
            self.guest_window.answered(connection.session)
            self.poll_soon()
        visible = frame
        if status or id:
            outcome = Outcome(status, id, version, frame[REPLY.size :])
            visible = self._visible(kind, number, (index, ordinal), outcome)
        if visible and kind == SlotType.REPLY:
            connection.send_reply(visible)
        elif visible:
            connection.send_query_answer(visible)

    def _run_live(self) -> None:
        self.live.run_due(asyncio.get_running_loop().time())
        if self.live.needs_report:
            self.poll_soon()
        for connection in self.syncing:
            self.flush_soon(connection)

    async def _pass_on_progress(self) -> None:
        while True:
            await self.feed.progressed.wait()
            self.feed.progressed.clear()
            pages = (each.events for each in self.browsers.values() if each.events.cursors)
            reports = [*(page.report_progress for page in pages), *self.streams.values()]
            for at in range(0, len(reports), PROGRESS_READERS):
                for report in reports[at : at + PROGRESS_READERS]:
                    report()
                await asyncio.sleep(PROGRESS_PAUSE_S)
            await asyncio.sleep(PROGRESS_MIN_S)

    # Changes and builds

    async def _follow_changes(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            self._poll.clear()
            polled_s = loop.time()
            after = self.live.results.index if self.live else None
            load = WebLoad(self.live.session, len(self.browsers), len(self.live))
            request = ReadChanges(after, load, with_usage=self.reserve.percent > 0)
            joining = self.live.take_joining()
            index, changes = await self.calls.system_query(request)
            self.feed.note_contact()
            welcome = self.welcome
            self._newest_index = max(self._newest_index, index)
            self.live.changed(index, changes)
            if changes is not None:
                self.presence.cluster_has_wills(changes.has_wills)
                self._follow_usage(changes.usage)
                await self._follow_build(changes.build)
            # An activation or a new connection since the answer calls for another poll.
            is_current = index >= self._activation_index and welcome is self.welcome
            if self.feed.is_paused and is_current:
                self.feed.resume()
            self._checked(index)
            self.live.share_results(joining)
            self.guest_window.reported(loop.time())
            self._run_live()
            if changes is not None and self.config.caller_of is not None:
                commands = self.exposure.commands
                await self.actor_quota.charge_handlers(index, changes.created_index, commands)
            await asyncio.sleep(polled_s + POLL_MIN_S - loop.time())
            pause_s = (
                POLL_STALE_S if self.live.has_stale else INTERVAL_S if self.live else POLL_IDLE_S
            )
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._poll.wait()

    def _follow_usage(self, usage: SharedUsage | None) -> None:
        if self.reserve.follow(usage):
            # The commands that an overload holds back were admitted while there was room.
            for connection in [*self.browsers.values()]:
                if not connection.caller and connection.requests.are_held:
                    connection.revoke(NO_ROOM_FOR_GUESTS)

    def _checked(self, index: int) -> None:
        """The build that was active at this index is loaded, or cannot be."""
        self._checked_index = index
        self.has_policy.set()
        self._polled.set()
        self._polled = asyncio.Event()
        if self._has_withheld and self.caught_up.is_set():
            self._has_withheld = False
            self._welcome_all()  # Pages resend their unanswered requests.
            self.live.offer_again()

    async def _follow_build(self, build: int) -> None:
        # If an activation has interrupted the last load, its rules are those of another build.
        if build == self._build == self.reader_checks.build:
            return
        is_release = self._build is not None
        self._build = build
        await self._load_build(is_release)
        for connection in [*self.browsers.values()]:
            self.send_build(connection)

    async def _load_build(self, is_release: bool) -> None:
        former, exposure = self.policy, self.exposure
        try:
            if (app := await self._builds.load()) is not exposure.app:
                exposure = Exposure(app)
        except OperatorError as error:
            self.warn(f"The web server cannot follow the app's upgrade, so restart it. {error}")
        _, rules = await self.calls.system_query(ReadAccessRules())
        default_allow = self.config.default_allow
        has_own_list = self._builds.has_own_list(exposure.app, rules)
        self.policy = Policy.of(exposure, default_allow, rules, has_own_list=has_own_list)
        self.feed.policy = self.policy
        self.reader_checks.build = self._build if rules is None else rules.build
        self.live.restart()
        if self.policy != former or exposure.schema != former.exposure.schema:
            self._start_over("The app was upgraded.")
        self._warn_about_own_app(is_release)

    def _warn_about_own_app(self, is_release: bool) -> None:
        if (other_app := self._builds.other_app) and is_release:
            self.warn(
                f"The cluster has activated another build of {other_app}. Its guards apply here, "
                f"but {self.config.app} is imported again only when the web server restarts."
            )
        if withheld := self.policy.withheld():
            self.warn(
                f"Pages cannot use {', '.join(withheld)}: the active build lacks the web=True or "
                f"the guard that {self.config.app} has. Give the web server and the cluster the same code."
            )

    def _start_over(self, reason: str) -> None:
        """Fetch the events again, and have all clients reconnect: they keep their positions."""
        for connection in [*self.browsers.values()]:
            connection.revoke(reason)
        self._disconnect_all(reason)
        self.caught_up.clear()
        self._unreadable.clear()
        self.feed.start_over()

    def _disconnect_all(self, reason: str) -> None:
        for connection in [*self.browsers.values()]:
            connection.refuse(reason, again=True)
        for end in [*self.streams]:
            end()

    # Running

    async def run(self, ready: Callable[[str, int, int], None]) -> None:
        """Serve until cancelled; `ready` is called with the host, the port and the second port, or 0.
        Raises OperatorError."""
        config = self.config
        work = [self.link.run, self._follow_changes, self.silence.run, collect_in_steps]
        work += [self.presence.report_connected, self.presence.report_new]
        work += [self.logins.follow_token_file, self._pass_on_progress, self.reader_checks.run]
        tls = None
        if config.tls_certificate:
            files = Path(config.tls_certificate), Path(config.tls_key)
            certificate = Certificate(*files, needs_aead=config.security_headers)
            tls = certificate.context
            work.append(certificate.follow)
        tasks: list[asyncio.Task[None]] = []
        try:
            async with listening(self._routes, config, tls, self.overload.swamped) as port:
                try:
                    tasks += (asyncio.create_task(function()) for function in work)
                    ready(config.host, port, self._routes.api_port or 0)
                    # A cancelled `gather` would end the link, which the last requests still need.
                    done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
                    for task in done:
                        task.result()
                finally:
                    self._disconnect_all("The web server is stopping.")
        finally:
            self.calls.sessions.close_idle()
            for task in tasks:
                task.cancel()


def _take_over(held: dict[K, BrowserConnection], key: K, connection: BrowserConnection) -> None:
    if (earlier := held.get(key)) is not None:
        earlier.refuse("A newer connection has taken over this session.")
    held[key] = connection


def _release(held: dict[K, BrowserConnection], key: K, connection: BrowserConnection) -> None:
    if held.get(key) is connection:
        del held[key]
