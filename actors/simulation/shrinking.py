"""Shrinks a failing history: removes steps, then simplifies the remaining ones, until neither
helps."""

from collections.abc import Callable, Iterator
from itertools import combinations

from attrs import define, evolve

from .generation import Generator
from .steps import Advance, Ask, Finish, FireTimers, History, Outage, Pause, ReturnPost, Step
from .values import PAUSES_S

PAIRS_STEPS_MAX = 12
"""The longest history in which every pair of steps is tried for removal. Pairs are tried since one
step may undo the other."""


def shrink(history: History, fails: Callable[[History], bool], generator: Generator) -> History:
    """Return a history that still fails, and has no step that could be removed or simplified.

    Each history for which `fails` is true is the best one so far, so a caller that runs out of time
    can keep that history, and raise an exception from `fails` to stop.
    """
    shrinker = _Shrinker(list(history), fails, generator)
    shrinker.adopt(generator.with_current_ids(history, skips_refused=True))
    before = None
    while shrinker.history is not before:
        before = shrinker.history
        shrinker.remove_runs()
        shrinker.join_pauses()
        shrinker.postpone_outages()
        # The slower passes run only once the history has stopped getting shorter.
        if shrinker.history is before:
            shrinker.simplify()
        if shrinker.history is before:
            shrinker.remove_a_pair()
    return shrinker.history


@define
class _Shrinker:
    """The passes that shrink one history. After a success, a pass continues instead of starting
    over, since the changes that it has tried in vain would mostly be in vain again."""

    history: History
    fails: Callable[[History], bool]
    generator: Generator

    def adopt(self, candidate: History) -> bool:
        """Continue with the candidate if it fails, as it is or with the ids that it now produces."""
        if not self.fails(candidate):
            current = self.generator.with_current_ids(candidate)
            # If no id has changed, `current` is the candidate or a prefix of it. The candidate has
            # just run without failing, so `current` need not be tried.
            if current == candidate[: len(current)] or not self.fails(current):
                return False
            candidate = current
        self.history = candidate
        return True

    def remove_runs(self) -> None:
        """Try to remove ever shorter stretches of steps. Later stretches are tried first, since
        they may need the earlier ones."""
        size = len(self.history)
        while size := min(size, len(self.history)) // 2:
            for start in reversed(range(0, len(self.history), size)):
                self._replace(start, size)

    def remove_a_pair(self) -> None:
        if len(self.history) <= PAIRS_STEPS_MAX:
            for pair in combinations(range(len(self.history)), 2):
                if self.adopt([step for at, step in enumerate(self.history) if at not in pair]):
                    return

    def join_pauses(self) -> None:
        """Try to replace two adjacent pauses by one of their total length, of either kind."""
        for at in reversed(range(len(self.history))):
            pauses = [step for step in self.history[at : at + 2] if isinstance(step, Pause)]
            if len(pauses) == 2:
                seconds = sum(pause.seconds for pause in pauses)
                for joined in dict.fromkeys(evolve(pause, seconds=seconds) for pause in pauses):
                    if self._replace(at, 2, joined):
                        break

    def postpone_outages(self) -> None:
        """Move each outage behind the command that follows it, if the history still fails.
        Otherwise the test would wrongly suggest that the command has to overtake overdue timers."""
        for at in range(len(self.history) - 1):
            match self.history[at : at + 2]:
                case [Outage() as outage, Ask() as ask]:
                    self._replace(at, 2, ask, outage)
                case _:
                    pass

    def simplify(self) -> None:
        """Replace each step by simpler ones, until none of those fails."""
        at = 0
        while at < len(self.history):
            simpler = _simpler(self.history[at], self.generator)
            if not any(self._replace(at, 1, step) for step in simpler):
                at += 1

    def _replace(self, start: int, count: int, *steps: Step) -> bool:
        """Try the history with `count` steps from `start` replaced by `steps`. Return whether it
        still fails, and so was adopted."""
        # `adopt` may have cut the history short, if it fails sooner with its current ids.
        if start >= len(self.history):
            return False
        return self.adopt([*self.history[:start], *steps, *self.history[start + count :]])


def _simpler(step: Step, generator: Generator) -> Iterator[Step]:
    """Yield simpler steps that could replace this one."""
    # Try an ordinary pause first, so that the test has an outage only if it needs one.
    if isinstance(step, Outage):
        yield Advance(step.seconds)
        if step.backlog:
            yield Outage(step.seconds)
        yield from (evolve(step, seconds=seconds) for seconds in _rounder(step.seconds))
    if isinstance(step, Advance):
        yield from (Advance(seconds) for seconds in PAUSES_S if seconds < step.seconds)
    if isinstance(step, FireTimers) and step.count is not None:
        yield FireTimers()
    if isinstance(step, Finish | ReturnPost) and step.number:
        yield evolve(step, number=0)
    if isinstance(step, Ask) and step.caller != generator.callers[0]:
        yield evolve(step, caller=generator.callers[0])
    if isinstance(step, Ask | Finish):
        yield from (
            evolve(step, message=message) for message in generator.values.simpler(step.message)
        )


def _rounder(seconds: float) -> list[float]:
    """Return the durations that are easier to read than this one, the easiest first. A duration is
    easier if it is whole in a larger unit, or else if it is shorter."""
    units_s = [*filter(None, PAUSES_S)]

    def effort(length_s: float) -> tuple[int, float]:
        return sum(length_s % unit_s != 0 for unit_s in units_s), length_s

    lengths_s = {
        unit_s * count
        for unit_s in units_s
        for count in (1, 2, 3, seconds // unit_s, seconds // unit_s + 1)
    }
    rounder = (candidate_s for candidate_s in lengths_s if 0 < candidate_s <= 2 * seconds)
    return sorted(
        (candidate_s for candidate_s in rounder if effort(candidate_s) < effort(seconds)),
        key=effort,
    )
