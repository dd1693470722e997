"""Which migrations count as having run, when one build follows another.

A migration has run once the log knows its name, its jobs are complete or discarded, and no rollback has
dropped what it wrote. Only then does it satisfy `after=`, or vouch for the removal of a field.
"""

from collections.abc import Collection, Iterator
from functools import cached_property

from attrs import define

from ...app import App
from ...machine_state.state import AppliedMigration, State
from ...message import message_names, message_versions
from ...versions import Versions
from .migration_code import (
    applied_by,
    dependencies,
    described,
    mark_of,
    names_used_by,
    repeated_migration,
    types_used_by,
    unmet_dependency,
)

UNDONE = AppliedMigration("", (), ())
"""Marks a migration whose work was dropped, under `_undone_key`. It is an ordinary entry of
`State.migrations`, so that it survives a rollback to cluster version 8."""


def _undone_key(migration_id: int) -> str:
    return f"undone {migration_id}"


@define(eq=False, slots=False)
class MigrationHistory:
    """The migrations of a state whose build changes from `old` to `new`."""

    old: App
    new: App
    state: State

    @cached_property
    def applied(self) -> dict[str, AppliedMigration]:
        """The migrations that the log knows, by name."""
        return applied_by(self.old, self.state)

    @cached_property
    def pending(self) -> list[str]:
        """The migrations that are to run, in their order."""
        unknown = self.new.migrations_after(self.state.ids)
        return [name for name in self.new.migrations if name in unknown or self.is_undone(name)]

    @cached_property
    def starting(self) -> dict[str, AppliedMigration]:
        """What the log will remember of the pending migrations."""
        return {name: described(self.new, self.new.migrations[name]) for name in self.pending}

    def is_undone(self, name: str) -> bool:
        """Whether a rollback has dropped what this migration wrote."""
        return _undone_key(self._id_of(name)) in self.state.migrations

    def is_returning(self, name: str) -> bool:
        """Whether the new build brings back this applied migration, as it does after a rollback.
        The migration has not seen what the active build has written since."""
        id = self._id_of(name)
        return id in self.new.messages and id not in self.old.messages

    def unfinished_job(self, name: str) -> int | None:
        """The id of a job of this migration that still runs, or has missed an actor."""
        for job in self.state.jobs.unfinished_backfills():
            if job.migration_id == self._id_of(name):
                return job.id
        # Cluster version 8 did not record what has started a job, so its command has to tell.
        for job in self.state.jobs:
            route = self.old.commands.get(job.command.message_id)
            if route and name in self.applied and not job.cause and not job.progress().is_complete:
                methods = {each.rpartition(".")[2] for each in message_names(route.message)}
                if not methods.isdisjoint(self.applied[name].attributes):
                    return job.id
        return None

    def vouching(self) -> list[AppliedMigration]:
        """The migrations whose reading of a field is consent to drop it."""
        have_run = [
            migration
            for name, migration in self.applied.items()
            if not (self.is_undone(name) or self.is_returning(name) or self.unfinished_job(name))
        ]
        # A job of the new build comes too late to see a field that this build removes.
        read_at_once = [
            migration
            for name, migration in self.starting.items()
            if "for_each" not in migration.attributes
            or "former" in names_used_by(self.new, self.new.migrations[name])
        ]
        return have_run + read_at_once

    def advice_for(self, actor_type: int, field: str) -> str:
        """Advice for the removal of a field that a migration reads but cannot vouch for; else empty."""
        for name, migration in self.applied.items():
            reads_it = actor_type in migration.actor_types and field in migration.attributes
            if reads_it and (job := self.unfinished_job(name)):
                return f"first finish or discard job {job} of the migration {name}"
            if reads_it and self.is_returning(name):
                return (
                    f"the migration {name} ran before a rollback, and does not run again: read "
                    "these values in a new @migration"
                )
        return ""

    def faults(self) -> Iterator[str]:
        """Why the new build's migrations and upcasters must not run. Some strings are empty."""
        for name, migration in self.starting.items():
            if not self.is_undone(name):
                yield repeated_migration(self.new, name, migration, self.applied)
            elif not mark_of(self.new.migrations[name]).repeatable:
                yield (
                    f"a rollback has dropped what the migration {name} wrote: if it is safe to run "
                    "it again, write @migration(repeatable=True); otherwise remove it, or replace "
                    "it with one that restores only the dropped values"
                )
        for id, actor in self.old.actor_types.items():
            if id in self.new.actor_types and self.state.actors.get(id):
                yield from self._unmet(self.new.actor_types[id].versions, actor.version)
        for id in sorted(self.old.messages.keys() & self.new.versions.keys()):
            versions = message_versions(self.new.messages[id])
            yield from self._unmet(versions, self.old.versions.get(id, 0))

    def record(self, state: State, dropped: Collection[tuple[int, str]]) -> None:
        """Note the outcome in the new state. `dropped` has what a rollback has dropped: pairs of
        an actor type and the name of a field or a timer's method, or "" for all its actors."""
        for name in self.pending:
            state.migrations.pop(_undone_key(self._id_of(name)), None)
        for route in self.old.migrations.values():
            if not dropped or route.message_id in self.new.messages:
                continue
            used = {"", *names_used_by(self.old, route)}
            types = types_used_by(self.old, route)
            if any(id in types and what in used for id, what in dropped):
                state.migrations[_undone_key(route.message_id)] = UNDONE

    def _unmet(self, versions: Versions, version: int) -> Iterator[str]:
        yield unmet_dependency(self.new, versions, version, self.state.ids)
        for upcaster, name in dependencies(versions, version):
            relies = f"{upcaster} relies on the migration {name}"
            if self.is_undone(name):
                yield (
                    f"{relies}, whose work a rollback has dropped: first activate a release that "
                    "runs it again"
                )
            elif job := self.unfinished_job(name):
                yield f"{relies}, whose job {job} is not complete: finish or discard it with `leftfold jobs`"

    def _id_of(self, name: str) -> int:
        """The id of a migration, which stays the same when it is renamed; 0 if it has none."""
        route = self.new.migrations.get(name)
        return route.message_id if route else self.state.ids.get(name, 0)
