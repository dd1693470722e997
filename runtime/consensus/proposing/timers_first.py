"""Keeps requests from overtaking the app's timers.

*Log time* is the leader's clock as the entries record it, and the only time that handlers see.
*Logic* is the process that applies committed log entries to the actors. A request must see the
effects of the timers that were due when it arrived. Otherwise a bid could be accepted after its
auction should have closed.

If a timer is due, an entry that fires timers goes just ahead of the requests. Both commit together,
so a command pays no further round trip. One entry may not be enough, and then there is a *backlog*.
A request then waits in the leader's queue (`admission`) for as long as the backlog contains a timer
that was due when the request arrived. Such a timer *holds* the request. The app's option
`wait_for_timers_s` says which timers do that. In this table, a *tick* is one run of a recurring
schedule, which either catches up on missed runs or skips them:

    wait_for_timers_s   the timers that hold requests      for how long
    not set             all but ticks                      until the requests' own deadlines
    N                   the same, and catch-up ticks       N seconds
    0                   none

A request that no timer holds, or whose N seconds are over, takes turns with the backlog.

A new leader is stricter at first, since ticks were missed while there was no leader. For START_NS,
catch-up ticks hold requests even if the option is not set, and N does not end the wait. With the
option 0, nothing waits even then.

The leader does not see the timers. It decides by a forecast that logic publishes, `outlook`, whose
`deadlines` are log times:

    due_ns       when the first timer of any kind is due
    ordered_ns   when the first timer that is not a skipping tick is due
    holding_ns   when the first timer that is not a tick is due
    backlog_ns   from when on so many timers are due that one entry cannot fire them all

`outlook.fill_ns` is a duration: how long it has recently taken for one entry's worth of timers to
fall due. `_has_backlog` detects a backlog from these, `poll` turns that into a `Phase`, and
`go_ahead_of` proposes the entry ahead of the requests.

While requests wait, jobs pause too, and so does the *session clock*, by which idle sessions expire.
But schedules beyond the cluster's capacity make a backlog that never ends. A backlog is *lasting*
once the timers of its first LASTING_NS have fired. Jobs and the session clock then go on
(time_entries.py).

Guarantees: log time never stops, so no request is backdated. While requests wait, the session clock
does stop, so the wait ends no session and no presence. A leader that cannot write makes no request
wait. Nor does a leader whose timers wait for memory, since the requests that it still takes may
free some. `request_follows_timers` (runtime/replica/request_costs.h) says which requests wait, and
fast_path/leader_loop.c leaves them to Python while a timer is due.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import TYPE_CHECKING, Any

from attrs import define, field

from ....shm import Counters
from ..._native import lib
from ...replica.config import NS_PER_MS, NS_PER_S
from ..admission.admission import HOLD_ALL, HOLD_NONE, Admission
from ..admission.ingress_split import IngressSplit
from .late_timer_reports import LateTimerReports
from .proposer import Proposer
from .term import Term
from .time_entries import NEVER_NS, TimeEntries

if TYPE_CHECKING:
    from ..._native import CData

START_NS = 250 * NS_PER_MS
"""How long a new leader lets requests wait for the ticks that were missed."""
LASTING_NS = 5 * NS_PER_S
ROUNDING_NS = 1_000
"""Log time is rounded up to whole microseconds."""
LATE_NS_MIN, LATE_NS_MAX = 10 * NS_PER_MS, 250 * NS_PER_MS
"""The bounds for how late a timer may be before it counts as a backlog (see `_has_backlog`)."""


class Phase(Enum):
    """How a leader's requests relate to its timers."""

    IDLE = auto()
    """The replica cannot write, its timers wait for memory, or the app has none."""
    LEARNING = auto()
    """Requests wait until logic has applied the earlier terms, and so knows the timers."""
    IN_ORDER = auto()
    """The timers that hold requests fit into an entry ahead of them."""
    WAITING = auto()
    """The timers that hold requests do not fit into one entry, so requests wait."""
    OVERTAKING = auto()
    """The backlog of timers has outlasted `wait_for_timers_s`, so requests take turns with it."""


