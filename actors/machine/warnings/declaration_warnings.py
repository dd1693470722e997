"""Warns about declared types that do not mean what they appear to, whenever a build takes over."""

from collections.abc import Iterator
from functools import lru_cache
from inspect import unwrap
from types import UnionType
from typing import Annotated, Any, TypeVar, Union, cast, get_args, get_origin

from msgspec import inspect

from ... import _native
from ...app import App
from ...app_warnings import Listener, warn
from ...class_scope import evaluated, signature_of
from ...codec.message_codec import CLASSES_MAX
from ...effect import GaveUp
from ...fields.aliases import without_alias
from ...fields.constraints import all_members, checker
from ...fields.field_rules import MERGED_KEYS_REMEDY, merged_keys
from ...machine_state.state import State
from ...protocol.rules import Rules
from ...schema.routes import decode_key


def analyze_declarations(app: App) -> None:
    """Find what `warn_about_declarations` will report about the classes, so that it only has to look
    that up."""
    for cls in (*(actor.cls for actor in app.actor_types.values()), *app.messages.values()):
        _findings(cls)
        checker(cls)


def warn_about_declarations(app: App, state: State, rules: Rules) -> None:
    """It reads the actors of a class only if that has constraints."""
    if Listener.current is None or not rules.transactions:
        return
    written: dict[type, object] = {actor.cls: actor.cls for actor in app.actor_types.values()}
    written |= {cls: cls for cls in app.messages.values()}
    for route in (app.commands | app.queries | app.timers).values():
        if route.method.as_handler:
            written |= dict.fromkeys((route.message, *route.replies), route.method.function)
    for cls, at in written.items():
        for code, problem, remedy in _findings(cls):
            warn(code, problem, remedy, at=at, about=problem)
    for method in (route.method for route in app.results.values()):
        if method.kind == "on_result" and _excludes_giving_up(method.function):
            problem = f"{method.name} also gets GaveUp, which the type of its result leaves out"
            warn("W304", problem, "Add `| GaveUp`, and handle it", at=method.function)
    for actor in app.actor_types.values() if rules.constraints_checked else ():
        check = checker(actor.cls)
        for key, instance in (
            state.actors[actor.id].items() if check and actor.id in state.actors else ()
        ):
            if check and (problem := check(instance)):
                name = f"{actor.name} {decode_key(actor.key, key)!r}"
                remedy = "Correct the stored data, or widen the constraint"
                warn("W303", f"{name}{problem}", remedy, at=actor.cls)
                break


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
def _findings(cls: type) -> list[tuple[str, str, str]]:
    info = inspect.type_info(cls)
    fields: Any = getattr(info, "fields", ())
    method = cls.__qualname__.removesuffix(":reply")
    return [*_in_defaults(info)] + [
        finding
        for field in fields
        for finding in _in_field(
            f"{method}.{field.name}" if method == cls.__qualname__ else method, field.type
        )
    ]


def _in_defaults(info: inspect.Type) -> Iterator[tuple[str, str, str]]:
    for field in info.fields if isinstance(info, inspect.DataclassType) else ():
        if type(field.default).__name__ == "FieldInfo":
            where = f"{cast(Any, info).cls.__qualname__}.{field.name}"
            remedy = "Move it into the type, as in Annotated[int, Field(gt=0)]"
            yield "W302", f"{where}: leftfold does not apply a Field() that is a default", remedy


def _in_field(where: str, info: inspect.Type) -> Iterator[tuple[str, str, str]]:
    for member in all_members(info):
        cls = getattr(member.info, "cls", None)
        yield from _in_defaults(member.info)
        if _native.ActorBase in getattr(cls, "__mro__", ()):
            name = getattr(cls, "__qualname__", "")
            remedy = f"Use a dataclass that has the key, or a dict of {name}'s fields by key"
            yield (
                "W301",
                f"{where}: a {name} arrives as a copy of its fields, without its key",
                remedy,
            )
        if isinstance(member.info, inspect.DictType) and (
            problem := merged_keys(member.info.key_type)
        ):
            yield "W305", f"{where}: {problem}", MERGED_KEYS_REMEDY
        for name in (name for each in member.constraints for name in each.ignored):
            remedy = "Check or convert the value in the handler, or use a Predicate"
            yield "W302", f"{where}: leftfold does not apply {name}", remedy
