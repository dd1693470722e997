"""Converts the actors for another build in small slices, while the active build goes on serving.

Converting a large state at the switch would make clients wait. A *preparation* does most of that
work in advance, on a copy. The *switch* is the log entry at which the new build takes over. The
invariant: at the switch, the copy holds exactly what `build_change.convert` would make of the final
state. So a preparation only saves time. It is not replicated, and a replica may begin or abandon it
at any moment.

The difficulty is that commands go on: an account that was converted a second ago may have had a
deposit since. The copy of each type holds the oldest actors, in their order of creation, and each
slice adds the next ones. Commits mark the actors that they change or delete, and later slices
convert those again. The copy shares nothing mutable with the state.

A *huge* actor would make clients wait in any slice, so it is left for the switch, where its
unchanged fields are moved and not copied. The undeclared objects of a huge actor can be copied a
few at a time (undeclared/converting/early_copy.py).

`Copy` holds the converted actors of one type, and `Preparation` drives all copies. A slice has a
*budget*, which counts ordinary actors, so that a large one costs several. The *backlog* is the work
that is left. The *judge* decides whether the new build would lose or misread stored values, and its
checks examine each actor on the way.

A slice takes one of two routes:

- Usually the preparation has `reasons`, which finds every reason to refuse the build. A slice then
  goes on past a type that fails, so that the refusal lists all problems (`_advance_past_errors`).
- Without `reasons`, as when an operator has asked for the switch, the first error ends the slice
  (the rest of `_advance`). A *survey* may then come first, which only examines the actors, so that
  a refusal need not wait for the copy.
"""

import decimal
from collections.abc import Callable, Generator, Iterable
from contextlib import AbstractContextManager, contextmanager
from itertools import accumulate, islice

import attrs
import msgspec
from attrs import Factory, define, frozen

from ... import _native
from ...app import App
from ...errors import ActorsError, BuildRefused, IndexViolated
from ...indexes import indexes
from ...limits import Limits
from ...machine import adoption
from ...machine_state.state import State
from ...protocol.build_record import BuildRecord
from ...protocol.entry_rules import RUNNING_ENTRY
from ...protocol.failure import describe_error
from ...protocol.rules import Rules
from ...protocol.zone_files import ZoneFiles
from ...schema.routes import ActorType
from ...snapshot import reader, writer
from ...table import Table
from ...undeclared.converting.early_copy import EarlyCopy
from ..judge_protocol import Judge
from ..judges import try_upcasters
from ..predicting.refusal_reasons import RefusalReasons
from ..predicting.survey import Survey
from . import build_change
from .build_change import Actors, Indexes
from .findings import Check, Findings, Instances, converting
from .kept_types import Plan, plans_for
from .slice_sizes import (
    EARLY_STEP_COST,
    HUGE_VALUES,
    STEP_MAX,
    STEP_MIN,
    UPCAST_STEP_MAX,
    UPCAST_STEP_MIN,
    cost_of,
)

SMALL_ACTORS = 1_000
"""A state with fewer actors than this, and with fewer than HUGE_VALUES values in all, is converted
faster than a slice can be arranged."""
SWITCH_SLICE = 4_096
"""The switch converts this many actors at a time, which bounds the memory for their encodings."""


def is_worthwhile(app: App, state: State, build: bytes) -> bool:
    """Return whether the state can be prepared for this build, and is large enough to need it. It
    cannot be prepared if an actor is quarantined, since replicas may disagree about that actor. Nor
    can it under older rules, which do not report the actors that change."""
    if state.quarantined or not build_change.is_exact(state, build):
        return False
    return is_large(app, state)


def is_large(app: App, state: State) -> bool:
    """Return whether clients would notice one uninterrupted pass over all actors."""
    sizes = (
        _native.count_values(app.shapes.classes[app.actor_types[id].cls], instance, HUGE_VALUES)
        for id, instances in state.actors.items()
        for instance in instances.values()
    )
    return state.actors_count >= SMALL_ACTORS or any(
        total >= HUGE_VALUES for total in accumulate(sizes)
    )


@frozen
class Prepared:
    """What a preparation contributes to the switch."""

    actors: dict[int, Actors] = Factory(dict[int, Actors])
    """The converted actors, by type."""
    findings: dict[int, Findings] = Factory(dict[int, Findings])
    """What the judge's checks have found in those actors, by type."""


