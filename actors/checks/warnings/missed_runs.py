"""Warns of a schedule that makes up many runs at once, as it does after the cluster was down."""

from itertools import islice

from ...app import App
from ...clock.schedules import overdue_runs
from ...limits import SECOND_NS
from ...machine_state.state import State
from ...protocol.rules import Rules
from ..notices.app_warnings import warn, would_warn

MISSED_RUNS = "W502"
LATE_NS = 60 * SECOND_NS
"""An election or a restart delays runs by less than this."""
COUNTED_MAX = 100


def warn_of_missed_runs(app: App, state: State, timer_id: int, rules: Rules) -> None:
    """Warn if a schedule's next run is long overdue. Call this when one run has been taken, and its
    timer has moved on."""
    timer = state.timers.by_id[timer_id]
    if state.time_ns - timer.deadline_ns < LATE_NS:
        return
    route = app.timers.get(timer.message_id)
    if route is None or not would_warn(MISSED_RUNS, at=route.method.function):
        return
    runs = 1 + len([*islice(overdue_runs(state, timer, rules), COUNTED_MAX)])
    count = f"over {COUNTED_MAX}" if runs > COUNTED_MAX else runs
    warn(
        MISSED_RUNS,
        f"A schedule of {route.method.name} missed {count} runs, which are all made up at once",
        "If each run counts, have it use `context.due`, and not `context.now`. If one run is enough "
        "after an outage, schedule it with `catch_up=False`",
        at=route.method.function,
    )
