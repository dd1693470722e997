"""A FIX session as an actor: both sequence numbers, and the messages that may have to be resent.

Accepting a member's message, acting on it and numbering the answers are one transaction, so nothing
is taken or numbered twice, whichever acceptor or leader dies. Only the message that is next in
sequence has any effect. The acceptor (runtime/fix/conversation.py) holds those that come early, and
sends them again in their turn.

Each connection has an id, and commands from any but the current one are ignored. Messages leave as
private events, to which the acceptor adds the rest of the header and the checksum.

The log keeps this package's sources with each build that uses it, so it imports only public names.
A change in behavior needs a new number in SHIPPED (runtime/builds/code_hash.py).
"""

import inspect
from collections.abc import Callable
from datetime import timedelta
from functools import update_wrapper
from typing import Any, ClassVar, TypeVar

from leftfold import Actor, DefinitionError, Rejected, Table, command, event, state, timer

from .messages import Layout, layout_of
from .values import REASON_TEXTS, SOH, Reason, printable

F = TypeVar("F", bound=Callable[[Any, Any], None])

ENDED = 0
"""The reply to a connection that is not the session's. Any other gets the next number expected."""
PAGE_NUMBERS, PAGE_BYTES = 1_000, 256 << 10
"""One command resends at most this much."""
BODY_BYTES_MAX = 30_000
"""Of a message in either direction. Even if UTF-8 doubles it, it fits into an event."""
TEXT_MAX = 512
OTHER, UNSUPPORTED = 0, 3
"""Values of BusinessRejectReason (380)."""


@state
class Header:
    """Where a member's message came from."""

    connection: int
    number: int
    is_duplicate: bool = False


@event
class FixOutgoing:
    """A message for the acceptor to write."""

    connection: int
    number: int
    type: str
    body: str
    first_sent_ns: int | None = None
    """Set if it is resent."""


@event
class FixHangUp:
    """The acceptor must close this connection."""

    connection: int
    reason: str


@state
class Page:
    """What is left of a resend."""

    first: int
    last: int
    has_forgotten: bool = False
    """Whether it skipped messages because they are no longer kept."""


@state
class SessionState:
    connection: int = 0
    next_in: int = 1
    next_out: int = 1
    kept: Table[int, tuple[str, str, int]] = Table()
    """By number: the type, the body, and when it was sent."""
    forgotten: int = 0
    """The highest number that was dropped from `kept`."""
    latest: dict[str, tuple[str, str]] = {}  # noqa: RUF012 (each instance gets a copy)
    """By topic: the type and the body of a published message that has to wait."""
    is_conflating: bool = False


