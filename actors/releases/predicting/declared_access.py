"""Records who may call and receive what, as far as an App's code shows it. A saved schema has this
record under the key "access".

The record is no part of `App.schema()`, whose hash names the build. access_changes.py compares the
records of two builds, to warn of a release that widens access.

An event's audience is *current* if it is decided when the event is read (`audience="current"`), and
*stored* if it is decided when the event is emitted.
"""

import ast
from collections.abc import Callable, Iterator
from types import FunctionType
from typing import Any
from weakref import WeakKeyDictionary

import msgspec

from ...access import Guard, class_guard
from ...access.function_source import definition_of
from ...access.private_events import audience_method, event_guard
from ...app import App
from ...message import needs_key
from ...schema.compatibility import is_named
from ...schema.field_compatibility import Schema
from ...schema.routes import ActorType, Route, unnamed_events
from .guard_digests import digest_of
from .handler_decisions import Decision, DecisionReader

ACCESS = "access"
UNGUARDED, NOBODY = "no guard", "no client"
Rule = tuple[str, str]
"""The `allow` and the `code` of a `Permission`."""
WasCurrent = Callable[[int, int], bool]
"""A function that takes an actor type and an event's id, and says whether any build has given those
events a current audience."""


class Permission(msgspec.Struct, frozen=True, omit_defaults=True):
    """Who may call one method, or receive one class's events of one kind."""

    allow: str
    """A keyword such as "owner", or UNGUARDED or NOBODY. For a function, it is the lambda's source
    or the function's name."""
    code: str = ""
    """The digest of that function (guard_digests.py)."""
    # Whether the App offers the message to web clients, to Redis clients, and to importers.
    web: bool = False
    redis: bool = False
    imports: bool = False
    # The method's options of the same names.
    creates: bool = False
    leaves: bool = False
    needs_key: bool = False
    current: bool = False
    """Whether the event goes to its current audience, rather than a stored one."""
    was_current: bool = False
    """Whether the event had a current audience only under an earlier build. The events from that
    time reach nobody while the class has no guard function, and become readable again with the next
    one."""


class Access(msgspec.Struct, frozen=True):
    """The permissions of an App, by the names that `name_of_call` and `name_of_event` give."""

    calls: dict[str, Permission]
    events: dict[str, Permission]
    corrections: bool
    handlers: dict[str, list[Decision]] = msgspec.field(default_factory=dict[str, list[Decision]])
    """The decisions of each handler that makes any, by the name that `handlers_of` gives it."""

    @property
    def has_guards(self) -> bool:
        """Whether the App declares any rule of access."""
        permissions = *self.calls.values(), *self.events.values()
        return any(each.allow not in (UNGUARDED, NOBODY) for each in permissions)


_known = WeakKeyDictionary[App, Access]()


def access_of(app: App) -> Access:
    """Return an App's permissions. They are computed only once, so call this before the App's files
    may change, and while its modules are the ones that `import` finds."""
    if app.written not in _known:
        _known[app.written] = _read_access(app)
    return _known[app.written]


def _read_access(app: App) -> Access:
    schema, actors = app.shared_schema(), app.actor_types
    of_classes = {id: rule_of(class_guard(actor.cls), actor, app) for id, actor in actors.items()}
    calls = {
        name_of_call(schema, id): _of_call(route, of_classes[route.actor.id], app)
        for id, route in calls_of(app).items()
    }
    events = {
        name_of_event(schema, actor.id, id): _of_event(actor, event, of_classes[actor.id], app)
        for actor in actors.values()
        for event, id in recorded_events(actor, app).items()
    }
    reader = DecisionReader(app)
    handlers = {
        name: decisions
        for name, route in handlers_of(schema, app)
        if (decisions := reader.decisions_of(route))
    }
    return Access(calls, events, app.corrections, handlers)


def recorded_events(actor: ActorType, app: App) -> dict[type, int]:
    """Return the events whose permissions are recorded for a class.

    These are the events that its code names. It may also emit others (plain/shared_events.py),
    which need a guard of their own or `to=`. One of those is recorded here only if it has a guard,
    and no class names it.
    """
    unnamed = unnamed_events(app.actor_types.values())
    guarded = {cls: id for cls, id in actor.emits.items() if cls in unnamed and event_guard(cls)}
    return actor.named_events | guarded


