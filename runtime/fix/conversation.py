"""One connection's side of the FIX protocol, without I/O: its logon, its commands and their
outcomes.

A *member* is the counterparty at the other end, and its *session* is the actor in the cluster that
keeps its sequence numbers. Each message from the member becomes a *request*, which holds a command
for the session. The session runs the command only if the message has the next number, and replies
with the number that it expects afterwards. A message that is ahead of that number is held in `Gaps`
until the missing ones have been resent. *Our own* commands are those that no message has caused,
such as the one that asks the session for a heartbeat.

The driver (connection.py) feeds a conversation bytes, events and the time. It takes a batch of
commands with `next_batch`, and returns their outcomes to `settle` before it takes another. Nothing
here needs to survive a crash: the session has the numbers, and the member resends whatever was
still held here.

If a command fails, it is rolled back, and its sequence number remains unused. A second command then
uses up that number and rejects the message. The commands that followed it in the batch have done
nothing, since their numbers were not the next, and are sent again.

`next_batch` takes the first of these that has something:

1. One of our own urgent commands.
2. The next page of a resend that the member has asked for.
3. The messages that came early, and whose turn has now come (`_take_held`).
4. A Logon or a Logout that had to wait (`_take_deferred`).
5. The messages that have arrived (`_take_waiting`).
6. The command that ends the connection, once no message waits.

The sections of `Conversation` follow a message's path:

    feed         parses the member's bytes, and queues a request for each message
    next_batch   chooses the commands to send
    settle       takes their outcomes, from which it learns of gaps and failures
    write        turns the session's events into bytes for the member
    tick         asks for heartbeats, and repeats the request for missing messages
"""

import re
from collections import deque
from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import Any, NamedTuple

from attrs import define, field

from ...actors.errors import Rejected
from ...actors.fix.messages import header_fields
from ...actors.fix.outbox import fields
from ...actors.fix.records import CHALLENGE, ENDED, WAIT, FixHangUp, FixOutgoing, Header, Page
from ...actors.fix.tags import (
    BUSINESS_REJECT,
    HEARTBEAT,
    LOGON,
    LOGOUT,
    RESEND_REQUEST,
    TEST_REQUEST,
    Tag,
)
from ...actors.fix.values import REASON_TEXTS, Invalid, Reason
from ...actors.message import Command
from ..client.errors import BadRequest, UnknownMessage
from .gaps import Gaps
from .heartbeats import Due, Heartbeats
from .requests import REVERSE_ADDRESS, Request, Translator, reversed_ids
from .wire import VERSION, Frame, Parser, frame, read_value

BATCH_MAX = 256
RESEND_REQUESTS_MAX = 3
"""How often one missing number is requested. A member that has still not sent it is logged out."""
LOGOUT_PATIENCE_S = 3.0
"""A Logout that has arrived ahead of missing messages waits for them, until the gap has not shrunk
for this long."""
LOGON_RETRY_S = 0.15
"""The pause between the attempts of a Logon, while the session waits to find out whether the
member's earlier connection is still alive."""
TERSE = {fields((Tag.TEXT, REASON_TEXTS[each])) for each in (Reason.COMP_ID, Reason.SENDING_TIME)}
"""The bodies of the Logouts whose reason only a trusted member is told. Other members get an empty
body."""
REFERENCE = re.compile(f"{Tag.REF_SEQ_NUM:d}=([0-9]{{1,19}})")
"""Matches the start of a BusinessMessageReject that a session has written: the number of the
rejected message."""
LOST = "Messages for it were lost on their way here"


class Refused(Exception):
    """A connection may not log on, for the reason in the message."""


class Admission(NamedTuple):
    """The terms on which a member is admitted."""

    key: str
    """The key of the member's session actor."""
    resets: bool = False
    """Whether each logon resets the numbers."""
    is_trusted: bool = True
    """Whether the member has proved who it is. An untrusted member is not told why its Logon is
    invalid, and a Logout for its CompIDs or its clock has no Text, as QuickFIX's acceptance cases
    expect."""
    microseconds: bool = False
    """Whether the timestamps in messages to the member have microseconds."""
    rate: int | None = None
    """The member's own limit in messages per second, or None for the acceptor's."""


