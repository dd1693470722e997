"""Random histories for an App. The same seed gives the same histories.

Hypothesis takes longer to draw a message than the machine takes to run fifty. So each type's strategy
is drawn from once, into a pool, and histories combine the pools' values with a seeded generator.
Hypothesis is fed seeded bytes: its own generator mixes in constants of whatever modules happen to be
imported, so a test would get different histories alone and in a suite.

Whatever may be an id is often replaced with one that the history has produced (run.py), and
guidance.py decides where a history begins. Some histories also send extreme values (edges.py).
"""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from random import Random
from types import NoneType, UnionType
from typing import Annotated, Any, TypeVar, Union, cast, get_args, get_origin, get_type_hints
from uuid import UUID

import attrs
import msgspec
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ..access import OWNER
from ..app import App
from ..codec.containers import is_collection, is_named_tuple, is_typed_dict
from ..codec.unions import is_tagged_union
from ..effect import GaveUp
from ..fields.constraints import KEY, note_for
from ..fields.text_keys import Key, text_key_of, text_of_key
from ..limits import SECOND_NS
from ..message import is_boxed, message_class
from ..schema.routes import NO_KEY, Route, decode_key, encode_body, reply_types
from ..table import dict_hint
from ..testing import START_NS
from ..transaction.shapes import hint_of
from . import edges, steps
from .app_code import callers_named_by, may_loop_in_c
from .guidance import Guide, comes_from_outside
from .run import Run
from .scenario import Scenario
from .source import fields_of, is_record
from .steps import Advance, Ask, Finish, History, Restart, ReturnPost, RunJobs, Setup, Step, Upgrade

T = TypeVar("T")
Strategy = st.SearchStrategy[Any]
Replace = Callable[[Any, Sequence[Any]], Any]

