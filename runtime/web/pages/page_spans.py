"""The OpenTelemetry spans of one page's commands and queries.

A span lasts from the request to its reply, or to the end of the connection. A request that is resent
meanwhile keeps its span. Each begins a trace, since a WebSocket message has no `traceparent`.
"""

from collections.abc import Iterable
from http import HTTPStatus
from typing import Any

from attrs import define, field

from ....actors.protocol.slot_layout import HEADER, REPLY, SlotType, Status
from ...client import tracing
from ..messages.exposure import Exposure

SPANS_MAX = 4_096
"""The most open spans of one page. Further requests get none."""
STATUS_NAMES = {int(status): status.name for status in (*HTTPStatus, *Status)}
"""The web server's own refusals have the statuses of HTTP."""


@define(eq=False)
class PageSpans:
    """One page's open spans. A connection has them only if tracing is on."""

    _open: dict[tuple[int, int], Any] = field(factory=dict[tuple[int, int], Any], init=False)
    """The open spans, by the kind and number of the reply that ends each."""

    def begin(self, exposure: Exposure, kind: int, message_id: int, number: int) -> None:
        """Start a span for a frame that the page has sent."""
        if kind == SlotType.COMMAND:
            route, key = exposure.commands.get(message_id), (SlotType.REPLY, number)
        elif kind == SlotType.QUERY:
            route, key = exposure.queries.get(message_id), (SlotType.ANSWER, number)
        else:
            return
        if route is not None and key not in self._open and len(self._open) < SPANS_MAX:
            self._open[key] = tracing.start(
                route.message.__qualname__, "SERVER", tracing.rpc_attributes(route.message), {}
            )

    def end(self, sent: Iterable[bytes]) -> None:
        """End the spans of the replies among these frames, which are going to the page."""
        for frame in sent:
            if (kind := HEADER.unpack_from(frame)[1]) not in (SlotType.REPLY, SlotType.ANSWER):
                continue
            _, _, _, _, number, index, _, status, _ = REPLY.unpack_from(frame)
            if (span := self._open.pop((kind, number), None)) is None:
                continue
            tracing.note_position(span, frame if index else None)
            if status == Status.REJECTED:
                span.set_attribute(tracing.REJECTED, True)
            elif status != Status.OK:
                tracing.mark_failed(span, STATUS_NAMES.get(status, str(status)))
            span.end()

    def close(self) -> None:
        """End all spans, because the connection has ended. The page resends what is unanswered, so
        none is marked as failed."""
        while self._open:
            self._open.popitem()[1].end()
