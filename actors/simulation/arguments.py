"""Chooses the next command, with its key, its arguments and its caller.

Random values are nearly always refused: `Library.lend(member, book)` needs a member and a book that
exist. So each scalar comes from one of several *sources*: the keys of a class, a field of the
actor, a constant in the handler and so on. The sources with which a command has succeeded are
chosen more often. What the user has given as `strategies`, `keys` or `callers` is never replaced.

A command is returned as a `Candidate`, together with its *situation*: the facts that hold for its
actor and its arguments, such as "the amount exceeds the balance". From those facts, guidance.py
estimates the command's *promise*: how likely it is to reveal something new.

`candidates` chooses commands and their actors, and `candidate` makes one command in this order:

1. The key, if the command is for a new actor (`_new_key`).
2. A message from the pools of values.py. `_argument` then draws each of its scalars again: it lists
   the sources that fit the scalar's type, and `_draw` chooses among them.
3. The caller (`_caller`).

Each choice adds facts to the situation (`_note`). The bare numbers beside the sources are their
initial weights, which matter only relative to each other.

These terms come from other files:

- A *history* is one sequence of steps, and the `Run` (run.py) is the history being taken.
- A `Description` of an actor (survey.py) has its scalars in `values`, by type and by the path of
  their field. Its `roles` tell for each scalar where the actor holds it, its `sizes` are the
  numbers that the code compares, and its `kind` is a coarse summary of its state. ABSENT describes
  an actor that does not exist.
- A `Tally` (guidance.py) counts the tries and the successes with one fact or one source.
- Some histories have *extremes*: they also send values at the edges of their types (edges.py).
- CALLERS is the default list of callers. Any other list is the user's, and is not added to.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, timedelta
from enum import Enum
from functools import partial
from itertools import count
from random import Random
from string import ascii_lowercase
from typing import Any, cast
from uuid import UUID

from ..access import OWNER
from ..fields.text_keys import Key, text_key_of, text_of_key
from ..schema.routes import NO_KEY, ActorType, Route
from . import edges
from .app_code import Code, callers_named_by
from .guidance import Candidate, Guide, Tally
from .run import Run, is_key
from .source import fields_of
from .steps import CALLERS, Ask, name_of
from .survey import ABSENT, ID_TYPES, NUMBERS, Description
from .values import LEAVES, START, Values, tests_in

NAMED_CALLERS = ("ann", "bob", "cy")
"""The callers for a guarded method, if the user has listed only the anonymous caller."""
KEYS_PER_CLASS = 3
"""How many made-up keys each actor class gets: "a" to "c" for the first, "d" to "f" for the
next."""
PROVEN_MAX = 16
"""How many values are remembered with which an argument has succeeded."""
FUTILE = 1e-5
"""The promise of a command that the machine is sure to refuse."""
NUMBER_MAX, STORED_LOOP_MAX, LOOP_MAX = 10**15, 100_000, 10_000
"""The limits on numbers. No source gives more than NUMBER_MAX. If some handler may loop as often as
a number says, the limit is STORED_LOOP_MAX, and for that handler's own arguments it is LOOP_MAX."""
HARD_REFUSALS = 20
"""A command that is refused this often before its first success may need a larger number, so the
two limits for loops no longer apply to it."""
DAY = timedelta(days=1)
CHOICES = None | bool | Enum | str
"""The types whose values select among a few alternatives."""

Source = tuple[str, float, Sequence[Any] | Callable[[], Any]]
"""A source of values: its name, its weight before anything is learned, and either the values or a
function that draws one."""
Target = tuple[Key | None, Description, float, dict[str, float]]
"""An actor that may get the next command: its key (None for a new actor), its description, its
weight, and the cached promise of each command for it."""


