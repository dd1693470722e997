"""Takes the steps of one simulated history, and records what each step has done.

The simulator searches for bugs by trying *histories*, which are sequences of *steps* such as a
command or a pause (steps.py). A `Run` takes the steps on a `Trial`, which is a `Scenario` (an App
in one process, with its invariants) that leaves out the slow checks.

A run keeps a `Description` of each actor (survey.py). Its `content` stands for the actor's exact
fields, timers and effects. Its `facts` are a coarse summary, such as "the balance is 0", and some
of them change with the time alone, as when a due date passes. For each step, the run works out four
groups of actors, from which landmarks.py finds the steps that a later step depends on:

- `changed`: those that the step's handlers have *reached*. The name is the machine's, and means
  only that they may have changed.
- `touched`: the reached actors, and those whose facts have changed with the time.
- `written`: those whose content really differs afterwards.
- `read`: those on which the outcome may depend: the touched ones, and those that a command names.

A run also collects the *ids* that a step produces, which are the values that could be an actor's
key. It finds them in the reply, in the events, in the keys of new actors, and among the new values
in actors' fields. Many ids depend on the position in the log, as `context.uuid()` does. So each
step remembers its ids, and when it is taken again in another history, renaming.py says what has
become of them.

An actor is identified in two forms. The machine uses a pair of a type id and an encoded key. The
search uses an `Address`, which is the class's name and the decoded key. `address_of` converts.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from itertools import islice
from typing import Any, cast
from uuid import UUID

from attrs import define, evolve

from ..fields.text_keys import Key
from ..indexes.lookups import Lookup
from ..invariants import Actors
from ..machine_state.pending_effects import EFFECT, decode_effect
from ..machine_state.timers import Timer
from ..protocol.slot_layout import EntryKind
from ..schema.routes import decode_key, encode_body, encode_key
from ..testing import Folded
from . import steps
from .app_code import Lines
from .caching import CachedLookup, cached_lookups
from .scenario import Scenario
from .source import fields_of, is_record
from .steps import Address, Ask, Finish, Pause, RunJobs, Setup, Step, Upgrade
from .survey import ABSENT, ID_TYPES, Description, Surveyor

ID_BYTES_MAX = 128
STEP_IDS_MAX = 16
"""How many ids one step remembers."""
UNGUESSABLE_LENGTH = 8
"""A new value in an actor's field counts as an id if its text has at least this length."""

JOBS: Address = ("", "jobs")
"""A made-up address that stands for all jobs in the lists of what a step has read or written."""


@define
class Change:
    """A step that may have changed the state."""

    step: Step
    touched: list[Address]
    """The actors that the step's handlers have reached, and the actors whose facts have changed
    with the time."""
    read: list[Address]
    """All actors on which the step's outcome may depend."""
    written: list[Address]
    """The actors whose fields, timers or effects the step has changed."""


@define
class AwaitedEffect:
    """An effect that has no result yet."""

    cls: type
    number: int
    """The effect's position among the pending effects of its class, as in `Finish`."""
    key: str
    owner: tuple[int, bytes]
    """The type id and the encoded key of the actor that awaits the result."""


def pending_effects(scenario: Scenario) -> list[AwaitedEffect]:
    """List the effects in `scenario.effects`, without decoding their messages."""
    timers = scenario.machine.state.timers
    counts: dict[type, int] = {}
    effects: list[AwaitedEffect] = []
    for id in timers.effects.by_key.values():
        timer = timers.by_id[id]
        pending = decode_effect(timer.body)
        if pending.outcome is None:
            cls = scenario.app.messages[pending.message_id]
            number = counts.get(cls, 0)
            counts[cls] = number + 1
            effects.append(AwaitedEffect(cls, number, pending.key, timer.owner))
    return effects


