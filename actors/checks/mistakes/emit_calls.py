"""Refuses a call of `emit` that would fail, because its actor may not emit that event.

plain/shared_events.py decides which events an actor may emit, and enforces that when a command
runs. This check finds the failures earlier, but only in calls whose source shows both the actor and
the event.

An actor *names* an event if its own code mentions the class. It *borrows* the app's other events
that it may emit, and those that it may not emit are *withheld*. An actor that names a withheld
event is refused too, unless it seems to build that event for another actor to emit.

`actor.shared` has both groups. Its `withheld` maps each event to an *objection*: the problem and
the remedy to report.
"""

import ast
from collections.abc import Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any, NamedTuple

from ...access.function_source import Definition, nodes_in
from ...access.private_events import event_guard
from ...app_modules.class_scope import evaluated, signature_of, type_parameters
from ...message import is_event
from ...schema.access_rules import objection_to_unaddressed
from ...schema.routes import ActorType
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode
from ..reading.defined_app import DefinedApp
from ..reading.resolver import Resolver


class Emit(NamedTuple):
    """A call that emits a known event for a known class."""

    actor: ActorType
    event: type
    is_addressed: bool
    """Whether the call has further arguments, and so may name its receivers with `to=`."""
    place: Place


def refuse_failing_emits(app: DefinedApp, code: AppCode) -> None:
    """Check the app's calls of `emit`, and the events that its actors name."""
    if not any(
        actor.shared.borrowed or actor.shared.withheld for actor in app.actor_types.values()
    ):
        return
    emits = [
        emit
        for function, definition in code.functions_naming("emit")
        for emit in _emits_in(function, definition, app, code)
    ]
    for actor, event, is_addressed, place in emits:
        if objection := actor.shared.withheld.get(event):
            is_named = event not in actor.shared.borrowed
            refuse_new_code(*objection, at=event if is_named else place)
        elif event in app.web and actor.needs_receivers(event) and not is_addressed:
            refuse_new_code(*objection_to_unaddressed(actor.cls, event), at=place)
    # An event counts as built for another actor if some call emits it, or if some actor may emit it
    # under the event's own guard.
    passed_on = {emit.event for emit in emits}
    for actor in app.actor_types.values():
        passed_on.update(filter(event_guard, actor.emits))
    for actor in app.actor_types.values():
        for event, objection in actor.shared.withheld.items():
            if event not in actor.shared.borrowed and event not in passed_on:
                refuse_new_code(*objection, at=event)


def _emits_in(
    function: FunctionType, definition: Definition, app: DefinedApp, code: AppCode
) -> Iterator[Emit]:
    resolver = Resolver(function, definition, code.owners.get(function))
    for node in nodes_in(definition):
        match node:
            case ast.Call(ast.Attribute(context, "emit"), [argument, *others], keywords):
                event = _class_of(argument, function, resolver)
                place = Place(function.__code__.co_filename, node.lineno)
                if not is_event(event):
                    continue
                for actor in _emitters(context, function, resolver, app):
                    yield Emit(actor, event, bool(others or keywords), place)
            case _:
                pass


def _emitters(
    context: ast.expr, function: FunctionType, resolver: Resolver, app: DefinedApp
) -> list[ActorType]:
    """Return the actor types whose context this expression may be."""
    match context:
        case ast.Attribute(holder, "context"):
            cls = resolver.class_of(holder)
            return [actor for actor in app.actor_types.values() if cls in actor.cls.__mro__]
        case ast.Name():
            routes = (app.commands | app.timers).values()
            return [route.actor for route in routes if route.method.function is function]
        case _:
            return []


def _class_of(argument: ast.expr, function: FunctionType, resolver: Resolver) -> Any:
    """Return the class that an argument calls, or the annotation of the parameter that it names."""
    if isinstance(argument, ast.Call):
        return resolver.value_of(argument.func)
    name = argument.id if isinstance(argument, ast.Name) else ""
    parameter = signature_of(function).parameters.get(name)
    with suppress(NameError):  # The annotation is imported only for type checkers.
        if parameter is not None:
            return evaluated(parameter.annotation, function.__globals__, type_parameters(function))
    return None
