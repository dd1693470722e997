"""Tracks the gaps in the sequence numbers that a member, the counterparty of a connection, has
sent.

If the messages 5 and 6 arrive while 3 is expected, they are held here, and the member gets a
ResendRequest from 3 on. One such request is outstanding at a time, and it covers everything from
the first gap on.
"""

from attrs import define, field

from .requests import Request

EARLY_MAX = 1_000
"""The most messages that are held behind a gap. The member resends any others along with the
missing ones."""
RESEND_PATIENCE_S = 10.0
"""A gap that has not shrunk for this long is requested again."""


@define(eq=False)
class Gaps:
    """The gaps in one connection's sequence numbers, until the numbering is reset."""

    expected: int = 0
    """The number that the member's session expects next. It is 0 until the logon is accepted."""
    early: dict[int, Request] = field(factory=dict[int, Request])
    """The messages that have arrived ahead of their turn, by number."""
    highest: int = 0
    """The highest number that the member is known to have sent."""
    advanced_s: float = 0.0
    """When `expected` last rose, or the gap was last requested."""
    requested_s: float = float("-inf")
    attempts: int = 0
    """How often the same number has been requested."""
    _requested_from: int = 0
    """The first number that the last request asked for."""
    _covered: int = 0
    """The highest number that the last request is known to cover."""

    def hold(self, request: Request) -> None:
        """Keep a message until its turn, if there is room."""
        number = request.header.number
        self.highest = max(self.highest, number)
        if len(self.early) < EARLY_MAX or number == self.expected:
            self.early[number] = request

    def advanced(self, now_s: float) -> None:
        """Record that `expected` has changed."""
        self.advanced_s = now_s
        if self.early:
            self.early = {
                number: request for number, request in self.early.items() if number >= self.expected
            }

    def is_open(self) -> bool:
        """Whether the next message is missing."""
        return self.highest >= self.expected > 0 and self.expected not in self.early

    def needs_request(self) -> bool:
        """Whether there is a gap that no request covers."""
        # A request asks for everything from its first number on. So until the member begins to
        # resend, it also covers the messages that have arrived since.
        if self.expected == self._requested_from:
            self._covered = self.highest
        return self._covered < self.expected and self.is_open()

    def is_overdue(self, now_s: float) -> bool:
        """Whether the last request has brought nothing for too long."""
        return now_s - self.advanced_s > RESEND_PATIENCE_S and self.is_open()

    def requested(self, now_s: float) -> None:
        """Record that the member has been told what is missing."""
        self.attempts = self.attempts + 1 if self.expected == self._requested_from else 1
        self._requested_from, self._covered = self.expected, self.highest
        self.advanced_s = self.requested_s = now_s
