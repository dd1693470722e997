"""Runs the inverses of migrations, before an older build takes over the state.

Suppose that a release moved `User.city` into a list `User.cities`. After a rollback, the older code
expects `city` again. The migration's `@inverse` refills it, with
`former(user).city = user.cities[0]`.

The inverses are the active build's code, so they run as one transaction of that build. The judge
may refuse the older build afterwards, so they run on a copy of the state, which the activation then
converts.

To find what the inverses lose, the migrations run once more on the result, in a transaction that is
always rolled back. Each stored actor and timer should then be as it was. A user with two cities is
not, so that is reported as a loss. This also catches an actor that the inverses have skipped: the
older build would misread it, and the next release would convert it twice.

`undo` is the entry point, and uses three classes in turn:

1. `_Inverses` serves the inverses. It collects the fields and timers that only the older build has,
   since the active build's classes cannot hold them.
2. `_Rerun` shows those fields to the migrations when they run again.
3. `_RoundTrip` compares the result with the stored state, and words the losses.

The *judge* is the code that decides whether a build can take over the state (judges.py). Three
states appear here: `stored` is the untouched state, `copy` is the one that the inverses change, and
`as_older` is that copy with only the timers that the older build would have.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from functools import cache, cached_property
from typing import Any, Protocol, override

from attrs import Factory, define, evolve, field

from ..app import App
from ..codec.integers import encode
from ..codec.unfolding import holds_objects
from ..context import CancelTimer, Lifetime, Output, SetTimer
from ..errors import BuildRefused, ContextMisuse
from ..machine_state.pending_effects import EFFECT
from ..machine_state.state import State
from ..machine_state.timers import Timer, Timers
from ..migration import FormerTimer
from ..protocol.rules import Rules
from ..schema.routes import ActorType, Route
from ..snapshot.writer import named
from ..undeclared.converting.differences import differences
from ..undeclared.converting.plain_fields import field_decoder
from .converting.build_change import as_written, rules_of
from .converting.former_state import FormerFields, FormerState, serving_former_state
from .converting.former_timers import FormerTimers, PendingTimer
from .converting.stored_messages import timers_with
from .converting.timer_successors import TimerSuccessors
from .judges import transfer_for
from .judging.build_pair import BuildPair
from .judging.declarations import IRREVERSIBLE
from .judging.way_back import RestoredFields, UndoneMigrations
from .report import counted

Owner = tuple[int, bytes]
"""The type and the key of an actor."""


class RunTransaction(Protocol):
    """A function that runs commands as one transaction of the active build, on the copy of the
    state."""

    def __call__(self, routes: list[Route], review: Callable[[Iterable[Output]], None], /) -> str:
        """Return why the transaction was rolled back, or "". `review` gets its outputs before the
        commit, and may raise BuildRefused."""
        ...


def invertible_migrations(active: App, incoming: App) -> list[str]:
    """Return the migrations with an inverse that the incoming build does not know, in their order."""
    return [name for name in active.inverses if incoming.predates(active.migrations[name])]


def check_undoing(active: App, incoming: App, state: State) -> None:
    """Raise BuildRefused if an operator has asked to undo migrations for a build that is evidently
    not older. As a rollback, the switch would skip the checks of a release, and would be final."""
    for evidence in _signs_of_newer_code(active, incoming, state):  # The first is enough.
        raise BuildRefused(
            f"--undo-migrations is for older code, but this build {evidence}: run "
            "`leftfold upgrade --now` without that option"
        )


def _signs_of_newer_code(active: App, incoming: App, state: State) -> Iterator[str]:
    for id, actor in sorted(incoming.actor_types.items()):
        if id in active.actor_types and actor.version > active.actor_types[id].version:
            yield f"has a higher version of {actor.name}"
    for id, version in sorted(incoming.versions.items()):
        if id in active.messages and version > active.versions.get(id, 0):
            yield f"has a higher version of {incoming.messages[id].__name__}"
    for name in incoming.migrations_after(state.ids):
        if active.predates(incoming.migrations[name]):
            yield f"has the new migration {name}"
    rules = rules_of(state.build)
    builds = BuildPair(active, incoming, rules, is_rollback=False, compares_values=True)
    if not (builds.is_older or invertible_migrations(active, incoming)):
        yield "lacks no migration that has an inverse"


def undo(
    names: list[str], active: App, older: App, stored: State, copy: State, run: RunTransaction
) -> UndoneMigrations:
    """Run the inverses of these migrations on the copy of the `stored` state, latest first, and
    find what they lose. Raise BuildRefused if an inverse fails."""
    inverses = _Inverses(*_former_state_arguments(active, active, copy), older=older)
    with serving_former_state(inverses):
        failure = run([active.inverses[name] for name in reversed(names)], inverses.review)
    if failure:
        raise BuildRefused(failure)
    # Keep the timers from `restore_timer` that have really left the copy, and whose actor still
    # exists.
    restored = [
        pending
        for pending in inverses.restored_timers.values()
        if pending.timer.id not in copy.timers.by_id
        and pending.timer.key in copy.actors[pending.timer.actor_type]
    ]
    # Run the migrations again, on the state as the older build would have it.
    as_older = evolve(copy, timers=Timers())
    kept = map(FormerTimers(copy).with_details, timers_with(copy, older.timers))
    for pending in (*kept, *restored):
        pending.put_into(as_older.timers)
    round_trip = _RoundTrip(active, stored, copy, restored)
    rerun = _Rerun(*_former_state_arguments(older, active, as_older), fields=inverses.fields)
    with serving_former_state(rerun):
        failure = run([active.migrations[name] for name in names], round_trip.review)
    # If the migrations have failed before `review` could compare anything, any change counts as
    # lost.
    if not round_trip.is_complete and round_trip.has_changes():
        round_trip.losses.append(f"what the inverses change {IRREVERSIBLE}, as {failure}")
    return UndoneMigrations(tuple(names), inverses.fields, restored, round_trip.losses)


def _former_state_arguments(old: App, new: App, state: State) -> tuple[Any, ...]:
    """Return the arguments of a `FormerState` that shows the timers of this state."""
    judge = transfer_for(old, new, state).judge
    successors = TimerSuccessors(state.timers, state.timers.next_id)
    is_strict = matches_by_name = True
    return judge, FormerTimers(state), successors, is_strict, matches_by_name


class _AssignableFields:
    """The object that `former(actor)` returns in an inverse. It can be assigned to, but not
    read."""

    def __init__(self, assign: Callable[[str, object], None]) -> None:
        vars(self)["_assign"] = assign

    def __getattr__(self, name: str) -> object:
        raise ContextMisuse(f"an inverse can only assign to `former(...).{name}`, and not read it")

    def __setattr__(self, name: str, value: object) -> None:
        vars(self)["_assign"](name, value)


@define(eq=False, slots=False)
class _Inverses(FormerState):
    """The implementation of `former`, `take_timers` and `restore_timer` while the inverses run."""

    older: App = field(kw_only=True)
    fields: dict[int, RestoredFields] = Factory(dict[int, RestoredFields])
    """The encoded values that were assigned to `former(actor)`, by actor type, key and field."""
    restored_timers: dict[int, PendingTimer] = Factory(dict[int, PendingTimer])
    """The timers that were passed to `restore_timer`, as the older build is to get them, by id."""

    @override
    def fields_of(self, actor: Any) -> Any:
        newer, key = self._identify(actor)
        older = self.older.actor_types.get(newer.id)

        def assign(name: str, value: object) -> None:
            if older is None or name not in older.versions.fields:
                raise AttributeError(f"{newer.name} has no field {name!r} in the older build")
            if name in newer.versions.fields and older.version == newer.version:
                raise ContextMisuse(f"both builds have {newer.name}.{name}: assign it on the actor")
            if holds_objects(value):
                raise ContextMisuse(
                    f"the value for {newer.name}.{name} holds shared or undeclared objects: return it "
                    "from the inverse of an upcaster instead"
                )
            self.fields.setdefault(newer.id, {}).setdefault(key, {})[name] = encode(value)

        return _AssignableFields(assign)

    @override
    def restore_timer(self, timer: FormerTimer, method: str, arguments: dict[str, Any]) -> None:
        """Give a taken timer back to the older build, as a call of its method of this name."""
        pending = self._successors.taken(timer.id)
        stored = pending.timer
        for id, route in self.older.timers.items():
            method_name = route.method.name.rpartition(".")[2]
            if route.actor.id != stored.actor_type or method_name != method:
                continue
            # Pass the arguments through the older build's message class, which checks them.
            body = encode(self.older.decode_whole(id, encode(arguments), route.versions.current))
            rewritten = stored.rewritten(stored.id, body, rules_of(self._judge.state.build))
            timer_of_older = evolve(rewritten, message_id=id)
            self.restored_timers[stored.id] = evolve(pending, timer=timer_of_older)
            return
        raise ContextMisuse(f"this actor has no timer method {method!r} in the older build")

    def review(self, outputs: Iterable[Output]) -> None:
        """Refuse any output that would be visible outside the state, since the older build may yet
        be refused."""
        self.check_reads()
        for output in outputs:
            # An effect is stored as a timer with a special message id.
            is_effect = type(output) in (Timer, SetTimer) and _timer_of(output).message_id == EFFECT
            if is_effect or type(output) not in (Lifetime, Timer, SetTimer, CancelTimer):
                raise BuildRefused(
                    "the inverse of a migration may change actors and timers, but must not emit an "
                    "event, post, or start an effect or a job: correct it in a new release"
                )


@define(eq=False, slots=False)
class _Rerun(FormerState):
    """The implementation of `former` and `take_timers` while the migrations run again. It shows
    them what the older build would hold after the inverses."""

    fields: dict[int, RestoredFields] = field(kw_only=True)

    @override
    def fields_of(self, actor: Any) -> FormerFields:
        newer, key = self._identify(actor)
        older = self._judge.old.actor_types[newer.id]
        restored = self.fields.get(newer.id, {}).get(key, {})

        def read(name: str) -> object:
            """Return what an inverse has assigned, or else the actor's own value, or else the older
            class's default."""
            if name in restored:
                return self._copy(self._decoder_of(older.cls, name)(restored[name]))
            if name in newer.versions.fields:
                return deepcopy(getattr(actor, name))
            return self._copy(getattr(older.blank(), name))

        return FormerFields(read)

    @cached_property
    def _decoder_of(self) -> Callable[[type, str], Callable[[bytes], object]]:
        return cache(field_decoder)