KEYS: dict[type, Sequence[Any]] = {
    str: ("a", "b", "c"),
    int: (1, 2, 3),
    bytes: (b"a", b"b", b"c"),
    UUID: [UUID(int=number, version=4) for number in (1, 2, 3)],
}
NAMED_CALLERS = ("ann", "bob", "cy")
JOB_STEPS = (1, 1, 2, 100)
PAUSES_S = (0, 1, 60, 3_600, 86_400)
START = datetime.fromtimestamp(START_NS // SECOND_NS, UTC)
POOL_SIZE = 64
DRAWS_MAX = 4 * POOL_SIZE
DRAW_BYTES = 4_096
ITEMS_MAX = 3
PERIODS = (*[1] * 12, 2, 2, 3, 3, 5, 5, 10, 100)
"""A pause is a multiple of the wait for the nearest timer: that one may repeat, and fire each time."""


class Generator:
    """Chooses the steps of histories, each based on the state that the earlier ones left."""

    def __init__(
        self,
        setup: Setup,
        seed: int,
        strategies: Mapping[Any, Strategy],
        keys: Mapping[type, Sequence[Key]],
        callers: Sequence[str],
    ) -> None:
        self.setup, self.callers = setup, callers
        self._seed = seed
        self._strategies = {
            message_class(target): strategy for target, strategy in strategies.items()
        }
        self._keys = {cls.__qualname__: values for cls, values in keys.items()}
        self._pools: dict[Any, list[Any]] = {}
        self._fields: dict[type, dict[str, Any]] = {}
        self._rng = Random()
        self._focus = 0.0
        """How often this history stays with the actor that it has just used."""
        self._has_edges = False
        self._may_loop_in_c = any(map(may_loop_in_c, filter(None, (setup.app, setup.previous))))
        self.guide = Guide(setup.app)
        self._run = Run(setup, steps.begin(setup, False))

    def history(self, number: int, steps_max: int) -> tuple[list[Step], Scenario, Exception | None]:
        """Generate and run the next history. It ends at the first step that raises."""
        self._rng = Random(f"{self._seed} {number}")
        upgrades = self.setup.previous is not None and number % 2 == 1
        run = self._run = Run(self.setup, steps.begin(self.setup, upgrades))
        self._has_edges = number % edges.HISTORY_PERIOD == edges.HISTORY_PERIOD - 1
        is_watched = self.guide.watches(self._rng) and not self._has_edges
        for step in self._steps(upgrades, steps_max):
            try:
                with (
                    self.guide.lines
                    if is_watched
                    else steps.guarded([*run.history, step], self.setup)
                ):
                    run.take(step)
            except Exception as error:  # noqa: BLE001 - every kind is a finding
                if upgrades and Upgrade() not in run.history:
                    return [], steps.begin(self.setup, False), None  # The old version's bug.
                return run.history, run.scenario, error
            self.guide.record(run)
        if is_watched and sys.gettrace() is not None:  # For the debugger or coverage tool.
            steps.replay(run.history, self.setup)
        return run.history, run.scenario, None

    def with_current_ids(self, history: History) -> History:
        """Part of a history, in which each command uses the ids that the earlier steps produce
        now."""
        run = Run(self.setup, steps.begin(self.setup, Upgrade() in history))
        with suppress(Exception), steps.guarded(history, self.setup):  # It ends where it fails.
            for step in history:
                run.take(self._renamed(step, run))
        return run.history

    def _steps(self, upgrades: bool, steps_max: int) -> Iterator[Step]:
        """The steps of the current run, each chosen once the one before it has been taken."""
        rng, run = self._rng, self._run
        beginning = self.guide.begin(rng, upgrades, steps_max)
        for step in beginning:
            yield self._renamed(step, run)
        length = rng.randint(1, steps_max - len(beginning))
        upgrade_at = rng.randrange(length) if upgrades and not beginning else None
        # Each history leaves out some commands and keys, or rare sequences would stay rare.
        width, apps = rng.choice((1, 2, 3, 1_000)), run.scenario.apps
        self._focus = rng.choice((0.0, 0.5, 0.9))
        routes = {app: self._some_routes(app) for app in (apps[0], self.setup.app)}
        for at in range(length):
            is_old_client = rng.random() < 0.2
            candidates = routes[apps[0 if is_old_client else -1]]
            yield Upgrade() if at == upgrade_at else self._step(run.scenario, candidates, width)

    def keys_of(self, route: Route) -> Sequence[Key]:
        """The keys that clients use for the actors of a route."""
        if route.actor.is_keyless:
            return (NO_KEY,)
        if route.actor.name not in self._keys and (text_key := text_key_of(route.actor.cls)):
            return [*dict.fromkeys(map(text_of_key, self._pool(text_key.hint)))][:ITEMS_MAX]
        return self._keys.get(route.actor.name) or KEYS[route.actor.key]

    def simpler(self, message: Any) -> Iterator[Any]:
        """Messages that differ from this one by a simpler value, the simplest first."""
        cls: type = message.__class__
        if cls in self._strategies:
            yield from _simpler(message, self._pool(cls))
        elif attrs.has(cls) and cls is not GaveUp:
            for name, hint in self._fields_of(cls).items():
                for value in _simpler(getattr(message, name), self._pool(hint)):
                    with suppress(ValueError, TypeError):  # A validator refuses it.
                        yield attrs.evolve(message, **{name: value})

    def _some_routes(self, app: App) -> list[Route]:
        commands = [route for route in app.commands.values() if comes_from_outside(app, route)]
        if not commands:
            raise ValueError(f"App {app.name!r} has no command that a client may send")
        chosen = [route for route in commands if self._rng.random() < 0.75] or commands
        queries = [route for route in app.queries.values() if not route.method.internal]
        return chosen * 4 + queries + [*filter(self.guide.favors, commands + queries)] * 3

    def _step(self, scenario: Scenario, routes: list[Route], width: int) -> Step:
        rng, timers = self._rng, scenario.machine.state.timers
        roll = rng.random()
        if roll < 0.01:
            return Restart()
        if scenario.machine.state.jobs.running and rng.random() < 0.3:
            return RunJobs(rng.choice(JOB_STEPS))
        if roll < (0.15 if timers.by_id else 0.03):
            return Advance(self._pause_s(scenario))
        if roll < 0.35 and timers.effects.by_key and (effects := scenario.effects):
            cls: type = rng.choice(effects).__class__
            number = rng.randrange(sum(type(effect) is cls for effect in effects))
            result = rng.choice((GaveUp, *reply_types(cls) * 2))
            return Finish(cls, number, GaveUp() if result is GaveUp else self._message(result))
        if roll > 0.9 and scenario.posts:
            return ReturnPost(rng.randrange(len(scenario.posts)))
        route = rng.choice(routes)
        message = self._message(route.message)
        if constants := self.guide.constants.get(route.message):
            message = self._replace_ids(
                route.message, message, partial(self._maybe_one_of, constants)
            )
        if self._has_edges:
            message = self._replace(route.message, message, self._maybe_edge)
        key = self._key(route, width)
        return Ask(key, message, self._caller(route, key), has_edges=self._has_edges)

    def _caller(self, route: Route, key: Key) -> str:
        """A guard refuses anonymous clients, so its method would never run."""
        if route.guard is not None and route.guard.allow == OWNER and self._rng.random() < 0.9:
            return str(key)
        if (named := callers_named_by(route)) and self._rng.random() < 0.5:
            return self._rng.choice(named)
        needs_names = route.guard is not None and not any(self.callers)
        return self._rng.choice(NAMED_CALLERS if needs_names else self.callers)

    def _pause_s(self, scenario: Scenario) -> float:
        pause_s = self._rng.choice(PAUSES_S)
        deadline_ns = scenario.machine.state.timers.next_deadline_ns
        if deadline_ns is None or deadline_ns - scenario.time_ns > 400 * 86_400 * SECOND_NS:
            return pause_s
        wait_ms = max(0, -((scenario.time_ns - deadline_ns) // 1_000_000))
        wait_ms *= self._rng.choice(PERIODS)
        if self._rng.random() < 0.25:
            wait_ms = min(pause_s * 1_000, wait_ms)
        return wait_ms / 1_000 if wait_ms % 1_000 else wait_ms // 1_000

    def _message(self, cls: type) -> Any:
        if cls is NoneType:
            return None
        if is_boxed(cls):
            return self._value(self._fields_of(cls)["value"])
        if cls not in self._strategies:
            fields = self._fields_of(cls).items()
            with suppress(ValueError, TypeError):  # A validator refuses this combination.
                return cls(**{name: self._value(hint) for name, hint in fields})
        return self._rng.choice(self._pool(cls))

    def _value(self, hint: Any) -> Any:
        return self._replace_ids(hint, self._rng.choice(self._pool(hint)), self._maybe_known)

    def _key(self, route: Route, width: int) -> Key:
        """Often the same as before. Unless the user has listed the keys, also often that of an
        existing actor, or an id from a reply."""
        rng, actor = self._rng, route.actor
        if rng.random() < self._focus and (last := self._run.last_key(actor)) is not None:
            return last
        key = rng.choice(self.keys_of(route)[:width])
        if actor.is_keyless or actor.name in self._keys:
            return key
        if rng.random() < 0.5 and (existing := self._run.existing_keys(actor)):
            return decode_key(actor.key, self._mostly_recent(existing))
        return key if actor.has_text_keys else self._maybe_known(key)

    def _maybe_known(self, value: Key) -> Key:
        """This value, or an id of its type from the current history. A UUID cannot be guessed."""
        known = self._run.ids.get(type(value))
        if known and self._rng.random() < (0.75 if type(value) is UUID else 0.25):
            return self._mostly_recent(known)
        return value

    def _maybe_one_of(self, constants: Mapping[type, list[Any]], value: Key) -> Key:
        of_type = constants.get(type(value))
        return self._rng.choice(of_type) if of_type and self._rng.random() < 0.5 else value

    def _maybe_edge(self, value: Any, notes: Sequence[Any]) -> Any:
        cls: type = value.__class__
        if cls not in edges.EDGES or self._rng.random() >= edges.SHARE:
            return value
        edge = self._rng.choice(edges.edges_of(cls, notes, dict(_tests_in(notes))))
        return value if cls is int and self._may_loop_in_c else edge

    def _mostly_recent(self, values: list[T]) -> T:
        return self._rng.choice(values[-ITEMS_MAX:] if self._rng.random() < 0.5 else values)

    def _renamed(self, step: Step, run: Run) -> Step:
        """A step of an earlier run, with the ids of this one."""
        if not isinstance(step, Ask) or not run.renamed:
            return step

        def current(id: Key) -> Key:
            return run.renamed.get(id, id)

        is_listed = any(step.key in keys for keys in self._keys.values())
        message = self._replace_ids(step.message.__class__, step.message, current)
        return attrs.evolve(step, key=step.key if is_listed else current(step.key), message=message)

    def _replace_ids(self, hint: Any, value: Any, replace: Callable[[Key], Key]) -> Any:
        """A copy of a value, with `replace` applied to whatever may be an id."""
        return self._replace(hint, value, lambda one, _: replace(one) if type(one) in KEYS else one)

    def _replace(self, hint: Any, value: Any, replace: Replace, notes: Sequence[Any] = ()) -> Any:
        """A copy of a value, with `replace` applied to each scalar and the metadata around it. What
        the user's strategies have generated stays as it is."""
        cls: Any = value.__class__
        if hint in self._strategies or cls in self._strategies:
            return value
        if hint in LEAVES:
            return replace(value, notes)
        origin, arguments = get_origin(hint), get_args(hint)
        if origin is Annotated:
            return self._replace(arguments[0], value, replace, (*notes, *arguments[1:]))
        inside = partial(self._replace, replace=replace, notes=notes)
        if origin in (Union, UnionType):
            return inside(next((part for part in arguments if _class_of(part) is cls), None), value)
        if origin in (list, set, frozenset) or (origin is tuple and Ellipsis in arguments):
            items = value if origin in (list, tuple) else sorted(value, key=_complexity)
            return cls(inside(arguments[0], item) for item in items)
        if origin is tuple:
            return tuple(map(inside, arguments, value))
        if origin is dict:
            pair: Any = tuple[arguments]
            return dict(inside(pair, item) for item in value.items())
        if is_record(cls):
            fields = {
                name: self._replace(part, getattr(value, name), replace)
                for name, part in self._fields_of(cls).items()
            }
            if _is_valid(built := _built(cls, fields)):
                return built
        return value

    def _fields_of(self, cls: Any) -> dict[str, Any]:
        if cls not in self._fields:
            hints = get_type_hints(cls, include_extras=True)
            self._fields[cls] = {
                field.name: hints[field.name] for field in fields_of(cls) if field.init
            }
        return self._fields[cls]

    def _pool(self, hint: Any) -> list[Any]:
        if hint not in self._pools:
            self._pools[hint] = _draw(self._strategy(hint, ()), self._seed)
            if not self._pools[hint]:
                raise ValueError(
                    f"no valid value of {hint} was generated: pass one in simulate(strategies=...)"
                )
        return self._pools[hint]

    def _strategy(self, hint: Any, outer: tuple[type, ...]) -> Strategy:
        """A few small values, so that they collide, and occasionally an unusual one."""
        if hint in self._strategies:
            return self._strategies[hint]
        if is_tagged_union(hint):
            return st.one_of(
                [self._strategy(alternative, outer) for alternative in hint.alternatives]
            )
        if is_collection(hint):
            return self._strategy(hint.plain, outer).map(hint.build)
        if is_named_tuple(hint) or is_typed_dict(hint):
            return self._structure(hint, outer)
        if (mapping := dict_hint(hint)) is not None:
            return self._strategy(mapping, outer).map(get_origin(hint))
        origin, arguments = get_origin(hint), get_args(hint)
        if origin is Annotated:
            return self._constrained(hint, outer)
        if hint in (int, str, bytes):
            own = [key for values in self._keys.values() for key in values if type(key) is hint]
            return _mix(st.sampled_from([*own, *KEYS[hint]]), *LEAVES[hint])
        if hint in LEAVES:
            return _mix(*LEAVES[hint])
        if origin in (Union, UnionType, list, set, frozenset, tuple, dict):
            parts = [self._strategy(part, outer) for part in arguments if part is not Ellipsis]
            if origin in (Union, UnionType):
                return st.one_of(parts)
            if origin is dict:
                return st.lists(st.tuples(*parts), max_size=ITEMS_MAX).map(dict)
            if origin is tuple and Ellipsis not in arguments:
                return st.tuples(*parts)
            return st.lists(parts[0], max_size=ITEMS_MAX).map(cast(Any, origin))
        if is_record(hint):
            if outer.count(hint) > 1:
                return st.nothing()
            fields = self._fields_of(hint).items()
            by_name = {name: self._strategy(part, (*outer, hint)) for name, part in fields}
            return (
                st.fixed_dictionaries(by_name)
                .map(lambda values: _built(hint, values))
                .filter(_is_valid)
            )
        return st.from_type(hint)

    def _structure(self, cls: Any, outer: tuple[type, ...]) -> Strategy:
        """A NamedTuple or a TypedDict."""
        if outer.count(cls) > 1:
            return st.nothing()
        required: dict[str, Strategy] = {}
        optional: dict[str, Strategy] = {}
        for field in cast(Any, msgspec.inspect.type_info(cls)).fields:
            strategy = self._strategy(hint_of(field.type), (*outer, cls))
            (required if field.required else optional)[field.name] = strategy
        return st.fixed_dictionaries(required, optional=optional).map(lambda items: cls(**items))

    def _constrained(self, hint: Any, outer: tuple[type, ...]) -> Strategy:
        """The machine refuses what violates a constraint, so it is enough to meet bounds often."""
        base, *notes = get_args(hint)
        names = ("ge", "gt", "le", "lt")
        bounds = [at for note in notes for name in names if (at := getattr(note, name, None))]
        bounds += [at for name, at in _tests_in(notes) if name in names and at not in bounds]
        numbers = bounds if base in (int, float, Decimal) else ()
        near = [base(bound + offset) for bound in numbers for offset in (-1, 0, 1)]
        return self._strategy(base, outer) | (st.sampled_from(near) if near else st.nothing())


def _tests_in(notes: Sequence[Any]) -> Iterator[tuple[str, Any]]:
    """The constraints in the metadata of a type."""
    notes = [*notes, note_for(tuple(notes))]
    extras = (note.extra or {} for note in notes if isinstance(note, msgspec.Meta))
    return (test for extra in extras if KEY in extra for test in extra[KEY].tests)


def _class_of(hint: Any) -> Any:
    origin = get_origin(hint)
    return _class_of(get_args(hint)[0]) if origin is Annotated else origin or hint


def _mix(*strategies: Strategy) -> Strategy:
    """Like `one_of`, but a strategy that is listed twice is chosen twice as often."""
    return st.sampled_from(strategies).flatmap(lambda strategy: strategy)


def _hours_later(hours: int) -> datetime:
    return START + timedelta(hours=hours)


_NAMES = st.sampled_from(KEYS[str])
LEAVES: dict[type, tuple[Strategy, ...]] = {
    int: (
        *[st.integers(0, 10)] * 2,
        st.integers(1, 100),
        st.sampled_from((-100, -1, 0, 50, 100, 101, 999, 1_000, 10_000)),
    ),
    str: (*[_NAMES] * 6, st.sampled_from(("", " ", "0", "A", "é", "😀", "a" * 300))),
    bytes: (*[st.sampled_from(KEYS[bytes])] * 4, st.sampled_from((b"", b"0", b"1", b"\xff\x00"))),
    float: (
        st.integers(-10, 100).map(lambda tenths: tenths / 10),
        st.sampled_from((0.0, 1.0, 1e6)),
    ),
    Decimal: (st.integers(-100, 10_000).map(lambda cents: Decimal(cents).scaleb(-2)),),
    UUID: (st.sampled_from(KEYS[UUID]),),
    datetime: (st.integers(-24, 72).map(_hours_later),),
    date: (st.integers(-48, 240).map(lambda hours: _hours_later(hours).date()),),
    time: (st.builds(time, st.integers(0, 23), st.sampled_from((0, 30))),),
    timedelta: (st.sampled_from(PAUSES_S).map(lambda seconds: timedelta(seconds=seconds)),),
}
_INVALID = object()


def _built(cls: Any, fields: dict[str, Any]) -> Any:
    try:
        return cls(**fields)
    except (ValueError, TypeError):
        return _INVALID


def _is_valid(value: object) -> bool:
    return value is not _INVALID


def _draw(strategy: Strategy, seed: int) -> list[Any]:
    values: list[Any] = []

    @settings(database=None, deadline=None, suppress_health_check=cast(Any, list(HealthCheck)))
    @given(strategy)
    def collect(value: Any) -> None:
        values.append(value)

    fuzzed: Any = collect
    rng = Random(seed)
    for _ in range(DRAWS_MAX):
        fuzzed.hypothesis.fuzz_one_input(rng.randbytes(DRAW_BYTES))
        if len(values) == POOL_SIZE:
            break
    return values


def _simpler(value: Any, pool: list[Any]) -> list[Any]:
    limit = _complexity(value)
    by_complexity = {_complexity(candidate): candidate for candidate in pool}
    return [by_complexity[candidate] for candidate in sorted(by_complexity) if candidate < limit]


def _complexity(value: Any) -> tuple[int, bytes]:
    """In msgpack, small positive numbers and short strings come first."""
    encoded = encode_body(value)
    return len(encoded), encoded
