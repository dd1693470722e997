"""Counts the values that a release drops, for its report. The strict judge has found them already."""

from collections import Counter
from collections.abc import Iterator, Mapping

from ..converting.findings import Instances
from ..report import Drop
from .declarations import GONE, Problem
from .inventory import TIMERS, Stake, parts_at_stake
from .message_check import MessageCheck


def drops_of_actors(class_name: str, holders: Mapping[Problem, Instances]) -> Iterator[Drop]:
    """Yield the losses among the problems of one actor type."""
    for problem, keys in holders.items():
        if problem.is_loss:
            yield _drop(problem, len(keys), f"{class_name} actor")


def drops_of_messages(messages: MessageCheck) -> Iterator[Drop]:
    """Yield the lost fields of stored messages, and the timers whose method is gone."""
    for part in parts_at_stake(messages.builds.rules):
        # The items of these parts are reported as given up, and not as drops.
        if part.stake is Stake.SPARE:
            continue
        counts = Counter(problem for _, problems in messages.harmed(part) for problem in problems)
        for problem, count in counts.items():
            if problem.is_loss or (part is TIMERS and problem.change == GONE):
                yield _drop(problem, count, part.noun)


def _drop(problem: Problem, count: int, holder: str) -> Drop:
    return Drop(problem.subject, count, holder, problem.is_named, problem.declaration)
