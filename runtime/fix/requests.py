"""Turns a member's messages into commands of its session, and invalid messages into Rejects.

A *member* is a counterparty that logs on, and its *session* is the actor in the cluster that keeps
its sequence numbers. This module checks all that needs no replicated state: the header, the
dictionary if there is one, and the app's classes. A command carries only fields that the session or
a class declares, so a password cannot reach the log.

`Translator.request` is the main function. A *tag* is the number of a FIX field, and a *CompID* is
the name of one side. An *administrative* message belongs to FIX's session layer, as a Logon or a
Heartbeat does. A message's *number* is its sequence number. Calling a method on the session's
class, as in `session.fix_heartbeat(header)`, only builds the command, and does not run it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import datetime
from functools import lru_cache, partial
from itertools import pairwise
from typing import Any, NamedTuple

from attrs import define, field

from ...actors.app import App
from ...actors.fix.handlers import handlers_of
from ...actors.fix.messages import ADMINISTRATIVE, SESSION_TAGS, TRAILER_TAGS, Layout
from ...actors.fix.records import CLOCK_SKEW_MAX_S, OTHER, UNSUPPORTED, Header
from ...actors.fix.session import Session
from ...actors.fix.tags import (
    BUSINESS_REJECT,
    HEARTBEAT,
    LOGON,
    LOGOUT,
    REJECT,
    RESEND_REQUEST,
    SEQUENCE_RESET,
    TEST_REQUEST,
    Tag,
)
from ...actors.fix.values import Invalid, Reason
from ...actors.message import Command
from ..errors import OperatorError
from .dictionary import Dictionary
from .wire import DATA_TAGS, Frame, check_order, read_message, read_value
lazy from ..metrics.server_metrics import Outcome

HEARTBEAT_MAX_S = 3_600
REVERSE_ADDRESS = {
    Tag.SENDER_SUB_ID: Tag.TARGET_SUB_ID,
    Tag.TARGET_SUB_ID: Tag.SENDER_SUB_ID,
    Tag.SENDER_LOCATION_ID: Tag.TARGET_LOCATION_ID,
    Tag.TARGET_LOCATION_ID: Tag.SENDER_LOCATION_ID,
}
REVERSE_ROUTE = REVERSE_ADDRESS | {115: 128, 116: 129, 144: 145, 128: 115, 129: 116, 145: 144}
"""Maps the tags that address a message to those that address its Reject. That includes the
OnBehalfOf and DeliverTo tags, since a Reject goes back through the third parties that the message
came through."""
ID_MAX = 64
"""The length to which an id from a member is cut before it goes into a command."""
GROUP_TAGS = frozenset((372, 385, 628, 629, 630))
"""The tags of the standard repeating groups. They are the only ones that an administrative message
may repeat, apart from user-defined tags."""
FIRST_USER_TAG = 5_000
# Matches the MsgTypes that FIX defines. Those that begin with U are left to users.
is_defined_type = re.compile(r"[0-9A-HJ-NP-TV-Za-z]|A[A-Z]|B[A-H]|U[0-9A-Za-z]*").fullmatch
_read_integer, _read_flag = partial(read_value, int), partial(read_value, bool)


class Logon(NamedTuple):
    """The terms of a Logon."""

    heartbeat_s: int
    asks_for_reset: bool
    next_expected: int
    """The Logon's NextExpectedMsgSeqNum, or 0 if it has none."""


@define(eq=False)
class Request:
    """A member's message, ready for the cluster."""

    header: Header
    type: str
    command: Command[int]
    is_handled: bool = False
    """Whether the command is one of the app's handlers."""
    is_ordered: bool = True
    """Whether the request must wait for its turn in the sequence. Otherwise it acts at once, and
    may leave its number unused."""
    fallback: Command[int] | None = None
    """The command that is sent instead if the cluster does not know `command`, because it runs a
    build of leftfold 0.2."""
    logon: Logon | None = None
    resend: tuple[int, int] | None = None
    """The first and the last number that a ResendRequest asks for. A last number of 0 means all."""
    complaint: str = ""
    """A warning for the operator about this message, if any."""
    read_s: float | None = None
    """When the message was read, by the monotonic clock. None if the request only uses up a
    number."""
    outcome: Outcome = "ok"
    """The outcome under which the metrics count this request."""


def session_class(app: App) -> type[Session]:
    """The app's subclass of Session. Raises OperatorError."""
    classes = (actor.cls for actor in app.actor_types.values())
    sessions = [cls for cls in classes if issubclass(cls, Session)]
    if len(sessions) != 1:
        raise OperatorError(
            f"The app lists {len(sessions)} subclasses of fix.Session among its actors, and must "
            "list exactly one."
        )
    return sessions[0]


