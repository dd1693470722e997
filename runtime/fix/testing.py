"""Drives FIX sessions in `Folded`, through the acceptor's own code but without sockets.

`Folded` runs an app in memory, for tests. The *acceptor* is the server that counterparties, called
*members*, connect to, and a `Conversation` is its logic for one connection. `FoldedConnection`
plays the acceptor's side, the *venue*, and `FixMember` plays the member's.
"""

from collections.abc import Iterable
from typing import Any

from attrs import define, field, frozen

from ...actors.errors import Rejected
from ...actors.fix.messages import Fields, layout_of
from ...actors.fix.records import FixHangUp, FixOutgoing
from ...actors.fix.values import SOH
from ...actors.testing import CommandFailed, Folded
from .conversation import Conversation
from .requests import Translator, session_class
from .wire import Parser, frame, read_message

VENUE = "VENUE"


@define(eq=False)
class FoldedConnection:
    """A connection whose cluster is a `Folded`, and whose clock is the log's."""

    fold: Folded
    conversation: Conversation
    failures: list[CommandFailed] = field(factory=list[CommandFailed], init=False)
    _events_read: int = field(default=0, init=False)

    def exchange(self, data: bytes = b"") -> bytes:
        """Take the member's bytes, do all that is due, and return the bytes for the member."""
        conversation, now_s = self.conversation, self.fold.time_ns / 1e9
        conversation.feed(data, now_s, now_s)
        written = self._write(now_s)
        conversation.tick(now_s)
        while batch := conversation.next_batch():
            conversation.settle([self._ask(command) for command in batch], now_s)
            written += self._write(now_s)
        return written

    def _ask(self, command: Any) -> object:
        try:
            return self.fold.ask(self.conversation.member, command)
        except Rejected as rejected:
            return rejected
        except CommandFailed as failure:
            self.failures.append(failure)
            return failure

    def _write(self, now_s: float) -> bytes:
        """Return the bytes for this connection's events that are new since the last call."""
        events = self.fold.events[self._events_read :]
        self._events_read = len(self.fold.events)
        return b"".join(
            self.conversation.write(event.message, event.time_ns, now_s)
            for event in events
            if isinstance(event.message, FixOutgoing | FixHangUp)
            and event.message.connection == self.conversation.id
        )


@frozen
class Received:
    """A message that a `FixMember` has received. `message[58]` is the first value of that tag."""

    type: str
    fields: Fields

    def __getitem__(self, tag: int) -> str:
        return dict(reversed(self.fields))[tag]


