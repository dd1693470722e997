"""Keeps `logging` records and OpenTelemetry spans from leaving a process that only repeats what
another has run: a replay, or a follower. trackers/outlets.py does so for all other reports.

A muted call does all that it does elsewhere, up to the point of output. `logging.disable` would not
do. A call with a wrong `extra` raises only if its record is made, so it would fail on the leader
and succeed in a replay.
"""

import logging
import sys
from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import cache
from typing import Any

lazy from opentelemetry import trace
lazy from opentelemetry.trace import INVALID_SPAN_CONTEXT, NonRecordingSpan, SpanContext

BELOW_ALL_HANDLERS = logging.NOTSET - 1


@contextmanager
def muted(is_muted: Callable[[], bool] = lambda: True) -> Generator[None]:
    """Mute whatever is logged or traced within this block, whenever `is_muted()` is true."""
    make = logging.getLogRecordFactory()

    def make_muted(*arguments: Any, **keywords: Any) -> logging.LogRecord:
        record = make(*arguments, **keywords)
        if is_muted():
            record.levelno = BELOW_ALL_HANDLERS
        return record

    logging.setLogRecordFactory(make_muted)
    try:
        if "opentelemetry.trace" not in sys.modules:
            yield
            return
        with trace.use_span(_parent_class()(is_muted)):
            yield
    finally:
        if logging.getLogRecordFactory() is make_muted:
            logging.setLogRecordFactory(make)
        # Stop muting (`bool()` is False), since another factory may have wrapped this one and keep
        # calling it.
        is_muted = bool


@cache
def _parent_class() -> Any:
    unsampled = SpanContext(trace_id=1, span_id=1, is_remote=False)

    class Parent(NonRecordingSpan):
        """A parent span that mutes its children on demand.

        While muted, it poses as a span that was not sampled, whose children the default sampler
        drops. Otherwise it poses as an invalid span, whose children begin a trace of their own.
        """

        def __init__(self, is_muted: Callable[[], bool]) -> None:
            super().__init__(INVALID_SPAN_CONTEXT)
            self._is_muted = is_muted

        def get_span_context(self) -> SpanContext:
            return unsampled if self._is_muted() else INVALID_SPAN_CONTEXT

    return Parent
