"""Collects the classes of an App, before they have ids: the actors that it lists, and the messages
and functions that their code implies.

A *plain* actor (a subclass of `Actor`) lists neither its events nor its effects, and functions need
not be listed at all. They are found here, from the code alone.
"""

import sys
from collections.abc import Iterable
from types import NoneType, new_class
from typing import Any, cast

from attrs import evolve

from .. import _native
from ..actor import Declaration, Method, declaration
from ..app_modules.lazy_imports import import_own_modules
from ..checks.notices.refusals import going_on
from ..effect import is_effect
from ..errors import DefinitionError
from ..message import is_event, is_implicit, message_id, message_names
from ..protocol.assigned_ids import ACTOR, Claim
from ..protocol.rules import Definitions
from ..schema.routes import SharedEvents, reply_types
from .actor_class import Actor
from .app_shapes import names_of
from .mentions import messages_named_by
from .shared_events import Emitter, defined_events
from .unsent import check_messages_are_sent

KEYLESS = "App"
"""The name of the made-up actor type that hosts the app's standalone functions, which have no actor
and no key."""


class Contents:
    """The classes of one App."""

    def __init__(
        self,
        classes: Iterable[type],
        functions: Iterable[object],
        namespace: dict[str, Any],
        listed_for_web: tuple[type, ...] = (),
    ) -> None:
        """Collect the classes. `namespace` has the globals of the module that creates the App."""
        classes = list(classes)
        modules = [sys.modules.get(cls.__module__) for cls in classes]
        import_own_modules([namespace, *map(vars, filter(None, modules))])
        self.actors = [(cls, complete_declaration(cls)) for cls in classes]
        self.keyless: type | None = None
        """The class of that made-up actor type, if the app has any functions."""
        # The functions that count without being listed are those in the actors' modules, and the
        # migrations in the module that creates the App.
        nearby = [
            value
            for module in filter(None, modules)
            for value in vars(module).values()
            if _is_function(value)
        ]
        nearby += (value for value in namespace.values() if is_migration(value))
        if functions := list(dict.fromkeys((*functions, *nearby))):
            self._add_functions(_with_inverses(functions))
        self.names = names_of([cls for cls, _ in self.actors])
        """The classes and other objects that the app's modules define, by name."""
        self.shared_events: dict[type, SharedEvents] = {}
        """For each plain actor class, the events that it may or may not emit without naming them
        (shared_events.py)."""
        if Definitions.rules.events_relayed:
            self._share_events(listed_for_web)
        self.messages = dict(pair for _, declared in self.actors for pair in _messages(declared))
        """The message classes, each with what its author has written: the class itself, or the
        method for which leftfold has generated it."""
        _check_names_differ({cls: declared.names for cls, declared in self.actors})
        _check_names_differ({cls: message_names(cls) for cls in self.messages})
        # Each class claims an id for its names (protocol/assigned_ids.py). A claim has the names,
        # the id that the class declares if any, whether it is an actor, and its name for errors.
        self.claims: list[Claim] = []
        for cls, declared in self.actors:
            names = tuple(ACTOR + name for name in declared.names)
            self.claims.append(Claim(names, declared.id, True, cls.__qualname__))
        for cls in self.messages:
            self.claims.append(Claim(message_names(cls), message_id(cls), False, cls.__qualname__))

    def _share_events(self, listed_for_web: tuple[type, ...]) -> None:
        """Decide which of the app's events each plain actor may emit, and complete its declaration
        with them. Only a plain actor's declaration has `names`."""
        messages = [cls for _, declared in self.actors for cls, _ in _messages(declared)]
        events = [*dict.fromkeys(filter(is_event, messages)), *defined_events(self.names, messages)]
        for position, (cls, declared) in enumerate(self.actors):
            if declared.names:
                listed = declaration(cls).emits
                emitter = Emitter(cls, declared, listed, cls is self.keyless, listed_for_web)
                emits, self.shared_events[cls] = emitter.share_of(events)
                self.actors[position] = cls, evolve(declared, emits=emits)

    def _add_functions(self, functions: list[Any]) -> None:
        """Make up the keyless actor class, and give it these functions as its methods."""
        for function in functions:
            if not _is_function(function):
                raise DefinitionError(
                    f"App(functions=[{function!r}]): list functions with @command or @query"
                )
        module = {"__module__": functions[0].__module__}
        cls = self.keyless = new_class(
            KEYLESS, (Actor[bytes],), exec_body=lambda body: body.update(module)
        )
        declared = evolve(
            declaration(cls), methods=tuple(function.declared for function in functions)
        )
        self.actors.append((cls, _with_mentions(declared, functions)))