@define(eq=False)
class Copy:
    """The actors of one type, as the new build reads them.

    Between entries, these invariants hold, and `check` asserts them:

    - Apart from those in `deleted`, `instances` has the first keys of `source`, in the same order.
    - `huge` has exactly the keys whose actor is a placeholder.
    - The findings of `checker` are only about keys in `instances`.
    """

    old: ActorType
    new: ActorType
    source: Instances
    """The live actors of the active build."""
    old_shape: _native.Shape
    shape: _native.Shape
    plans: dict[type, Plan] | None
    """The plans for copying the actors into their new classes (kept_types.py), or None if they have
    to be encoded and decoded by `recode`."""
    recode: Callable[[Instances], Instances]
    indexes: dict[str, _native.Index]
    """The indexes that cannot be taken over from the old build."""
    checker: Check | None
    """The judge's check, which examines each actor before it is converted. It is None unless the
    class has changed in a risky way."""
    instances: Instances = Factory(Instances)
    """The converted actors. Each one in `huge` has the placeholder 0, which keeps its position."""
    changed: Table[bytes, None] = Factory(Table[bytes, None])
    """The actors that commits have changed since they were converted."""
    deleted: Table[bytes, None] = Factory(Table[bytes, None])
    """The actors that commits have deleted. Their keys may be in use again."""
    huge: set[bytes] = Factory(set[bytes])
    """The actors that are left for the switch. Besides the huge ones, these are actors of any size
    that the checker has refused: they have no converted form, so they need a placeholder too. If a
    command corrects such an actor, a later slice converts it and takes it out of this set."""
    early_copies: dict[bytes, EarlyCopy] = Factory(dict[bytes, EarlyCopy])
    """The *early copies*, which copy a huge actor's undeclared objects a few at a time."""
    suspects: set[bytes] = Factory(set[bytes])
    """The actors that have, at some point, had the same value as another in a unique index."""
    _step: int = 0
    """How many actors to convert before the next look at the clock. It adapts to their cost."""

    def check(self) -> None:
        """Assert the invariants. This looks at every actor, so only tests call it."""
        copied = [key for key in self.instances if key not in self.deleted]
        assert copied == list(islice(self.source, len(copied)))
        assert self.huge == {key for key, actor in self.instances.items() if type(actor) is int}
        if self.checker is not None:
            tables = self.checker.findings.tables
            assert all(key in self.instances for table in tables for key in table)

    @property
    def backlog(self) -> int:
        """About how many actors are left to convert or delete. It is 0 only if none is left."""
        return self.uncopied + len(self.changed) + len(self.deleted) + len(self._unfinished_copies)

    @property
    def _unfinished_copies(self) -> list[EarlyCopy]:
        return [copy for copy in self.early_copies.values() if copy.has_steps]

    @property
    def uncopied(self) -> int:
        """About how many actors have not been converted even once."""
        # The copy is the longer one while it still has actors that were deleted.
        return abs(len(self.source) - len(self.instances))

    def advance_in_steps(self, budget: int, is_late: Callable[[], bool]) -> int:
        """Convert actors as `advance` does, but look at the clock between steps. Return the rest of
        the budget. The first step is always taken, so that no type starves behind a slow one."""
        least, most = (UPCAST_STEP_MIN, UPCAST_STEP_MAX) if self.runs_code else (STEP_MIN, STEP_MAX)
        while budget > 0 and self.backlog:
            self._step = min(max(self._step, least), most)
            step = min(self._step, budget)
            unused = self.advance(step)
            budget -= step - unused
            if is_late():
                self._step //= 2
                break
            self._step *= 2
        return budget

    @property
    def runs_code(self) -> bool:
        """Whether the checker converts the actors, as it does if upcasters or hooks run."""
        return self.checker is not None and self.checker.converts

    def advance(self, budget: int) -> int:
        """Convert about `budget` actors, and return the rest of the budget. Deletions come first,
        then the actors that have never been converted, and then the changed ones."""
        if self.deleted:
            budget -= self._delete(list(islice(self.deleted, budget)))
        # All deletions are done now, so the copy's last key is still in the state, and the next
        # keys follow it there.
        if budget > 0:
            last = next(reversed(self.instances), None)
            budget -= self._convert(_native.keys_after(self.source, last, budget), budget)
        # Changed actors are converted again only once every actor has been copied.
        if budget > 0 and len(self.instances) == len(self.source):
            budget -= self._convert(list(islice(self.changed, budget)), budget)
        # Any budget that remains goes to the early copies of huge actors.
        for early_copy in self._unfinished_copies:
            while budget > 0 and early_copy.has_steps:
                early_copy.step()
                budget -= EARLY_STEP_COST
        return budget

    def _delete(self, keys: list[bytes]) -> int:
        """Remove these actors from the copy, and return the cost, which is one for each."""
        self._unindex(keys)
        self._forget_findings(keys)
        for key in keys:
            for table in (self.instances, self.changed, self.deleted, self.early_copies):
                table.pop(key, None)
        self.huge.difference_update(keys)
        self.suspects.difference_update(keys)
        return len(keys)

    def _convert(self, keys: list[bytes], budget: int) -> int:
        """Convert as many of these actors as the budget allows, and return their cost."""
        chosen: list[bytes] = []
        ordinary = Instances()
        cost = 0
        for key in keys:
            instance = self.source[key]
            values_count = _native.count_values(self.old_shape, instance, HUGE_VALUES)
            chosen.append(key)
            if values_count < HUGE_VALUES:
                ordinary[key] = instance
                self.early_copies.pop(key, None)
            elif key not in self.early_copies and self._can_copy_early:
                self.early_copies[key] = self.new.graph_codec.begin_copy(
                    instance, self.old.graph_codec
                )
            cost += cost_of(values_count)
            if cost >= budget:
                break
        if chosen:
            # Forget the findings of all chosen actors, since one that has become huge is not
            # examined again now.
            self._forget_findings(chosen)
            converted = self._converted(ordinary, may_share=False)
            self.shape.track(converted, True)
            self._put(chosen, converted)
        return cost

    @property
    def _can_copy_early(self) -> bool:
        """Whether a huge actor of this type gets an early copy. Both builds must store the type as
        a graph of objects, and the class must keep its version."""
        are_graphs = self.old.graph_codec.is_always and self.new.graph_codec.is_always
        return are_graphs and self.runs_code and self.old.version == self.new.version

    def _converted(self, batch: Instances, *, may_share: bool) -> Instances:
        """Examine and convert a batch. With `may_share`, the results may share containers with the
        live actors."""
        if self.checker is not None:
            batch = self.checker.examine(batch)
            if self.checker.converts:
                return batch
        if self.plans is not None and not self.old.graph_codec.is_needed_in(batch):
            return _native.convert_instances(batch, self.plans, may_share)
        return self.recode(batch) if batch else batch

    def _put(self, keys: list[bytes], converted: Instances) -> None:
        """Store the converted actors, and a placeholder for each other key. If an index refuses a
        value, the actors stay marked for another try.

        A collision in a unique index is no error yet, since the other actor's copy may be out of
        date. So the actor only becomes a suspect, and `duplicates` decides later.
        """
        self._unindex(keys)
        self.instances.extend(keys, (converted.get(key, 0) for key in keys))
        self.huge.difference_update(keys)
        if len(converted) < len(keys):
            self.huge.update(key for key in keys if key not in converted)
        try:
            self.suspects.update(later for _, later in self._index(converted))
        except Exception:
            self.changed.update(dict.fromkeys(keys))
            raise
        if self.changed:
            for key in keys:
                self.changed.pop(key, None)

    def _forget_findings(self, keys: list[bytes]) -> None:
        if self.checker is not None:
            self.checker.findings.forget(keys)

    def _instances_of(self, keys: Iterable[bytes]) -> Instances:
        return Table((key, self.instances[key]) for key in keys if key in self.instances)

    def _index(self, batch: Instances) -> list[tuple[bytes, bytes]]:
        """Enter actors into the indexes, and return the pairs of keys that collide in a unique
        one."""
        return [pair for index in self.indexes.values() for pair in index.update(batch, True)]

    def _unindex(self, keys: list[bytes]) -> None:
        if self.indexes and (batch := self._instances_of(keys)):
            for index in self.indexes.values():
                index.update(batch, False)

    def duplicates(self) -> Instances:
        """Return some actors that break a unique index, or an empty table. Call this only when
        there is no backlog."""
        while suspects := list(islice(self.suspects, indexes.DUPLICATES_SHOWN_MAX)):
            if pairs := self._index(self._instances_of(suspects)):
                return self._instances_of(key for pair in pairs for key in pair)
            self.suspects.difference_update(suspects)
        return Instances()

    def finish(self) -> None:
        """Do all that is left. From now on, the copy may share containers with the state."""
        while self.backlog:
            left = self.advance(SWITCH_SLICE)
            assert left < SWITCH_SLICE, "the copy has lost track of an actor"
        keys = list(self.huge)
        originals = Table((key, self.source[key]) for key in keys)
        # The codec finishes each early copy when it comes to that actor.
        self.new.graph_codec.early_copies += self.early_copies.values()
        try:
            self._put(keys, self._converted(originals, may_share=True))
        finally:
            self.new.graph_codec.early_copies.clear()
            self.early_copies.clear()
        # `_put` has taken these keys out of `huge`, but `result` must report them as untracked.
        self.huge.update(keys)

    def result(self) -> Actors:
        """Return the finished copy."""
        return Actors(self.instances, self.indexes, untracked=self._instances_of(self.huge))


