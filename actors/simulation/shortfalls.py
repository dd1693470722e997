"""Counts what has cut a simulation short, so that a search that tested little passes only with a
warning."""

from collections import Counter

from ..machine_state.pending_effects import EFFECT
from .guidance import ENTRIES_PER_STEP
from .run import Run

ENDED_SHARE = 0.25
"""The author is warned if more than this share of the histories has ended early. A few do in any
search."""
BUDGET_SHARE = 0.5
"""The share of the budget that may go into timers before the author is told."""
TIMER_REMEDY = (
    "If runs of its schedule may be skipped, give it `catch_up=False`: `simulate` then skips those that "
    "change nothing. Otherwise use a fixture with shorter pauses, or a longer period in tests."
)


class Shortfalls:
    """The counts of what has cut the random histories of one search short."""

    def __init__(self) -> None:
        self._histories = 0
        self._steps = 0
        self._busy_pauses = 0
        self._failures_before_upgrade = 0
        self._timer_steps = Counter[str]()
        """The budget that each timer method's pauses have taken, in steps."""

    def note_history(self, run: Run, *, was_too_busy: bool) -> None:
        """Count a history that has ended. `was_too_busy` says that it ended at a pause in which too
        many timers fired."""
        scenario = run.scenario
        self._histories += 1
        if was_too_busy:
            self._busy_pauses += 1
        self._steps += len(run.history)
        # A history with many log entries costs more of the budget than it has steps (guidance.py).
        # That excess is blamed on the timer that has fired last.
        excess = len(scenario.log) // ENTRIES_PER_STEP - len(run.history)
        if excess > 0 and scenario.last_timer_id != EFFECT:
            route = scenario.app.timers.get(scenario.last_timer_id)
            self._timer_steps[route.method.name if route else "a former timer"] += excess

    def note_failure_before_upgrade(self) -> None:
        """Count a history that has met a bug of the previous version. The bug itself is not
        reported."""
        self._failures_before_upgrade += 1

    def warnings(self, *, has_budget: bool) -> list[str]:
        """Return the warnings for the author. `has_budget` says whether the default budget has
        ended the search."""
        found: list[str] = []
        histories = self._histories + self._failures_before_upgrade
        busiest = next((name for name, _ in self._timer_steps.most_common(1)), "a timer")
        timer_steps = self._timer_steps.total()
        if self._busy_pauses > ENDED_SHARE * histories:
            found.append(
                f"simulate ended {self._busy_pauses:,} of {histories:,} histories early, because "
                f"{busiest} fired too often in one pause. {TIMER_REMEDY}"
            )
        elif has_budget and timer_steps > BUDGET_SHARE * (timer_steps + self._steps):
            found.append(
                f"simulate stopped after {histories:,} histories, because timers such as {busiest} "
                f"used up most of its budget. {TIMER_REMEDY} Or ask for more with `histories=`."
            )
        if self._failures_before_upgrade > ENDED_SHARE * histories:
            found.append(
                f"simulate dropped {self._failures_before_upgrade:,} of {histories:,} histories, "
                "because `previous` failed before the upgrade. Simulate that App alone to see why."
            )
        return found