class _RoundTrip:
    """A comparison of the stored state with what the migrations make of the copy."""

    def __init__(self, app: App, stored: State, copy: State, restored: list[PendingTimer]) -> None:
        """`restored` has the timers that the older build gets besides those of the copy."""
        self._app = app
        self._copy = copy
        rules: Rules = rules_of(stored.build)
        with BuildPair(app, app, rules, is_rollback=True, compares_values=True).converting():
            self._stored_actors = {
                id: as_written(actor, stored.actors[id], stored)
                for id, actor in sorted(app.actor_types.items())
            }
        self._stored_timers = FormerTimers(stored).all_with_details()
        self._returned_timers = [*FormerTimers(copy).all_with_details().values(), *restored]
        self.losses: list[str] = []
        self.is_complete = False
        """Whether the migrations have run to their end, so that `review` has found the losses."""

    def has_changes(self) -> bool:
        """Tell whether the inverses have changed an actor or removed a timer."""
        timers = self._copy.timers.by_id
        return any(self._changed_actors()) or any(id not in timers for id in self._stored_timers)

    def _changed_actors(self) -> Iterator[tuple[Owner, object]]:
        """Yield the stored actors that may differ in the copy, or are missing there."""
        for id, instances in self._stored_actors.items():
            actor, copies = self._app.actor_types[id], self._copy.actors[id]
            for key, instance in instances.items():
                if key not in copies or not _have_same_bytes(actor, instance, copies[key]):
                    yield (id, key), instance

    def review(self, outputs: Iterable[Output]) -> None:
        """Find the losses, and have the transaction rolled back."""
        timers = self._timers_after(outputs)
        replaced_ids = self._stored_timers.keys() - {each.timer.id for each in timers}
        self.losses = [*self._lost_values(replaced_ids), *self._lost_timers(timers)]
        self.is_complete = True
        raise BuildRefused("it was only a trial")

    def _lost_values(self, replaced_ids: set[int]) -> Iterator[str]:
        def is_timer_id(value: object) -> bool:
            """Tell whether a value is the id of a timer that the migrations have replaced. Each run
            of a migration gives new ids, so that difference is no loss."""
            return type(value) is int and value in replaced_ids

        counts, examples = Counter[tuple[str, str]](), dict[tuple[str, str], str]()
        for (id, key), stored in self._changed_actors():
            actor = self._app.actor_types[id]
            remigrated = self._copy.actors[id].get(key)
            # Map each thing that differs, a whole actor or a field, to an example.
            found = {actor.name: f"{named(actor, key)} would be gone"}
            if remigrated is not None:
                differing = differences(stored, remigrated, self._app.shapes, is_timer_id)
                found = {
                    f"{owner}.{name}": f"{before} would become {after} in {named(actor, key)}"
                    for (owner, name), (before, after) in differing.items()
                }
            for subject, example in found.items():
                counts[subject, actor.name] += 1
                examples.setdefault((subject, actor.name), example)
        for (subject, name), count in counts.items():
            holders = counted(count, f"{name} actor")
            yield f"{subject} {IRREVERSIBLE} in {holders}, as {examples[subject, name]}"

    def _timers_after(self, outputs: Iterable[Output]) -> list[PendingTimer]:
        """Return the timers that would be pending if the migrations committed these outputs."""
        timers = {(each.timer.id, each.timer.owner): each for each in self._returned_timers}
        for output in outputs:
            if type(output) in (Timer, SetTimer):
                timer = _timer_of(output)
                schedule = output.schedule if type(output) is SetTimer else None
                timers[timer.id, timer.owner] = PendingTimer(timer, None, schedule)
            elif type(output) is CancelTimer and type(output.id) is int:
                timers.pop((output.id, (output.actor_type, output.key)), None)
        return [*timers.values()]

    def _lost_timers(self, timers: list[PendingTimer]) -> Iterator[str]:
        """Word the stored timers that are missing from `timers`. They are compared by what they
        will do (`meaning`), since a timer that a migration sets again has a new id."""
        lost = Counter(each.meaning for each in self._stored_timers.values())
        lost -= Counter(each.meaning for each in timers)
        for id, count in Counter(each.message_id for each in lost.elements()).items():
            if id == EFFECT:
                yield f"{counted(count, 'pending effect')} would be gone"
            else:
                name = self._app.timers[id].method.name
                yield f"{name} {IRREVERSIBLE} in {counted(count, 'pending timer')}"


def _have_same_bytes(actor: ActorType, one: object, other: object) -> bool:
    try:
        return actor.encode(one) == actor.encode(other)
    except TypeError, ValueError:  # Some values become storable only at the commit.
        return False


def _timer_of(output: Any) -> Timer:
    return output.as_timer() if type(output) is SetTimer else output
