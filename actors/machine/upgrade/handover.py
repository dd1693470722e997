"""Decides whether a build may take over the state: a stored value disappears only where the author's
code or the operator has said so.

A build is refused if it drops a field in which an actor, a pending timer or effect, or a job
holds something other than the default. An upcaster is consent, and so is a migration that reads the field;
for a rollback, only the operator's flag is. A build is also refused if an upcaster relies on a
migration that has not run, or if a migration that has run returns under another name.

The verdict depends on the two builds and on the state at the activating entry, and on nothing else, so
all replicas agree. A build that drops nothing is judged without a look at any actor or timer.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property

import msgspec
from attrs import Factory, define, evolve, frozen

from ...app import App
from ...context import CancelTimer, Lifetime, Output
from ...errors import BuildRefused
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.state import AppliedMigration, State
from ...machine_state.timers import Parked, Schedule, Timer
from ...message import is_boxed, message_versions
from ...protocol.error_texts import DROPS
from ...schema.field_compatibility import FieldComparison, Schema
from ...schema.routes import reply_types
from ...snapshot import reader, writer
from .build_change import guesses_renames
from .dropped_values import Losses, Lost
from .migration_code import applied_by, described, repeated_migration, unmet_dependency, unread
from .upgrade_checks import invented_fields

ABORTED = "an operator has aborted its activation"
ROLLBACK_REMEDY = "to drop these values, run `leftfold upgrade --back --drop-values`"


@frozen
class PendingTimer:
    """A timer, with what the state holds besides it."""

    timer: Timer
    parked: Parked | None
    schedule: Schedule | None


@frozen
class Loss:
    """Stored values that a build drops."""

    problem: str
    remedy: str


@define(eq=False, slots=False)
class Handover:
    """One change from the App `old` to `new`. Both have the ids of the log."""

    old: App
    new: App
    state: State
    """The state as the old build has left it."""
    is_rollback: bool = False
    may_drop: bool = False
    """Whether an operator has consented to any loss."""
    dropped: list[str] = Factory(list[str])
    """What is lost by that consent."""
    aside: dict[int, PendingTimer] = Factory(dict[int, PendingTimer])
    """The timers that the new build cannot read, by id, while they are not in the state."""

    @cached_property
    def pending(self) -> list[str]:
        """The migrations that are to run."""
        return self.new.migrations_after(self.state.ids)

    @cached_property
    def applied(self) -> dict[str, AppliedMigration]:
        """The migrations that have run, by name."""
        return applied_by(self.old, self.state)

    @cached_property
    def losses(self) -> dict[int, Losses]:
        """By actor type, the fields that are lost although no upcaster runs."""
        return self._losses("actors", self.old.actor_types)

    @cached_property
    def unreadable(self) -> set[int]:
        """The ids of the timer messages whose method is gone, or takes other types."""
        return {
            id
            for id, route in self.old.timers.items()
            if id not in self.new.timers
            or self.new.timers[id].actor.id != route.actor.id
            or self._breaks("messages", id)
        }

    def judge(self, counts: Mapping[int, Counter[Lost]] | None = None) -> None:
        """Raises BuildRefused. If migrations are pending, `judge_timers` has to follow them.

        `counts` is the result of `Losses.count` for each type in `losses`, if the caller has it.
        """
        if fault := next(filter(None, self._faults()), None):
            raise BuildRefused(fault)
        timers = () if self.pending else self._timer_losses(())
        self._refuse(
            [*self._actor_losses(counts), *self._effect_losses(), *self._job_losses(), *timers]
        )

    def judge_timers(self, outputs: Iterable[Output]) -> None:
        """Raises BuildRefused for the timers that the migrations with these outputs have left."""
        self._refuse(list(self._timer_losses(outputs)))

    def set_timers_aside(self) -> None:
        """Take the unreadable timers out of the state, before it is converted."""
        timers = self.state.timers
        for timer in self._timers_with(self.unreadable):
            self.aside[timer.id] = self.with_details(timer)
            timers.take(timer.id)

    def restore_timers(self) -> None:
        """Undo `set_timers_aside`, since the build is refused."""
        timers = self.state.timers
        for id, pending in self.aside.items():
            timers.restore(pending.timer)
            if pending.parked is not None:
                timers.parked[id] = pending.parked
            if pending.schedule is not None:
                timers.schedules[id] = pending.schedule
        self.aside.clear()

    def with_details(self, timer: Timer) -> PendingTimer:
        """A timer of the old build, whether or not it was set aside."""
        timers = self.state.timers
        id = timer.id
        return self.aside.get(id) or PendingTimer(
            timer, timers.parked.get(id), timers.schedules.get(id)
        )

    def timers_with(self, messages: Collection[int]) -> list[Timer]:
        """The old build's timers with these messages, including those that were set aside."""
        aside = (pending.timer for pending in self.aside.values())
        return [*self._timers_with(messages), *(t for t in aside if t.message_id in messages)]

    def _timers_with(self, messages: Collection[int]) -> list[Timer]:
        timers = self.state.timers.by_id
        if not any(id in messages for id, _ in timers.kinds()):
            return []
        return [timer for timer in timers.values() if timer.message_id in messages]

    @cached_property
    def _starting(self) -> dict[str, AppliedMigration]:
        return {name: described(self.new, self.new.migrations[name]) for name in self.pending}

    def _faults(self) -> Iterator[str]:
        """Mistakes in the new code, to which no operator can consent. Some strings are empty."""
        old = self.old
        new = self.new
        ids = self.state.ids
        yield from (invention.sentence for invention in invented_fields(self._schemas[0], new))
        yield from self._unawaited_effects()
        for name, migration in self._starting.items():
            yield repeated_migration(new, name, migration, self.applied)
        for id, actor in old.actor_types.items():
            if id in new.actor_types and self.state.actors.get(id):
                yield unmet_dependency(new, new.actor_types[id].versions, actor.version, ids)
        for id in sorted(old.messages.keys() & new.versions.keys()):
            versions = message_versions(new.messages[id])
            yield unmet_dependency(new, versions, old.versions.get(id, 0), ids)

    def _unawaited_effects(self) -> Iterator[str]:
        gone = self.old.results.keys() - self.new.results.keys()
        timers = self._timers_with({EFFECT} if gone else ())
        counts = Counter(
            (timer.actor_type, decode_effect(timer.body).message_id) for timer in timers
        )
        for waiting in sorted(gone & counts.keys()):
            route = self.old.results[waiting]
            effects = _counted(counts[waiting], "pending effect")
            yield (
                f"{route.actor.name} has {effects} of the class {route.message.__qualname__}, and no "
                "method for it: keep the class and the method until `leftfold effects` lists none"
            )

    # Losses

    @cached_property
    def _schemas(self) -> tuple[Schema, Schema]:
        old, new = (msgspec.json.decode(app.schema_json()) for app in (self.old, self.new))
        return old, new

    def _same_version(self, table: str, id: int) -> tuple[Schema, Schema] | None:
        """A class in both schemas, unless it is gone or has another version."""
        was, now = (schema[table].get(str(id)) for schema in self._schemas)
        return (was, now) if was and now and was["version"] == now["version"] else None

    def _breaks(self, table: str, id: int) -> bool:
        pair = self._same_version(table, id)
        guesses = table != "actors" or guesses_renames(self.state)
        faults = FieldComparison(*self._schemas, guesses).fields(*pair, "") if pair else ()
        return any(fault.breaks for fault in faults)

    def _losses(self, table: str, ids: Iterable[int]) -> dict[int, Losses]:
        """Where a class cannot read the old bytes at all, the conversion refuses the build."""
        pairs = {id: pair for id in sorted(ids) if (pair := self._same_version(table, id))}
        found = {id: Losses(*self._schemas, *pair) for id, pair in pairs.items()}
        return {id: each for id, each in found.items() if each and not self._breaks(table, id)}

    def _actor_losses(self, counts: Mapping[int, Counter[Lost]] | None) -> Iterator[Loss]:
        migrations = [] if self.is_rollback else [*self.applied.values(), *self._starting.values()]
        for id, losses in self.losses.items():
            actor = self.old.actor_types[id]
            fields = unread(id, losses.fields, migrations)
            if not fields:
                continue
            instances = self.state.actors.get(id) or {}
            held = losses.count(instances.values()) if counts is None else counts[id]
            remedy = (
                f"keep the field, read it in a @migration, or give {self.new.actor_types[id].name} "
                f"version={actor.version + 1} and an @upcast(from_version={actor.version})"
            )
            for lost in filter(held.get, fields):
                yield Loss(_holding(lost, held[lost], f"{actor.name} actor"), remedy)

    def _timer_losses(self, outputs: Iterable[Output]) -> Iterator[Loss]:
        losses = self._losses("messages", self.old.timers.keys() - self.unreadable)
        left = _not_cancelled(self.timers_with({*losses, *self.unreadable}), outputs)
        for id in sorted({timer.message_id for timer in left}):
            route = self.old.timers[id]
            bodies = [t.body for t in left if t.message_id == id]
            name = route.method.name
            taking = f'call take_timers(actor, "{name.rpartition(".")[2]}") in a @migration'
            if id in self.unreadable:
                change = "takes other arguments" if id in self.new.timers else "is gone"
                problem = f"{name} {change}, and has {_counted(len(bodies), 'pending timer')}"
                yield Loss(problem, f"keep the method, give its new name `was=`, or {taking}")
                continue
            held = losses[id].count(map(route.decode, bodies))
            for lost in sorted(held):
                remedy = f"keep it until they have fired, or {taking}"
                yield Loss(_holding(lost, held[lost], "pending timer"), remedy)

    def _effect_losses(self) -> Iterator[Loss]:
        """An effect holds its message, and its result while that waits for delivery."""
        old = self.old
        timers = self.state.timers
        messages = {route.message for route in old.results.values()}
        classes = messages | {reply for message in messages for reply in reply_types(message)}
        losses = self._losses(
            "messages", (id for id, cls in old.messages.items() if cls in classes)
        )
        held = Counter[tuple[int, Lost]]()
        dropped = (each.timer for each in timers.dropped.values())
        for timer in (*self._timers_with({EFFECT}), *dropped) if losses else ():
            effect = decode_effect(timer.body)
            for part in (effect, effect.outcome):
                if part is None or (id := part.message_id) not in losses:
                    continue
                with suppress(msgspec.MsgspecError):  # The outcome of a returned post is the post.
                    value = old.decode(id, part.body, part.version)
                    value = old.messages[id](value) if is_boxed(old.messages[id]) else value
                    held.update((id, lost) for lost in losses[id].count([value]))
        for (id, lost), count in sorted(held.items()):
            remedy = "keep it until `leftfold effects` lists none"
            if "boxed" not in (was := self._schemas[0]["messages"][str(id)]):
                remedy += f", or give {was['name']} version={was['version'] + 1} and an @upcast"
            yield Loss(_holding(lost, count, "pending effect"), remedy)

    def _job_losses(self) -> Iterator[Loss]:
        """If the method of a running job is gone, the conversion refuses the build."""
        jobs = self.state.jobs.running.values()
        calls = [call for job in jobs for call in (*job.commands, job.then) if call is not None]
        for id, losses in self._losses("messages", {call.message_id for call in calls}).items():
            held = losses.count(self.old.decode(id, c.body) for c in calls if c.message_id == id)
            for lost in sorted(held):
                remedy = "keep it until `leftfold jobs` shows that they have ended"
                yield Loss(_holding(lost, held[lost], "running job"), remedy)

    def _refuse(self, losses: list[Loss]) -> None:
        problems = [loss.problem for loss in losses]
        if self.may_drop:
            self.dropped += problems
        elif losses:
            self._check_readable()
            remedies = [ROLLBACK_REMEDY] if self.is_rollback else [loss.remedy for loss in losses]
            remedy = "; ".join(dict.fromkeys(remedies))
            raise BuildRefused(f"{DROPS}: {'; '.join(problems)}. {remedy[0].upper()}{remedy[1:]}")

    def _check_readable(self) -> None:
        """Raises SnapshotRefused where no consent would help, so that none is asked for."""
        header = writer.header(self.old, self.state, 0)
        types = header.actor_types.items()
        actors = {id: each for id, each in types if not self.old.actor_types[id].is_keyless}
        stored = evolve(header, actor_types=actors, timers={})
        reader.check_fits(self.new, stored, guesses_renames=guesses_renames(self.state))


def _not_cancelled(timers: list[Timer], outputs: Iterable[Output]) -> list[Timer]:
    cancelled = set[tuple[object, int, bytes]]()
    deleted = set[tuple[int, bytes]]()
    for output in outputs if timers else ():
        if type(output) is CancelTimer:
            cancelled.add((output.id, output.actor_type, output.key))
        elif type(output) is Lifetime and not output.begins:
            deleted.add((output.actor_type, output.key))
    return [
        timer
        for timer in timers
        if (timer.id, timer.actor_type, timer.key) not in cancelled
        and (timer.actor_type, timer.key) not in deleted
    ]


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' * (count != 1)}"


def _holding(lost: Lost, count: int, noun: str) -> str:
    verb = "holds" if count == 1 else "hold"
    return f"{lost.owner}.{lost.name} is gone, and {_counted(count, noun)} {verb} a value in it"
