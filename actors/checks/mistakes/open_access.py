"""Refuses an app that gives web pages something which no guard has allowed.

A *guard* is an `allow=` rule. This refuses a method or an event without a guard, an event that
reaches more users than its method admits, and anything that reveals the keys of other actors or all
fields of an actor.

The events that a method emits are read from its source, so an `emit` that the source does not show
is not refused.

A *page* is a client in a browser, and `app.web` lists the messages that pages may send or receive.
A *route* links a message to the method that handles it. A *keyless* actor stands for the App's
functions, which belong to no class, and so have no class's guard. An `emit` is *unaddressed* if it
has no `to=`, so that the event goes to its usual audience.

The first half of the file has the checks. The second half, from `_unaddressed` on, finds the
functions that a method may run, and the events that they emit.
"""

import ast
from collections.abc import Iterator
from inspect import unwrap
from types import FunctionType
from typing import Any

from msgspec import inspect

from ... import _native
from ...access import admits_all_of
from ...access.function_source import body_of
from ...access.private_events import event_guard
from ...app_modules.opaque_objects import member_of
from ...errors import Rejected
from ...fields.constraints import all_members
from ...fields.constructors import class_of
from ...plain.mentions import values_named_by
from ...plain.methods import function_of
from ...replies.rejections import FieldCodec, fields_so_far
from ...schema.access_rules import GUARDS, objection_of_pages
from ...schema.routes import ActorType, Route
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode, syntax_of
from ..reading.defined_app import DefinedApp
from ..reading.resolver import Resolver
from ..reading.writes import name_of


def refuse_open_access(app: DefinedApp, code: AppCode) -> None:
    """Check all that the app exposes to pages."""
    web = set(app.web)
    routes = (app.commands | app.queries).values()
    exposed = [route for route in routes if route.message in web and not route.method.internal]
    for route in exposed:
        _check_method(route)
    if exposed:  # Any rejection may reach a page, since nested calls pass theirs on.
        for rejection in (cls for cls in code.classes if issubclass(cls, Rejected)):
            _check_rejection(rejection)
    for actor in app.actor_types.values():
        for event in (each for each in actor.emits if each in web):
            _check_event(actor, event)
        for event in actor.shared.withheld_from_pages:
            _check_holds_no_actor(event, f"The event {event.__qualname__}", at=event)
    for route in (app.commands | app.timers).values():
        # These are the events for pages that the actor's code mentions.
        web_events = web & {*route.actor.named_events}
        events = [event for event in web_events if _needs_receivers(route, event)]
        if events:
            _check_emits(route, events, code)


def _check_method(route: Route) -> None:
    name, function = route.method.name, route.method.function
    if route.allow is None:
        refuse_new_code(
            f"{name} has no guard, so every page could call it",
            f"Give it{'' if route.actor.is_keyless else ' or its class'} `allow=`: {GUARDS}",
            at=function,
        )
    for reply in route.replies:
        _check_holds_no_actor(reply, f"The reply of {name}", at=function)


def _check_event(actor: ActorType, event: type) -> None:
    _check_holds_no_actor(event, f"The event {event.__qualname__}", at=event)
    if not actor.is_keyless and (objection := objection_of_pages(actor.cls, event)):
        refuse_new_code(*objection, at=event)


def _check_rejection(rejection: type[Rejected]) -> None:
    for name, codec in fields_so_far(rejection).items():
        if isinstance(codec, FieldCodec):  # Its `box` is a message class around the field's value.
            _check_holds_no_actor(codec.box, f"{rejection.__qualname__}.{name}", at=rejection)


def _check_holds_no_actor(message: type, subject: str, *, at: object) -> None:
    for member in all_members(inspect.type_info(message)):
        cls: Any = class_of(member.info)
        if _native.ActorBase in getattr(cls, "__mro__", ()):
            refuse_new_code(
                f"{subject} would give pages every field of the actor {cls.__qualname__}",
                "Use a dataclass with only what they may see",
                at=at,
            )


def _needs_receivers(route: Route, event: type) -> bool:
    """Return whether a method must emit an event with `to=`, because the event's usual audience is
    missing, or may be wider than the method's guard."""
    if event_guard(event):
        return False
    if route.actor.is_keyless:
        return True
    method_guard, audience_guard = route.method.guard, route.actor.audience.guard
    if method_guard is None or audience_guard is None:
        return False
    return not admits_all_of(method_guard.allow, audience_guard.allow)


def _check_emits(route: Route, events: list[type], code: AppCode) -> None:
    """Refuse each call in which a method emits one of these events without `to=`."""
    name = route.method.name
    for event, place in _unaddressed(route, code):
        if event not in events:
            continue
        remedy = f"Give {event.__qualname__} its own `allow=`, or name the receivers in `to=`"
        if route.actor.is_keyless:
            problem = (
                f"{name} is a function, so no guard says who receives its {event.__qualname__}"
            )
        else:
            problem = (
                f"{name} has its own guard, but its {event.__qualname__} would reach everyone whom "
                f"{route.actor.name} admits"
            )
            remedy += ". If that is intended, pass `to=UsualAudience`"
        refuse_new_code(problem, remedy, at=place)


