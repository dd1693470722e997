"""Finds the events that an actor emits although other code has built them.

A function that emits may get its event as an argument. Its annotations then name the class. If it names no
event at all, it stands for any event of its own module and of the actor's, apart from those for pages:
nothing says that their guards were meant for this actor.

Other code in the actor's module may also emit for it, as in `Account.at(key).context.emit(Charged())`.

The result depends only on the actor's class and module, so a client finds the same without the App.
"""

import dis
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from types import FunctionType, ModuleType
from typing import Any, cast, get_args

from .. import _native
from ..access.private_events import event_guard
from ..app_modules.class_scope import evaluated, signature_of, type_parameters
from ..app_modules.lazy_imports import names_in
from ..fields.aliases import ALIAS
from ..fields.annotations import PLAIN
from .mentions import is_library, packages_of, values_named_by
from .methods import function_of

METHODS = (FunctionType, _native.Method)
MODULES_MAX = 16


def relayed_events(roots: list[Any], reached: list[object]) -> list[type]:
    """For these classes and functions, and the code that they lead to. It is sorted by name."""
    packages = packages_of(roots)
    functions = (each for each in reached if isinstance(each, FunctionType))
    emitters = (each for each in functions if "emit" in names_in(each.__code__))
    homes = [vars(sys.modules[root.__module__]) for root in roots if root.__module__ in sys.modules]
    events: set[type] = set()
    for function in (each for each in emitters if not is_library(each, packages)):
        annotated = {*_annotated_events(function)}
        events |= annotated
        if not annotated and not any(map(is_event, _named_through_classes(function))):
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


@lru_cache(MODULES_MAX)
def _foreign_events(module: ModuleType, _size: int) -> dict[object, set[type]]:
    """By actor class, what this module's code emits through that actor's context. A function counts if
    it names one actor class besides its own. The size tells whether the module has grown."""
    events: dict[object, set[type]] = {}
    for owner, function in _functions_in(module):
        if "emit" in names_in(function.__code__) and _emits_for_another(function, owner):
            named = [*values_named_by(function)]
            actors = {each for each in named if _is_actor(each)} - {owner}
            if len(actors) == 1:
                events.setdefault(actors.pop(), set()).update(cast(Any, filter(is_event, named)))
    return events


def _functions_in(module: ModuleType) -> Iterator[tuple[object, FunctionType]]:
    """Each with its class, or with None."""
    for value in list(vars(module).values()):
        is_class = issubclass(type(value), type) and value.__module__ == module.__name__
        owner: Any = value if is_class else None
        members: list[Any] = [*owner.__dict__.values()] if is_class else [value]
        functions = (function_of(each) for each in members if type(each) in METHODS)
        yield from ((owner, function) for function in functions)


def _emits_for_another(function: FunctionType, owner: object) -> bool:
    """Whether it has `x.context.emit`, where `x` is not its `self`."""
    code = function.__code__
    receivers = code.co_varnames[:1] if owner else ()
    steps = [each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG"]
    for holder, context, emit in zip(steps, steps[1:], steps[2:], strict=False):
        if (context.opname, context.argval, emit.argval) == ("LOAD_ATTR", "context", "emit"):
            names: Any = holder.argval  # An instruction may load two variables.
            if (names[-1] if type(names) is tuple else names) not in receivers:
                return True
    return False


def _named_through_classes(function: FunctionType) -> Iterator[object]:
    """What it names, and the members that it names of those that are classes."""
    names = {*names_in(function.__code__)}
    for value in values_named_by(function):
        yield value
        if issubclass(type(value), type):
            yield from (member for name, member in vars(value).items() if name in names)


def _annotated_events(function: FunctionType) -> Iterator[type]:
    for parameter in signature_of(function).parameters.values():
        if parameter.annotation is parameter.empty or parameter.annotation in PLAIN:
            continue  # Evaluating them all would slow the import.
        with suppress(NameError):  # Only type checkers know it.
            hint = evaluated(parameter.annotation, function.__globals__, type_parameters(function))
            yield from _events_in(hint, set())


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
