"""Counts the values that a release drops, for its report.

The strict judge has found them anyway. For an app under the frozen rules, an `Audit` looks on while
those judge it, so that no loss is silent, and no actor is upcast a second time.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from attrs import frozen

from ....versions import Fields
from ..converting.findings import Check, Findings, Holders, Observer
from ..inventory import PARTS, TIMERS, Stake
from ..report import Drop
from .declarations import GONE, Problem
from .message_check import MessageCheck


def drops_of_actors(class_name: str, holders: Holders[Problem]) -> Iterator[Drop]:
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


@frozen
class Audit:
    """Follows a release that the frozen rules judge."""

    messages: MessageCheck
    precedes_migrations: bool

    def __call__(self, actor_type: int) -> Observer:
        """The observer of one actor type."""
        change = self.messages.builds.actor_change(actor_type)

        def observe(findings: Findings, key: bytes, stored: Fields, results: list[Fields]) -> None:
            found = change.problems_after(stored, results) if results else change.problems(stored)
            findings.audited.add(key, (problem for problem in found if problem.is_loss))
            if results and self.precedes_migrations:
                findings.rewritten.add(key, change.rewritten(stored, results))

        return observe

    def drops(self, checks: Mapping[int, Check]) -> Iterator[Drop]:
        """Yield what the release drops. The frozen rules let no whole timer go unnoticed."""
        for id, check in checks.items():
            name = self.messages.builds.old.actor_types[id].name
            yield from drops_of_actors(name, check.findings.audited)
        yield from drops_of_messages(self.messages, with_methods=False)
