"""How often each handler was called in a window, and how long it took.

Logic counts every call. It times the first calls of each handler, and then about one in 32
(actors/machine/recording/handler_times.c). A timed call stands for those before it, so the total is an
estimate with sampling error. It is the handler's self time, which excludes decoding, encoding,
storing the reply, and the handlers that it calls, which have their own rows. The names come from
the app; if it cannot be imported, ids are shown.
"""

from attrs import define, frozen

from ...actors import App
from ...actors.errors import DefinitionError
from ...actors.protocol.slot_layout import HANDLER_WORDS
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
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


@define
class HandlerNames:
    """The names of handlers, by message id."""

    app: App | None

    @classmethod
    def of(cls, app_name: str | None, ids: dict[str, int] | None = None) -> "HandlerNames":
        """The names of the app that a replica runs, given the ids in its status."""
        try:
            return cls(load_app(app_name).numbered(ids or {}) if app_name else None)
        except (OperatorError, DefinitionError):
            return cls(None)

    def writers(self) -> list[str]:
        """The methods for commands, timers and results."""
        app = self.app
        tables = () if app is None else (app.commands, app.timers, app.results)
        return [route.method.name for routes in tables for route in routes.values()]

    def of_message(self, id: int) -> tuple[str, str, str]:
        """(message, actor type, method)."""
        if not id:
            return OTHERS, "-", "-"
        if self.app is not None:
            results = {route.message_id: route for route in self.app.results.values()}
            for routes in (self.app.commands, self.app.queries, self.app.timers, results):
                if id in routes:
                    route = routes[id]
                    actor = "-" if route.actor.is_keyless else route.actor.name
                    return route.message.__name__, actor, route.method.name
        return f"message {id}", "-", "-"


def measure_handlers(window: Window, names: HandlerNames) -> list[HandlerTime]:
    """The handlers that were called, sorted by total time, longest first."""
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
