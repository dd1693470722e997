"""Counts and times one page's commands and queries, from their reading to their answers.

A request that is resent before it has an answer counts once, from its first reading.
"""

from collections.abc import Iterable
from struct import Struct

from attrs import define, field

from ....actors.protocol.slot_layout import SlotType
from ...metrics.server_metrics import ServerMetrics
from ...protocol import client_frames as frames
from ..wire.browser_protocol import Frame
from ..wire.outcomes import OUTCOMES

UNANSWERED_MAX = 4_096
"""The most open requests that are measured. A page's window is no larger."""
ANSWER_KINDS: dict[int, int] = {SlotType.COMMAND: SlotType.REPLY, SlotType.QUERY: SlotType.ANSWER}
KIND_AT = 4
"""The offset of a frame's kind, whose upper byte is always 0."""
NUMBER_AND_STATUS = Struct("<24xQ12xH")
"""The request number and the status in a REPLY or an ANSWER."""
ANSWERS = frozenset(ANSWER_KINDS.values())
REFUSED = SlotType.REFUSED


@define(eq=False)
class PageTimes:
    """The counts and times of one page's requests."""

    metrics: ServerMetrics
    _read_ns: dict[tuple[int, int], int] = field(factory=dict[tuple[int, int], int], init=False)
    """When each open request was read, by the kind and number of its answer."""

    def begin(self, requests: Iterable[Frame], read_ns: int) -> None:
        """Start timing the frames that the page has sent."""
        for frame in requests:
            kind = ANSWER_KINDS.get(frame.kind)
            if kind is not None and len(self._read_ns) < UNANSWERED_MAX:
                self._read_ns.setdefault((kind, frame.number), read_ns)

    def end(self, sent: Iterable[bytes]) -> None:
        """Record the answers among these frames, which are going to the page."""
        for frame in sent:
            kind = frame[KIND_AT]
            if kind in ANSWERS:
                number, status = NUMBER_AND_STATUS.unpack_from(frame)
                if read_ns := self._read_ns.pop((kind, number), 0):
                    self.metrics.answered(OUTCOMES.get(status, "failed"), read_ns)
            elif kind == REFUSED:
                self._end_refused(frame)

    def _end_refused(self, frame: bytes) -> None:
        _, _, tag, _, number = frames.REFUSED.unpack_from(frame)
        # The tag's upper byte is the kind of the refused request.
        kind = ANSWER_KINDS.get(tag >> 8)
        if kind is not None and (read_ns := self._read_ns.pop((kind, number), 0)):
            self.metrics.answered("refused", read_ns)

    def abandon(self) -> None:
        """Count the open requests as abandoned, because the connection or its session has ended."""
        self.metrics.abandoned(len(self._read_ns))
        self._read_ns.clear()
