"""The web server's process: it builds the parts, and tells them what the cluster sends.

A *page* is a browser's WebSocket. The *gate* judges every request (access/gate.py), and the *feed*
holds the events that pages and streams read (events/). A *stream* is an HTTP response with
server-sent events. A *live query* is answered again, to its page, whenever its answer changes
(live/). The *link* is the one connection to the cluster, which all of them share.

A *build* is one version of the app, and an *activation* is the cluster's switch to another build.
The *policy* is the active build's rules of access, by which the gate judges. So after an
activation, events are held back until the new build and its policy are loaded.

`WebServer.run` serves until it is cancelled; routes.py has the routes. One task polls the cluster for
changes, shortly after a reply or an event and otherwise at an interval. Its answer says which live
queries to rerun, and whether another build of the app is active.

After building the parts, the class has three sections: the link's callbacks, which pass on what the
cluster sends; the poll, with the loading of builds; and `run`.
"""

import asyncio
import contextlib
import secrets
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ...actors.app import App
from ...actors.codec.message_sizes import batch_bytes
from ...actors.protocol.slot_layout import SlotType
from ...actors.system_messages.access_requests import ReadAccessRules
from ...actors.system_messages.web_requests import ReadChanges, WebLoad
from ..client.reconnecting.reconnect import Addresses, parse
from ..client.transport.greeting import Trust
from ..errors import OperatorError
from ..metrics.server_metrics import ServerMetrics
from ..protocol import client_frames as frames
from ..serving.certificate import Certificate
from ..serving.token_bucket import Bucket
from .access.gate import Gate
from .access.policy import Policy
from .cluster.active_build import ActiveBuild
from .cluster.cluster_calls import ClusterCalls
from .cluster.cluster_link import ClusterLink
from .config import WebConfig
from .events.event_feed import EventFeed
from .events.reader_checks import ReaderChecks
from .http.http_api import HttpApi
from .http.http_call import CallParts
from .http.idempotency_keys import IdempotencyKeys
from .http.ports import listening
from .http.routes import Routes
from .http.server_sent_events import ServerSentEvents
from .live.live_queries import INTERVAL_S, LiveQueries
from .load.dense_bodies import DenseBodies
from .load.overload import Overload
from .messages.exposure import Exposure
from .messages.replies import Replies
from .pages.browser_connection import BrowserConnection
from .pages.open_pages import OpenPages
from .pages.page_calls import PageCalls
from .pages.page_subscriptions import Sources
from .pages.presence import Presence
from .pages.websocket import SilenceWatch
from .short_pauses import collect_in_steps

SESSION = slice(8, 24)
"""Where a frame from the cluster has its session id, which says whom the frame is for."""
POLL_MIN_S, POLL_STALE_S, POLL_IDLE_S = 0.004, 0.01, 0.25
"""The shortest interval between polls, the longest while a live query is stale, and the longest
while there is no live query."""
POLL_DELAY_S = 0.002
"""The delay from a reply or an event to the next poll. The poll wakes the replica's processes,
which on a small machine would take the CPU from the proxy or browser that is about to read that
reply. uvloop may run a timer up to a millisecond early."""
PROGRESS_READERS, PROGRESS_PAUSE_S = 100, 0.05
"""How many readers of events hear of progress at a time, and the pause after them."""
PROGRESS_MIN_S = 0.5
"""The shortest pause between two rounds of telling the readers of progress."""
FOR_THE_FEED = SlotType.EVENT, SlotType.PROGRESS
CHANGES = SlotType.EVENT, SlotType.REPLY
"""The frames that show that the state may have changed, so that a poll is worthwhile."""
NOTICES = SlotType.QUEUED, SlotType.BUILD
"""The frames that concern the whole web server: a notice of overload, and an activation."""


