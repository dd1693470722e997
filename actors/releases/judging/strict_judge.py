"""Decides whether a build may take over the state. judge_protocol.py documents the public methods.

Suppose that a new build lacks the field `Order.note`. If no order has a note, nothing is lost. If
some have one, the author may have meant to drop it, or may have renamed it and forgotten `Was`. The
judge does not guess: it refuses the build unless the build declares the loss, or an operator
consents to it.

It goes through the actors (actor_check.py), and through the messages in all other parts of the
state (message_check.py). It compares the schemas first, and looks at values only where a class has
changed in a way that could harm them.

A *fault*, such as a changed type of key, always refuses the build. An *obstacle* is a problem of
stored values that the build has not declared, and an operator's consent lifts those that only drop
something. From cluster version 11 on, a refusal lists all faults and obstacles together.

Some names recur:

- `may_drop` is the operator's consent.
- A `Problem` is one harmful change of one field. It `is_named` if the build has declared it, and
  its `declaration` is the code that would do so, or "" if nothing can. Its *holders* are the actors
  that have a harmed value.
- A `Part` is one kind of stored message, such as the pending timers, and a *thing* is one item of
  it (inventory.py). To *give up* a thing is to make sure that nothing decodes it again.
- A class's *heir* is the new build's class with the same id.
- `compares_values` is the rule that begins with cluster version 11. The *cluster version* fixes
  leftfold's own behavior, so that an old log replays as it first ran.
- `old` is the active build, and `new` the incoming one. `_is_older` says that `new` is evidently
  earlier code, as in a rollback, so that no remedy may advise editing it.
- `pending` lists the migrations that this release is to run.
- A *preparation* examines the actors ahead of the release, in slices, to shorten its pause.

`judge` is the main routine. The sections after it find the faults of whole classes, and the
obstacles in actors, in messages and in timers. `_losses_or_refusal` makes the decision.

The invariant: the verdict depends only on the two builds' declarations and on the stored values, so
every replica and every replay reaches the same one.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from functools import cached_property

from attrs import evolve

from ...context import CancelTimer, Lifetime, Output
from ...errors import BuildRefused
from ...machine_state.jobs import StoredJob
from ...machine_state.state import UNKNOWN_FINGERPRINT, State
from ..converting.build_change import Actors, as_written, rules_of
from ..converting.findings import Instances
from ..converting.lost_fields import losing_fields
from ..converting.rewritten_fields import RewrittenFields
from ..judge_protocol import GiveUp, MigrationRun, Plan, Records, Verdict
from ..report import Drop, ReleaseReport, counted
from .actor_check import ActorCheck
from .build_pair import BuildPair
from .declarations import DRAWN, GONE, IRREVERSIBLE, REQUIRED, Declarations, Problem, removal_of
from .drops import drops_of_actors, drops_of_messages
from .event_keys import events_with_harmed_keys, key_types_to_remember
from .findings import Findings
from .former_events import FormerEvents
from .graph_check import GraphCheck
from .inventory import (
    DROPPED_RESULTS,
    EFFECTS,
    EVENTS,
    GIVEN_UP_EFFECTS,
    HELD_EVENTS,
    TIMERS,
    Harm,
    Part,
    Stake,
    parts_at_stake,
)
from .key_check import KEY, KEY_REMEDY, KeyCheck
from .load_check import LoadCheck
from .message_check import Harmed, MessageCheck
from .migration_rules import MigrationRules
from .refusals import (
    Obstacle,
    declaring,
    defaulting,
    fitting,
    holding,
    inverting,
    keeping_attribute,
    leaving_alone,
    refusal_for,
    removing_class,
    some_keys,
    staying_empty,
    upcasting,
)
from .unique_values import broken_indexes
from .zone_changes import zone_faults


class StrictJudge:
    """The judge of one release or rollback."""

    def __init__(
        self, builds: BuildPair, state: State, may_drop: bool, dropped_classes: Collection[str]
    ) -> None:
        """`dropped_classes` are the classes whose actors an operator wants a rollback to drop."""
        self.old = builds.old
        self.new = builds.new
        self.state = state
        self.may_drop = may_drop
        self._builds = builds
        self._is_rollback = builds.is_rollback
        self._is_older = builds.is_older
        self._dropped_classes = dropped_classes
        self._missing_types = {
            id: actor
            for id, actor in sorted(self.old.actor_types.items())
            if id not in self.new.actor_types and not actor.is_keyless
        }
        """The actor classes that the new build lacks. A keyless class stores no actors."""
        self._migrations = MigrationRules(builds, state)
        self._messages = MessageCheck(builds, state)
        self._former_events = FormerEvents(builds.old_classes, builds.new_classes, self.new, state)
        self._given_up: list[str] = []
        """A description of what is given up without consent, for the verdict."""
        self._give_ups: list[GiveUp] = []
        """The things that the verdict gives up, each with the function that does so."""

    @property
    def pending(self) -> list[str]:
        return self._migrations.pending

    @property
    def compares_types(self) -> bool:
        return False

    @cached_property
    def checks(self) -> dict[int, ActorCheck]:
        checks: dict[int, ActorCheck] = {}
        builds = self._builds
        for id in self._shared_types:
            old_actor = self.old.actor_types[id]
            new_actor = self.new.actor_types[id]
            key_check = KeyCheck.between(old_actor, new_actor, by_name=builds.compares_values)
            declared = Declarations.of(builds.removed, new_actor.versions, old_actor.version)
            graph_check = GraphCheck(old_actor, new_actor, declared, builds.new_classes.schema)
            is_changed = id in builds.changed["actor"] or key_check or graph_check.is_needed
            # A class whose schema is the same may still load its values differently. Either way,
            # the check is kept only if it has something to test or to convert.
            if is_changed or builds.may_load_differently("actor", id):
                change = builds.actor_change(id)
                rewritten = RewrittenFields(change.root.new.body) if self.pending else None
                loading = LoadCheck(change, self._is_rollback) if builds.compares_values else None
                check = ActorCheck(
                    old_actor, new_actor, builds, change, key_check, rewritten, loading, graph_check
                )
                if change.risks or check.converts or key_check:
                    checks[id] = check
        return checks

    @property
    def _shared_types(self) -> list[int]:
        return sorted(self.old.actor_types.keys() & self.new.actor_types.keys())

    @property
    def unconvertible_types(self) -> list[int]:
        """The types that both builds have, and whose actors the new class cannot take at all."""
        return [id for id in self._shared_types if self._fault_of_class(id)]

    def loses_within(self, actor_type: int, field: str) -> bool:
        return field in self._losing_fields.get(actor_type, ())

    @cached_property
    def _losing_fields(self) -> dict[int, set[str]]:
        old = self._builds.old_classes.schema
        new = self._builds.new_classes.schema
        return {
            id: losing_fields(old, new, old["actors"][str(id)], new["actors"][str(id)])
            for id in self.checks
        }

    def converting(self) -> AbstractContextManager[None]:
        return self._builds.converting()

    # The steps

    def judge(
        self, prepared: Mapping[int, Findings], broken_indexes: list[str] | None = None
    ) -> Verdict:
        """Return the verdict, or raise BuildRefused. `broken_indexes` has the faults of the unique
        indexes, if a preparation has found them.

        It collects the faults that the classes show, then examines the actors of each type that
        `prepared` does not cover, then the stored messages, and decides at the end. If migrations
        are pending, the timers that they may take over are judged later, by `judge_migrations`.
        """
        dropped = list(self._operators_drops())
        faults = self._faults()
        if not self._builds.compares_values:
            _refuse_for(faults)
        converted: dict[int, Actors] = {}
        for id, check in self.checks.items():
            if self._fault_of_class(id):
                continue
            if id in prepared:
                check.findings = prepared[id]
            elif instances := self.state.actors.get(id):
                with self.converting():
                    passed = check.examine(
                        as_written(self.old.actor_types[id], instances, self.state)
                    )
                if check.converts:
                    converted[id] = Actors(passed, {}, untracked=passed)
        obstacles = [*self._actor_obstacles(), *self._message_obstacles()]
        obstacles += (Obstacle(loss, "") for loss in self._builds.way_back.undone.losses)
        if not self.pending:
            obstacles += self._unconverted_timers(())
        faults += self._faults_of_versions()
        # The conversion would find broken indexes, but a refused build never gets that far. So look
        # for them now, and let the refusal list everything.
        if self._builds.compares_values and (faults or not self._consent_covers(obstacles)):
            faults += self._broken_indexes() if broken_indexes is None else broken_indexes
        dropped += self._losses_or_refusal(obstacles, faults)
        if dropped:
            dropped += self._removal_cautions
        return Verdict(self.plan(), converted, dropped, self._given_up, self._give_ups)

    def judge_code(self) -> None:
        # A fault is reported later, together with the other reasons, unless a class cannot be
        # converted at all.
        if not self._builds.compares_values or self.unconvertible_types:
            _refuse_for(self._faults())

    def judge_actors(self) -> None:
        faults = self._faults() if self._builds.compares_values else []
        faults += self._faults_of_versions()
        problems = (each for check in self.checks.values() for each in check.findings.holders)
        # Word the obstacles only if they will refuse the build. That takes a pass over their
        # actors, and a preparation calls this after each slice.
        if faults or not self.may_drop or not all(map(self._is_tolerable, problems)):
            self._losses_or_refusal(list(self._actor_obstacles()), faults)

    def _faults(self) -> list[str]:
        class_faults = filter(None, map(self._fault_of_class, sorted(self.old.actor_types)))
        return [
            *class_faults,
            *self._unawaited_effects(),
            *self._migrations.faults(),
            *self._zone_faults,
        ]

    @cached_property
    def _zone_faults(self) -> list[str]:
        rules = self._builds.rules
        return [*zone_faults(self.old, self.new, self.state, rules, is_rollback=self._is_rollback)]

    def _broken_indexes(self) -> Iterator[str]:
        for id in self._shared_types:
            if not self._fault_of_class(id):
                actor = self.old.actor_types[id]
                heir = self.new.actor_types[id]
                with self.converting():
                    faults = list(broken_indexes(actor, heir, self.state, self._builds.rules))
                yield from faults

    def judge_migrations(self, run: MigrationRun) -> list[str]:
        started = [output for output in run.outputs if isinstance(output, StoredJob)]
        _refuse_for(list(self._migrations.faults_after(started)))
        return self._losses_or_refusal(list(self._unconverted_timers(run.outputs)))

    def plan(self) -> Plan:
        builds = self._builds
        harmed = self._messages.harmed(TIMERS)
        unreadable = [timer for timer, problems in harmed if not self._can_run(problems)]
        schemas = builds.old_classes.schema, builds.new_classes.schema
        # Under `compares_values`, message_rewrites.py takes the lost fields out.
        to_strip = None if builds.compares_values else schemas
        return Plan(unreadable, self._missing_types, to_strip, self._messages.inverses.plan())

    def records(self, state: State) -> Records:
        return Records(
            dict(self._fingerprints()),
            self._former_events.after_switch(),
            key_types_to_remember(self.old, self.new, self.state),
            self._migrations.recorded(state.migrations),
        )

    def report_drops(self, report: ReleaseReport) -> None:
        report.drops = sorted(self._drops())
        report.warnings += self._messages.inverses.warnings()

    def _drops(self) -> Iterator[Drop]:
        for id, actor in self._missing_types.items():
            if instances := self.state.actors.get(id):
                name = actor.cls.__name__
                declaration = removal_of(name, self._builds.new_classes.schema)
                yield Drop(name, len(instances), "actor", name in self._builds.removed, declaration)
        for id, check in self.checks.items():
            yield from drops_of_actors(self.old.actor_types[id].name, check.findings.holders)
        yield from drops_of_messages(self._messages)

    def _losses_or_refusal(
        self, obstacles: list[Obstacle], faults: Collection[str] = ()
    ) -> list[str]:
        """Return the losses that the operator's consent covers. Raise BuildRefused for a fault, or
        for any obstacle that it does not cover."""
        if self._consent_covers(obstacles):
            _refuse_for([*faults])
            return [each.problem for each in obstacles]
        if self.may_drop:
            obstacles = [each for each in obstacles if not each.can_be_dropped]
        options = self._builds.way_back.options if self._is_older else ""
        raise refusal_for(obstacles, faults, self._removal_cautions, going_back=options)

    def _consent_covers(self, obstacles: list[Obstacle]) -> bool:
        """Return whether the operator's consent lifts all of these obstacles. That is also true if
        there are none."""
        return all(self.may_drop and each.can_be_dropped for each in obstacles)

    def _is_tolerable(self, problem: Problem) -> bool:
        """Return whether an operator may let the new build use an object that has this problem."""
        return problem.is_loss or (self._is_rollback and problem.harm is Harm.CHANGED)

    @cached_property
    def _removal_cautions(self) -> list[str]:
        """A caution for a rollback that drops values, if the release has removed anything. The
        release's migration may have moved values from the removed fields into those that the
        rollback now drops, and nothing moves them back."""
        removed = self.old.removed - self.new.removed if self._is_rollback else ()
        if self._builds.way_back.undone.names:
            return []
        return [staying_empty(removed)] if removed else []

    # Classes

    def _operators_drops(self) -> Iterator[str]:
        """Yield a phrase with the count of actors for each class that an operator drops."""
        ids = {actor.name: id for id, actor in self._missing_types.items()}
        for name in dict.fromkeys(self._dropped_classes):
            if name not in ids:
                raise BuildRefused(
                    f"--drop-actors takes a class that only the active build has, and {name} is "
                    "not such a class"
                )
            yield counted(len(self.state.actors.get(ids[name], ())), f"{name} actor")

    def _fault_of_class(self, id: int) -> str:
        """Return why the new build cannot take this type's actors at all, or ""."""
        actor = self.old.actor_types[id]
        heir = self.new.actor_types.get(id)
        instances = self.state.actors.get(id)
        if not instances or actor.is_keyless:
            return ""
        if heir is None:
            if actor.cls.__name__ in self._builds.removed or actor.name in self._dropped_classes:
                return ""
            remedy = removing_class(actor.cls.__name__)
            if self._is_older and self._builds.way_back.options == "--back":
                remedy = f"to drop them, run `leftfold upgrade --back --drop-actors {actor.name}`"
            elif self._is_older:
                remedy = "delete them, with commands or in the @inverse of a migration"
            actors = counted(len(instances), "actor")
            fault = f"it lacks the class {actor.name}, which has {actors}: {remedy}"
            return "; ".join([fault, *self._removal_cautions])
        if heir.key is not actor.key:
            remedy = "" if self._is_older else f": {KEY_REMEDY}"
            return f"it changes the type of the keys of {actor.name}{remedy}"
        # Without inverses, a lower version can take the actors only if the upcasters have left them
        # unchanged. Only then has the class got a fingerprint (see `_fingerprints`).
        is_lowered = heir.version < actor.version and not self._builds.inverts_actor(id)
        if is_lowered and id not in self.state.fingerprints:
            return self._lower_version_fault(id)
        if heir.versions.oldest > actor.version:
            return (
                f"the actors of {actor.name} have version {actor.version}, which it no longer "
                f"reads: write oldest={actor.version} on the class, and keep the upcasters from "
                "there on"
            )
        return ""

    def _lower_version_fault(self, id: int) -> str:
        actor = self.old.actor_types[id]
        cause = f"an upcaster or a command has written actors of version {actor.version}"
        if self.state.fingerprints.get(id) == UNKNOWN_FINGERPRINT:
            cause = (
                "since a quarantine it is unknown whether its actors still have their old values"
            )
        return (
            f"it reads only up to version {self.new.actor_types[id].version} of {actor.name}, and "
            f"{cause}: {inverting(f'each newer upcaster of {actor.name}')}"
        )

    def _unawaited_effects(self) -> Iterator[str]:
        """Yield a fault for each class of pending effects whose results the new build has no
        method for. A `result_key` is an actor type and an effect's message id."""
        unhandled = self.old.results_lost_in(self.new)
        pending = EFFECTS.items(self.state, {id for _, id in unhandled}) if unhandled else ()
        counts = Counter((timer.actor_type, messages[0].id) for timer, messages in pending)
        for result_key in sorted(unhandled & counts.keys()):
            route = self.old.results[result_key]
            effects = counted(counts[result_key], "pending effect")
            name = route.message.__qualname__
            remedy = "keep the class and the method until `leftfold effects` lists none"
            if self._is_older:
                remedy = "wait until `leftfold effects` lists none"
            elif route.message_id not in self.new.messages:
                remedy = f"if it was renamed, declare that with `was=`; otherwise {remedy}"
            yield (
                f"{route.actor.name} has {effects} of the class {name}, and no method for it: "
                f"{remedy}"
            )

    # Actors

    def _faults_of_versions(self) -> Iterator[str]:
        """Yield a fault for each class that goes back to a lower version without inverses, although
        its actors have changed since the release (see the fingerprint in findings.py)."""
        for id, check in self.checks.items():
            findings = check.findings
            is_lowered = self.new.actor_types[id].version < self.old.actor_types[id].version
            has_changed = findings.fingerprint != self.state.fingerprints.get(id)
            if is_lowered and findings.hashes and has_changed:
                yield self._lower_version_fault(id)

    def _actor_obstacles(self) -> Iterator[Obstacle]:
        for id, check in self.checks.items():
            holders = check.findings.holders
            for problem in sorted(holders):
                if problem == check.unreadable:
                    yield self._unreadable_actors(check, holders[problem])
                elif not problem.is_named:
                    yield self._actor_obstacle(id, problem, holders[problem])

    def _example_of(self, check: ActorCheck, problem: Problem, holders: Instances) -> str:
        """Describe what a problem does to the actor with the least key, so that the text does not
        depend on the order in which the actors were examined."""
        key = min(holders)
        instances = as_written(check.old, self.state.actors[check.old.id], self.state)
        with self.converting():
            return check.example_of(problem, key, instances[key])

    def _unreadable_actors(self, check: ActorCheck, holders: Instances) -> Obstacle:
        sentence = self._example_of(check, check.unreadable, holders)
        if len(holders) > 1:
            sentence += f" (and {counted(len(holders) - 1, 'other actor')})"
        remedy = fitting(check.new.name, check.old.version, is_rollback=self._is_older)
        if self._builds.inverts_actor(check.old.id):
            remedy = (
                f"correct the inverses of {check.old.name} in the active code, release that, and then "
                "restart the replicas with this build"
            )
        elif self._is_older and check.graphs.is_needed:
            remedy += f", or {inverting('an upcaster or a migration')}"
        elif check.change.declared.is_upcast:
            remedy = f"correct the upcasters of {check.new.name}"
        return Obstacle(sentence, remedy, can_be_dropped=False)

    def _actor_obstacle(self, id: int, problem: Problem, holders: Instances) -> Obstacle:
        """Word one undeclared problem of a type's actors, and choose the remedy to advise."""
        actor = self.old.actor_types[id]
        heir = self.new.actor_types[id]
        sentence = holding(problem, len(holders), f"{actor.name} actor")
        if problem.change == IRREVERSIBLE:
            example = self._example_of(self.checks[id], problem, holders)
            return Obstacle(f"{sentence} ({some_keys(actor, holders)}), as {example}", "")
        if problem.is_loss:
            return Obstacle(sentence, declaring(problem), caution=keeping_attribute(problem))
        has_text_keys = actor.has_text_keys or heir.has_text_keys
        if has_text_keys and (problem.owner, problem.name) == (actor.name, KEY):
            remedy = "delete these actors, and try again" if self._is_older else KEY_REMEDY
        elif self._is_older:
            remedy = "change these actors with commands or `leftfold set`, and try again"
        elif problem.declaration:
            remedy = declaring(problem)
        else:
            remedy = upcasting(problem, heir.name, actor.version)
        sentence += f" ({some_keys(actor, holders)})"
        is_change = problem.harm is Harm.CHANGED
        if is_change and (example := self._example_of(self.checks[id], problem, holders)):
            sentence += f", as {example}"
        return Obstacle(sentence, remedy, self._is_tolerable(problem), is_change)

    def _fingerprints(self) -> Iterator[tuple[int, int]]:
        """Yield the items of `State.fingerprints` for the new build.

        A *fingerprint* is a hash of all actors of a class, by which a rollback can tell that they
        still have their old values (findings.py). A class gets one only if its version rises and
        the upcasters have changed no actor, in which case each actor has an entry in `hashes`.
        """
        in_quarantine = {actor_type for actor_type, _ in self.state.quarantined}
        for id, check in self.checks.items():
            if self.new.actor_types[id].version <= self.old.actor_types[id].version:
                continue
            if id in in_quarantine:
                yield id, UNKNOWN_FINGERPRINT
            elif len(check.findings.hashes) == len(self.state.actors.get(id, ())):
                yield id, check.findings.fingerprint

    # Messages

    def _message_obstacles(self) -> Iterator[Obstacle]:
        """Yield the obstacles in the stored messages, and record which things are to be given up.

        A part's *stake* says what a harmed thing means for the release. A SPARE thing is given up
        without asking, an OWED one only with consent, and one that is UNDER_WAY never.
        """
        yield from self._obstacles_in(TIMERS, self._timers_needing_declarations())
        # Use the newer of the two builds' rules, so that a rollback protects what the outgoing
        # build has promised.
        both_rules = self._builds.rules, rules_of(self.state.build)
        newer_rules = max(both_rules, key=lambda rules: rules.version)
        for part in parts_at_stake(newer_rules):
            if part is TIMERS:
                continue
            harmed = list(self._unsettled(part))
            if part in (EVENTS, HELD_EVENTS):
                yield from self._event_key_obstacles(part)
                with self.converting():
                    harmed += self._former_events.misread(part, besides=harmed)
            lost = (
                (thing, problems)
                for thing, problems in harmed
                if self._must_give_up(part, problems)
            )
            self._plan_giving_up(part, lost)
            obstacles = self._obstacles_in(part, harmed)
            if part.stake is Stake.SPARE:
                self._given_up += (each.problem for each in obstacles)
            else:
                yield from obstacles

    def _plan_giving_up(self, part: Part, harmed: Iterable[Harmed]) -> None:
        if part.give_up is not None:
            self._give_ups += ((part.give_up, thing) for thing, _ in harmed)

    def _must_give_up(self, part: Part, problems: set[Problem]) -> bool:
        """Tell whether a thing with these problems is given up.

        - An effect that a worker gave up, or a dropped result, may yet be retried. It is kept with
          any problem that an operator could accept in a pending effect.
        - A thing in a SPARE part is given up for any problem.
        - Any other thing is kept if a rollback only changes its values, either by loading them or
          because an inverse cannot restore them exactly (IRREVERSIBLE).
        """
        if part in (GIVEN_UP_EFFECTS, DROPPED_RESULTS):
            return not all(map(self._is_tolerable, problems))
        if part.stake is not Stake.SPARE and all(each.change == IRREVERSIBLE for each in problems):
            return False
        only_changes = all(problem.harm is Harm.CHANGED for problem in problems)
        return part.stake is Stake.SPARE or not (self._is_rollback and only_changes)

    def _unsettled(self, part: Part) -> Iterator[Harmed]:
        """Yield the things in a part that have problems which no declaration settles."""
        for thing, problems in self._messages.harmed(part):
            settled = {each for each in problems if each.is_named and _is_declarable(each, part)}
            if unsettled := problems - settled:
                yield thing, unsettled

    def _event_key_obstacles(self, part: Part) -> Iterator[Obstacle]:
        harms = self._messages.harms_to(part)
        harmed = list(events_with_harmed_keys(self.old, self.new, self.state, part, harms))
        self._plan_giving_up(part, harmed)
        remedy = f"keep the type of the key until no such {part.noun} is left"
        return self._obstacles_in(evolve(part, remedy=remedy), harmed)

    def _obstacles_in(self, part: Part, harmed: Iterable[Harmed]) -> Iterator[Obstacle]:
        """Yield an obstacle for each distinct problem, with the number of things that have it."""
        counts = Counter(problem for _, problems in harmed for problem in problems)
        for problem, count in sorted(counts.items()):
            if self._is_older:
                remedy = part.rollback_remedy or f"wait until no such {part.noun} is left"
            elif problem.change in (REQUIRED, DRAWN):
                remedy = defaulting(problem)
            elif problem.alternative:
                remedy = f"{problem.alternative}; otherwise {part.remedy}"
            elif problem.harm is Harm.CHANGED:
                remedy = f"{leaving_alone(problem)}, or wait until no such {part.noun} is left"
            else:
                remedy = declaring(problem) if _is_declarable(problem, part) else part.remedy
            can_be_dropped = self._is_tolerable(problem) or part.stake is not Stake.UNDER_WAY
            sentence = holding(problem, count, part.noun)
            if example := self._messages.examples.get(problem):
                sentence += f", as {example}"
            yield Obstacle(
                sentence,
                remedy,
                can_be_dropped,
                is_change=problem.harm is Harm.CHANGED,
                offers_consent=part in (GIVEN_UP_EFFECTS, DROPPED_RESULTS),
            )

    # Timers

    def _timers_needing_declarations(self) -> Iterator[Harmed]:
        """Yield the problems that need a declaration, even if a migration takes their timers."""
        for timer, problems in self._unsettled(TIMERS):
            yield timer, {problem for problem in problems if problem.declaration}

    def _unconverted_timers(self, outputs: Iterable[Output]) -> Iterator[Obstacle]:
        """Yield the obstacles in the timers that the migrations have not dealt with.

        Only the problems that nothing can declare count here. `outputs` is what the migrations have
        done: a timer is no obstacle if they have cancelled it, or deleted its actor.
        """
        cancelled = set[tuple[object, int, bytes]]()
        deleted = set[tuple[int, bytes]]()
        for output in outputs:
            if type(output) is CancelTimer:
                cancelled.add((output.id, output.actor_type, output.key))
            elif type(output) is Lifetime and not output.begins:
                deleted.add((output.actor_type, output.key))
        left = (
            (timer, {problem for problem in problems if not problem.declaration})
            for timer, problems in self._messages.harmed(TIMERS)
            if (timer.id, timer.actor_type, timer.key) not in cancelled
            and (timer.actor_type, timer.key) not in deleted
        )
        return self._obstacles_in(TIMERS, left)

    def _can_run(self, problems: set[Problem]) -> bool:
        """Return whether the new build can run a timer despite these problems."""
        return all(
            self._is_tolerable(each) or (each.is_named and each.change != GONE) for each in problems
        )


def _refuse_for(faults: list[str]) -> None:
    if faults:
        raise BuildRefused("; ".join(faults))


def _is_declarable(problem: Problem, part: Part) -> bool:
    """Return whether a declaration settles this problem in this part of the state."""
    if not problem.declaration:
        return False
    # The whole method is gone. A declaration may drop its timers, but a job or a will is left to an
    # operator.
    if not problem.name:
        return part is TIMERS
    # In the SPARE parts, only an upcaster can settle a lost field: a retry refuses an unknown
    # field, and a stored answer would show a default in its place.
    return problem.is_upcast or part.stake is not Stake.SPARE