class Session(Actor[str]):
    """The base of the actor that stands for one member. Its key is the member's CompID.

        class Member(fix.Session):
            logons: int = 0

            def connected(self) -> None:
                self.logons += 1

    A subclass may have fields and commands like any actor. Names that begin with `fix` are taken.
    Put `allow=` on methods: on the class, it would also apply to the acceptor.
    """

    fix: SessionState = SessionState()

    kept_max: ClassVar[int] = 100_000
    """How many sent messages are kept for resending. A resend skips older ones."""
    conflation: ClassVar[timedelta] = timedelta(milliseconds=50)
    """The shortest time between two published messages of one topic."""

    # For applications

    @property
    def is_logged_on(self) -> bool:
        """Whether the member has a connection."""
        return self.fix.connection != 0

    def send(self, message: object) -> None:
        """Send the member a message, from any actor: `Member.at("BANK").send(report)`.

        A member that is away gets it after its next logon, unless that resets the numbers.
        """
        layout = layout_of(type(message))
        self._send(layout.type, _body(layout, message), is_kept=layout.is_resent)

    def publish(self, topic: str, message: object) -> None:
        """Send a message that replaces the previous one of its topic, such as a price.

        Of those within one `conflation` interval, only the last is sent. None is ever resent.
        """
        layout, fix = layout_of(type(message)), self.fix
        if fix.connection:
            fix.latest[topic] = layout.type, _body(layout, message)
            if not fix.is_conflating:
                self._conflate()

    def log_out(self, reason: str = "") -> None:
        """Send a Logout and close the member's connection, if it has one."""
        if self.fix.connection:
            self._send("5", _text(reason))
            self._end(reason)

    def reset_numbers(self) -> None:
        """Log the member out, restart both sequences at 1, and drop the kept messages."""
        self.log_out("The session has ended")
        self._reset()

    @command(frees=True)
    def forget_sent(self, older_than: timedelta = timedelta(0)) -> int:
        """Drop the kept messages that are at least this old, and return how many there were.

        The member stays logged on, and both sequences continue. A resend skips these messages, so
        a member that has not received them never will.
        """
        fix, count = self.fix, len(self.fix.kept)
        cutoff_ns = self.context.time_ns - older_than // timedelta(microseconds=1) * 1_000
        for number in [number for number, kept in fix.kept.items() if kept[2] <= cutoff_ns]:
            del fix.kept[number]
            fix.forgotten = number
        return count - len(fix.kept)

    def connected(self) -> None:
        """Override this to act after a logon. Raising `Rejected` refuses the logon."""

    def disconnected(self) -> None:
        """Override this to act when the connection ends for any reason, such as to cancel orders."""

    # For acceptors. Those that keep nothing are taken even while memory is full.

    @command
    def fix_logon(self, header: Header, heartbeat_s: int, reset: bool, is_asked: bool) -> int:
        """`is_asked`: the member set ResetSeqNumFlag, rather than the acceptor's options."""
        fix = self.fix
        if not header.connection:
            raise Rejected("a connection's id is never 0")
        if fix.connection == header.connection and not is_asked:
            self.log_out("Already logged on")
            return ENDED
        is_low = not reset and header.number < fix.next_in
        if fix.connection not in (0, header.connection):
            # Only an engine that continues the sequence can have lost the other connection.
            if reset or is_low:
                self.context.emit(FixHangUp(header.connection, "Already logged on"), to=())
                return ENDED
            self._end("The member has logged on again")
        refusal = self._too_low(header) if is_low else None
        if refusal is None:
            try:
                self.fix_open(header, heartbeat_s, reset, is_asked)
            except Rejected as rejected:
                refusal = rejected.reason
        if refusal is not None:
            self.fix.connection = header.connection
            self._send("5", _text(refusal))
            self._hang_up(refusal)
        return self._expected(header)

    @command(internal=True)
    def fix_open(self, header: Header, heartbeat_s: int, reset: bool, is_asked: bool) -> None:
        """The part of a logon that `connected` can roll back."""
        is_new = not self.fix.connection
        if reset:
            self._reset()
        self.fix.connection = header.connection
        self.fix.next_in += header.number == self.fix.next_in
        self._send("A", _fields((98, 0), (108, heartbeat_s), (141, "Y" if is_asked else None)))
        if is_new:
            self.connected()

    @command(frees=True)
    def fix_heartbeat(self, header: Header, test_id: str | None = None) -> int:
        """A TestRequest, or any message that only uses up its number."""
        if self._take(header) and test_id is not None:
            self._send("0", _fields((112, test_id)))
        return self._expected(header)

    @command(frees=True)
    def fix_sequence_reset(self, header: Header, number: int, is_gap_fill: bool) -> int:
        """A gap fill must come in its turn, and a reset may have any number."""
        if self._take(header) if is_gap_fill else self._is_current(header.connection):
            if number < self.fix.next_in:
                self._reject(header, "4", Reason.OUT_OF_RANGE)
            else:
                self.fix.next_in = number
        return self._expected(header)

    @command(frees=True)
    def fix_logout(self, header: Header) -> int:
        """A Logout is answered whatever its number."""
        if self._is_current(header.connection):
            self.fix.next_in += header.number == self.fix.next_in
            self.log_out()
        return ENDED

    @command(frees=True)
    def fix_reject(
        self, header: Header, type: str, reason: int, tag: int | None, route: dict[int, str]
    ) -> int:
        """A message that breaks the session's rules. `route`: header fields for the Reject."""
        if not self._is_current(header.connection):
            return ENDED
        is_fatal = reason in (Reason.COMP_ID, Reason.SENDING_TIME)
        if is_fatal or type == "4" or (tag == 122 and header.number < self.fix.next_in):
            self.fix.next_in += header.number == self.fix.next_in and type != "4"
        elif not self._take(header):
            return self._expected(header)
        self._reject(header, type, reason, tag, _fields(*sorted(route.items())))
        if is_fatal:
            self._send("5", "")
            self._end(REASON_TEXTS[reason])
        return self._expected(header)

    @command
    def fix_refuse(self, header: Header, type: str, reference: str, reason: int, text: str) -> int:
        """A message that has no handler, or whose command failed and so left its number unused."""
        if self._take(header):
            self._refuse(header, type, reference, reason, text)
        return self._expected(header)

    @command(frees=True)
    def fix_resend(self, connection: int, first: int, last: int) -> Page:
        """Resend one page, with gap fills for what is not kept. A `last` of 0 means all."""
        fix, now_ns = self.fix, self.context.time_ns
        first, last = max(first, 1), min(last or fix.next_out, fix.next_out - 1)
        if not self._is_current(connection) or first > last:
            return Page(1, 0)
        start = max(first, fix.forgotten + 1)
        gap, end, size = first, min(last + 1, start + PAGE_NUMBERS), 0
        for number in range(start, end):
            if (kept := fix.kept.get(number)) is None:
                continue
            self._fill_gap(gap, number, now_ns)
            self.context.emit(FixOutgoing(connection, number, *kept), to=())
            gap, size = number + 1, size + len(kept[1])
            if size > PAGE_BYTES:
                end = gap
                break
        self._fill_gap(gap, end, now_ns)
        return Page(end, last, first <= fix.forgotten)

    @command(frees=True)
    def fix_prompt(self, connection: int, type: str) -> int:
        """Send a Heartbeat (0), a TestRequest (1), or a ResendRequest (2) for all that is missing."""
        if not self._is_current(connection):
            return ENDED
        if type == "2":
            self._send("2", _fields((7, self.fix.next_in), (16, 0)))
        elif type == "1":
            self._send("1", _fields((112, "TEST")))
        else:
            self._send("0", "")
        return self.fix.next_in

    @command(frees=True)
    def fix_disconnect(self, connection: int, reason: str, log_out: bool = False) -> int:
        """The connection is gone, or the acceptor is about to close it."""
        if self._is_current(connection):
            (self.log_out if log_out else self._end)(reason)
        return ENDED

    @command(frees=True)
    def fix_abandon(self, connection: int) -> int:
        """End a connection without `disconnected`, whose failure must not lock the member out."""
        if self._is_current(connection):
            self._send("5", _text("Internal error"))
            self._hang_up("A command of the session failed")
        return ENDED

    @timer
    def fix_flush(self) -> None:
        """A conflation interval has ended."""
        self.fix.is_conflating = False
        if self.fix.latest:
            self._conflate()

    def _conflate(self) -> None:
        fix = self.fix
        for type, body in fix.latest.values():
            self._send(type, body)
        fix.latest, fix.is_conflating = {}, True
        actor: Any = self.__class__
        self.context.set_timer(actor.fix_flush(), after=self.conflation)

    def _is_current(self, connection: int) -> bool:
        return connection == self.fix.connection != 0

    def _expected(self, header: Header) -> int:
        return self.fix.next_in if self._is_current(header.connection) else ENDED

    def _take(self, header: Header) -> bool:
        """Use up the message's number, if it is the next one."""
        fix = self.fix
        if not self._is_current(header.connection):
            return False
        if header.number == fix.next_in:
            fix.next_in += 1
            return True
        if header.number < fix.next_in and not header.is_duplicate:
            self.log_out(self._too_low(header))
        return False

    def _too_low(self, header: Header) -> str:
        return f"MsgSeqNum too low, expecting {self.fix.next_in} but received {header.number}"

    def _send(self, type: str, body: str, *, is_kept: bool = False) -> None:
        fix, context = self.fix, self.context
        number = fix.next_out
        if fix.connection:
            context.emit(FixOutgoing(fix.connection, number, type, body), to=())
        elif not is_kept:
            return
        fix.next_out = number + 1
        if is_kept:
            fix.kept[number] = type, body, context.time_ns
            while len(fix.kept) > self.kept_max:
                fix.forgotten = next(iter(fix.kept))  # Millions of prices may lie between two.
                del fix.kept[fix.forgotten]

    def _fill_gap(self, first: int, end: int, now_ns: int) -> None:
        if first < end:
            body = _fields((36, end), (123, "Y"))
            self.context.emit(FixOutgoing(self.fix.connection, first, "4", body, now_ns), to=())

    def _reject(
        self, header: Header, type: str, reason: int, tag: int | None = None, route: str = ""
    ) -> None:
        text = REASON_TEXTS.get(reason)
        fields = (45, header.number), (58, text), (371, tag), (372, type), (373, reason)
        self._send("3", route + _fields(*fields))

    def _refuse(self, header: Header, type: str, reference: str, reason: int, text: str) -> None:
        fields = (45, header.number), (58, text), (372, type), (379, reference), (380, reason)
        self._send("j", _fields(*fields), is_kept=True)

    def _reset(self) -> None:
        fix = self.fix
        fix.next_in, fix.next_out, fix.kept, fix.forgotten = 1, 1, Table(), 0

    def _hang_up(self, reason: str) -> None:
        fix = self.fix
        self.context.emit(FixHangUp(fix.connection, reason[:TEXT_MAX]), to=())
        fix.connection, fix.latest = 0, {}

    def _end(self, reason: str) -> None:
        self._hang_up(reason)
        self.disconnected()