class Arguments:
    """Makes the commands of one history. Each history has its own preferences, since rare
    combinations would stay rare if all had the same odds."""

    def __init__(
        self, run: Run, guide: Guide, values: Values, code: Code, rng: Random, has_extremes: bool
    ) -> None:
        self._run, self._guide, self._values, self._app_code = run, guide, values, code
        self._rng, self._has_extremes, self._callers = rng, has_extremes, values.callers
        self._classes = [
            actor for actor in run.setup.app.actor_types.values() if not actor.is_keyless
        ]
        # How many keys this history makes up for each class.
        self._keys_count = rng.choice((1, 2, 2, 3, 3))
        # The probability of choosing the most recently used value or actor.
        self._focus = rng.choice((0.3, 0.6, 0.9))
        # The weight of small numbers such as 1, 2 and 3, with which limits are soon reached.
        self._smallness = rng.choice((0.5, 4, 30))
        self._shares_keys = rng.random() < 0.2
        """Whether all classes get the same made-up keys in this history."""
        self._used: dict[tuple[str, type], list[Any]] = {}
        """The values of this history's successful commands, by argument name and type."""
        self._seen: set[Any] = set()
        """Every value, key and caller of those commands."""
        # The rest describes the command that is being made, and `candidate` resets it. `_sources`
        # has the tallies of the sources that were drawn from, and `_chosen` the key and the
        # arguments so far.
        self._name = ""
        self._code = code  # Only the part that the command's handler and guard may reach.
        self._number_max = 0
        self._situation: list[Tally] = []
        self._sources: list[Tally] = []
        self._chosen: list[Any] = []
        self._actors = [ABSENT]  # The command's own actor, and the actors that its arguments name.

    def candidates(self, routes: Mapping[Route, float], count: int) -> list[Candidate]:
        """Draw `count` commands and queries, mostly promising ones for actors that were used
        recently. `routes` gives each route's weight."""
        classes = {route.actor.name: route.actor for route in routes}
        targets = {name: self._targets(actor_type) for name, actor_type in classes.items()}
        options: list[tuple[Route, Key | None]] = []
        weights: list[float] = []
        for route, share in routes.items():
            name = route.message.__qualname__
            for key, described, weight, promises in targets[route.actor.name]:
                # If a class has a command that creates its actors, the machine refuses that command
                # for an actor that exists, and refuses any other command for one that does not.
                exists = key is not None
                if route.actor.is_created_explicitly and route.method.creates == exists:
                    promise = FUTILE
                elif (promise := promises.get(name)) is None:
                    promise = promises[name] = self._guide.promise(name, described)
                options.append((route, key))
                weights.append(share * weight * promise)
        drawn = self._rng.choices(options, weights, k=count)
        return [self.candidate(route, key) for route, key in drawn]

    def remember(self, step: Ask) -> None:
        """Note the values of a command that has succeeded."""

        def note(value: Any, name: str, _: object) -> Any:
            self._used.setdefault((name, value.__class__), []).append(value)
            self._seen.add(value)
            proven = self._guide.proven[name_of(step), name, value.__class__]
            if len(proven) < PROVEN_MAX and not self._has_extremes:
                proven[value] = None
            return value

        # `replace` calls `note` for each scalar in the message. Its result is not needed here.
        self._values.replace(step.message.__class__, step.message, note)
        self._seen.update((step.key, step.caller))

    def unused(self, cls: type) -> Key:
        """Return an id of this type that no successful command of this history has used."""
        ids = (_id(cls, number) for number in count(KEYS_PER_CLASS * len(self._classes)))
        return next(id for id in ids if id not in self._seen)

    def existing_keys(self, actor: ActorType) -> list[Key]:
        """Return the keys of a class's actors that may get commands, the most recently touched
        last."""
        listed = self._values.keys.get(actor.name)
        return [key for key in self._keys_of(actor) if not listed or key in listed]

    def absent_keys(self, actor: ActorType) -> list[Key]:
        """Return the keys of actors that arguments have named, but that do not exist yet. An
        argument names a class if the class's name is part of its own, as in `member_id`."""
        if actor.is_created_explicitly or not self.may_invent_keys(actor):
            return []
        return [
            value
            for (name, cls), values in self._used.items()
            if cls is actor.key and actor.name.lower() in name
            for value in values
            if is_key(value) and self._run.described(actor.name, value) is ABSENT
        ]

    def may_invent_keys(self, actor: ActorType) -> bool:
        """Return whether any id will do as a key of this class."""
        is_prescribed = actor.name in self._values.keys or actor.name in self._app_code.keys
        return not is_prescribed and not actor.has_text_keys and not actor.is_keyless

    def retry(self, step: Ask) -> Candidate:
        """Make a refused command again, with some or all of its arguments drawn anew."""
        route = self._run.setup.route_of(step)
        if self._rng.random() < 0.4:
            return self.candidate(route, step.key)
        return self.candidate(route, step.key, step, lambda _: self._rng.random() < 0.5)

    def with_other_amounts(self, step: Ask) -> Candidate:
        """Make a command again, with most of its numbers drawn anew."""

        def keeps(value: Any) -> bool:
            return type(value) not in NUMBERS or self._rng.random() < 0.3

        return self.candidate(self._run.setup.route_of(step), step.key, step, keeps)

    def _targets(self, actor: ActorType) -> list[Target]:
        """Choose some actors of a class as targets. The key None stands for a new actor."""
        keys = self.existing_keys(actor)
        # The weight of a new actor, which falls as the class gets more actors.
        if not keys:
            weight = 1
        elif len(keys) < self._keys_count:
            weight = 0.5
        else:
            weight = 0.2 / len(keys)
        if any(key in keys for key in self._app_code.keys.get(actor.name, ())):
            weight /= 10  # The actor with a constant key is probably the only one that matters.
        targets: list[Target] = [(None, ABSENT, weight, self._guide.absent_promises)]
        if not keys:
            return targets
        # Add the two most recently touched actors, newest first, and a random one.
        for rank, key in enumerate([*reversed(keys[-2:]), self._rng.choice(keys)]):
            described = self._run.described(actor.name, key)
            weight = 1 if rank == 0 else 1 - self._focus
            targets.append((key, described, weight, described.promises))
        return targets

    def candidate(
        self,
        route: Route,
        key: Key | None,
        model: Ask | None = None,
        keeps: Callable[[Any], bool] = lambda _: False,
    ) -> Candidate:
        """Make a command for this actor, or for a new one. If there is a `model`, reuse each of its
        values for which `keeps` is true."""

        def kept_or_drawn(value: Any, name: str, notes: Sequence[Any]) -> Any:
            if keeps(value) or value.__class__ not in LEAVES:
                self._note_argument(name, value)
                return value
            default = self._rng.choice(self._values.pool(value.__class__))
            return self._argument(default, name, notes)

        self._name = route.message.__qualname__
        self._code = self._app_code.of_route(route)
        self._situation = []
        self._sources = []
        self._chosen = []
        self._actors = [ABSENT]
        self._number_max = self._number_limit(route)
        key = self._new_key(route.actor) if key is None else key
        target = self._run.described(route.actor.name, key)
        self._actors = [target]
        self._chosen = [key]
        self._note_referenced_actors(route, target)
        if model is None:
            message = self._values.message(route.message, self._rng)
            message = self._values.replace(route.message, message, self._argument)
        else:
            message = self._values.replace(route.message, model.message, kept_or_drawn)
        # The situation also includes the arguments that were not drawn from a source, such as an
        # enum, and the length of each collection.
        for field in fields_of(message.__class__):
            value = getattr(message, field.name)
            if isinstance(value, CHOICES) and value not in self._chosen:
                self._note(field.name, [(value, target.kind)])
            elif hasattr(value, "__len__") and not isinstance(value, str | bytes):
                self._note(field.name, [len(cast(Any, value))])
        caller = model.caller if model and keeps(model.caller) else self._caller(route, key)
        step = Ask(key, message, caller)
        candidate = self._guide.candidate(self._name, step, self._run, (route.actor.name, key))
        candidate.situation += self._situation
        candidate.sources = self._sources
        return candidate

    def _number_limit(self, route: Route) -> int:
        """Return the limit on the numbers in the command that is being made."""
        outcomes = self._guide.outcomes.get(route.message, Tally())
        may_need_more = not outcomes.successes and outcomes.tries >= HARD_REFUSALS
        if not self._app_code.may_loop_in_c or may_need_more:
            return NUMBER_MAX
        return LOOP_MAX if self._code.may_loop_in_c else STORED_LOOP_MAX

    def _note_referenced_actors(self, route: Route, target: Description) -> None:
        """Add to the situation the kinds and sizes of other actors whose keys the target holds,
        since the outcome may depend on them. Only the classes that the handler names count, and of
        each only the two most recently touched actors."""
        for actor in self._classes:
            if actor.cls.__name__ in self._code.names and actor.name != route.actor.name:
                held_keys = [key for key in self._keys_of(actor) if key in target.roles]
                for key in held_keys[-2:]:
                    referenced = self._run.described(actor.name, key)
                    compared = self._run.surveyor.compare(target.sizes, referenced.sizes)
                    self._note(actor.name, (referenced.kind, *compared))

    def _new_key(self, actor: ActorType) -> Key:
        """Choose the key for a command that is meant to reach a new actor."""
        if actor.is_keyless:
            return NO_KEY
        if listed := self._values.keys.get(actor.name):
            return self._rng.choice(listed)
        # A key that is a tuple or an enum is drawn like an argument, and then written as text.
        if text_key := text_key_of(actor.cls):
            key = self._rng.choice(self._values.pool(text_key.hint)[: self._keys_count])
            redrawn = text_of_key(self._values.replace(text_key.hint, key, self._argument))
            return redrawn if is_key(redrawn) and not self._has_extremes else text_of_key(key)
        made_up = self._made_up(actor)
        sources: list[Source] = [("own", 2, [made_up]), *self._mentions(actor.key, 0.2)]
        sources.append(("unused", 0.5, partial(self.unused, actor.key)))
        constants = [
            named for named in self._app_code.keys.get(actor.name, ()) if type(named) is actor.key
        ]
        absent = [named for named in constants if self._run.described(actor.name, named) is ABSENT]
        sources.append(("constant", 30, absent))
        if actor.key is str and self._callers is not CALLERS:
            sources.append(("caller", 2, [*filter(None, self._callers)]))
        key = self._draw("key", sources)
        return key if is_key(key) else made_up

    def _made_up(self, actor: ActorType) -> Key:
        """Make up a key. Each class usually has keys of its own, so that an argument names only one
        actor."""
        names = [peer.name for peer in self._classes if peer.key is actor.key]
        class_number = 0
        if not self._shares_keys and actor.name in names:
            class_number = names.index(actor.name)
        return _id(actor.key, class_number * KEYS_PER_CLASS + self._rng.randrange(self._keys_count))

    def _keys_of(self, actor: ActorType) -> list[Key]:
        return [key for key in self._run.actors.get(actor.name, ()) if type(key) is actor.key]

    def _argument(self, value: Any, name: str, notes: Sequence[Any]) -> Any:
        """Choose one scalar argument from its sources. `value` is the default, from the pool of its
        type. `name` is the argument's name, and `notes` is the metadata of its annotation."""
        cls, rng = value.__class__, self._rng
        may_be_extreme = self._has_extremes and not (cls is int and self._app_code.may_loop_in_c)
        if may_be_extreme and cls in edges.EDGES and rng.random() < edges.SHARE:
            return rng.choice(edges.edges_of(cls, notes, dict(tests_in(notes))))
        if isinstance(value, date):
            # The pool's dates lie around the start of a simulation. Move them to the present.
            value += self._run.scenario.now - START
        # The siblings are this command's key and earlier arguments, if they have the same type.
        siblings = [chosen for chosen in self._chosen if type(chosen) is cls]
        sources: list[Source] = [("pool", 2, [value]), ("sibling", 0.3, siblings)]
        sources.append(("again", 2, self._used.get((name, cls), ())))
        for path, held in self._actors[0].values.get(cls, {}).items():
            sources.append((path, _relevance(path, name, cls), held))
        if cls not in NUMBERS:
            for named in self._actors[1:]:
                for path, held in named.values.get(cls, {}).items():
                    sources.append((f"named {path}", 2 if path.endswith("[]") else 0.3, held))
        if proven := self._guide.proven.get((self._name, name, cls)):
            sources.append(("proven", 0.5, lambda: rng.choice(list(proven))))
        if cls in ID_TYPES:
            sources += self._ids(cls, name)
        if cls in NUMBERS:
            sources += self._numbers(cls)
        elif cls in (datetime, date):
            sources.append(("offset", 3, partial(self._moment, cls, siblings[-1:])))
        elif constants := self._code.constants.get(cls):
            sources.append(("constant", 0.3, partial(rng.choice, constants)))
        # Arithmetic on an extreme value that the state holds may overflow. The default then stays.
        with suppress(ArithmeticError, ValueError):
            drawn = self._draw((name, cls), sources)
            # A number beyond the limit gives way to the default, unless a step has produced it as
            # an id.
            is_id = drawn in self._run.ids.get(cls, ())
            is_too_large = cls in NUMBERS and abs(drawn) > self._number_max
            if is_id or not is_too_large:
                value = drawn
        self._note_argument(name, value)
        return value

    def _ids(self, cls: type, name: str) -> Iterator[Source]:
        """Yield the sources of an argument that may be an id, above all the keys of the classes
        that the handler or the argument's name mentions."""
        # A UUID is nearly always an id, and an int is more often an amount.
        if cls is int:
            mention_weight = 0.3
        elif cls is UUID:
            mention_weight = 3
        else:
            mention_weight = 0.7
        yield from self._mentions(cls, mention_weight)
        yield "unused", 0.1 if cls is int else 0.5, partial(self.unused, cls)
        if cls is str and self._callers is not CALLERS:
            yield "caller", 1, partial(self._rng.choice, self._callers)
        for actor in self._classes:
            if actor.key is not cls or actor.has_text_keys:
                continue
            keys = self._keys_of(actor)
            weight = 1.5 if cls is int else 5
            is_named = actor.cls.__name__ in self._code.names or actor.name.lower() in name
            yield actor.name, weight if is_named else 0.3, keys
            if is_named:
                keys_not_held = [key for key in keys if key not in self._actors[0].roles]
                yield f"other {actor.name}", weight / 2, keys_not_held
            if is_named and not actor.is_created_explicitly:
                yield f"new {actor.name}", 0.5, partial(self._made_up, actor)

    def _mentions(self, cls: type, weight: float) -> Iterator[Source]:
        """Yield two sources: the ids that earlier steps have produced, and one field of an actor
        that a recent step has touched."""
        rng, run = self._rng, self._run
        yield "produced", weight, run.ids.get(cls, ())
        if run.changes and (touched := rng.choice(run.changes[-4:]).touched):
            name, key = rng.choice(touched)
            if held := run.described(name, key).values.get(cls):
                path = rng.choice(list(held))
                yield name + path, weight, held[path]

    def _numbers(self, cls: type) -> Iterator[Source]:
        """Yield the sources of a numeric argument. Most are derived from the handler's constants or
        from the numbers that the actors hold, since those are what it is compared with."""
        rng, constants_by_type = self._rng, self._code.constants
        yield "small", self._smallness, lambda: cls(rng.choice((1, 1, 2, 2, 3)))
        yield "plenty", 0.5, lambda: cls(10 ** rng.randint(3, 5))
        yield "uneven", 1, lambda: cls(rng.randint(1, 10 ** rng.randint(2, 4)))
        # The handler's integer constants serve for any type of number, besides those of its own
        # type.
        if (
            constants := constants_by_type[int]
            if cls is int
            else constants_by_type[int] + constants_by_type[cls]
        ):
            yield "constant", 1, lambda: cls(rng.choice(constants)) + rng.randint(-1, 1)
        if len(bounds := constants_by_type[int]) > 1:
            yield "between", 0.7, lambda: cls(rng.randint(*sorted(rng.sample(bounds, 2))))
        # Take the last number at each path in each actor, unless it is zero.
        by_path = (found for actor in self._actors for found in actor.values.get(cls, {}).values())
        if held := [numbers[-1] for numbers in by_path if numbers[-1]]:
            yield "held", 0.5, partial(rng.choice, held)
            yield "near", 0.5, lambda: rng.choice(held) + rng.choice((-1, 1))
            yield "part", 1, lambda: cls(rng.choice(held) * rng.randint(3, 9) // 10)
            yield "difference", 0.7, lambda: abs(rng.choice(held) - rng.choice(held))
        if cls is not int:  # An int may be an id, so `_ids` has already yielded these.
            yield from self._mentions(cls, 0.5)

    def _moment(self, cls: type, siblings: list[Any]) -> date:
        """Draw a date or a time near the present, or near another that this command or its actor
        holds."""
        rng, now = self._rng, self._run.scenario.now
        held = [moments[-1] for moments in self._actors[0].values.get(cls, {}).values()]
        base = rng.choice([*siblings * 4, *held, now if cls is datetime else now.date()])
        units = [DAY if cls is date else DAY / 24, DAY, *self._code.constants[timedelta]]
        unit = rng.choice(units)
        # A long unit is seldom used, since many timers may fire before a distant day.
        if unit > DAY and rng.random() < 0.7:
            unit = DAY
        return base + unit * rng.choice((-1, 0, 1, 1, 1, 2, 2, 3))

    def _caller(self, route: Route, key: Key) -> str:
        """Choose the caller of a command. A guarded method gets a named caller, since its guard
        would refuse an anonymous one and the method would never run."""
        choice, guard = self._rng.choice, route.guard
        may_invent = self._callers is CALLERS
        if guard is None and "caller" not in self._code.names:
            return choice(self._callers)
        names = NAMED_CALLERS if guard is not None and not any(self._callers) else self._callers
        # Nearly always send a caller whom the guard admits. Otherwise draw one like an argument.
        if (allowed := self._allowed(route, key)) and self._rng.random() < 0.97:
            caller = choice(allowed)
            if "caller" in self._code.names:
                self._note_argument("caller", caller)
            return caller
        sources: list[Source] = [("pool", 2, partial(choice, names))]
        sources += ((f"named {name}", 2, [name]) for name in callers_named_by(route))
        for path, held in self._actors[0].values.get(str, {}).items():
            sources.append((path, 1, [text for text in held if may_invent or text in names]))
        if may_invent:
            words = self._code.constants[str]
            sources += self._ids(str, "caller")
            sources.append(("constant", 0.5, [choice(words)] if words else []))
        caller = self._draw("caller", sources)
        caller = caller if is_key(caller) and caller.isprintable() else choice(names)
        self._note_argument("caller", caller)
        return caller

    def _allowed(self, route: Route, key: Key) -> list[str]:
        """Return some callers that the route's guard names for this actor."""
        guard = route.guard
        if guard is not None and guard.allow == OWNER:
            return [str(key)] if str(key).isprintable() else []
        if guard is None or not guard.is_function:
            return []

        def names() -> list[str]:
            actor = self._run.instance(route.actor.name, key) if guard.takes_actor else None
            return sorted(str(name) for name in guard.names(actor) if name)

        try:
            allowed = self._run.scenario.machine.read(names)
        except Exception:  # noqa: BLE001 - if that is a bug, the command will show it
            return []
        if self._callers is not CALLERS:
            listed = (*self._callers, *callers_named_by(route))
            allowed = [name for name in allowed if name in listed]
        return [name for name in allowed if is_key(name) and name.isprintable()]

    def _draw(self, name: Hashable, sources: Sequence[Source]) -> Any:
        """Choose one of the sources for the argument `name`, and return a value from it."""
        rng, tallies = self._rng, self._guide.tallies[self._name, name, "sources"]
        # A source's successes are compared with the average of all sources for this argument, since
        # the state alone may explain most refusals.
        total = tallies[None]  # The key None counts the draws from all sources.
        rate = total.successes / (total.tries + 1)
        weights: list[float] = []
        for source, weight, values in sources:
            tally = tallies[source]
            # The source's successes, divided by those that an average source would have had in as
            # many tries. Adding 1 to both gives an untried source the advantage 1.
            advantage = (tally.successes + 1) / (tally.tries * rate + 1)
            weights.append(weight * advantage**1.5 if values else 0)
        ((source, _, values),) = rng.choices(sources, weights)
        self._sources += total, tallies[source]
        if callable(values):
            return values()
        return values[-1] if rng.random() < self._focus else rng.choice(values)

    def _note_argument(self, name: str, value: Any) -> None:
        """Add the facts about an argument to the command's situation: where the command's actor
        holds this value, how the value compares with the actor's numbers, and which other actor has
        it as its key."""
        target, compare = self._actors[0], self._run.surveyor.compare
        roles = target.roles.get(value, ())
        facts: list[Hashable] = [*roles, (target.kind, *roles), value in self._chosen]
        if type(value) in NUMBERS:
            for described in self._actors:
                facts += compare({name: value}, described.sizes)
        else:
            # The value may be, say, a seat of the show that another argument names.
            for named in self._actors[1:]:
                facts += (("named", role) for role in named.roles.get(value, ()))
        for actor in self._classes:
            if actor.key is type(value) and actor.cls.__name__ in self._code.names:
                named = self._run.described(actor.name, value)
                self._actors.append(named)
                self._note(f"{name} as {actor.name}", (*named.facts, named.kind))
                facts += compare(target.sizes, named.sizes)
        self._note(name, facts)
        self._chosen.append(value)

    def _note(self, about: str, facts: Iterable[Hashable]) -> None:
        """Add the tallies of these facts to the command's situation."""
        tallies = self._guide.tallies[self._name, about]
        self._situation += [tallies[fact] for fact in facts]


def _relevance(path: str, name: str, cls: type) -> float:
    """Return the weight of an actor's field as the source of an argument. `path` leads to the
    field, as in ".loans[].book", where "[]" stands for the items of a collection."""
    if path.endswith(f".{name}"):
        return 4 if "[]" in path else 1
    if path.endswith("[]"):
        return 2
    return 0.5 if cls in NUMBERS else 1


def _id(cls: type, number: int) -> Key:
    """Return the id with this number in the sequence "a", "b", … or 1, 2, …, depending on the
    type."""
    word = ascii_lowercase[number % 26] + str(number // 26 or "")
    if cls in (str, bytes):
        return word if cls is str else word.encode()
    return number + 1 if cls is int else UUID(int=number + 1, version=4)
