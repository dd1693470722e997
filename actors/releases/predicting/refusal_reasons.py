"""Finds all reasons against a build that is refused before its log entry.

Screening (screening.py) or the preparation of the state (converting/preparation.py) may stop a
build at its first mistake. The author would fix that, deploy again, and only then meet the next. So
this asks the *judge*, which would have decided at the entry, for everything else that it would
refuse.
"""

from collections.abc import Callable, Mapping
from itertools import islice
from typing import Any

from attrs import frozen

from ...app import App
from ...errors import ActorsError
from ...machine_state.state import State
from ...protocol.build_record import BuildRecord
from ...protocol.rules import Rules
from ...snapshot.reader import LoadBuild
from ..converting.build_change import as_written
from ..converting.findings import Instances
from ..judges import compares_values, goes_back, way_back_to
from ..judging.actor_check import ActorCheck
from ..judging.build_pair import BuildPair
from ..judging.strict_judge import StrictJudge

BATCH_ACTORS = 256
"""How many actors `search` examines between two calls of `on_batch`, with which the process shows
that it is not stuck."""


@frozen
class RefusalReasons:
    """A way to ask a judge about the state as it is now. Use it with the new build loaded."""

    builds: BuildPair
    state: State

    @classmethod
    def of(
        cls, old: App, new: App, state: State, record: BuildRecord, load: LoadBuild | None
    ) -> RefusalReasons | None:
        """Create an instance for a release, or return None under older rules, whose judge stops at
        the first reason. Both Apps have the ids of the log."""
        rules = Rules(record.rules)
        if not (new.is_strict_under(rules) and compares_values(state, rules)):
            return None
        is_rollback = goes_back(record, state)
        way_back = way_back_to(record, state, load)
        builds = BuildPair(
            old, new, rules, is_rollback=is_rollback, compares_values=True, way_back=way_back
        )
        return cls(builds, state)

    def unconvertible_types(self) -> list[int]:
        """Return the actor types that the new build cannot take, whatever their actors hold."""
        return self._judge().unconvertible_types

    def new_checks(self) -> dict[int, ActorCheck]:
        """Return new checks for the actor types that a verdict needs examined."""
        judge = self._judge()
        hopeless = judge.unconvertible_types
        return {id: check for id, check in judge.checks.items() if id not in hopeless}

    def given(self, findings: Mapping[int, Any], broken_indexes: list[str] | None) -> str:
        """Return the judge's refusal, or "". The judge uses these `findings` instead of examining
        their types again, and uses `broken_indexes` unless that is None."""
        try:
            self._judge().judge(findings, broken_indexes)
        except ActorsError as refused:
            return str(refused)
        return ""

    def search(self, on_batch: Callable[[], None]) -> str:
        """Examine all actors, without keeping a copy of them, and return the judge's refusal, or
        ""."""
        checks = self.new_checks()
        for id, check in checks.items():
            stored = self.state.actors.get(id, Instances())
            actors = iter(as_written(check.old, stored, self.state).items())
            while batch := Instances(islice(actors, BATCH_ACTORS)):
                on_batch()
                with self.builds.converting():
                    check.examine(batch)
        return self.given({id: check.findings for id, check in checks.items()}, None)

    def _judge(self) -> StrictJudge:
        return StrictJudge(self.builds, self.state, may_drop=False, dropped_classes=())
