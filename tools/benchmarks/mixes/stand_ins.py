"""Minimal replacements for what the apps import from leftfold, for floor_side.py.

They cost as little as still lets the handlers run: there are no messages, checks or undo log. A
lookup (`find` or `count`) costs almost nothing, since it only repeats an answer. A `Recorder` has
computed those answers in an earlier, untimed run of the same calls.

`stand_ins`, at the end, collects the replacements. The main ones are `Context` and the class that
`actor_base` makes. The context only notes timers, effects and visits, and floor_side.py runs them.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from copy import copy
from dataclasses import dataclass
from datetime import datetime, timedelta
from inspect import get_annotations
from itertools import islice
from operator import attrgetter, eq, ge, lt
from types import SimpleNamespace
from typing import Any, Generic, TypeVar

from .side import DAY, START

T = TypeVar("T")
Message = tuple[Any, Callable[..., object], tuple[object, ...]]
"""An actor class, one of its functions, and the arguments."""
Timer = tuple[datetime, timedelta, object, Message, bool]
"""A timer: when it was set, its delay, its actor, its message, and whether it recurs."""
OPERATORS: dict[str, Callable[[Any, Any], bool]] = {"": eq, "gte": ge, "lt": lt}


class Context:
    """The context that all actors share. `actor` is the last actor that has read `self.context`,
    and so is the owner of a timer or an effect that is being started."""

    def __init__(self) -> None:
        self.now, self.last_id = START, 0
        self.caller: str | None = None
        self.actor: object = None
        self.timers: dict[int, Timer] = {}
        self.effects: list[tuple[object, object]] = []
        """The pending effects, as (the actor that has started the effect, the effect)."""
        self.visits: list[tuple[object, Message]] = []
        """The calls that `for_each` has queued, as (actor, message)."""
        # Emitting an event is one call of C, and keeps only the last event.
        self.emit = deque[object](maxlen=1).append
        self.job = SimpleNamespace(is_complete=True)

    def set_timer(self, message: Message, after: timedelta) -> int:
        self.last_id = id = self.last_id + 1
        self.timers[id] = self.now, after, self.actor, message, False
        return id

    def schedule(
        self, message: Message, cron: str = "", every: timedelta = 7 * DAY, **_: str
    ) -> int:
        """Set a recurring timer. Any `cron` is taken for Monday at 05:00, the apps' only one."""
        self.last_id = id = self.last_id + 1
        first = timedelta(days=-self.now.weekday() % 7, hours=5) if cron else every
        # A timer is due one delay after it was set, so backdate it to be due after `first`.
        self.timers[id] = self.now + first - every, every, self.actor, message, True
        return id

    def cancel_timer(self, id: int) -> None:
        self.timers.pop(id, None)

    def start(self, effect: object, key: str = "key") -> str:
        self.effects.append((self.actor, effect))
        return key

    def for_each(self, message: Message, then: Message, **filters: object) -> None:
        cls = message[0]
        actors = cls.find(**filters) if filters else cls.instances.values()
        self.visits += [(actor, message) for actor in actors]
        self.visits.append((self.actor, then))


class Rejected(Exception):
    def __init__(self, reason: str, **fields: object) -> None:
        self.fields = fields


class Effect(Generic[T]):
    pass


class ActorClass(type):
    """A metaclass under which a timer or an internal command makes a message when it is called on
    its class: `Order.expire()` returns a `Message`, while `order.expire()` runs the method. A
    property of the metaclass does that without slowing the calls on an instance."""

    def __init__(cls, _name: str, _bases: object, members: dict[str, Any], **_: object) -> None:
        for name, member in members.items():
            options = getattr(member, "options", {})
            if options.get("kind") == "timer" or options.get("internal"):
                setattr(ActorClass, name, _message_maker(name))


def _message_maker(name: str) -> property:
    def maker(cls: type) -> Callable[..., Message]:
        def make(*arguments: object) -> Message:
            return cls, vars(cls)[name], arguments

        return make

    return property(maker)


