"""Chooses how many timers the next TIME entry fires, so that timers and clients share logic's time.

The leader has one such entry in flight at a time. It is short, unless due timers had to wait for it:
then it may take as long as they waited. So a backlog of timers gets about half of a busy replica's
time, and most of an idle one's.

Nothing here is state. The leader writes the choice into the log, so it may depend on a clock.
"""

from collections import Counter
from math import log2

from attrs import define, field

from ...actors.app import App
from ...actors.machine.machine import Machine
from ...actors.protocol.time_bodies import UNLISTED_COUNT, Pace
from ..protocol.timer_slots import pack_timer_pace

TURN_MIN_NS = 20_000_000
"""An entry's timers may always take this long. With much less, logic would mostly wait for commits."""
TURN_MAX_NS = 100_000_000
"""An overloaded leader keeps less than this of clients' work ahead of each entry."""
GROWTH_MAX = 4
SMALL_COUNT = 64
"""Above this count, an entry fires at most GROWTH_MAX times as many timers as the one before. An entry
cannot end early, and a few timers that had nothing to do say little about the next thousand."""
COUNT_MAX = 1 << 15
HANDLERS_MAX = 32
"""Only the handlers that have fired most recently are listed, which keeps the entries small."""
UNKNOWN_COST_NS = TURN_MIN_NS / UNLISTED_COUNT


@define(eq=False)
class TimerPacer:
    """Learns what each handler's timers cost. Followers do so too, for when they come to lead."""

    _app: App | None = field(default=None, init=False)
    """The build for which the estimates hold."""
    _costs_ns: dict[int, float] = field(factory=dict[int, float], init=False)
    """The estimates by message id, with the handler that has fired most recently last."""
    _pace: Pace = field(factory=Pace, init=False)
    _waiting_since_ns: int | None = field(default=None, init=False)
    """When the last entry ended, if it left timers that were due."""

    def applied(self, machine: Machine, began_ns: int, ended_ns: int) -> bytes:
        """Learn from the timers that have just fired. Returns the slot for consensus, if any."""
        if machine.app is not self._app:
            self._app = machine.app
            self._costs_ns.clear()
        self._learn(Counter(timer.message_id for timer in machine.fired), ended_ns - began_ns)

        waited_ns = 0 if self._waiting_since_ns is None else began_ns - self._waiting_since_ns
        next_ns = machine.state.timers.next_deadline_ns
        has_backlog = next_ns is not None and next_ns <= machine.state.time_ns
        self._waiting_since_ns = ended_ns if has_backlog else None

        turn_ns = min(max(waited_ns, TURN_MIN_NS), TURN_MAX_NS)
        count_max = min(max(GROWTH_MAX * len(machine.fired), SMALL_COUNT), COUNT_MAX)
        pace = {
            id: _rounded(min(turn_ns / cost_ns, count_max))
            for id, cost_ns in self._costs_ns.items()
        }
        if pace == self._pace:
            return b""
        self._pace = pace
        return pack_timer_pace(pace)

    def _learn(self, fired: Counter[int], took_ns: int) -> None:
        """Correct the estimates of the entry's handlers, all by the same factor."""
        costs_ns = {id: self._costs_ns.pop(id, UNKNOWN_COST_NS) for id in fired}
        factor = took_ns / sum(count * costs_ns[id] for id, count in fired.items())
        for id, cost_ns in costs_ns.items():
            self._costs_ns[id] = max(1, factor * cost_ns)
        for id in list(self._costs_ns)[:-HANDLERS_MAX]:
            del self._costs_ns[id]


def _rounded(count: float) -> int:
    """The nearest power of two. A pace that rarely changes lets consensus stay on its fast path."""
    return 1 << max(0, round(log2(count)))
