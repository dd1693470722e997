"""How often each handler was called in a window, and how long it took.

Logic counts every call. It times the first calls of each handler, and then about one in 32
(actors/machine/recording/handler_times.c). A timed call stands for those before it, so the total is an
estimate with sampling error. It is the handler's self time, which excludes decoding, encoding,
storing the reply, and the handlers that it calls, which have their own rows. The names come from
the replica's status.
"""

from collections.abc import Mapping
from typing import Any

import msgspec
from attrs import frozen

from ...actors.errors import DefinitionError
from ...actors.protocol.slot_layout import HANDLER_WORDS
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.metrics.handler_names import HandlerName, handler_names
from ...runtime.replica.topology import LOGIC
from .sample import Reading, Window

WORDS = "handlers"
OTHERS = "(all others)"


@frozen
class HandlerTime:
    """One handler in a window."""

    message: str
    actor: str
    handler: str
    calls: int
    each_ns: float | None
    """None: no call was timed yet."""
    share: float
    """The fraction of the window, or of all handlers' time if there is no window."""
    calls_per_s: float | None


@frozen
class HandlerNames:
    """The names of handlers, by message id."""

    by_id: dict[int, list[HandlerName]]

    @classmethod
    def of(cls, status: Mapping[str, Any]) -> "HandlerNames":
        """The names in a replica's status. Replicas of 0.4.0 and earlier record none, so their app
        is imported."""
        if "handlers" in status:
            by_id = msgspec.convert(status["handlers"], dict[int, list[HandlerName]], str_keys=True)
            return cls(by_id)
        try:
            app = load_app(status.get("app") or "").numbered(status.get("ids") or {})
        except (OperatorError, DefinitionError):
            return cls({})
        return cls(handler_names(app))

    def methods(self) -> list[str]:
        """All methods, including those for queries."""
        return [name.method for names in self.by_id.values() for name in names]

    def writers(self) -> list[str]:
        """The methods for commands, timers and results."""
        return [name.method for names in self.by_id.values() for name in names if name.writes]

    def of_message(self, id: int) -> tuple[str, str, str]:
        """(message, actor type, method)."""
        if id not in self.by_id:
            return f"message {id}" if id else OTHERS, "-", "-"
        name = self.by_id[id][-1]
        return name.message, name.actor, name.method


def measure_handlers(window: Window) -> list[HandlerTime]:
    """The handlers that were called, sorted by total time, longest first."""
    names = HandlerNames.of(window.after.status)
    totals = handler_counts(window.after)
    before = {} if window.before is window.after else handler_counts(window.before)
    rows: list[tuple[int, int, float | None]] = []
    for id, (calls, timed, timed_ns) in totals.items():
        previous = before.get(id, (0, 0, 0))
        if calls < previous[0]:  # The replica has restarted.
            previous = (0, 0, 0)
        if calls == previous[0]:
            continue
        # Too few calls were timed in the window: take the average since the start.
        mean_ns = timed_ns / timed if timed else None
        if timed > previous[1]:
            mean_ns = (timed_ns - previous[2]) / (timed - previous[1])
        rows.append((id, calls - previous[0], mean_ns))
    total_ns = sum(calls * (mean_ns or 0.0) for _, calls, mean_ns in rows)
    span_ns = window.seconds * 1e9 or total_ns
    times = [
        HandlerTime(
            *names.of_message(id),
            calls,
            mean_ns,
            calls * (mean_ns or 0.0) / span_ns if span_ns else 0.0,
            calls / window.seconds if window.seconds else None,
        )
        for id, calls, mean_ns in rows
    ]
    return sorted(times, key=lambda time: (-time.share, -time.calls, time.message))


def handler_counts(reading: Reading) -> dict[int, tuple[int, int, int]]:
    """By message id: (calls, calls up to the last timed one, their time in ns).

    Id 0 stands for all handlers without their own row.
    """
    logic = reading.roles.get(LOGIC)
    words = () if logic is None else logic.words.get(WORDS, ())
    counts: dict[int, tuple[int, int, int]] = {}
    for offset in range(0, len(words), HANDLER_WORDS):
        id, calls, timed, timed_ns = (words[offset + word] for word in range(HANDLER_WORDS))
        if calls:
            counts[id] = (calls, timed, timed_ns)
    return counts
