"""Decides which migrations of a new build run, and which must have run before that build may take
over.

1. A migration runs if the log does not know its name.
2. One that returns, after a build without it, needs `after_rollback`. If that build lists it in
   `past_migrations`, the default is to skip it, unless something in `removed` returns with it.
3. None runs while an earlier backfill is unfinished, unless it `overtakes` that.
4. Those in `past_migrations`, and in the `after=` of an upcaster that runs, must have run: their
   backfills are finished, and their release has not been rolled back since.
5. One whose inverse has run counts as not run. So that an operator can ask for the inverse, a build that
   is no rollback must have the migration, or list it in `past_migrations`.

A *backfill* is a job that a migration has started. A migration *returns* if a build has it again
after a build without it, as when a release is rolled back and then deployed again. The commands in
between have run without the migration's code, so only the author can say whether it has to run
again.

A migration is *logged* if the log has given its name an id and its inverse has not run. It is
*past* if the active build lists it in `past_migrations`. A *debt* is an ended job with undone work.
A *mark* is an empty entry in `State.migrations` with a key such as "undone 17", where the number is
the migration's id.
"""

from collections.abc import Iterable, Iterator

from ...machine_state.jobs import StoredJob
from ...machine_state.state import AppliedMigration, State
from ...message import message_names, message_versions
from ...migration import MigrationMark
from ...versions import Versions
from .build_pair import BuildPair

OUTDATED, UNDONE, REVERTED = MARKS = "outdated", "undone", "reverted"
"""The marks that the state can have on a migration. They have the form that the frozen judge gave
them (releases/frozen/migration_history.py), since a release or a rollback may pass from that judge
to this one and back. A rollback here sets both OUTDATED and UNDONE, since it cannot know whether
the migration's work has survived."""
INVERTED = "inverted"
"""The mark of a migration whose inverse has run."""


def is_inverted(state: State, id: int) -> bool:
    """Tell whether the inverse of the migration with this id has run since the migration."""
    return f"{INVERTED} {id}" in state.migrations


def dependencies(versions: Versions, stored_version: int) -> Iterator[tuple[str, str]]:
    """Yield each upcaster from this version on that has `after=`, with that migration's name."""
    for step, (upcaster, function) in versions.steps.items():
        if step >= stored_version and (needed := vars(function)["__after__"]):
            yield upcaster, needed


def returning_fault(name: str) -> str:
    """Word the refusal of a migration that returns without `after_rollback`."""
    return (
        f"the migration {name} has already run, but a build without it has been active since. To "
        'run it again, write @migration(after_rollback="run"); if its work is still complete, '
        'write @migration(after_rollback="skip")'
    )


