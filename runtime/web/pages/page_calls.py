"""Takes the frames of pages through the gate (gate.py), and passes them on to the cluster.

Guarantees: a frame reaches the cluster only with the gate's verdict, in a session of the page's
principal, and with that principal as its caller, whatever the browser claims. A request that is refused
fails without affecting others.

A *page* is a browser's WebSocket, and its *principal* is who has logged in on it. A *will* is a
command that runs once its sender has left; it reaches the cluster inside a SetWill.

The life of a batch of frames:

1. `PageCalls.take` wraps the frames in a `FrameBatch`, and hands that to `Gate.admit`.
2. The gate waits until its policy (the rules of access) is current, and awaits the batch's `read`,
   which checks very large arguments in a thread. The gate may also look up which of the target
   actors exist. It keeps the results in the batch's `findings`, to charge the user for new actors.
3. The gate calls the batch's `send`, which gives each frame to `PageCalls.pass_on`. Under overload,
   a frame is first held back until its *turn* in a queue that all users share (page_requests.py).
4. `pass_on` gets the gate's verdict, checks the arguments, and builds the frame for the cluster.

A refused query is answered here. A refused command is replaced with an empty one, its
*placeholder*, since the numbers of a session's commands must have no gaps. When the cluster refuses
the placeholder, the page gets the original error instead (page_failures.py).
"""

import asyncio
import traceback
from functools import partial
from http import HTTPStatus
from typing import Any, cast

from attrs import define, evolve

from ....actors.message import message_version
from ....actors.post import EncodedCommand
from ....actors.protocol.slot_layout import (
    COMMAND,
    HEADER,
    STAMPED_UNANSWERED_MAX,
    SessionKind,
    SlotType,
    Status,
)
from ....actors.schema.routes import Route, encode_body
from ....actors.system_messages.system_requests import NO_KEY, SYSTEM
from ....actors.system_messages.web_requests import Outcome, SetWill
from ...client.refusals import MEMORY_FULL
from ...protocol import client_frames as frames
from ..access.actor_quota import Findings
from ..access.gate import TOO_MANY_ACTORS, UNCONFIRMED_REPLIES, Gate
from ..access.gate_requests import Call, GateRequest, Permit, Purpose
from ..access.policy import Policy, Refusal
from ..cluster.cluster_calls import NO_ROOM, ClusterCalls
from ..cluster.cluster_link import ClusterLink
from ..load.dense_bodies import DenseBodies, are_dense
from ..messages.replies import Replies
from ..wire.browser_protocol import (
    ABSENT,
    CANCEL_WILL,
    LIVE,
    PATCHED,
    PRESENT,
    WILL,
    Frame,
    Violation,
    frames_of,
    rejection_frame,
    reply_frame,
)
from .page_arguments import TOO_LARGE, Checked, checked_frame, checked_frames, needs_check
from .presence import Presence
lazy from .browser_connection import BrowserConnection

PURPOSES: dict[int, Purpose] = {
    **dict.fromkeys((SlotType.QUERY, LIVE, PATCHED), Purpose.QUERY),
    **dict.fromkeys((SlotType.COMMAND, ABSENT), Purpose.COMMAND),
    **dict.fromkeys((WILL, PRESENT), Purpose.WILL),
    CANCEL_WILL: Purpose.CANCEL_WILL,
}
"""The purpose of each kind of frame. The other kinds call no method of the app.

LIVE and PATCHED are queries that are answered again whenever the answer changes. WILL sets a will
for when the user has left, and PRESENT for when this page has. ABSENT runs the will of a PRESENT
right away, and so is judged as a command.
"""
SESSIONLESS = SlotType.PING, LIVE, PATCHED
"""The frames that do not reach the cluster in the page's session, and so need not wait for a
turn."""


