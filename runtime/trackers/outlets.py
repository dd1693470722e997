"""Mutes the libraries that handlers may report through, in a process that only repeats a command.

Every replica runs each command, and so does every replay. Only the leader should report it, or an
error tracker would get each event several times.

An *outlet* is the function by which a library hands over a finished event, span or measurement. The
library's code before the outlet runs in every process, and no outlet raises in one process but not
in another. So a handler has the same outcome whether or not it is muted. `logging` is left to
logic/muting.py.
"""

import sys
from collections.abc import Callable, Generator
from contextlib import contextmanager
from copy import copy
from functools import cache
from typing import Any

from .patching import wrap

SENDERS = (
    "sentry_sdk.client:_Client.capture_event",
    "sentry_sdk.client:_Client.capture_session",
    "sentry_sdk.client:_Client._capture_log",
    "sentry_sdk.client:_Client._capture_metric",
    "sentry_sdk.client:_Client._capture_span",
    "opentelemetry.sdk.trace:SynchronousMultiSpanProcessor.on_end",
    "opentelemetry.sdk.trace:ConcurrentMultiSpanProcessor.on_end",
    "opentelemetry.sdk.logs._internal:SynchronousMultiLogRecordProcessor.on_emit",
    "opentelemetry.sdk.logs._internal:ConcurrentMultiLogRecordProcessor.on_emit",
    # The two processors above, under their names before version 1.46.
    "opentelemetry.sdk._logs._internal:SynchronousMultiLogRecordProcessor.on_emit",
    "opentelemetry.sdk._logs._internal:ConcurrentMultiLogRecordProcessor.on_emit",
    "prometheus_client.exposition:_use_gateway",
    "loguru._simple_sinks:StandardSink.write",
    "loguru._simple_sinks:CallableSink.write",
)
PROMETHEUS_COUNT = "prometheus_client.values:MutexValue.inc"
OPENTELEMETRY_MEASUREMENT = (
    "opentelemetry.sdk.metrics._internal._view_instrument_match"
    ":_ViewInstrumentMatch.consume_measurement"
)

_conditions: list[Callable[[], bool]] = []
"""The condition of each open `muted_outlets` block. The innermost decides."""


@contextmanager
def muted_outlets(is_muted: Callable[[], bool] = lambda: True) -> Generator[None]:
    """Drop what reaches an outlet within this block, whenever `is_muted()` is true."""
    _wrap_outlets()
    _conditions.append(is_muted)
    try:
        yield
    finally:
        _conditions.pop()


@cache
def _wrap_outlets() -> None:
    for sender in SENDERS:
        wrap(sender, _send)
    wrap(PROMETHEUS_COUNT, _count)
    wrap(OPENTELEMETRY_MEASUREMENT, _measure)


def _is_muted() -> bool:
    return any(is_muted() for is_muted in _conditions[-1:])


def _send(send: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Any:
    if not _conditions:
        return send(*arguments, **keywords)
    try:
        if not _is_muted():
            send(*arguments, **keywords)
    except Exception as error:  # noqa: BLE001 (it would fail the command on the leader alone)
        # Print only the error's class, since its message may quote a URL or a header with a secret.
        reason = f"{send.__module__} raised {type(error).__name__}"
        print(f"A report of the app was lost, because {reason}.", file=sys.stderr)
    # Drop the result, such as the id of a Sentry event, since only the leader would have one.
    return None


# A muted measurement is not dropped, but goes to a copy of its metric. An invalid amount then
# raises the same error as in a process that is not muted.


def _count(add: Callable[..., None], value: object, amount: object) -> None:
    add(copy(value) if _is_muted() else value, amount)


def _measure(consume: Callable[..., None], view: object, *arguments: Any, **keywords: Any) -> None:
    if _is_muted():
        view = copy(view)
        vars(view)["_attributes_aggregation"] = {}
    consume(view, *arguments, **keywords)