Admit = Callable[[str, str, str], Admission]
"""A function that admits a member, given its SenderCompID, its SenderSubID and its password. It
raises Refused otherwise."""


class Stage(IntEnum):
    """The stages of a connection. It only moves down this list, and may skip stages."""

    STRANGER = 0
    """The peer has not yet sent a Logon with the right credentials."""
    ADMITTED = 1
    """The member's messages go to its session. It is logged on once the session has accepted the
    Logon."""
    CLOSING = 2
    """Further input is ignored. What has arrived is still answered, and then the session is told."""
    OVER = 3
    """The session is done with the connection. The session's last messages may still be on their
    way."""


class Deferred(NamedTuple):
    """A request that has to wait: a Logon until another connection gives way, or a Logout until a
    gap is filled."""

    request: Request
    since_s: float


@define(eq=False)
class Outgoing:
    """How a connection's messages are addressed and numbered."""

    comp_id: str = ""
    address: dict[int, str] = field(factory=dict[int, str])
    """The SubIDs and LocationIDs of the Logon, with sender and target exchanged."""
    next_number: int = 0
    """The sequence number of the next outgoing message, or 0 until the first message."""
    next_expected: int = 0
    """The number that the member expects next, as its Logon said."""
    resends: deque[tuple[int, int]] = field(factory=deque[tuple[int, int]])
    """The ranges of numbers, each as (first, last), that the member lacks and that must be
    resent."""


