"""OpenTelemetry spans that lead to a position in the log, for clients, the web server and workers.

A process makes them only if it has set a tracer provider. Otherwise OpenTelemetry is not even
imported, and clients can use their fast path in C, which makes no spans. No span holds a message's
arguments or an error's text, and a rejection is not an error.
"""

import sys
from collections.abc import Generator, Mapping
from contextlib import contextmanager
from typing import Any

from attrs import define
lazy from opentelemetry import propagate, trace
lazy from opentelemetry.trace import StatusCode, get_current_span, use_span

from ...actors.errors import Rejected
from ...actors.system_messages.system_requests import SYSTEM
from ..protocol import client_frames as frames
from .codec import frame_of
from .history import Recording
from .request import Request

POSITION = "leftfold.position"
REJECTED = "leftfold.rejected"


def is_on() -> bool:
    """Whether this process has a tracer provider."""
    trace: Any = sys.modules.get("opentelemetry.trace")
    if trace is None:
        return False
    absent = trace.ProxyTracerProvider, trace.NoOpTracerProvider
    return not isinstance(trace.get_tracer_provider(), absent)


def start(
    name: str, kind: str, attributes: dict[str, Any], headers: Mapping[str, str] | None = None
) -> Any:
    """Start a span of this SpanKind. Its parent is the span that the headers name, or else the
    current one."""
    parent = None if headers is None else propagate.extract(headers)
    return trace.get_tracer("leftfold").start_span(name, parent, trace.SpanKind[kind], attributes)


def rpc_attributes(message: type) -> dict[str, Any]:
    """OpenTelemetry's conventional attributes for a call with a message of this class."""
    return {"rpc.system": "leftfold", "rpc.method": message.__qualname__}


def end(span: Any, error: BaseException | None = None) -> None:
    """End a span, unless it has ended."""
    if not span.is_recording():
        return
    if isinstance(error, Rejected):
        span.set_attribute(REJECTED, True)
    elif error is not None:
        mark_failed(span, type(error).__name__)
    span.end()


def note_failure(error: str) -> None:
    """Give the current span, if there is one, the status ERROR."""
    if is_on():
        mark_failed(get_current_span(), error)


def note_reply(reply: frames.Reply | frames.Answer) -> None:
    """Give the current span, if there is one, the position of this reply."""
    if is_on():
        note_position(get_current_span(), reply)


def mark_failed(span: Any, error: str) -> None:
    """Give a span the status ERROR."""
    span.set_attribute("error.type", error)
    span.set_status(StatusCode.ERROR)


@contextmanager
def current(
    name: str, kind: str, attributes: dict[str, Any], headers: Mapping[str, str] | None = None
) -> Generator[Any]:
    """Make a new span the current one within the block. Yields None if tracing is off."""
    if not is_on():
        yield None
        return
    span = start(name, kind, attributes, headers)
    try:
        with use_span(span, record_exception=False, set_status_on_exception=False):
            yield span
    except BaseException as error:
        end(span, error)
        raise
    end(span)


def note_position(span: Any, reply: frames.Reply | frames.Answer | bytes | None) -> None:
    """Put the log position on a span: a command's own, or the index of the state that answered a
    query."""
    if span is not None and reply is not None and span.is_recording():
        frame = frame_of(reply)
        if isinstance(frame, frames.Reply):  # A command's ordinal is its number within its entry.
            position = f"{frame.index}.{frame.ordinal}"
        else:
            position = f"{frame.index}"
        span.set_attribute(POSITION, position)


@define(eq=False)
class TracedCall:
    """A span that stands in for a request's `recording`, and passes the outcome on to the real
    one."""

    span: Any
    request: Request | None
    recording: Recording | None

    def answered(self, reply: Any) -> None:
        """End the span of a call that got this reply."""
        self._end(None)
        if self.recording is not None:
            self.recording.answered(reply)

    def ended(self, error: BaseException) -> None:
        """End the span of a call that raised this error."""
        self._end(error)
        if self.recording is not None:
            self.recording.ended(error)

    def _end(self, error: BaseException | None) -> None:
        # Break the reference cycle between this object and the request.
        request, self.request = self.request, None
        if request is not None:
            note_position(self.span, request.reply if request.settled else None)
            end(self.span, error)


def trace_call(request: Request, message: object, server: tuple[str, int] | None) -> None:
    """Give a single command or query its span.

    Workers and exporters send leftfold's own (system) requests all the time. Their queries are
    polls for work, and get no span. Their commands get one only within another span.
    """
    is_system = getattr(message, "__message_id__", None) == SYSTEM
    if not is_system or (not request.is_query and get_current_span().is_recording()):
        attributes = rpc_attributes(type(message))
        if server is not None:
            attributes |= {"server.address": server[0], "server.port": server[1]}
        span = start(type(message).__qualname__, "CLIENT", attributes)
        request.recording = TracedCall(span, request, request.recording)
