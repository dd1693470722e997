"""Removes unneeded steps from a *way*: the steps with which a simulated history has reached new
code (landmarks.py).

Every later history that begins with this way would repeat the unneeded steps, and pass them on to
the ways that it finds. Unlike shrinking.py, this makes one pass and checks no invariants, since it
runs many times.
"""

from collections import Counter
from collections.abc import Callable

from attrs import evolve

from .app_code import Line
from .renaming import Renaming
from .run import Run
from .steps import Advance, Finish, PauseTooBusy, Step, Upgrade, name_of
from .values import Values

LENGTH_MAX = 40
"""The longest way from which single steps are removed, since each trial repeats the whole way. From
a longer way, only all steps of one name are removed together."""


class Shortener:
    """Shortens the ways of one simulation."""

    def __init__(self, new_run: Callable[[bool], Run], values: Values) -> None:
        """`new_run` takes whether the run begins with the previous version."""
        self._new_run = new_run
        self._values = values
        self._needed = set[tuple[str, str]]()
        """The known dependencies. Each pair has the name of a step that was removed, and the name
        of a later step that then failed."""

    def shorten(self, way: list[Step], goal: set[Line]) -> list[Step]:
        """Return a part of the way whose last step still succeeds and runs the lines in `goal`."""
        # First try to remove all steps of each frequent name at once, and then single steps.
        for name, count in Counter(map(name_of, way[:-1])).items():
            if count > 2:
                others = [step for step in way[:-1] if name_of(step) != name]
                way = self._taken([*others, way[-1]], goal) or way
        if len(way) > LENGTH_MAX:
            return way
        for at in reversed(range(len(way) - 1)):
            if not self._is_needed(way, at):
                way = self._without(way, at, goal) or way
        return way

    def _is_needed(self, way: list[Step], at: int) -> bool:
        """Return whether the step at this position is known to be needed, so that no trial is spent
        on it."""
        names = [name_of(step) for step in way]
        if isinstance(way[at], Upgrade):
            return True
        is_only_one = names.count(names[at]) == 1
        return is_only_one and any((names[at], later) in self._needed for later in names[at + 1 :])

    def _without(self, way: list[Step], at: int, goal: set[Line]) -> list[Step] | None:
        """Return the way without the step at this position, or None if it then misses the goal."""
        removed = way[at]
        rest = way[:at] + way[at + 1 :]
        shorter = self._taken(rest, goal, name_of(removed))
        if shorter is None and isinstance(removed, Advance):
            for position in range(at, len(rest)):
                # The removed step was a pause. Try again with its time added to the next pause.
                if isinstance(pause := rest[position], Advance):
                    rest[position] = evolve(pause, seconds=pause.seconds + removed.seconds)
                    return self._taken(rest, goal)
        return shorter

    def _taken(self, way: list[Step], goal: set[Line], removed: str = "") -> list[Step] | None:
        """Run the steps of a way from the start. Return the steps as they ran, or None if they
        miss the goal. Without a removed step, the app may hand out other ids, such as order
        numbers, and the returned steps use those (renaming.py).

        `removed` is the name of the step that this trial leaves out."""
        run = self._new_run(Upgrade() in way)
        renaming = Renaming(run, self._values)
        for count, step in enumerate(way, 1):
            try:
                run.take(renaming.apply(step), is_checked=False, is_traced=count == len(way))
            except PauseTooBusy:
                return None
            except Exception:  # noqa: BLE001 - the history that follows this way will report it
                return way
            renaming.learn(step, run.history[-1])
            # A `Finish` step gives a pending effect its result. If the step has reached no actor
            # (`touched`), then that effect was not pending in this trial.
            missed_its_effect = isinstance(step, Finish) and not run.touched
            if missed_its_effect or run.scenario.refusal is not None:
                self._needed.add((removed, name_of(step)))
                return None
        if goal <= run.lines.path:
            return run.history
        return None
