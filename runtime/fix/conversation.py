"""One connection's side of the protocol, without I/O: its logon, gaps, resends and heartbeats.

The driver feeds it bytes, events and the time. It takes a batch of commands with `next_batch`, and
returns their outcomes to `settle` before it takes another. Nothing here needs to survive: the session
has the numbers, and the member resends whatever was still held here.

A failed command is rolled back with its sequence number. A second command then uses up that number
and rejects the message, and those that were sent behind it are sent again.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from attrs import define, field

from ...actors.errors import Rejected
from ...actors.fix.session import ENDED, FixHangUp, FixOutgoing, Header, Page
from ...actors.fix.values import Invalid, is_integer
from ...actors.message import Command
from ..client.errors import BadRequest, UnknownMessage
from .requests import Request, Translator
from .wire import VERSION, Frame, Parser, frame

BATCH_MAX = 256
EARLY_MAX = 1_000
"""Messages that are held behind a gap. The member resends the others with the missing ones."""
TEST_AFTER, GONE_AFTER = 1.2, 2.4
"""The heartbeat intervals of silence until a TestRequest, and until the connection is closed."""
RESEND_PATIENCE_S = 10.0
"""A gap that has not shrunk for this long is requested again."""


class Refused(Exception):
    """Why a connection may not log on."""


Admit = Callable[[str, str], bool]
"""Takes a CompID and a password, and returns whether each logon resets the numbers. Raises Refused."""


@define(eq=False)
class Conversation:
    """From a connection's first byte until `is_over`."""

    translator: Translator
    id: int
    admit: Admit = lambda comp_id, password: False
    report: Callable[[str, str], None] = lambda counter, sentence: None
    """Takes the name of a counter to increase, and a sentence for the operator, if any."""
    member: str = field(default="", init=False)
    """The CompID, once it is admitted."""
    reason: str = field(default="", init=False)
    """Why the connection ends."""
    is_over: bool = field(default=False, init=False)
    """Whether the session is done with this connection. Its last messages may be on their way."""
    has_hung_up: bool = field(default=False, init=False)
    """Whether nothing more will be written."""
    is_closing: bool = field(default=False, init=False)
    """Whether further input is ignored."""
    has_spoken: bool = field(default=False, init=False)
    waiting: deque[Request] = field(factory=deque[Request], init=False)
    _parser: Parser = field(init=False)
    _urgent: deque[Command[Any]] = field(factory=deque[Command[Any]], init=False)
    """Our own commands, which go before the member's."""
    _last: Command[Any] | None = field(default=None, init=False)
    """The command that ends the connection, after those that wait."""
    _in_flight: Sequence[Request] = field(default=(), init=False)
    _batch_size: int = field(default=BATCH_MAX, init=False)
    _has_failed: bool = field(default=False, init=False)
    _expected: int = field(default=0, init=False)
    """0 until the logon is accepted."""
    _early: dict[int, Request] = field(factory=dict[int, Request], init=False)
    _highest: int = field(default=0, init=False)
    _requested: int = field(default=0, init=False)
    """The highest number that the last ResendRequest is known to cover."""
    _requested_from: int = field(default=0, init=False)
    _resends: deque[tuple[int, int]] = field(factory=deque[tuple[int, int]], init=False)
    _next_out: int = field(default=0, init=False)
    _heartbeat_s: int = field(default=0, init=False)
    _heard_s: float = field(default=0.0, init=False)
    _written_s: float = field(default=0.0, init=False)
    _advanced_s: float = field(default=0.0, init=False)
    _is_testing: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._parser = Parser(self.translator.data_tags)

    @property
    def is_logged_on(self) -> bool:
        return self.has_logged_on and not self.is_over

    @property
    def has_logged_on(self) -> bool:
        return self._expected > 0

    @property
    def has_own_work(self) -> bool:
        """Whether there is a command that no message of the member has caused."""
        return bool(self._urgent) or self.is_closing

    # From the member

    def feed(self, data: bytes, now_s: float, time_s: float) -> int:
        """Returns how many messages are complete. `now_s` is monotonic, and `time_s` since 1970."""
        count = 0
        self.has_spoken |= bool(data)
        for received in self._parser.feed(data):
            if self.is_closing:
                break
            count += 1
            if received is None:
                self.report("garbled", "")
                if not self.member:
                    self.close("Its first message is garbled")
            else:
                self.heard(now_s)
                self._receive(received, time_s)
        return count

    def heard(self, now_s: float) -> None:
        """The member's silence is measured from now."""
        self._heard_s, self._is_testing = now_s, False

    def _receive(self, received: Frame, time_s: float) -> None:
        values = dict(reversed(received.fields))
        if received.version != VERSION:
            return self.close("Incorrect BeginString", log_out=True)
        if not is_integer(values.get(34, "")):
            return self.close("MsgSeqNum is missing or not a number", log_out=True)
        header = Header(self.id, int(values[34]), values.get(43) == "Y")
        member = self.member or values.get(49, "")
        try:
            request = self.translator.request(received, values, header, member, time_s)
        except Invalid as invalid:
            if not self.member:
                return self.close(f"Its Logon is invalid ({invalid})")
            self.report("invalid", "")
            request = self.translator.reject(values, header, invalid)
        if not self.member:
            try:
                if request.type != "A":
                    raise Refused("Its first message is not a Logon")
                resets = self.admit(member, values.get(554, ""))
            except Refused as refused:
                return self.close(str(refused))
            if resets and values.get(141) != "Y":
                logon = self.translator.session.fix_logon
                request.command = logon(header, request.heartbeat_s, True, False)
            self.member, self._heartbeat_s = member, request.heartbeat_s
        self.waiting.append(request)

    def close(self, reason: str, *, log_out: bool = False, at_once: bool = False) -> None:
        """End the connection: after the messages that have arrived, or at once."""
        if at_once:
            self.waiting.clear()
            self._early.clear()
        if not self.is_closing:
            self.is_closing, self.reason = True, reason
            self._resends.clear()
            self._last = self.translator.session.fix_disconnect(self.id, reason, log_out)
            if not self.member:
                self.is_over = self.has_hung_up = True

    # To the cluster

    def next_batch(self, *, may_resend: bool = True) -> list[Command[Any]]:
        """Empty if there is nothing to do. `may_resend`: the member has read what was written."""
        self._in_flight = ()
        if self.is_over:
            return []
        if self._urgent:
            return [self._urgent.popleft()]
        if self._resends:
            resend = self.translator.session.fix_resend
            if may_resend:
                return [resend(self.id, *self._resends[0])]
            if self.waiting and self.waiting[0].resend:
                return []
        batch = self._in_flight = self._held() or self._arrived()
        if not batch and self._last is not None:
            return [self._last]
        return [request.command for request in batch]

    def _held(self) -> list[Request]:
        """The early messages whose turn has come."""
        batch: list[Request] = []
        while (request := self._early.get(self._expected + len(batch))) and self._fits(
            batch, request
        ):
            batch.append(self._early.pop(request.header.number))
        return batch

    def _arrived(self) -> list[Request]:
        batch: list[Request] = []
        while self.waiting and self._fits(batch, self.waiting[0]):
            batch.append(self.waiting.popleft())
            if batch[-1].header.number + 1 in self._early:
                break
        return batch

    def _fits(self, batch: list[Request], request: Request) -> bool:
        """Only handled messages share a batch: they do nothing if one before them has failed."""
        return not batch or (
            request.is_handled and batch[0].is_handled and len(batch) < self._batch_size
        )

    def settle(self, outcomes: Sequence[object], now_s: float) -> None:
        """Take the replies or errors of the last batch."""
        before = self._expected
        if not self._in_flight:
            self._settle_own(outcomes[0])
        else:
            self._batch_size = min(2 * self._batch_size, BATCH_MAX)
        for request, outcome in zip(self._in_flight, outcomes, strict=False):
            if isinstance(outcome, int):
                self._settle_request(request, outcome)
            elif request.is_handled:
                self._refuse(request, outcome)
            else:
                self._abandon(outcome)
        if self._expected != before:
            self._advanced_s = now_s
            if self._early:
                self._early = {n: each for n, each in self._early.items() if n >= self._expected}
        if self._expected == self._requested_from:  # The member has not begun to resend.
            self._requested = self._highest
        if self._has_gap() and self._requested < self._expected:
            self._request_resend(now_s)

    def _settle_request(self, request: Request, expected: int) -> None:
        number = request.header.number
        if expected == ENDED:
            return self._end()
        if not request.is_ordered:  # The numbers may have started again.
            self._highest = self._requested = self._requested_from = 0
            self._early.clear()
        self._expected = expected
        if request.complaint and expected == number + 1:
            self.report("rejected_by_member", request.complaint)
        if request.resend is not None and not self.is_closing:
            self._resends.append(request.resend)
        if number >= expected and (request.is_ordered or request.type == "A"):
            if request.resend is not None or not request.is_ordered:  # Only its number is left.
                heartbeat = self.translator.session.fix_heartbeat(request.header)
                request = Request(request.header, "0", heartbeat)
            self._hold(request)

    def _hold(self, request: Request) -> None:
        number = request.header.number
        self._highest = max(self._highest, number)
        if len(self._early) < EARLY_MAX or number == self._expected:
            self._early[number] = request

    def _refuse(self, request: Request, error: object) -> None:
        text = "Internal error"
        if isinstance(error, Rejected):
            text = error.reason
        elif isinstance(error, UnknownMessage):
            text = "Unsupported Message Type"
        elif isinstance(error, BadRequest):
            text = "Invalid message"
        if not isinstance(error, Rejected):
            self.report("failed", f"sent message {request.header.number}, which failed: {error}")
        # Otherwise each failure in a batch would send all that follow it once more.
        self._batch_size = 1
        refusal = self.translator.refusal(request, text)
        if request.header.number >= self._expected:
            self._hold(refusal)
        else:
            self.waiting.appendleft(refusal)

    def _settle_own(self, outcome: object) -> None:
        if isinstance(outcome, Page):
            if outcome.has_forgotten:
                self.report("forgotten", "asked for messages that are no longer kept")
            if self._resends:
                self._resends.popleft()
                if outcome.first <= outcome.last:
                    self._resends.appendleft((outcome.first, outcome.last))
        elif not isinstance(outcome, int):
            self._abandon(outcome)
        elif outcome == ENDED:
            self._end()

    def _abandon(self, error: object) -> None:
        """A command of the session itself has failed."""
        self.report("failed", f"is disconnected, because a command of its session failed: {error}")
        self.close("A command of the session failed", at_once=True)
        self._urgent.clear()
        self._last = self.translator.session.fix_abandon(self.id)
        if self._has_failed:
            self._end()
        self._has_failed = True

    def _end(self) -> None:
        self.is_over = self.is_closing = True
        self.waiting.clear()
        self._early.clear()

    def _has_gap(self) -> bool:
        is_missing = self._highest >= self._expected and self._expected not in self._early
        return is_missing and self.is_logged_on and not self.is_closing

    def _request_resend(self, now_s: float) -> None:
        self._requested_from, self._requested = self._expected, self._highest
        self._advanced_s = now_s
        self._prompt("2")

    def _prompt(self, type: str) -> None:
        prompt = self.translator.session.fix_prompt(self.id, type)
        if prompt not in self._urgent:
            self._urgent.append(prompt)

    # From the cluster

    def write(self, event: FixOutgoing | FixHangUp, time_ns: int, now_s: float) -> bytes:
        """The bytes for one of this connection's events."""
        if self.has_hung_up:
            return b""
        if isinstance(event, FixHangUp):
            self.has_hung_up, self.reason = True, self.reason or event.reason or "It logged out"
            self._end()
            return b""
        if event.first_sent_ns is None:
            if event.type != "A" and self._next_out not in (0, event.number):
                self.close("Messages for it were lost on their way here", at_once=True)
                self.has_hung_up = True
                return b""
            self._next_out = event.number + 1
        self._written_s, ours = now_s, self.translator.comp_id
        type, number, body = event.type, event.number, event.body
        return frame(type, number, ours, self.member, time_ns, body, event.first_sent_ns)

    def events_lost(self) -> None:
        """The acceptor has missed events. The number of a heartbeat shows whether any were ours."""
        if self.member and (self._resends or not self._next_out):
            self.close("Messages for it were lost on their way here", at_once=True)
        elif self.is_logged_on:
            self._prompt("0")

    # Time

    def tick(self, now_s: float) -> None:
        """Call this several times a second."""
        if not self.is_logged_on or self.is_closing:
            return
        if now_s - self._advanced_s > RESEND_PATIENCE_S and self._has_gap():
            self._request_resend(now_s)
        if not self._heartbeat_s:
            return
        silence = (now_s - self._heard_s) / self._heartbeat_s
        if silence >= GONE_AFTER:
            self.close("It did not answer a TestRequest")
        elif self._is_testing:
            pass
        elif silence >= TEST_AFTER:
            self._is_testing = True
            self._prompt("1")
        elif self._next_out and now_s - self._written_s >= self._heartbeat_s:
            self._written_s = now_s
            self._prompt("0")
