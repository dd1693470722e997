"""Turns a member's messages into commands of its session, and invalid ones into Rejects.

It checks all that needs no replicated state: the header, the dictionary if there is one, and the
app's classes. A command carries only fields that the session or a class declares, so a password
cannot reach the log.
"""

from collections.abc import Mapping
from typing import Any

from attrs import define, field

from ...actors.app import App
from ...actors.fix.messages import ADMINISTRATIVE, HEADER_TAGS, SESSION_TAGS, Layout
from ...actors.fix.session import OTHER, UNSUPPORTED, Header, Session, handlers_of
from ...actors.fix.values import Invalid, Reason, read_flag, read_integer, read_timestamp
from ...actors.message import Command
from ..errors import OperatorError
from .dictionary import Dictionary
from .wire import DATA_TAGS, Frame

CLOCK_SKEW_MAX_S = 120
HEARTBEAT_MAX_S = 3_600
REVERSE_ROUTE = {115: 128, 116: 129, 144: 145, 128: 115, 129: 116, 145: 144}
"""A Reject goes back through the third parties that the message came through."""


@define(eq=False)
class Request:
    """A member's message, ready for the cluster."""

    header: Header
    type: str
    command: Command[int]
    is_handled: bool = False
    """Whether the command is one of the app's handlers."""
    is_ordered: bool = True
    """Whether it must wait for its turn. Otherwise it acts at once, and may leave its number unused."""
    heartbeat_s: int = 0
    resend: tuple[int, int] | None = None
    complaint: str = ""
    """What the operator should hear of it."""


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
    """For one class of sessions. Raises DefinitionError if its handlers conflict."""

    session: Any
    comp_id: str
    dictionary: Dictionary | None = None
    handlers: dict[str, tuple[Layout, Any]] = field(init=False)
    data_tags: dict[int, int] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.handlers = handlers_of(self.session)
        self.data_tags = DATA_TAGS | (self.dictionary.data_tags if self.dictionary else {})
        for layout, _ in self.handlers.values():
            self.data_tags |= layout.data_tags()

    def request(
        self, frame: Frame, values: dict[int, str], header: Header, member: str, time_s: float
    ) -> Request:
        """`values`: the frame's fields by tag. `time_s`: the time since 1970. Raises Invalid."""
        type = frame.fields[0][1]
        if frame.is_oversized:
            raise Invalid(Reason.TOO_LARGE)
        if self.dictionary is not None and type not in self.dictionary.messages:
            raise Invalid(Reason.INVALID_TYPE)
        _check_fields(frame.fields, len(values) < len(frame.fields))
        if self.dictionary is not None:
            self.dictionary.check(type, frame.fields)
        if (_value(values, 49), _value(values, 56)) != (member, self.comp_id):
            raise Invalid(Reason.COMP_ID)
        sent = _value(values, 52, read_timestamp)
        if abs(sent.timestamp() - time_s) > CLOCK_SKEW_MAX_S:
            raise Invalid(Reason.SENDING_TIME)
        if _flag(values, 43) and type != "4" and _value(values, 122, read_timestamp) > sent:
            raise Invalid(Reason.SENDING_TIME)
        if type in self.handlers:
            layout, handler = self.handlers[type]
            return Request(header, type, handler(_read(layout, frame), header), is_handled=True)
        if type in ADMINISTRATIVE or type == "j":
            return self._administrative(type, values, header)
        if not (type.isascii() and type.isalnum()):
            raise Invalid(Reason.INVALID_TYPE)
        refuse = self.session.fix_refuse(header, type, "", UNSUPPORTED, "Unsupported Message Type")
        return Request(header, type, refuse)

    def _administrative(self, type: str, values: dict[int, str], header: Header) -> Request:
        session = self.session
        request = Request(header, type, session.fix_heartbeat(header))
        if type == "1":
            request.command = session.fix_heartbeat(header, _value(values, 112))
        elif type == "2":
            request.resend = _value(values, 7, read_integer), _value(values, 16, read_integer)
            # It is served whatever its number, or two sides that both have a gap would deadlock.
            request.command = session.fix_heartbeat(Header(header.connection, header.number, True))
        elif type in ("3", "j"):
            number, text = values.get(45, "?"), values.get(58, "")
            request.complaint = f"rejected message {number[:20]!r}: {text[:200]!r}"
        elif type == "4":
            number, request.is_ordered = _value(values, 36, read_integer), _flag(values, 123)
            request.command = session.fix_sequence_reset(header, number, request.is_ordered)
        elif type == "5":
            request.command, request.is_ordered = session.fix_logout(header), False
        elif type == "A":
            request.heartbeat_s, is_reset = _value(values, 108, read_integer), _flag(values, 141)
            if _value(values, 98, read_integer) != 0:
                raise Invalid(Reason.OUT_OF_RANGE, 98)
            if not 0 <= request.heartbeat_s <= HEARTBEAT_MAX_S:
                raise Invalid(Reason.OUT_OF_RANGE, 108)
            request.command = session.fix_logon(header, request.heartbeat_s, is_reset, is_reset)
            request.is_ordered = False
        return request

    def reject(self, values: dict[int, str], header: Header, invalid: Invalid) -> Request:
        """The request that answers an invalid message."""
        route = {back: values[tag][:64] for tag, back in REVERSE_ROUTE.items() if values.get(tag)}
        type = values[35][:8]
        command = self.session.fix_reject(header, type, int(invalid.reason), invalid.tag, route)
        return Request(header, type, command, is_ordered=type != "4")

    def refusal(self, request: Request, text: str) -> Request:
        """The request that answers a message whose handler has failed."""
        handled: Any = request.command
        reference = self.handlers[request.type][0].reference(handled.message)[:200]
        command = self.session.fix_refuse(request.header, request.type, reference, OTHER, text)
        return Request(request.header, request.type, command)


def _check_fields(fields: list[tuple[int, str]], has_repeats: bool) -> None:
    is_in_body = False
    for tag, value in fields:
        if tag <= 0:
            raise Invalid(Reason.INVALID_TAG, tag)
        if not value:
            raise Invalid(Reason.NO_VALUE, tag)
        if tag not in HEADER_TAGS:
            is_in_body = True
        elif is_in_body:
            raise Invalid(Reason.OUT_OF_ORDER, tag)
    if has_repeats:
        own = [tag for tag, _ in fields if tag in SESSION_TAGS]
        for tag in SESSION_TAGS:
            if own.count(tag) > 1:
                raise Invalid(Reason.REPEATED, tag)


def _read(layout: Layout, frame: Frame) -> object:
    try:
        return layout.read(frame.fields)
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
    return tag in values and _value(values, tag, read_flag)