def _unaddressed(route: Route, code: AppCode) -> Iterator[tuple[type, Place]]:
    """Yield the events that a method may emit without `to=`, each with the line of the call. An
    `emit` of a variable may emit any event that the method builds outside of an `emit`."""
    functions = functions_run_by(route, code)
    calls = [(function, call) for function in functions for call in calls_in(function)]
    emits = [(function, call) for function, call in calls if _is_emit(call, route.actor)]
    emit_arguments = {call.args[0] for _, call in emits}
    constructions = (pair for function in functions for pair in _classes_called_by(function))
    event_by_call = {call: cls for call, cls in constructions if cls in route.actor.emits}
    # These events are not directly the argument of an `emit`, so they may reach one in a variable.
    built_elsewhere = [cls for call, cls in event_by_call.items() if call not in emit_arguments]
    for function, call in emits:
        if call.keywords:
            continue
        place = Place(function.__code__.co_filename, call.lineno)
        argument: Any = call.args[0]
        if argument in event_by_call:
            yield event_by_call[argument], place
        else:
            for event in built_elsewhere:
                yield event, place


def _is_emit(call: ast.Call, actor: ActorType) -> bool:
    """Return whether a call emits an event of this actor, as `context.emit(event)` and
    `self.context.emit(event)` do."""
    match call:
        case ast.Call(ast.Attribute(ast.Name(), "emit"), [_]):
            return True
        case ast.Call(ast.Attribute(ast.Attribute(ast.Name(), "context"), "emit"), [_]):
            return not actor.is_keyless  # In a function, that is the context of another actor.
        case _:
            return False


def _classes_called_by(function: FunctionType) -> Iterator[tuple[ast.Call, type]]:
    if definition := syntax_of(function):
        resolver = Resolver(function, definition)
        for call in calls_in(function):
            if isinstance(cls := resolver.value_of(call.func), type):
                yield call, cls


def calls_in(function: FunctionType) -> list[ast.Call]:
    """Return the calls in a function's body, or none if it has no source."""
    return [node for node in _nodes_in(function) if isinstance(node, ast.Call)]


def _nodes_in(function: FunctionType) -> Iterator[ast.AST]:
    """Yield the nodes of a function's body. A guard in its decorator is not a part of the body."""
    definition = syntax_of(function)
    for statement in body_of(definition) if definition else ():
        yield from ast.walk(statement)


def functions_run_by(route: Route, code: AppCode) -> list[FunctionType]:
    """Return a method, and the functions that it may call: the app's plain functions, and the
    methods of its own actor."""
    functions: list[FunctionType] = []
    waiting: list[object] = [route.method.function]
    calls: list[ast.Call] = []
    while waiting:
        member = waiting.pop()
        function: Any = member.fget if isinstance(member, property) else function_of(member)
        if not isinstance(function, FunctionType):
            continue
        function = unwrap(function)
        if function in functions or not code.is_own(function):
            continue
        is_handler = not functions  # The first function is the route's own method.
        parameters = _actor_parameters(function, None if is_handler else calls)
        functions.append(function)
        calls += calls_in(function)
        waiting += (each for each in values_named_by(function) if isinstance(each, FunctionType))
        waiting += _own_members(function, route.actor.cls, parameters)
    return functions


def _actor_parameters(function: FunctionType, calls: list[ast.Call] | None) -> set[str]:
    """Return the parameters of a function that may be the actor. This matters because the context
    or an argument may have methods with the same names as the actor's. `calls` are the calls in its
    callers, or None for a handler."""
    code = function.__code__
    positional = code.co_varnames[: code.co_argcount]
    if calls is None:
        return {*positional[:1]} - {"context"}
    # Any parameter of a helper may be the actor, unless some call passes the context in it.
    parameters = {*positional} - {"context"}
    for call in (each for each in calls if name_of(each.func) == function.__name__):
        is_bound = positional[:1] in (("self",), ("cls",)) and isinstance(call.func, ast.Attribute)
        explicit_parameters = positional[1:] if is_bound else positional
        passed = dict(zip(explicit_parameters, call.args, strict=False))
        passed |= {each.arg or "": each.value for each in call.keywords}
        parameters -= {name for name, value in passed.items() if name_of(value) == "context"}
    return parameters


def _own_members(function: FunctionType, cls: type, parameters: set[str]) -> Iterator[object]:
    """Yield the members of `cls` that a function uses through one of these parameters, or through
    `super()`."""
    for node in _nodes_in(function):
        match node:
            case ast.Attribute(ast.Name(variable), name) if variable in parameters:
                yield member_of(cls, name)
            case ast.Attribute(ast.Call(ast.Name("super")), name):
                yield from (vars(base).get(name) for base in cls.__mro__[1:])
            case _:
                pass
