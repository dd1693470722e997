"""Which migrations count as having run, when one build follows another.

A migration has run once the log knows its name, its jobs are complete or discarded, and its release
has not been rolled back since. Only then does it satisfy `after=`, or vouch for the removal of a field.

A migration can get these marks, which hold whether or not a later build still has it:

    outdated   its release was rolled back, and it has not seen what the old build wrote then
    undone     the rollback has also dropped what it wrote
    reverted   a new release has removed both the migration and what it wrote
    narrow     it has no loop, and so has seen only the few actors that it names
    targets    its code is gone, and had only assigned these fields

They are ordinary entries of `State.migrations`, so that they survive a rollback to cluster version 8.
They name no actor type, and so vouch for nothing there.
"""

from collections.abc import Collection, Iterator
from functools import cached_property

from attrs import define, frozen

from ...app import App
from ...machine_state.state import AppliedMigration, State
from ...message import message_names, message_versions
from ...versions import Versions
from ..inspecting.code_reading import (
    applied_by,
    described,
    mark_of,
    names_used_by,
    repeated_migration,
)
from .copied_fields import is_only_copied, targets_of
from .migration_code import (
    dependencies,
    has_loop,
    names_changed_by,
    strings_used_by,
    types_used_by,
    unmet_dependency,
    with_commands,
)
from .obstacles import Obstacle
from .stored_classes import StoredClasses

NAMED_ACTORS_MAX = 20
"""Code without a loop is taken to have read at most this many actors. Nobody spells out more."""


@frozen
class DroppedPart:
    """A part of an actor type whose values a rollback has dropped."""

    actor_type: int
    name: str
    """The name of a field, or of a timer's method; empty for the actors themselves."""
    constructor: str = ""
    """A class by which code can write this part without spelling out its name."""
    is_scalar: bool = False
    """Whether it is a field that only an assignment can change. A mark does not keep this."""

    def is_among(self, names: Collection[str], changed: Collection[str]) -> bool:
        """Whether code that uses the actor type and these names may write this part."""
        if not self.name or self.name in (changed if self.is_scalar else names):
            return True
        return bool(self.constructor) and self.constructor in names


def _mark(parts: Collection[DroppedPart] = ()) -> AppliedMigration:
    texts = (f"{part.actor_type} {part.name} {part.constructor}" for part in parts)
    return AppliedMigration("", (), tuple(sorted(texts)))


def _parts_in(mark: AppliedMigration) -> Iterator[DroppedPart]:
    for text in mark.attributes:
        actor_type, name, constructor = text.split(" ", 2)
        yield DroppedPart(int(actor_type), name, constructor)


def _written_by(app: App, migration: str, parts: Collection[DroppedPart]) -> list[DroppedPart]:
    if not parts:
        return []
    route = app.migrations[migration]
    names = names_used_by(app, route)
    changed = names_changed_by(app, route) | strings_used_by(app, route)
    types = types_used_by(app, route)
    return [part for part in parts if part.actor_type in types and part.is_among(names, changed)]


def _outdated_key(migration_id: int) -> str:
    return f"outdated {migration_id}"


def _undone_key(migration_id: int) -> str:
    return f"undone {migration_id}"


def _reverted_key(migration_id: int) -> str:
    return f"reverted {migration_id}"


def _narrow_key(migration_id: int) -> str:
    return f"narrow {migration_id}"


def _targets_key(migration_id: int) -> str:
    return f"targets {migration_id}"