@define(eq=False)
class Translator:
    """Translates the messages of one class of sessions. Raises DefinitionError if its handlers
    conflict."""

    session: Any
    """The app's subclass of Session."""
    comp_id: str
    """This side's CompID."""
    dictionary: Dictionary | None = None
    handlers: dict[str, tuple[Layout, Any]] = field(init=False)
    """For each MsgType that the app handles, the layout of its class, and its handler."""
    data_tags: dict[int, int] = field(init=False)
    """For the tag of each length field, the tag of the raw data whose length it gives."""

    def __attrs_post_init__(self) -> None:
        self.handlers = handlers_of(self.session)
        self.data_tags = DATA_TAGS | (self.dictionary.data_tags if self.dictionary else {})
        for layout, _ in self.handlers.values():
            self.data_tags |= layout.data_tags()

    def request(self, frame: Frame, header: Header, sender: str, time_s: float) -> Request:
        """Turn a message into a request, or raise Invalid. `time_s` is the time since 1970.

        After the checks of its form, its CompIDs and its times, the message takes one of three
        routes: to the app's handler for its type, to the session if it is administrative, or to a
        refusal as unsupported.
        """
        values = frame.values
        _, type = frame.fields[0]  # The first field is always MsgType.
        has_repeats = len(values) < len(frame.fields)
        if frame.fault is not None:
            raise frame.fault
        if self.dictionary is not None and type not in self.dictionary.messages:
            raise Invalid(Reason.INVALID_TYPE)
        check_order(frame.fields)
        if Tag.SIGNATURE in values:
            _check_trailer(frame.fields)
        if has_repeats:
            _check_repeats(frame.fields, type in ADMINISTRATIVE)
        if self.dictionary is not None:
            self.dictionary.check(type, frame.fields)
        comp_ids = values.get(Tag.SENDER_COMP_ID), values.get(Tag.TARGET_COMP_ID)
        if comp_ids != (sender, self.comp_id):
            for tag in (Tag.SENDER_COMP_ID, Tag.TARGET_COMP_ID):
                # This raises for a missing CompID. Unlike a wrong one, that does not end the
                # session.
                _value(values, tag)
            raise Invalid(Reason.COMP_ID)
        header.sent_us = round(_first_sent_s(type, values, time_s) * 1e6)
        if type in self.handlers:
            layout, handler = self.handlers[type]
            return Request(header, type, handler(_read(layout, frame), header), is_handled=True)
        if type in ADMINISTRATIVE or type == BUSINESS_REJECT:
            return self._administrative(type, values, header)
        if self.dictionary is None and not is_defined_type(type):
            raise Invalid(Reason.INVALID_TYPE)
        refuse = self.session.fix_refuse(header, type, "", UNSUPPORTED, "Unsupported Message Type")
        return Request(header, type, refuse)

    def _administrative(self, type: str, values: dict[int, str], header: Header) -> Request:
        """Return the request for a message of the session layer. The default command is that of a
        Heartbeat, which only uses up the message's number."""
        session = self.session
        request = Request(header, type, session.fix_heartbeat(header))
        if type == HEARTBEAT and Tag.TEST_REQ_ID in values:
            request.fallback = request.command
            request.command = session.fix_confirm(header, values[Tag.TEST_REQ_ID][:ID_MAX])
        elif type == TEST_REQUEST:
            request.command = session.fix_heartbeat(header, _value(values, Tag.TEST_REQ_ID))
        elif type == RESEND_REQUEST:
            first = _number(values, Tag.BEGIN_SEQ_NO, 0)
            last = _number(values, Tag.END_SEQ_NO, 0)
            if 0 < last < first:
                raise Invalid(Reason.OUT_OF_RANGE, Tag.END_SEQ_NO)
            request.resend = first, last
            # A ResendRequest is served whatever its number, or two sides that both have a gap would
            # deadlock. Marking it as a duplicate makes a number that is too low harmless.
            as_duplicate = Header(header.connection, header.number, is_duplicate=True)
            request.command = session.fix_heartbeat(as_duplicate)
        elif type in (REJECT, BUSINESS_REJECT):
            number, text = values.get(Tag.REF_SEQ_NUM, "?"), values.get(Tag.TEXT, "")
            request.complaint = f"rejected message {number[:20]!r}: {text[:200]!r}"
        elif type == SEQUENCE_RESET:
            number = _value(values, Tag.NEW_SEQ_NO, _read_integer)
            # A gap fill waits for its turn. A plain reset acts at once, whatever its number.
            request.is_ordered = _flag(values, Tag.GAP_FILL_FLAG)
            request.command = session.fix_sequence_reset(header, number, request.is_ordered)
        elif type == LOGOUT:
            request.command, request.is_ordered = session.fix_logout(header), False
        elif type == LOGON:
            return self.logon(header, _logon(values, header))
        return request

    def logon(self, header: Header, logon: Logon, *, resets: bool = False) -> Request:
        """Return the request for a Logon. `resets` says whether the acceptor's options reset the
        numbers."""
        restarts_numbers = resets or logon.asks_for_reset
        terms = header, logon.heartbeat_s, restarts_numbers, logon.asks_for_reset
        command = self.session.fix_logon(*terms)
        # A Logon acts at once, whatever its number.
        request = Request(header, LOGON, command, is_ordered=False, logon=logon)
        if logon.next_expected:
            request.fallback = request.command
            request.command = self.session.fix_resume(*terms, logon.next_expected)
        return request

    def invalid_logon(self, header: Header, reason: str) -> Request:
        """Return the request that tells a member why it cannot log on."""
        fallback = self.session.fix_disconnect(header.connection, reason)
        refusal = self.session.fix_refuse_logon(header, reason)
        return Request(
            header, LOGON, refusal, is_ordered=False, fallback=fallback, outcome="rejected"
        )

    def reject(self, values: dict[int, str], header: Header, invalid: Invalid) -> Request:
        """Return the request that rejects an invalid message."""
        route, type = reversed_ids(values, REVERSE_ROUTE), values[Tag.MSG_TYPE][:8]
        command = self.session.fix_reject(header, type, int(invalid.reason), invalid.tag, route)
        return Request(header, type, command, is_ordered=type != SEQUENCE_RESET, outcome="rejected")

    def refusal(self, request: Request, text: str) -> Request:
        """Return the request that rejects a message whose handler has failed."""
        handled: Any = request.command
        layout, _ = self.handlers[request.type]
        reference = layout.reference(handled.message)[:200]
        command = self.session.fix_refuse(request.header, request.type, reference, OTHER, text)
        return Request(request.header, request.type, command, read_s=request.read_s)


