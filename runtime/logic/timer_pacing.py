"""Chooses how many timers the next TIME entry fires, so that timers and clients share logic's time.

*Logic* is the process that runs the app's handlers. A *TIME entry* is a log entry without commands,
which advances the time and fires due timers. The leader has one TIME entry in flight at a time.

An entry's *turn* is the time that its timers may take. The turn is normally short. But if timers
that were due had to wait for the entry, the turn is as long as they waited. So a backlog of timers
gets about half of a busy replica's time, and most of an idle one's. An entry cannot end early when
memory runs out, so the bytes that its timers emit or allocate count as time too.

The choice is a *pace*: for each handler, the number of its timers that fill an entry. Say that a
handler's timers take 0.1 ms each, and the turn is 20 ms. Then 200 of them fit, and the pace is the
nearest power of two, 256. A handler is identified by the id of its message.

The *widest* entry is one with the longest turn, TURN_MAX_NS. The leader may put it ahead of
clients' requests, so that these do not overtake timers. So this module also publishes an *outlook*
for the leader: when the app's timers are due, and when they will be too many for the widest entry
(runtime/replica/timer_outlook.h).

Nothing here is replicated state. The leader writes the pace into the entry, so every replica fires
the same timers although the pace depends on a clock.

Logic calls `TimerPacer.begin` before a TIME entry, and `applied` after it if timers have fired.
"""

from array import array
from collections import Counter
from collections.abc import Callable
from math import log2

from attrs import define, field

from ...actors.app import App
from ...actors.machine.due_timers import ENTRY_ROOM, sizes_at
from ...actors.machine.machine import Machine
from ...actors.protocol.time_bodies import UNLISTED_COUNT, Pace
from ...actors.schema.routes import Route
from ..protocol.timer_slots import Paces, pack_timer_pace
from ..replica.config import NS_PER_S
from ..replica.request_costs import RequestCosts

TURN_MIN_NS = 20_000_000
"""An entry's timers may always take this long. With much less, the logic process would mostly wait
for commits."""
TURN_MAX_NS = 100_000_000
"""The longest time for an entry's timers. An overloaded leader keeps less than this of clients'
work ahead of each entry."""
BYTE_NS = 10
"""The time that one emitted or allocated byte counts for. An entry then uses 2 to 10 MB, which fits
into the memory reserve of a small replica."""
GROWTH_MAX = 4
SMALL_COUNT = 64
"""Above this count, an entry fires at most GROWTH_MAX times as many timers as the one before. An entry
cannot end early, and a few timers that had nothing to do say little about the next thousand."""
COUNT_MAX = 1 << 15
HANDLERS_MAX = 32
"""The most handlers that a pace lists. Only the most recently fired are listed, which keeps the
entries small."""
UNKNOWN_COST_NS = TURN_MIN_NS / UNLISTED_COUNT
"""The first estimate for one timer of a handler. An entry fires UNLISTED_COUNT timers of a handler
that its pace does not list, and this assumes that they fill the shortest turn."""
RATE_WINDOW_NS = 250_000_000
"""The span of due times over which `_DueRate` averages."""
CACHE, FIX = "leftfold.actors.cache", "leftfold.actors.fix"
"""The packages whose timers hold up no request, since they are not the app's own."""


@define(eq=False)
class _DueRate:
    """How fast timers have fallen due recently. It is measured by their due times and not by when
    they fire, so one entry that catches up counts like the many entries that it replaces."""

    _last_due_ns: int = 0
    """The latest due time among the timers that have fired."""
    _span_ns: float = RATE_WINDOW_NS
    """The length of the span of due times that the history covers."""
    _entries: float = 0
    """How many of the widest entries the timers of that span would fill."""

    def fill_ns(self, last_due_ns: int, entries: float) -> int:
        """Add the timers that have just fired, and return the time in which enough timers fall due
        to fill the widest entry.

        The last of the fired timers was due at `last_due_ns`. Together they would fill `entries` of
        the widest entries, which is usually a fraction.
        """
        if last_due_ns > self._last_due_ns:
            self._span_ns += last_due_ns - self._last_due_ns
            self._last_due_ns = last_due_ns
        # Scale the history down to RATE_WINDOW_NS, so that older timers count less and less.
        kept_share = min(1, RATE_WINDOW_NS / self._span_ns)
        self._span_ns *= kept_share
        self._entries = kept_share * self._entries + entries
        return round(self._span_ns / self._entries)


