"""The application API, in the modules at this level, and the engine that runs apps, in the folders.

To follow one command, read plain/methods.py, machine/machine.py and machine/transaction_executor.py.

What an author imports. runtime/public/names.py says which names are public. These modules never
move, since the sources that logs store import them.

app.py              App: the actors of one application
context.py          Context: time, ids, sends, events and timers
errors.py           Rejected and the other errors, with their base in base_error.py
effect.py           side effects and their retries; webhook.py is a ready-made one
post.py             commands for other clusters
invariants.py       what must hold after every command
versions.py         @upcast: reads what an older version of a class wrote
migration.py        @migration: changes the state once, when its build is activated
settings.py         the values of [app] in leftfold.toml
limits.py           the limits that are part of the state
float_functions.py  powers and logarithms that are the same on every machine
message.py          @message and @event; actor.py has the actors that take such messages
testing.py          Folded: runs an App in a test, without a replica

How an app is defined:

plain/              Actor, @command, @query and @timer, which turn methods into messages
fields/             the types and defaults that a field may have
access/             who may call a method (`allow=`), and who may receive an event
indexes/            indexes and lookups
schema/             an app's routes and schema, and what a change of its classes breaks
app_modules/        its annotations, imports and packages
checks/             refuses or warns about code that would not do what it does in plain Python

How a command runs:

machine/            applies log entries to the state
machine_state/      the state: actors, sessions, timers, the last events
transaction/        the undo log, and the containers and fields that write to it
declared/           checks each written value against its declared type
undeclared/         objects that have no declared type or are shared: from the write to the snapshot
table/              Table, a dict for large state
determinism/        what a handler may call
clock/              log time as datetimes, and schedules
native/             the glue between CPython and the C files of all these folders

How one build follows another:

releases/           judges a new build, converts the state for it, and predicts both

What goes in and out:

protocol/           what the machine reads from the log and writes to clients, and the rules
codec/              messages and state as msgpack
replies/            results and errors on their way to a client
system_messages/    the requests that the machine answers itself
snapshot/           the state as bytes, and back

What is built on all this:

folded/             the parts of Folded: its requests, errors, events and replay
simulation/         random histories that look for bugs
fix/                FIX messages as classes, and the session as an actor
cache/              Redis's commands, as the actor behind the gateway's Redis protocol
examples/           the example apps

Nothing here does I/O, reads a clock, or knows of Raft and shared memory.
"""

# ruff: noqa: TC004 - `_LazyPackage` imports the names at run time

import sys
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .access.private_events import UsualAudience, audience
    from .access.web_options import Guest, Unbounded, remember_login
    from .actor import actor, handler, on_result, on_returned, on_timer, returned, state
    from .app import App
    from .base_error import LeftfoldError
    from .codec.former_names import Was
    from .context import Context
    from .determinism.handler_code import unchecked
    from .effect import (
        Cancelled,
        Effect,
        GaveUp,
        PermanentError,
        Retry,
        RetryAfter,
        effect,
        effect_attempt,
        effect_cancelled,
        runs,
    )
    from .errors import ActorsError, DefinitionError, EffectPending, Rejected, TargetQuarantined
    from .indexes.indexes import Index, index
    from .invariants import invariant
    from .machine_state.jobs import Job
    from .message import Command, event, message
    from .migration import FormerTimer, former, inverse, migration, restore_timer, take_timers
    from .plain.actor_class import Actor
    from .plain.methods import command, query, timer
    from .post import Returned
    from .settings import setting
    from .table import Table
    from .versions import Fields, upcast

__all__ = [
    "Actor",
    "ActorsError",
    "App",
    "Cancelled",
    "Command",
    "Context",
    "DefinitionError",
    "Effect",
    "EffectPending",
    "Fields",
    "FormerTimer",
    "GaveUp",
    "Guest",
    "Index",
    "Job",
    "LeftfoldError",
    "PermanentError",
    "Rejected",
    "Retry",
    "RetryAfter",
    "Returned",
    "Table",
    "TargetQuarantined",
    "Unbounded",
    "UsualAudience",
    "Was",
    "actor",
    "audience",
    "command",
    "effect",
    "effect_attempt",
    "effect_cancelled",
    "event",
    "former",
    "handler",
    "index",
    "invariant",
    "inverse",
    "message",
    "migration",
    "on_result",
    "on_returned",
    "on_timer",
    "query",
    "remember_login",
    "restore_timer",
    "returned",
    "runs",
    "setting",
    "state",
    "take_timers",
    "timer",
    "unchecked",
    "upcast",
]

_NAMES = {
    "access.private_events": "UsualAudience audience",
    "access.web_options": "Guest Unbounded remember_login",
    "actor": "actor handler on_result on_returned on_timer returned state",
    "app": "App",
    "base_error": "LeftfoldError",
    "context": "Context",
    "determinism.handler_code": "unchecked",
    "effect": (
        "Cancelled Effect GaveUp PermanentError Retry RetryAfter effect effect_attempt "
        "effect_cancelled runs"
    ),
    "errors": "ActorsError DefinitionError EffectPending Rejected TargetQuarantined",
    "indexes.indexes": "Index index",
    "invariants": "invariant",
    "machine_state.jobs": "Job",
    "message": "Command event message",
    "codec.former_names": "Was",
    "migration": "FormerTimer former inverse migration restore_timer take_timers",
    "plain.actor_class": "Actor",
    "plain.methods": "command query timer",
    "post": "Returned",
    "settings": "setting",
    "table": "Table",
    "versions": "Fields upcast",
}
"""The public names, by the module that defines them."""


class _LazyPackage(ModuleType):
    """The class of this package until the first use of a name in `__all__`, which imports them all.
    A supervisor needs only a few small modules of the package, and the rest would double its import
    time."""

    def __getattr__(self, name: str) -> object:
        if name not in __all__:
            if name.isidentifier() and find_spec(f"{__name__}.{name}"):
                return import_module(f"{__name__}.{name}")
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}", name=name)
        for module, names in _NAMES.items():
            try:
                defined = vars(import_module(f"{__name__}.{module}"))
            except AttributeError as error:  # `from ... import` would report only a missing name.
                raise ImportError(f"cannot import {__name__}.{module}: {error}") from error
            vars(self).update((each, defined[each]) for each in names.split())
        ModuleType.__setattr__(self, "__class__", ModuleType)
        return vars(self)[name]

    def __setattr__(self, name: str, value: object) -> None:
        # An imported submodule such as `effect` must not hide the function of that name.
        if name not in __all__ or not isinstance(value, ModuleType):
            vars(self)[name] = value

    def __dir__(self) -> list[str]:
        return sorted({*vars(self), *__all__})


sys.modules[__name__].__class__ = _LazyPackage
__path__.insert(0, f"{__path__[0]}/examples")  # examples/__init__.py says why.
