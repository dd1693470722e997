"""Counts the values that a release drops, for its report.

The strict judge has found them anyway. For an app under the frozen rules, an `Audit` looks on while
those judge it, so that no loss is silent, and no actor is upcast a second time.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from ....machine_state.state import State
from ....versions import Fields
from ..converting.findings import Instances
from ..report import Drop
from .build_pair import BuildPair
from .declarations import GONE, Problem
from .inventory import PARTS, TIMERS, Stake
from .message_check import MessageCheck


def drops_of_actors(class_name: str, holders: Mapping[Problem, Instances]) -> Iterator[Drop]:
    """Yield the losses among the problems of one actor type."""
    for problem, keys in holders.items():
        if problem.is_loss:
            yield _drop(problem, len(keys), f"{class_name} actor")


def drops_of_messages(messages: MessageCheck, *, with_methods: bool) -> Iterator[Drop]:
    """Yield the lost fields of stored messages, and if asked, the timers whose method is gone."""
    for part in PARTS:
        if part.stake is Stake.SPARE:  # These are reported as given up.
            continue
        counts = Counter(problem for _, problems in messages.harmed(part) for problem in problems)
        for problem, count in counts.items():
            if problem.is_loss or (with_methods and part is TIMERS and problem.change == GONE):
                yield _drop(problem, count, part.noun)


def _drop(problem: Problem, count: int, holder: str) -> Drop:
    return Drop(problem.subject, count, holder, problem.is_named, problem.declaration)


class Audit:
    """Follows a release that the frozen rules judge. It implements `Auditor`."""

    def __init__(self, builds: BuildPair, state: State) -> None:
        self._old = builds.old
        self._messages = MessageCheck(builds, state)
        self._change_of = cache(builds.actor_change)

    def losses_of(self, actor_type: int, stored: Fields, results: list[Fields]) -> list[Problem]:
        change = self._change_of(actor_type)
        found = change.problems_after(stored, results) if results else change.problems(stored)
        return [problem for problem in found if problem.is_loss]

    def drops(self, losses: Mapping[int, Mapping[Any, Instances]]) -> Iterator[Drop]:
        for id, holders in losses.items():
            yield from drops_of_actors(self._old.actor_types[id].name, holders)
        # The frozen rules let no whole timer go unnoticed.
        yield from drops_of_messages(self._messages, with_methods=False)