@define(eq=False)
class TimerPacer:
    """Learns what each handler's timers cost. Followers do so too, for when they come to lead."""

    shared: RequestCosts
    """The shared memory from which the consensus process reads the outlook."""
    resident_bytes: Callable[[], int]
    """Measures the memory of this process."""
    _resident_before_bytes: int | None = field(default=None, init=False)
    """The process's memory before the current entry, or None if it was not measured."""
    _table: object = field(default=None, init=False)
    """The table of timers that `_adapt_to` has set up. Another table means that the state was
    replaced."""
    _app: App | None = field(default=None, init=False)
    """The build for which the estimates hold."""
    _costs_ns: dict[int, float] = field(factory=dict[int, float], init=False)
    """The estimates by message id, with the handler that has fired most recently last."""
    _paces: Paces = field(default=Paces({}, {}), init=False)
    """The paces of the next and of the widest entry, as they were last sent to consensus."""
    _due_rate: _DueRate = field(factory=_DueRate, init=False)
    _waiting_since_ns: int | None = field(default=None, init=False)
    """When the last entry ended, if it left timers that were due."""

    def publish_outlook(self, machine: Machine) -> None:
        """Tell consensus of the app's timers, as they are after the last entry."""
        table = machine.state.timers.by_id
        if machine.app is not self._app or table is not self._table:
            self._adapt_to(machine)
        self.shared.set_outlook(table.outlook())

    def _adapt_to(self, machine: Machine) -> None:
        """Adapt to another build that has taken over, or to a state that was restored."""
        app, table = machine.app, machine.state.timers.by_id
        if app is not self._app:
            self._costs_ns.clear()
        self._app, self._table = app, table
        # "Own" means leftfold's own timers here, as opposed to the app's.
        own_ids = [id for id, route in app.timers.items() if _is_from(route, CACHE, FIX)]
        table.set_own_ids(array("H", own_ids).tobytes())
        self._set_widest_capacity(machine)
        wait_s = app.wait_for_timers_s
        self.shared.set_timer_options(
            has_timers=len(app.timers) > len(own_ids),
            wait_ns=None if wait_s is None else round(wait_s * NS_PER_S),
            exempt_ids=_exempt_ids(app),
        )

    def _set_widest_capacity(self, machine: Machine) -> None:
        """Tell the table of timers how many fit into the widest entry, so that it can forecast a
        backlog."""
        count_max = machine.limits.timers_per_entry
        # A timer's size is the part of ENTRY_ROOM that it takes.
        sizes, unlisted_size = sizes_at(self._paces.widest)
        machine.state.timers.by_id.set_entry_room(ENTRY_ROOM, count_max, sizes, unlisted_size)

    def begin(self) -> None:
        """Call this before a TIME entry. Memory is measured only in a backlog, since that is slow."""
        has_backlog = self._waiting_since_ns is not None
        self._resident_before_bytes = self.resident_bytes() if has_backlog else None

    def applied(
        self, machine: Machine, began_ns: int, ended_ns: int, output_bytes: int = 0
    ) -> bytes:
        """Learn from the timers that have just fired. Returns the slot for consensus, if any.

        1. Correct the estimated cost of each handler that has fired.
        2. Choose the next entry's turn, and how many timers it may fire at most (`count_max`).
        3. Publish how long it takes for enough timers to fall due to fill the widest entry.
        4. Compute two paces: the next entry's and the widest entry's. Return b"" if both are as
           before.
        """
        fired = Counter(timer.message_id for timer in machine.fired)
        before_bytes = self._resident_before_bytes
        grown_bytes = 0 if before_bytes is None else self.resident_bytes() - before_bytes
        memory_cost_ns = BYTE_NS * max(output_bytes, grown_bytes)
        self._learn(fired, max(ended_ns - began_ns, memory_cost_ns))
        self._name_busiest(machine.app, fired)

        waited_ns = 0 if self._waiting_since_ns is None else began_ns - self._waiting_since_ns
        next_ns = machine.state.timers.next_deadline_ns
        has_backlog = next_ns is not None and next_ns <= machine.state.time_ns
        self._waiting_since_ns = ended_ns if has_backlog else None
        turn_ns = min(max(waited_ns, TURN_MIN_NS), TURN_MAX_NS)
        count_max = min(max(GROWTH_MAX * len(machine.fired), SMALL_COUNT), COUNT_MAX)

        widest_pace = self._pace_for(TURN_MAX_NS, min(machine.limits.timers_per_entry, COUNT_MAX))
        entries_filled = sum(
            count / widest_pace.get(id, UNLISTED_COUNT) for id, count in fired.items()
        )
        fill_ns = self._due_rate.fill_ns(machine.fired[-1].deadline_ns, entries_filled)
        self.shared.set_fill_time(fill_ns)

        paces = Paces(self._pace_for(turn_ns, count_max), widest_pace)
        if paces == self._paces:
            return b""
        has_widest_changed = widest_pace != self._paces.widest
        self._paces = paces
        if has_widest_changed:
            self._set_widest_capacity(machine)
        return pack_timer_pace(paces)

    def _name_busiest(self, app: App, fired: Counter[int]) -> None:
        """Publish, for reports, which of the app's methods has taken most of the entry's time."""
        app_timer_ids = [id for id in fired if id in app.timers]
        if app_timer_ids:
            busiest = max(app_timer_ids, key=lambda id: fired[id] * self._costs_ns.get(id, 0))
            self.shared.set_busiest_timer(app.timers[busiest].method.name)

    def _pace_for(self, turn_ns: int, count_max: int) -> Pace:
        """Return for each handler how many of its timers fit into a turn of this length."""
        costs_ns = self._costs_ns.items()
        return {id: _rounded(min(turn_ns / cost_ns, count_max)) for id, cost_ns in costs_ns}

    def _learn(self, fired: Counter[int], took_ns: int) -> None:
        """Correct the estimates of the entry's handlers. Only the whole entry was timed, so all of
        them change by the same factor."""
        # Removing and adding a handler moves it to the end of the dict. The last loop then forgets
        # the handlers that have not fired for the longest time.
        costs_ns = {id: self._costs_ns.pop(id, UNKNOWN_COST_NS) for id in fired}
        factor = took_ns / sum(count * costs_ns[id] for id, count in fired.items())
        for id, cost_ns in costs_ns.items():
            self._costs_ns[id] = max(1, factor * cost_ns)
        for id in list(self._costs_ns)[:-HANDLERS_MAX]:
            del self._costs_ns[id]


def _exempt_ids(app: App) -> list[int]:
    """Return the ids of the requests that never wait for timers: the cache's reads, and the
    heartbeats of FIX sessions."""
    exempt_ids = [id for id, route in app.queries.items() if _is_from(route, CACHE)]
    for id, route in app.commands.items():
        # `fix_prompt` is the command that sends a heartbeat (actors/fix/session.py).
        if _is_from(route, FIX) and route.method.function.__name__ == "fix_prompt":
            exempt_ids.append(id)
    return exempt_ids


def _is_from(route: Route, *packages: str) -> bool:
    """Return whether a route's handler is defined in one of these packages."""
    module = f"{route.method.function.__module__}."
    return any(module.startswith(f"{package}.") for package in packages)


def _rounded(count: float) -> int:
    """Round a count to the nearest power of two. The pace then rarely changes, which lets consensus
    stay on its fast path."""
    return 1 << max(0, round(log2(count)))
