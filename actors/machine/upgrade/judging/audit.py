"""Counts the values that a release drops or changes, for its report.

The strict judge has found them anyway. Under any other rules, an `Audit` looks on, so that no loss and
no change is silent, and no actor is upcast a second time. It has no say in the verdict.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cache, cached_property
from typing import Any

from attrs import Factory, define

from ....codec.integers import decode_any, encode
from ....machine_state.state import State
from ....versions import Fields
from ..converting.build_change import as_written
from ..converting.findings import Holders, Instances
from ..report import Drop, ReleaseReport
from .build_pair import BuildPair
from .declarations import GONE, Problem
from .inventory import EVENTS, HELD_EVENTS, PARTS, TIMERS, Harm, Stake, parts_at_stake
from .load_check import Examples, LoadCheck
from .message_check import MessageCheck
from .refusals import holding

UNCOMPARED = "leftfold could not compare all the values that this release loads."
STRICT_REFUSES = "A strict release would be refused for that."


def drops_of_actors(class_name: str, holders: Mapping[Problem, Instances]) -> Iterator[Drop]:
    """Yield the losses among the problems of one actor type."""
    for problem, keys in holders.items():
        if problem.is_loss:
            yield _drop(problem, len(keys), f"{class_name} actor")


def drops_of_messages(messages: MessageCheck, *, with_methods: bool) -> Iterator[Drop]:
    """Yield the lost fields of stored messages, and if asked, the timers whose method is gone."""
    rules = messages.builds.rules
    is_guarded = rules.given_up_effects_guarded and messages.builds.new.is_strict_under(rules)
    for part in parts_at_stake(guards_given_up=is_guarded):
        if part.stake is Stake.SPARE:  # These are reported as given up.
            continue
        counts = Counter(problem for _, problems in messages.harmed(part) for problem in problems)
        for problem, count in counts.items():
            if problem.is_loss or (with_methods and part is TIMERS and problem.change == GONE):
                yield _drop(problem, count, part.noun)


def _drop(problem: Problem, count: int, holder: str) -> Drop:
    return Drop(problem.subject, count, holder, problem.is_named, problem.declaration)


@define(eq=False)
class ActorWatch:
    """Compares the actors of one type before and after their conversion. It implements `Watch`."""

    loading: LoadCheck
    holders: Holders[Problem] = Factory(Holders[Problem])
    examples: Examples = Factory(Examples)
    has_failed: bool = False

    def compare(self, before: Instances, after: Instances) -> None:
        for key, loaded in after.items():
            try:
                self.holders.add(key, self.changes(encode(before[key]), loaded))
            except MemoryError:
                raise
            except Exception:  # noqa: BLE001 (a report must not end the activation)
                self.has_failed = True

    def changes(self, body: bytes, loaded: object, stored: Fields | None = None) -> list[Problem]:
        """The changes in one actor. The arguments are those of `LoadCheck.changes`."""
        change = self.loading.change
        examples = self.loading.changes(body, loaded, stored) if self.loading.is_needed else {}
        self.examples |= examples
        problems = set(examples)
        if change.misplaced:
            problems |= change.misplaced & change.problems(stored or decode_any(body))
        return [problem for problem in problems if not problem.is_named]

    def forget(self, keys: list[bytes]) -> None:
        self.holders.forget(keys)


class Audit:
    """Follows a release whose judge compares no values. It implements `Auditor`."""

    def __init__(self, builds: BuildPair, state: State) -> None:
        self._builds = builds
        self._state = state
        self._messages = MessageCheck(builds, state)
        self._change_of = cache(builds.actor_change)
        self._observed: Mapping[int, Mapping[Any, Instances]] = {}

    @cached_property
    def watches(self) -> dict[int, ActorWatch]:
        """The watches of the types whose actors no upcaster gets, and could be loaded differently."""
        return {id: each for id, each in self._watches.items() if not self._is_upcast(id)}

    @cached_property
    def _watches(self) -> dict[int, ActorWatch]:
        builds = self._builds
        watches: dict[int, ActorWatch] = {}
        for id in sorted(builds.old.actor_types.keys() & builds.new.actor_types.keys()):
            if id in builds.changed["actor"] or builds.may_load_differently("actor", id):
                loading = LoadCheck(self._change_of(id), builds.is_rollback)
                if loading.is_needed or loading.change.misplaced:
                    watches[id] = ActorWatch(loading)
        return watches

    def _is_upcast(self, id: int) -> bool:
        return self._change_of(id).declared.is_upcast

    def losses_of(self, actor_type: int, stored: Fields, results: list[Fields]) -> list[Problem]:
        change = self._change_of(actor_type)
        found = change.problems_after(stored, results) if results else change.problems(stored)
        problems = [problem for problem in found if problem.is_loss]
        if results and (watch := self._watches.get(actor_type)):
            body = encode(results[-1])
            problems += watch.changes(body, watch.loading.load(body), stored)
        return problems

    def drops(self, losses: Mapping[int, Mapping[Any, Instances]]) -> Iterator[Drop]:
        self._observed = losses
        for id, holders in losses.items():
            yield from drops_of_actors(self._builds.old.actor_types[id].name, holders)
        # The frozen rules let no whole timer go unnoticed.
        yield from drops_of_messages(self._messages, with_methods=False)

    def report_changes(
        self, converted: State, prepared: Mapping[int, ActorWatch], report: ReleaseReport
    ) -> None:
        """Warn of the values that loading has changed. Call it before any migration runs. `prepared`
        has the watches of the types that a preparation has converted."""
        try:
            with self._builds.converting():
                self._report_actors(converted, prepared, report)
                self._report_messages(report)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a report must not end the activation)
            report.note_change(UNCOMPARED)

    def _report_actors(
        self, converted: State, prepared: Mapping[int, ActorWatch], report: ReleaseReport
    ) -> None:
        for id, own in self._watches.items():
            actor = self._builds.old.actor_types[id]
            watch = own if self._is_upcast(id) else prepared.get(id, own)
            holders = self._observed.get(id, {}) if self._is_upcast(id) else watch.holders
            instances = self._state.actors.get(id)
            if instances and id not in prepared and not self._is_upcast(id):
                watch.compare(as_written(actor, instances, self._state), converted.actors[id])
            for problem in sorted(each for each in holders if not each.is_loss):
                sentence = holding(problem, len(holders[problem]), f"{actor.name} actor")
                report.note_change(_warning(sentence, watch.examples.get(problem)))
            if watch.has_failed:
                report.note_change(UNCOMPARED)

    def _report_messages(self, report: ReleaseReport) -> None:
        messages = self._messages
        for part in PARTS:
            counts = Counter(each for _, problems in messages.harmed(part) for each in problems)
            for problem, count in sorted(counts.items()):
                sentence = holding(problem, count, part.noun)
                warning = _warning(sentence, messages.examples.get(problem))
                is_misplaced = messages.is_misplaced(problem) and not problem.is_named
                if problem.harm is Harm.CHANGED or is_misplaced:
                    report.note_change(warning)
                elif problem.harm is Harm.UNREADABLE and part in (EVENTS, HELD_EVENTS):
                    report.warnings.append(warning)


def _warning(finding: str, example: str | None) -> str:
    return f"{finding}{f', as {example}' if example else ''}. {STRICT_REFUSES}"
