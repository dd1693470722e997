"""Decides whether a build may take over the state. No stored value changes its meaning, and one
disappears only where the author's code or the operator has said so.

It goes through the actors and the inventory (inventory.py), and applies one check to all their values
(meanings.py). The author consents to the loss of a field in an upcaster, or with a migration that reads
it. For a rollback, only the operator can consent.

A new build must also be able to read every value that the old *types* allow, so that it does not pass
in staging and fail in production. A rollback cannot be edited, and is judged by the values alone.

The verdict depends on the two builds and on the state at the activating entry, and on nothing else, so
all replicas agree. Values are looked at only if their class has changed in a way that could harm them.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from functools import cached_property
from heapq import nsmallest

import msgspec
from attrs import Factory, define, evolve

from ...app import App
from ...codec.integers import decode_any, encode
from ...context import CancelTimer, Lifetime, Output
from ...errors import BuildRefused
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.state import UNKNOWN_FINGERPRINT, State
from ...machine_state.timers import Timer
from ...protocol.rules import NEWEST, Rules
from ...schema.field_compatibility import FieldComparison, Schema
from ...snapshot import reader, writer
from ...versions import Fields
from ..converting.build_change import Actors, as_written, guesses_renames
from ..converting.findings import Instances, converting
from ..converting.former_timers import FormerTimers
from ..converting.rewritten_fields import RewrittenFields
from ..converting.stored_messages import timers_with
from ..inspecting.upcaster_trials import (
    SAMPLE_BYTES_MAX,
    impure_upcasters,
    invented_fields,
)
from ..judge_protocol import GiveUp, MigrationRun, Plan, Records, Verdict
from ..report import ReleaseReport, counted
from .actor_check import ActorCheck
from .event_keys import events_with_harmed_keys, key_types_to_remember
from .findings import Check, Findings
from .former_events import FormerEvents
from .inventory import EVENTS, HELD_EVENTS, PARTS, TIMERS, Harm, Part, Stake
from .key_check import KEY, KEY_REMEDY, KeyCheck
from .lost_values import Losses
from .meanings import Meanings, Problem
from .message_check import Harmed, MessageCheck
from .migration_code import intent_of, is_read
from .migration_history import DroppedPart, MigrationHistory
from .migration_review import MigrationReview
from .obstacles import Obstacle, holding, refusal_for, remedy_for, some_keys
from .stored_classes import StoredClasses, changed_classes


@define(eq=False, slots=False)
class Handover:
    """One change from the App `old` to `new`. It implements `Judge`."""

    old: App
    new: App
    state: State
    """The state as the old build has left it."""
    timers: FormerTimers
    is_rollback: bool = False
    may_drop: bool = False
    """Whether an operator has consented to the loss of values."""
    dropped_classes: Collection[str] = ()
    """The names of the classes whose actors an operator wants a rollback to drop."""
    rules: Rules = Rules(NEWEST)  # noqa: RUF009 (it is frozen)
    """The rules of the new build."""
    dropped: list[str] = Factory(list[str])
    """What is lost by the operator's consent, or because a migration has passed over its actor."""
    _given_up: list[str] = Factory(list[str])
    """What can no longer be retried or read, and needs no consent."""
    _give_ups: list[GiveUp] = Factory(list[GiveUp])

    # The steps

    def judge(self, prepared: Mapping[int, Findings]) -> Verdict:
        """Check the stored values.

        Where a class has another version or a renamed field, checking an actor converts it. The
        caller keeps these results, so that no upcaster has to run again. `prepared` has the
        findings for the types that a preparation has examined; those are not examined again.

        Raises BuildRefused or SnapshotRefused if the build must not take over.
        """
        self._count_dropped_classes()
        self.judge_code()
        converted: dict[int, Actors] = {}
        for id, check in self.checks.items():
            if id in prepared:
                check.findings = prepared[id]
            elif self.state.actors.get(id):
                with self.converting():
                    passed = check.examine(self._stored_actors(id))
                if check.converts:
                    converted[id] = Actors(passed, {}, untracked=passed)
        obstacles = [*self._actor_obstacles(), *self._message_obstacles()]
        if not self.is_rollback:
            obstacles += self.migrations.obstacles(self.old_classes, self.new_classes)
        if not self.pending:
            obstacles += self._timer_obstacles(())
        self.judge_losses(obstacles)
        return Verdict(self.plan(), converted, [*self.dropped], self._given_up, self._give_ups)

    def judge_code(self) -> None:
        """The part of `judge` that looks at no actor."""
        if fault := next(filter(None, self._faults()), None):
            raise BuildRefused(fault)

    def judge_actors(self) -> None:
        """The part of `judge` that follows from the findings of `checks`, once they are complete."""
        self._overcome(list(self._actor_obstacles()))

    def judge_migrations(self, run: MigrationRun) -> list[str]:
        """Return what else is lost. Raises BuildRefused if the migrations must be rolled back."""
        known = len(self.dropped)
        MigrationReview(self, run).judge()
        return self.dropped[known:]

    def report_drops(self, report: ReleaseReport) -> None:
        """These rules count no drops."""

    def judge_timers(self, outputs: Iterable[Output]) -> None:
        """Raises BuildRefused for the timers that the migrations with these outputs have left."""
        self.judge_losses(list(self._timer_obstacles(outputs)))

    def judge_losses(self, obstacles: list[Obstacle]) -> None:
        """Raises BuildRefused unless the operator's consent lifts these obstacles."""
        self.dropped += self._overcome(obstacles)

    def plan(self) -> Plan:
        """What has to leave the state."""
        return Plan(self._unreadable_timers(), self._dropped_types, self._schemas)

    def records(self, state: State) -> Records | None:
        """What the new state has to note."""
        fingerprints = dict(self._fingerprints())
        former_events = self._former_events.after_switch()
        former_keys = key_types_to_remember(self.old, self.new, self.state)
        noted = evolve(state, migrations=dict(state.migrations))
        if self.rules.values_kept:
            self.migrations.record(noted)
            self.migrations.record_removals(noted, set(self._dropped_parts()))
        return Records(fingerprints, former_events, former_keys, noted.migrations)

    def converting(self) -> AbstractContextManager[None]:
        """The setting in which the new build's upcasters and decoders run."""
        return converting(self.old_classes.schema, self.rules, sorts_sets=self._sorts_sets)

    # The two builds

    @property
    def compares_types(self) -> bool:
        """Whether the new build must read all that the old types allow, and not only what is stored."""
        return not self.is_rollback

    @cached_property
    def old_classes(self) -> StoredClasses:
        """The classes of the old build."""
        return self._classes_of(self.old)

    @cached_property
    def new_classes(self) -> StoredClasses:
        """The classes of the new build."""
        return self._classes_of(self.new)

    def _classes_of(self, app: App) -> StoredClasses:
        schema = msgspec.json.decode(app.schema_json())
        return StoredClasses(schema, app, takes_any_text=self.rules.texts_are_no_decimals)

    @property
    def changed(self) -> Mapping[str, frozenset[int]]:
        """The ids of the classes that differ, under "actor" and "message"."""
        return changed_classes(self.old, self.new)

    @cached_property
    def migrations(self) -> MigrationHistory:
        """Which migrations have run."""
        return MigrationHistory(self.old, self.new, self.state, self.is_rollback)

    @property
    def pending(self) -> list[str]:
        """The migrations that are to run."""
        return self.migrations.pending

    @cached_property
    def checks(self) -> dict[int, Check]:
        """The checks of the actor types whose values could be harmed, by id."""
        checks: dict[int, Check] = {}
        changed = self.changed["actor"]
        for id in sorted(self.old.actor_types.keys() & self.new.actor_types.keys()):
            before = self.old.actor_types[id]
            after = self.new.actor_types[id]
            keys = KeyCheck.between(before, after)
            if id not in changed and keys is None:
                continue
            if self.compares_types and after.versions.refusal(before.version):
                continue  # The conversion refuses the build.
            was = self.old_classes.find("actors", id)
            now = self.new_classes.find("actors", id)
            assert was is not None and now is not None
            intent = intent_of(after.versions, before.version)
            meanings = Meanings(was, now, intent, may_rename=after.version <= before.version)
            is_followed = self.rules.upcasts_followed and self.pending
            rewritten = RewrittenFields(now.body) if is_followed else None
            check = ActorCheck(before, after, self.new, meanings, keys, rewritten)
            if meanings.risks or check.converts or check.keys:
                checks[id] = check
        return checks

    @cached_property
    def losses(self) -> dict[int, Losses]:
        """By actor type, the fields that are lost although no upcaster runs."""
        return self._losses("actors", self.old.actor_types)

    def loses_within(self, actor_type: int, field: str) -> bool:
        """Whether a field of a class that keeps its version is gone, or something within it is."""
        return actor_type in self.losses and self.losses[actor_type].affects(field)

    @cached_property
    def unreadable(self) -> set[int]:
        """The ids of the timer messages whose method is gone, or takes other types."""
        return {
            id
            for id, route in self.old.timers.items()
            if id not in self.new.timers
            or self.new.timers[id].actor.id != route.actor.id
            or (self.compares_types and self._breaks("messages", id))
        }

    @cached_property
    def _sorts_sets(self) -> bool:
        return self.old.sorts_sets(self.rules)

    @property
    def _schemas(self) -> tuple[Schema, Schema]:
        return self.old_classes.schema, self.new_classes.schema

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

    # Faults, to which no operator can consent

    def _faults(self) -> Iterator[str]:
        """Yield the reasons to refuse the build. Some strings are empty."""
        if not self.compares_types:
            yield from map(self._why_class_cannot_return, sorted(self.old.actor_types))
        if self.rules.stored_values_checked:
            impure = impure_upcasters(self.old_classes.schema, self.new, self._some_actors)
            yield from (each.sentence for each in impure)
        yield from (each.sentence for each in invented_fields(self.old_classes.schema, self.new))
        yield from self._unawaited_effects()
        yield from self.migrations.faults()

    def _some_actors(self, actor_type: int) -> list[Fields]:
        """The plain values of up to two actors, which are the same on every replica."""
        instances = self.state.actors.get(actor_type, Instances())
        keys = [
            key
            for key in nsmallest(2, instances)
            if (actor_type, key) not in self.state.quarantined
        ]
        with self.converting():
            bodies = [encode(instances[key]) for key in keys]
        return [decode_any(body) for body in bodies if len(body) <= SAMPLE_BYTES_MAX]

    def _why_class_cannot_return(self, id: int) -> str:
        actor = self.old.actor_types[id]
        heir = self.new.actor_types.get(id)
        instances = self.state.actors.get(id)
        if not instances or actor.is_keyless or id in self._dropped_types:
            return ""
        if heir is None:
            return (
                f"it lacks the class {actor.name}, which has {counted(len(instances), 'actor')}: to "
                f"drop them, run `leftfold upgrade --back --drop-actors {actor.name}`"
            )
        if heir.key is not actor.key:
            return f"the keys of {actor.name} have another type in it"
        if heir.version < actor.version and id not in self.state.fingerprints:
            return self._version_has_risen(id)
        return ""

    def _version_has_risen(self, id: int) -> str:
        actor = self.old.actor_types[id]
        cause = f"an upcaster or a command has written actors of version {actor.version}"
        if self.state.fingerprints.get(id) == UNKNOWN_FINGERPRINT:
            cause = (
                "since a quarantine it is unknown whether its actors still have their old values"
            )
        return f"{actor.name} has version {self.new.actor_types[id].version} in it, and {cause}"

    def _unawaited_effects(self) -> Iterator[str]:
        gone = self.old.results_lost_in(self.new)
        timers = timers_with(self.state, {EFFECT} if gone else ())
        counts = Counter(
            (timer.actor_type, decode_effect(timer.body).message_id) for timer in timers
        )
        for waiting in sorted(gone & counts.keys()):
            route = self.old.results[waiting]
            effects = counted(counts[waiting], "pending effect")
            yield (
                f"{route.actor.name} has {effects} of the class {route.message.__qualname__}, and no "
                "method for it: keep the class and the method until `leftfold effects` lists none"
            )

    # Actors

    @cached_property
    def _dropped_types(self) -> dict[int, str]:
        """The names of the dropped classes that the new build really lacks, by id."""
        return {
            id: actor.name
            for id, actor in sorted(self.old.actor_types.items())
            if actor.name in self.dropped_classes and id not in self.new.actor_types
        }

    def _count_dropped_classes(self) -> None:
        for name in self.dropped_classes:
            if name not in self._dropped_types.values():
                raise BuildRefused(
                    f"--drop-actors takes a class that only the active build has, and {name} is none"
                )
        for id, name in self._dropped_types.items():
            self.dropped.append(counted(len(self.state.actors.get(id, ())), f"{name} actor"))

    def _stored_actors(self, actor_type: int) -> Instances:
        actor = self.old.actor_types[actor_type]
        return as_written(actor, self.state.actors[actor_type], self.state)

    def _actor_obstacles(self) -> Iterator[Obstacle]:
        for id, check in self.checks.items():
            findings = check.findings
            is_lowered = self.new.actor_types[id].version < self.old.actor_types[id].version
            is_written = findings.fingerprint != self.state.fingerprints.get(id)
            if is_lowered and findings.hashes and is_written:
                raise BuildRefused(self._version_has_risen(id))
            for problem in sorted(findings.holders):
                if not self.has_consent(id, problem, len(findings.holders[problem])):
                    yield self._actor_obstacle(id, problem, findings.holders[problem])

    def has_consent(self, id: int, problem: Problem, holders: int) -> bool:
        """Whether a migration vouches for this loss in so many actors."""
        if self.is_rollback or not problem.is_removal:
            return False
        return is_read(id, problem.name, self.migrations.vouching(holders))

    def _actor_obstacle(self, id: int, problem: Problem, holders: Instances) -> Obstacle:
        actor = self.old.actor_types[id]
        heir = self.new.actor_types[id]
        sentence = holding(problem, len(holders), f"{actor.name} actor")
        remedy = remedy_for(problem, heir.name, actor.version, heir.version)
        if problem.is_loss:
            return Obstacle(sentence, self.migrations.advice_for(id, problem.name) or remedy)
        has_text_keys = actor.has_text_keys or heir.has_text_keys
        if has_text_keys and (problem.owner, problem.name) == (actor.name, KEY):
            remedy = "delete these actors, and try again" if self.is_rollback else KEY_REMEDY
        elif self.is_rollback:
            remedy = "change these actors with commands or `leftfold set`, and try again"
        return Obstacle(f"{sentence} ({some_keys(actor, holders)})", remedy, can_be_dropped=False)

    def _fingerprints(self) -> Iterator[tuple[int, int]]:
        """Yield the items of `State.fingerprints` for the new build."""
        in_quarantine = {actor_type for actor_type, _ in self.state.quarantined}
        for id, check in self.checks.items():
            if self.new.actor_types[id].version <= self.old.actor_types[id].version:
                continue
            if id in in_quarantine:
                yield id, UNKNOWN_FINGERPRINT
            elif len(check.findings.hashes) == len(self.state.actors.get(id, ())):
                yield id, check.findings.fingerprint

    def _dropped_parts(self) -> Iterator[DroppedPart]:
        """Yield the classes, fields and timer methods that the new build lacks. One that holds
        nothing counts too: its backfill may not have begun, or have found nothing to copy yet."""
        for id in self.old.actor_types.keys() - self.new.actor_types.keys():
            if not self.old.actor_types[id].is_keyless:
                yield DroppedPart(id, "")
        for id, check in self.checks.items():
            assert isinstance(check, ActorCheck), "cluster version 8 records no removals"
            for problem in (risk for risk in check.meanings.risks if risk.is_loss):
                is_nested = problem.owner != self.old.actor_types[id].name
                constructor = problem.owner if is_nested else ""
                yield DroppedPart(id, problem.name, constructor, check.meanings.is_scalar(problem))
        for id in self.unreadable | {timer.message_id for timer, _ in self._harmed_timers}:
            route = self.old.timers[id]
            method = route.method.name.rpartition(".")[2]
            yield DroppedPart(route.actor.id, method, route.message.__name__)

    # Messages

    @cached_property
    def _message_check(self) -> MessageCheck:
        return MessageCheck(self.old, self.new, self.old_classes, self.new_classes)

    @cached_property
    def _former_events(self) -> FormerEvents:
        return FormerEvents(self.old_classes, self.new_classes, self.new, self.state)

    def _harmed(self, part: Part) -> list[Harmed]:
        if self.old.schema_json() == self.new.schema_json():
            return []
        with self.converting():
            return list(self._message_check.harmed(self.state, part, self._harms_to(part)))

    def _harms_to(self, part: Part) -> frozenset[Harm]:
        return part.harms_of_rollback if self.is_rollback else part.harms

    def _event_key_obstacles(self, part: Part) -> Iterator[Obstacle]:
        harms = self._harms_to(part)
        harmed = list(events_with_harmed_keys(self.old, self.new, self.state, part, harms))
        self._give_up(part, harmed)
        remedy = f"keep the type of the key until no such {part.noun} is left"
        return self._obstacles_in(evolve(part, remedy=remedy), harmed)

    def _message_obstacles(self) -> Iterator[Obstacle]:
        for part in PARTS:
            if part is TIMERS:
                continue
            harmed = self._harmed(part)
            if part in (EVENTS, HELD_EVENTS):
                yield from self._event_key_obstacles(part)
                with self.converting():
                    harmed += self._former_events.misread(part, besides=harmed)
            self._give_up(part, harmed)
            obstacles = self._obstacles_in(part, harmed)
            if part.stake is Stake.SPARE:
                self._given_up += (each.problem for each in obstacles)
            else:
                yield from obstacles

    def _give_up(self, part: Part, harmed: list[Harmed]) -> None:
        if part.give_up is not None:
            self._give_ups += ((part.give_up, thing) for thing, _ in harmed)

    def _obstacles_in(self, part: Part, harmed: Iterable[Harmed]) -> Iterator[Obstacle]:
        counts = Counter(problem for _, problems in harmed for problem in problems)
        remedy = f"wait until no such {part.noun} is left" if self.is_rollback else part.remedy
        for problem, count in sorted(counts.items()):
            can_be_dropped = problem.is_loss or part.stake is not Stake.UNDER_WAY
            hint = self._message_check.remedies.get(problem)
            advice = remedy if self.is_rollback or hint is None else hint
            yield Obstacle(holding(problem, count, part.noun), advice, can_be_dropped)

    @cached_property
    def _harmed_timers(self) -> list[Harmed]:
        """It is computed before they are set aside."""
        harmed = {timer.id: (timer, problems) for timer, problems in self._harmed(TIMERS)}
        for timer in timers_with(self.state, self.unreadable & self.new.timers.keys()):
            name = self.old.timers[timer.message_id].method.name
            harmed[timer.id] = timer, {Problem(name, "", "takes other arguments", Harm.UNREADABLE)}
        return [*harmed.values()]

    def _unreadable_timers(self) -> list[Timer]:
        return [
            timer
            for timer, problems in self._harmed_timers
            if not all(problem.is_loss for problem in problems)
        ]

    def _timer_obstacles(self, outputs: Iterable[Output]) -> Iterator[Obstacle]:
        timers = [timer for timer, _ in self._harmed_timers]
        left = {timer.id for timer in not_cancelled(timers, outputs)}
        harmed = [(timer, problems) for timer, problems in self._harmed_timers if timer.id in left]
        return self._obstacles_in(TIMERS, harmed)

    # The verdict

    def _overcome(self, obstacles: list[Obstacle]) -> list[str]:
        """Return what the operator's consent drops. Raises if any obstacle remains."""
        if all(self.may_drop and each.can_be_dropped for each in obstacles):
            return [each.problem for each in obstacles]
        if self.compares_types:
            self._check_readable()
        raise refusal_for(obstacles, is_rollback=self.is_rollback)

    def _check_readable(self) -> None:
        """Raises SnapshotRefused where no consent would help, so that none is asked for."""
        header = writer.header(self.old, self.state, 0)
        types = header.actor_types.items()
        actors = {id: each for id, each in types if not self.old.actor_types[id].is_keyless}
        stored = evolve(header, actor_types=actors, timers={})
        reader.check_fits(self.new, stored, guesses_renames=guesses_renames(self.state))


def not_cancelled(timers: list[Timer], outputs: Iterable[Output]) -> list[Timer]:
    """The timers that are left after the migrations with these outputs."""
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
