"""Completes the refusal of a strict build that is stopped before its entry, by screening or by a
preparation. The author then learns of all reasons at once, as from the entry itself.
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
"""How many actors are examined between two signs of life."""


@frozen
class RefusalReasons:
    """Asks a judge about the state as it is now. Use it with the new build loaded."""

    builds: BuildPair
    state: State

    @classmethod
    def of(
        cls, old: App, new: App, state: State, record: BuildRecord, load: LoadBuild | None
    ) -> RefusalReasons | None:
        """Make the reasons for a release, or return None if its judge stops at the first reason.
        Both Apps have the ids of the log."""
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
        """The actor types whose class alone is a reason."""
        return self._judge().unconvertible_types

    def new_checks(self) -> dict[int, ActorCheck]:
        """The checks that a verdict needs, by actor type. They have examined no actor yet."""
        judge = self._judge()
        hopeless = judge.unconvertible_types
        return {id: check for id, check in judge.checks.items() if id not in hopeless}

    def given(self, findings: Mapping[int, Any], broken_indexes: list[str] | None) -> str:
        """The judge's refusal, if it has one. It examines no type that has `findings`, and no unique
        index if it is told which are broken."""
        try:
            self._judge().judge(findings, broken_indexes)
        except ActorsError as refused:
            return str(refused)
        return ""

    def search(self, on_batch: Callable[[], None]) -> str:
        """The judge's refusal, if it has one. This examines all actors, and keeps no copy of them."""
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
