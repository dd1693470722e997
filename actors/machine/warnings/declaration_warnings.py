"""Warns about declarations that do not mean what they appear to: whenever a build takes over, and in
the checks before a release."""

from collections.abc import Iterator
from functools import lru_cache
from inspect import unwrap
from itertools import islice
from types import UnionType
from typing import Annotated, Any, TypeVar, Union, cast, get_args, get_origin

import attrs
from msgspec import inspect

from ... import _native
from ...app import App
from ...app_modules.class_scope import evaluated, signature_of
from ...codec.message_codec import CLASSES_MAX
from ...codec.records import HOOKS, is_record
from ...effect import GaveUp
from ...fields.aliases import without_alias
from ...fields.constraints import all_members, checker
from ...fields.constructors import (
    class_of,
    constructor_of,
    is_pydantic,
    is_pydantic_field,
    needs_constructors,
)
from ...fields.field_rules import MERGED_KEYS_REMEDY, merged_keys
from ...machine_state.state import State
from ...notices.app_warnings import Listener, warn
from ...protocol.rules import Rules
from ...schema.routes import ActorType, decode_key
from .hidden_state import HiddenState
from .keyword_guards import warn_about_keywords
from .overrides import warn_about_overrides
from .pydantic_features import OUTPUT_REMEDY, ignored_features

VIOLATIONS_LISTED_MAX = 5
VIOLATION_REMEDY = "Correct the stored data, or widen the constraint"
CONSTRAINT_REMEDY = "Check or convert the value in the handler, or use a Predicate"


def analyze_declarations(app: App) -> None:
    """Find what `warn_about_declarations` will report about the classes, so that it only has to look
    that up."""
    requests = _requests(app)
    for cls in (*(actor.cls for actor in app.actor_types.values()), *app.messages.values()):
        _findings(cls, cls in requests)
        checker(cls)
    with Listener():  # It drops the warnings: this only reads the sources ahead of time.
        warn_about_keywords(app)


def declaration_warnings(app: App) -> list[str]:
    """Every warning that needs neither a state nor a run of a handler, as the tools print it."""
    with Listener() as listener:
        _warn_about_classes(app)
        HiddenState.of(app).report_definitions()
    return [str(warning) for warning in listener.take()]


def _requests(app: App) -> set[type]:
    return {route.message for route in (app.commands | app.queries).values()}


def warn_about_declarations(app: App, state: State, rules: Rules) -> None:
    """It reads the actors of a class only if that has constraints."""
    if Listener.current is None or not rules.transactions:
        return
    _warn_about_classes(app)
    for actor in app.actor_types.values() if rules.constraints_checked else ():
        if violation := next(_violations(actor, state), None):
            warn("W303", violation, VIOLATION_REMEDY, at=actor.cls)


def _warn_about_classes(app: App) -> None:
    warn_about_keywords(app)
    written: dict[type, object] = {actor.cls: actor.cls for actor in app.actor_types.values()}
    written |= {cls: cls for cls in app.messages.values()}
    for route in (app.commands | app.queries | app.timers).values():
        warn_about_overrides(route)
        if route.method.as_handler:
            written |= dict.fromkeys((route.message, *route.replies), route.method.function)
    requests = _requests(app)
    for cls, at in written.items():
        for code, problem, remedy, hook in _findings(cls, cls in requests):
            warn(code, problem, remedy, at=hook or at, about=problem)
    for method in (route.method for route in app.results.values()):
        if method.kind == "on_result" and _excludes_giving_up(method.function):
            problem = f"{method.name} also gets GaveUp, which the type of its result leaves out"
            warn(
                "W304",
                problem,
                "Add `| GaveUp`, and check for it with `isinstance`",
                at=method.function,
            )


def stored_violations(app: App, state: State) -> Iterator[str]:
    """For each class whose actors hold values that violate a constraint, a sentence that names some."""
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
    """The first of each actor."""
    check = checker(actor.cls)
    if check is None or actor.id not in state.actors:
        return
    for key, instance in state.actors[actor.id].items():
        if problem := check(instance):
            yield f"{actor.name} {decode_key(actor.key, key)!r}{problem}"