class Trial(steps.BoundedScenario):
    """A Scenario without the checks of strict mode, which take most of the time. It checks the
    invariants only when it is told to, or when an entry has changed an actor."""

    _checks_strictly = False
    lines: AbstractContextManager[None] = nullcontext()
    """The context in which each entry runs: a `Lines` that traces the handlers, or nothing."""
    changed: set[tuple[int, bytes]] | None = None
    """The set to which `apply` adds the actors that handlers reach, or None to collect nothing.
    `Run.take` puts an empty set here before each step."""
    checks_invariants = True
    checked_ns = -1
    """The log time of the last check of the invariants; -1 if the current step has had none."""
    _cached: tuple[object, dict[type, Lookup]] = None, {}
    """The machine's context, and the caching lookups (caching.py) that were made for that
    context."""

    def apply(self, kind: EntryKind, body: bytes) -> bytes:
        """Apply one entry, and return its outputs. If it has reached any actors, forget the cached
        lookups of their classes, and during a step also check the invariants."""
        changed: set[tuple[int, bytes]] = set()
        self.machine.observe(changed=changed)
        # `Folded` is the base of `Scenario`. This bypasses `Scenario.apply`, which would take
        # checkpoints, and check the invariants after every entry.
        egress = Folded.apply(self, kind, body)
        _, lookups = self._cached
        for type_id, _ in changed:
            lookup = lookups.get(self.app.actor_types[type_id].cls)
            if isinstance(lookup, CachedLookup):
                lookup.results.clear()
        if changed and self.changed is not None:
            self.changed |= changed
            self.check_invariants()
        return egress

    def check_invariants(self) -> None:
        self.checked_ns = self.time_ns
        if not (self.checks_invariants and self._invariants):
            return
        context: Any = self.machine.context
        cached_context, lookups = self._cached
        if context is not cached_context:
            lookups = cached_lookups(self.machine)
            self._cached = context, lookups
        # Only the invariants use the caching lookups. Handlers get the machine's own back.
        own = context._lookups
        context._lookups = lookups
        try:
            super().check_invariants()
        finally:
            context._lookups = own

    def _ensure_session(self, caller: str) -> None:
        # No handler runs, and tracing is slow. `Trial.lines` is the default, which traces nothing.
        lines, self.lines = self.lines, Trial.lines
        super()._ensure_session(caller)
        self.lines = lines

    def _watched(self, run: Callable[..., bytes], *arguments: object) -> bytes:
        def traced() -> bytes:
            with self.lines:
                return run(*arguments)

        return super()._watched(traced)


class StrictTrial(Trial):
    """A Trial with the checks of strict mode."""

    _checks_strictly = True

    def watch_finalizers(self, is_watched: bool) -> None:
        """Switch strict mode's garbage collection after each entry on or off. Only a step that does
        something new needs it."""
        self._is_watched = is_watched


