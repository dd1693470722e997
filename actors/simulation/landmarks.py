"""The shortest way to everything that a simulation has reached.

A landmark is a step that has succeeded, a line, a path through a handler, a fact, a kind of state or
an order of two steps on one actor. The way to it is a history without the steps that it does not
depend on. Most histories begin with the way to a rare landmark.
"""

from collections import deque
from collections.abc import Hashable, Iterable
from random import Random
from typing import Any

from attrs import define, evolve

from .app_code import Line
from .prospects import Prospects
from .run import Run
from .steps import Address, Advance, Call, FireTimers, Pause, Step, Upgrade, name_of
from .survey import Kind

SORTS = {"success": 2, "line": 2, "path": 2, "fact": 1, "kind": 1, "order": 1}
"""Each sort of landmark, and how often it is chosen."""
RARE_HISTORIES_MAX = 2
"""A landmark is rare until more histories have reached it."""
UPGRADE = name_of(Upgrade())
DEPTH = 1.5
"""With a larger exponent, more histories begin behind a long set-up."""
SHALLOW_STEPS_MAX = 3
"""Chance finds a way of so few steps again by itself."""


@define(eq=False)
class Landmark:
    """The shortest known way to something, and the kinds of the actors at its end."""

    steps: list[Step]
    names: set[str]
    """The names of the steps."""
    kinds: list[Kind]
    histories: set[int]
    """The numbers of the histories that have reached it."""
    starts: int = 0
    """How often this landmark has been chosen."""


class Landmarks:
    """The landmarks of one simulation."""

    def __init__(self, prospects: Prospects) -> None:
        self._prospects = prospects
        self._by_sort: dict[str, dict[Hashable, Landmark]] = {sort: {} for sort in SORTS}
        self._history = 0
        self._depths: dict[str, int] = {}
        """The length of the shortest way to each step's success, by the step's name."""
        self.discoveries = deque[tuple[list[Step], set[Line]]]()
        """The ways to new code that no history has followed yet, with the new lines."""
        self.last_rare_step = 0
        """The length of the current history when it last reached a rare landmark."""

    def __len__(self) -> int:
        return sum(map(len, self._by_sort.values()))

    def begin_history(self) -> None:
        """Count whatever is reached from now on for another history."""
        self._history += 1
        self.last_rare_step = 0

    def reach(self, run: Run, reached: Iterable[tuple[str, Any]]) -> set[str]:
        """Note the landmarks of the run's last step. Returns the sorts of the new ones."""
        new_sorts: set[str] = set()
        new_lines: set[Line] = set()
        way: list[Step] = []
        names: set[str] = set()
        for sort, key in reached:
            landmark = self._by_sort[sort].get(key)
            if landmark is not None and self._history in landmark.histories:
                continue
            if not way:
                way = way_to(run)
                names = set(map(name_of, way))
            if landmark is None:
                landmark = self._by_sort[sort][key] = Landmark(way, names, [], set())
                new_sorts.add(sort)
                if sort == "line":
                    new_lines.add(key)
            landmark.histories.add(self._history)
            if len(landmark.histories) <= RARE_HISTORIES_MAX:
                self.last_rare_step = len(run.history)
            if len(way) <= len(landmark.steps):
                landmark.steps = way
                landmark.names = names
                landmark.kinds = [
                    run.described(*address).kind for address in run.touched or run.read
                ]
                if sort == "success":
                    self._depths[key] = len(way)
        if run.touched and (new_lines or "success" in new_sorts) and len(way) > SHALLOW_STEPS_MAX:
            self.discoveries.append((way, new_lines))
        return new_sorts

    def choose(self, rng: Random, upgrades: bool, steps_max: int) -> list[Step]:
        """The way to a rare landmark, with fewer steps than `steps_max`. It may have none."""
        (sort,) = rng.choices(list(SORTS), list(SORTS.values()))
        candidates = [
            landmark
            for landmark in self._by_sort[sort].values()
            if 0 < len(landmark.steps) < steps_max and (UPGRADE in landmark.names) == upgrades
        ]
        if not candidates:
            return []
        weights = [self._weight(landmark, steps_max) for landmark in candidates]
        (chosen,) = rng.choices(candidates, weights)
        chosen.starts += 1
        return chosen.steps

    def ways_to_successes(self) -> list[list[Step]]:
        """The way to each step that has succeeded, unless it takes an upgrade."""
        successes = self._by_sort["success"].values()
        return [landmark.steps for landmark in successes if UPGRADE not in landmark.names]

    def _weight(self, landmark: Landmark, steps_max: int) -> float:
        length = len(landmark.steps)
        room = steps_max - length
        rarity = 1 / (len(landmark.histories) * (1 + landmark.starts))
        depth = max(self._depths.get(name, 1) for name in landmark.names)
        # If a way is longer than its deepest step needs, most of the extra steps are there by
        # chance.
        directness = 1 / (4 + max(0, length - depth)) ** 2.5
        prospect = self._prospects.best(landmark.kinds) ** 0.5
        return room * rarity * depth**DEPTH * directness * prospect


def way_to(run: Run, also: Iterable[Address] = ()) -> list[Step]:
    """The run's last change, and the earlier ones that have written what it read, directly or not.
    Pauses stay too, since any handler may read the time. The way `also` sets up these actors."""
    needed = {*run.read, *also}
    way: list[Step] = []
    for change in reversed(run.changes):
        step = change.step
        is_needed = not way or not needed.isdisjoint(change.written)
        if is_needed:
            needed.update(change.read)
        if isinstance(step, Advance) and way and isinstance(later := way[-1], Advance):
            way[-1] = evolve(step, seconds=step.seconds + later.seconds, ids=step.ids + later.ids)
        elif is_needed or isinstance(step, Pause | FireTimers | Upgrade | Call):
            way.append(step)
    return way[::-1]
