"""Takes the frames of pages through the gate (gate.py), and passes them on to the cluster.

Guarantees: a frame reaches the cluster only with the gate's verdict, in a session of the page's
principal, and with that principal as its caller, whatever the browser claims. A request that is refused
fails without affecting others.

A *page* is a browser's WebSocket, and its *principal* is who has logged in on it. The frames of one
message form one or more `FrameBatch`es, for which the gate does all waiting. `pass_on` then judges
each frame, checks its arguments, and builds the frame for the cluster. Under overload, a frame is
held back until its *turn*, and is judged only then. A *will* is a command that runs once its sender
has left; it reaches the cluster inside a SetWill.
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
"""The purpose of each kind of frame. The other kinds call no method of the app."""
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
        there is room for more."""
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
        """Judge a frame. Returns what the cluster gets, which may be nothing. Raises Violation."""
        if page.is_revoked:
            return b""
        if call is None:
            return self._without_call(page, frame)
        permit = self.gate.judge(page.client, call, findings)
        if permit is TOO_MANY_ACTORS:  # Trying again later would not help an invalid command.
            route = self.gate.exposure.commands[call.message_id]
            if isinstance(invalid := self._valid(page, route, frame, checked), Outcome):
                return self._fail(page, frame, invalid)
        if isinstance(permit, Refusal):
            return self._refuse(page, frame, permit)
        if frame.kind != CANCEL_WILL:
            valid = self._valid(page, permit.route, frame, checked)
            if isinstance(valid, Outcome):
                return self._fail(page, frame, valid)
            frame = valid
        if call.purpose is Purpose.QUERY:
            return self._query(page, frame, permit)
        return self._command(page, frame, permit)

    def _valid(
        self, page: BrowserConnection, route: Route, frame: Frame, checked: Checked | None
    ) -> Frame | Outcome:
        """Return a frame with its arguments checked, or the outcome with which it fails. `checked`
        is the result of an earlier check in a thread, if there was one."""
        # The earlier result holds only for the same route. A release creates new routes.
        if checked is not None and checked[0] is route:
            return checked[1]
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
        is_lasting = frame.session_kind != SessionKind.EVICTABLE
        if is_lasting and (refusal := self.gate.judge_lasting_session(page.client)):
            page.revoke(refusal.reason)
            return b""
        return frames.open_session(page.address, page.caller, frame.session_kind, frame.number)

    def _query(self, page: BrowserConnection, frame: Frame, permit: Permit) -> bytes:
        kind, id, number, _, version, key, body = frame
        if kind != SlotType.QUERY:
            page.subscriptions.watch(frame)
            return b""
        return frames.query(id, page.address, number, key, body, version, page.caller, permit.stamp)

    def _command(self, page: BrowserConnection, frame: Frame, permit: Permit) -> bytes:
        kind, id, number, unanswered, version, key, body = frame
        # The other kinds set, cancel or trigger a will.
        if kind != SlotType.COMMAND:
            id, version, key = SYSTEM, message_version(SetWill), NO_KEY
            body = encode_body(self._will(page, frame, permit))
            if COMMAND.size + len(body) > self.calls.frame_bytes_max:
                return self._refuse(page, frame, Refusal(Status.BAD_REQUEST, TOO_LARGE))
        # The stamp (`Policy.stamps`) travels in the high bits of the count of unanswered commands.
        # A larger count would let the page choose its own stamp.
        unanswered = min(unanswered, STAMPED_UNANSWERED_MAX) | permit.stamp
        return frames.command(id, page.address, number, unanswered, key, body, version)

    def _will(self, page: BrowserConnection, frame: Frame, permit: Permit) -> SetWill:
        key_type = cast(Any, permit.route.actor.key.__name__)
        command = EncodedCommand(key_type, frame.key, frame.message_id, frame.version, frame.body)
        will = self.presence.will_for(frame.kind, command, page.owner, page.presence_owners)
        if PURPOSES[frame.kind] is Purpose.WILL:
            self.presence.expect_will(will.owner)
        return evolve(will, stamp=permit.stamp)

    # Refusals

    def _fail(self, page: BrowserConnection, frame: Frame, outcome: Outcome) -> bytes:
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
        if refusal is UNCONFIRMED_REPLIES:  # The page sends this number again.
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
        number = refusal.request
        unanswered = min(number, self.link.window)  # This confirms no reply.
        frame = Frame(SlotType.COMMAND, SYSTEM, number, unanswered, 0, NO_KEY, b"")
        self.link.send(self._refuse(page, frame, Refusal(HTTPStatus.INSUFFICIENT_STORAGE, NO_ROOM)))