class FixMember:
    """A simulated counterparty's FIX engine, for testing a session in `Folded`.

        @fix.message("B", ignores=[])
        class News:
            headline: str = fix.tag(148)

        class Member(fix.Session):
            @fix.on(News)
            def repeat(self, news: News) -> None:
                self.send(news)

        bank = FixMember(Folded(App(actors=[Member])), "BANK", reads=[News])
        bank.send(News(headline="Open"))
        assert bank.receive() == [News(headline="Open")]

    The member logs on when you create it, and stays logged on across `fold.upgrade`. Its messages
    are written, parsed and validated as on a real connection. If a handler fails, the member
    receives a reject message, and the call raises `CommandFailed`.
    """

    def __init__(self, fold: Folded, comp_id: str, *, reads: Iterable[type] = ()) -> None:
        """`reads`: the classes of the messages that the app sends."""
        self._fold, self._comp_id = fold, comp_id
        self._layouts = {layout.type: layout for layout in map(layout_of, reads)}
        self._next_in = self._next_out = 1
        self._inbox: list[Any] = []
        self._connection: FoldedConnection | None = None
        self.log_on()

    @property
    def is_logged_on(self) -> bool:
        """Whether the connection is still open."""
        self._exchange()
        return self._connection is not None and self._connection.conversation.is_logged_on

    def log_on(self, *, reset: bool = False) -> None:
        """Connect again, and ask for the messages that were missed. With `reset`, first restart the
        member's sequence numbers at 1, as a FIX engine does for a new trading day."""
        self.disconnect()
        if reset:
            self._next_in = self._next_out = 1
        translator = Translator(session_class(self._fold.app), VENUE)
        # Each Logon lengthens the log, so this gives each connection another id.
        id = len(self._fold.log)
        conversation = Conversation(translator, id)
        self._connection = FoldedConnection(self._fold, conversation)
        # Send a Logon (A), without encryption (98) and without heartbeats (108).
        self._send("A", f"98=0{SOH}108=0{SOH}")

    def disconnect(self) -> None:
        """Drop the connection without a Logout."""
        if self._connection is not None:
            self._exchange()
            self._connection.conversation.close("It closed the connection")
            self._exchange()
            self._connection = None

    def send(self, message: object) -> None:
        """Send an instance of a `@fix.message` class."""
        layout = layout_of(type(message))
        if not self.is_logged_on:
            raise ValueError(f"{self._comp_id} is not logged on: call log_on()")
        self._send(layout.type, layout.write(message))

    def receive(self) -> list[Any]:
        """Messages received since the last call, except logons, heartbeats and resend requests.

        Messages whose class is not listed in `reads`, such as rejects, arrive untyped:
        `message.type` is the MsgType, and `message[58]` is the value of tag 58.
        """
        self._exchange()
        messages, self._inbox = self._inbox, []
        return messages

    def _send(self, type: str, body: str) -> None:
        number = self._next_out
        self._next_out += 1
        self._exchange(frame(type, number, self._comp_id, VENUE, self._fold.time_ns, body))

    def _exchange(self, data: bytes = b"") -> None:
        """Send `data`, and take and answer all that the venue has written. An answer calls this
        method again."""
        if (connection := self._connection) is None:
            return
        session = session_class(self._fold.app)
        if session is not connection.conversation.translator.session:
            # The app has been upgraded.
            connection.conversation.translator = Translator(session, VENUE)
        data_tags = dict(connection.conversation.translator.data_tags)
        for layout in self._layouts.values():
            data_tags |= layout.data_tags()
        frames = Parser(data_tags).feed(connection.exchange(data))
        messages: list[Received] = []
        for parsed in frames:
            if parsed is not None:  # None stands for a garbled message.
                _, message_type = parsed.fields[0]
                messages.append(Received(message_type, parsed.fields))
        is_in_turn = [self._take(message) for message in messages]
        # Answer each ResendRequest (2) with a SequenceReset (4) that fills the gap (tag 123), from
        # the first number that is asked for (tag 7) up to this member's next one (tag 36).
        for request in (message for message in messages if message.type == "2"):
            fill = f"36={self._next_out}{SOH}123=Y{SOH}"
            time_ns = self._fold.time_ns
            self._exchange(
                frame("4", int(request[7]), self._comp_id, VENUE, time_ns, fill, time_ns)
            )
        # Send a ResendRequest for all that is missing: from tag 7 on, without an end (16=0).
        if not all(is_in_turn):
            self._send("2", f"7={self._next_in}{SOH}16=0{SOH}")
        for message in messages:
            self._answer(message, connection.conversation)
        if connection.failures:
            raise connection.failures.pop(0)

    def _answer(self, message: Received, conversation: Conversation) -> None:
        """Answer a TestRequest (1) with a Heartbeat (0), and a Logout (5) with a Logout."""
        if message.type == "1" and conversation.is_logged_on:
            self._send("0", f"112={message[112]}{SOH}")
        elif message.type == "5" and conversation.is_logged_on:
            self._send("5", "")

    def _take(self, message: Received) -> bool:
        """Take in a message, and return False if an earlier message is still missing.

        Tag 34 is the message's number, and tag 36 the next number after a SequenceReset (4). A
        Logout (5) is taken even out of turn. Administrative messages other than Rejects and Logouts
        do not reach the inbox.
        """
        number, layout = int(message[34]), self._layouts.get(message.type)
        if number != self._next_in and message.type != "5":
            return number < self._next_in
        if number == self._next_in:
            self._next_in = int(message[36]) if message.type == "4" else number + 1
        if message.type not in ("0", "1", "2", "4", "A"):
            self._inbox.append(read_message(layout, message.fields) if layout else message)
        return True
