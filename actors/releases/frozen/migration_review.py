"""Judges what the migrations of one upgrade have done, before their transaction commits.

A migration can succeed and still go wrong in three ways, which show only once it has run:

- It has worked on values that an earlier migration's job has yet to write.
- It has read a removed field from only some of the actors that hold a value in it.
- It has replaced a schedule with a timer that runs once.

The last two may be intended. They are accepted where the code shows that its author has chosen.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from attrs import frozen

from ...context import Output, SetTimer
from ...errors import BuildRefused
from ...machine_state.jobs import StoredJob
from ...schema.routes import Route
from ...schema.schema import split_type
from ..converting.findings import Instances
from ..inspecting.code_reading import names_used_by
from ..judge_protocol import MigrationRun
from ..report import counted
from .meanings import Problem
from .migration_code import (
    has_loop,
    is_read,
    names_changed_by,
    names_used_at_once_by,
    only_adds_to,
    strings_used_by,
    types_used_by,
)
from .obstacles import Obstacle, holding, some_keys
lazy from .version_9 import Handover

NUMBERS = frozenset(("int", "float", "Decimal"))
TIMER_CALLS = frozenset(("set_timer", "schedule"))
RECURRENCE = frozenset(("cron", "every", "schedule"))
"""A migration that uses one of these names knows that a timer may recur."""


@frozen
class MigrationReview:
    """The judge of the pending migrations of one handover."""

    handover: Handover
    run: MigrationRun

    def judge(self) -> None:
        """Raises BuildRefused if the migrations must be rolled back."""
        handover = self.handover
        outputs = self.run.outputs
        if handover.rules.migrations_reviewed:
            self._check_order(outputs)
            handover.judge_losses([*self._unread_values(), *self._ended_schedules(outputs)])
        handover.judge_timers(outputs)

    # Earlier backfills

    def _check_order(self, outputs: list[Output]) -> None:
        new = self.handover.new
        new_jobs = [job for job in outputs if isinstance(job, StoredJob)]
        started = [job for job in new_jobs if job.total]
        positions = {route.message_id: at for at, route in enumerate(new.migrations.values())}
        # A backfill may have thousands of nested jobs with the same command.
        calls = {
            (job.migration_id, call.message_id)
            for job in (*self.run.state.jobs.unfinished_backfills(), *started)
            for call in filter(None, (*job.commands, job.then))
        }
        for name in self.handover.pending:
            migration = new.migrations[name]
            job_routes = self._job_routes(migration, new_jobs)
            for migration_id, message_id in sorted(calls):
                command = new.commands.get(message_id) or new.timers.get(message_id)
                is_earlier = positions.get(migration_id, -1) < positions[migration.message_id]
                if command is None or not is_earlier:
                    continue
                if fields := self._contested(migration, command, job_routes):
                    raise BuildRefused(
                        f"the migration {name} uses {', '.join(fields)} before the job of an earlier "
                        f"migration has run {command.method.name} everywhere: release {name} once "
                        "that job is complete, or do its work in a job too; if it may go first, "
                        "define it above the other migration"
                    )

    def _job_routes(self, migration: Route, new_jobs: list[StoredJob]) -> list[Route]:
        """Return the commands that a migration has left to its jobs."""
        own_jobs = (job for job in new_jobs if job.migration_id == migration.message_id)
        ids = {call.message_id for job in own_jobs for call in (*job.commands, job.then) if call}
        return [route for id, route in self.handover.new.commands.items() if id in ids]

    def _contested(self, migration: Route, command: Route, job_routes: list[Route]) -> list[str]:
        """Name the fields that a job's command writes, and that a migration uses."""
        new = self.handover.new
        names = names_used_at_once_by(new, migration, job_routes)
        types = types_used_by(new, migration)
        return sorted(
            f"{new.actor_types[id].name}.{name}"
            for id, name in self._fields_written_by(command, among=names)
            if id in types and not self._is_counter(id, name, (migration, command))
        )

    def _is_counter(self, actor_type: int, name: str, routes: Iterable[Route]) -> bool:
        """Whether these handlers only add to a number, so that their order does not matter."""
        actor = self.handover.new_classes.find("actors", actor_type)
        assert actor is not None
        kinds = {
            split_type(field["type"])[0]
            for body in (actor.body, *actor.excerpt()["classes"].values())
            for field in body["fields"]
            if field["name"] == name
        }
        return kinds <= NUMBERS and all(
            only_adds_to(self.handover.new, route, name) for route in routes
        )

    def _fields_written_by(self, command: Route, among: set[str]) -> Iterator[tuple[int, str]]:
        new = self.handover.new
        classes = self.handover.new_classes
        own = command.actor.id
        others = types_used_by(new, command) - {own}
        changed = names_changed_by(new, command)
        for name in filter(None, among & (changed | strings_used_by(new, command))):
            # If another class has this field too, the job probably copies it there.
            if targets := [id for id in others if classes.count_parts(id, name)]:
                yield from ((id, name) for id in targets)
            elif name in changed and classes.count_parts(own, name):
                yield own, name

    # Removed fields

    def _unread_values(self) -> Iterator[Obstacle]:
        handover = self.handover
        for id, check in handover.checks.items():
            actor = handover.old.actor_types[id]
            for problem, holders in sorted(check.findings.holders.items()):
                readers = self._only_readers(id, problem, len(holders))
                if not readers or not (unread := self._unread(id, holders)):
                    continue
                held = holding(problem, len(unread), f"{actor.name} actor")
                sentence = f"{held} that no migration has read"
                if any(has_loop(handover.new, reader) for reader in readers):
                    handover.dropped.append(sentence)  # It has chosen among the actors.
                else:
                    yield Obstacle(
                        f"{sentence} ({some_keys(actor, unread)})",
                        f"read it for each actor of {handover.new.actor_types[id].name}.all()",
                    )

    def _only_readers(self, id: int, problem: Problem, holders: int) -> list[Route]:
        """The pending migrations that vouch for a loss; empty if an applied one does."""
        history = self.handover.migrations
        if not self.handover.has_consent(id, problem, holders):
            return []
        if is_read(id, problem.name, history.completed(holders)):
            return []
        return [
            history.new.migrations[name]
            for name, migration in history.starting.items()
            if is_read(id, problem.name, [migration])
        ]

    def _unread(self, id: int, holders: Collection[bytes]) -> Instances:
        seen = self.run.seen.get(id, ())
        remaining = self.run.state.actors[id]
        return Instances((key, None) for key in holders if key not in seen and key in remaining)

    # Schedules

    def _ended_schedules(self, outputs: list[Output]) -> Iterator[Obstacle]:
        new = self.handover.new
        replaced = self.run.replaced_schedules
        migrations = (new.migrations[name] for name in self.handover.pending)
        if not replaced or any(RECURRENCE & names_used_by(new, each) for each in migrations):
            return
        timers = (output for output in outputs if isinstance(output, SetTimer))
        counts = Counter(timer.message_id for timer in timers if timer.id in replaced)
        for id, count in sorted(counts.items()):
            route = new.timers[id]
            if TIMER_CALLS.isdisjoint(names_used_by(new, route)):  # It does not set its next run.
                yield Obstacle(
                    f"a migration turns {counted(count, 'schedule')} into a single run of "
                    f"{route.method.name}",
                    "where a taken timer has `cron` or `every`, call `context.schedule`",
                )
