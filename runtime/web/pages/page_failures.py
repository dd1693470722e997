"""The errors of a page's commands that the web server has refused.

A session's numbers have no gaps, so an empty command goes to the cluster in place of each.
Guarantee: an error replaces only the refusal of that placeholder, never the reply of a command that has run.
"""

from attrs import define, field

from ....actors.protocol.slot_layout import REPLY, SlotType, Status
from ..wire.browser_protocol import reply_frame

FAILURES_MAX = 4_096


@define(eq=False)
class PageFailures:
    """The latest errors in one session."""

    _by_number: dict[int, tuple[int, str, bytes]] = field(factory=dict, init=False)

    def add(self, number: int, status: int, reason: str, details: bytes) -> None:
        """Keep a command's error for the reply to its placeholder."""
        if len(self._by_number) >= FAILURES_MAX:
            del self._by_number[next(iter(self._by_number))]
        self._by_number[number] = status, reason, details

    def explained(self, reply: bytes) -> bytes:
        """The reply that the page should get."""
        if not self._by_number:
            return reply
        _, _, _, _, number, index, ordinal, status, _ = REPLY.unpack_from(reply)
        if status != Status.UNKNOWN_MESSAGE or number not in self._by_number:
            return reply
        status, reason, details = self._by_number[number]
        position = index, ordinal
        error = reply_frame(SlotType.REPLY, number, position, status, 0, 0, reason.encode())
        return error + details
