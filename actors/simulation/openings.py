"""Collects the steps at which an outage may matter, as a simulation's random histories come across
them.

An *opening* is a step that has succeeded while timers were pending: a request that may have a
deadline, or a pause in which they fired. Late histories (lateness.py) repeat it after an outage.
For that, each opening keeps some *ways*: the steps of a history that led to it (landmarks.py).
"""

from collections.abc import Hashable
from random import Random

from attrs import Factory, define

from .landmarks import way_to
from .run import Run
from .steps import Address, Ask, Step, name_of

WAYS_MAX = 6
"""How many ways an opening keeps. The oldest gives way to a new one."""


@define(eq=False)
class _Opening:
    ways: list[list[Step]] = Factory(list[list[Step]])
    """The ways that end with this step. They differ in their values, such as how close they are to
    a limit."""
    sightings: int = 0
    """How often a random history has taken this step."""
    tries: int = 0
    """How often a late history has been based on this step."""


class Openings:
    """The openings of one simulation."""

    def __init__(self) -> None:
        self._by_step: dict[Hashable, dict[Hashable, _Opening]] = {}
        """The openings, by the names of the step and of its actors' timers, and then by the lines
        that the step ran."""

    def __bool__(self) -> bool:
        return bool(self._by_step)

    def note(self, run: Run) -> None:
        """Keep the way to the run's last step, if that is an opening."""
        state = run.scenario.machine.state
        if run.is_refused() or not (state.timers.by_id or state.jobs.running or run.touched):
            return
        step = run.history[-1]
        # Collect the timers and effects that the step's actors had before the step.
        actors_before = (
            run.former[address] if address in run.touched else run.described(*address)
            for address in run.read
        )
        pending_names = {name for actor in actors_before for name in actor.pending}
        schedulers = _schedulers(run)
        if not (pending_names or schedulers or state.jobs.running):
            return
        by_path = self._by_step.setdefault((name_of(step), frozenset(pending_names)), {})
        variant = frozenset(run.lines.path), bool(schedulers), bool(state.jobs.running)
        opening = by_path.setdefault(variant, _Opening())
        opening.sightings += 1
        # Finding a way is slow, so do it only at the sightings whose count is a power of two.
        if opening.sightings.bit_count() == 1:
            way = way_to(run, also=schedulers)
            if isinstance(step, Ask) and not (run.changes and run.changes[-1].step is step):
                way.append(step)  # `way_to` lists only changes, so a query is missing from it.
            opening.ways = [*opening.ways[-(WAYS_MAX - 1) :], way]

    def choose(self, rng: Random) -> list[Step]:
        """Choose an opening that has seldom been tried, and return one of its ways, preferably a
        short one."""
        groups = [list(by_path.values()) for by_path in self._by_step.values()]
        tries = [sum(opening.tries for opening in group) for group in groups]
        (group,) = rng.choices(groups, [1 / (1 + count) ** 3 for count in tries])
        (opening,) = rng.choices(group, [1 / (1 + member.tries) ** 3 for member in group])
        opening.tries += 1
        return min(rng.choices(opening.ways, k=2), key=len)


def _schedulers(run: Run) -> list[Address]:
    """Return one actor for each method that runs on a schedule. A schedule may start jobs that
    visit any other actor, so it belongs in the way even if the step has not read its actor."""
    timers = run.scenario.machine.state.timers
    owners = {timers.by_id[id].message_id: timers.by_id[id].owner for id in timers.schedules}
    return [run.address_of(*owner) for owner in owners.values()]
