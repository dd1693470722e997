"""What an author would expect leftfold's names to do, if they were a small library of plain Python.

Objects stay as handlers leave them. A failed call is undone from a deep copy, and what leaves a command
is copied. It shares no code with leftfold, and knows nothing of access, limits or versions.
"""

import dataclasses
import inspect
import operator
from copy import deepcopy
from datetime import UTC, datetime
from functools import partial, wraps
from itertools import count
from types import GenericAlias, SimpleNamespace
from typing import Any, ClassVar, NamedTuple, get_origin
from uuid import UUID

START = datetime(2027, 3, 1, 12, tzinfo=UTC)
CONDITIONS = {
    "": operator.eq,
    "gt": lambda value, bound: value is not None and value > bound,
    "gte": lambda value, bound: value is not None and value >= bound,
    "lt": lambda value, bound: value is not None and value < bound,
    "lte": lambda value, bound: value is not None and value <= bound,
    "in": lambda value, choices: value in choices,
    "contains": operator.contains,
    "startswith": lambda value, prefix: value is not None and value[: len(prefix)] == prefix,
}


class Rejected(Exception):
    pass


class GaveUp:
    pass


class Effect:
    __class_getitem__ = classmethod(GenericAlias)


class Message(NamedTuple):
    owner: Any
    name: str
    arguments: tuple
    named: dict

    def deliver(self, actor):
        return getattr(actor, self.name)(*self.arguments, **self.named)


class Pending(NamedTuple):
    """A timer, or an effect."""

    due: datetime | None
    actor: Any
    message: Any


class World:
    """All that one app has stored. Only the newest world is in use."""

    current: "World"

    def __init__(self):
        World.current = self
        self.now = START
        self.ids = count(1)
        self.actors, self.timers, self.effects = {}, {}, {}
        self.events, self.visits = [], []

    def transaction(self, function, *arguments, **named):
        kept = {id(actor): actor for actor in self.actors.values()}
        fields = [(actor, deepcopy(vars(actor), dict(kept))) for actor in kept.values()]
        names = "actors", "timers", "effects", "events", "visits"
        tables = {name: getattr(self, name).copy() for name in names}
        try:
            return function(*arguments, **named)
        except Exception:
            vars(self).update(tables)
            for actor, values in fields:
                actor.__dict__ = values
            raise

    def call(self, cls, key, name, *arguments, **named):
        def run():
            return getattr(cls.at(key), name)(*deepcopy(arguments), **deepcopy(named))

        return deepcopy(self.transaction(run))

    def advance(self, by):
        end = self.now + by
        self._run_jobs()
        while due := [(timer.due, id) for id, timer in self.timers.items() if timer.due <= end]:
            timer = self.timers.pop(min(due)[1])
            self.now = max(self.now, timer.due)
            timer.message.deliver(timer.actor)
            self._run_jobs()
        self.now = end

    def _run_jobs(self):
        while self.visits:
            actor, message = self.visits.pop(0)
            if actor in self.actors.values():
                deepcopy(message).deliver(actor)

    def finish_effects(self, result):
        for key in [*self.effects]:
            _, actor, effect = self.effects.pop(key)
            for name, method in inspect.getmembers_static(type(actor)):
                if getattr(method, "effect", None) is type(effect):
                    getattr(actor, name)(effect, result)


class Context:
    caller = "ann"
    job = SimpleNamespace(is_complete=True)
    __slots__ = ("_actor", "_world")

    def __init__(self, actor):
        self._actor, self._world = actor, World.current

    @property
    def now(self):
        return self._world.now

    due = local_due = now

    def uuid(self):
        return UUID(int=next(self._world.ids))

    def emit(self, event):
        self._world.events.append(deepcopy(event))

    def ask(self, key, message):
        return message.deliver(message.owner.at(key))

    query = ask

    def set_timer(self, message, *, at=None, after=None):
        id = next(self._world.ids)
        self._world.timers[id] = Pending(at or self.now + after, self._actor, deepcopy(message))
        return id

    def cancel_timer(self, id):
        self._world.timers.pop(id, None)

    def start(self, effect, *, key=None):
        key = key or str(self.uuid())
        self._world.effects[key] = Pending(None, self._actor, deepcopy(effect))
        return key

    def for_each(self, message, *, then=None, **filters):
        message = deepcopy(message)
        self._world.visits += [(actor, message) for actor in message.owner.find(**filters)]
        if then is not None:
            self._world.visits.append((self._actor, deepcopy(then)))

    def delete(self):
        world, actor = self._world, self._actor
        world.actors.pop((type(actor), actor.key), None)
        world.timers = {id: each for id, each in world.timers.items() if each.actor is not actor}


class Method:
    """A call on an actor runs it, and one on the class builds a message."""

    def __init__(self, function):
        self.function = function

    def __get__(self, actor, owner):
        if actor is None:
            return partial(self._call_on_class, owner)
        return wraps(self.function)(partial(World.current.transaction, self.function, actor))

    def _call_on_class(self, owner, /, *arguments, **named):
        if arguments and isinstance(arguments[0], owner):
            return World.current.transaction(self.function, *arguments, **named)
        return Message(owner, self.name, arguments, named)

    def __set_name__(self, owner, name):
        self.name = name


class Actor:
    __class_getitem__ = classmethod(GenericAlias)

    def __init_subclass__(cls, **options):
        state(cls, eq=False, kw_only=True)

    @property
    def context(self):
        return Context(self)

    @classmethod
    def at(cls, key):
        actors = World.current.actors
        if (cls, key) not in actors:
            actors[cls, key] = cls()
            actors[cls, key].key = key
        return actors[cls, key]

    @classmethod
    def exists(cls, key):
        return (cls, key) in World.current.actors

    @classmethod
    def all(cls):
        return [actor for actor in World.current.actors.values() if isinstance(actor, cls)]

    @classmethod
    def find(cls, *, order_by=None, limit=None, **filters):
        found = sorted(cls.all(), key=lambda actor: actor.key)
        for name, wanted in filters.items():
            field, _, condition = name.partition("__")
            found = [each for each in found if CONDITIONS[condition](getattr(each, field), wanted)]
        terms = [order_by] if isinstance(order_by, str) else order_by or []
        if terms and terms[-1].startswith("-"):
            found.reverse()
        for term in reversed(terms):
            found.sort(key=operator.attrgetter(term.lstrip("-")), reverse=term.startswith("-"))
        return found[:limit]

    @classmethod
    def count(cls, **filters):
        return len(cls.find(**filters))


def state(cls=None, **options):
    """A dataclass in which each object has its own copy of a default."""
    for name, hint in inspect.get_annotations(cls).items():
        default = vars(cls).get(name)
        if type(default).__hash__ is None and get_origin(hint) is not ClassVar:
            setattr(cls, name, dataclasses.field(default_factory=partial(deepcopy, default)))
    return dataclasses.dataclass(cls, **options)


def command(function=None, **options):
    return command if function is None else Method(function)


def on_result(function):
    function.effect = next(iter(inspect.get_annotations(function).values()))
    return function


def index(default, **options):
    return default


def App(actors, scratch=()):
    return World()


event = effect = state
query = timer = command
