"""Gives workers time to report after an outage, before their silence counts against an effect.

No result or renewal arrives during an outage, and overdue timers fire before the reports that were
waiting. So the timer of an effect whose result may be on the way is put off until a *grace period*
has passed. That period begins with an election, or with such a timer that fires late, which shows a
stall.

A worker that runs an effect holds a *lease* on it, which ends when the effect's timer fires. If
every late timer were put off, a cluster that is always late would never end the lease of a dead
worker. So a timer that was already put off to the end of the latest grace period fires, however
late it is then.
"""

from ...app import App
from ...effect import has_heartbeats
from ...limits import SECOND_NS
from ...machine_state.state import State
from ...protocol.rules import Rules

GRACE_NS = 5 * SECOND_NS
"""The grace period. It is long enough for a worker to connect again, and short enough to delay a
dead worker's effects only a little."""
STALL_NS = SECOND_NS // 4
"""A timer that fires this late shows that the cluster has stalled, and workers may be waiting."""


def note_election(app: App, state: State, time_ns: int, rules: Rules) -> None:
    """Begin a grace period, if an effect may need it."""
    if rules.leases_outlast_outages:
        is_needed = bool(state.timers.effects.by_key)
    else:
        is_needed = rules.leases_renewed and has_heartbeats(app.messages)
    if is_needed:
        state.resumed_ns = time_ns


def put_off(state: State, deadline_ns: int, grace_ns: int, *, allows_backlog: bool) -> int | None:
    """Return the new deadline of a timer that is due, or None if it has to fire.

    With `allows_backlog`, a timer that was due within the grace period, but whose turn comes only
    after it, gets a grace period of its own. Workers may have had no chance yet, as during a long
    replay.
    """
    now_ns = state.time_ns
    end_ns = state.resumed_ns + grace_ns
    is_late = now_ns - deadline_ns > STALL_NS
    # A timer that fell due after the latest grace period is late: a new stall, so a new period.
    if is_late and deadline_ns > end_ns:
        state.resumed_ns = now_ns
        return now_ns + grace_ns
    # The grace period is still running.
    if now_ns < end_ns:
        return end_ns
    if is_late and deadline_ns < end_ns and allows_backlog:
        return now_ns + grace_ns
    # The timer fires. That includes a late one with `deadline_ns == end_ns`, which both tests of
    # lateness above leave out: it has had its grace period.
    return None