class WebServer:
    """The web server, which listens to the cluster link and owns all other parts. Each of those
    gets only the parts that it needs."""

    def __init__(self, config: WebConfig, app: App, metrics: ServerMetrics | None = None) -> None:
        """Build the server's parts, or raise OperatorError."""
        self.config = config
        self._metrics = metrics or ServerMetrics()
        self.welcome: frames.Welcome | None = None
        """The replica's welcome on the last connection to the cluster."""
        self._writable = asyncio.Event()
        """Set while the cluster accepts more requests."""
        self._writable.set()
        self._build: int | None = None
        """The checksum of the build that was active at the last poll."""
        self._activation_index = 0
        """The index of the last activation that the current connection to the cluster has
        reported."""
        self._poll = asyncio.Event()
        self._delayed_poll: asyncio.TimerHandle | None = None
        self._warnings = Bucket(20, 1)

        addresses = Addresses([*parse(config.connect)], trust=Trust())
        is_public = bool(config.trusted_proxies)
        link = self.link = ClusterLink(addresses, config.credentials, self, is_public=is_public)
        calls = self.calls = ClusterCalls(link.send)
        self._builds = ActiveBuild(app, config.app, calls, config.app_build, config.app_directory)
        self.replies = Replies(self.warn, self.poll_soon)
        policy = Policy.of(Exposure(app))
        self.gate = Gate(config, policy, link, calls, self.warn, self.poll_soon)

        self.feed = EventFeed(policy, config, link.send, self.replies.may_skip, self._caught_up)
        self.reader_checks = ReaderChecks(calls, self.warn)
        self.live = LiveQueries(
            secrets.token_bytes(16),
            link.send,
            lambda page, outcomes, index: self.pages.send_live(page, outcomes, index),
            config.limits.live_queries_max,
            charge=BrowserConnection.charge_answer,
            convert=lambda outcome: self.gate.exposure.declared(outcome),
            stamp_of=self.gate.stamp_of,
        )
        self.presence = Presence(calls, config.grace_s, on_lapse=lambda: self.pages.welcome_all())
        by_address: dict[bytes, BrowserConnection] = {}
        self.overload = Overload(calls, self.live, by_address)
        self.dense_bodies = DenseBodies()
        self._add_pages(by_address)
        self._add_http()

    def _add_pages(self, by_address: dict[bytes, BrowserConnection]) -> None:
        shared = self.gate, self.link, self.calls, self.replies, self.presence
        silence = SilenceWatch(self.config.limits)
        self.pages = OpenPages(*shared, self.overload, silence, self._metrics, by_address)
        self._page_calls = PageCalls(*shared, self.dense_bodies, self._writable)
        sources = Sources(self.calls, self.feed, self.reader_checks, self.live, self.poll_soon)
        self.new_page = partial(BrowserConnection, self.gate, self.pages, self._page_calls, sources)

    def _add_http(self) -> None:
        config, gate, link, overload = self.config, self.gate, self.link, self.overload
        keys = IdempotencyKeys(self.calls)
        parts = CallParts(config, gate, self.calls, keys, overload, self.dense_bodies)
        self.api = HttpApi(parts, link, self.replies, self._writable)
        self.streams = ServerSentEvents(gate, link, self.feed, self.reader_checks, self.warn)
        handlers = self.api, self.streams, self.new_page
        self.routes = Routes(config, gate, link, overload, *handlers, self.warn)

    def warn(self, message: str) -> None:
        """Tell the operator, but not so often that clients could fill the log."""
        if self._warnings.take(asyncio.get_running_loop().time()):
            with contextlib.suppress(OSError):
                print(message, file=sys.stderr, flush=True)

    def poll_soon(self) -> None:
        """Ask the cluster for changes without waiting for the interval."""
        self._poll.set()

    def _end_poll_delay(self) -> None:
        self._delayed_poll = None
        self.poll_soon()

    # Input from the cluster.

    def cluster_connected(self, welcome: frames.Welcome) -> None:
        """Continue everything on the new connection."""
        # If this is another cluster, then all log indexes and ids that are known here are void.
        if self.welcome is not None and self.welcome.cluster_id != welcome.cluster_id:
            self.replies.checked_index = self.live.results.index = 0
            self.gate.cluster_replaced()
            self.api.abandon_requests()
            # Even the same build may have other message ids in the other cluster.
            self._build = self.pages.build = None
            self._start_over("The web server is now connected to another cluster.")
        # Keep the earlier limit, since a replica that is replaying its log announces too small a
        # one.
        elif self.welcome is not None:
            welcome.frame_bytes_max = max(welcome.frame_bytes_max, self.calls.frame_bytes_max)
        self.welcome, self.calls.frame_bytes_max = welcome, welcome.frame_bytes_max
        self.live.frame_bytes_max = batch_bytes(welcome.frame_bytes_max)
        self.pages.newest_index = self._activation_index = 0
        # This request must precede the poll, or an activation between the two would go unnoticed.
        self.link.send(frames.follow_activations(), is_answered=False)
        self.gate.reconnected()
        self._writable.set()
        self.live.restart()
        self.overload.reconnected()
        self.calls.send_all()
        self.feed.reconnected()
        self.poll_soon()  # The poll's answer shows that this replica is the leader.

    def _pause_events(self, activation: frames.Activation) -> None:
        """Hold back events after another build was activated, until a poll has loaded that build's
        rules."""
        self._activation_index = activation.index
        self.feed.pause()
        self.poll_soon()

    def _caught_up(self) -> None:
        """Open the gate and welcome the pages, now that the feed has all retained events."""
        if not self.gate.is_open:
            self.gate.open()
            self.pages.welcome_all()

    def cluster_lost(self, reason: str) -> None:
        """Tell the pages that the connection to the cluster is lost."""
        self._writable.set()
        self.pages.cluster_lost(reason)

    def cluster_writable(self, writable: bool) -> None:
        """Read browsers only while the cluster accepts more requests."""
        if writable:
            self._writable.set()
        else:
            self._writable.clear()

    def cluster_sent(self, received: list[tuple[int, bytes]]) -> None:
        """Pass each frame on to its recipient."""
        self.pages.note_leader(received)
        # First take out the answers which only confirm that live queries are unchanged.
        remaining = self.live.take_unchanged(received, asyncio.get_running_loop().time())
        self.pages.expect_flush()
        try:
            has_changed, has_live_answers = self._dispatch(remaining)
        finally:
            self.pages.flush()
        has_unchanged_answers = len(remaining) < len(received)
        if has_live_answers or has_unchanged_answers:
            self._run_live()
        if has_changed and self.live and self._delayed_poll is None:
            later = asyncio.get_running_loop().call_later
            self._delayed_poll = later(POLL_DELAY_S, self._end_poll_delay)

    def _dispatch(self, received: list[tuple[int, bytes]]) -> tuple[bool, bool]:
        """Pass the frames on. Return whether there was an event or a reply, and whether a live
        query was answered.

        A frame's session says whose it is: the feed's, the live queries', a page's, or else that of
        an HTTP call or of the server's own request.
        """
        has_changed = has_live_answers = False
        for kind, frame in received:
            session = frame[SESSION]
            has_changed |= kind in CHANGES
            if kind in NOTICES:
                self._take_notice(kind, frame)
            elif kind in FOR_THE_FEED or session == self.feed.session:
                self.feed.take(frames.decode(frame))
            elif session == self.live.session:
                self.live.take(frames.decode(frame), asyncio.get_running_loop().time())
                has_live_answers = True
            elif (page := self.pages.by_address.get(session)) is None:
                self.calls.take(kind, frame)
            elif kind == SlotType.REFUSED:
                self._page_calls.take_refusal(page, frame)
                page.requests.answered()
            else:
                self.pages.send_reply(page, kind, frame)
                page.requests.answered()
        for stream in self.feed.streams.values():
            stream.wake_readers()
        return has_changed, has_live_answers

    def _take_notice(self, kind: int, frame: bytes) -> None:
        if kind == SlotType.QUEUED:
            self.overload.take(frames.decode(frame))
        else:
            self._pause_events(frames.Activation.unpack(frame))

    def _run_live(self) -> None:
        """Run the live queries that are due, and flush the pages that wait for theirs to reach a
        log index."""
        self.live.run_due(asyncio.get_running_loop().time())
        if self.live.needs_report:
            self.poll_soon()
        for page in self.pages.syncing:
            self.pages.flush_soon(page)

    async def _pass_on_progress(self) -> None:
        """Tell the readers of events how far the feed has got, a few readers at a time, until
        cancelled."""
        while True:
            await self.feed.progressed.wait()
            self.feed.progressed.clear()
            pages = (page.events for page in self.pages.all() if page.events.cursors)
            readers = [*pages, *self.streams.open.values()]
            for at in range(0, len(readers), PROGRESS_READERS):
                for reader in readers[at : at + PROGRESS_READERS]:
                    reader.report_progress()
                await asyncio.sleep(PROGRESS_PAUSE_S)
            await asyncio.sleep(PROGRESS_MIN_S)

    # Changes and builds

    async def _follow_changes(self) -> None:
        """Poll the cluster until cancelled. Each answer says which actors have changed, which build
        is active, and how much of the shared limits is used.

        After each answer, the live queries learn of the changes, and a new build is loaded. Only
        then may what has waited for the build's rules go on: the feed, the gate, and withheld
        replies. `welcome` is compared because the connection may change while the build loads.
        """
        loop = asyncio.get_running_loop()
        while True:
            self._poll.clear()
            polled_s = loop.time()
            after = self.live.results.index if self.live else None
            load = WebLoad(self.live.session, len(self.pages.by_address), len(self.live))
            with_usage = self.config.limits.user_reserve_percent > 0
            request = ReadChanges(after, load, with_usage=with_usage)
            # These subscribers may share the result of a running live query, if this poll shows
            # that the result is still current.
            joining = self.live.take_joining()
            index, changes = await self.calls.system_query(request)
            self.feed.note_contact()
            welcome = self.welcome
            self.pages.newest_index = max(self.pages.newest_index, index)
            self.live.changed(index, changes)
            self.pages.take_report(index, changes)
            if changes is not None:
                self.presence.cluster_has_wills(changes.has_wills)
                await self._follow_build(changes.build)
            # An activation or a new connection since the answer calls for another poll.
            is_current = index >= self._activation_index and welcome is self.welcome
            if self.feed.is_paused and is_current:
                self.feed.resume()
            if welcome is self.welcome:
                self.gate.confirm_policy()
            self._note_build_checked(index)
            self.live.share_results(joining)
            self._run_live()
            await asyncio.sleep(polled_s + POLL_MIN_S - loop.time())
            if self.live.has_stale:
                pause_s = POLL_STALE_S
            elif self.live:
                pause_s = INTERVAL_S
            else:
                pause_s = POLL_IDLE_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._poll.wait()

    def _note_build_checked(self, index: int) -> None:
        """Record that the build which was active at this index is loaded, or cannot be loaded.
        Then retry the replies that were withheld because they could not be decoded without it."""
        self.replies.checked(index)
        if self.replies.has_withheld and self.gate.is_open:
            self.replies.has_withheld = False
            # A new welcome makes the pages resend their unanswered requests.
            self.pages.welcome_all()
            self.live.offer_again()

    async def _follow_build(self, build: int) -> None:
        """Load the build with this checksum, unless it is loaded already, and tell the pages of
        it."""
        # If an activation has interrupted the last load, the loaded rules belong to another build.
        if build == self._build == self.reader_checks.build:
            return
        is_release = self._build is not None
        self._build = self.pages.build = build
        await self._load_build(is_release)
        for page in self.pages.all():
            self.pages.send_build(page)

    async def _load_build(self, is_release: bool) -> None:
        """Import the active build's App, and replace the policy. If what clients may do or see has
        changed, they all have to reconnect."""
        former, exposure = self.gate.policy, self.gate.exposure
        try:
            if (app := await self._builds.load()) is not exposure.app:
                exposure = Exposure(app)
        except OperatorError as error:
            self.warn(f"The web server cannot follow the app's upgrade, so restart it. {error}")
        _, rules = await self.calls.system_query(ReadAccessRules())
        has_own_list = self._builds.has_own_list(exposure.app, rules)
        policy = Policy.of(exposure, rules, has_own_list=has_own_list)
        self.gate.policy = self.feed.policy = policy
        self.reader_checks.build = self._build if rules is None else rules.build
        self.live.restart()
        if policy != former or exposure.schema != former.exposure.schema:
            self._start_over("The app was upgraded.")
        self._warn_about_own_app(is_release)

    def _warn_about_own_app(self, is_release: bool) -> None:
        """Warn of problems that arise if the web server was given its own App, which is not the one
        that the cluster runs."""
        if (other_app := self._builds.other_app) and is_release:
            self.warn(
                f"The cluster has activated another build of {other_app}. Its guards apply here, "
                f"but {self.config.app} is imported again only when the web server restarts."
            )
        if withheld := self.gate.policy.withheld():
            self.warn(
                f"Pages cannot use {', '.join(withheld)}: the active build lacks the web=True or "
                f"the guard that {self.config.app} has. Give the web server and the cluster the same code."
            )

    def _start_over(self, reason: str) -> None:
        """Fetch the events again, and have all clients reconnect: they keep their positions."""
        for page in self.pages.all():
            page.revoke(reason)
        self._disconnect_all(reason)
        self.gate.close()
        self.replies.warn_again()
        self.feed.start_over()

    def _disconnect_all(self, reason: str) -> None:
        for page in self.pages.all():
            page.refuse(reason, again=True)
        for end_stream in [*self.streams.open]:
            end_stream()

    # Running

    async def run(self, ready: Callable[[str, int, int], None]) -> None:
        """Serve until cancelled; `ready` is called with the host, the port and the second port, or 0.
        Raises OperatorError."""
        config = self.config
        work = [self.link.run, self._follow_changes, self.pages.silence.run, collect_in_steps]
        work += [self.presence.report_connected, self.presence.report_new]
        work += [self.gate.logins.follow_token_file, self._pass_on_progress, self.reader_checks.run]
        work.append(self.gate.charge_creations)
        tls = None
        if config.tls_certificate:
            files = Path(config.tls_certificate), Path(config.tls_key)
            certificate = Certificate(*files, needs_aead=config.security_headers)
            tls = certificate.context
            work.append(certificate.follow)
        tasks: list[asyncio.Task[None]] = []
        end_streams = partial(self._disconnect_all, "The web server is stopping.")
        try:
            async with listening(
                self.routes, config, tls, self.overload.swamped, end_streams, self._metrics
            ) as port:
                tasks += (asyncio.create_task(function()) for function in work)
                self._metrics.listening()
                ready(config.host, port, self.routes.api_port or 0)
                # Use `wait`, since a cancelled `gather` would end the link, which the last requests
                # still need.
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
                for task in done:
                    task.result()
        finally:
            self.calls.sessions.close_idle()
            for task in tasks:
                task.cancel()
