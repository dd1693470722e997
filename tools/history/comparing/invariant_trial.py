"""Finds the invariants that a release breaks: those that fail after it, and did not fail before.

An invariant that is a method is judged actor by actor, so one actor that was wrong already does not
excuse the others. The states before and after are each checked with the invariants of their own
build, and those are matched by name.
"""

import signal
from collections.abc import Iterator
from typing import Literal

from attrs import Factory, define, frozen

from ....actors.codec.json_values import STATE, to_plain
from ....actors.errors import DefinitionError
from ....actors.invariants import Check, Invariants
from ....actors.machine.machine import Machine
from ....actors.protocol.plain_text import one_line
from ....runtime.logic.invariant_check import BUDGET_S, TEXT_MAX, OutOfTime
from ....runtime.logic.muting import muted
from .actor_digests import Actor

EXAMPLES_MAX = 3

Outcome = Literal["holds", "broken", "broken_before", "unsettled", "not_checked", "removed"]
"""What a release does to an invariant. `unsettled` means that the invariant fails where a backfill
is incomplete, or that the state before is unknown."""


@frozen
class InvariantResult:
    """What a release does to one invariant."""

    name: str
    outcome: Outcome
    is_new: bool = False
    actors: int = 0
    """How many actors have this outcome, if the invariant is a method."""
    examples: list[str] = Factory(list[str])
    """A few keys of failing actors with their exceptions, or the reason why the invariant was not
    checked."""


@define
class Checked:
    """One invariant on one state."""

    check: Check
    failures: dict[bytes | None, str] | None
    """The error of each failing actor by its key, or None if the check took too long. The key None
    stands for the whole state, and an error is empty if the invariant raised nothing."""


Findings = dict[tuple[int | None, str, int], Checked]
"""The checked invariants. The key is the id of the class, which a rename keeps, the name of the
function, and how many invariants of other modules have had that name before."""


def has_invariants(machine: Machine) -> bool:
    """Whether the active build declares any invariant, even a wrongly declared one."""
    try:
        return len(Invariants(machine.app)) > 0
    except DefinitionError, NameError:
        return True


def check_all(machine: Machine) -> Findings:
    """Check all invariants. Each gets as much CPU time as a replica allows for all of them
    together. Raises DefinitionError or NameError if one is declared wrongly."""

    def interrupt(*_: object) -> None:
        raise OutOfTime

    signal.signal(signal.SIGVTALRM, interrupt)
    findings: Findings = {}
    for check in Invariants(machine.app).checks():
        try:
            signal.setitimer(signal.ITIMER_VIRTUAL, BUDGET_S)
            with muted():
                failures = check.failures(machine.state, machine.read)
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        except OutOfTime:
            failures = None
        actor_id = check.actor and check.actor.id  # None for an invariant that is not a method.
        name = actor_id, check.function.__name__
        namesakes = sum(identity[:2] == name for identity in findings)
        findings[*name, namesakes] = Checked(check, failures)
    return findings


def compare(
    before: Findings, after: Findings, finished: set[Actor] | None
) -> Iterator[InvariantResult]:
    """Compare the invariants before and after a release.

    A *backfill* is a job that visits the actors after the release. An actor that it has yet to
    visit may fail an invariant for that reason alone, so only the `finished` actors can break one.
    `finished` is None if all backfills are complete.
    """
    for identity, checked_after in after.items():
        yield _result(before.get(identity), checked_after, finished)
    for identity, checked_before in before.items():
        if identity not in after:
            yield InvariantResult(checked_before.check.name, "removed")


def _result(before: Checked | None, after: Checked, finished: set[Actor] | None) -> InvariantResult:
    """Judge one invariant by its failures before the release, if it existed then, and after it."""
    name, actor, is_new = after.check.name, after.check.actor, before is None
    if after.failures is None:
        reason = f"it needs more than {BUDGET_S:g} s of CPU time"
        return InvariantResult(name, "not_checked", is_new, examples=[reason])
    # The earlier failures are None, which means unknown, if that check ran out of time.
    earlier_failures = {} if before is None else before.failures
    newly_failing = [key for key in after.failures if key not in (earlier_failures or ())]
    certainly_broken = [
        key for key in newly_failing if finished is None or (actor and (actor.id, key) in finished)
    ]
    outcome: Outcome
    if certainly_broken and earlier_failures is not None:
        outcome, keys = "broken", certainly_broken
    elif newly_failing:
        outcome, keys = "unsettled", newly_failing
    else:
        outcome = "broken_before" if after.failures else "holds"
        keys = [*after.failures]
    examples: list[str] = []
    for key in keys[:EXAMPLES_MAX]:
        label = "" if actor is None or key is None else repr(to_plain(actor.decode_key(key), STATE))
        if text := ": ".join(filter(None, (label, after.failures[key]))):
            examples.append(one_line(text)[:TEXT_MAX])
    actor_count = sum(key is not None for key in keys)
    return InvariantResult(name, outcome, is_new, actor_count, examples)
