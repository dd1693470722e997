"""Warns about declared types that do not mean what they appear to, and about stored values that
violate a constraint.

This runs whenever a version of the app takes over, and in the checks before a release.
"""

from collections.abc import Iterator
from functools import lru_cache
from itertools import islice
from typing import Any

from msgspec import inspect

from ... import _native
from ...app import App
from ...codec.records import CLASSES_MAX
from ...fields.constraints import all_members, checker
from ...fields.constructors import (
    class_of,
)
from ...machine_state.state import State
from ...protocol.rules import Rules
from ...schema.routes import ActorType, decode_key
from ..notices.app_warnings import Listener, warn

VIOLATIONS_LISTED_MAX = 5
VIOLATION_REMEDY = "Correct the stored data, or widen the constraint"


def analyze_declarations(app: App) -> None:
    """Fill the caches that `warn_about_declarations` uses, so that it later only has to look up its
    findings about the classes."""
    for cls in (*(actor.cls for actor in app.actor_types.values()), *app.messages.values()):
        _findings(cls)
        checker(cls)


def declaration_warnings(app: App) -> list[str]:
    """Return every warning that needs neither a state nor a run of a handler, as the tools print
    it."""
    with Listener() as listener:
        _warn_about_classes(app)
    return [str(warning) for warning in listener.take()]


def warn_about_declarations(app: App, state: State, rules: Rules) -> None:
    """Warn about an app's declarations and about stored values that violate them. The actors of a
    class are read only if the class has constraints."""
    if Listener.current is None or not rules.transactions:
        return
    _warn_about_classes(app)
    if not rules.constraints_checked:
        return
    for actor in app.actor_types.values():
        if violation := next(_violations(actor, state), None):
            warn("W303", violation, VIOLATION_REMEDY, at=actor.cls)


def _warn_about_classes(app: App) -> None:
    # Map each class to what its warnings point at. That is the class itself, or the method for
    # which leftfold has generated it.
    locations: dict[type, object] = {actor.cls: actor.cls for actor in app.actor_types.values()}
    locations |= {cls: cls for cls in app.messages.values()}
    for route in (app.commands | app.queries | app.timers).values():
        if route.method.as_handler:
            locations |= dict.fromkeys((route.message, *route.replies), route.method.function)
    for cls, at in locations.items():
        for code, problem, remedy in _findings(cls):
            warn(code, problem, remedy, at=at, about=problem)


def stored_violations(app: App, state: State) -> Iterator[str]:
    """Yield a sentence with some examples for each class whose actors violate a constraint."""
    for actor in app.actor_types.values():
        violations = _violations(actor, state)
        if listed := [*islice(violations, VIOLATIONS_LISTED_MAX)]:
            if others := sum(1 for _ in violations):
                listed.append(f"and {others:,} more")
            yield (
                "Stored values violate a constraint. They still load, but cannot be written again: "
                f"{'; '.join(listed)}. {VIOLATION_REMEDY}."
            )


def _violations(actor: ActorType, state: State) -> Iterator[str]:
    """Yield the first violation in each actor of a class."""
    check = checker(actor.cls)
    if check is None or actor.id not in state.actors:
        return
    for key, instance in state.actors[actor.id].items():
        if problem := check(instance):
            yield f"{actor.name} {decode_key(actor.key, key)!r}{problem}"


@lru_cache(CLASSES_MAX)
def _findings(cls: type) -> list[tuple[str, str, str]]:
    """Return the code, problem and remedy of each warning."""
    fields: Any = getattr(inspect.type_info(cls), "fields", ())
    # A class that is generated for a method's reply has that method's name, followed by ":reply".
    # Its author never sees its field, so a warning names only the method.
    name = cls.__qualname__.removesuffix(":reply")
    is_generated_reply = name != cls.__qualname__
    findings: list[tuple[str, str, str]] = []
    for field in fields:
        where = name if is_generated_reply else f"{name}.{field.name}"
        findings += _in_field(where, field.type)
    return findings


def _in_field(where: str, info: inspect.Type) -> Iterator[tuple[str, str, str]]:
    for member in all_members(info):
        cls = class_of(member.info)
        if _native.ActorBase in getattr(cls, "__mro__", ()):
            name = getattr(cls, "__qualname__", "")
            remedy = "Use a dataclass with only what its receivers may see, such as the key"
            yield (
                "W301",
                f"{where}: a {name} arrives as a copy of its fields, without its key",
                remedy,
            )
