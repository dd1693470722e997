"""Reports slow calls and pauses for the slow log.

The machine's stopwatch times each call or activity as one *lap*, and keeps the slow ones. This
module looks up the method, key and caller of each.
"""

import time
from collections.abc import Callable
from typing import Any

import msgspec
from attrs import define, field

from ...actors.app import App
from ...actors.machine.machine import Machine
from ...actors.machine.recording.activities import ACTIVITY_NAMES, SlowLap
from ...actors.protocol.hidden_costs import causes_of
from ...actors.schema.routes import Route, decode_key
from ..metrics.slow_events import SlowEvent
from ..replica.config import NS_PER_MS, NS_PER_S
from ..replica.reporting import reporting
from ..replica.topology import LOGIC


@define(eq=False)
class SlowCalls:
    """Reports the slow laps. It reports nothing from before its first poll, so a replay leaves no
    lines."""

    slow_ms: int = 0
    """The time from which a lap counts as slow. 0 means that nothing is reported."""
    _stopwatch: object = field(default=None, init=False)
    """The stopwatch that has been given the threshold."""

    def poll(self, machine: Machine, report: Callable[[dict[str, Any]], None]) -> None:
        """Report what was slow since the last call."""
        if machine.stopwatch is not self._stopwatch:
            self._stopwatch = machine.stopwatch
            machine.stopwatch.keep_slower_than(self.slow_ms * NS_PER_MS)
        for fields in machine.stopwatch.take_slow():
            with reporting("The report of a slow call"):
                report({"slow": msgspec.to_builtins(_event_of(SlowLap(*fields), machine.app))})


def _event_of(lap: SlowLap, app: App) -> SlowEvent:
    kind, route = _route_of(lap, app)
    event = SlowEvent(
        began_s=round(time.time() - (time.monotonic_ns() - lap.began_ns) / NS_PER_S, 3),
        process=LOGIC,
        kind=kind,
        took_ms=round(lap.took_ns / NS_PER_MS, 1),
        cpu_ms=round(lap.cpu_ns / NS_PER_MS, 1),
        burst_calls=lap.burst_calls,
        burst_calls_ms=round(lap.burst_calls_ns / NS_PER_MS, 1),
        is_ongoing=lap.is_ongoing,
    )
    # A lap's id is either a message id, or stands for an activity such as garbage collection, which
    # has no method, key or caller.
    if lap.id in ACTIVITY_NAMES:
        return event
    return msgspec.structs.replace(
        event,
        method=route.method.name if route else "(unknown)",
        key=_key_text(route, lap.key) if route else None,
        caller=lap.caller.decode(errors="replace") or None,
        position=str(lap.entry) if lap.id in app.queries else f"{lap.entry}.{lap.ordinal}",
        answer_bytes=lap.answer_bytes,
        scanned=lap.scanned,
        scan_advice=lap.scan_advice.decode(errors="replace"),
        causes=tuple(causes_of(lap.costs)),
    )


def _route_of(lap: SlowLap, app: App) -> tuple[str, Route | None]:
    """Return the kind of a lap, and its method if the active build has it."""
    kinds = {
        "live query" if lap.is_live else "query": app.queries,
        "command": app.commands,
        "timer": app.timers,
        "result": {id: route for (_, id), route in app.results.items()},
    }
    for kind, routes in kinds.items():
        if lap.id in routes:
            return kind, routes[lap.id]
    return ACTIVITY_NAMES.get(lap.id, "call"), None


def _key_text(route: Route, key: bytes) -> str | None:
    if route.actor.is_keyless:
        return None
    try:
        return repr(decode_key(route.actor.key, key))
    except ValueError:  # The stopwatch keeps only the start of a long key.
        return repr(key)
