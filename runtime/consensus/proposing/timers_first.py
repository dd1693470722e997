"""Keeps requests from overtaking the app's timers.

If a timer is due, an entry that fires timers goes just ahead of the requests. Both commit together, so a
command pays no further round trip. One entry may not be enough, and then there is a *backlog*. Requests
wait for it in admission's queue: for START_NS after a start or an election, and otherwise for the app's
`wait_for_timers_s`. After that, they take turns with the timers until the backlog is gone.

Guarantees: log time never stops, so no request is backdated. While requests wait, the session clock
does stop, so the wait ends no session and no presence. A leader that cannot write holds nothing.
`request_follows_timers` (runtime/replica/request_costs.h) says which requests wait, and
fast_path/leader_loop.c leaves them to Python while a timer is due.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from attrs import define, field

from ....shm import Counters
from ..._native import lib
from ...replica.config import NS_PER_MS, NS_PER_S
from ..admission.admission import Admission
from ..admission.ingress_split import IngressSplit
from .proposer import Proposer
from .term import Term
from .time_entries import TimeEntries

if TYPE_CHECKING:
    from ..._native import CData

START_NS = 250 * NS_PER_MS
"""How long a new leader lets requests wait for a backlog, in any app."""
LATE_NS_MIN, LATE_NS_MAX = 10 * NS_PER_MS, 250 * NS_PER_MS
"""A late timer may stand for many missed runs, which no forecast counts. So it is taken for a backlog
once an entry's worth of timers would have fallen due at their recent rate, within these bounds."""


@define
class _Backlog:
    """One backlog, from the moment at which the leader has noticed it."""

    began_ns: int
    first_index: int
    """The entries from here on were written because of it."""
    has_outlasted_wait: bool = False


@define(eq=False)
class TimersFirst:
    """Whether a leader's requests need an entry ahead of them, or have to wait."""

    outlook: "CData"
    """The `struct timer_outlook` that logic writes."""
    proposer: Proposer
    term: Term
    time_entries: TimeEntries
    admission: Admission
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    backlog: _Backlog | None = field(default=None, init=False)
    _start_until_ns: int | None = field(default=None, init=False)
    """When the wait of a new leader ends; None until logic has applied the earlier terms."""
    _term: int = field(default=0, init=False)
    _usual_lateness_ns: int = field(default=0, init=False)
    """How late timers look only because commits are slow."""

    # Waiting for a backlog

    def poll(self, now_ns: int) -> None:
        """Decide whether requests wait. Call it before taking any, and often while they do."""
        lifecycle, term = self.proposer.lifecycle, self.proposer.raft.term
        if term != self._term:
            self._term, self._start_until_ns, self.backlog = term, None, None
        can_write = lifecycle.leader and self.proposer.compaction.refusal is None
        can_write = can_write and self.proposer.floor.is_reached
        if not (can_write and self.outlook.has_timers):
            self.backlog = None
            self.admission.waits_for_timers = False
        elif self._start_until_ns is None and not self._knows_timers:
            self.admission.waits_for_timers = True
        else:
            self._start_until_ns = self._start_until_ns or now_ns + START_NS
            self._watch_backlog(now_ns)
            self.admission.waits_for_timers = self._must_wait(now_ns)
        self.time_entries.follow_wait()

    @property
    def _knows_timers(self) -> bool:
        """Whether logic has applied all that earlier leaders have written."""
        serve_from = self.term.serve_from or 0
        return self.proposer.lifecycle.serving and self.proposer.feed.applied_index >= serve_from

    def _watch_backlog(self, now_ns: int) -> None:
        time_ns = self.proposer.time_ns(now_ns)
        late_ns = time_ns - self.outlook.due_ns
        is_full = time_ns >= self.outlook.backlog_ns
        if self.backlog is not None and not is_full and self._has_caught_up(self.backlog):
            self._usual_lateness_ns = max(0, late_ns)
        fill_ns = min(max(self.outlook.fill_ns or LATE_NS_MAX, LATE_NS_MIN), LATE_NS_MAX)
        is_late = late_ns > fill_ns + 2 * self._usual_lateness_ns
        if is_full or is_late:
            self.backlog = self.backlog or _Backlog(now_ns, self.proposer.raft.log.last + 1)
            return
        if self._has_run_out:
            self.report({"notice": "The timers have caught up, and requests follow them again."})
        self.backlog = None

    def _has_caught_up(self, backlog: _Backlog) -> bool:
        """Whether logic's outlook is that after the newest entry for timers, and that entry is
        younger than the backlog."""
        return backlog.first_index <= self.time_entries.newest <= self.proposer.feed.applied_index

    def _must_wait(self, now_ns: int) -> bool:
        backlog, wait_ns = self.backlog, self.outlook.wait_ns
        if backlog is None or backlog.has_outlasted_wait:
            return False
        if self._is_starting(now_ns) or now_ns < backlog.began_ns + wait_ns:
            return True
        if wait_ns:
            backlog.has_outlasted_wait = True
            self.counters.counters["expired_timer_waits"].add()
            self.report({"warning": _outlasted_warning(wait_ns)})
        return False

    @property
    def _has_run_out(self) -> bool:
        """Whether the present backlog has outlasted the app's wait."""
        return self.backlog is not None and self.backlog.has_outlasted_wait

    def _is_starting(self, now_ns: int) -> bool:
        return now_ns < (self._start_until_ns or 0)

    # The entry ahead

    def go_ahead_of(self, split: IngressSplit, now_ns: int) -> bool:
        """Propose an entry for the timers that are due, if the requests need one. Returns whether
        it did. The caller has checked that there is room for an entry."""
        if self.admission.waits_for_timers:
            return bool(split.count) and self.time_entries.stop_session_clock(now_ns)
        if not self.outlook.has_timers or not self.proposer.is_open():
            return False
        if not self.proposer.floor.is_reached:  # The requests are being refused.
            return False
        if self.proposer.time_ns(now_ns) < self.outlook.due_ns:
            return False
        # The fast path does not tell commands apart either (`would_overtake_timer`).
        queries = split.queries
        if not (split.count or lib.any_request_follows_timers(self.outlook, queries, len(queries))):
            return False
        would_wait = bool(self.outlook.wait_ns) or self._is_starting(now_ns)
        self.time_entries.propose_ahead(now_ns, must_fire_all=would_wait and not self._has_run_out)
        return True

    # Reports

    def publish(self, now_ns: int) -> None:
        """Set the counters by which operators see late timers."""
        late_ns = 0
        if self.outlook.has_timers and self._start_until_ns and self.proposer.lifecycle.leader:
            late_ns = max(0, self.proposer.time_ns(now_ns) - self.outlook.due_ns)
        counters = self.counters.counters
        counters["timers_late_ms"].set(late_ns // NS_PER_MS)
        counters["waiting_for_timers"].set(self.admission.waits_for_timers)
        counters["timer_wait_expired"].set(self._has_run_out)


def _outlasted_warning(wait_ns: int) -> str:
    return (
        f"The timers are still late after {wait_ns / NS_PER_S:g} s (wait_for_timers_s), so requests "
        "now overtake them until they have caught up. `leftfold status` names the busiest timer "
        "method. Make it cheaper or rarer, or schedule it with catch_up=False."
    )
