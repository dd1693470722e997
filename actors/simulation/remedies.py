"""Advice for the author of an App whose simulation fails only after an outage.

The failing history has been shrunk, so each kind of lateness that is left in it is probably a
cause. A *backlog* is the timers that the outage has left overdue.
"""

from . import steps
from .steps import Ask, BoundedScenario, Finish, History, Outage, ReturnPost, Setup, Step, Upgrade

LATE_TIMERS = (
    "After the outage, timers fire late. In a timer, `context.now` is then the end of the outage. "
    "Use `context.due` for the time that the timer stands for, and set the next one with "
    "`at=context.due + step`. A schedule makes up every missed run, unless it has `catch_up=False`."
)
OVERTAKING = (
    "A request or an effect's result ran before overdue ticks, or before other timers because of "
    "`wait_for_timers_s=0`. Compare `context.now` with the deadline in its handler, or make it wait "
    "for ticks that catch up with `App(wait_for_timers_s=60)`."
)
LASTING_JOBS = (
    "A job may still run when later timers fire. Pass its command whatever a visit needs, such "
    "as the day from `context.due`, instead of reading `context.now` or a field that timers change."
)
RELEASE = (
    "The release took effect before timers that were overdue, so the new code ran the old deadlines. "
    "Let the timer's method handle those, such as by comparing `context.due` with the date from "
    "which a change applies."
)


def remedies_for(history: History, setup: Setup) -> list[str]:
    """Return the advice for a failing history, the most specific first. The list is empty unless
    the history has an outage."""
    if not any(isinstance(step, Outage) for step in history):
        return []
    remedies: dict[str, None] = {}

    def observe(step: Step, scenario: BoundedScenario) -> None:
        if not scenario.has_backlog:
            return
        if isinstance(step, Ask | Finish | ReturnPost) and not scenario.waits_for_timers:
            remedies[OVERTAKING] = None
        elif isinstance(step, Upgrade):
            remedies[RELEASE] = None

    scenario, _ = steps.replay(history, setup, observe)
    if not remedies:
        remedies[LATE_TIMERS] = None
    if scenario.jobs:
        remedies[LASTING_JOBS] = None
    return list(remedies)