@define(eq=False)
class PageCalls:
    """The path from pages through the gate to the cluster. All pages share one instance."""

    gate: Gate
    link: ClusterLink
    calls: ClusterCalls
    replies: Replies
    presence: Presence
    dense_bodies: DenseBodies
    writable: asyncio.Event
    """Set while the cluster accepts more requests."""

    async def take(self, page: BrowserConnection, batch: list[Frame], may_be_dense: bool) -> None:
        """Take a batch of frames through the gate. Return once they are sent or held back, and
        there is room for more. `may_be_dense` says that their message is long enough to hold so
        many values that checking them would stall the event loop."""
        request = FrameBatch(self, page, batch, may_be_dense)
        if request.has_only_pings:  # Pings are answered during an outage too.
            request.send()
        else:
            await self.gate.admit(request)
            await page.requests.wait_for_room()

    def frame_bytes_max(self, page: BrowserConnection) -> int:
        """The largest frame that leaves room for the page's caller."""
        return self.calls.frame_bytes_max - len(page.caller)

    def frames_in(self, page: BrowserConnection, message: bytes) -> list[Frame]:
        """The requests in a binary message. Raises Violation."""
        bytes_max = self.frame_bytes_max(page)
        return frames_of(message, page.session, bytes_max, self.calls.key_bytes_max)

    def pass_on(
        self,
        page: BrowserConnection,
        frame: Frame,
        call: Call | None,
        findings: Findings,
        checked: Checked | None,
    ) -> bytes:
        """Judge a frame. Returns what the cluster gets, which may be nothing. Raises Violation.

        `call` is what the gate needs to know of the frame, or None if the frame calls no method.
        `checked` is the result of checking its arguments in a thread, if that was done.
        """
        if page.is_revoked:
            return b""
        if call is None:
            return self._without_call(page, frame)
        permit = self.gate.judge(page.client, call, findings)
        # This refusal tells the page to try again later, which would not help a command with
        # invalid arguments. Such a command gets the error about its arguments instead.
        if permit is TOO_MANY_ACTORS:
            route = self.gate.exposure.commands[call.message_id]
            frame_or_failure = self._check_arguments(page, route, frame, checked)
            if isinstance(frame_or_failure, Outcome):
                return self._fail(page, frame, frame_or_failure)
        if isinstance(permit, Refusal):
            return self._refuse(page, frame, permit)
        if frame.kind != CANCEL_WILL:
            frame_or_failure = self._check_arguments(page, permit.route, frame, checked)
            if isinstance(frame_or_failure, Outcome):
                return self._fail(page, frame, frame_or_failure)
            frame = frame_or_failure
        if call.purpose is Purpose.QUERY:
            return self._query(page, frame, permit)
        return self._command(page, frame, permit)

    def _check_arguments(
        self, page: BrowserConnection, route: Route, frame: Frame, checked: Checked | None
    ) -> Frame | Outcome:
        """Return a frame with its arguments checked, or the outcome with which it fails. `checked`
        is the result of an earlier check in a thread, if there was one."""
        # The earlier result holds only for the same route. A release creates new routes.
        if checked is not None:
            checked_route, frame_or_failure = checked
            if checked_route is route:
                return frame_or_failure
        return checked_frame(route, frame, self.frame_bytes_max(page))

    def _without_call(self, page: BrowserConnection, frame: Frame) -> bytes:
        """Handle a frame that calls no method: a ping, or the opening or closing of the session.
        Returns what the cluster gets."""
        if frame.kind == SlotType.PING:
            head = HEADER.pack(HEADER.size + len(frame.body), SlotType.PONG, frame.message_id)
            page.send_frame(head + frame.body)
            return b""
        if frame.kind == SlotType.CLOSE:
            return frames.close_session(page.address)
        # This is an OPEN. A session that the cluster cannot evict needs the gate's permission.
        is_lasting = frame.session_kind != SessionKind.EVICTABLE
        if is_lasting and (refusal := self.gate.judge_lasting_session(page.client)):
            page.revoke(refusal.reason)
            return b""
        return frames.open_session(page.address, page.caller, frame.session_kind, frame.number)

    def _query(self, page: BrowserConnection, frame: Frame, permit: Permit) -> bytes:
        """Return the cluster's frame for a permitted query. A live query becomes a subscription
        instead, and nothing is sent for it here."""
        kind, id, number, _, version, key, body = frame
        if kind != SlotType.QUERY:
            page.subscriptions.watch(frame)
            return b""
        return frames.query(id, page.address, number, key, body, version, page.caller, permit.stamp)

    def _command(self, page: BrowserConnection, frame: Frame, permit: Permit) -> bytes:
        """Return the cluster's frame for a permitted command or will."""
        kind, id, number, unanswered, version, key, body = frame
        # The other kinds set, cancel or trigger a will.
        if kind != SlotType.COMMAND:
            id, version, key = SYSTEM, message_version(SetWill), NO_KEY
            body = encode_body(self._will(page, frame, permit))
            if COMMAND.size + len(body) > self.calls.frame_bytes_max:
                return self._refuse(page, frame, Refusal(Status.BAD_REQUEST, TOO_LARGE))
        # The stamp tells the replica on which build's rules the gate's verdict has relied, so that
        # it can refuse a message that a release has withdrawn meanwhile. It travels in the high
        # bits of the count of unanswered commands. The page's count is capped, since the page could
        # otherwise set those bits, and so choose its own stamp.
        unanswered = min(unanswered, STAMPED_UNANSWERED_MAX) | permit.stamp
        return frames.command(id, page.address, number, unanswered, key, body, version)

    def _will(self, page: BrowserConnection, frame: Frame, permit: Permit) -> SetWill:
        """Build the system request that sets, cancels or triggers the frame's command as a will."""
        key_type = cast(Any, permit.route.actor.key.__name__)
        command = EncodedCommand(key_type, frame.key, frame.message_id, frame.version, frame.body)
        will = self.presence.will_for(frame.kind, command, page.owner, page.presence_owners)
        if PURPOSES[frame.kind] is Purpose.WILL:
            self.presence.expect_will(will.owner)
        return evolve(will, stamp=permit.stamp)

    # Refusals

    def _fail(self, page: BrowserConnection, frame: Frame, outcome: Outcome) -> bytes:
        """Refuse a frame with the error that the check of its arguments has found."""
        status, body = outcome.status, outcome.body
        refusal = Refusal(status, self.replies.reason(status, body).decode())
        details = rejection_frame(self.gate.exposure.rejection(status, body))
        return self._refuse(page, frame, refusal, details)

    def _refuse(
        self, page: BrowserConnection, frame: Frame, refusal: Refusal, details: bytes = b""
    ) -> bytes:
        """Refuse a frame, and return the bytes that go to the cluster instead, if any.

        A session's numbers have no gaps, so an empty command replaces a refused one. If another web
        server has already passed the real command on, the cluster repeats its reply.
        """
        if PURPOSES[frame.kind] is Purpose.QUERY:
            page.refuse_query(frame, refusal, details)
            return b""
        # The page has to acknowledge earlier replies first, and then sends this command again under
        # the same number. So no placeholder may use that number up.
        if refusal is UNCONFIRMED_REPLIES:
            reply = reply_frame(SlotType.REPLY, frame.number, (0, 0), refusal.status, 0, 0, b"")
            page.send_frame(reply)
            return b""
        page.failures.add(frame.number, refusal.status, refusal.reason, details)
        return frames.command(SYSTEM, page.address, frame.number, frame.unanswered, NO_KEY, b"")

    def take_refusal(self, page: BrowserConnection, refused: bytes) -> None:
        """Handle the cluster's refusal of a page's request. The page retries it, except that full
        memory fails a command."""
        refusal = frames.decode(refused)
        assert isinstance(refusal, frames.Refused)
        if refusal.reason != MEMORY_FULL:
            page.send_frame(refused)
            return
        # Send a placeholder for the command. The count of unanswered commands tells the cluster
        # which earlier replies it may forget, so give the largest count, which releases none.
        number = refusal.request
        unanswered = min(number, self.link.window)
        frame = Frame(SlotType.COMMAND, SYSTEM, number, unanswered, 0, NO_KEY, b"")
        self.link.send(self._refuse(page, frame, Refusal(HTTPStatus.INSUFFICIENT_STORAGE, NO_ROOM)))