def with_access(schema: Schema, app: App, was_current: WasCurrent) -> Schema:
    """Return a copy of the App's schema that also records access."""
    access, events = access_of(app), dict[str, Permission]()
    for actor in app.actor_types.values():
        for id in recorded_events(actor, app).values():
            name = name_of_event(app.shared_schema(), actor.id, id)
            event = access.events[name]
            is_marked = not event.current and was_current(actor.id, id)
            events[name] = msgspec.structs.replace(event, was_current=is_marked)
    handlers = {
        name: digested
        for name, decisions in access.handlers.items()
        if (digested := [decision for decision in decisions if decision.code])
    }
    recorded = msgspec.structs.replace(access, events=events, handlers=handlers)
    return schema | {ACCESS: msgspec.to_builtins(recorded)}


def current_in(saved: Schema | None) -> WasCurrent:
    """Return a function that tells which events have had a current audience, as far as a saved
    schema remembers."""
    if saved is None or (access := saved_access(saved)) is None:
        return lambda _actor_type, _id: False
    names = {name for name, event in access.events.items() if event.current or event.was_current}
    return lambda actor_type, id: name_of_event(saved, actor_type, id) in names


def saved_access(schema: Schema) -> Access | None:
    """Return the permissions in a saved schema, or None for a file of leftfold 0.8.0 or earlier.
    Raises ValueError if the record is damaged."""
    return msgspec.convert(schema[ACCESS], Access) if ACCESS in schema else None


def calls_of(app: App) -> dict[int, Route]:
    """Return an App's commands and queries, without the migrations."""
    migrations = {route.message_id for route in app.release_routes}
    return {id: route for id, route in (app.commands | app.queries).items() if id not in migrations}


def handlers_of(schema: Schema, app: App) -> Iterator[tuple[str, Route]]:
    """Yield the App's handlers, each with the name that it has in this schema."""
    for id, route in (calls_of(app) | app.timers).items():
        yield name_of_call(schema, id), route
    for (actor_type, id), route in app.results.items():
        if (actor_type, id) not in app.shared_results:
            yield f"the result {name_of_event(schema, actor_type, id)}", route


def name_of_call(schema: Schema, id: int) -> str:
    """Return the name of a command or a query, or "" if the schema has no such message."""
    return _name(schema, "message", id)


def name_of_event(schema: Schema, actor_type: int, id: int) -> str:
    """Return the name of one class's events of one kind, such as "Said of Club"."""
    return f"{_name(schema, 'message', id)} of {_name(schema, 'actor', actor_type)}"


def _name(schema: Schema, kind: str, id: int) -> str:
    """Return a class's name in a schema. Its id is added if it has an explicit one, since such
    classes may share a name."""
    if (definition := schema[f"{kind}s"].get(str(id))) is None:
        return ""
    name = definition["name"]
    return name if is_named(schema, kind, str(id)) else f"{name} (id {id})"


def _of_call(route: Route, rule: Rule, app: App) -> Permission:
    """Describe who may call a method. `rule` is the rule of its class."""
    method = route.method
    if method.internal:
        rule = NOBODY, ""
    elif method.guard is not None:
        rule = rule_of(method.guard, route.actor, app)
    return Permission(
        *rule,
        web=route.message in app.web,
        redis=any(each.route.message is route.message for each in app.resp_commands.values()),
        imports=route.message in app.imports,
        creates=method.creates,
        leaves=method.leaves,
    )


def _of_event(actor: ActorType, event: type, rule: Rule, app: App) -> Permission:
    """Describe who may receive an event. `rule` is the rule of the actor's class."""
    is_web, audience = event in app.web, actor.audience_of(actor.emits[event])
    if guard := event_guard(event):
        rule = rule_of(guard, actor, app)
    elif method := audience_method(actor.cls):
        rule = rule_of(Guard(method, takes_actor=True), actor, app)
    elif rule == (UNGUARDED, "") and is_web and app.deny_by_default:
        rule = NOBODY, ""
    return Permission(
        *rule,
        web=is_web,
        needs_key=bool(needs_key(event)) or audience.is_current,
        current=audience.is_current,
    )


def rule_of(guard: Guard | None, actor: ActorType, app: App) -> Rule:
    """Return the `allow` and the `code` with which a `Permission` records this guard."""
    if guard is None:
        return UNGUARDED, ""
    if not guard.is_function:
        return guard.allow, ""
    return _shown(guard.allow), digest_of(guard.allow, actor.cls, app)


def _shown(function: Any) -> str:
    definition = definition_of(function) if isinstance(function, FunctionType) else None
    if isinstance(definition, ast.Lambda):
        return ast.unparse(definition)
    return f"{getattr(function, '__name__', type(function).__name__)}()"