class MigrationRules:
    """The migrations of one release."""

    def __init__(self, builds: BuildPair, state: State) -> None:
        self._old = builds.old
        self._new = builds.new
        self._is_rollback = builds.is_rollback
        self._is_rollout = builds.is_rollout
        """Whether the switch comes from restarting the replicas with the new build."""
        self._rules = builds.rules
        # The active build lists something as removed that the new build does not, so it may be
        # coming back.
        self._undoes_a_removal = bool(builds.old.removed - builds.new.removed)
        self._state = state
        self._undone = builds.way_back.undone.names
        """The migrations whose inverses have just run for this rollback."""
        self._returning = [name for name in self._new.migrations if self._returns(name)]
        self.pending = [name for name in self._new.migrations if self._runs(name)]
        """The migrations that are to run, in their order."""

    def faults(self) -> Iterator[str]:
        """Yield the reasons to refuse the build before any migration has run."""
        for name in self._returning:
            if self._after_rollback(name) is None:
                yield returning_fault(name)
        if self._is_rollback and self._is_rollout and self._undoes_a_removal:
            yield from self._ambiguous_returns()
        # Rule 5. A rollback is exempt, since it can run the inverse.
        invertible = () if self._is_rollback else self._old.inverses
        for name in invertible:
            if self._new.predates(self._old.migrations[name]) and self._rules.conversions_inverted:
                yield (
                    f"it lacks the migration {name}, which has an inverse. If this is older code, run "
                    "that inverse with `leftfold upgrade --now --undo-migrations`; if you have deleted "
                    "the migration, list it in `past_migrations`"
                )
        for dependent, name in self._requirements():  # Rule 4.
            if reason := self._why_not_run(name):
                yield f"{dependent} relies on the migration {name}, {reason}"
        for name in self.pending:  # Rule 3.
            yield from self._overtaking(name, self._state.jobs.unfinished_backfills())

    def faults_after(self, started: list[StoredJob]) -> Iterator[str]:
        """Yield the reasons to refuse the build, now that its migrations have started these jobs."""
        # This is rule 3 within one release. A job has work to do if it has any actors to visit
        # (`total`), or a final call (`then`).
        unfinished = [job for job in started if job.total or job.then]
        earlier = set[int]()
        for name in self.pending:
            backfills = (job for job in unfinished if job.migration_id in earlier)
            yield from self._overtaking(name, backfills)
            earlier.add(self._id_of(name))

    def recorded(self, known: dict[str, AppliedMigration]) -> dict[str, AppliedMigration]:
        """Return `State.migrations` with this release's marks: cleared for the migrations that run
        or return, and set for those that a rollback withdraws."""
        known = dict(known)
        for name in self._returning:
            for mark in MARKS:
                known.pop(self._mark_key(mark, name), None)
        for name in self.pending:
            known.pop(self._mark_key(INVERTED, name), None)
        if not self._is_rollback:
            return known
        for name, route in self._old.migrations.items():
            if route.message_id not in self._new.messages and name not in self._new.past_migrations:
                marks = [INVERTED] if name in self._undone else [OUTDATED, UNDONE]
                for mark in marks:
                    known[self._mark_key(mark, name)] = AppliedMigration("", (), ())
        return known

    def _runs(self, name: str) -> bool:
        """Return whether a migration of the new build runs, by rules 1 and 2."""
        if name in self._returning:
            return self._after_rollback(name) == "run"
        return not self._is_logged(name) and not self._is_past(name)

    def _returns(self, name: str) -> bool:
        """Return whether this migration has run before, and comes back after a build without it."""
        # A past migration is skipped without asking, unless something removed comes back with it,
        # or its author says what is to happen (rule 2).
        if self._is_restored(name) and not self._is_rollback:
            return self._undoes_a_removal or self._after_rollback(name) is not None
        if not self._is_logged(name) or self._is_past(name):
            return False
        # A rollback usually brings back a migration that the active build has merely deleted. That
        # is no return, unless it was itself rolled back.
        if self._is_rollback:
            return self._has_mark(UNDONE, name)
        if self._id_of(name) in self._old.messages:
            # The active build has the migration too, so normally it does not return. But the judge
            # of older cluster versions (releases/frozen/) let it come back after a rollback, and
            # left the OUTDATED mark. It returns once its author says what is to happen.
            return self._has_mark(OUTDATED, name) and self._options(name).after_rollback is not None
        return True

    def _is_restored(self, name: str) -> bool:
        """Return whether the active build has deleted this migration and listed it as past, so that
        the new build restores it."""
        is_deleted = self._is_past(name) and self._id_of(name) not in self._old.messages
        return is_deleted and self._rules.past_migrations_return

    def _ambiguous_returns(self) -> Iterator[str]:
        """Yield a refusal if deploying the previous build brings back a past migration. The intent
        is then unclear: the author may be undoing a revert, where the migration must run, or
        undoing a cleanup, where running it could destroy values."""
        for name in self._new.migrations:
            if self._is_restored(name) and self._after_rollback(name) == "run":
                yield (
                    f"it is the previous build, and brings back the past migration {name}. To roll "
                    "back without running that, use `leftfold upgrade --back`; to run it again, "
                    "make this a new build, with any other change to the code"
                )

    def _after_rollback(self, name: str) -> str | None:
        return self._options(name).on_return

    def _requirements(self) -> Iterator[tuple[str, str]]:
        """Yield each migration that must have run, after the name of whatever relies on it."""
        old, new = self._old, self._new
        stored = [
            actor
            for id, actor in sorted(old.actor_types.items())
            if self._state.actors.get(id) and not actor.is_keyless
        ]
        if stored and not self._is_rollback:
            # "it" is the new build, in the text of the refusal.
            yield from (("it", name) for name in new.past_migrations)
        for actor in stored:
            if actor.id in new.actor_types:
                yield from dependencies(new.actor_types[actor.id].versions, actor.version)
        for id in sorted(old.messages.keys() & new.versions.keys()):
            yield from dependencies(message_versions(new.messages[id]), old.versions.get(id, 0))

    def _why_not_run(self, name: str) -> str:
        """Return the end of a sentence that says why a required migration does not count as run, or
        "" if it does."""
        if self._is_past(name):
            return ""
        if not self._is_logged(name):
            return (
                "which this cluster has not run: first activate the release that brought it. If "
                "that migration was wrong, correct it there, or leave its body empty"
            )
        if self._has_mark(OUTDATED, name):
            return (
                "whose release was rolled back: first activate a release that has this "
                'migration, marked with @migration(after_rollback="run") or "skip"'
            )
        jobs = self._state.jobs
        for job in (*jobs.running.values(), *jobs.debts.values()):
            # Cluster version 8 did not record what has started a job, so such a job may be any
            # migration's.
            if job.migration_id == self._id_of(name) or not job.cause:
                return (
                    f"whose job {job.id} is not complete: finish or discard it with `leftfold jobs`"
                )
        return ""

    def _overtaking(self, name: str, backfills: Iterable[StoredJob]) -> Iterator[str]:
        """Yield a refusal for each unfinished backfill that this migration would overtake without
        permission."""
        allowed = set(map(self._id_of, self._options(name).overtakes))
        # Keep one job for each migration. Debts come last in `backfills`, so they win: waiting does
        # not end a debt, so it needs the other remedy.
        jobs = {job.migration_id: job for job in backfills if job.migration_id not in allowed}
        for id, job in sorted(jobs.items()):
            if id == self._id_of(name):
                yield (
                    f"the migration {name} would run again, but its earlier backfill is unfinished: "
                    f"first finish or discard job {job.id} with `leftfold jobs`"
                )
                continue
            other = self._name_of(id)
            remedy = "wait until `leftfold jobs` shows that it is"
            if job.id in self._state.jobs.debts:
                remedy = (
                    f"job {job.id} has missed actors, so finish or discard it with `leftfold jobs`, "
                    f"and release any fix for it without {name}"
                )
            yield (
                f"the migration {name} would run before the backfill of {other} is finished: "
                f"{remedy}. If {name} does not depend on the backfill, write "
                f'@migration(overtakes=["{other}"])'
            )

    def _is_logged(self, name: str) -> bool:
        is_known = any(each in self._state.ids for each in self._names_of(name))
        return is_known and not is_inverted(self._state, self._id_of(name))

    def _is_past(self, name: str) -> bool:
        """Return whether the active build lists the migration as past. It then counts as run, even
        on a cluster that was created after it."""
        return any(each in self._old.past_migrations for each in self._names_of(name))

    def _has_mark(self, mark: str, name: str) -> bool:
        return self._mark_key(mark, name) in self._state.migrations

    def _mark_key(self, mark: str, name: str) -> str:
        return f"{mark} {self._id_of(name)}"

    def _options(self, name: str) -> MigrationMark:
        return vars(self._new.migrations[name].message)["__migration__"]

    def _names_of(self, name: str) -> tuple[str, ...]:
        route = self._new.migrations.get(name)
        return message_names(route.message) if route else (name,)

    def _id_of(self, name: str) -> int:
        """Return the id of a migration, which stays the same when it is renamed, or 0 if it has
        none."""
        route = self._new.migrations.get(name)
        return route.message_id if route else self._state.ids.get(name, 0)

    def _name_of(self, id: int) -> str:
        names = (*self._new.migrations, *filter(str.isidentifier, self._state.ids))
        return next(name for name in names if self._id_of(name) == id)