@define(eq=False)
class Preparation:
    """The preparation of one state for one build."""

    old: App
    new: App
    """Both Apps have the ids that the log has, or will have at the switch."""
    state: State
    build: bytes
    limits: Limits
    old_indexes: Indexes
    judge: Judge | None
    load: reader.LoadBuild
    reasons: RefusalReasons | None
    """The finder of all reasons for a refusal. If it is set, a failure is reported only once each
    type has been examined, so that the author learns of all problems at once."""
    copies: dict[int, Copy] = Factory(dict[int, Copy])
    failure: str = ""
    """Why the last slice could not go on."""
    forecast: str = ""
    """The reason why the switch would be refused without an operator's consent, if the survey has
    found one."""
    _survey: Survey | None = None
    """A quick first pass that only examines the actors (predicting/survey.py). It precedes the
    conversion if an operator has asked for the switch."""
    _errors: dict[int, Exception] = Factory(dict[int, Exception])
    """The error at which each type's copy has stopped, while the other types are still being
    examined."""
    _is_code_checked: bool = False
    _decimal_context: decimal.Context = Factory(lambda: decimal.getcontext().copy())
    """The `decimal` context of the new build, which is loaded when the preparation begins."""

    def __attrs_post_init__(self) -> None:
        old = self.old
        new = self.new
        checks_defaults = self._rules.stored_values_checked
        empty_state = writer.empty(self.limits)
        for id in sorted(old.actor_types.keys() & new.actor_types.keys()):
            old_actor = old.actor_types[id]
            new_actor = new.actor_types[id]
            plans = plans_for(old, new, id, is_exact=True, checks_defaults=checks_defaults)
            # If the fields keep their values, the switch can take over the old build's index
            # entries. The copy has to fill only the other indexes.
            candidates = {} if plans is None else self.old_indexes[id]
            kept_indexes = build_change.still_valid(
                candidates, old_actor, new_actor, self.state, self._rules
            )
            empty_indexes = indexes.build(new_actor, empty_state, self._rules)
            self.copies[id] = Copy(
                old=old_actor,
                new=new_actor,
                source=self.state.actors[id],
                old_shape=old.shapes.classes[old_actor.cls],
                shape=new.shapes.classes[new_actor.cls],
                plans=plans,
                recode=lambda batch, id=id: self._recoded(id, batch),
                indexes={
                    name: index for name, index in empty_indexes.items() if name not in kept_indexes
                },
                checker=self.judge.checks.get(id) if self.judge else None,
            )
        record = BuildRecord.read(self.build)
        if record and self.judge and self.judge.may_drop:
            reasons = RefusalReasons.of(old, new, self.state, record, self.load)
            self._survey = reasons and Survey(reasons)

    def check(self) -> None:
        """Assert the invariants of each copy. Only tests call this."""
        for id, copy in self.copies.items():
            assert copy.source is self.state.actors[id]
            copy.check()

    @property
    def marks(self) -> dict[int, tuple[object, object]]:
        """The tables in which commits have to mark the actors that they change and delete, by
        type."""
        return {id: (copy.changed, copy.deleted) for id, copy in self.copies.items()}

    @property
    def backlog(self) -> int:
        """About how many actors are left to do."""
        unexamined = self._survey.backlog if self._survey else 0
        return unexamined + sum(copy.backlog for copy in self.copies.values())

    @property
    def _rules(self) -> Rules:
        return build_change.rules_of(self.build)

    def _zone_files_for(self, build: bytes) -> ZoneFiles | None:
        return build_change.conversion_zone_files(self.state.build, build)

    def is_for(self, app: App, build: bytes) -> bool:
        """Return whether this preparation serves an entry with this build record. The leader has
        packed that record itself, so it is compared by what matters, and not byte by byte. Call
        this with that build loaded, since the record may give it another `decimal` context."""
        return (
            app.written is self.new.written
            and build_change.rules_of(build) == self._rules
            and self._zone_files_for(build) == self._zone_files_for(self.build)
            and _settings(decimal.getcontext()) == _settings(self._decimal_context)
        )

    def advance(self, budget: int, is_late: Callable[[], bool]) -> None:
        """Do a slice between two entries: about this many actors, or fewer if time runs out."""
        self.failure = ""
        try:
            with self._in_new_build(), self._converting():
                self._advance(budget, is_late)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (the new build's classes may raise anything)
            self.failure = _described(error)
            # Try all types again in the next slice, since a command may correct the data.
            self._errors.clear()

    def _advance(self, budget: int, is_late: Callable[[], bool]) -> None:
        if self.reasons is not None:
            self._advance_past_errors(self.reasons, budget, is_late)
            return
        if not self._is_code_checked:
            self._check_code()
            self._is_code_checked = True
        if self._survey is not None:
            budget = self._advance_survey(self._survey, budget, is_late)
        # A type with few actors must not wait behind one whose backlog never ends.
        for copy in sorted(self.copies.values(), key=lambda copy: copy.backlog):
            budget = copy.advance_in_steps(budget, is_late)
        for id in self.copies:
            self._check_indexes(id)
        if self.judge is not None and not self.backlog:
            self.judge.judge_actors()

    def _advance_survey(self, survey: Survey, budget: int, is_late: Callable[[], bool]) -> int:
        """Advance only the work that the forecast needs, and return the budget that is left for
        anything else. That work is the survey, and the copies whose actors can be examined only by
        converting them."""
        needed = {id: copy for id, copy in self.copies.items() if copy.runs_code}
        budget = survey.advance(budget, is_late)
        for copy in needed.values():
            budget = copy.advance_in_steps(budget, is_late)
        if survey.backlog or any(copy.uncopied for copy in needed.values()):
            return 0
        self._survey = None
        self.forecast = survey.forecast(_findings_of(needed))
        return budget

    def _advance_past_errors(
        self, reasons: RefusalReasons, budget: int, is_late: Callable[[], bool]
    ) -> None:
        """Advance all types, even after one has failed. Once all have been examined, raise a
        refusal with every reason."""
        assert self.judge is not None
        unconvertible = reasons.unconvertible_types()
        ids = self.copies.keys() - self._errors.keys() - set(unconvertible)
        for id in sorted(ids, key=lambda id: (self.copies[id].backlog, id)):
            try:
                budget = self.copies[id].advance_in_steps(budget, is_late)
                self._check_indexes(id)
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001 (the new build's classes may raise anything)
                self._errors[id] = error
        if any(self.copies[id].uncopied for id in ids - self._errors.keys()):
            return
        # Each remaining actor has been examined at least once. Refuse if a type has failed, or if
        # no backlog is left and the judge objects.
        has_failed = bool(unconvertible or self._errors)
        if has_failed or (not self.backlog and self._is_refused_by(self.judge)):
            self._refuse(reasons)

    @staticmethod
    def _is_refused_by(judge: Judge) -> bool:
        """Return whether the judge refuses the build for what its checks have found."""
        try:
            judge.judge_actors()
        except BuildRefused:
            return True
        return False

    def _refuse(self, reasons: RefusalReasons) -> None:
        """Raise what the switch would: the judge's refusal, or else the first error."""
        errors = [error for _, error in sorted(self._errors.items())]
        broken_indexes = [str(error) for error in errors if isinstance(error, IndexViolated)]
        if refusal := reasons.given(_findings_of(self.copies), broken_indexes):
            raise BuildRefused(refusal)
        if errors:
            raise errors[0]

    def _check_indexes(self, id: int) -> None:
        """Raise if this type's copy is complete, and breaks a unique index."""
        copy = self.copies[id]
        if not copy.backlog and (duplicates := copy.duplicates()):
            # Building the index of only these actors raises the error that the switch would.
            indexes.build(copy.new, self._state_with_only(id, duplicates), self._rules, checks=True)

    def _check_code(self) -> None:
        """Raise what the switch would raise before it looks at any actor."""
        judge = self.judge
        try_upcasters(self.old, self.new, self._rules)
        state = self.state
        if judge is not None and (judge.pending or judge.may_drop):
            # A migration may take over the timers that the new build cannot read, and an operator
            # may drop them. The judge's state has no timers.
            state = judge.state
        if judge is None or judge.compares_types:
            build_change.check_fits(self.old, self.new, state)
        if judge is not None:
            judge.judge_code()

    def finish(self) -> Prepared:
        """Convert what is left, at the switch and with the new build loaded. A type that has a
        problem is left out, so that the ordinary conversion in build_change.py reports it."""
        prepared = Prepared()
        for id, copy in self.copies.items():
            try:
                with self._converting():
                    copy.finish()
            except MemoryError:
                raise
            except Exception:  # noqa: BLE001, S112 (the new build's classes may raise anything)
                continue
            if not copy.duplicates():
                prepared.actors[id] = copy.result()
                if copy.checker is not None:
                    prepared.findings[id] = copy.checker.findings
        return prepared

    def _state_with_only(self, id: int, instances: Instances) -> State:
        return attrs.evolve(self.state, actors={id: instances}, build=self.build)

    def _recoded(self, id: int, batch: Instances) -> Instances:
        """Convert some actors by writing and reading them, as a snapshot would."""
        heir = build_change.heir_of(self.new, self.state, self.build)
        records = writer.actor_records(self.old, self._state_with_only(id, batch), id, heir)
        converted = self._state_with_only(id, Instances())
        reader.read_actors(self.new, converted, records)
        adoption.adopt_upgraded(self.new, converted)
        return converted.actors[id]

    @contextmanager
    def _in_new_build(self) -> Generator[None]:
        """Replace the active build's modules and settings with the new build's, for a block."""
        active = BuildRecord.read(self.state.build)
        record = BuildRecord.read(self.build)
        assert active is not None and record is not None
        active_zone_files = RUNNING_ENTRY.zone_files
        try:
            self.load(record)
            RUNNING_ENTRY.zone_files = self._zone_files_for(self.build)
            # Replicas run an upcaster different numbers of times, so it must leave no trace in the
            # `decimal` context.
            with decimal.localcontext(self._decimal_context):
                yield
        finally:
            RUNNING_ENTRY.zone_files = active_zone_files
            self.load(active)

    def _converting(self) -> AbstractContextManager[None]:
        if self.judge is not None:
            return self.judge.converting()
        schema = msgspec.json.decode(self.old.schema_json())
        return converting(schema, self._rules, sorts_sets=self.old.sorts_sets(self._rules))


def _findings_of(copies: dict[int, Copy]) -> dict[int, Findings]:
    findings = {id: copy.checker.findings for id, copy in copies.items() if copy.checker}
    # Drop the findings about deleted actors, since a refusal quotes an actor that must still exist.
    for id, of_type in findings.items():
        of_type.forget(list(copies[id].deleted))
    return findings


def _described(error: Exception) -> str:
    return str(error) if isinstance(error, ActorsError) else describe_error(error)


def _settings(context: decimal.Context) -> tuple[object, ...]:
    """Return the settings of a `decimal` context, without the flags that computations raise."""
    limits = context.prec, context.Emin, context.Emax, context.clamp
    return *limits, context.rounding, context.capitals, dict(context.traps)