class FrameBatch(GateRequest[None]):
    """Consecutive frames of one page. `Gate.admit` awaits `read`, and then calls `send`."""

    def __init__(
        self, page_calls: PageCalls, page: BrowserConnection, batch: list[Frame], may_be_dense: bool
    ) -> None:
        super().__init__(page.client)
        self._page_calls, self._page, self._may_be_dense = page_calls, page, may_be_dense
        self._frames = [(frame, _call_in(frame)) for frame in batch]
        self._checked: dict[Frame, Checked] = {}
        self.calls = [call for _, call in self._frames if call is not None]

    @property
    def has_only_pings(self) -> bool:
        """Whether the batch holds nothing but pings, and so needs no verdict."""
        return not self.calls and all(frame.kind == SlotType.PING for frame, _ in self._frames)

    async def read(self, policy: Policy) -> None:
        """Prepare the batch for its verdict. Begin the frames' spans if tracing is on, and check
        their arguments in a thread if those are *dense*: if they have very many values."""
        if (spans := self._page.spans) is not None:
            for frame, _ in self._frames:
                spans.begin(policy.exposure, frame.kind, frame.message_id, frame.number)
        if self._may_be_dense and are_dense(frame.body for _, frame in self._costly()):
            caller = self.client.principal.caller
            self._checked = await self._page_calls.dense_bodies.read(self._check_all, caller)

    def _check_all(self) -> dict[Frame, Checked]:
        """Check the arguments of the costly frames. The batch may have waited for the thread, so
        the routes are looked up again, in the build that is served now."""
        return checked_frames(self._costly(), self._page_calls.frame_bytes_max(self._page))

    def _costly(self) -> list[tuple[Route, Frame]]:
        """Return the requests whose check may have to visit each value of their arguments.

        A request that the policy forbids is left out, since it will be refused unchecked. A request
        that only exceeds a temporary limit stays, since there may be room by the time it is judged.
        """
        policy, principal = self._page_calls.gate.policy, self.client.principal
        costly: list[tuple[Route, Frame]] = []
        for frame, call in self._frames:
            if call is None or call.purpose is Purpose.CANCEL_WILL:
                continue
            id, is_command = call.message_id, call.purpose is not Purpose.QUERY
            routes = policy.exposure.commands if is_command else policy.exposure.queries
            is_allowed = policy.check_call(principal, id, is_command=is_command) is None
            if is_allowed and needs_check(routes[id]):
                costly.append((routes[id], frame))
        return costly

    def send(self) -> None:
        """Pass the frames on now, or under overload in their turn. Raises Violation."""
        page, requests = self._page, self._page.requests
        if page.is_closing:
            return
        outgoing: list[bytes] = []
        for frame, call in self._frames:
            checked = self._checked.get(frame) if self._checked else None
            if requests.room.is_limited and self._needs_turn(frame, call):
                arguments = self._page_calls, page, frame, call, self.findings, checked
                size_bytes = COMMAND.size + len(frame.key) + len(frame.body)
                user = self.client.account or page
                requests.hold(partial(_pass_on_later, *arguments), size_bytes, user)
            else:
                outgoing.append(self._page_calls.pass_on(page, frame, call, self.findings, checked))
        # The link expects an answer to whatever it is given, so give it nothing if no frame is for
        # the cluster, as after a ping.
        if joined := b"".join(outgoing):
            requests.send(joined)

    def _needs_turn(self, frame: Frame, call: Call | None) -> bool:
        """Return whether a frame must wait for its turn under overload. A query that the gate will
        refuse need not. A refused command must, since an empty one is sent in its place."""
        if call is not None and frame.kind == SlotType.QUERY:
            return self._page_calls.gate.screen(self.client, call) is None
        return frame.kind not in SESSIONLESS


def _call_in(frame: Frame) -> Call | None:
    kind, id, _, unanswered, _, key, body = frame
    purpose = PURPOSES.get(kind)
    return None if purpose is None else Call(purpose, id, key, len(body), unanswered)


def _pass_on_later(
    page_calls: PageCalls,
    page: BrowserConnection,
    frame: Frame,
    call: Call | None,
    findings: Findings,
    checked: Checked | None,
) -> bytes:
    """Judge a frame whose turn has come, and catch any error.

    The queue runs outside of the page's task, and one page's error must not break the link that all
    pages share.
    """
    try:
        return page_calls.pass_on(page, frame, call, findings, checked)
    except Violation as violation:
        page.refuse(str(violation))
    except Exception:  # noqa: BLE001
        page_calls.replies.warn(traceback.format_exc())
    # End the connection, since the session's later requests would follow a missing number.
    page.revoke("The web server failed; its log has the details.")
    return b""