@define(eq=False, slots=False)
class MigrationHistory:
    """The migrations of a state whose build changes from `old` to `new`."""

    old: App
    new: App
    state: State
    is_rollback: bool = False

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
        """Whether a rollback, or a release that reverted this migration, has dropped what it wrote."""
        return _undone_key(self._id_of(name)) in self.state.migrations or self._is_reverted(name)

    def _is_reverted(self, name: str) -> bool:
        # Removing an old field along with its migration can look the same as a revert. So the mark
        # counts only if the migration returns, and never stands in the way of a rollback.
        if self.is_rollback or name not in self.new.migrations:
            return False
        return _reverted_key(self._id_of(name)) in self.state.migrations

    def is_outdated(self, name: str) -> bool:
        """Whether this applied migration's release has been rolled back since it ran."""
        return _outdated_key(self._id_of(name)) in self.state.migrations

    def _has_missed_writes(self, name: str) -> bool:
        # Cluster version 8 left no mark, and neither does a release that reverts the code. Then
        # the only sign is that the new build brings the migration back.
        id = self._id_of(name)
        is_returning = id in self.new.messages and id not in self.old.messages
        return is_returning or self.is_outdated(name)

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

    def completed(self, holders: int) -> list[AppliedMigration]:
        """The migrations that count as having run, and can have seen this many actors."""
        return [
            reading
            for name, migration in self.applied.items()
            if not (self._has_missed_writes(name) or self.unfinished_job(name))
            and (holders <= NAMED_ACTORS_MAX or not self._is_narrow(name))
            for reading in self._without_targets(name, self._relied_on.get(name, migration))
        ]

    def _without_targets(
        self, name: str, migration: AppliedMigration
    ) -> Iterator[AppliedMigration]:
        """Split a migration by actor type, so that reading `User.city` is no consent to the loss of
        `Address.city`."""
        id = self._id_of(name)
        mark = self._target_marks.get(id) or self.state.migrations.get(_targets_key(id), _mark())
        for actor_type in migration.actor_types:
            targets = {part.name for part in _parts_in(mark) if part.actor_type == actor_type}
            read = tuple(each for each in migration.attributes if each not in targets)
            yield AppliedMigration(migration.code, (actor_type,), read)

    @cached_property
    def _target_marks(self) -> dict[int, AppliedMigration]:
        """By id, the marks of the old build's migrations that have targets."""
        return {
            route.message_id: _mark([DroppedPart(*field) for field in targets])
            for route in self.old.migrations.values()
            if (targets := targets_of(self.old, route))
        }

    @cached_property
    def _relied_on(self) -> dict[str, AppliedMigration]:
        """The migrations that a new upcaster names in `after=`. That makes them vouch for what
        their commands read too, such as the field that a backfill has copied."""
        needed = {
            self._id_of(name)
            for versions, version in self._stored_versions()
            for _, name in dependencies(versions, version)
        }
        return {
            name: with_commands(self.old, migration)
            for name, migration in self.applied.items()
            if self._id_of(name) in needed
        }

    def _is_narrow(self, name: str) -> bool:
        return _narrow_key(self._id_of(name)) in self.state.migrations

    def vouching(self, holders: int) -> list[AppliedMigration]:
        """The migrations whose reading of a field is consent to drop it from this many actors."""
        # A job of the new build comes too late to see a field that this build removes.
        read_at_once = [
            migration
            for name, migration in self.starting.items()
            if "for_each" not in migration.attributes
            or "former" in names_used_by(self.new, self.new.migrations[name])
        ]
        return self.completed(holders) + read_at_once

    def advice_for(self, actor_type: int, field: str) -> str:
        """Advice for the removal of a field that a migration reads but cannot vouch for; else empty."""
        for name, migration in self.applied.items():
            reads_it = actor_type in migration.actor_types and field in migration.attributes
            if reads_it and (job := self.unfinished_job(name)):
                return f"first finish or discard job {job} of the migration {name}"
            if reads_it and self._has_missed_writes(name):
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
            elif self._is_reverted(name):
                # `repeatable` is not enough: if it was the migration's source that was removed,
                # another run would overwrite the copies with defaults.
                yield (
                    f"an earlier release has removed the migration {name}, along with values that "
                    "it used: to run it again, give it a new name and write "
                    "@migration(again=True); otherwise remove it"
                )
            elif not mark_of(self.new.migrations[name]).repeatable:
                yield (
                    f"a rollback has dropped what the migration {name} wrote: if it is safe to run "
                    "it again, write @migration(repeatable=True); otherwise replace it with one "
                    "that restores only the dropped values"
                )
        for versions, version in self._stored_versions():
            yield from self._unmet(versions, version)

    def obstacles(self, old: StoredClasses, new: StoredClasses) -> Iterator[Obstacle]:
        """Where the new build counts on the work of a migration that was rolled back."""
        for name in sorted(self.applied):
            if parts := self._left_empty(name, old, new):
                yield Obstacle(
                    f"a rollback has dropped what the migration {name} wrote, and this build "
                    f"brings back {', '.join(parts)} without it",
                    f"keep {name} as a @migration(repeatable=True), with an empty body if nothing "
                    "needs restoring, or add a migration that restores these values",
                )
        for versions, version in self._stored_versions():
            for upcaster, name in dependencies(versions, version):
                if self.is_outdated(name):
                    yield Obstacle(
                        f"{upcaster} relies on the migration {name}, which ran before a rollback "
                        "and has not seen what was written then",
                        "first release a migration that catches up, and name that one in `after=`",
                    )

    def record(self, state: State) -> None:
        """Note in the new state that the pending migrations have run."""
        for name, migration in self.starting.items():
            id = self._id_of(name)
            state.migrations.pop(_undone_key(id), None)
            state.migrations.pop(_outdated_key(id), None)
            state.migrations.pop(_narrow_key(id), None)
            state.migrations.pop(_targets_key(id), None)
            if not has_loop(self.new, self.new.migrations[name]):
                state.migrations[_narrow_key(id)] = _mark()
            # If it has run before, only the code that has run now can vouch for a field.
            for known in state.migrations:
                if self._id_of(known) == id:
                    state.migrations[known] = migration
        for route in self.new.migrations.values():
            state.migrations.pop(_reverted_key(route.message_id), None)

    def record_removals(self, state: State, dropped: Collection[DroppedPart]) -> None:
        """Mark the migrations that only the old build has, in the new state."""
        for name, route in self.old.migrations.items():
            if route.message_id in self.new.messages:
                continue
            if targets := self._target_marks.get(route.message_id):
                state.migrations[_targets_key(route.message_id)] = targets
            parts = _written_by(self.old, name, dropped)
            if self.is_rollback:
                state.migrations[_outdated_key(route.message_id)] = _mark()
                if parts:
                    state.migrations[_undone_key(route.message_id)] = _mark(parts)
            elif not all(
                is_only_copied(self.old, route, part.actor_type, part.name) for part in parts
            ):
                state.migrations[_reverted_key(route.message_id)] = _mark()

    def _left_empty(self, name: str, old: StoredClasses, new: StoredClasses) -> list[str]:
        """Name what an undone migration had filled, if it returns and no migration fills it."""
        id = self._id_of(name)
        if not self.is_undone(name) or id in self.new.messages:
            return []
        parts = {
            part
            for part in _parts_in(self.state.migrations[_undone_key(id)])
            if new.count_parts(part.actor_type, part.name)
            > old.count_parts(part.actor_type, part.name)
        }
        for pending in self.pending:
            parts.difference_update(_written_by(self.new, pending, parts))
        actors = self.new.actor_types
        return sorted(f"{actors[part.actor_type].name}.{part.name}".rstrip(".") for part in parts)

    def _stored_versions(self) -> Iterator[tuple[Versions, int]]:
        """Yield the new build's upcasters for each class, with the version that it has now."""
        for id, actor in self.old.actor_types.items():
            if id in self.new.actor_types and self.state.actors.get(id):
                yield self.new.actor_types[id].versions, actor.version
        for id in sorted(self.old.messages.keys() & self.new.versions.keys()):
            yield message_versions(self.new.messages[id]), self.old.versions.get(id, 0)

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