class FrameBatch(GateRequest[None]):
    """Consecutive frames of one page."""

    def __init__(
        self, parts: PageCalls, page: BrowserConnection, batch: list[Frame], may_be_dense: bool
    ) -> None:
        super().__init__(page.client)
        self._parts, self._page, self._may_be_dense = parts, page, may_be_dense
        self._frames = [(frame, _call_in(frame)) for frame in batch]
        self._checked: dict[Frame, Checked] = {}
        self.calls = [call for _, call in self._frames if call is not None]

    @property
    def has_only_pings(self) -> bool:
        """Whether the batch holds nothing but pings, and so needs no verdict."""
        return not self.calls and all(frame.kind == SlotType.PING for frame, _ in self._frames)

    async def read(self, policy: Policy) -> None:
        """Check the arguments in a thread, if they have very many values."""
        if (spans := self._page.spans) is not None:
            for frame, _ in self._frames:
                spans.begin(policy.exposure, frame.kind, frame.message_id, frame.number)
        if self._may_be_dense and are_dense(frame.body for _, frame in self._costly()):
            caller = self.client.principal.caller
            self._checked = await self._parts.dense_bodies.read(self._check_all, caller)

    def _check_all(self) -> dict[Frame, Checked]:
        """Check the costly frames, against the build that is served when the batch's turn has
        come."""
        return checked_frames(self._costly(), self._parts.frame_bytes_max(self._page))

    def _costly(self) -> list[tuple[Route, Frame]]:
        """Return the requests whose check may visit each value. A limit may be lifted before their
        verdict, so only requests that the policy refuses are left out."""
        policy, principal = self._parts.gate.policy, self.client.principal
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
                arguments = self._parts, page, frame, call, self.findings, checked
                size_bytes = COMMAND.size + len(frame.key) + len(frame.body)
                user = self.client.account or page
                requests.hold(partial(_pass_on_later, *arguments), size_bytes, user)
            else:
                outgoing.append(self._parts.pass_on(page, frame, call, self.findings, checked))
        if joined := b"".join(outgoing):  # After a ping, the link must not expect an answer.
            requests.send(joined)

    def _needs_turn(self, frame: Frame, call: Call | None) -> bool:
        """Return whether a frame must wait for its turn under overload. A query that the gate will
        refuse need not. A refused command must, since an empty one is sent in its place."""
        if call is not None and frame.kind == SlotType.QUERY:
            return self._parts.gate.screen(self.client, call) is None
        return frame.kind not in SESSIONLESS


def _call_in(frame: Frame) -> Call | None:
    kind, id, _, unanswered, _, key, body = frame
    purpose = PURPOSES.get(kind)
    return None if purpose is None else Call(purpose, id, key, len(body), unanswered)


def _pass_on_later(
    parts: PageCalls,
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
        return parts.pass_on(page, frame, call, findings, checked)
    except Violation as violation:
        page.refuse(str(violation))
    except Exception:  # noqa: BLE001
        parts.replies.warn(traceback.format_exc())
    # End the connection, since the session's later requests would follow a missing number.
    page.revoke("The web server failed; its log has the details.")
    return b""