@lru_cache(CLASSES_MAX)
def _excludes_giving_up(function: Any) -> bool:
    """Whether an @on_result method declares a result that cannot be GaveUp."""
    try:
        result = [*signature_of(function).parameters.values()][2]
        if result.annotation is result.empty:
            return False
        return not _admits_giving_up(evaluated(result.annotation, unwrap(function).__globals__, {}))
    except Exception:  # noqa: BLE001 - nothing else evaluates this annotation, so it may be invalid
        return False


def _admits_giving_up(hint: Any) -> bool:
    hint = without_alias(hint)
    if get_origin(hint) is Annotated:
        return _admits_giving_up(get_args(hint)[0])
    if get_origin(hint) in (Union, UnionType):
        return any(map(_admits_giving_up, get_args(hint)))
    return hint in (GaveUp, object, Any) or isinstance(hint, TypeVar)


@lru_cache(CLASSES_MAX)
def _findings(cls: type, is_request: bool) -> list[tuple[str, str, str, object]]:
    """The code, problem and remedy of each warning, and the hook that it is about, if any."""
    info = inspect.type_info(cls)
    fields: Any = getattr(info, "fields", ())
    method = cls.__qualname__.removesuffix(":reply")
    in_fields = [*_in_defaults(info)] + [
        finding
        for field in fields
        for finding in _in_field(
            f"{method}.{field.name}" if method == cls.__qualname__ else method,
            field.type,
            is_request,
        )
    ]
    in_fields += (("W302", *ignored) for ignored in ignored_features(info, is_request=is_request))
    return [*((*finding, None) for finding in in_fields), *_misnamed_hooks(info)]


def _misnamed_hooks(info: inspect.Type) -> Iterator[tuple[str, str, str, object]]:
    """The hooks, in this class and those that it holds, whose name is that of the other library:
    attrs and dataclasses each call only their own. An actor's hook runs under either name."""
    for member in all_members(info):
        cls = class_of(member.info)
        if cls is None or not is_record(cls) or _native.ActorBase in cls.__mro__:
            continue
        name = cls.__qualname__
        called, other = HOOKS if attrs.has(cls) else reversed(HOOKS)
        if (hook := getattr(cls, other, None)) and not hasattr(cls, called):
            problem = f"{name}.{other} does not run when an instance is created or decoded"
            yield "W111", problem, f"Rename it to {called}", getattr(hook, "written", hook)


def _in_defaults(info: inspect.Type) -> Iterator[tuple[str, str, str]]:
    for field in info.fields if isinstance(info, inspect.DataclassType) else ():
        if is_pydantic_field(field.default):
            where = f"{cast(Any, info).cls.__qualname__}.{field.name}"
            remedy = "Move it into the type, as in Annotated[int, Field(gt=0)]"
            yield "W302", f"{where}: leftfold does not apply a Field() that is a default", remedy


def _unapplied(where: str, info: inspect.Type, is_request: bool) -> Iterator[tuple[str, str, str]]:
    def validates_itself(inner: inspect.Type) -> bool:
        cls = class_of(inner)
        return is_request and is_pydantic(cls) and constructor_of(cls) is not None

    for member in all_members(info, is_opaque=validates_itself):
        if not validates_itself(member.info):
            yield from _in_defaults(member.info)
        for name in (name for each in member.constraints for name in each.ignored):
            remedy = OUTPUT_REMEDY if "Serializer" in name else CONSTRAINT_REMEDY
            yield "W302", f"{where}: leftfold does not apply {name}", remedy


def _in_field(where: str, info: inspect.Type, is_request: bool) -> Iterator[tuple[str, str, str]]:
    yield from _unapplied(where, info, is_request)
    for member in all_members(info):
        cls = class_of(member.info)
        if is_request and cls and needs_constructors(cls) and constructor_of(cls) is None:
            problem = (
                f"{where}: {cls.__qualname__} cannot be called with its fields, so pages, HTTP and "
                "imports skip its constructor, and can set every field"
            )
            yield "W306", problem, "Name its parameters after its fields"
        if _native.ActorBase in getattr(cls, "__mro__", ()):
            name = getattr(cls, "__qualname__", "")
            remedy = "Use a dataclass with only what its receivers may see, such as the key"
            yield (
                "W301",
                f"{where}: a {name} arrives as a copy of its fields, without its key",
                remedy,
            )
        if isinstance(member.info, inspect.DictType) and (
            problem := merged_keys(member.info.key_type)
        ):
            yield "W305", f"{where}: {problem}", MERGED_KEYS_REMEDY