def _check_names_differ(names_by_class: dict[type, tuple[str, ...]]) -> None:
    """Refuse two classes of the same name from different modules. The table of ids would refuse
    them too, but could not name the modules."""
    owners: dict[str, type] = {}
    for cls, names in names_by_class.items():
        if not names:
            continue
        other = owners.setdefault(names[0], cls)
        if other.__module__ != cls.__module__:
            raise DefinitionError(
                f"{other.__module__}.{other.__qualname__} and {cls.__module__}.{cls.__qualname__} "
                "have the same name: give the newer one a name that was never used"
            )


def _with_inverses(functions: list[Any]) -> list[Any]:
    """Add the inverses of the migrations, which an App need not list."""
    inverses: list[Any] = []
    for migration in filter(is_migration, functions):
        attributes = cast(dict[str, Any], vars(migration.message))
        inverses += attributes.get("__inverse__", ())
    return list(dict.fromkeys((*functions, *inverses)))


def _is_function(thing: object) -> bool:
    """Return whether `thing` is a command or a query that is defined outside of any class."""
    return type(thing) is _native.Method and vars(thing.message)["__is_keyless__"]


def is_migration(thing: Any) -> bool:
    """Return whether `thing` is a function with `@migration`."""
    return _is_function(thing) and "__migration__" in vars(thing.message)


def complete_declaration(cls: type) -> Declaration:
    """Return an actor class's declaration. For a plain actor, add the events and effects that its
    code names."""
    declared = declaration(cls)
    if not declared.names:  # It is an `@actor` class, which lists everything itself.
        return declared
    if declared.key is object:
        raise DefinitionError(
            f"{cls.__qualname__}: name the type of its keys, as in Actor[str]. A Literal, a union or a "
            "NewType cannot be that type; for a fixed set of keys, use an enum of strings"
        )
    if missing := sorted(getattr(cls, "__abstractmethods__", ())):
        raise DefinitionError(
            f"{cls.__qualname__} is abstract: define {', '.join(missing)}, or list only its subclasses"
        )
    return _with_mentions(declared, [cls])


def possible_events(cls: type, declared: Declaration) -> tuple[type, ...]:
    """Return the events that an actor names, and the events of its modules. This is for a client,
    which has no App."""
    others = defined_events(names_of([cls]), declared.emits) if declared.names else ()
    return *declared.emits, *others


def _with_mentions(declared: Declaration, roots: list[Any]) -> Declaration:
    """Add to a declaration the events and effects that the code of `roots` names. An effect without
    an @on_result method gets one that ignores its result."""
    if Definitions.are_checked:
        for method in declared.methods:
            check_messages_are_sent(method.function, method.name)
    named = sorted(messages_named_by(roots), key=lambda cls: cls.__qualname__)
    events = filter(is_event, named)
    handled = {method.message for method in declared.methods}
    ignoring_methods = (
        Method("on_result", True, cls, ignore_result, False, cls.__qualname__)
        for cls in named
        if is_effect(cls) and cls not in handled
    )
    return evolve(
        declared,
        emits=tuple(dict.fromkeys((*declared.emits, *events))),
        methods=(*declared.methods, *ignoring_methods),
    )


def ignore_result(actor: object, effect: object, result: object) -> None:
    """Do nothing. This stands in for the @on_result method of an actor that has none."""


def _messages(declared: Declaration) -> Iterable[tuple[type, object]]:
    """Yield each message class of an actor, with the class or the method that its author has
    written."""
    yield from ((event, event) for event in declared.emits)
    for method in declared.methods:
        classes = [method.message]
        if method.kind not in ("on_timer", "on_returned"):
            with going_on(at=method.function):
                classes += (reply for reply in reply_types(method.message) if reply is not NoneType)
        yield from ((cls, method.function if is_implicit(cls) else cls) for cls in classes)