def _body(layout: Layout, message: object) -> str:
    """The size is checked now, since a message that fails only when it is resent would block all."""
    body = layout.write(message)
    if len(body) > BODY_BYTES_MAX:
        name = layout.cls.__qualname__
        raise ValueError(f"{name} has {len(body)} bytes, and at most {BODY_BYTES_MAX} can be sent")
    return body


def _fields(*fields: tuple[int, object]) -> str:
    """Administrative fields, without those that have no value."""
    present = ((tag, str(value)) for tag, value in fields if value not in (None, ""))
    return "".join(f"{tag}={printable(text[:TEXT_MAX])}{SOH}" for tag, text in present)


def _text(text: str) -> str:
    return _fields((58, text))


def on(message: type, /) -> Callable[[F], F]:
    """Mark the method of a session that handles one class of messages.

        @fix.message("D")
        class NewOrder:
            client_id: str = fix.tag(11)

        class Member(fix.Session):
            @fix.on(NewOrder)
            def order(self, order: NewOrder) -> None:
                raise Rejected("the market is closed")

    If it raises, its changes are rolled back and the member gets a BusinessMessageReject, with the
    reason if the exception is `Rejected`. The method is also a command that clients and actors can
    call with a message: `Member.at("BANK").order(order)`.
    """
    layout = layout_of(message)

    def decorate(handler: Any) -> Any:
        if not inspect.isfunction(handler) or handler.__code__.co_argcount != 2:
            raise DefinitionError(f"{handler!r}: @fix.on marks a method that takes (self, message)")
        return command(_in_sequence(handler, layout))

    return decorate