class Run:
    """A scenario, and the steps that it has taken."""

    def __init__(self, setup: Setup, upgrades: bool, surveyor: Surveyor, lines: Lines) -> None:
        self.setup, self.surveyor, self.lines = setup, surveyor, lines
        self.scenario = steps.begin(setup, upgrades, Trial)
        self.history: list[Step] = []
        self.began_ns = self.scenario.time_ns
        """The log time at which the run began."""
        self.changes: list[Change] = []
        """The steps that were neither refused nor queries."""
        self.read: list[Address] = []
        """The actors on which the outcome of the last step may depend, even if the step was
        refused."""
        self.touched: list[Address] = []
        """The actors that the last step has reached, or whose facts have changed with the time."""
        self.former: dict[Address, Description] = {}
        """What each of the reached actors was like before the step."""
        self.actors: dict[str, dict[Key, Description]] = {}
        """The actors' descriptions, by class and key. The most recently touched come last."""
        self.ids: dict[type, list[Key]] = {}
        """The ids that the run has produced, by type, oldest first."""
        self._stored: set[Key] = set()
        """The scalars that any actor has held so far, to tell which ones are new."""
        self.written: list[Address] = []
        """The actors whose fields, timers or effects the last step has changed."""
        self._survey(set(), self._outdated())

    def take(self, step: Step, *, is_checked: bool = True, is_traced: bool = True) -> None:
        """Take a step, and add it to the history even if it raises. Turning off `is_checked` skips
        the invariants, and turning off `is_traced` skips the trace of lines. Both save time.

        It goes in four phases:

        1. Reset what the run says about its last step.
        2. Run the step. A refused step has changed nothing, and ends here.
        3. Check the invariants, unless an entry of the step has just done that (`checked_ns`).
        4. Describe the affected actors again, and collect the ids that the step has produced.
        """
        scenario = self.scenario
        if isinstance(step, Finish):
            step = evolve(step, owner=self.owner_of(step))
        self.history.append(step)
        self.lines.path.clear()
        self.touched = []
        self.read = self.named_by(step) if isinstance(step, Ask) else []
        self.written = []
        events_count = len(scenario.events)
        jobs_count = self._jobs_count()
        # Both names are one set, which `Trial.apply` fills while the step runs.
        changed = scenario.changed = set[tuple[int, bytes]]()
        # Only the trace function can stop a handler that never ends.
        is_traced = is_traced or self.surveyor.code.may_never_end
        scenario.lines = self.lines if is_traced else Trial.lines
        scenario.refusal = None
        scenario.checks_invariants = is_checked
        scenario.checked_ns = -1

        reply = steps.run(step, scenario, self.setup)
        if scenario.refusal is not None:
            # The step may still have the ids of the history from which it was copied.
            self.history[-1] = evolve(step, ids=()) if step.ids else step
            return
        is_query = False
        if isinstance(step, Ask) and scenario.app.id_of(cls := step.message.__class__):
            actor = scenario.app.route_for(cls).actor
            is_query = scenario.app.is_query(cls)
            # The command's own actor counts as changed, since it may have set a timer without
            # changing a field.
            if not is_query:
                changed.add((actor.id, actor.encode_key(step.key)))
        # `Trial.check_invariants` sets `checked_ns` to the log time. So the two differ if this step
        # has had no check yet, or if time has passed since its last one.
        if not is_query and scenario.checked_ns != scenario.time_ns:
            scenario.check_invariants()

        if isinstance(step, Upgrade):
            self.actors.clear()
        outdated = self._outdated() if isinstance(step, Upgrade | Pause) else []
        produced = [("reply", id) for id in islice(ids_in(reply), STEP_IDS_MAX)]
        for event in scenario.events[events_count:]:
            produced += (("event", id) for id in ids_in(event.message))
        produced += self._survey(changed, outdated)
        ids = tuple(produced[:STEP_IDS_MAX])
        for _, id in ids:
            self.ids.setdefault(type(id), []).append(id)
        if ids != step.ids:
            self.history[-1] = step = evolve(step, ids=ids)
        if not is_query:
            self._add_change(step, jobs_count)

    def _add_change(self, step: Step, jobs_count: int) -> None:
        """Add a step to `changes`. `jobs_count` is how many jobs there were before the step."""
        self.read += self.touched
        if isinstance(step, RunJobs | Pause):
            self.read.append(JOBS)
        if isinstance(step, RunJobs) or self._jobs_count() > jobs_count:
            self.written.append(JOBS)
        self.changes.append(Change(step, self.touched, self.read, self.written))

    def _jobs_count(self) -> int:
        return sum(1 for _ in self.scenario.machine.state.jobs)

    def named_by(self, step: Ask) -> list[Address]:
        """Estimate which actors a command may read: its own, and those whose keys it carries or its
        actor holds. The machine does not report the actors that a handler only tests with
        `exists`."""
        route = self.setup.route_of(step)
        # `code` is an analysis of the handler (app_code.py). `code.names` has the names that it
        # mentions, and `code.keys` its constant keys by class, such as "main" in `Bank.at("main")`.
        code = self.surveyor.code.of_route(route)
        named = [(route.actor.name, step.key)]
        if classes := [name for name in self.actors if name in code.names]:
            ids = [step.key, step.caller, *ids_in(step.message)]
            # `roles` maps each scalar in the actor to the places that hold it. Only its keys
            # matter.
            held = self.described(route.actor.name, step.key).roles
            ids += (id for id in held if type(id) in (str, UUID))
            for name in classes:
                keys = (*ids, *code.keys.get(name, ()))
                named += ((name, key) for key in keys if key in self.actors[name])
        return named

    def is_refused(self) -> bool:
        """Whether the last step was rejected or refused."""
        return self.scenario.refusal is not None

    def owner_of(self, step: Finish) -> Address | None:
        """Return the actor that this step would give its result to, or None if no such effect is
        pending."""
        alike = [effect for effect in pending_effects(self.scenario) if effect.cls is step.effect]
        if not alike:
            return None
        # If fewer effects are pending than the step's number needs, it finishes the last one.
        effect = alike[min(step.number, len(alike) - 1)]
        return self.address_of(*effect.owner)

    def dated_actors(self) -> list[Address]:
        """Return the last-touched actor of each class, if that actor holds a date."""
        return [
            (name, key)
            for name, actors in self.actors.items()
            for key in islice(reversed(actors), 1)
            if actors[key].is_dated
        ]

    def described(self, name: str, key: Key) -> Description:
        """Return the description of an actor, or ABSENT if it does not exist."""
        return self.actors.get(name, {}).get(key, ABSENT)

    def instance(self, name: str, key: Key) -> Any:
        """The live actor of this class and key. Raises KeyError if there is none."""
        types = {actor.name: actor for actor in self.scenario.app.actor_types.values()}
        return Actors(types[name], self.scenario.machine.state)[key]

    def address_of(self, type_id: int, encoded: bytes) -> Address:
        """The address of an actor, given the type id and the key that the machine stores."""
        actor = self.scenario.app.actor_types[type_id]
        return actor.name, "" if actor.is_keyless else decode_key(actor.key, encoded)

    def name_of(self, timer: Timer) -> str:
        """The name of a timer's message, or of the effect that it stands for."""
        id = timer.message_id
        if id == EFFECT:
            id = decode_effect(timer.body).message_id
        return getattr(self.scenario.app.messages.get(id), "__qualname__", "")

    def _outdated(self) -> list[tuple[int, bytes]]:
        """Return the actors that have no description, or whose description depends on the time."""
        return [
            (id, encoded)
            for id, instances in self.scenario.machine.state.actors.items()
            for encoded in instances
            if (known := self.described(*self.address_of(id, encoded))) is ABSENT or known.is_dated
        ]

    def _survey(
        self, changed: set[tuple[int, bytes]], outdated: list[tuple[int, bytes]]
    ) -> list[tuple[str, Key]]:
        """Describe these actors again, and add them to `touched` and `written` where that applies.
        Return the new ids among their keys and fields, each with its origin.

        `changed` has the actors that the step's handlers have reached, and `outdated` is the result
        of `_outdated`. Both have pairs of a type id and an encoded key. An id's origin is the name
        of a class if the id is the key of a new actor, and otherwise "field".
        """
        state = self.scenario.machine.state
        now = self.scenario.now
        # The names of the timers and effects of each actor that is to be described.
        pending: dict[tuple[int, bytes], list[str]] = {actor: [] for actor in (*changed, *outdated)}
        if pending:
            for timer in state.timers.by_id.values():
                if timer.owner in pending:
                    pending[timer.owner].append(self.name_of(timer))
        ids: list[tuple[str, Key]] = []
        for type_id, encoded in sorted(pending):
            address = self.address_of(type_id, encoded)
            name, key = address
            if self.scenario.app.actor_types[type_id].is_keyless:
                continue
            known = self.actors.setdefault(name, {})
            before = self.former[address] = known.get(key, ABSENT)
            after = ABSENT
            was_reached = (type_id, encoded) in changed
            # Take the actor out, so that it comes last again, as the most recently touched.
            if was_reached:
                known.pop(key, None)
            instance = state.actors[type_id].get(encoded)
            if instance is not None:
                after = self.surveyor.describe(instance, pending[type_id, encoded], now)
                known[key] = after
                if before is ABSENT:
                    ids.append((name, key))
                else:
                    # Carry over the counts of how often this actor has got each command.
                    after.repeats = before.repeats
            if was_reached or (before is not ABSENT and before.facts != after.facts):
                self.touched.append(address)
            if before.content != after.content:
                self.written.append(address)
                # Looping over `roles` yields every scalar that the actor holds.
                new_values = [value for value in after.roles if value not in self._stored]
                ids += (("field", value) for value in new_values if _is_unguessable(value))
                self._stored.update(new_values)
        return ids


def _is_unguessable(value: Any) -> bool:
    return (
        type(value) in (str, bytes, UUID)
        and len(str(value)) >= UNGUESSABLE_LENGTH
        and is_key(value)
    )


def ids_in(value: Any) -> Iterator[Key]:
    """Yield the ids anywhere in a value, in an order that does not depend on the hash seed."""
    cls: type = value.__class__
    if value is None:
        return
    if cls in ID_TYPES:
        if is_key(value):
            yield value
        return
    parts: Iterable[Any] = ()
    if isinstance(value, set | frozenset):
        parts = sorted(cast(Iterable[Any], value), key=encode_body)
    elif isinstance(value, list | tuple):
        parts = cast(Iterable[Any], value)
    elif isinstance(value, Mapping):
        parts = cast(Mapping[Any, Any], value).items()
    elif is_record(cls):
        parts = (getattr(value, attribute.name) for attribute in fields_of(cls))
    for part in parts:
        yield from ids_in(part)


def is_key(value: Key) -> bool:
    """Whether an id could be the key of an actor."""
    try:
        return len(encode_key(type(value), value)) <= ID_BYTES_MAX
    except OverflowError, ValueError:
        return False
