"""What an activation, a preparation and a migration need of the judge of a release.

judging/strict_judge.py and legacy/releases/version_9.py implement it, and share no rule.
"""

from collections.abc import Collection, Mapping
from contextlib import AbstractContextManager
from functools import cached_property
from typing import Protocol

from attrs import frozen

from ...app import App
from ...machine_state.state import State
from ...machine_state.timers import Parked, Schedule, Timer
from .converting.build_change import Actors
from .converting.findings import Check, Findings
from .converting.lost_fields import Losses


@frozen
class PendingTimer:
    """A timer, with what the state holds besides it."""

    timer: Timer
    parked: Parked | None
    schedule: Schedule | None

    @property
    def due_ns(self) -> int:
        """When the timer is due, or was due before it was parked."""
        return (self.parked or self.timer).deadline_ns


class Judge(Protocol):
    """Decides whether the App `new` may take over from `old`. Both have the ids of the log.

    An activation calls `judge`, `set_timers_aside`, `state_to_convert`, and after the migrations
    `finish`. After a refusal at any point, it calls `restore_timers`.
    """

    old: App
    new: App
    state: State
    """The state as the old build has left it."""
    may_drop: bool
    """Whether an operator has consented to the loss of values."""
    dropped: list[str]
    """What is lost by that consent."""
    given_up: list[str]
    """What can no longer be retried or read, and needs no consent."""

    @property
    def pending(self) -> list[str]:
        """The migrations that are to run, in their order."""
        ...

    @property
    def compares_types(self) -> bool:
        """Whether the new build must read all that the old types allow, and not only what is stored."""
        ...

    @cached_property
    def checks(self) -> dict[int, Check]:
        """The checks of the actor types whose values could be harmed, by id."""
        ...

    @cached_property
    def losses(self) -> dict[int, Losses]:
        """By actor type, the fields that are lost although no upcaster runs."""
        ...

    def judge(self, prepared: Mapping[int, Findings]) -> dict[int, Actors]:
        """Raise an ActorsError if the build must not take over. Otherwise return the actors that the
        checks have converted, by type. The types in `prepared` are not examined again."""
        ...

    def judge_code(self) -> None:
        """The part of `judge` that looks at no actor."""

    def judge_actors(self) -> None:
        """The part of `judge` that follows from the findings of `checks`, once they are complete."""

    def converting(self) -> AbstractContextManager[None]:
        """The setting in which the new build's upcasters and decoders run."""
        ...

    def set_timers_aside(self) -> None:
        """Take the timers that the new build cannot read out of the state."""

    def restore_timers(self) -> None:
        """Undo `set_timers_aside`."""

    def timers_with(self, messages: Collection[int]) -> list[Timer]:
        """The old build's timers with these messages, including those that were set aside."""
        ...

    def with_details(self, timer: Timer) -> PendingTimer:
        """One of those timers, with its schedule and its parking."""
        ...

    def state_to_convert(self) -> State:
        """The state without the actors of the dropped classes."""
        ...

    def finish(self, state: State) -> None:
        """Make the changes to the new state that could not have been undone."""
