"""Measures how the logic process, which runs the handlers, has spent a window of time.

A `Window` is two readings of a replica's counters. If both are the same reading, it lasts zero
seconds, and the figures cover the time since the replica started. The counters have a row for each
of the app's methods and for each other activity, and together the rows account for all of the
process's time (actors/machine/recording/stopwatch.h). The names come from the replica's status.
"""

from collections.abc import Mapping
from typing import Any

import msgspec
from attrs import evolve, frozen

from ...actors.machine.recording.activities import ACTIVITY_NAMES, Activity, TimeRow
from ...actors.protocol.slot_layout import HANDLER_WORDS
from ...runtime.metrics.handler_names import HandlerName
from ...runtime.replica.topology import LOGIC
from .sample import Reading, Window

OTHERS = "(all others)"


@frozen
class HandlerTime:
    """One handler or other activity in a window."""

    message: str
    actor: str
    handler: str
    """The method's name. It is "-", as is `actor`, if the row is not a known method's."""
    calls: int
    each_ns: float | None
    """The time of one call, or None if no call was timed yet."""
    share: float
    """The fraction of the window's time. If the window lasts zero seconds, it is the fraction of
    the logic process's busy time."""
    calls_per_s: float | None
    max_ns: int = 0
    """The longest call since the replica started."""
    slow_calls: int = 0
    """How many calls passed the threshold of the slow log."""
    is_live: bool = False
    """Whether most of this handler's time was for live queries."""
    is_activity: bool = False
    """Whether this is work of leftfold's own, such as garbage collection, and not a method."""
    answer_bytes: int = 0
    """The mean size of a query's answers."""
    is_timer: bool = False

    @property
    def label(self) -> str:
        """The name under which a display shows this row."""
        name = self.message if self.handler == "-" else self.handler
        if self.is_activity:
            return f"({name})"
        return name + " (live)" if self.is_live else name


@frozen
class HandlerNames:
    """The names of handlers, by message id."""

    by_id: dict[int, list[HandlerName]]

    @classmethod
    def of(cls, status: Mapping[str, Any]) -> HandlerNames:
        """The names in a replica's status."""
        names = status.get("handlers", {})
        return cls(msgspec.convert(names, dict[int, list[HandlerName]], str_keys=True))

    def methods(self) -> list[str]:
        """Return the names of all methods, including queries."""
        return [name.method for names in self.by_id.values() for name in names]

    def writers(self) -> list[str]:
        """Return the names of the methods that may change the state: those for commands, timers and
        results."""
        return [name.method for names in self.by_id.values() for name in names if name.writes]

    def is_timer(self, id: int) -> bool:
        """Whether timers call the method of this message."""
        return any(name.is_timer for name in self.by_id.get(id, ()))

    def of_message(self, id: int) -> tuple[str, str, str]:
        """Return the names of a row's message, actor type and method. The last two are "-" for a
        row that is not a known method's."""
        if id in ACTIVITY_NAMES:
            return ACTIVITY_NAMES[id], "-", "-"
        if id not in self.by_id:
            return f"message {id}" if id else OTHERS, "-", "-"
        name = self.by_id[id][-1]
        return name.message, name.actor, name.method


def measure_logic(window: Window) -> list[HandlerTime]:
    """Measure each method and activity of the logic process in a window, the longest total first.
    The process was idle for the rest of the time."""
    names = HandlerNames.of(window.after.status)
    rows = _rows_in(window)
    idle_ns = rows.pop(Activity.IDLE.id, TimeRow()).spent_ns
    span_ns: float = sum(row.spent_ns for row in rows.values())
    if window.seconds:
        span_ns = max(span_ns + idle_ns, window.seconds * 1e9)
    times = [
        HandlerTime(
            *names.of_message(id),
            calls=row.calls,
            each_ns=row.spent_ns / max(1, row.calls) if row.spent_ns else None,
            share=row.spent_ns / span_ns if span_ns else 0.0,
            calls_per_s=row.calls / window.seconds if window.seconds else None,
            max_ns=row.max_ns,
            slow_calls=row.slow_calls,
            is_live=2 * row.live_ns > row.spent_ns,
            is_activity=id in ACTIVITY_NAMES,
            answer_bytes=row.answer_bytes // max(1, row.calls),
            is_timer=names.is_timer(id),
        )
        for id, row in rows.items()
        if row.calls or row.spent_ns
    ]
    return sorted(times, key=lambda time: (-time.share, -time.calls, time.message))


def measure_handlers(window: Window) -> list[HandlerTime]:
    """Measure only the app's methods, as `measure_logic` does. If the window lasts zero seconds,
    their shares add up to 1."""
    times = [time for time in measure_logic(window) if not time.is_activity]
    whole = 1.0
    if not window.seconds:
        whole = sum(time.share for time in times) or 1.0  # The sum is 0 if no call was timed.
    return [evolve(time, share=time.share / whole) for time in times]


def _rows_in(window: Window) -> dict[int, TimeRow]:
    """Return how much each row has grown within the window."""
    earlier = {} if window.before is window.after else _with_running_call(window.before)
    rows: dict[int, TimeRow] = {}
    for id, row in _with_running_call(window.after).items():
        before = earlier.get(id, TimeRow())
        if row.calls < before.calls:  # The replica has restarted.
            before = TimeRow()
        rows[id] = row._replace(
            calls=row.calls - before.calls,
            spent_ns=max(0, row.spent_ns - before.spent_ns),
            live_ns=max(0, row.live_ns - before.live_ns),
            slow_calls=max(0, row.slow_calls - before.slow_calls),
            answer_bytes=max(0, row.answer_bytes - before.answer_bytes),
        )
    return rows


def _with_running_call(reading: Reading) -> dict[int, TimeRow]:
    """Return the rows with the time of the running call added, so that a stall shows while it
    lasts, and not all at once when it ends.

    A process that has ended has no CPU time in the reading, and its last call is not counted as
    running. The added time counts as live if most of the row's time is.
    """
    rows = time_rows(reading)
    for id, row in rows.items():
        if row.running_since_ns and LOGIC in reading.cpu_ns:
            running_ns = max(0, reading.at_ns - row.running_since_ns)
            is_mostly_live = 2 * row.live_ns > row.spent_ns
            rows[id] = row._replace(
                spent_ns=row.spent_ns + running_ns,
                max_ns=max(row.max_ns, running_ns),
                live_ns=row.live_ns + running_ns if is_mostly_live else row.live_ns,
            )
    return rows


def time_rows(reading: Reading) -> dict[int, TimeRow]:
    """The rows that were used, by id. Id 0 stands for all handlers without their own row."""
    logic = reading.roles.get(LOGIC)
    if logic is None:
        return {}
    words = logic.words.get("times", ())
    rows = [TimeRow(*words[at : at + HANDLER_WORDS]) for at in range(0, len(words), HANDLER_WORDS)]
    return {row.id: row for row in rows if row.calls or row.spent_ns or row.running_since_ns}


def handler_counts(reading: Reading) -> dict[int, TimeRow]:
    """Return the rows of `time_rows` that belong to the app's methods."""
    return {id: row for id, row in time_rows(reading).items() if id not in ACTIVITY_NAMES}


def busy_ns(reading: Reading) -> int:
    """The time that logic has not been idle since the replica started."""
    return sum(row.spent_ns for id, row in time_rows(reading).items() if id != Activity.IDLE.id)