@define(eq=False)
class TimersFirst:
    """Whether a leader's requests need an entry ahead of them, or have to wait."""

    outlook: CData
    """The forecast of the app's timers (`struct timer_outlook`), which the logic process writes to
    shared memory."""
    proposer: Proposer
    term: Term
    time_entries: TimeEntries
    admission: Admission
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    phase: Phase = field(default=Phase.IDLE, init=False)
    _reports: LateTimerReports = field(init=False)
    _backlog_began_ns: int = field(default=0, init=False)
    _backlog_first_index: int = field(default=0, init=False)
    """The entries from here on were written because of the latest backlog."""
    _start_until_ns: int = field(default=0, init=False)
    """When the wait of a new leader ends."""
    _term: int = field(default=0, init=False)
    _usual_lateness_ns: int = field(default=0, init=False)
    """How late timers look only because commits are slow."""

    def __attrs_post_init__(self) -> None:
        self._reports = LateTimerReports(self.outlook, self.report)

    # Waiting for a backlog

    def poll(self, now_ns: int) -> None:
        """Decide whether requests wait. Call it before taking any, and often while they do."""
        term = self.proposer.raft.term
        if term != self._term:
            self._term = term
            self.phase = Phase.IDLE
        self.phase = self._next_phase(now_ns)
        held_from_ns = self._held_from_ns(now_ns)
        self.admission.held_from_ns = held_from_ns
        # `held_from_ns` advances as the backlog's timers fire, so it shows how much of the backlog
        # is done. HOLD_ALL is below every time and HOLD_NONE above, so neither counts as lasting.
        is_lasting = self._backlog_began_ns + LASTING_NS <= held_from_ns < HOLD_NONE
        self.time_entries.follow_wait(is_lasting=is_lasting)

    def _held_from_ns(self, now_ns: int) -> int:
        """Return when the first timer that holds requests fell due, by the monotonic clock.
        Requests that have arrived since then wait. HOLD_ALL and HOLD_NONE make all or none wait."""
        if self.phase is Phase.LEARNING:
            return HOLD_ALL
        if self.phase is not Phase.WAITING:
            return HOLD_NONE
        log_time = self.time_entries.log_clock.time
        # A request that arrived just before the timer was due may be rounded up to the timer's
        # time.
        due_ns = self._first_holding_ns(now_ns) - ROUNDING_NS
        # `log_time` relates the two clocks only from `base_log_ns` on. Before that, log time may
        # have run at another pace, so an earlier time cannot be converted to the monotonic clock.
        if log_time is None or due_ns < log_time.base_log_ns:
            return HOLD_ALL
        return min(log_time.reached_at(due_ns), now_ns)

    def _next_phase(self, now_ns: int) -> Phase:
        """Return the phase that follows the present one, and record what begins with it.

        A leader goes from IDLE through LEARNING to IN_ORDER. A backlog takes it to WAITING, and
        perhaps on to OVERTAKING, and the end of the backlog takes it back to IN_ORDER.
        """
        phase = self.phase
        can_fire_timers = self.outlook.has_timers and self._can_write
        if not can_fire_timers or self.time_entries.waits_for_memory:
            return Phase.IDLE
        if phase is Phase.IDLE or phase is Phase.LEARNING:
            if not self._knows_timers:
                return Phase.LEARNING
            self._start_until_ns = now_ns + START_NS
            phase = Phase.IN_ORDER
        if not self._has_backlog(now_ns):
            if phase is Phase.OVERTAKING:
                self._reports.order_restored()
            return Phase.IN_ORDER
        if phase is Phase.IN_ORDER:
            self._backlog_began_ns = now_ns
            self._backlog_first_index = self.proposer.raft.log.last + 1
            return Phase.WAITING
        if phase is Phase.WAITING and self._has_wait_run_out(now_ns):
            self.counters.counters["expired_timer_waits"].add()
            self._reports.wait_ran_out(self.outlook.wait_ns)
            return Phase.OVERTAKING
        return phase

    @property
    def _can_write(self) -> bool:
        """Whether this replica leads, has room in its log, and has a cluster version that is new
        enough to serve. The oldest such version is the *floor* (version_floor.py)."""
        proposer = self.proposer
        has_room = proposer.compaction.refusal is None
        return proposer.lifecycle.leader and has_room and proposer.floor.is_reached

    @property
    def _knows_timers(self) -> bool:
        """Whether logic has applied all that earlier leaders have written."""
        serve_from = self.term.serve_from or 0
        return self.proposer.lifecycle.serving and self.proposer.feed.applied_index >= serve_from

    def _has_backlog(self, now_ns: int) -> bool:
        """Return whether a timer that holds requests is due, and one entry might not reach it.

        There are two signs that one entry is not enough:

        - `is_forecast`: logic's forecast says so.
        - `is_late`: the first timer is so late that an entry's worth of timers would have fallen
          due since. The forecast misses this if one late timer stands for many missed runs.

        Slow commits make timers look late too, since the forecast changes only when an entry is
        applied. So this method also updates `_usual_lateness_ns`, and allows for twice as much.
        """
        time_ns, deadlines = self.proposer.time_ns(now_ns), self.outlook.deadlines
        late_ns = time_ns - deadlines.ordered_ns
        if late_ns < 0:
            self._usual_lateness_ns = 0
            return False
        is_forecast = time_ns >= deadlines.backlog_ns
        # The backlog's newest entry is applied, and one entry would fire the rest. So take the
        # remaining lateness as usual. That makes `is_late` false below, and ends the backlog.
        if not is_forecast and self._has_caught_up:
            self._usual_lateness_ns = late_ns
        fill_ns = self.outlook.fill_ns or LATE_NS_MAX  # 0 means that logic has no estimate.
        fill_ns = min(max(fill_ns, LATE_NS_MIN), LATE_NS_MAX)
        is_late = late_ns > fill_ns + 2 * self._usual_lateness_ns
        return (is_forecast or is_late) and time_ns >= self._first_holding_ns(now_ns)

    @property
    def _has_caught_up(self) -> bool:
        """Whether logic has applied the newest entry for timers, and that entry was written for the
        present backlog. Only then does `outlook` show the effect of firing them."""
        if self.phase is not Phase.WAITING and self.phase is not Phase.OVERTAKING:
            return False
        applied_index = self.proposer.feed.applied_index
        return self._backlog_first_index <= self.time_entries.newest <= applied_index

    def _first_holding_ns(self, now_ns: int) -> int:
        """Return when the first timer that holds requests is due, in log time. `outlook.wait_ns` is
        the option `wait_for_timers_s`, and the table at the top of this file has the rules."""
        wait_ns, deadlines = self.outlook.wait_ns, self.outlook.deadlines
        if wait_ns == 0:
            return NEVER_NS
        if wait_ns != lib.WAIT_NOT_SET or self._is_starting(now_ns):
            return deadlines.ordered_ns
        return deadlines.holding_ns

    def _has_wait_run_out(self, now_ns: int) -> bool:
        wait_ns = self.outlook.wait_ns
        if wait_ns == lib.WAIT_NOT_SET or self._is_starting(now_ns):
            return False
        return now_ns >= self._backlog_began_ns + wait_ns

    def _is_starting(self, now_ns: int) -> bool:
        return now_ns < self._start_until_ns

    # The entry ahead

    def go_ahead_of(self, split: IngressSplit, now_ns: int) -> bool:
        """Propose an entry ahead of the requests in `split`, if they need one. Returns whether it
        did. The caller has checked that there is room for an entry.

        `split` has the requests that the leader has just taken: `count` commands, and `queries`.
        The entry normally fires the timers that are due. While other requests wait for a backlog,
        it only keeps the commands that pass from advancing the stopped session clock.
        """
        if self.admission.waits_for_timers:
            return bool(split.count) and self.time_entries.stop_session_clock(now_ns)
        if not self.outlook.has_timers or not self.proposer.is_open():
            return False
        if not self.proposer.floor.is_reached:  # The requests are being refused.
            return False
        if self.time_entries.waits_for_memory:
            return False
        time_ns = self.proposer.time_ns(now_ns)
        if time_ns < self.outlook.deadlines.due_ns:
            return False
        # Any command needs the entry, as on the fast path (`would_overtake_timer`). Only queries
        # are examined one by one.
        queries = split.queries
        if not (split.count or lib.any_request_follows_timers(self.outlook, queries, len(queries))):
            return False
        is_held = self.phase is not Phase.OVERTAKING and time_ns >= self._first_holding_ns(now_ns)
        self.time_entries.propose_ahead(now_ns, must_fire_all=is_held)
        return True

    # Reports

    def publish(self, now_ns: int) -> None:
        """Tell operators of late timers, in the counters and in the output."""
        late_ns = 0
        is_known = self.phase is not Phase.LEARNING and self.proposer.lifecycle.leader
        if self.outlook.has_timers and is_known:
            late_ns = max(0, self.proposer.time_ns(now_ns) - self.outlook.deadlines.due_ns)
        counters = self.counters.counters
        counters["timers_late_ms"].set(late_ns // NS_PER_MS)
        counters["waiting_for_timers"].set(self.admission.waits_for_timers)
        counters["timer_wait_expired"].set(self.phase is Phase.OVERTAKING)
        # In this phase the timers cannot run at all, so the warning's advice to make them cheaper
        # would not help. Report no lateness.
        if self.phase is Phase.IDLE:
            late_ns = 0
        is_waiting = self.phase is Phase.WAITING
        self._reports.follow_wait(self._backlog_began_ns if is_waiting else None, late_ns, now_ns)
        self._reports.follow_lateness(late_ns, now_ns, requests_wait=is_waiting)
