"""Steers histories toward the parts of an App that they have not reached yet.

A history that runs a new line of the App's code is kept up to that step, and later histories
continue from it. Commands that have never succeeded, or have just reached new code, are sent more
often. One that is refused again and again also gets the constants of its handler as arguments; others
do not, since a limit such as 10**12 could keep a handler busy.
"""

from collections import Counter
from random import Random
from typing import Any

from attrs import define, field

from ..app import App
from ..protocol.slot_layout import Status
from ..schema.routes import Route
from .app_code import Lines, constants_of
from .run import Run
from .steps import Ask, Step, Upgrade

BEGINNINGS_MAX = 256
REASONS_MAX = 100
FAVORED_HISTORIES = 10
"""For this many histories after it has reached new code, a command is favored."""
HARD_REFUSALS = 20
QUIET_HISTORIES = 50
QUIET_WATCHED = 0.25
"""Watching lines more than halves the speed. So after QUIET_HISTORIES without new code, only this
share of the histories is watched."""
CONTINUED = 0.5
"""The share of histories that continue from an earlier one."""


@define(eq=False)
class Beginning:
    """The steps that have led to new code."""

    steps: list[Step]
    uses: int = 0


@define(eq=False)
class Guide:
    """What the histories of one simulation have reached so far."""

    app: App
    lines: Lines = field(init=False)
    constants: dict[type, dict[type, list[Any]]] = field(
        factory=dict[type, dict[type, list[Any]]], init=False
    )
    """For each command that has proved hard to get accepted: the constants of its handler."""
    _unproven: dict[type, Counter[str]] = field(init=False)
    """The commands and queries that have not succeeded yet, and why they were refused."""
    _favored_until: dict[type, int] = field(factory=dict[type, int], init=False)
    _beginnings: list[Beginning] = field(factory=list[Beginning], init=False)
    _histories: int = field(default=0, init=False)
    _effective: list[Step] = field(factory=list[Step], init=False)
    """The steps of the current history that may have changed the state."""
    _reached: int = field(default=0, init=False)
    _discovered: int = field(default=0, init=False)
    """The last history that has reached new code."""

    def __attrs_post_init__(self) -> None:
        self.lines = Lines(self.app)
        routes = (*self.app.commands.values(), *self.app.queries.values())
        self._unproven = {
            route.message: Counter() for route in routes if comes_from_outside(self.app, route)
        }

    def begin(self, rng: Random, upgrades: bool, steps_max: int) -> list[Step]:
        """The first steps of the next history, which leave room for more; often there are none."""
        self._histories, self._effective = self._histories + 1, []
        candidates = [
            beginning
            for beginning in self._beginnings
            if (Upgrade() in beginning.steps) == upgrades and len(beginning.steps) < steps_max
        ]
        if not candidates or rng.random() >= CONTINUED:
            return []
        # The longer ones go deeper, and contain the shorter ones.
        weights = [len(beginning.steps) / (1 + beginning.uses) for beginning in candidates]
        (chosen,) = rng.choices(candidates, weights)
        chosen.uses += 1
        return chosen.steps

    def watches(self, rng: Random) -> bool:
        """Whether the next history should run under `lines`."""
        return self._histories - self._discovered < QUIET_HISTORIES or rng.random() < QUIET_WATCHED

    def favors(self, route: Route) -> bool:
        """Whether this history should send the command more often than others."""
        until = self._favored_until.get(route.message, 0)
        return route.message in self._unproven or self._histories <= until

    def record(self, run: Run) -> None:
        """Learn from the step that the run has just taken."""
        step, refusal = run.history[-1], run.scenario.refusal
        is_new, self._reached = len(self.lines.reached) > self._reached, len(self.lines.reached)
        if isinstance(step, Ask):
            message: type = step.message.__class__
            reasons = self._unproven.get(message)
            if refusal is None:
                self._unproven.pop(message, None)
            elif reasons is not None and (refusal in reasons or len(reasons) < REASONS_MAX):
                reasons[refusal] += 1
                if reasons.total() == HARD_REFUSALS:
                    self.constants[message] = constants_of(self.app.route_for(message))
            if is_new:
                self._favored_until[message] = self._histories + FAVORED_HISTORIES
            is_query = self.app.id_of(message) and self.app.is_query(message)
            if refusal is None and not is_query:
                self._effective.append(step)
        else:
            self._effective.append(step)
        if is_new:
            self._discovered = self._histories
        if is_new and self._effective and run.scenario.apps[-1] is self.app:
            self._beginnings.append(Beginning(list(self._effective)))
            del self._beginnings[:-BEGINNINGS_MAX]

    def never_succeeded(self) -> dict[str, str]:
        """The commands and queries that have never succeeded, and what happened instead."""
        return {
            message.__qualname__: _summary(reasons) for message, reasons in self._unproven.items()
        }


def _summary(reasons: Counter[str]) -> str:
    if not reasons:
        return "never sent"
    # Some callers are meant to be refused: what matters is what stopped the others.
    ranked = reasons.most_common()
    reason, count = min(ranked, key=lambda pair: pair[0].startswith(Status.FORBIDDEN.name))
    return f"refused {count:,} time{'s' * (count > 1)} with {reason}"


def comes_from_outside(app: App, route: Route) -> bool:
    """Whether a client or an import may send this message."""
    return not route.method.internal or route.message in app.imports
