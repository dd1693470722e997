"""The pages that have greeted: which one has a session, and what they all hear of the cluster.

A *page* is a browser's WebSocket. Its greeting names its session. The web server's *welcome* tells
it to send its requests, including any that are still unanswered. The *gate* judges all requests
(access/gate.py). A page's *address* is its session's id in the cluster, and its *visitor* is the
session of its greeting, which stays the same when the page moves to another session.

Guarantees: a session has one connection at a time. A page is welcomed only once a leader has answered
and the gate is open, and again whenever its unanswered requests may have been lost.
"""

from __future__ import annotations

import asyncio
from typing import TypeVar

import msgspec
from attrs import define, field

from ....actors.protocol.slot_layout import REPLY, SlotType, Status
from ....actors.system_messages.web_requests import Changes, Outcome
from ...metrics.server_metrics import ServerMetrics
from ...protocol import client_frames as frames
from ..access.gate import NO_ROOM_FOR_GUESTS, Gate
from ..cluster.cluster_calls import ClusterCalls
from ..cluster.cluster_link import ANSWERS, ClusterLink
from ..load.overload import Overload
from ..messages.exposure import DeclaredOutcome, Unreadable
from ..messages.replies import UNAVAILABLE, Replies, lacks_verdict
from ..wire.browser_protocol import LIVE, Build, Lost, Welcome, rejection_frame, reply_frame
from .presence import Presence
from .websocket import SilenceWatch
lazy from .browser_connection import BrowserConnection

K = TypeVar("K")
UNREADABLE = b"the web server cannot decode the reply: restart it with the active build of the app"