def _in_sequence(handler: Callable[[Any, Any], None], layout: Layout) -> Callable[..., int]:
    """The command of a handler. Its header is None unless the message came from the member."""
    name = handler.__name__

    def receive(self: Any, message: Any, header: Header | None = None) -> int:
        if header is None:
            handler(self, message)
            return self.fix.next_in
        if self._take(header):
            try:
                getattr(self, name)(message)  # As a command, it has a savepoint.
            except Rejected as rejected:
                self._refuse(header, layout.type, layout.reference(message), OTHER, rejected.reason)
        return self._expected(header)

    signature = inspect.signature(receive)
    this, typed, header = signature.parameters.values()
    parameters = this, typed.replace(annotation=layout.cls), header
    wrapper: Any = update_wrapper(receive, handler, ("__module__", "__name__", "__qualname__"))
    wrapper.__doc__, wrapper.__handler__ = handler.__doc__, handler
    wrapper.__signature__, wrapper.__fix__ = signature.replace(parameters=parameters), layout
    return wrapper


def handlers_of(session: type[Session]) -> dict[str, tuple[Layout, Any]]:
    """By MsgType: the class of the messages, and the command that handles them."""
    handlers: dict[str, tuple[Layout, Any]] = {}
    for name in dict.fromkeys(name for base in session.__mro__ for name in vars(base)):
        methods = [vars(base)[name] for base in session.__mro__ if name in vars(base)]
        functions = [getattr(getattr(each, "declared", None), "function", None) for each in methods]
        layouts: list[Layout | None] = [getattr(each, "__fix__", None) for each in functions]
        where = f"{session.__qualname__}.{name}"
        if (layout := layouts[0]) is None:
            if any(layouts):
                raise DefinitionError(f"{where} overrides a handler, so it needs @fix.on too")
        elif layout.type in handlers:
            raise DefinitionError(f"{where} is a second handler for MsgType {layout.type}")
        else:
            handlers[layout.type] = layout, getattr(session, name)
    return handlers