def actor_base(context: Context, answers: Iterator[Any]) -> Any:
    """Make an `Actor` whose lookups give these answers in turn."""

    class Actor(Generic[T], metaclass=ActorClass):
        def __init_subclass__(cls, allow: Any = None, **_: object) -> None:
            cls.instances: dict[object, Any] = {}
            cls.allow = allow
            defaults = [(name, getattr(cls, name, None)) for name in get_annotations(cls)]
            # Each instance needs its own copy of these defaults.
            cls.mutable = [
                (name, default) for name, default in defaults if type(default) in (list, dict, set)
            ]

        def __init__(self, key: object) -> None:
            self.key = key
            for name, default in self.mutable:
                setattr(self, name, copy(default))

        @property
        def context(self) -> Context:
            context.actor = self
            return context

        @classmethod
        def at(cls, key: object) -> Any:
            return cls.instances.get(key) or cls.instances.setdefault(key, cls(key))

        @classmethod
        def exists(cls, key: object) -> bool:
            return key in cls.instances

        @classmethod
        def find(cls, **_: object) -> list[Any]:
            instances = cls.instances
            return [instances[key] for key in next(answers)]

        @classmethod
        def count(cls, **_: object) -> int:
            return next(answers)

    return Actor


class Recorder:
    """Computes the answers of lookups, and keeps them."""

    def __init__(self) -> None:
        self.answers: list[object] = []
        self._groups = defaultdict[tuple[type, str, object], list[Any]](list)
        """An index of the actors, by (class, filter's name, value)."""
        self._grouped = defaultdict[tuple[type, str], int](int)
        """How many actors that index holds, by (class, filter's name)."""

    def attach(self, base: Any) -> None:
        """Take over the lookups of an `actor_base`."""
        base.find, base.count = classmethod(self._find), classmethod(self._count)

    def _find(
        self,
        cls: Any,
        order_by: str = "key",
        limit: int | None = None,
        after: None = None,
        **filters: object,
    ) -> list[Any]:
        assert after is None, "no mix asks for a second page"
        rank, is_backward = attrgetter(order_by.removeprefix("-")), order_by.startswith("-")
        found = sorted(self._matching(cls, filters), key=rank, reverse=is_backward)[:limit]
        self.answers.append([actor.key for actor in found])
        return found

    def _count(self, cls: Any, **filters: object) -> int:
        self.answers.append(count := len(self._matching(cls, filters)))
        return count

    def _matching(self, cls: Any, filters: dict[str, object]) -> list[Any]:
        """Return the actors that meet the filters. To avoid a full scan, actors are indexed by the
        first filter's field. In these apps that field never changes, so only the actors that are
        new since the last call have to be added.

        A filter is named `field` to test equality, or else `field__operator`, as in `starts__lt`.
        """
        actors = cls.instances.values()
        first = next(iter(filters), None)
        if first and first.partition("__")[2] in ("", "startswith"):
            new_count = len(actors) - self._grouped[cls, first]
            for actor in islice(reversed(actors), new_count):
                value = actor.key[:1] if first == "key__startswith" else getattr(actor, first)
                self._groups[cls, first, value].append(actor)
            self._grouped[cls, first] = len(actors)
            actors = self._groups[cls, first, filters[first]]
        return [
            actor
            for actor in actors
            if all(_meets(actor, name, value) for name, value in filters.items())
        ]


def _meets(actor: Any, condition: str, value: Any) -> bool:
    field, _, operator = condition.partition("__")
    if operator == "startswith":
        return actor.key[: len(value)] == value
    return OPERATORS[operator](getattr(actor, field), value)


def _decorator(**options: object) -> Callable[..., object]:
    """Make a decorator that notes its options on a function, and accepts further options."""

    def decorate(function: Any = None, **further: object) -> object:
        if function is None:
            return _decorator(**options, **further)
        function.options = options
        return function

    return decorate


def _first_argument(first: object = None, *_: object, **_options: object) -> object:
    return first


def _record(cls: type[object] | None = None, **_: object) -> object:
    """Make a dataclass, whether used as `@effect` or with options, as `@effect(...)`."""
    return dataclass(cls) if cls else _record


def stand_ins(actor: type) -> SimpleNamespace:
    """Make the stand-in for the package `leftfold`."""
    kinds = "command", "query", "timer", "on_result", "invariant"
    return SimpleNamespace(
        **{kind: _decorator(kind=kind) for kind in kinds},
        **dict.fromkeys(["effect", "event", "state"], _record),
        **dict.fromkeys(["index", "Index", "Retry", "Was"], _first_argument),
        Actor=actor,
        App=dict,
        Context=Context,
        Effect=Effect,
        GaveUp=type("GaveUp", (), {}),
        Rejected=Rejected,
    )