@define(eq=False)
class Conversation:
    """The FIX protocol on one connection, from its first byte until `is_over`."""

    translator: Translator
    id: int
    admit: Admit = lambda comp_id, sub_id, password: Admission(comp_id)
    report: Callable[[str, str], None] = lambda counter, sentence: None
    """Takes the name of a counter to increase, and a sentence for the operator, if any."""
    keep_alive: Callable[[str], None] | None = None
    """A function that makes the session send a Heartbeat or a TestRequest, without waiting for the
    batch in flight. The command's outcome goes to `settle_own`. If this is None, that command is
    sent as the next batch instead."""
    reason: str = field(default="", init=False)
    """Why the connection ends."""
    has_hung_up: bool = field(default=False, init=False)
    """Whether nothing more will be written."""
    has_spoken: bool = field(default=False, init=False)
    """Whether the peer has sent any bytes."""
    taken: int = field(default=0, init=False)
    """How many messages have become requests."""
    waiting: deque[Request] = field(factory=deque[Request], init=False)
    """The member's requests that have yet to go to the session, in the order of their arrival."""
    in_flight: Sequence[Request] = field(default=(), init=False)
    """The requests of the last batch. It is empty if that batch was one of our own commands."""
    _stage: Stage = field(default=Stage.STRANGER, init=False)
    _admission: Admission = field(default=Admission(""), init=False)
    _parser: Parser = field(init=False)
    _gaps: Gaps = field(factory=Gaps, init=False)
    """The incoming numbers. `expected` is the number that the session takes next, or 0 before the
    logon, and `early` has the requests that are held until their turn."""
    _heartbeats: Heartbeats = field(factory=Heartbeats, init=False)
    _outgoing: Outgoing = field(factory=Outgoing, init=False)
    _urgent: deque[Command[Any]] = field(factory=deque[Command[Any]], init=False)
    """Our own commands, which go before the member's."""
    _deferred: Deferred | None = field(default=None, init=False)
    _closing_command: Command[Any] | None = field(default=None, init=False)
    """The command that ends the connection. It is sent after the waiting commands."""
    _batch_size: int = field(default=BATCH_MAX, init=False)
    """The most requests in a batch. It falls to 1 when a handler fails, and doubles with each
    batch."""
    _has_failed: bool = field(default=False, init=False)
    """Whether one of our own commands has failed. A second failure ends the conversation at
    once."""
    _now_s: float = field(default=0.0, init=False)

    def __attrs_post_init__(self) -> None:
        self._parser = Parser(self.translator.data_tags)

    @property
    def member(self) -> str:
        """The key of the member's session, once the member is admitted."""
        return self._admission.key

    @property
    def is_closing(self) -> bool:
        return self._stage >= Stage.CLOSING

    @property
    def is_over(self) -> bool:
        return self._stage is Stage.OVER

    @property
    def has_logged_on(self) -> bool:
        return self._gaps.expected > 0

    @property
    def is_logged_on(self) -> bool:
        return self.has_logged_on and not self.is_over

    @property
    def has_work(self) -> bool:
        """Whether `next_batch` may have something, although nothing new has arrived."""
        queues = self._urgent, self.waiting, self._outgoing.resends, self._deferred
        return any(queues) or self.is_closing

    # Input from the member.

    def feed(self, data: bytes, now_s: float, time_s: float) -> int:
        """Take bytes from the member, and return how many messages they complete. `now_s` is
        monotonic, and `time_s` counts from 1970."""
        self._now_s = now_s
        count = 0
        is_heard = False
        self.has_spoken |= bool(data)
        for received in self._parser.feed(data):
            if self.is_closing:
                break
            count += 1
            # The parser gives None for garbage, and sets `fault` if a field is malformed.
            is_garbled = (
                received and received.fault and _is_garbled(received.fault, received.values)
            )
            if received and not is_garbled:
                is_heard = True
                self._receive(received, time_s)
            elif self.member:
                self.report("garbled", "sent a garbled message, which was skipped")
            else:
                self.report("garbled", "")
                self.close("Its first message is garbled")
        if is_heard:
            self.heard(now_s)
        return count

    def heard(self, now_s: float) -> None:
        """Record that the member was heard from, so that its silence is measured from now."""
        self._heartbeats.heard_s, self._heartbeats.is_testing = now_s, False

    def _receive(self, received: Frame, time_s: float) -> None:
        if received.version != VERSION:
            return self.close("Incorrect BeginString", log_out=True)
        if not self._admission.key:  # The member has not been admitted yet.
            return self._receive_logon(received, time_s)
        values = received.values
        if (number := _number_in(values)) is None:
            return self.close("MsgSeqNum is missing or not a number", log_out=True)
        may_be_duplicate = values.get(Tag.POSS_DUP_FLAG) == "Y"
        header = Header(self.id, number, may_be_duplicate)
        sender = self._outgoing.comp_id
        try:
            request = self.translator.request(received, header, sender, time_s)
        except Invalid as invalid:
            self.report("invalid", f"sent message {header.number}, which is invalid ({invalid})")
            request = self.translator.reject(values, header, invalid)
        if request.logon:
            self._outgoing.next_expected = request.logon.next_expected
        self._enqueue(request)

    def _enqueue(self, request: Request) -> None:
        request.read_s = self._now_s
        self.waiting.append(request)
        self.taken += 1

    def _receive_logon(self, received: Frame, time_s: float) -> None:
        """Handle a connection's first message. Only a member that has shown who it is gets an
        answer."""
        translator, values = self.translator, received.values
        sender = values.get(Tag.SENDER_COMP_ID, "")
        try:
            if values[Tag.MSG_TYPE] != LOGON:
                raise Refused("Its first message is not a Logon")
            if (target := values.get(Tag.TARGET_COMP_ID, "")) != translator.comp_id:
                raise Refused(f"Its Logon is for {target[:64]!r}, and we are {translator.comp_id}")
            sub_id, password = values.get(Tag.SENDER_SUB_ID, ""), values.get(Tag.PASSWORD, "")
            self._admission = self.admit(sender, sub_id, password)
        except Refused as refused:
            return self.close(str(refused))
        self._stage = Stage.ADMITTED
        self._outgoing = Outgoing(sender, reversed_ids(values, REVERSE_ADDRESS))
        header = Header(self.id, _number_in(values) or 0)
        try:
            if header.number < 1:
                reason = Reason.OUT_OF_RANGE if values.get(Tag.MSG_SEQ_NUM) else Reason.MISSING
                raise Invalid(reason, Tag.MSG_SEQ_NUM)
            logon = translator.request(received, header, sender, time_s).logon
        except Invalid as invalid:
            if self._admission.is_trusted:
                self._enqueue(translator.invalid_logon(header, f"Invalid Logon: {invalid}"))
            else:
                self.has_hung_up = True
            return self.close(f"Its Logon is invalid ({invalid})")
        assert logon is not None
        self._outgoing.next_expected = logon.next_expected
        self._enqueue(translator.logon(header, logon, resets=self._admission.resets))

    def close(self, reason: str, *, log_out: bool = False, at_once: bool = False) -> None:
        """End the connection: after the messages that have arrived, or `at_once`, without them.

        With `log_out`, the session sends the member a Logout. Only the first call's reason counts.
        """
        if at_once:
            self._forget_input()
        if not self.is_closing:
            self._stage, self.reason = Stage.CLOSING, reason
            self._outgoing.resends.clear()
            # If the Logon still waits, give it up, along with the messages behind it.
            if self._deferred and not self.has_logged_on:
                self._forget_input()
            self._closing_command = self.translator.session.fix_disconnect(self.id, reason, log_out)
            if not self.member:  # There is no session to tell.
                self._stage, self.has_hung_up = Stage.OVER, True

    def _forget_input(self) -> None:
        self.waiting.clear()
        self._gaps.early.clear()
        self._deferred = None

    # To the cluster

    def next_batch(self, *, may_resend: bool = True, room: int = BATCH_MAX) -> list[Command[Any]]:
        """Return the next commands for the session, or an empty list if there is nothing to do.

        `may_resend` says whether the member has read what was written to it. `room` is how many of
        its waiting messages may go.
        """
        self.in_flight = ()
        has_queued = self.waiting or self._gaps.early or self._urgent or self._outgoing.resends
        is_idle = not has_queued and self._deferred is None and self._closing_command is None
        if is_idle or self.is_over:
            return []
        if self.waiting and self.waiting[0].type == LOGOUT:
            self._defer_early_logout()
        if self._urgent:
            return [self._urgent.popleft()]
        if resends := self._outgoing.resends:
            if may_resend:
                first, last = resends[0]
                return [self.translator.session.fix_resend(self.id, first, last)]
            # The member has not read the last resend, so its next ResendRequest has to wait.
            if self.waiting and self.waiting[0].resend:
                return []
        batch = self._take_held() or self._take_deferred() or self._take_waiting(room)
        self.in_flight = batch
        if not batch and not self.waiting and self._closing_command is not None:
            return [self._closing_command]
        return [request.command for request in batch]

    def _defer_early_logout(self) -> None:
        """Hold back a Logout that has arrived ahead of missing messages. If it took effect first, a
        reset after it might lose these messages."""
        logout, gaps = self.waiting[0], self._gaps
        # A valid Logout is not `is_ordered`: it would act at once, whatever its number. An ordered
        # request waits for its turn anyway.
        if logout.is_ordered or self._deferred or self.is_closing:
            return
        if logout.header.number > gaps.expected > 0:
            self._deferred = Deferred(self.waiting.popleft(), self._now_s)
            # If a ResendRequest has just been sent, its answer may still be on its way, so do not
            # ask again.
            if self._now_s - gaps.requested_s > LOGOUT_PATIENCE_S:
                gaps.highest = max(gaps.highest, logout.header.number - 1)
                if gaps.needs_request():
                    self._request_resend()

    def _take_held(self) -> list[Request]:
        """Take the early messages whose turn has come."""
        batch: list[Request] = []
        early, expected = self._gaps.early, self._gaps.expected
        while request := early.get(expected + len(batch)):
            if not self._may_join(batch, request):
                break
            batch.append(early.pop(request.header.number))
        return batch

    def _take_deferred(self) -> list[Request]:
        """Take the deferred request, if it is due now."""
        if self._deferred is None:
            return []
        request, since_s = self._deferred
        if request.type == LOGON:
            is_due = self._now_s - since_s >= LOGON_RETRY_S
        else:
            # A Logout goes once the gap before it is filled, or when that is no longer to be
            # expected.
            waited_s = self._now_s - max(since_s, self._gaps.advanced_s)
            is_hopeless = not self.waiting and (self.is_closing or waited_s > LOGOUT_PATIENCE_S)
            is_due = self._gaps.expected >= request.header.number or is_hopeless
        if not is_due:
            return []
        self._deferred = None
        return [request]

    def _take_waiting(self, room: int) -> list[Request]:
        """Take up to `room` waiting requests, and stop where an early message is next in turn."""
        batch: list[Request] = []
        waiting, early = self.waiting, self._gaps.early
        if self._deferred and self._deferred.request.type == LOGON:
            return batch  # No message may overtake the Logon.
        while waiting and len(batch) < room and self._may_join(batch, waiting[0]):
            request = waiting.popleft()
            batch.append(request)
            if request.header.number + 1 in early:
                break
        return batch

    def _may_join(self, batch: list[Request], request: Request) -> bool:
        """Return whether `request` may join the batch.

        Only messages for the app's handlers (`is_handled`) share a batch, since they do nothing if
        an earlier one has failed.
        """
        if not batch:
            return True
        return request.is_handled and batch[0].is_handled and len(batch) < self._batch_size

    def settle(self, outcomes: Sequence[object], now_s: float) -> list[Request]:
        """Take the replies or errors of the last batch. Returns the requests that need no further
        command."""
        answered: list[Request] = []
        expected_before = self._gaps.expected
        self._now_s = now_s
        if not self.in_flight:
            self.settle_own(outcomes[0])
        else:
            self._batch_size = min(2 * self._batch_size, BATCH_MAX)
        for request, outcome in zip(self.in_flight, outcomes, strict=False):
            # An int is the session's reply, and anything else is an error.
            if isinstance(outcome, int):
                if self._settle_request(request, outcome):
                    answered.append(request)
            elif request.is_handled:  # One of the app's handlers has failed.
                self._refuse(request, outcome)
            elif request.fallback and isinstance(outcome, UnknownMessage):
                # The cluster runs an older build, which lacks this command. Send its older form.
                request.command = request.fallback
                request.fallback = None
                self.waiting.appendleft(request)
            else:
                self._abandon(outcome)
                request.outcome = "failed"
                answered.append(request)
        if self._gaps.expected != expected_before:
            self._gaps.advanced(now_s)
        if self._gaps.needs_request() and not self.is_closing:
            self._request_resend()
        return answered

    def _settle_request(self, request: Request, expected: int) -> bool:
        """Handle the session's reply to a request, and return whether the request is finished.

        The reply is the number that the session expects next, ENDED if this connection is not the
        session's any more, or WAIT if a Logon must be repeated.
        """
        number = request.header.number
        if expected == ENDED:
            if request.type != LOGOUT:
                request.outcome = "rejected"
            self._end()
            return True
        if expected == WAIT:
            if self.is_closing:
                self._end()
            else:
                self._deferred = Deferred(request, self._now_s)
            return False
        # A request that is not `is_ordered` acts whatever its number: a Logon, a Logout or a
        # SequenceReset. The numbers may have started again, so the known gaps are void.
        if not request.is_ordered:
            self._gaps = Gaps()
        self._gaps.expected = expected
        # The message is the member's Reject of one of ours. Report it when its number is used up.
        if request.complaint and expected == number + 1:
            self.report("rejected_by_member", request.complaint)
        if request.resend is not None and not self.is_closing:
            self._outgoing.resends.append(request.resend)
        # If the session has not moved past the message's number, the message is ahead of its turn.
        is_early = number >= expected and (request.is_ordered or request.logon)
        if is_early:
            # A Logon or a ResendRequest has taken effect all the same. Any other message is held,
            # and sent again later.
            has_taken_effect = request.resend is not None or request.logon
            if not has_taken_effect:
                self._gaps.hold(request)
                return False
            # Hold a heartbeat instead, which uses up the number once the gap is filled.
            heartbeat = self.translator.session.fix_heartbeat(request.header)
            self._gaps.hold(Request(request.header, HEARTBEAT, heartbeat))
        if request.logon:
            self._heartbeats.interval_s = request.logon.heartbeat_s
            self.heard(self._now_s)
            # If the member's Logon names the number that it expects next, so does our answer, which
            # then serves as a ResendRequest. That does not hold if the older form of the command
            # had to be sent, in which case `fallback` has been cleared.
            if request.logon.next_expected and request.fallback:
                self._gaps.requested(self._now_s)
        return True

    def _refuse(self, request: Request, error: object) -> None:
        """Queue the command that rejects a message whose handler has failed."""
        text = "Internal error"
        if isinstance(error, Rejected):
            text = error.reason
        elif isinstance(error, UnknownMessage):
            text = "Unsupported Message Type"
        elif isinstance(error, BadRequest):
            text = "Invalid message"
        if not isinstance(error, Rejected):
            self.report("failed", f"sent message {request.header.number}, which failed: {error}")
        # Send the next messages singly. Otherwise each further failure in a batch would cause all
        # messages after it to be sent once more.
        self._batch_size = 1
        refusal = self.translator.refusal(request, text)
        refusal.outcome = "rejected" if isinstance(error, Rejected) else "failed"
        # The refusal takes over the failed message's number, and so waits for that number's turn.
        if request.header.number >= self._gaps.expected:
            self._gaps.hold(refusal)
        else:
            self.waiting.appendleft(refusal)

    def settle_own(self, outcome: object) -> None:
        """Take the reply or the error of one of our own commands. A resend replies with a `Page`,
        and the other commands with a number."""
        if isinstance(outcome, Page):
            if outcome.has_forgotten:
                self.report("forgotten", "asked for messages that are no longer kept")
            # The session has resent one page of the first range, and names what remains of it.
            if resends := self._outgoing.resends:
                resends.popleft()
                if outcome.first <= outcome.last:
                    resends.appendleft((outcome.first, outcome.last))
        elif not isinstance(outcome, int):
            self._abandon(outcome)
        elif outcome == ENDED:
            self._end()

    def _abandon(self, error: object) -> None:
        """End the connection, because a command has failed that is not one of the app's
        handlers."""
        self.report("failed", f"is disconnected, because a command of its session failed: {error}")
        self.close("A command of the session failed", at_once=True)
        self._urgent.clear()
        self._closing_command = self.translator.session.fix_abandon(self.id)
        if self._has_failed:
            self._end()
        self._has_failed = True

    def _end(self) -> None:
        self._stage = Stage.OVER
        self._forget_input()

    def _request_resend(self) -> None:
        self._gaps.requested(self._now_s)
        if self._gaps.attempts <= RESEND_REQUESTS_MAX:
            return self._prompt(RESEND_REQUEST)
        missing = f"Message {self._gaps.expected} is still missing or garbled"
        self.close(f"{missing} after {RESEND_REQUESTS_MAX} ResendRequests", log_out=True)

    def _prompt(self, type: str) -> None:
        """Ask the session to send an administrative message of this MsgType."""
        self._queue_urgent(self.translator.session.fix_prompt(self.id, type))

    def _queue_urgent(self, command: Command[int]) -> None:
        if command not in self._urgent:
            self._urgent.append(command)

    # Input from the cluster.

    def write(self, event: FixOutgoing | FixHangUp, time_ns: int, now_s: float) -> bytes:
        """Return the bytes to write for one of this connection's events. An event is a message for
        the member, or the session's order to hang up. `time_ns` is the event's time."""
        if self.has_hung_up:
            return b""
        if isinstance(event, FixHangUp):
            self.has_hung_up = True
            self.reason = self.reason or event.reason or "It logged out"
            self._end()
            return b""
        type, number, body, outgoing = event.type, event.number, event.body, self._outgoing
        # This special number marks no message, but a question: another connection wants to log on,
        # and the session asks whether this one is alive. While the member has yet to answer a
        # TestRequest (`is_testing`), that is in doubt, so the question gets no answer.
        if number == CHALLENGE:
            if not (self.is_closing or self._heartbeats.is_testing):
                self._queue_urgent(self.translator.session.fix_alive(self.id))
            return b""
        # A new message, unlike a resent one, must have the next number. Otherwise this acceptor has
        # missed an event. Only a Logon, or the first message, may have any number.
        is_new = event.first_sent_ns is None
        if is_new:
            if type == LOGON:
                # The member's Logon has shown that it lacks earlier messages.
                if 0 < outgoing.next_expected < number:
                    outgoing.resends.append((outgoing.next_expected, number))
            elif outgoing.next_number not in (0, number):
                self.close(LOST, at_once=True)
                self.has_hung_up = True
                return b""
            outgoing.next_number = number + 1
            if type == BUSINESS_REJECT:
                self._note_rejection(body)
        if type == LOGOUT and body in TERSE and not self._admission.is_trusted:
            body = ""
        if outgoing.address:
            # Add the SubIDs and LocationIDs that the message does not set itself.
            present = header_fields(body)
            missing = ((tag, text) for tag, text in outgoing.address.items() if tag not in present)
            body = fields(*missing) + body
        self._heartbeats.written_s = now_s
        sender, target = self.translator.comp_id, outgoing.comp_id
        first_sent_ns, microseconds = event.first_sent_ns, self._admission.microseconds
        return frame(type, number, sender, target, time_ns, body, first_sent_ns, microseconds)

    def _note_rejection(self, body: str) -> None:
        """Count the message that an outgoing reject refers to as rejected.

        A session catches its handlers' `Rejected`, so the command's reply does not show the
        rejection.
        """
        if not self.in_flight:
            return
        reference = REFERENCE.match(body)
        if not reference:
            return
        # Within a batch, the numbers are normally consecutive.
        position = int(reference[1]) - self.in_flight[0].header.number
        if 0 <= position < len(self.in_flight) and self.in_flight[position].outcome == "ok":
            self.in_flight[position].outcome = "rejected"

    def events_lost(self) -> None:
        """Handle the news that the acceptor has missed some events, which may have been messages
        for this member.

        Normally this asks for a heartbeat, from whose sequence number `write` sees whether any
        message is missing. That would not show the loss of a resent message, or of the very first
        one, so in those cases the connection is closed.
        """
        if self.member and (self._outgoing.resends or not self._outgoing.next_number):
            self.close(LOST, at_once=True)
        elif self.is_logged_on:
            self._prompt(HEARTBEAT)

    # Time

    def tick(self, now_s: float) -> None:
        """Check the deadlines for gaps and heartbeats. Call this several times a second."""
        self._now_s = now_s
        if not self.is_logged_on or self.is_closing:
            return
        if self._gaps.is_overdue(now_s):
            self._request_resend()
        if (due := self._heartbeats.take_due(now_s)) is Due.DISCONNECT:
            self.close("It did not answer a TestRequest")
        elif due is not None:
            prompt = self.keep_alive or self._prompt
            prompt(TEST_REQUEST if due is Due.TEST_REQUEST else HEARTBEAT)


def _number_in(values: dict[int, str]) -> int | None:
    """Return the MsgSeqNum, or None if it is missing or malformed."""
    try:
        return read_value(int, values[Tag.MSG_SEQ_NUM])
    except KeyError, ValueError:
        return None


def _is_garbled(fault: Invalid, values: dict[int, str]) -> bool:
    """Return whether a malformed message is skipped as garbled, instead of being rejected."""
    # A tag that is not a number may be an accident, so such a message is rejected only when it is
    # resent.
    if fault.reason is Reason.INVALID_TAG and values.get(Tag.POSS_DUP_FLAG) != "Y":
        return True
    if fault.reason is Reason.TOO_LARGE:
        return False
    # A Reject has to name the message's number.
    return Tag.MSG_SEQ_NUM not in values
