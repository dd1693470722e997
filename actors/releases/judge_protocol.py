"""Defines the interface of a *judge*, which decides whether a new build of the app may take over
the state without losing or misreading a stored value.

A judge changes nothing. It refuses the build or returns a verdict with a plan, which transfer.py
carries out. judging/strict_judge.py and releases/frozen/version_9.py implement this interface
independently of each other. In the docstrings here, an *inverse* is the app's function that undoes
an upcaster for a rollback.

A *thing* is one item of the state that holds messages, such as a timer or a job. To *give it up* is
to make sure that nothing decodes or runs it again.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager
from functools import cached_property
from typing import Any, NamedTuple, Protocol

from attrs import Factory, frozen

from ..app import App
from ..context import Output
from ..machine_state.state import AppliedMigration, FormerEventClass, FormerKeyType, State
from ..machine_state.timers import Timer
from ..schema.field_compatibility import Schema
from .converting.build_change import Actors
from .converting.findings import Check
from .converting.stored_messages import Message
from .report import ReleaseReport

GiveUp = tuple[Callable[[State, Any], None], Any]
"""A function that gives a thing up, and the thing to pass to it, which the new build must not
decode."""


class Rewrite(NamedTuple):
    """A change that replaces the `stored` messages of a thing with the `results` of their inverses.
    `apply` sets either list, so it can also undo the change."""

    apply: Callable[[State, Any, list[Message | None]], None]
    thing: Any
    stored: list[Message | None]
    results: list[Message | None]


@frozen
class Inversions:
    """The stored messages that a rollback converts to an older version."""

    timers: list[tuple[Timer, Timer]] = Factory(list[tuple[Timer, Timer]])
    """Each pending timer or effect as it is stored, and as the new build gets it."""
    early: list[Rewrite] = Factory(list[Rewrite])
    """The rewrites of other things, which must come before the conversion because it loads them. A
    refusal undoes these."""
    late: list[Callable[[State], None]] = Factory(list[Callable[[State], None]])
    """The changes to make once the build can no longer be refused."""


@frozen
class Plan:
    """What has to leave the state, so that the new build can load it."""

    unreadable_timers: list[Timer]
    """The timers that the new build cannot read. A migration may take them; the rest end with the
    old build."""
    dropped_types: Collection[int]
    """The actor types that end with the old build."""
    schemas_to_strip: tuple[Schema, Schema] | None
    """The two schemas by which converting/removed_fields.py removes fields from stored messages. It
    is None under rules that do not call for that."""
    inversions: Inversions = Factory(Inversions)


@frozen
class Verdict:
    """A judge's consent to a build. The build can still be refused if its migrations fail."""

    plan: Plan
    converted: dict[int, Actors]
    """The actors that the checks have converted, by type, so that no upcaster runs again."""
    dropped: list[str]
    """A description of each loss that the operator has consented to."""
    given_up: list[str]
    """A description of each thing that can no longer be retried or read, and whose loss needs no
    consent."""
    give_ups: list[GiveUp]
    """The things that `dropped` and `given_up` describe, apart from timers."""


@frozen
class Records:
    """The facts that the new state keeps for the judges of later releases. `State` documents these
    names."""

    fingerprints: dict[int, int]
    former_events: tuple[FormerEventClass, ...]
    former_keys: tuple[FormerKeyType, ...]
    migrations: dict[str, AppliedMigration]


@frozen
class MigrationRun:
    """What the migrations of one release have done, before their transaction commits."""

    state: State
    """The state of the new build, with their changes."""
    outputs: list[Output]
    seen: Mapping[int, Collection[bytes]]
    """The keys of the actors that `former` was called for, by actor type."""
    replaced_schedules: set[int]
    """The ids of the new timers that a migration has set for the time of a schedule that it
    took."""


class Judge(Protocol):
    """A judge of whether the App `new` may take over from `old`. Both have the ids of the log."""

    old: App
    new: App
    state: State
    """The state as the old build has left it."""
    may_drop: bool
    """Whether an operator has consented to the loss of values."""

    @property
    def pending(self) -> list[str]:
        """The migrations that are to run, in their order."""
        ...

    @property
    def compares_types(self) -> bool:
        """Whether the new build must read all that the old types allow, and not only what is stored."""
        ...

    @cached_property
    def checks(self) -> Mapping[int, Check]:
        """The checks of the actor types whose values could be harmed, by id."""
        ...

    def loses_within(self, actor_type: int, field: str) -> bool:
        """Return whether the new build lacks this field, or something nested in it, although the
        class keeps its version."""
        ...

    def converting(self) -> AbstractContextManager[None]:
        """Return the block within which the new build's upcasters and decoders must run."""
        ...

    def judge(self, prepared: Mapping[int, Any]) -> Verdict:
        """Return the verdict, or raise an ActorsError if the build must not take over. `prepared`
        has the findings of the checks that a preparation has run; those types are not examined
        again."""
        ...

    def judge_code(self) -> None:
        """Do the part of `judge` that looks at no actor."""

    def judge_actors(self) -> None:
        """Do the part of `judge` that follows from the findings of `checks`, once they are
        complete."""

    def judge_migrations(self, run: MigrationRun) -> list[str]:
        """Return what the migrations have failed to carry over. Raise BuildRefused if they must be
        rolled back."""
        ...

    def plan(self) -> Plan:
        """Return the plan without a verdict, for a tool that loads the state whatever is lost."""
        ...

    def records(self, state: State) -> Records | None:
        """Return the facts that the new state has to keep, once all else is done. Return None under
        rules that keep none."""
        ...

    def report_drops(self, report: ReleaseReport) -> None:
        """Fill in what the release drops, as far as `judge` has come."""
