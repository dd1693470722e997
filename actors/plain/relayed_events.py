"""Finds the events that an actor emits although other code has built them.

A function may emit one of its parameters, whose annotation then names the event. If a function that emits
names no event at all, it stands for any event of its own module and of the actor's, apart from those for
pages and those with a guard: nothing says that their guards were meant for this actor.

Other code in the actor's module may also emit for it, as in `Account.at(key).context.emit(Charged())`.

The result depends only on the actor's class and module, so a client finds the same without the App.
"""

import ast
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from types import FunctionType, ModuleType
from typing import Any, cast, get_args

from .. import _native
from ..access.function_source import definition_of, nodes_in, variables_of
from ..access.private_events import event_guard
from ..app_modules.class_scope import evaluated, signature_of, type_parameters
from ..app_modules.lazy_imports import names_in
from ..fields.aliases import ALIAS
from ..fields.annotations import PLAIN
from .mentions import is_library, packages_of, values_named_by
from .methods import function_of

METHODS = (FunctionType, _native.Method)
MODULES_MAX = 2
"""The cache serves the actors of one module in a row. Each entry keeps a whole build alive."""


def relayed_events(roots: list[Any], reached: list[object]) -> list[type]:
    """For these classes and functions, and the code that they lead to. It is sorted by name."""
    packages = packages_of(roots)
    functions = (each for each in reached if isinstance(each, FunctionType))
    emitters = (each for each in functions if "emit" in names_in(each.__code__))
    homes = [vars(sys.modules[root.__module__]) for root in roots if root.__module__ in sys.modules]
    events: set[type] = set()
    for function in (each for each in emitters if not is_library(each, packages)):
        if _annotated_events(function):
            events.update(_Emits(function).by_actor().get(None, ()))
        elif not any(map(is_event, _named_through_classes(function))):
            events.update(_unguarded_events([function.__globals__, *homes]))
    for actor in filter(_is_actor, roots):
        if module := sys.modules.get(actor.__module__):
            events.update(_foreign_events(module, len(vars(module))).get(actor, ()))
    return sorted(events, key=lambda cls: cls.__qualname__)


def is_event(value: object) -> bool:
    """Whether it is a class with `@event`."""
    return issubclass(type(value), type) and bool(vars(cast(type, value)).get("__event__"))


def _is_actor(value: object) -> bool:
    return issubclass(type(value), type) and _native.ActorBase in cast(type, value).__mro__


class _Emits:
    """The calls of `emit` in the source of one function."""

    def __init__(self, function: FunctionType) -> None:
        definition = definition_of(function)
        self._nodes = nodes_in(definition) if definition else ()
        self._variables = variables_of(function)
        self._annotated = _annotated_events(function)

    def by_actor(self) -> dict[object, set[type]]:
        """The events, by the class on which the source calls `at`; None for any other context."""
        events: dict[object, set[type]] = {}
        for node in self._nodes:
            match node:
                case ast.Call(ast.Attribute(context, "emit"), [event, *_]):
                    events.setdefault(self._actor_of(context), set()).update(self._events_of(event))
                case _:
                    pass
        return events

    def _actor_of(self, context: ast.expr) -> object:
        if not isinstance(context, ast.Attribute) or context.attr != "context":
            return None
        holder = context.value
        values = self._values_of(holder.id) if isinstance(holder, ast.Name) else [holder]
        actors = {*map(self._class_asked_by, values)}
        return actors.pop() if len(actors) == 1 else None

    def _class_asked_by(self, node: ast.expr | None) -> object:
        match node:
            case ast.Call(ast.Attribute(owner, "at")) if _is_actor(cls := self._named_by(owner)):
                return cls
            case _:
                return None

    def _events_of(self, event: ast.expr) -> Iterator[type]:
        """Through at most one local variable, which may loop over a parameter."""
        values = self._values_of(event.id) if isinstance(event, ast.Name) else []
        for value in (event, *values):
            if isinstance(value, ast.Name):
                yield from self._annotated.get(value.id, ())
            elif isinstance(value, ast.Call) and is_event(cls := self._named_by(value.func)):
                yield cls

    def _values_of(self, variable: str) -> list[ast.expr | None]:
        """What a local variable is assigned, or loops over. None stands for any other binding."""
        values: dict[ast.AST, ast.expr | None] = {}
        for node in self._nodes:
            match node:
                case ast.Assign([target], value) | ast.For(target, value):
                    if isinstance(target, ast.Name) and target.id == variable:
                        values[target] = value
                case ast.Name(name, ast.Store()) | ast.arg(name) if name == variable:
                    values.setdefault(node, None)
                case _:
                    pass
        return [*values.values()]

    def _named_by(self, node: ast.expr) -> Any:
        """A global, or a member of a module or a class."""
        if isinstance(node, ast.Attribute):
            owner = self._named_by(node.value)
            is_namespace = issubclass(owner.__class__, ModuleType | type)
            return getattr(owner, node.attr, None) if is_namespace else None
        return self._variables.get(node.id) if isinstance(node, ast.Name) else None


@lru_cache(MODULES_MAX)
def _foreign_events(module: ModuleType, _size: int) -> dict[object, set[type]]:
    """By actor class, what this module's code emits through that actor's context. The size tells whether
    the module has grown."""
    events: dict[object, set[type]] = {}
    for function in _functions_in(module):
        if {"at", "context", "emit"}.issubset(names_in(function.__code__)):
            for actor, emitted in _Emits(function).by_actor().items():
                events.setdefault(actor, set()).update(emitted)
    return events


def _functions_in(module: ModuleType) -> Iterator[FunctionType]:
    for value in list(vars(module).values()):
        is_class = issubclass(type(value), type) and value.__module__ == module.__name__
        owner: Any = value if is_class else None
        members: list[Any] = [*owner.__dict__.values()] if is_class else [value]
        yield from (function_of(each) for each in members if type(each) in METHODS)


def _named_through_classes(function: FunctionType) -> Iterator[object]:
    """What it names, and the members that it names of those that are classes."""
    names = {*names_in(function.__code__)}
    for value in values_named_by(function):
        yield value
        if issubclass(type(value), type):
            yield from (member for name, member in vars(value).items() if name in names)


def _annotated_events(function: FunctionType) -> dict[str, list[type]]:
    """By parameter, for those whose annotations name any."""
    events: dict[str, list[type]] = {}
    for name, parameter in signature_of(function).parameters.items():
        if parameter.annotation is parameter.empty or parameter.annotation in PLAIN:
            continue  # Evaluating them all would slow the import.
        with suppress(NameError):  # Only type checkers know it.
            hint = evaluated(parameter.annotation, function.__globals__, type_parameters(function))
            events[name] = [*_events_in(hint, set())]
    return {name: classes for name, classes in events.items() if classes}


def _events_in(hint: Any, aliases: set[object]) -> Iterator[type]:
    if is_event(hint):
        yield hint
    elif isinstance(hint, ALIAS) and hint not in aliases:
        yield from _events_in(hint.__value__, aliases | {hint})
    for part in get_args(hint):
        yield from _events_in(part, aliases)


def _unguarded_events(modules: Iterable[dict[str, Any]]) -> Iterator[type]:
    """Those that any actor can emit. A guard may need another actor's fields or key."""
    events: list[type] = [each for module in modules for each in module.values() if is_event(each)]
    return (cls for cls in events if not getattr(cls, "__web__", False) and not event_guard(cls))
