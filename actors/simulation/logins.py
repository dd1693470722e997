"""Looks for a caller who may send a command that a simulation has so far seen refused to everyone.

A role is given early in a history, and often only once: whoever signs up first appoints the others.
Later histories begin with a *way*, which is a part of an earlier history (landmarks.py). They
inherit the step that gave the wrong role, so chance seldom corrects it.

The search here repeats the way to the refusal, with other values in each field that may hold a
role. It then sends the command as everyone whom the state or the code names. These trials draw no
random numbers, so they affect the other histories only if one of them gets further into the
handler.
"""

from collections.abc import Callable, Iterator
from itertools import islice

from attrs import define, evolve

from .app_code import Code
from .guidance import FORBIDDEN, Guide, lines_before_refusal
from .landmarks import way_to
from .renaming import Renaming
from .run import Run, is_key
from .steps import CALLERS, Ask, PauseTooBusy, Step
from .values import Values

SEARCH_AT_REFUSALS = (16, 48, 144)
"""A search starts when a command has been refused this often. Chance gets past most checks before
the first count. The later searches know more set-ups to try."""
SET_UPS_MAX = 40
CALLERS_MAX = 12
"""SET_UPS_MAX and CALLERS_MAX keep a search to the time of a few dozen histories."""


@define
class _Refusal:
    """The attempt at a command that has got furthest, and the shortest way to it."""

    attempt: Ask
    lines_count: int
    """How many lines the attempt ran before it was refused, or FORBIDDEN (-1) if a guard refused
    it."""
    way: list[Step]
    count: int = 0
    """How many attempts have been refused since one first got this far."""


class Logins:
    """The searches for callers in one simulation."""

    def __init__(
        self, new_run: Callable[[bool], Run], guide: Guide, values: Values, code: Code
    ) -> None:
        """`new_run` takes whether the run begins with the previous version."""
        self._new_run = new_run
        self._guide = guide
        self._values = values
        self._code = code
        self._refusals: dict[type, _Refusal] = {}
        self._due: dict[type, Code] = {}
        """The commands for which a search is due, each with the code of its handler and guard."""

    def note(self, run: Run) -> None:
        """Count the run's last step, if it may have been refused because of its caller."""
        step = run.history[-1]
        if not isinstance(step, Ask) or not run.is_refused():
            return
        if run.scenario.apps != [run.setup.app]:  # The search never runs the previous version.
            return
        cls: type = step.message.__class__
        lines_count = lines_before_refusal(run)
        if lines_count == 0 or not self._is_untested(cls):
            return
        best = self._refusals.get(cls)
        if best is None or lines_count > best.lines_count:
            best = self._refusals[cls] = _Refusal(step, lines_count, way_to(run))
        elif lines_count == best.lines_count and len(way := way_to(run)) < len(best.way):
            best.attempt, best.way = step, way
        best.count += 1
        code = self._code.of_route(run.setup.route_of(step))
        depends_on_caller = best.lines_count == FORBIDDEN or "caller" in code.names
        if depends_on_caller and best.count in SEARCH_AT_REFUSALS:
            self._due[cls] = code

    def search(self) -> list[Step]:
        """Return a way on which an always-refused command gets further than before, or [] if none
        is found."""
        while self._due:
            cls, code = self._due.popitem()
            if not self._is_untested(cls):
                continue
            refusal = self._refusals[cls]
            for set_up in islice(self._set_ups(refusal.way, code), SET_UPS_MAX):
                if way := self._try_callers(set_up, refusal, code):
                    return way
        return []

    def _is_untested(self, cls: type) -> bool:
        """Return whether a client may send this command, and it has never succeeded."""
        return cls in self._guide.outcomes and not self._guide.outcomes[cls].successes

    def _set_ups(self, way: list[Step], code: Code) -> Iterator[list[Step]]:
        """Yield the set-ups to try: the way alone, and the way after the set-up of each class that
        the command's code names. Each comes with its variants for other roles."""
        yield from self._with_other_roles(way, code)
        for other in sorted(self._guide.landmarks.ways_to_successes(), key=len):
            if self._guide.sets_up_one_of(other, code.names):
                yield from ([*varied, *way] for varied in self._with_other_roles(other, code))

    def _with_other_roles(self, way: list[Step], code: Code) -> Iterator[list[Step]]:
        """Yield the way itself, and then copies in which one field that may hold a role has another
        value."""
        yield way
        for at, step in enumerate(way):
            if isinstance(step, Ask) and self._guide.sets_up_one_of([step], code.names):
                for message in self._values.other_choices(step.message, code.constants[str]):
                    yield [*way[:at], evolve(step, message=message), *way[at + 1 :]]

    def _try_callers(self, set_up: list[Step], refusal: _Refusal, code: Code) -> list[Step]:
        """Take a set-up, and send the refused command as one caller after another. Return the steps
        of the first attempt that gets further than before, or []."""
        run = self._new_run(False)
        renaming = Renaming(run, self._values)
        try:
            for step in set_up:
                run.take(renaming.apply(step), is_checked=False, is_traced=False)
                renaming.learn(step, run.history[-1])
            attempt = renaming.apply(refusal.attempt)
            for caller in self._callers(run, code):
                run.take(evolve(attempt, caller=caller), is_checked=False)
                # `max` turns FORBIDDEN into 0, so that a refused attempt counts only if it has run
                # a line.
                if not run.is_refused() or lines_before_refusal(run) > max(refusal.lines_count, 0):
                    return [*run.history[: len(set_up)], run.history[-1]]
        except PauseTooBusy:
            return []
        except Exception:  # noqa: BLE001 - the history that follows this way will report it
            return run.history
        return []

    def _callers(self, run: Run, code: Code) -> list[str]:
        """Return the callers to try: the user's list if there is one, or else the strings in the
        state and in the code."""
        if self._values.callers is not CALLERS:
            return list(self._values.callers)
        names: list[str] = []
        # The classes that the code names come first. An actor's `roles` has each scalar in it.
        for name in sorted(run.actors, key=lambda name: name not in code.names):
            for key, actor in run.actors[name].items():
                names += [str(key), *(held for held in actor.roles if type(held) is str)]
        distinct = dict.fromkeys((*names, *code.constants[str]))
        return [name for name in distinct if is_key(name) and name.isprintable()][:CALLERS_MAX]
