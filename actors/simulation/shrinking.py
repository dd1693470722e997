"""Shrinks a failing history: removes steps, then simplifies those that are left, until neither helps."""

from collections.abc import Callable, Iterator
from itertools import pairwise

from attrs import evolve

from .generation import Generator
from .steps import Advance, Ask, Finish, History, ReturnPost, Step
from .values import PAUSES_S

RUNS_MAX = 10_000
PAIRS_STEPS_MAX = 12
"""Up to this length, any two steps are removed together: one may undo the other."""


def shrink(history: History, fails: Callable[[History], bool], generator: Generator) -> History:
    """A history that still fails, and has no step that could be removed or simplified."""
    runs = 0
    if fails(accepted := generator.with_current_ids(history, skips_refused=True)):
        history = accepted
    while True:
        for candidate in _candidates(history, generator):
            runs += 1
            if runs > RUNS_MAX:
                return history
            if fails(candidate):
                history = candidate
                break
            current = generator.with_current_ids(candidate)
            if current != candidate[: len(current)] and fails(current):
                history = current
                break
        else:
            return history


def _candidates(history: History, generator: Generator) -> Iterator[History]:
    length = size = len(history)
    while size := size // 2:
        for start in range(0, length, size):
            yield [*history[:start], *history[start + size :]]
    if length <= PAIRS_STEPS_MAX:
        for second in range(length):
            for first in range(second):
                yield [step for at, step in enumerate(history) if at not in (first, second)]
    for at, (step, following) in enumerate(pairwise(history)):
        if isinstance(step, Advance) and isinstance(following, Advance):
            yield [*history[:at], Advance(step.seconds + following.seconds), *history[at + 2 :]]
    for at, step in enumerate(history):
        for simpler in _simpler(step, generator):
            yield [*history[:at], simpler, *history[at + 1 :]]


def _simpler(step: Step, generator: Generator) -> Iterator[Step]:
    if isinstance(step, Advance):
        yield from (Advance(seconds) for seconds in PAUSES_S if seconds < step.seconds)
    if isinstance(step, Finish | ReturnPost) and step.number:
        yield evolve(step, number=0)
    if isinstance(step, Ask) and step.caller != generator.callers[0]:
        yield evolve(step, caller=generator.callers[0])
    if isinstance(step, Ask | Finish):
        yield from (
            evolve(step, message=message) for message in generator.values.simpler(step.message)
        )
