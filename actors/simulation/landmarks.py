"""Keeps the shortest way to everything that a simulation has reached.

A *landmark* is one of these: a step that has succeeded, a line of the App, a path through a
handler, a fact about an actor or a kind of state (survey.py), or two steps in a row on one actor.
The *way* to a landmark is the history that reached it, without the steps that the landmark does not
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
"""Each sort of landmark, and its weight when the next history's beginning is chosen."""
RARE_HISTORIES_MAX = 2
"""A landmark is rare until more than this many histories have reached it."""
UPGRADE = name_of(Upgrade())
DEPTH = 1.5
"""The exponent of a way's depth in its weight. With a larger one, more histories begin with a long
set-up."""
SHALLOW_STEPS_MAX = 3
"""A way with at most this many steps is not queued as a discovery, since chance will soon find it
again."""


@define(eq=False)
class Landmark:
    """The shortest known way to one landmark."""

    steps: list[Step]
    names: set[str]
    """The names of the steps."""
    kinds: list[Kind]
    """The kinds of state of the actors that the last step has touched, or else read."""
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
        """Note the landmarks of the run's last step, each given as its sort and its key. Return the
        sorts of the landmarks that no history has reached before."""
        new_sorts: set[str] = set()
        new_lines: set[Line] = set()
        way: list[Step] = []
        names: set[str] = set()
        for sort, key in reached:
            landmark = self._by_sort[sort].get(key)
            if landmark is not None and self._history in landmark.histories:
                continue
            if not way:  # Find the way only once, and only if it is needed.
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
        """Choose the way to a rare landmark, with fewer steps than `steps_max`. It includes an
        upgrade exactly if `upgrades` is true. Return [] if no way fits."""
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
        """Return the way to each step that has succeeded, except the ways that include an
        upgrade."""
        successes = self._by_sort["success"].values()
        return [landmark.steps for landmark in successes if UPGRADE not in landmark.names]

    def _weight(self, landmark: Landmark, steps_max: int) -> float:
        """Weigh a landmark as the beginning of a history. The best is rare, needs a long set-up,
        has a way without extra steps, and leaves its actors with somewhere to go."""
        length = len(landmark.steps)
        room = steps_max - length  # The steps that a history could take after this way.
        rarity = 1 / (len(landmark.histories) * (1 + landmark.starts))
        # A step's depth is the length of the shortest set-up with which it has succeeded.
        depth = max(self._depths.get(name, 1) for name in landmark.names)
        # If a way is longer than its deepest step needs, most of the extra steps are there by
        # chance.
        directness = 1 / (4 + max(0, length - depth)) ** 2.5
        prospect = self._prospects.best(landmark.kinds) ** 0.5
        return room * rarity * depth**DEPTH * directness * prospect


def way_to(run: Run, also: Iterable[Address] = ()) -> list[Step]:
    """Return the steps that the run's last change depends on, followed by that change.

    A step is needed if it has written an actor that a later needed step has read, or one of the
    actors in `also`. Pauses always stay, since any handler may read the time, and adjacent pauses
    are joined.
    """
    needed = {*run.read, *also}
    way: list[Step] = []
    for change in reversed(run.changes):
        step = change.step
        # `way` is built backward. It is empty only for the last change, which is always needed.
        is_needed = not way or any(address in needed for address in change.written)
        if is_needed:
            needed.update(change.read)
        if isinstance(step, Advance) and way and isinstance(later := way[-1], Advance):
            way[-1] = evolve(step, seconds=step.seconds + later.seconds, ids=step.ids + later.ids)
        elif is_needed or isinstance(step, Pause | FireTimers | Upgrade | Call):
            way.append(step)
    return way[::-1]