@define(eq=False)
class OpenPages:
    """The open pages. Each connection is listed from `greeted` to `closed`."""

    gate: Gate
    link: ClusterLink
    calls: ClusterCalls
    replies: Replies
    presence: Presence
    overload: Overload
    silence: SilenceWatch
    metrics: ServerMetrics
    by_address: dict[bytes, BrowserConnection]
    """The pages' connections, by their session in the cluster."""
    build: int | None = field(default=None, init=False)
    """The checksum of the app's active build, which pages may ask to be told."""
    newest_index: int = field(default=0, init=False)
    """The newest log index that the current connection to the cluster has reported. A page uses it
    to tell its own replies from replies that a duplicate of its tab has left in the session."""
    syncing: set[BrowserConnection] = field(factory=set, init=False)
    """The pages that wait for their live queries to reach an index."""
    _by_visitor: dict[tuple[bytes, bytes], BrowserConnection] = field(factory=dict, init=False)
    """The pages' connections, by caller and visitor."""
    _has_leader: bool = field(default=False, init=False)
    """Whether a request was answered on this connection. A follower accepts the connection too,
    so pages are not welcomed before that."""
    _to_flush: dict[BrowserConnection, None] = field(factory=dict, init=False)
    _is_flush_due: bool = field(default=False, init=False)

    def all(self) -> list[BrowserConnection]:
        """Return a copy of the list of pages, so that they may close during an iteration."""
        return [*self.by_address.values()]

    # Connections

    def greeted(self, page: BrowserConnection) -> None:
        """Register a browser that has named its session, and close any earlier connection of that
        page."""
        _take_over(self._by_visitor, (page.caller, page.visitor), page)
        _take_over(self.by_address, page.address, page)
        self.presence.connect(page.owner)
        if not self._has_leader:
            page.send_text(Lost(self.link.disconnect_reason, page.caller.decode()))
        elif self.gate.is_open:
            self._send_welcome(page)

    def moved(self, page: BrowserConnection, former_address: bytes) -> None:
        """Record that a browser goes on in another session."""
        self._detach(former_address, page)
        _take_over(self.by_address, page.address, page)

    def closed(self, page: BrowserConnection) -> None:
        """Forget a connection that was greeted and is now gone."""
        self.presence.disconnect(page.owner)
        self.syncing.discard(page)
        self.overload.closed(page)
        _release(self._by_visitor, (page.caller, page.visitor), page)
        self._detach(page.address, page)

    def _detach(self, address: bytes, page: BrowserConnection) -> None:
        """Release an address, and have the gateway drop its route. The gateway has room for only so
        many routes, and would keep this one as long as the link."""
        _release(self.by_address, address, page)
        if address not in self.by_address:
            self.link.send(frames.detach(address), is_answered=False)

    # Output

    def flush_soon(self, page: BrowserConnection) -> None:
        """Send a browser's queued output at the end of this loop iteration."""
        if not self._is_flush_due:
            self._is_flush_due = True
            asyncio.get_running_loop().call_soon(self.flush)
        self._to_flush[page] = None

    def expect_flush(self) -> None:
        """Announce that the caller will `flush` when its batch is complete. Waiting for the event
        loop would add latency."""
        self._is_flush_due = True

    def flush(self) -> None:
        """Send all queued output now."""
        waiting, self._to_flush, self._is_flush_due = self._to_flush, {}, False
        for page in waiting:
            page.flush()

    # News of the cluster

    def note_leader(self, received: list[tuple[int, bytes]]) -> None:
        """Welcome all pages if these frames have the first answer on their connection."""
        if self._has_leader:
            return
        for kind, frame in received:
            if kind in ANSWERS:
                *_, index, _, _, _ = REPLY.unpack_from(frame)
                self.newest_index = max(self.newest_index, index)
                self._has_leader = True
        self.welcome_all()

    def cluster_lost(self, reason: str) -> None:
        """Tell the pages that the cluster is lost, once for each outage."""
        if self._has_leader:
            self._has_leader = False
            for page in self.all():
                page.send_text(Lost(reason, page.caller.decode()))

    def take_report(self, index: int, changes: Changes | None) -> None:
        """Give the gate the answer to a poll. If the gate now refuses guests, any guest whose
        requests an overload holds back is told at once, and reconnects."""
        had_room = not self.gate.refuses_guests
        self.gate.take_report(index, changes)
        if had_room and self.gate.refuses_guests:
            for page in self.all():
                if page.client.is_restricted and page.requests.are_held:
                    page.revoke(NO_ROOM_FOR_GUESTS.reason)

    def welcome_all(self) -> None:
        """Have all pages resend their unanswered requests, if the cluster can take them."""
        if self._has_leader and self.gate.is_open:
            self.presence.all_enter_again()
            for page in self.all():
                self._send_welcome(page)

    def _send_welcome(self, page: BrowserConnection) -> None:
        limits = self.link.window, self.calls.frame_bytes_max
        schema, caller = msgspec.Raw(self.gate.exposure.schema), page.caller.decode()
        page.send_text(Welcome(self.link.cluster, *limits, schema, caller, self.newest_index))

    def send_build(self, page: BrowserConnection) -> None:
        """Tell a page which build is active, if it has asked and that is known."""
        if page.follows_builds and self.build is not None:
            page.send_text(Build(self.build))

    # Replies

    def send_reply(self, page: BrowserConnection, kind: int, frame: bytes) -> None:
        """Pass on a REPLY or an ANSWER."""
        _, _, id, _, number, index, ordinal, status, version = REPLY.unpack_from(frame)
        self.newest_index = max(self.newest_index, index)
        is_of_command = kind == SlotType.REPLY
        if is_of_command and number:  # Commands are numbered from 1.
            self.gate.command_answered(page.client)
        # An error or a message may have to be converted for the page. An empty reply passes as is.
        visible = frame
        if status or id:
            outcome = Outcome(status, id, version, frame[REPLY.size :])
            visible = self._visible(kind, number, (index, ordinal), outcome)
        if visible and is_of_command:
            page.send_reply(visible)
        elif visible:
            page.send_query_answer(visible)

    def send_live(self, page: BrowserConnection, outcomes: dict[int, Outcome], index: int) -> bool:
        """Send a page all of these answers; or none, if something has to wait for a newer build.

        `outcomes` are answers of live queries, by their numbers. A reply is *withheld* if this web
        server cannot decode it until it has loaded a newer build. An answer must not overtake the
        withheld reply to a command that it reflects. Returns whether the answers were sent.
        """
        if self.replies.has_withheld:
            return False
        answers: dict[int, tuple[int, Outcome] | bytes] = {}
        for number, outcome in outcomes.items():
            if isinstance(outcome, DeclaredOutcome):  # A page may see it without conversion.
                answers[number] = index, outcome
            elif frame := self._visible(LIVE, number, (index, 0), outcome):
                answers[number] = frame
            else:
                return False
        page.send_answers(answers)
        return True

    def _visible(
        self, kind: int, number: int, position: tuple[int, int], outcome: Outcome
    ) -> bytes | None:
        """Build the frame of a reply as a page may see it. Return None if the reply cannot be
        decoded now, but might be once a newer build is loaded."""
        exposure = self.gate.exposure
        status, id, body = outcome.status, outcome.message_id, outcome.body
        try:
            if status:
                body = self.replies.reason(status, body)
            else:
                body = exposure.current(id, outcome.version, body)
        except Unreadable as error:
            if not self.replies.may_skip(position[0], error):
                return None
            status, id, body = Status.ANSWER_FORGOTTEN, 0, UNREADABLE
        if lacks_verdict(outcome):  # A guard could not decide yet, which is no denial of access.
            status = UNAVAILABLE
        version = exposure.app.versions.get(id, 0)
        frame = reply_frame(kind, number, position, status, id, version, body)
        if status:
            frame += rejection_frame(exposure.rejection(status, outcome.body))
        return frame


def _take_over(pages: dict[K, BrowserConnection], key: K, page: BrowserConnection) -> None:
    if (earlier := pages.get(key)) is not None:
        earlier.refuse("A newer connection has taken over this session.")
    pages[key] = page


def _release(pages: dict[K, BrowserConnection], key: K, page: BrowserConnection) -> None:
    if pages.get(key) is page:
        del pages[key]