def reversed_ids(values: dict[int, str], tags: dict[int, int]) -> dict[int, str]:
    """Return the header fields that address an answer to a message. `tags` maps each tag of the
    message to that of the answer."""
    return {back: values[tag][:ID_MAX] for tag, back in tags.items() if values.get(tag)}


def _check_trailer(fields: list[tuple[int, str]]) -> None:
    for (before, _), (tag, _) in pairwise(fields):
        if before in TRAILER_TAGS and tag not in TRAILER_TAGS:
            raise Invalid(Reason.OUT_OF_ORDER, tag)


def _check_repeats(fields: list[tuple[int, str]], is_administrative: bool) -> None:
    """Raise Invalid if a tag is repeated that must not be. This covers the session's tags and
    administrative messages, since the app's classes check their own tags."""
    seen: set[int] = set()
    for tag, _ in fields:
        is_single = is_administrative and tag < FIRST_USER_TAG and tag not in GROUP_TAGS
        if tag in seen and (is_single or tag in SESSION_TAGS):
            raise Invalid(Reason.REPEATED, tag)
        seen.add(tag)


@lru_cache(maxsize=64)
def _read_time_s(text: str) -> float:
    """Parse a timestamp into seconds. It is cached, since a burst of messages has few distinct
    times."""
    return read_value(datetime, text).timestamp()


def _first_sent_s(type: str, values: dict[int, str], time_s: float) -> float:
    """Check a message's sending times, and return when it was first sent. Raises Invalid."""
    sent_s = _value(values, Tag.SENDING_TIME, _read_time_s)
    if abs(sent_s - time_s) > CLOCK_SKEW_MAX_S:
        raise Invalid(Reason.SENDING_TIME)
    if Tag.POSS_DUP_FLAG not in values:
        return sent_s
    if not _flag(values, Tag.POSS_DUP_FLAG) or type == SEQUENCE_RESET:
        return sent_s
    # The message is a resend, so it must say when it was first sent.
    first_s = _value(values, Tag.ORIG_SENDING_TIME, _read_time_s)
    if first_s > sent_s:
        raise Invalid(Reason.SENDING_TIME)
    return first_s


def _logon(values: dict[int, str], header: Header) -> Logon:
    heartbeat_s = _number(values, Tag.HEART_BT_INT, 0, HEARTBEAT_MAX_S)
    _number(values, Tag.ENCRYPT_METHOD, least=0, most=0)  # Only 0, no encryption, is allowed.
    asks_for_reset = _flag(values, Tag.RESET_SEQ_NUM_FLAG)
    if asks_for_reset and header.number != 1:
        raise Invalid(Reason.OUT_OF_RANGE, Tag.MSG_SEQ_NUM)
    next_expected = 0
    if Tag.NEXT_EXPECTED_MSG_SEQ_NUM in values:
        next_expected = _number(values, Tag.NEXT_EXPECTED_MSG_SEQ_NUM, least=1)
    return Logon(heartbeat_s, asks_for_reset, next_expected)


def _number(values: Mapping[int, str], tag: int, least: int, most: int = 1 << 63) -> int:
    if not least <= (number := _value(values, tag, _read_integer)) <= most:
        raise Invalid(Reason.OUT_OF_RANGE, tag)
    return number


def _read(layout: Layout, frame: Frame) -> object:
    try:
        return read_message(layout, frame.fields)
    except Invalid:
        raise
    except Exception:  # noqa: BLE001 (a validator of the app's class may raise anything)
        raise Invalid(Reason.OUT_OF_RANGE) from None


def _value(values: Mapping[int, str], tag: int, read: Any = str) -> Any:
    try:
        return read(values[tag])
    except KeyError:
        raise Invalid(Reason.MISSING, tag) from None
    except ValueError:
        raise Invalid(Reason.FORMAT, tag) from None


def _flag(values: Mapping[int, str], tag: int) -> bool:
    return tag in values and _value(values, tag, _read_flag)
